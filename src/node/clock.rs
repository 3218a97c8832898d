//! `ClusterClock`: a driver's clock, as a node estimates it from its own clock and the driver's heartbeats.

use crate::injected_bugs::{Bug, bug_enabled};

/// Maximum drift between two clocks, in parts per million.
const MAX_DRIFT_PPM: u64 = 500;

/// Estimates cluster time by Cristian's algorithm ("Probabilistic clock synchronization", 1989).
///
/// The driver has read its clock between the request and the arrival of the reply. So each reply gives a lower and an
/// upper bound of the offset between the clocks. The clock keeps the intersection of all bounds, which it widens with
/// time because clocks drift.
///
/// All times are in microseconds. The local clock must be monotonic, and must advance while the process is stopped or
/// the machine is suspended.
#[derive(Clone, Copy, Debug)]
pub struct ClusterClock {
    /// Replies that took longer are ignored, because their bounds are too wide.
    max_round_trip: u64,
    offset: Option<OffsetBounds>,
}

/// Bounds of cluster time minus local time.
#[derive(Clone, Copy, Debug)]
struct OffsetBounds {
    min: i64,
    max: i64,
    /// Local time of the measurement.
    measured_at: u64,
}

/// The result of adding a sample.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sample {
    /// The sample is used.
    Accepted,
    /// The sample is invalid, or its round trip was too long.
    Ignored,
    /// The driver's clock was set, forwards or backwards, by at least this. The estimate follows the sample.
    Stepped(u64),
}

impl ClusterClock {
    /// A clock that ignores replies which take longer than `max_round_trip`.
    pub fn new(max_round_trip: u64) -> Self {
        Self {
            max_round_trip,
            offset: None,
        }
    }

    /// Adds a sample: cluster time was `time` at some moment between the local times `requested_at` and `received_at`.
    pub fn add_sample(&mut self, requested_at: u64, time: u64, received_at: u64) -> Sample {
        let round_trip = received_at.checked_sub(requested_at);
        if requested_at == 0 || round_trip.is_none_or(|it| it > self.max_round_trip) {
            return Sample::Ignored;
        }
        let bounds = (offset(time, received_at), offset(time, requested_at));
        let (Some(min), Some(max)) = bounds else {
            return Sample::Ignored;
        };
        let measured_at = received_at;
        let new = OffsetBounds {
            min,
            max,
            measured_at,
        };
        let Some(old) = self.offset.replace(new) else {
            return Sample::Accepted;
        };
        let elapsed = received_at.saturating_sub(old.measured_at);
        let drift = (elapsed * MAX_DRIFT_PPM / 1_000_000) as i64;
        let intersection = OffsetBounds {
            min: min.max(old.min.saturating_sub(drift)),
            max: max.min(old.max.saturating_add(drift)),
            measured_at,
        };
        if intersection.min <= intersection.max {
            self.offset = Some(intersection);
            return Sample::Accepted;
        }
        Sample::Stepped(new.ahead_of(old).unsigned_abs())
    }

    /// The latest that cluster time can be at a local time; `None` before the first sample. So an error makes the node
    /// stop serving too early, not too late.
    pub fn cluster_time(&self, local: u64) -> Option<u64> {
        let offset = self.offset?;
        local.checked_add_signed(if bug_enabled(Bug::ClockLowerBound) {
            offset.min
        } else {
            offset.max
        })
    }

    /// The local time from which [`cluster_time`](Self::cluster_time) is at least `time`.
    pub fn local_time(&self, time: u64) -> Option<u64> {
        const ANY_LOCAL_TIME: u64 = 1 << 62;
        (ANY_LOCAL_TIME.checked_add(time)?).checked_sub(self.cluster_time(ANY_LOCAL_TIME)?)
    }

    /// Whether a sample has arrived recently, if one is requested at every `interval`.
    pub fn is_current(&self, local: u64, interval: u64) -> bool {
        let max_age = self
            .max_round_trip
            .saturating_add(interval.saturating_mul(2));
        self.offset
            .is_some_and(|offset| local.saturating_sub(offset.measured_at) <= max_age)
    }

    /// How far this clock is certainly ahead of another one; negative if it is certainly behind.
    pub fn ahead_of(&self, other: &Self) -> Option<i64> {
        Some(self.offset?.ahead_of(other.offset?))
    }

    /// The same for a clock that shows `time` at a local time.
    pub fn ahead_of_time(&self, time: u64, local: u64) -> Option<i64> {
        let exact = offset(time, local)?;
        Some(self.offset?.ahead_of(OffsetBounds {
            min: exact,
            max: exact,
            measured_at: local,
        }))
    }
}

impl OffsetBounds {
    /// Of all possible differences from other bounds, the nearest to 0.
    fn ahead_of(self, other: Self) -> i64 {
        0.clamp(
            self.min.saturating_sub(other.max),
            self.max.saturating_sub(other.min),
        )
    }
}

/// Cluster time minus local time.
fn offset(time: u64, local: u64) -> Option<i64> {
    i64::try_from(i128::from(time) - i128::from(local)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;
    /// Cluster time when the local clock is 0.
    const BEGIN: u64 = 1_800_000_000 * SECOND;

    fn clock() -> ClusterClock {
        ClusterClock::new(SECOND / 4)
    }

    #[test]
    fn shortest_round_trip_counts_and_clock_is_never_behind() {
        let mut clock = clock();
        assert_eq!(clock.cluster_time(SECOND), None);
        // 80 ms to the driver, 20 ms back.
        let requested_at = 10 * SECOND;
        assert_eq!(
            clock.add_sample(
                requested_at,
                BEGIN + requested_at + 80_000,
                requested_at + 100_000
            ),
            Sample::Accepted
        );
        assert_eq!(
            clock.cluster_time(requested_at),
            Some(BEGIN + requested_at + 80_000)
        );
        assert_eq!(
            clock.ahead_of_time(BEGIN + requested_at, requested_at),
            Some(0)
        );
        assert_eq!(
            clock.ahead_of_time(BEGIN + requested_at - SECOND, requested_at),
            Some(980_000)
        );
        // 1 ms to the driver, 200 ms back.
        let requested_at = 11 * SECOND;
        clock.add_sample(
            requested_at,
            BEGIN + requested_at + 1_000,
            requested_at + 201_000,
        );
        let error = clock.cluster_time(requested_at).unwrap() - (BEGIN + requested_at);
        assert_eq!(error, 1_000);
        // A sample with wider bounds does not make the estimate worse.
        let requested_at = 12 * SECOND;
        clock.add_sample(
            requested_at,
            BEGIN + requested_at + 120_000,
            requested_at + 240_000,
        );
        let error = clock.cluster_time(requested_at).unwrap() - (BEGIN + requested_at);
        assert!(error <= 2_000, "{error}");
    }

    #[test]
    fn late_and_invalid_replies_are_ignored() {
        let mut clock = clock();
        assert_eq!(
            clock.add_sample(SECOND, BEGIN + SECOND, 61 * SECOND),
            Sample::Ignored
        );
        assert_eq!(clock.add_sample(0, BEGIN, 0), Sample::Ignored);
        assert_eq!(clock.add_sample(5, BEGIN, 4), Sample::Ignored);
        assert_eq!(clock.add_sample(5, u64::MAX, 6), Sample::Ignored);
        assert_eq!(clock.cluster_time(SECOND), None);
    }

    #[test]
    fn clock_advances_while_the_process_is_stopped() {
        let mut clock = clock();
        clock.add_sample(SECOND, BEGIN + SECOND, SECOND);
        // Stopped for a minute: an old message is read now.
        assert_eq!(clock.cluster_time(62 * SECOND), Some(BEGIN + 62 * SECOND));
        let late = clock.add_sample(2 * SECOND, BEGIN + 2 * SECOND, 62 * SECOND);
        assert_eq!(late, Sample::Ignored);
        assert_eq!(clock.cluster_time(62 * SECOND), Some(BEGIN + 62 * SECOND));
    }

    #[test]
    fn clock_follows_jumps_and_reports_them() {
        let mut clock = clock();
        clock.add_sample(SECOND, BEGIN + SECOND, SECOND);
        let ahead = clock.add_sample(2 * SECOND, BEGIN + 30 * SECOND, 2 * SECOND);
        assert_eq!(ahead, Sample::Stepped(28 * SECOND));
        assert_eq!(clock.cluster_time(2 * SECOND), Some(BEGIN + 30 * SECOND));
        let back = clock.add_sample(3 * SECOND, BEGIN + 3 * SECOND, 3 * SECOND);
        assert_eq!(back, Sample::Stepped(28 * SECOND));
        assert_eq!(clock.cluster_time(3 * SECOND), Some(BEGIN + 3 * SECOND));
    }
}
