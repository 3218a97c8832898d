//! The daemon's clocks: cluster time at a chosen speed, and steps of the wall clock.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use leasehold_embed::clock::{uptime, wall_clock};
use leasehold_format::model::time::Micros;
use thiserror::Error;

/// How fast cluster time passes.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Speed {
    /// Seconds of cluster time in a second of real time.
    Times(f64),
    /// As fast as the store completes calls.
    Max,
}

impl fmt::Display for Speed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Times(factor) => write!(f, "{factor}"),
            Self::Max => f.write_str("max"),
        }
    }
}

impl FromStr for Speed {
    type Err = SpeedError;

    fn from_str(text: &str) -> Result<Self, SpeedError> {
        if text == "max" {
            return Ok(Self::Max);
        }
        match text.parse::<f64>() {
            Ok(factor) if (0.01..=100_000.0).contains(&factor) => Ok(Self::Times(factor)),
            _ => Err(SpeedError(text.to_owned())),
        }
    }
}

/// A text that is not a speed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("`{0}` is not a speed: expected a factor from 0.01 to 100000, or max")]
pub struct SpeedError(String);

/// Maps real time to cluster time. It follows this machine's [`uptime`]: a step of the wall clock does not change
/// cluster time, but the time in which the machine was suspended counts.
#[derive(Debug)]
pub(crate) struct ScaledClock {
    started_at: u64,
    /// Cluster time when the uptime was `started_at`.
    start: Micros,
    speed: Speed,
}

impl ScaledClock {
    /// A clock that shows `time` now.
    pub(crate) fn new(time: Micros, speed: Speed) -> Self {
        Self {
            started_at: uptime(),
            start: time,
            speed,
        }
    }

    /// Cluster time; `None` at [`Speed::Max`], where it does not depend on real time.
    pub(crate) fn now(&self) -> Option<Micros> {
        match self.speed {
            Speed::Max => None,
            Speed::Times(factor) => {
                let elapsed = uptime().saturating_sub(self.started_at) as f64;
                Some(self.start + (elapsed * factor) as Micros)
            }
        }
    }

    /// Real time until cluster time is `at`.
    pub(crate) fn time_until(&self, at: Micros) -> Duration {
        match self.speed {
            Speed::Max => Duration::ZERO,
            Speed::Times(factor) => {
                let due = at.saturating_sub(self.start) as f64 / factor;
                let due = self.started_at.saturating_add(due as u64);
                Duration::from_micros(due.saturating_sub(uptime()))
            }
        }
    }

    /// Real time since cluster time was `at`; `None` before that, and at [`Speed::Max`].
    pub(crate) fn time_since(&self, at: Micros) -> Option<Duration> {
        match self.speed {
            Speed::Max => None,
            Speed::Times(factor) => {
                let late = self.now()?.checked_sub(at)?;
                Some(Duration::from_micros(late).div_f64(factor))
            }
        }
    }

    /// Sets the clock to `time`.
    pub(crate) fn resync(&mut self, time: Micros) {
        *self = Self::new(time, self.speed);
    }
}

/// Detects steps of the wall clock by comparison with this machine's uptime.
#[derive(Debug)]
pub(crate) struct ClockStepDetector {
    /// The wall clock minus the uptime, microseconds.
    offset: i64,
}

impl ClockStepDetector {
    /// Starts with the present offset.
    pub(crate) fn start() -> Self {
        let offset = wall_clock() as i64 - uptime() as i64;
        Self { offset }
    }

    /// The step of the wall clock since the last call in microseconds, if it is longer than `max_drift`. It is negative
    /// if the clock was set back.
    pub(crate) fn detect_step(&mut self, max_drift: Micros) -> Option<i64> {
        let before = std::mem::replace(self, Self::start());
        let step = self.offset - before.offset;
        (step.unsigned_abs() > max_drift).then_some(step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn speed_is_a_factor_or_max() {
        assert_eq!("max".parse(), Ok(Speed::Max));
        assert_eq!("60".parse(), Ok(Speed::Times(60.0)));
        for bad in ["0", "-1", "fast", "NaN", "inf", "", "1e9"] {
            assert!(bad.parse::<Speed>().is_err(), "{bad}");
        }
    }

    #[test]
    fn steps_are_reported_once_and_drift_is_not() {
        const SECOND: i64 = 1_000_000;
        let mut detector = ClockStepDetector::start();
        for (step, is_reported) in [
            (SECOND / 5, false),
            (60 * SECOND, true),
            (-60 * SECOND, true),
        ] {
            detector.offset -= step;
            let detected = detector.detect_step(500_000);
            assert_eq!(detected.is_some(), is_reported, "{step}: {detected:?}");
            assert!(detected.is_none_or(|detected| detected.signum() == step.signum()));
            assert_eq!(detector.detect_step(500_000), None);
        }
    }
}
