//! Processes of the simulated cluster, which have clocks of their own and can be paused.

mod driver;
mod node;
mod store;

use std::collections::VecDeque;

use leasehold_format::model::time::{MICROS_PER_MILLI, Micros};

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
    paused_until: Option<Micros>,
    /// Events that arrived during the pause, in order.
    waiting: VecDeque<Event>,
}

impl Mailbox {
    pub(crate) fn is_paused(&self) -> bool {
        self.paused_until.is_some()
    }

    /// Pauses the process, or extends its pause, until a time.
    pub(crate) fn pause(&mut self, until: Micros) {
        self.paused_until = self.paused_until.max(Some(until));
    }

    /// Ends a pause now. Returns whether there was one.
    pub(crate) fn end_pause(&mut self, now: Micros) -> bool {
        let is_paused = self.is_paused();
        self.paused_until = is_paused.then_some(now);
        is_paused
    }

    /// Holds back an event until the pause ends.
    pub(crate) fn defer(&mut self, event: Event) {
        self.waiting.push_back(event);
    }

    /// After the end of a pause: the next event that was held back. The process accepts new events once none
    /// is left.
    pub(crate) fn resume(&mut self, now: Micros) -> Option<Event> {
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

/// The clock of a process. It is ahead of cluster time by its initial offset, its steps and its drift. The
/// offset stays between zero and the bound that the protocol relies on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProcessClock {
    /// Offset at `since`, microseconds.
    offset: i64,
    since: Micros,
    /// Parts per million.
    drift: i64,
    /// Microseconds.
    max_offset: i64,
    /// What `wrong-clock` adds beyond that, microseconds.
    error: i64,
    /// When that error ends.
    error_until: Micros,
}

impl ProcessClock {
    /// A clock with a constant offset.
    pub(crate) fn new(offset_ms: u64, max_offset_ms: u64) -> Self {
        let micros = |ms: u64| i64::try_from(ms * MICROS_PER_MILLI).unwrap_or(i64::MAX);
        Self {
            offset: micros(offset_ms),
            since: 0,
            drift: 0,
            max_offset: micros(max_offset_ms),
            error: 0,
            error_until: 0,
        }
    }

    /// How far the clock is ahead of cluster time, microseconds.
    pub fn ahead(&self, now: Micros) -> i64 {
        // Most clocks have no drift, and each event reads several of them.
        if self.drift == 0 {
            return self.offset.min(self.max_offset);
        }
        let elapsed = i64::try_from(now.saturating_sub(self.since)).unwrap_or(i64::MAX);
        let drifted = elapsed.saturating_mul(self.drift) / 1_000_000;
        self.offset
            .saturating_add(drifted)
            .clamp(0, self.max_offset)
    }

    /// Time that the clock shows, milliseconds since the Unix epoch.
    pub(crate) fn physical(&self, now: Micros) -> u64 {
        self.micros(now) / MICROS_PER_MILLI
    }

    /// Time that the clock shows, microseconds since the Unix epoch.
    pub(crate) fn micros(&self, now: Micros) -> Micros {
        now.saturating_add_signed(self.ahead(now) + self.error(now))
    }

    /// What [`set_wrong`](Self::set_wrong) adds at a time, microseconds.
    pub(crate) fn error(&self, now: Micros) -> i64 {
        if now < self.error_until {
            self.error
        } else {
            0
        }
    }

    /// Makes the clock wrong until a time, whatever its bound.
    pub(crate) fn set_wrong(&mut self, by_ms: i64, until: Micros) {
        self.error = by_ms * MICROS_PER_MILLI.cast_signed();
        self.error_until = until;
    }

    /// Steps the clock, backwards if `by_ms` is negative.
    pub(crate) fn step(&mut self, now: Micros, by_ms: i64) {
        let by = by_ms.saturating_mul(MICROS_PER_MILLI as i64);
        let offset = self.ahead(now).saturating_add(by);
        self.offset = offset.clamp(0, self.max_offset);
        self.since = now;
    }

    /// Changes the clock's rate.
    pub(crate) fn drift(&mut self, now: Micros, parts_per_million: i64) {
        self.offset = self.ahead(now);
        self.since = now;
        self.drift = parts_per_million;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Micros = 1_000_000;

    #[test]
    fn clock_steps_and_drifts_within_its_bound() {
        let mut clock = ProcessClock::new(100, 500);
        let now = 1_000 * SECOND;
        assert_eq!(clock.physical(now), 1_000_100);
        clock.step(now, 300);
        assert_eq!(clock.physical(now), 1_000_400);
        clock.step(now, 300);
        assert_eq!(clock.physical(now), 1_000_500);
        clock.drift(now, -1_000);
        assert_eq!(clock.ahead(now + 100 * SECOND), 400_000);
        assert_eq!(clock.ahead(now + 10_000 * SECOND), 0);
        clock.step(now + 100 * SECOND, -10_000);
        assert_eq!(clock.ahead(now + 100 * SECOND), 0);
    }
}

/// The monotonic clock of a node's machine, in microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MonotonicClock {
    /// Parts per million; negative if it is slow.
    pub drift_ppm: i64,
    frozen_since: Option<Micros>,
    /// Sum of the earlier times in which it has stood still.
    frozen_for: Micros,
}

impl MonotonicClock {
    /// Its time. That differs from cluster time, so that a node that confuses them fails.
    pub(crate) fn read(&self, now: Micros) -> u64 {
        let running = self.frozen_since.unwrap_or(now) - self.frozen_for;
        let without_drift = running + (1 << 40);
        if self.drift_ppm == 0 {
            return without_drift;
        }
        let seconds = (running / 1_000_000).cast_signed();
        let rest = (running % 1_000_000).cast_signed();
        without_drift
            .saturating_add_signed(seconds * self.drift_ppm + rest * self.drift_ppm / 1_000_000)
    }

    /// The cluster time at which it shows `local`, if it does not stand still before.
    pub(crate) fn time_of(&self, local: u64, now: Micros) -> Micros {
        // `local` can be `u64::MAX`, for never.
        let left = local
            .saturating_sub(self.read(now))
            .min(u64::MAX / 1_000_000);
        if self.drift_ppm == 0 {
            return now + left;
        }
        now + (left * 1_000_000).div_ceil((1_000_000 + self.drift_ppm).unsigned_abs())
    }

    pub(crate) fn freeze(&mut self, now: Micros) {
        self.frozen_since.get_or_insert(now);
    }

    pub(crate) fn resume(&mut self, now: Micros) {
        self.frozen_for += self.frozen_since.take().map_or(0, |since| now - since);
    }
}
