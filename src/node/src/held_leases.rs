//! The leases that a node holds, together with the clock and the settings of the driver that has
//! sent them.
//!
//! A node is connected to all drivers, and keeps an estimate of each one's clock. But its leases
//! expire on the clock of the driver that has sent the newest batch, which is the driver that it
//! *follows*. `Node` creates [`HeldLeases`] with the first batch, and keeps it when the connection
//! closes, because the leases stay valid until they expire.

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

/// What a node knows of a driver once the handshake with it has succeeded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DriverView {
    /// The driver's answer to the handshake, which has its settings.
    pub welcome: Welcome,
    /// The node's estimate of this driver's clock.
    pub clock: ClusterClock,
}

/// Says where a batch comes from: from which driver, and from which of its terms. When either
/// changes, the node keeps only the leases that it is serving.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DriverTerm {
    /// The position of the driver in the node's list of drivers.
    pub driver: usize,
    pub term: u64,
}

/// The leases of a node, and the clock on which they expire.
#[derive(Debug)]
pub(crate) struct HeldLeases {
    pub replica: Replica,
    /// The cluster time at which this incarnation of the node has started, according to the first
    /// driver whose time it got.
    pub start_time: ClusterTime,
    /// The index of the driver that the node follows, whose heartbeats keep `clock` up to date. It
    /// is the driver that has sent the leases. `None` after its connection has closed, or after it
    /// has sent a batch that was older than the node's.
    pub driver: Option<usize>,
    /// The index of the driver that has last sent an offer, or asked the node to prepare for a
    /// handover. The answers go to this driver, even if the node's leases are still from another
    /// one.
    pub offered_by: Option<usize>,
    /// The driver and the term from which the node has its newest batch. Unlike `driver`, this
    /// stays when the connection closes.
    pub term: DriverTerm,
    pub stale: StaleLeases,
    /// The settings of the driver that has sent the leases.
    pub welcome: Welcome,
    /// The node's estimate of the clock on which the leases expire.
    pub clock: ClusterClock,
    /// Inputs that are passed to `self.replica` later, such as the end of a wait before the node
    /// accepts an offer. The key is the local time at which they are due, and a number from
    /// `timer_count` that keeps equal times apart.
    pub timers: BTreeMap<(LocalTime, u64), Vec<Input>>,
    pub timer_count: u64,
}

impl HeldLeases {
    /// Creates the state just before the node applies its first batch, so it has no leases yet and
    /// follows no driver. `start_time` is the cluster time at which the node has started.
    pub(crate) fn new(
        incarnation: Incarnation,
        start_time: ClusterTime,
        term: DriverTerm,
        view: DriverView,
        is_leaving: bool,
    ) -> Self {
        let mut replica = Replica::new(incarnation, view.welcome.max_skew);
        // The node began to leave before its first batch arrived, when this `Replica` did not
        // exist yet. The `Replica` must leave too, or the node would never count as having left.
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

    /// Prepares the node for a newer batch from `source`. If that is another driver or another term
    /// than before, the accepted leases that the node is not serving now become
    /// [stale](crate::stale), and it will never serve them.
    ///
    /// Returns the update without the stale leases, and the stale leases that the driver must be
    /// asked to stop prolonging.
    pub(crate) fn enter_term(
        &mut self,
        now: LocalTime,
        source: DriverTerm,
        update: &LeaseUpdate,
    ) -> (LeaseUpdate, Vec<LeaseId>) {
        // The update lists its changes since the sender's previous batch. That list is of no use if
        // the node's batch came from another driver or over an earlier connection, or if the node
        // has removed stale leases from its batch. The node then compares the two batches itself.
        if self.driver != Some(source.driver) || !self.stale.is_empty() {
            self.replica.right.compare_next_update();
        }
        if self.term != source {
            self.term = source;
            self.stale = StaleLeases::find(&update.batch, &self.replica, self.serving_time(now));
            // A new term can mean that the store has lost renewals. Leases can then be shorter than
            // in the node's batch without being listed as changed, so the node compares the two
            // batches itself.
            self.replica.right.compare_next_update();
        }
        self.replica.right.stale_expirations = self.stale.expirations(&update.batch);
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

    /// The node's estimate of cluster time, rounded down to a millisecond like a timestamp. It does
    /// not allow for a possible freeze of the machine, so use [`serving_time`](Self::serving_time)
    /// to decide what the node serves.
    pub(crate) fn time(&self, now: LocalTime) -> Option<ClusterTime> {
        Some(self.clock.cluster_time(now)?.floor_millis())
    }

    /// The cluster time by which the node decides what it serves. It is [`time`](Self::time) plus
    /// the recent forward steps of the wall clock, because the machine may have been frozen for
    /// that long.
    ///
    /// The driver's next heartbeat may show that there was no freeze, and this time then goes back.
    /// So don't use it for anything that can't be undone, such as the promise that the node is done
    /// with a lease.
    #[inline]
    pub(crate) fn serving_time(&self, now: LocalTime) -> Option<ClusterTime> {
        Some(self.exact_serving_time(now)?.floor_millis())
    }

    /// The cluster time by which the node decides what it serves, to the microsecond.
    /// [`serving_time`](Self::serving_time) explains it, and rounds it down to a millisecond.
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
