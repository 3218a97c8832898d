//! The processes of a simulated cluster: drivers, nodes and the store. Each submodule adds what a
//! real machine would provide, such as clocks, crashes and restarts.
//! [`Cluster`](crate::cluster::Cluster) owns the processes and passes events to them.
//!
//! This file has the parts that they share: the wall clock, the monotonic clock, and the mailbox in
//! which events wait while a process is paused.
//!
//! *True time* is the exact time of the simulator's event queue, and each parameter `now` is a true
//! time. A process only sees its own clocks, which may be wrong. A *paused* process handles no
//! events, but its clocks go on. A *frozen* process is paused, and its monotonic clock stands still
//! too, as in a suspended virtual machine.

mod driver;
mod node;
mod store;

use std::collections::VecDeque;
use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, LocalTime, SignedDuration, WallTime};
use leasehold_scenario::Scenario;

use crate::cluster::event::Event;
pub(crate) use crate::cluster::process::driver::{CrashTrigger, SimulatedDriver};
pub use crate::cluster::process::node::NodeProcess;
pub(crate) use crate::cluster::process::node::{
    PlannedRestart, ServiceFault, node_index, report_interval,
};
pub(crate) use crate::cluster::process::store::{ActiveFaults, StoreProcess};

/// Holds back the events for a paused process until it resumes.
#[derive(Debug, Default)]
pub(crate) struct Mailbox {
    /// When the pause ends. It stays `Some` beyond that time, until the process has handled all
    /// waiting events, so that no new event overtakes them.
    paused_until: Option<ClusterTime>,
    /// Whether the process is paused until further notice, whatever `paused_until` says.
    is_held: bool,
    /// Events that arrived during the pause, in order.
    waiting: VecDeque<Event>,
}

impl Mailbox {
    pub(crate) fn is_paused(&self) -> bool {
        self.paused_until.is_some() || self.is_held
    }

    /// Begins or ends a pause whose end is not known in advance. Returns whether this call has
    /// ended it. The caller must then add a [`pause`](Self::pause) of no length, so that the
    /// waiting events are handled first.
    pub(crate) fn hold(&mut self, is_held: bool) -> bool {
        std::mem::replace(&mut self.is_held, is_held) && !is_held
    }

    /// Pauses the process until the time `until`. A pause that already lasts longer is not
    /// shortened.
    pub(crate) fn pause(&mut self, until: ClusterTime) {
        self.paused_until = self.paused_until.max(Some(until));
    }

    /// Moves the end of the pause to `now`, and returns whether the process was paused. The caller
    /// must still fetch the waiting events with [`resume`](Self::resume).
    pub(crate) fn end_pause(&mut self, now: ClusterTime) -> bool {
        let is_paused = self.is_paused();
        self.paused_until = is_paused.then_some(now);
        is_paused
    }

    pub(crate) fn defer(&mut self, event: Event) {
        self.waiting.push_back(event);
    }

    /// Once the pause is over, each call returns the next event that arrived during the pause,
    /// oldest first. When none is left, the call returns `None`, and the process no longer counts
    /// as paused. During the pause, the result is always `None`.
    pub(crate) fn resume(&mut self, now: ClusterTime) -> Option<Event> {
        if self.is_held || self.paused_until.is_none_or(|until| until > now) {
            return None;
        }
        let event = self.waiting.pop_front();
        if event.is_none() {
            self.paused_until = None;
        }
        event
    }
}

/// The reading of a perfectly accurate wall clock at the simulator's true time `now`.
pub(super) fn exact_wall_time(now: ClusterTime) -> WallTime {
    WallTime::from_micros(now.micros())
}

/// How far [`exact_local_time`] is ahead of the simulator's true time. The offset is huge on
/// purpose: code that mistakes a monotonic time for cluster time then fails visibly.
const LOCAL_CLOCK_OFFSET: SignedDuration = SignedDuration::from_millis(1_000_000_000_000);

/// The reading of a perfect monotonic clock, which never drifts or stands still, at the simulator's
/// true time `now`.
pub(super) fn exact_local_time(now: ClusterTime) -> LocalTime {
    LocalTime::from_micros(now.micros()) + LOCAL_CLOCK_OFFSET
}

/// The wall clock of a simulated machine.
///
/// The clock is ahead of the simulator's true time by an offset, which the faults `step-clock` and
/// `drift-clock` change. The offset always stays between zero and a bound, normally the maximum
/// skew, so these faults keep the clocks as close together as the protocol requires. Only the fault
/// `wrong-clock` ignores the bound.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProcessClock {
    /// How far the clock was ahead of the simulator's true time at the moment `since`. The effect
    /// of `drift` since that moment is not included.
    offset: SignedDuration,
    since: ClusterTime,
    /// How much faster than true time the clock runs, in parts per million. Negative if it is
    /// slow.
    drift: i64,
    max_offset: SignedDuration,
    /// The error that the fault `wrong-clock` adds to the offset. `max_offset` does not limit it.
    error: SignedDuration,
    /// The true time at which the fault `wrong-clock` ends, so that `error` stops counting.
    error_until: ClusterTime,
}

impl ProcessClock {
    /// Creates a clock that is `offset` ahead of true time, and does not drift.
    pub(crate) fn new(offset: Duration, max_offset: Duration) -> Self {
        Self {
            offset: offset.into(),
            since: ClusterTime::ZERO,
            drift: 0,
            max_offset: max_offset.into(),
            error: SignedDuration::ZERO,
            error_until: ClusterTime::ZERO,
        }
    }

    /// How far the clock is ahead of the simulator's true time `now`, not counting the error of a
    /// `wrong-clock` fault.
    pub fn ahead(&self, now: ClusterTime) -> SignedDuration {
        // This shortcut is only for speed: most clocks have no drift, and each event reads several
        // clocks.
        if self.drift == 0 {
            return self.offset.min(self.max_offset);
        }
        let elapsed = now
            .signed_duration_since(self.since)
            .max(SignedDuration::ZERO);
        let drifted =
            SignedDuration::from_micros(elapsed.micros().saturating_mul(self.drift) / 1_000_000);
        self.bounded(self.offset + drifted)
    }

    fn bounded(&self, offset: SignedDuration) -> SignedDuration {
        offset.clamp(SignedDuration::ZERO, self.max_offset)
    }

    /// The clock's reading as cluster time, rounded down to a millisecond. This is for a process
    /// that uses its wall clock without any correction, as a node of Ignite does.
    pub(crate) fn physical(&self, now: ClusterTime) -> ClusterTime {
        self.read(now).to_cluster_time().floor_millis()
    }

    /// The time that the clock shows at the true time `now`, including the effects of all faults.
    pub(crate) fn read(&self, now: ClusterTime) -> WallTime {
        exact_wall_time(now) + (self.ahead(now) + self.error(now))
    }

    /// The error that a `wrong-clock` fault adds to the clock at `now`. It is zero once the fault
    /// has ended.
    pub(crate) fn error(&self, now: ClusterTime) -> SignedDuration {
        if now < self.error_until {
            self.error
        } else {
            SignedDuration::ZERO
        }
    }

    /// Starts a `wrong-clock` fault, which adds `by` to the clock until the simulator's time
    /// reaches `until`. Unlike [`step`](Self::step), this can put the clock further ahead than
    /// `max_offset`, or behind true time.
    pub(crate) fn set_wrong(&mut self, by: SignedDuration, until: ClusterTime) {
        self.error = by;
        self.error_until = until;
    }

    /// Ends a `wrong-clock` fault early. The effects of the faults `step-clock` and `drift-clock`
    /// remain.
    pub(crate) fn set_right(&mut self) {
        self.set_wrong(SignedDuration::ZERO, ClusterTime::ZERO);
    }

    /// Makes the clock jump by `by`, backwards if that is negative. The jump is cut short if the
    /// offset from true time would fall below zero or exceed `max_offset`.
    pub(crate) fn step(&mut self, now: ClusterTime, by: SignedDuration) {
        self.offset = self.bounded(self.ahead(now) + by);
        self.since = now;
    }

    /// Lets the clock run fast from `now` on, or slow if the number is negative. The offset that
    /// the clock has gained so far is kept.
    pub(crate) fn drift(&mut self, now: ClusterTime, parts_per_million: i64) {
        self.offset = self.ahead(now);
        self.since = now;
        self.drift = parts_per_million;
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::time::MILLISECOND;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn clock_steps_and_drifts_within_its_bound() {
        let mut clock = ProcessClock::new(100 * MILLISECOND, 500 * MILLISECOND);
        let now = ClusterTime::ZERO + 1_000 * SECOND;
        assert_eq!(clock.physical(now), now + 100 * MILLISECOND);
        clock.step(now, SignedDuration::from_millis(300));
        assert_eq!(clock.physical(now), now + 400 * MILLISECOND);
        clock.step(now, SignedDuration::from_millis(300));
        assert_eq!(clock.physical(now), now + 500 * MILLISECOND);
        clock.drift(now, -1_000);
        assert_eq!(
            clock.ahead(now + 100 * SECOND),
            SignedDuration::from_millis(400)
        );
        assert_eq!(clock.ahead(now + 10_000 * SECOND), SignedDuration::ZERO);
        clock.step(now + 100 * SECOND, SignedDuration::from_millis(-10_000));
        assert_eq!(clock.ahead(now + 100 * SECOND), SignedDuration::ZERO);
    }
}

/// The monotonic clock of a simulated machine. It never goes back, but it can run slightly fast or
/// slow, and it stands still while the machine is frozen.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MonotonicClock {
    /// How much faster than true time the clock runs, in parts per million. Negative if it is
    /// slow.
    drift_ppm: i64,
    frozen_since: Option<ClusterTime>,
    /// The total duration of all freezes that have ended, as a negative number, because the clock
    /// is behind by that much.
    offset: SignedDuration,
}

impl MonotonicClock {
    /// Creates the clock of the node or driver with this index. The clock runs either fast or slow
    /// by the full drift that the scenario sets. Neighbouring indexes get opposite directions, so
    /// that the cluster has both extremes.
    pub(crate) fn new(scenario: &Scenario, index: usize) -> Self {
        let ppm = scenario.clocks.drift_ppm.cast_signed();
        let is_fast = (scenario.seed ^ index as u64) & 1 == 0;
        Self {
            drift_ppm: if is_fast { ppm } else { -ppm },
            ..Self::default()
        }
    }

    /// The true time `now`, minus all the time that the machine has spent frozen.
    pub(crate) fn running_time(&self, now: ClusterTime) -> ClusterTime {
        self.frozen_since.unwrap_or(now) + self.offset
    }

    /// The total duration of all freezes up to `now`, including one that is still going on.
    pub(crate) fn frozen_for(&self, now: ClusterTime) -> Duration {
        now - self.running_time(now)
    }

    /// The time that the clock shows at the true time `now`. It has a huge constant offset on
    /// purpose: code that mistakes a monotonic time for cluster time then fails visibly.
    pub(crate) fn read(&self, now: ClusterTime) -> LocalTime {
        let running = self.running_time(now);
        let without_drift =
            LocalTime::from_micros(running.micros()) + Duration::from_micros(1 << 40);
        if self.drift_ppm == 0 {
            return without_drift;
        }
        let seconds = (running.micros() / 1_000_000).cast_signed();
        let rest = (running.micros() % 1_000_000).cast_signed();
        without_drift
            + SignedDuration::from_micros(
                seconds * self.drift_ppm + rest * self.drift_ppm / 1_000_000,
            )
    }

    /// The true time at which the clock will show `local`, assuming that the machine does not
    /// freeze before then. This converts the timers and deadlines of a process into times for the
    /// event queue.
    pub(crate) fn time_of(&self, local: LocalTime, now: ClusterTime) -> ClusterTime {
        // Limit the time that is left until `local` to `MAX_LEFT`. A process without a timer passes
        // `LocalTime::MAX` for "never", and the multiplication by 1,000,000 below would then
        // overflow.
        const MAX_LEFT: SignedDuration =
            SignedDuration::from_micros((u64::MAX / 1_000_000).cast_signed());
        let left = local
            .signed_duration_since(self.read(now))
            .clamp(SignedDuration::ZERO, MAX_LEFT);
        if self.drift_ppm == 0 {
            return now + left;
        }
        let rate = (1_000_000 + self.drift_ppm).unsigned_abs();
        let micros = (left.micros().unsigned_abs() * 1_000_000).div_ceil(rate);
        now + SignedDuration::from_micros(micros.cast_signed())
    }

    pub(crate) fn freeze(&mut self, now: ClusterTime) {
        self.frozen_since.get_or_insert(now);
    }

    pub(crate) fn resume(&mut self, now: ClusterTime) {
        if let Some(since) = self.frozen_since.take() {
            self.offset = self.offset - (now - since);
        }
    }
}
