//! [`Step`] is the context in which a placement driver handles one input. Nearly every function
//! that grants, offers or renews a lease gets it as an argument, and uses it to read the clocks and
//! the settings, to send requests to the store, and to emit events.

use std::time::Duration;

use leasehold_format::model::hlc::{HybridClock, HybridTimestamp};
use leasehold_format::model::time::{ClusterTime, LocalTime};
use leasehold_metadata::catalog::limits::FixedLimits;
use leasehold_metadata::catalog::rules::Rules;
use leasehold_metadata::catalog::settings::BalanceConfig;
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_metadata::catalog::timings::{Timings, earlier_generation_wait};
use leasehold_metadata::records::request::StoreRequest;

use crate::ledger::lost::Environment;
use crate::ledger::waits::TimingsInForce;
use crate::messages::{DriverEvent, Output};
use crate::recorder::Recorder;
use crate::store_link::{ResendTimer, StoreLink};

/// How many nodes the cluster has, and whether it has more than one driver. Processes that are down
/// count too.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClusterProcesses {
    /// Number of nodes in the cluster record.
    pub nodes: usize,
    pub has_other_drivers: bool,
}

/// The facts from which a driver that becomes active computes how long it must wait for leases that
/// are not in the store. Nodes can hold such leases if the store was restored from a backup, or its
/// keys were deleted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnknownLeases {
    /// Whether the cluster has never had an active driver, so that no node can hold a lease yet.
    pub is_new_cluster: bool,
    /// The longest lease interval of an earlier generation of the cluster. `None` unless nodes may
    /// still hold leases of that generation.
    pub earlier_lease: Option<Duration>,
}

/// The context in which a placement driver handles one input: the [clocks](crate#clocks), the
/// settings, the pending store requests and the list of outputs.
#[derive(Debug)]
pub(crate) struct Step<'a> {
    pub now: LocalTime,
    pub physical: ClusterTime,
    pub clock: &'a mut HybridClock,
    /// The timings to use in this step. For some time after an operator has changed them, they
    /// differ from the settings, and depend on whether this driver is active.
    pub timings: Timings,
    /// Time until a silent node counts as down.
    pub detection: Duration,
    /// Tracks changes of the timings. It is needed because leases that were renewed with the old
    /// timings stay valid for a while. After changing this field, call [`Self::update_timings`].
    pub in_force: &'a mut TimingsInForce,
    pub rules: Rules,
    pub balance: &'a BalanceConfig,
    pub limits: &'a FixedLimits,
    /// Whether the driver balances leases by count, so that new leases go to the nodes that have
    /// too few.
    pub has_even_shares: bool,
    pub format: &'a mut StorageFormat,
    pub processes: ClusterProcesses,
    pub unknown_leases: UnknownLeases,
    pub store: &'a mut StoreLink,
    pub recorder: &'a mut Recorder,
    pub outputs: &'a mut Vec<Output>,
}

impl Step<'_> {
    /// Advances the hybrid clock, and returns a timestamp that is later than all that it has
    /// returned before.
    pub(crate) fn next_time(&mut self) -> HybridTimestamp {
        self.clock.now(self.physical)
    }

    /// Reads the hybrid clock without advancing it.
    pub(crate) fn time(&self) -> HybridTimestamp {
        self.clock.peek(self.physical)
    }

    /// Reads the hybrid clock without its logical counter. The hybrid clock never goes back, so the
    /// result can be ahead of `physical`.
    pub(crate) fn cluster_time(&self) -> ClusterTime {
        self.time().time()
    }

    /// Borrows the clocks and timings that the safety rules in `ledger/` need.
    pub(crate) fn environment(&mut self) -> Environment<'_> {
        Environment {
            trusts_store: self.trusts_store(),
            has_other_drivers: self.has_other_drivers(),
            now: self.now,
            physical: self.physical,
            clock: self.clock,
            timings: &self.timings,
            wait_length: self.in_force.waits().expiry(),
        }
    }

    /// How long a driver that becomes active now must wait until every lease that the store may
    /// have lost has expired.
    pub(crate) fn unknown_leases_expire_in(&self) -> Duration {
        let waits = self.in_force.waits();
        match self.unknown_leases.earlier_lease {
            // The cluster was restored or created again, and nodes can still hold leases of the
            // previous generation, which can have had a longer lease interval. See the test
            // `longer_leases_of_another_driver_or_an_earlier_generation_prolong_the_wait`.
            Some(lease_interval) => waits
                .expiry()
                .max(earlier_generation_wait(lease_interval, waits.max_skew)),
            None if self.unknown_leases.is_new_cluster => Duration::ZERO,
            None => waits.expiry(),
        }
    }

    /// Recomputes the timings that the rest of this step uses. Call it when the driver has become
    /// active or inactive within a step, or after modifying `self.in_force`, which tracks the
    /// switch from old timings to new ones.
    pub(crate) fn update_timings(&mut self, is_active: bool) {
        self.timings = self.in_force.timings(is_active);
    }

    /// Whether the store is assumed never to lose a write, as in the model `ignite-3`. The driver
    /// then does not wait for lost leases, does not store its timings in the key `lease/waits`, and
    /// reports no slow store to its standbys.
    pub(crate) fn trusts_store(&self) -> bool {
        !self.rules.waits_for_lost_leases
    }

    /// Whether this driver must allow for another driver having been active without leaving a
    /// trace. That can happen if the cluster has several drivers, and a restore of the store erases
    /// a takeover. It is false in the model `ignite-3`, which assumes that the store loses nothing.
    pub(crate) fn has_other_drivers(&self) -> bool {
        self.processes.has_other_drivers && !self.trusts_store()
    }

    pub(crate) fn heartbeat_interval(&self) -> Duration {
        // A driver without standbys sends few separate heartbeats, because each renewal contains
        // one. The model `ignite-3` is the exception: there, even a single driver sends a heartbeat
        // at each heartbeat interval.
        let sends_all = self.processes.has_other_drivers || self.trusts_store();
        self.timings.heartbeat_interval(sends_all)
    }

    /// Outputs an event for logs and metrics. If the event shows that the store has lost writes,
    /// the outage detector learns of it too, as a possible cause of outages.
    pub(crate) fn emit(&mut self, event: DriverEvent) {
        let time = self.cluster_time();
        let evidence = &mut self.recorder.outages.evidence;
        match event {
            DriverEvent::StateLost(_) => {
                evidence.record_lost_writes(time);
                evidence.record_proof_of_loss(time);
            }
            DriverEvent::UnstoredLeases(_) => evidence.record_lost_writes(time),
            _ => {}
        }
        self.outputs.push(Output::Event(event));
    }

    /// Sends a request to the store, and repeats it until the reply arrives.
    pub(crate) fn send(&mut self, request: StoreRequest) {
        let timer = ResendTimer::next_tick(self.now, self.timings.tick);
        self.store.send(request, timer, self.outputs);
    }

    /// Sends a heartbeat, or a probe with which a standby tests the store. These requests are not
    /// repeated, because the next one follows anyway. After a lease interval without a reply, the
    /// driver forgets the request.
    pub(crate) fn send_periodic(&mut self, request: StoreRequest) {
        let timer = ResendTimer::new(self.now, self.timings.lease_interval);
        self.store.send(request, timer, self.outputs);
    }

    /// Sends a request without keeping it as pending, so it is not repeated if it gets lost.
    pub(crate) fn send_once(&mut self, request: StoreRequest) {
        self.outputs
            .push(Output::Store(self.store.next_id(), request));
    }
}
