//! `ClusterClock`: a driver's clock, as a node estimates it from its own clock and the driver's
//! heartbeats.

use std::collections::VecDeque;
use std::time::Duration;

use leasehold_format::model::hlc::MAX_PHYSICAL;
use leasehold_format::model::time::{
    ClusterTime, DurationExt, LocalTime, MAX_DRIFT_PPM, SignedDuration, WallTime,
};
use leasehold_injected_bugs::inject;

/// Two clocks drift apart by at most one unit in this many. The 1 is subtracted because the units
/// are counted on the local clock, which may be the slower one.
const DRIFT_PERIOD: u64 = 1_000_000 / MAX_DRIFT_PPM - 1;

/// Smaller forward steps of the wall clock add up until they reach this. The two clocks are not
/// read at one instant.
const MIN_STEP: Duration = Duration::from_millis(1);

/// Number of steps of the wall clock that are kept apart.
const MAX_STEPS: usize = 1_024;

/// Estimates cluster time by Cristian's algorithm ("Probabilistic clock synchronization", 1989).
///
/// The driver has read its clock between the request and the arrival of the reply. So each reply
/// gives a lower and an upper bound of the offset between the clocks. The clock keeps the
/// intersection of all bounds, which it widens with time because clocks drift.
///
/// The local clock must be monotonic, and must advance while the process is stopped or the machine
/// is suspended. If it may have stood still, call [`add_unmeasured`](Self::add_unmeasured).
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterClock {
    /// Replies that took longer are ignored, because their bounds are too wide.
    pub(crate) max_round_trip: Duration,
    offset: Option<OffsetBounds>,
    /// Time that the local clock may have missed since the last sample was requested. It is a sum
    /// of [`WallClockSteps`].
    unmeasured: Duration,
}

/// Bounds of cluster time minus local time.
#[derive(Clone, Copy, Debug)]
struct OffsetBounds {
    min: SignedDuration,
    max: SignedDuration,
    /// When the sample was requested.
    measured_at: LocalTime,
}

impl ClusterClock {
    /// A clock that ignores replies which take longer than `max_round_trip`.
    pub(crate) fn new(max_round_trip: Duration) -> Self {
        Self {
            max_round_trip,
            offset: None,
            unmeasured: Duration::ZERO,
        }
    }

    /// Adds a sample: cluster time was `time` at some moment between the local times `requested_at`
    /// and `received_at`. The local clock may have missed `unmeasured` in between. Returns false if
    /// the sample is ignored, because it is invalid or its round trip was too long.
    pub(crate) fn add_sample(
        &mut self,
        requested_at: LocalTime,
        time: ClusterTime,
        received_at: LocalTime,
        unmeasured: Duration,
    ) -> bool {
        let Some(round_trip) = received_at.checked_duration_since(requested_at) else {
            return false;
        };
        if round_trip > self.max_round_trip || time > ClusterTime::from_millis(MAX_PHYSICAL) {
            return false;
        }
        // The bounds are those at the request, and the clocks drift until the driver replies. The
        // lower bound only serves to compare clocks, so it does no harm that it can be too high by
        // less than a microsecond.
        let min = time.offset_from(received_at + drift_rounded_down(requested_at, received_at));
        let max = time.offset_from(requested_at);
        let measured_at = requested_at;
        let new = OffsetBounds {
            min,
            max,
            measured_at,
        };
        // The old bounds are needed as of the request, so without the time that was missed after
        // it.
        self.unmeasured = self.unmeasured.saturating_sub(unmeasured);
        let old = self.bounds_at(measured_at);
        self.offset = Some(new);
        self.unmeasured = unmeasured;
        if let Some(old) = old {
            let intersection = OffsetBounds {
                min: min.max(old.min),
                max: max.min(old.max),
                measured_at,
            };
            // Without an intersection, one of the clocks has stood still or was set. The estimate
            // then follows the new sample.
            if intersection.min <= intersection.max {
                self.offset = Some(intersection);
            }
        }
        true
    }

    /// Records that the local clock may have stood still for this time.
    pub(crate) fn add_unmeasured(&mut self, missed: Duration) {
        self.unmeasured = self.unmeasured.saturating_add(missed);
    }

    /// Takes the estimate of another clock that is ahead. If this clock may have stood still for
    /// longer than that difference, the rest stays unmeasured, so that no expired lease comes back.
    pub(crate) fn catch_up_with(&mut self, other: Self, local: LocalTime) {
        let (Some(old), Some(new)) = (self.cluster_time(local), other.cluster_time(local)) else {
            return;
        };
        let rest = (old + self.unmeasured) - new;
        *self = other;
        self.unmeasured = self.unmeasured.max(rest);
    }

    /// By how much [`cluster_time`](Self::cluster_time) is too early if the local clock has stood
    /// still.
    pub(crate) fn unmeasured(&self) -> Duration {
        self.unmeasured
    }

    /// The bounds at a local time, widened by the drift and by the unmeasured time.
    fn bounds_at(&self, local: LocalTime) -> Option<OffsetBounds> {
        let offset = self.offset?;
        let drift = drift_rounded_up(offset.measured_at, local);
        Some(OffsetBounds {
            min: offset.min - drift,
            max: offset.max + drift + self.unmeasured,
            measured_at: local,
        })
    }

    /// The latest that cluster time can be at a local time; `None` before the first sample. So an
    /// error makes the node stop serving too early, not too late. To decide what it serves, the
    /// node also adds [`unmeasured`](Self::unmeasured).
    #[inline]
    pub(crate) fn cluster_time(&self, local: LocalTime) -> Option<ClusterTime> {
        let offset = self.offset?;
        let bound = offset.max;
        inject!(ClockLowerBound, let bound = offset.min);
        let drift = drift_rounded_down(offset.measured_at, local);
        Some(ClusterTime::from_offset(local, bound + drift))
    }

    /// The local time from which [`cluster_time`](Self::cluster_time) is at least `time`, but none
    /// before the last sample.
    pub(crate) fn local_time(&self, time: ClusterTime) -> Option<LocalTime> {
        let measured_at = self.offset?.measured_at;
        let left = time - self.cluster_time(measured_at)?;
        Some(measured_at + without_drift(left))
    }

    /// Whether a sample has arrived recently, if one is requested at every `interval`.
    pub(crate) fn is_current(&self, local: LocalTime, interval: Duration) -> bool {
        self.offset.is_some_and(|offset| {
            local <= offset.measured_at + self.max_round_trip + interval + interval
        })
    }

    /// How far this clock is certainly ahead of another one; negative if it is certainly behind.
    pub(crate) fn ahead_of(&self, other: &Self) -> Option<SignedDuration> {
        let local = self.offset?.measured_at.max(other.offset?.measured_at);
        Some(self.bounds_at(local)?.ahead_of(other.bounds_at(local)?))
    }

    /// How far this clock is certainly ahead of a wall clock that shows `time` at a local time;
    /// negative if it is certainly behind.
    pub(crate) fn ahead_of_wall_clock(
        &self,
        time: WallTime,
        local: LocalTime,
    ) -> Option<SignedDuration> {
        let exact = time.offset_from(local);
        Some(self.bounds_at(local)?.ahead_of(OffsetBounds {
            min: exact,
            max: exact,
            measured_at: local,
        }))
    }
}

impl OffsetBounds {
    /// The difference from other bounds that is certain: of all possible differences, the one
    /// nearest to 0.
    fn ahead_of(self, other: Self) -> SignedDuration {
        SignedDuration::ZERO.clamp(self.min - other.max, self.max - other.min)
    }
}

/// The forward steps of the wall clock against the local clock.
///
/// After a virtual machine was frozen, its wall clock is right, but its monotonic clocks have stood
/// still. A node can't tell that from a wall clock that was set, until it gets a driver's time
/// again.
#[derive(Debug, Default)]
pub(crate) struct WallClockSteps {
    /// The wall clock minus the local clock.
    offset: Option<SignedDuration>,
    /// Local time and size of each step, oldest first.
    steps: VecDeque<(LocalTime, Duration)>,
}

impl WallClockSteps {
    /// Compares the clocks. Returns the size of a new step.
    pub(crate) fn observe(&mut self, local: LocalTime, wall_clock: WallTime) -> Option<Duration> {
        let new = wall_clock.offset_from(local);
        let Some(old) = self.offset else {
            self.offset = Some(new);
            return None;
        };
        let change = new - old;
        inject!(WallClockIgnored, return None);
        if (SignedDuration::ZERO..MIN_STEP.into()).contains(&change) {
            return None;
        }
        self.offset = Some(new);
        if change.is_negative() {
            return None;
        }
        let step = change.unsigned_abs();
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
    pub(crate) fn since(&self, local: LocalTime) -> Duration {
        let steps = self.steps.iter().rev().take_while(|(at, _)| *at >= local);
        steps.fold(Duration::ZERO, |sum, (_, step)| sum.saturating_add(*step))
    }
}

/// The most by which the offset can change between two local times, rounded up to a microsecond.
/// Bounds that are carried over to the next sample need this rounding, because their errors add up
/// from sample to sample.
fn drift_rounded_up(from: LocalTime, to: LocalTime) -> SignedDuration {
    let elapsed = to
        .signed_duration_since(from)
        .micros()
        .max(0)
        .unsigned_abs();
    SignedDuration::from_micros(elapsed.div_ceil(DRIFT_PERIOD).cast_signed())
}

/// The most by which the offset can change between two local times, rounded down to a microsecond.
/// That suffices for a single reading, because its error is less than the resolution of the clocks,
/// and does not add up.
#[inline]
fn drift_rounded_down(from: LocalTime, to: LocalTime) -> SignedDuration {
    let elapsed = to.signed_duration_since(from).micros().max(0);
    SignedDuration::from_micros(elapsed / DRIFT_PERIOD.cast_signed())
}

/// The shortest local duration in which the estimate of cluster time advances by `duration`. It
/// undoes [`drift_rounded_down`] exactly, so a timer for an expiration fires when that expiration
/// has passed, and not a microsecond before.
fn without_drift(duration: Duration) -> Duration {
    duration - Duration::from_micros(duration.micros() / (DRIFT_PERIOD + 1))
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::time::{MICROSECOND, MILLISECOND};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    /// Cluster time minus local time.
    const OFFSET: SignedDuration = SignedDuration::from_millis(1_800_000_000_000);

    fn clock() -> ClusterClock {
        ClusterClock::new(SECOND / 4)
    }

    fn second(number: u32) -> LocalTime {
        LocalTime::ZERO + number * SECOND
    }

    fn cluster(local: LocalTime) -> ClusterTime {
        ClusterTime::from_offset(local, OFFSET)
    }

    fn wall(local: LocalTime) -> WallTime {
        WallTime::from_micros(cluster(local).micros())
    }

    /// Adds a sample whose request and reply have these delays. Returns how far the estimate is
    /// ahead afterwards.
    fn measure(
        clock: &mut ClusterClock,
        at: LocalTime,
        request: Duration,
        reply: Duration,
    ) -> Duration {
        let is_used = clock.add_sample(
            at,
            cluster(at + request),
            at + request + reply,
            Duration::ZERO,
        );
        assert!(is_used);
        clock
            .cluster_time(at)
            .unwrap()
            .checked_duration_since(cluster(at))
            .unwrap()
    }

    /// A clock with an exact sample at the first second.
    fn exact_clock() -> ClusterClock {
        let mut clock = clock();
        measure(&mut clock, second(1), Duration::ZERO, Duration::ZERO);
        clock
    }

    #[test]
    fn shortest_round_trip_counts_and_clock_is_never_behind() {
        let mut clock = clock();
        assert_eq!(clock.cluster_time(second(1)), None);
        let at = second(10);
        let error = measure(&mut clock, at, 80 * MILLISECOND, 20 * MILLISECOND);
        assert_eq!(error, 80 * MILLISECOND);
        assert_eq!(
            clock.ahead_of_wall_clock(wall(at), at),
            Some(SignedDuration::ZERO)
        );
        assert_eq!(
            clock.ahead_of_wall_clock(wall(at) - SECOND, at),
            Some(SignedDuration::from_micros(979_950))
        );
        let error = measure(&mut clock, second(11), MILLISECOND, 200 * MILLISECOND);
        assert_eq!(error, MILLISECOND);
        // A sample with wider bounds does not make the estimate worse.
        let error = measure(&mut clock, second(12), 120 * MILLISECOND, 120 * MILLISECOND);
        assert!(error <= 2 * MILLISECOND, "{error:?}");
    }

    #[test]
    fn late_and_invalid_replies_are_ignored() {
        let mut clock = clock();
        let at = second(1);
        for (time, received_at) in [
            (cluster(at), second(61)),
            (cluster(at), at - MICROSECOND),
            (ClusterTime::MAX, at),
        ] {
            let is_used = clock.add_sample(at, time, received_at, Duration::ZERO);
            assert!(!is_used);
        }
        assert_eq!(clock.cluster_time(at), None);
    }

    #[test]
    fn clock_advances_while_the_process_is_stopped() {
        let mut clock = exact_clock();
        // Stopped for a minute: an old message is read now. The clocks may have drifted by 500 ppm.
        let now = second(62);
        let latest = cluster(now) + 30_515 * MICROSECOND;
        assert_eq!(clock.cluster_time(now), Some(latest));
        let is_used = clock.add_sample(second(2), cluster(second(2)), now, Duration::ZERO);
        assert!(!is_used);
        assert_eq!(clock.cluster_time(now), Some(latest));
    }

    #[test]
    fn local_time_is_the_first_microsecond_that_reaches_a_cluster_time() {
        let clock = exact_clock();
        for micros in 1..10_000 {
            let time = cluster(second(1)) + micros * MICROSECOND;
            let local = clock.local_time(time).unwrap();
            assert!(clock.cluster_time(local) >= Some(time));
            assert!(clock.cluster_time(local - MICROSECOND) < Some(time));
        }
    }

    #[test]
    fn clock_follows_jumps() {
        let mut clock = exact_clock();
        for (at, time) in [
            (second(2), cluster(second(30))),
            (second(3), cluster(second(3))),
        ] {
            let is_used = clock.add_sample(at, time, at, Duration::ZERO);
            assert!(is_used);
            assert_eq!(clock.cluster_time(at), Some(time));
        }
    }

    /// A frozen node gets a late offer of a replaced driver, whose clock is behind the true time.
    #[test]
    fn catching_up_with_another_clock_keeps_the_rest_of_a_freeze() {
        let now = second(1);
        let mut frozen = exact_clock();
        frozen.add_unmeasured(9 * SECOND);
        let mut other = clock();
        other.add_sample(now, cluster(now) + SECOND, now, Duration::ZERO);
        frozen.catch_up_with(other, now);
        assert_eq!(frozen.cluster_time(now), Some(cluster(now) + SECOND));
        assert_eq!(frozen.unmeasured(), 8 * SECOND);
    }

    #[test]
    fn step_of_the_wall_clock_counts_until_a_later_request_is_answered() {
        let mut clock = exact_clock();
        let mut steps = WallClockSteps::default();
        assert_eq!(steps.observe(second(1), wall(second(1))), None);
        let step = 20 * SECOND;
        let step_at = second(1) + 10 * MICROSECOND;
        clock.add_unmeasured(steps.observe(step_at, wall(step_at) + step).unwrap());
        for (at, missed, unmeasured) in [
            (step_at - 5 * MICROSECOND, Duration::ZERO, step),
            (step_at + 5 * MICROSECOND, step, Duration::ZERO),
        ] {
            let time = cluster(at) + missed;
            let is_used = clock.add_sample(at, time, at + 10 * MICROSECOND, steps.since(at));
            assert_eq!((is_used, clock.unmeasured()), (true, unmeasured));
            assert_eq!(clock.cluster_time(at), Some(time));
        }
        assert_eq!(
            steps.observe(second(2), wall(second(1))),
            None,
            "a step back"
        );
    }
}
