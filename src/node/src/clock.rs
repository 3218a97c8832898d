//! How a node knows the time on a driver's clock. Leases expire on the clock of the driver that has
//! sent them, so a node never compares an expiration with its own wall clock.
//!
//! Each heartbeat of the node asks the driver for its time, and each reply is a *sample*. From the
//! samples, [`ClusterClock`] estimates the offset between the driver's clock and the *local* clock,
//! which is the node's monotonic clock. The estimate may be ahead, but never behind, so the node
//! stops serving too early rather than too late.
//!
//! The local clock can stand still while a virtual machine is frozen. [`WallClockSteps`] notices
//! that, because the wall clock then jumps ahead. Until the next sample shows whether that time has
//! really passed, it is called *unmeasured*, and the node assumes that it has.

use std::collections::VecDeque;
use std::time::Duration;

use leasehold_format::model::hlc::MAX_PHYSICAL;
use leasehold_format::model::time::{
    ClusterTime, DurationExt, LocalTime, MAX_DRIFT_PPM, SignedDuration, WallTime,
};
use leasehold_injected_bugs::inject;

/// The node's clock and a driver's clock drift apart by at most 1 µs in this many microseconds of
/// the node's clock. If that clock is the slower one, it counts 1 µs less than the driver's in such
/// a period, hence the `- 1`.
const DRIFT_PERIOD: u64 = 1_000_000 / MAX_DRIFT_PPM - 1;

/// The smallest forward jump of the wall clock that counts as a step. The wall clock and the
/// monotonic clock are not read at the same instant, so their difference always varies a little.
/// Smaller jumps are not lost, but add up until they reach this size.
const MIN_STEP: Duration = Duration::from_millis(1);

/// The most forward steps of the wall clock that are remembered one by one. Beyond that, the oldest
/// ones are merged, which bounds the memory.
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
    /// A driver's reply that arrives later than this after the request is ignored, because it says
    /// too little about the driver's clock.
    pub(crate) max_round_trip: Duration,
    /// What is known about the driver's clock minus the node's monotonic clock. `None` until the
    /// driver has first sent its time.
    offset: Option<OffsetBounds>,
    /// For how long the node's monotonic clock could have stood still, in a freeze of the machine,
    /// since the node sent the last request for the time that the driver has answered. It is the
    /// sum of the wall clock's forward steps since then (see [`WallClockSteps`]).
    unmeasured: Duration,
}

/// The smallest and the largest value that the driver's clock minus the node's monotonic clock can
/// have.
#[derive(Clone, Copy, Debug)]
struct OffsetBounds {
    min: SignedDuration,
    max: SignedDuration,
    /// The local time at which these bounds hold. For the bounds of a sample, that is when the
    /// node asked the driver for its time.
    measured_at: LocalTime,
}

impl ClusterClock {
    pub(crate) fn new(max_round_trip: Duration) -> Self {
        Self {
            max_round_trip,
            offset: None,
            unmeasured: Duration::ZERO,
        }
    }

    /// Adds a driver's reply as a sample: cluster time was `time` at some moment between the local
    /// times `requested_at` and `received_at`. `unmeasured` is for how long the local clock may
    /// have stood still since the request.
    ///
    /// Returns false if the sample is ignored, because it is invalid or its round trip was too
    /// long.
    pub(crate) fn add_sample(
        &mut self,
        requested_at: LocalTime,
        time: ClusterTime,
        received_at: LocalTime,
        unmeasured: Duration,
    ) -> bool {
        // A reply can't have arrived before it was requested, so this one is invalid. See the test
        // `late_and_invalid_replies_are_ignored`.
        let Some(round_trip) = received_at.checked_duration_since(requested_at) else {
            return false;
        };
        // A very late reply, for example one that has waited during a pause of the process, says
        // too little about the driver's clock. A time beyond the range of timestamps can't be
        // right. See the test `late_and_invalid_replies_are_ignored`.
        if round_trip > self.max_round_trip || time > ClusterTime::from_millis(MAX_PHYSICAL) {
            return false;
        }
        // Both bounds are computed for the moment of the request. The offset is largest if the
        // driver read its clock at once, and smallest if it read it just before the reply arrived,
        // in which case the clocks have also drifted meanwhile. That drift is rounded down, so
        // `min` can be too high by less than a microsecond. This does no harm, because `max` and
        // not `min` decides when a lease expires.
        let min = time.offset_from(received_at + drift_rounded_down(requested_at, received_at));
        let max = time.offset_from(requested_at);
        let measured_at = requested_at;
        let new = OffsetBounds {
            min,
            max,
            measured_at,
        };
        // To combine the old bounds with the new ones, `bounds_at` carries them forward to the
        // moment of the request, and widens them by `self.unmeasured`. A possible freeze after the
        // request does not affect that moment, so it is subtracted first.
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
            // If the old and the new bounds contradict each other, one of the clocks has stood
            // still or was set. The old bounds are then wrong, and the new sample alone counts. See
            // the test `clock_follows_jumps`.
            if intersection.min <= intersection.max {
                self.offset = Some(intersection);
            }
        }
        true
    }

    /// Records that the wall clock has stepped forward by `missed`, so the node's monotonic clock
    /// could have stood still for that long. The driver's reply to the next request for its time
    /// shows whether that is so.
    pub(crate) fn add_unmeasured(&mut self, missed: Duration) {
        self.unmeasured = self.unmeasured.saturating_add(missed);
    }

    /// Replaces this estimate by `other`, which is the estimate of a driver's clock that shows a
    /// later time.
    pub(crate) fn catch_up_with(&mut self, other: Self, local: LocalTime) {
        let (Some(old), Some(new)) = (self.cluster_time(local), other.cluster_time(local)) else {
            return;
        };
        // Suppose that the node could have been frozen for 9 s, but `other` is only 1 s ahead, for
        // example because it is the clock of a replaced driver. The remaining 8 s must still count
        // as passed, or the node would serve an expired lease again. See the test
        // `catching_up_with_another_clock_keeps_the_rest_of_a_freeze`.
        let rest = (old + self.unmeasured) - new;
        *self = other;
        self.unmeasured = self.unmeasured.max(rest);
    }

    /// For how long the node's monotonic clock could have stood still, in a freeze of the machine,
    /// since the last sample of the driver's time was requested. The result of
    /// [`cluster_time`](Self::cluster_time) does not include such a freeze, so it can be too early
    /// by this much.
    pub(crate) fn unmeasured(&self) -> Duration {
        self.unmeasured
    }

    /// The bounds of the offset at a local time. They are those of the last sample, widened by the
    /// possible drift since then, and by the time for which the local clock may have stood still.
    fn bounds_at(&self, local: LocalTime) -> Option<OffsetBounds> {
        let offset = self.offset?;
        let drift = drift_rounded_up(offset.measured_at, local);
        Some(OffsetBounds {
            min: offset.min - drift,
            max: offset.max + drift + self.unmeasured,
            measured_at: local,
        })
    }

    /// The latest time that the driver's clock can show at a local time, or `None` before the first
    /// sample. Because it is the latest, an error makes the node stop serving too early, not too
    /// late.
    ///
    /// This assumes that the local clock has not stood still. To decide what it serves, the node
    /// also adds [`unmeasured`](Self::unmeasured).
    #[inline]
    pub(crate) fn cluster_time(&self, local: LocalTime) -> Option<ClusterTime> {
        let offset = self.offset?;
        let bound = offset.max;
        inject!(ClockLowerBound, let bound = offset.min);
        let drift = drift_rounded_down(offset.measured_at, local);
        Some(ClusterTime::from_offset(local, bound + drift))
    }

    /// The first local time at which [`cluster_time`](Self::cluster_time) reaches `time`, for
    /// timers and deadlines. If `time` had already passed when the last sample was requested, the
    /// result is the time of that request. `None` before the first sample.
    pub(crate) fn local_time(&self, time: ClusterTime) -> Option<LocalTime> {
        let measured_at = self.offset?.measured_at;
        let left = time - self.cluster_time(measured_at)?;
        Some(measured_at + without_drift(left))
    }

    /// Whether the driver still answers in time, given that the node asks for its time once per
    /// `interval`. That is so if the last usable reply was requested at most `2 * interval +
    /// max_round_trip` ago.
    pub(crate) fn is_current(&self, local: LocalTime, interval: Duration) -> bool {
        self.offset.is_some_and(|offset| {
            local <= offset.measured_at + self.max_round_trip + interval + interval
        })
    }

    /// How far this driver's clock is ahead of another driver's at least, given the errors of both
    /// estimates. It is negative if this clock is certainly behind, and zero if the two could be
    /// equal. `None` if either has no sample.
    pub(crate) fn ahead_of(&self, other: &Self) -> Option<SignedDuration> {
        let local = self.offset?.measured_at.max(other.offset?.measured_at);
        Some(self.bounds_at(local)?.ahead_of(other.bounds_at(local)?))
    }

    /// How far the driver's clock is at least ahead of a wall clock that shows `time` at the local
    /// time `local`. The result is negative if the driver's clock is certainly behind, and zero if
    /// the two could be equal, given the error of the estimate.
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
    /// By how much this offset is certainly larger than `other`, or negative if it is certainly
    /// smaller. Of all differences that the two pairs of bounds allow, this is the one nearest to
    /// zero, so it is zero if they overlap.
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
    /// The wall clock minus the monotonic clock, at the first reading or at the wall clock's last
    /// jump forwards or backwards. `None` before the first reading.
    offset: Option<SignedDuration>,
    /// Local time and size of each step, oldest first.
    steps: VecDeque<(LocalTime, Duration)>,
}

impl WallClockSteps {
    /// Takes a reading of the monotonic clock and of the wall clock. If the wall clock has jumped
    /// ahead since the last reading, remembers this step and returns its size.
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
        // The wall clock was set back. A freeze never has that effect, so the node has missed no
        // time. See the test `step_of_the_wall_clock_counts_until_a_later_request_is_answered`.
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

    /// Makes room for another step by adding the oldest one to the step after it. That is safe: the
    /// oldest step then seems more recent than it was, so [`since`](Self::since) can only get
    /// larger.
    fn merge_oldest_steps(&mut self) {
        let Some((_, oldest)) = self.steps.pop_front() else {
            return;
        };
        if let Some((_, next)) = self.steps.front_mut() {
            *next = next.saturating_add(oldest);
        }
    }

    /// The sum of the wall clock's forward steps at or after `local`. The monotonic clock may have
    /// missed this much time since then.
    pub(crate) fn since(&self, local: LocalTime) -> Duration {
        let steps = self.steps.iter().rev().take_while(|(at, _)| *at >= local);
        steps.fold(Duration::ZERO, |sum, (_, step)| sum.saturating_add(*step))
    }
}

/// How far the node's clock and a driver's clock can drift apart between two local times, rounded
/// up to a microsecond. Use this to widen [`OffsetBounds`] that are kept: if they were rounded down
/// at each reply of the driver, the errors would add up and make them too narrow.
fn drift_rounded_up(from: LocalTime, to: LocalTime) -> SignedDuration {
    let elapsed = to
        .signed_duration_since(from)
        .micros()
        .max(0)
        .unsigned_abs();
    SignedDuration::from_micros(elapsed.div_ceil(DRIFT_PERIOD).cast_signed())
}

/// How far the node's clock and a driver's clock can drift apart between two local times, rounded
/// down to a microsecond. Use this for a result that is not kept, such as the present cluster time.
/// The rounding error is then less than the resolution of the clocks, and does not add up.
#[inline]
fn drift_rounded_down(from: LocalTime, to: LocalTime) -> SignedDuration {
    let elapsed = to.signed_duration_since(from).micros().max(0);
    SignedDuration::from_micros(elapsed / DRIFT_PERIOD.cast_signed())
}

/// How long the node's monotonic clock must run until its estimate of cluster time has advanced by
/// `duration`. That is a little less than `duration`, because the estimate also adds the possible
/// drift.
///
/// This undoes [`drift_rounded_down`] exactly, so a timer for an expiration fires when that
/// expiration has passed, and not a microsecond before.
fn without_drift(duration: Duration) -> Duration {
    duration - Duration::from_micros(duration.micros() / (DRIFT_PERIOD + 1))
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::time::{MICROSECOND, MILLISECOND};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    /// The true offset in these tests, which the clock has to estimate: cluster time minus local
    /// time.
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

    /// Asks for the driver's time at `at`, over a network that delays the request and the reply by
    /// these times. Returns how far the estimate is then ahead of the true cluster time.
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

    /// A clock whose estimate has no error, because it got a reply without any delay at the local
    /// time 1 s.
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
        // This reply has a longer round trip, and so says less about the driver's clock. The
        // estimate stays about as exact as the previous reply has made it.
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
        // The process was stopped for a minute, in which the clocks may have drifted by 500 ppm. It
        // then reads a reply from before the stop, which must not set the estimate back.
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

    /// A node that may have been frozen for 9 s gets a late offer from a replaced driver, whose
    /// clock has advanced by only 1 s. The node takes that clock, but must still assume that the
    /// other 8 s have passed.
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
