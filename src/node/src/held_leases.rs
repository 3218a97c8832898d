//! [`HeldLeases`]: the leases of a node, with the clock and the settings of their driver.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_exchange::message::Welcome;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::ids::Incarnation;
use leasehold_format::model::lease::LeaseId;
use leasehold_format::model::time::{ClusterTime, LocalTime};

use crate::clock::ClusterClock;
use crate::replica::{Input, Replica};
use crate::stale::StaleLeases;

/// What a node knows of a driver that has accepted it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DriverView {
    /// The settings of the driver.
    pub welcome: Welcome,
    pub clock: ClusterClock,
}

/// A term of one driver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DriverTerm {
    /// Index of the driver.
    pub driver: usize,
    pub term: u64,
}

/// The leases of a node, and the clock on which they expire.
#[derive(Debug)]
pub(crate) struct HeldLeases {
    pub replica: Replica,
    /// The node's start in cluster time.
    pub start_time: ClusterTime,
    /// The driver that has sent them, while its connection is open.
    pub driver: Option<usize>,
    /// The driver that has sent the last offers or the last Prepare. It gets the answers, also if
    /// it has stored no newer leases.
    pub offered_by: Option<usize>,
    /// The term of the last batch.
    pub term: DriverTerm,
    pub stale: StaleLeases,
    pub welcome: Welcome,
    pub clock: ClusterClock,
    /// Delayed inputs of the replica, by local time and a sequence number.
    pub timers: BTreeMap<(LocalTime, u64), Vec<Input>>,
    pub timer_count: u64,
}

impl HeldLeases {
    /// The state of a node without leases that has started at `start_time`.
    pub(crate) fn new(
        incarnation: Incarnation,
        start_time: ClusterTime,
        term: DriverTerm,
        view: DriverView,
        is_leaving: bool,
    ) -> Self {
        let mut replica = Replica::new(incarnation, view.welcome.max_skew);
        if is_leaving {
            replica.leave(start_time, Duration::ZERO);
        }
        Self {
            replica,
            start_time,
            driver: None,
            offered_by: None,
            term,
            stale: StaleLeases::default(),
            welcome: view.welcome,
            clock: view.clock,
            timers: BTreeMap::new(),
            timer_count: 0,
        }
    }

    /// Uses the clock and the settings of a driver from now on.
    pub(crate) fn follow(&mut self, driver: usize, view: DriverView) {
        self.driver = Some(driver);
        self.clock = view.clock;
        self.set_welcome(view.welcome);
    }

    /// Prepares for a newer batch, which may be of another term. Returns the batch without its
    /// [stale](crate::stale) leases, and those of them that the driver must stop prolonging.
    pub(crate) fn enter_term(
        &mut self,
        now: LocalTime,
        source: DriverTerm,
        update: &LeaseUpdate,
    ) -> (LeaseUpdate, Vec<LeaseId>) {
        // The changes in the update are those since the driver's previous batch. If the node has
        // applied another batch than that, it must compare all leases.
        if self.driver != Some(source.driver) || !self.stale.is_empty() {
            self.replica.right.compare_next_update();
        }
        if self.term != source {
            self.term = source;
            self.stale = StaleLeases::find(&update.batch, &self.replica, self.serving_time(now));
            // The changes of a new term omit the renewals that the store has lost.
            self.replica.right.compare_next_update();
        }
        let mut usable = update.clone();
        if self.stale.is_empty() {
            return (usable, Vec::new());
        }
        self.replica.right.compare_next_update();
        let prolongable = self.stale.remove_from(&mut usable.batch, update.time);
        (usable, prolongable)
    }

    pub(crate) fn set_welcome(&mut self, welcome: Welcome) {
        self.welcome = welcome;
        self.replica.set_max_skew(welcome.max_skew);
    }

    /// Cluster time, rounded down to a millisecond like a timestamp.
    pub(crate) fn time(&self, now: LocalTime) -> Option<ClusterTime> {
        Some(self.clock.cluster_time(now)?.floor_millis())
    }

    /// The [time](Self::time), assuming that the local clock has stood still during the steps of
    /// the wall clock. It decides what the node serves, but nothing that lasts, because the next
    /// heartbeat may take it back.
    #[inline]
    pub(crate) fn serving_time(&self, now: LocalTime) -> Option<ClusterTime> {
        Some(self.exact_serving_time(now)?.floor_millis())
    }

    /// The [serving time](Self::serving_time) before it is rounded down.
    #[inline]
    pub(crate) fn exact_serving_time(&self, now: LocalTime) -> Option<ClusterTime> {
        let time = self.clock.cluster_time(now)?;
        Some(time + self.clock.unmeasured())
    }

    pub(crate) fn next_due(&mut self, now: LocalTime) -> Option<Vec<Input>> {
        let first = *self.timers.keys().next().filter(|(at, _)| *at <= now)?;
        self.timers.remove(&first)
    }
}
