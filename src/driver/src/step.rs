//! [`Step`]: what the parts of a placement driver share while they handle one input.

use leasehold_format::model::hlc::{HybridClock, HybridTimestamp};

use crate::catalog::rules::Rules;
use crate::catalog::settings::BalanceConfig;
use crate::catalog::storage_policy::StorageFormat;
use crate::catalog::timings::Timings;
use crate::ledger::lost::{ClusterProcesses, Environment};
use crate::ledger::waits::TimingsInForce;
use crate::messages::{DriverEvent, Output};
use crate::recorder::Recorder;
use crate::records::request::StoreRequest;
use crate::store_link::{ResendTimer, StoreLink};

/// The [clocks](crate#clocks), the settings and the outputs of one step.
#[derive(Debug)]
pub(crate) struct Step<'a> {
    pub now: u64,
    pub physical: u64,
    pub clock: &'a mut HybridClock,
    /// What `in_force` has for the driver's role.
    pub timings: Timings,
    pub in_force: &'a mut TimingsInForce,
    pub rules: Rules,
    pub balance: &'a BalanceConfig,
    /// Whether leases go to the nodes that have less than their share.
    pub has_even_shares: bool,
    pub format: &'a mut StorageFormat,
    pub members: Option<&'a ClusterProcesses>,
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

    pub(crate) fn time_ms(&self) -> u64 {
        self.time().physical()
    }

    pub(crate) fn environment(&mut self) -> Environment<'_> {
        Environment {
            now: self.now,
            physical: self.physical,
            clock: self.clock,
            timings: &self.timings,
            members: self.members,
            wait_ms: self.in_force.waits().expiry_ms(),
        }
    }

    /// Call it when the role or the timings in force have changed.
    pub(crate) fn update_timings(&mut self, is_active: bool) {
        self.timings = self.in_force.timings(is_active);
    }

    /// Whether the store is assumed never to lose a write. The driver then needs no list of members: it does not wait for lost
    /// leases, stores no waits, and reports no slow store to its standbys.
    pub(crate) fn trusts_store(&self) -> bool {
        self.members.is_none()
    }

    pub(crate) fn heartbeat_interval_ms(&self) -> u64 {
        self.timings
            .heartbeat_interval_ms(self.members.is_none_or(|members| members.has_other_drivers))
    }

    pub(crate) fn emit(&mut self, event: DriverEvent) {
        if matches!(event, DriverEvent::StateLost(_)) {
            self.recorder.outages.record_lost_writes(self.time_ms());
        }
        self.outputs.push(Output::Event(event));
    }

    /// Sends a request to the store, and repeats it until the reply arrives.
    pub(crate) fn send(&mut self, request: StoreRequest) {
        let timer = ResendTimer::next_tick(self.now, self.timings.tick_ms);
        self.store.send(request, timer, self.outputs);
    }

    /// Sends a heartbeat or a probe. Its reply counts for a lease interval.
    pub(crate) fn send_periodic(&mut self, request: StoreRequest) {
        let timer = ResendTimer::new(self.now, self.timings.lease_interval_ms);
        self.store.send(request, timer, self.outputs);
    }

    /// Sends a request that is not repeated if its reply is lost.
    pub(crate) fn send_once(&mut self, request: StoreRequest) {
        self.outputs
            .push(Output::Store(self.store.next_id(), request));
    }
}
