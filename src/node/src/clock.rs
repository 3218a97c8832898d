//! `ClusterClock`: a driver's clock, as a node estimates it from its own clock and the driver's heartbeats.

use std::collections::VecDeque;

use leasehold_format::model::time::MAX_DRIFT_PPM;
use leasehold_injected_bugs::inject;

/// Two clocks drift apart by at most one unit in this many.
const DRIFT_PERIOD: u64 = 1_000_000 / MAX_DRIFT_PPM - 1;

/// Smaller forward steps of the wall clock add up until they reach this, microseconds. The two clocks are not read at one instant.
const MIN_STEP: i64 = 1_000;

/// Number of steps of the wall clock that are kept apart.
const MAX_STEPS: usize = 1_024;

/// Estimates cluster time by Cristian's algorithm ("Probabilistic clock synchronization", 1989).
///
/// The driver has read its clock between the request and the arrival of the reply. So each reply gives a lower and an
/// upper bound of the offset between the clocks. The clock keeps the intersection of all bounds, which it widens with
/// time because clocks drift.
///
/// All times are in microseconds. The local clock must be monotonic, and must advance while the process is stopped or
/// the machine is suspended. If it may have stood still, call [`add_unmeasured`](Self::add_unmeasured).
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterClock {
    /// Replies that took longer are ignored, because their bounds are too wide.
    pub(crate) max_round_trip: u64,
    offset: Option<OffsetBounds>,
    /// Time that the local clock may have missed since the last sample was requested.
    unmeasured: u64,
}

/// Bounds of cluster time minus local time.
#[derive(Clone, Copy, Debug)]
struct OffsetBounds {
    min: i64,
    max: i64,
    /// Local time of the request.
    measured_at: u64,
}

/// The result of adding a sample.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SampleResult {
    /// The sample is used.
    Accepted,
    /// The sample is invalid, or its round trip was too long.
    Ignored,
    /// The driver's clock was set, forwards or backwards, by at least this. The estimate follows the sample.
    Stepped(u64),
}

impl ClusterClock {
    /// A clock that ignores replies which take longer than `max_round_trip`.
    pub(crate) fn new(max_round_trip: u64) -> Self {
        Self {
            max_round_trip,
            offset: None,
            unmeasured: 0,
        }
    }

    /// Adds a sample: cluster time was `time` at some moment between the local times `requested_at` and `received_at`.
    /// The local clock may have missed `unmeasured` in between.
    pub(crate) fn add_sample(
        &mut self,
        requested_at: u64,
        time: u64,
        received_at: u64,
        unmeasured: u64,
    ) -> SampleResult {
        let round_trip = received_at.checked_sub(requested_at);
        if requested_at == 0 || round_trip.is_none_or(|time| time > self.max_round_trip) {
            return SampleResult::Ignored;
        }
        // The bounds are those at the request, and the clocks drift until the driver replies.
        let latest = received_at.saturating_add((received_at - requested_at) / DRIFT_PERIOD);
        let bounds = (offset(time, latest), offset(time, requested_at));
        let (Some(min), Some(max)) = bounds else {
            return SampleResult::Ignored;
        };
        let measured_at = requested_at;
        let new = OffsetBounds {
            min,
            max,
            measured_at,
        };
        self.unmeasured = self.unmeasured.saturating_sub(unmeasured);
        let old = self.bounds_at(measured_at);
        self.offset = Some(new);
        self.unmeasured = unmeasured;
        let Some(old) = old else {
            return SampleResult::Accepted;
        };
        let intersection = OffsetBounds {
            min: min.max(old.min),
            max: max.min(old.max),
            measured_at,
        };
        if intersection.min <= intersection.max {
            self.offset = Some(intersection);
            return SampleResult::Accepted;
        }
        // The driver may have answered after the time that the local clock has missed.
        let step = new.ahead_of(old);
        SampleResult::Stepped(step.unsigned_abs().saturating_sub(if step > 0 {
            unmeasured
        } else {
            0
        }))
    }

    /// Records that the local clock may have stood still for this time.
    pub(crate) fn add_unmeasured(&mut self, time: u64) {
        self.unmeasured = self.unmeasured.saturating_add(time);
    }

    /// By how much [`cluster_time`](Self::cluster_time) is too early if the local clock has stood still.
    pub(crate) fn unmeasured(&self) -> u64 {
        self.unmeasured
    }

    /// The bounds at a local time, widened by the drift and by the unmeasured time.
    fn bounds_at(&self, local: u64) -> Option<OffsetBounds> {
        let offset = self.offset?;
        // Rounded up, because the errors of successive samples add up.
        let drift = local
            .saturating_sub(offset.measured_at)
            .div_ceil(DRIFT_PERIOD);
        Some(OffsetBounds {
            min: offset.min.saturating_sub_unsigned(drift),
            max: offset
                .max
                .saturating_add_unsigned(drift.saturating_add(self.unmeasured)),
            measured_at: local,
        })
    }

    /// The latest that cluster time can be at a local time; `None` before the first sample. So an error makes the node
    /// stop serving too early, not too late.
    #[inline]
    pub(crate) fn cluster_time(&self, local: u64) -> Option<u64> {
        let offset = self.offset?;
        let bound = offset.max;
        inject!(ClockLowerBound, let bound = offset.min);
        local
            .checked_add(offset.drift_at(local))?
            .checked_add_signed(bound)
    }

    /// The local time from which [`cluster_time`](Self::cluster_time) is at least `time`, but none before the last sample.
    pub(crate) fn local_time(&self, time: u64) -> Option<u64> {
        let measured_at = self.offset?.measured_at;
        let left = time.saturating_sub(self.cluster_time(measured_at)?);
        measured_at.checked_add(left - left / (DRIFT_PERIOD + 1))
    }

    /// Whether a sample has arrived recently, if one is requested at every `interval`.
    pub(crate) fn is_current(&self, local: u64, interval: u64) -> bool {
        let max_age = self
            .max_round_trip
            .saturating_add(interval.saturating_mul(2));
        self.offset
            .is_some_and(|offset| local.saturating_sub(offset.measured_at) <= max_age)
    }

    /// How far this clock is certainly ahead of another one; negative if it is certainly behind.
    pub(crate) fn ahead_of(&self, other: &Self) -> Option<i64> {
        let local = self.offset?.measured_at.max(other.offset?.measured_at);
        Some(self.bounds_at(local)?.ahead_of(other.bounds_at(local)?))
    }

    /// How far this clock is certainly ahead of a clock that shows `time` at a local time; negative if it is certainly behind.
    pub(crate) fn ahead_of_time(&self, time: u64, local: u64) -> Option<i64> {
        let exact = offset(time, local)?;
        Some(self.bounds_at(local)?.ahead_of(OffsetBounds {
            min: exact,
            max: exact,
            measured_at: local,
        }))
    }
}

impl OffsetBounds {
    fn drift_at(self, local: u64) -> u64 {
        local.saturating_sub(self.measured_at) / DRIFT_PERIOD
    }

    /// The difference from other bounds that is certain: of all possible differences, the one nearest to 0.
    fn ahead_of(self, other: Self) -> i64 {
        0.clamp(
            self.min.saturating_sub(other.max),
            self.max.saturating_sub(other.min),
        )
    }
}

/// The forward steps of the wall clock against the local clock. Times are in microseconds.
///
/// After a virtual machine was frozen, its wall clock is right, but its monotonic clocks have stood still. A node can't tell
/// that from a wall clock that was set, until it gets a driver's time again.
#[derive(Debug, Default)]
pub(crate) struct WallClockSteps {
    /// The wall clock minus the local clock.
    offset: Option<i64>,
    /// Local time and size of each step, oldest first.
    steps: VecDeque<(u64, u64)>,
}

impl WallClockSteps {
    /// Compares the clocks. Returns the size of a new step.
    pub(crate) fn observe(&mut self, local: u64, wall_clock: u64) -> Option<u64> {
        let new = offset(wall_clock, local)?;
        let Some(old) = self.offset else {
            self.offset = Some(new);
            return None;
        };
        let change = new.saturating_sub(old);
        inject!(WallClockIgnored, return None);
        if (0..MIN_STEP).contains(&change) {
            return None;
        }
        self.offset = Some(new);
        let step = u64::try_from(change).ok()?;
        if self.steps.len() == MAX_STEPS {
            self.merge_oldest_steps();
        }
        self.steps.push_back((local, step));
        Some(step)
    }

    /// Makes room for a step. The oldest one then counts as part of the next.
    fn merge_oldest_steps(&mut self) {
        let Some((_, oldest)) = self.steps.pop_front() else {
            return;
        };
        if let Some((_, next)) = self.steps.front_mut() {
            *next = next.saturating_add(oldest);
        }
    }

    /// The sum of the steps from a local time on.
    pub(crate) fn since(&self, local: u64) -> u64 {
        let steps = self.steps.iter().rev().take_while(|(at, _)| *at >= local);
        steps.fold(0, |sum, (_, step)| sum.saturating_add(*step))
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
                requested_at + 100_000,
                0
            ),
            SampleResult::Accepted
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
            Some(979_950)
        );
        // 1 ms to the driver, 200 ms back.
        let requested_at = 11 * SECOND;
        clock.add_sample(
            requested_at,
            BEGIN + requested_at + 1_000,
            requested_at + 201_000,
            0,
        );
        let error = clock.cluster_time(requested_at).unwrap() - (BEGIN + requested_at);
        assert_eq!(error, 1_000);
        // A sample with wider bounds does not make the estimate worse.
        let requested_at = 12 * SECOND;
        clock.add_sample(
            requested_at,
            BEGIN + requested_at + 120_000,
            requested_at + 240_000,
            0,
        );
        let error = clock.cluster_time(requested_at).unwrap() - (BEGIN + requested_at);
        assert!(error <= 2_000, "{error}");
    }

    #[test]
    fn late_and_invalid_replies_are_ignored() {
        let mut clock = clock();
        assert_eq!(
            clock.add_sample(SECOND, BEGIN + SECOND, 61 * SECOND, 0),
            SampleResult::Ignored
        );
        assert_eq!(clock.add_sample(0, BEGIN, 0, 0), SampleResult::Ignored);
        assert_eq!(clock.add_sample(5, BEGIN, 4, 0), SampleResult::Ignored);
        assert_eq!(clock.add_sample(5, u64::MAX, 6, 0), SampleResult::Ignored);
        assert_eq!(clock.cluster_time(SECOND), None);
    }

    #[test]
    fn clock_advances_while_the_process_is_stopped() {
        let mut clock = clock();
        clock.add_sample(SECOND, BEGIN + SECOND, SECOND, 0);
        // Stopped for a minute: an old message is read now. The clocks may have drifted by 500 ppm.
        assert_eq!(
            clock.cluster_time(62 * SECOND),
            Some(BEGIN + 62 * SECOND + 30_515)
        );
        let late = clock.add_sample(2 * SECOND, BEGIN + 2 * SECOND, 62 * SECOND, 0);
        assert_eq!(late, SampleResult::Ignored);
        assert_eq!(
            clock.cluster_time(62 * SECOND),
            Some(BEGIN + 62 * SECOND + 30_515)
        );
    }

    #[test]
    fn clock_follows_jumps_and_reports_them() {
        let mut clock = clock();
        clock.add_sample(SECOND, BEGIN + SECOND, SECOND, 0);
        let ahead = clock.add_sample(2 * SECOND, BEGIN + 30 * SECOND, 2 * SECOND, 0);
        assert_eq!(ahead, SampleResult::Stepped(28 * SECOND - 501));
        assert_eq!(clock.cluster_time(2 * SECOND), Some(BEGIN + 30 * SECOND));
        let back = clock.add_sample(3 * SECOND, BEGIN + 3 * SECOND, 3 * SECOND, 0);
        assert_eq!(back, SampleResult::Stepped(28 * SECOND - 501));
        assert_eq!(clock.cluster_time(3 * SECOND), Some(BEGIN + 3 * SECOND));
    }

    #[test]
    fn step_of_the_wall_clock_counts_until_a_later_request_is_answered() {
        let mut clock = clock();
        let mut steps = WallClockSteps::default();
        clock.add_sample(SECOND, BEGIN + SECOND, SECOND, 0);
        assert_eq!(steps.observe(SECOND, BEGIN), None);
        clock.add_unmeasured(
            steps
                .observe(SECOND + 10, BEGIN + 20 * SECOND + 10)
                .unwrap(),
        );
        for (at, missed, unmeasured) in
            [(SECOND + 5, 0, 20 * SECOND), (SECOND + 15, 20 * SECOND, 0)]
        {
            let sample = clock.add_sample(at, BEGIN + at + missed, at + 10, steps.since(at));
            assert_eq!(
                (sample, clock.unmeasured()),
                (SampleResult::Accepted, unmeasured)
            );
            assert_eq!(clock.cluster_time(at), Some(BEGIN + at + missed));
        }
        assert_eq!(steps.observe(2 * SECOND, BEGIN), None, "a step back");
    }
}
