//! Processes of the simulated cluster, which have clocks of their own and can be paused.

mod driver;
mod node;
mod store;

use std::collections::VecDeque;

use crate::cluster::context::{MICROS_PER_MILLI, Micros};
use crate::cluster::event::Event;

pub(crate) use crate::cluster::process::driver::{CrashTrigger, DriverProcess};
pub use crate::cluster::process::node::NodeProcess;
pub(crate) use crate::cluster::process::node::{local_time, node_index, report_interval};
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
    pub fn is_paused(&self) -> bool {
        self.paused_until.is_some()
    }

    /// Pauses the process, or extends its pause, until a time.
    pub fn pause(&mut self, until: Micros) {
        self.paused_until = self.paused_until.max(Some(until));
    }

    /// Ends a pause now. Returns whether there was one.
    pub fn end_pause(&mut self, now: Micros) -> bool {
        let is_paused = self.is_paused();
        self.paused_until = is_paused.then_some(now);
        is_paused
    }

    /// Holds back an event if the process is paused; returns it otherwise.
    pub fn defer(&mut self, event: Event) -> Option<Event> {
        if self.is_paused() {
            self.waiting.push_back(event);
            return None;
        }
        Some(event)
    }

    /// After the end of a pause: the next event that was held back. The process accepts new events once none
    /// is left.
    pub fn resume(&mut self, now: Micros) -> Option<Event> {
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
}

impl ProcessClock {
    /// A clock with a constant offset.
    pub fn new(offset_ms: u64, max_offset_ms: u64) -> Self {
        let micros = |ms: u64| i64::try_from(ms * MICROS_PER_MILLI).unwrap_or(i64::MAX);
        Self {
            offset: micros(offset_ms),
            since: 0,
            drift: 0,
            max_offset: micros(max_offset_ms),
        }
    }

    /// How far the clock is ahead of cluster time, microseconds.
    pub fn ahead(&self, now: Micros) -> i64 {
        let elapsed = i64::try_from(now.saturating_sub(self.since)).unwrap_or(i64::MAX);
        let drifted = elapsed.saturating_mul(self.drift) / 1_000_000;
        self.offset
            .saturating_add(drifted)
            .clamp(0, self.max_offset)
    }

    /// Time that the clock shows, milliseconds since the Unix epoch.
    pub fn physical(&self, now: Micros) -> u64 {
        self.micros(now) / MICROS_PER_MILLI
    }

    /// The same in microseconds.
    pub fn micros(&self, now: Micros) -> Micros {
        now.saturating_add_signed(self.ahead(now))
    }

    /// Steps the clock, backwards if `by_ms` is negative.
    pub fn step(&mut self, now: Micros, by_ms: i64) {
        let by = by_ms.saturating_mul(MICROS_PER_MILLI as i64);
        let offset = self.ahead(now).saturating_add(by);
        (self.offset, self.since) = (offset.clamp(0, self.max_offset), now);
    }

    /// Changes the clock's rate.
    pub fn drift(&mut self, now: Micros, parts_per_million: i64) {
        (self.offset, self.since) = (self.ahead(now), now);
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
