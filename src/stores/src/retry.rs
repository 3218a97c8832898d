//! Delays between the attempts of an operation that is retried.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};

/// Exponential back-off with jitter.
///
/// The base delay doubles with each attempt, up to a maximum. Each delay is the base delay plus a
/// random part that is at most as long.
#[derive(Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    delays: ExponentialBackoff,
}

impl Backoff {
    /// `first` and `max` are base delays, without jitter.
    pub fn new(first: Duration, max: Duration) -> Self {
        let delays = ExponentialBuilder::new()
            .with_min_delay(first)
            .with_max_delay(max)
            .with_jitter()
            .without_max_times()
            .build();
        Self { first, max, delays }
    }

    /// Returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        self.delays.next().unwrap_or(self.max)
    }

    /// Starts again at the first delay, after a successful attempt.
    pub fn reset(&mut self) {
        *self = Self::new(self.first, self.max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum_and_restart_after_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(300));
        for _ in 0..2 {
            for base in [100, 200, 300, 300] {
                let delay = backoff.next_delay().as_millis();
                assert!((base..=2 * base).contains(&delay), "{delay} after {base}");
            }
            backoff.reset();
        }
    }
}
