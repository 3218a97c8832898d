//! The clocks of the daemon. The event loop asks a `ScaledClock` how long to sleep until its next
//! event. That clock runs at the [`Speed`] of `--speed`, so a simulated cluster can run faster or
//! slower than real time. A `ClockStepDetector` notices when the machine's wall clock is set, so
//! that the log can warn of it.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use leasehold_embed::clock::{uptime, wall_clock};
use leasehold_format::model::time::{DurationExt, LocalTime, SignedDuration};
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
        if text.eq_ignore_ascii_case("max") {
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

/// The monotonic clock of a real driver: the [`uptime`] plus a year. The driver treats time zero of
/// this clock as "long ago". Without the extra year, that would be wrong on a machine that has only
/// just booted.
pub(crate) fn driver_time() -> LocalTime {
    uptime() + Duration::from_secs(365 * 86_400)
}

/// Maps real time to the time of the event loop. It follows this machine's [`uptime`]: a step of
/// the wall clock does not change it, but the time in which the machine was suspended counts.
#[derive(Debug)]
pub(crate) struct ScaledClock {
    /// The machine's uptime when this clock was created or last set.
    started_at: LocalTime,
    /// The time of this clock when the uptime was `started_at`.
    start: LocalTime,
    speed: Speed,
}

impl ScaledClock {
    /// A clock that shows `time` now.
    pub(crate) fn new(time: LocalTime, speed: Speed) -> Self {
        Self {
            started_at: uptime(),
            start: time,
            speed,
        }
    }

    /// The present time; `None` at [`Speed::Max`], where it does not depend on real time.
    pub(crate) fn now(&self) -> Option<LocalTime> {
        match self.speed {
            Speed::Max => None,
            Speed::Times(factor) => {
                let elapsed = (uptime() - self.started_at).micros() as f64;
                Some(self.start + Duration::from_micros((elapsed * factor) as u64))
            }
        }
    }

    /// Real time until this clock shows `at`.
    pub(crate) fn time_until(&self, at: LocalTime) -> Duration {
        match self.speed {
            Speed::Max => Duration::ZERO,
            Speed::Times(factor) => {
                let due = (at - self.start).micros() as f64 / factor;
                self.started_at + Duration::from_micros(due as u64) - uptime()
            }
        }
    }

    /// Real time since this clock showed `at`; `None` before that, and at [`Speed::Max`].
    pub(crate) fn time_since(&self, at: LocalTime) -> Option<Duration> {
        match self.speed {
            Speed::Max => None,
            Speed::Times(factor) => {
                let late = self.now()?.checked_duration_since(at)?;
                Some(late.div_f64(factor))
            }
        }
    }

    /// Makes the clock show `time` now. The event loop does this after a stall, so that a
    /// simulation continues where it stopped.
    pub(crate) fn resync(&mut self, time: LocalTime) {
        *self = Self::new(time, self.speed);
    }
}

/// Detects steps of the wall clock by comparison with this machine's uptime.
#[derive(Debug)]
pub(crate) struct ClockStepDetector {
    /// The wall clock minus the uptime.
    offset: SignedDuration,
}

impl ClockStepDetector {
    pub(crate) fn start() -> Self {
        let offset = wall_clock().offset_from(uptime());
        Self { offset }
    }

    /// The step of the wall clock since the last call, if it is longer than `max_drift`. It is
    /// negative if the clock was set back.
    pub(crate) fn detect_step(&mut self, max_drift: Duration) -> Option<SignedDuration> {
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
        let max_drift = Duration::from_millis(500);
        let mut detector = ClockStepDetector::start();
        for (step_ms, is_reported) in [(200, false), (60_000, true), (-60_000, true)] {
            let step = SignedDuration::from_millis(step_ms);
            detector.offset = detector.offset - step;
            let detected = detector.detect_step(max_drift);
            assert_eq!(detected.is_some(), is_reported, "{step:?}: {detected:?}");
            assert!(detected.is_none_or(|detected| detected.is_negative() == step.is_negative()));
            assert_eq!(detector.detect_step(max_drift), None);
        }
    }
}
