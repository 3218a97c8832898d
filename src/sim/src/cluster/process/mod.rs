//! Processes of the simulated cluster, which have clocks of their own and can be paused.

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
    /// End of the pause, if the process is paused.
    paused_until: Option<ClusterTime>,
    /// Events that arrived during the pause, in order.
    waiting: VecDeque<Event>,
}

impl Mailbox {
    pub(crate) fn is_paused(&self) -> bool {
        self.paused_until.is_some()
    }

    /// Pauses the process, or extends its pause, until a time.
    pub(crate) fn pause(&mut self, until: ClusterTime) {
        self.paused_until = self.paused_until.max(Some(until));
    }

    /// Ends a pause now. Returns whether there was one.
    pub(crate) fn end_pause(&mut self, now: ClusterTime) -> bool {
        let is_paused = self.is_paused();
        self.paused_until = is_paused.then_some(now);
        is_paused
    }

    /// Holds back an event until the pause ends.
    pub(crate) fn defer(&mut self, event: Event) {
        self.waiting.push_back(event);
    }

    /// After the end of a pause: the next event that was held back. The process accepts new events
    /// once none is left.
    pub(crate) fn resume(&mut self, now: ClusterTime) -> Option<Event> {
        if self.paused_until.is_none_or(|until| until > now) {
            return None;
        }
        let event = self.waiting.pop_front();
        if event.is_none() {
            self.paused_until = None;
        }
        event
    }
}

/// What a wall clock without an error shows at a true time.
pub(super) fn exact_wall_time(now: ClusterTime) -> WallTime {
    WallTime::from_micros(now.micros())
}

/// How far [`exact_local_time`] is ahead of true time. The clocks differ, so that a process that
/// confuses them fails.
const LOCAL_CLOCK_OFFSET: SignedDuration = SignedDuration::from_millis(1_000_000_000_000);

/// What a monotonic clock shows at a true time, if it never drifts or stands still.
pub(super) fn exact_local_time(now: ClusterTime) -> LocalTime {
    LocalTime::from_micros(now.micros()) + LOCAL_CLOCK_OFFSET
}

/// The clock of a process. It is ahead of cluster time by its initial offset, its steps and its
/// drift. The offset stays between zero and the bound that the protocol relies on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProcessClock {
    /// Offset at `since`.
    offset: SignedDuration,
    since: ClusterTime,
    /// Parts per million.
    drift: i64,
    max_offset: SignedDuration,
    /// What `wrong-clock` adds beyond that.
    error: SignedDuration,
    /// When that error ends.
    error_until: ClusterTime,
}

impl ProcessClock {
    /// A clock with a constant offset.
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

    /// How far the clock is ahead of cluster time.
    pub fn ahead(&self, now: ClusterTime) -> SignedDuration {
        // Most clocks have no drift, and each event reads several of them.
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

    /// Cluster time for a process that trusts this clock, rounded down to a millisecond.
    pub(crate) fn physical(&self, now: ClusterTime) -> ClusterTime {
        self.read(now).to_cluster_time().floor_millis()
    }

    /// Time that the clock shows.
    pub(crate) fn read(&self, now: ClusterTime) -> WallTime {
        exact_wall_time(now) + (self.ahead(now) + self.error(now))
    }

    /// What [`set_wrong`](Self::set_wrong) adds at a time.
    pub(crate) fn error(&self, now: ClusterTime) -> SignedDuration {
        if now < self.error_until {
            self.error
        } else {
            SignedDuration::ZERO
        }
    }

    /// Makes the clock wrong until a time, whatever its bound.
    pub(crate) fn set_wrong(&mut self, by: SignedDuration, until: ClusterTime) {
        self.error = by;
        self.error_until = until;
    }

    /// Ends the error of [`set_wrong`](Self::set_wrong).
    pub(crate) fn set_right(&mut self) {
        self.set_wrong(SignedDuration::ZERO, ClusterTime::ZERO);
    }

    /// Steps the clock, backwards if `by` is negative.
    pub(crate) fn step(&mut self, now: ClusterTime, by: SignedDuration) {
        self.offset = self.bounded(self.ahead(now) + by);
        self.since = now;
    }

    /// Changes the clock's rate.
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

/// The monotonic clock of a machine.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MonotonicClock {
    /// Parts per million; negative if it is slow.
    drift_ppm: i64,
    frozen_since: Option<ClusterTime>,
    /// Minus the sum of the earlier times in which it has stood still.
    offset: SignedDuration,
}

impl MonotonicClock {
    /// The clock of the node or the driver with this index. Fast and slow clocks alternate.
    pub(crate) fn new(scenario: &Scenario, index: usize) -> Self {
        let ppm = scenario.clocks.drift_ppm.cast_signed();
        let is_fast = (scenario.seed ^ index as u64) & 1 == 0;
        Self {
            drift_ppm: if is_fast { ppm } else { -ppm },
            ..Self::default()
        }
    }

    /// True time without the time in which the clock has stood still.
    pub(crate) fn running_time(&self, now: ClusterTime) -> ClusterTime {
        self.frozen_since.unwrap_or(now) + self.offset
    }

    /// For how long the clock has stood still in total.
    pub(crate) fn frozen_for(&self, now: ClusterTime) -> Duration {
        now - self.running_time(now)
    }

    /// Its time. That differs from cluster time, so that a process that confuses them fails.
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

    /// The cluster time at which it shows `local`, if it does not stand still before.
    pub(crate) fn time_of(&self, local: LocalTime, now: ClusterTime) -> ClusterTime {
        // `local` can be `LocalTime::MAX`, for never. This limit keeps the product below in range.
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
