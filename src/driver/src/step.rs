//! [`Step`]: what the parts of a placement driver share while they handle one input.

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

/// The processes of a cluster, whether they are up or not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClusterProcesses {
    /// Number of nodes in the cluster record.
    pub nodes: usize,
    /// Whether other drivers may use the store.
    pub has_other_drivers: bool,
}

/// The leases that processes may hold although a driver that becomes active does not find them in
/// the store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnknownLeases {
    /// Whether there can be none, because the cluster has not run before.
    pub is_new_cluster: bool,
    /// See
    /// [`ClusterRecord::earlier_lease`](leasehold_metadata::catalog::record::ClusterRecord::earlier_lease).
    pub earlier_lease: Option<Duration>,
}

/// The [clocks](crate#clocks), the settings and the outputs of one step.
#[derive(Debug)]
pub(crate) struct Step<'a> {
    pub now: LocalTime,
    pub physical: ClusterTime,
    pub clock: &'a mut HybridClock,
    /// What `in_force` has for the driver's role.
    pub timings: Timings,
    /// Time until a silent node counts as down.
    pub detection: Duration,
    pub in_force: &'a mut TimingsInForce,
    pub rules: Rules,
    pub balance: &'a BalanceConfig,
    pub limits: &'a FixedLimits,
    /// Whether leases go to the nodes that have less than their share.
    pub has_even_shares: bool,
    pub format: &'a mut StorageFormat,
    pub processes: ClusterProcesses,
    pub unknown_leases: UnknownLeases,
    pub store: &'a mut StoreLink,
    pub recorder: &'a mut Recorder,
    pub outputs: &'a mut Vec<Output>,
}

impl Step<'_> {
    /// Issues a timestamp.
    pub(crate) fn next_time(&mut self) -> HybridTimestamp {
        self.clock.now(self.physical)
    }

    /// Reads the hybrid clock without advancing it.
    pub(crate) fn time(&self) -> HybridTimestamp {
        self.clock.peek(self.physical)
    }

    /// The hybrid clock without its logical part. It can be ahead of `physical`.
    pub(crate) fn cluster_time(&self) -> ClusterTime {
        self.time().time()
    }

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

    /// The time after which all leases have expired that a driver does not find when it reads the
    /// store now.
    pub(crate) fn unknown_leases_expire_in(&self) -> Duration {
        let waits = self.in_force.waits();
        match self.unknown_leases.earlier_lease {
            Some(lease_interval) => waits
                .expiry()
                .max(earlier_generation_wait(lease_interval, waits.max_skew)),
            None if self.unknown_leases.is_new_cluster => Duration::ZERO,
            None => waits.expiry(),
        }
    }

    /// Call it when the role or the timings in force have changed.
    pub(crate) fn update_timings(&mut self, is_active: bool) {
        self.timings = self.in_force.timings(is_active);
    }

    /// Whether the store is assumed never to lose a write, as in the model `ignite-3`. The driver
    /// then does not wait for lost leases, stores no waits, and reports no slow store to its
    /// standbys.
    pub(crate) fn trusts_store(&self) -> bool {
        !self.rules.waits_for_lost_leases
    }

    /// Whether another driver may have been active without this one noticing it.
    pub(crate) fn has_other_drivers(&self) -> bool {
        self.processes.has_other_drivers && !self.trusts_store()
    }

    pub(crate) fn heartbeat_interval(&self) -> Duration {
        // A driver that trusts the store sends all heartbeats, even if it has no standby.
        let sends_all = self.processes.has_other_drivers || self.trusts_store();
        self.timings.heartbeat_interval(sends_all)
    }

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

    /// Sends a heartbeat or a probe. Its reply counts for a lease interval.
    pub(crate) fn send_periodic(&mut self, request: StoreRequest) {
        let timer = ResendTimer::new(self.now, self.timings.lease_interval);
        self.store.send(request, timer, self.outputs);
    }

    /// Sends a request that is not repeated if its reply is lost.
    pub(crate) fn send_once(&mut self, request: StoreRequest) {
        self.outputs
            .push(Output::Store(self.store.next_id(), request));
    }
}
