//! The simulated [`Cluster`] as the state machine of `leasehold run`.

use std::sync::Arc;

use crate::catalog::Catalog;
use crate::catalog::command::CommandId;
use crate::model::lease::Lease;
use crate::records::request::StoreReply;
use crate::records::watch::LeaseEvent;
use crate::runtime::commands::DriverCommand;
use crate::runtime::state_machine::{LeasesByHolder, StateMachine, driver_state};
use crate::runtime::view::{KeptLeases, NodeStatus, Status, UnservedPeriod, View};
use crate::sim::cluster::Cluster;
use crate::sim::cluster::context::{MICROS_PER_MILLI, Micros};
use crate::sim::cluster::event::{CallId, ClusterOutput};
use crate::sim::cluster::operations::AdminRequest;
use crate::sim::cluster::process::NodeProcess;
use crate::sim::scenario::Scenario;

impl StateMachine for Cluster {
    fn is_simulated(&self) -> bool {
        true
    }

    fn first_all_served_at(&self) -> Option<Micros> {
        self.serving().first_all_served_at()
    }

    fn injected_store_delay(&self) -> Micros {
        self.injected_store_delay()
    }

    fn scenario(&self) -> &Scenario {
        self.scenario()
    }

    fn catalog(&self) -> &Arc<Catalog> {
        self.catalog()
    }

    fn started_at(&self) -> Micros {
        self.started_at()
    }

    fn now(&self) -> Micros {
        self.now()
    }

    fn time_ms(&self, at: Micros) -> u64 {
        at / MICROS_PER_MILLI
    }

    fn next_at(&self) -> Option<Micros> {
        self.next_at()
    }

    fn advance_to(&mut self, time: Micros) {
        self.advance_to(time);
    }

    fn step_until(&mut self, time: Micros) -> Vec<ClusterOutput> {
        self.step_until(time)
    }

    fn complete_store_call(&mut self, duration: Micros, call: CallId, reply: StoreReply) -> Micros {
        self.complete_store_call(duration, call, reply)
    }

    fn on_watched(&mut self, at: Micros, event: &LeaseEvent) {
        self.schedule_watch_event(at, event);
    }

    /// No process can connect to a simulated cluster.
    fn on_command(&mut self, _: Micros, _: DriverCommand) {}

    fn execute(&mut self, at: Micros, id: CommandId, request: AdminRequest) -> Vec<ClusterOutput> {
        self.execute(at, id, request)
    }

    fn is_planned_end(&self, lease: &Lease) -> bool {
        self.is_planned_end(lease)
    }

    fn write_status(&mut self, status: &mut Status, held: &LeasesByHolder) -> Option<Micros> {
        let max_skew = self.scenario().timings.max_skew_ms * MICROS_PER_MILLI;
        let node_status = |node: &NodeProcess| {
            let ahead = node.clock.ahead(self.now());
            let state = match node.id() {
                None => "down",
                Some(_) if node.is_paused() => "paused",
                Some(_) if ahead.unsigned_abs() > max_skew => "wrong-clock",
                Some(_) => "up",
            };
            NodeStatus {
                name: node.name.clone(),
                id: node.id(),
                state: state.to_owned(),
                membership: self.member_states().of(&node.name),
                kept: KeptLeases::of(self.kept_by(&node.name)),
                trusted_in_ms: self.trusted_in_ms(&node.name),
                leases: node.id().and_then(|id| held.get(&id).copied()).unwrap_or(0),
                // The first nodes have started with the cluster.
                starts: u64::from(node.index < self.scenario().cluster.nodes as usize),
                clock_ahead_ms: ahead as f64 / 1e3,
            }
        };
        status.nodes = self
            .nodes()
            .iter()
            .filter(|it| self.is_member(it.index))
            .map(node_status)
            .collect();
        status.drivers = self.driver_roles().map(driver_state).collect();
        status.without_candidate = self.groups_without_candidate() as u64;
        status.served = status.groups - self.serving().unserved_count() as u64;
        status.outage = self
            .serving()
            .outage(self.now())
            .as_ref()
            .map(UnservedPeriod::from)
            .or(status.outage);
        self.serving()
            .unserved()
            .next()
            .map(|(_, unserved)| unserved.since)
    }

    fn write_exchange(&self, view: &View) {
        let unserved = &view.metrics().unserved;
        unserved.inc_by(self.unserved_requests().saturating_sub(unserved.get()));
        if !self.scenario().rules().nodes_watch_store {
            view.set_exchange(self.exchange_peers(), self.exchange_counts());
        }
    }
}
