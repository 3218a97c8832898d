//! [`StateMachine`]: what the event loop runs, a simulated cluster or the process of one driver.

use std::collections::BTreeMap;

use crate::driver::election::Role;
use crate::model::ids::NodeId;
use crate::model::lease::Lease;
use crate::records::request::StoreReply;
use crate::records::watch::LeaseEvent;
use crate::runtime::commands::{AdminReply, DriverCommand};
use crate::runtime::view::{KeptLeases, NodeStatus, Status, UnservedPeriod, View};
use crate::sim::cluster::Cluster;
use crate::sim::cluster::catalog::Catalog;
use crate::sim::cluster::context::{MICROS_PER_MILLI, Micros};
use crate::sim::cluster::event::{CallId, ClusterOutput};
use crate::sim::cluster::members::MemberState;
use crate::sim::cluster::operations::AdminCommand;
use crate::sim::cluster::process::NodeProcess;
use crate::sim::scenario::Scenario;

/// Number of leases by the id of their holder.
pub type LeasesByHolder = BTreeMap<NodeId, u64>;

/// What the event loop runs. Times are those of the event loop's clock, which is never set.
pub trait StateMachine: Send {
    /// The simulated cluster, if it is one.
    fn as_cluster(&self) -> Option<&Cluster>;

    /// The settings.
    fn scenario(&self) -> &Scenario;

    /// The tables and zones.
    fn catalog(&self) -> &Catalog;

    /// Time of the start.
    fn started_at(&self) -> Micros;

    /// Time of the last event.
    fn now(&self) -> Micros;

    /// Cluster time at a time of the event loop, milliseconds since the Unix epoch.
    fn time_ms(&self, at: Micros) -> u64;

    /// Time of the next event.
    fn next_at(&self) -> Option<Micros>;

    /// Moves the time forward without processing events.
    fn advance_to(&mut self, time: Micros);

    /// Processes the next event, and maybe others that are due by a time.
    fn step_until(&mut self, time: Micros) -> Vec<ClusterOutput>;

    /// Takes the reply to a store call that has completed `duration` after the last event. Returns when watchers may see
    /// its change.
    fn complete_store_call(&mut self, duration: Micros, call: CallId, reply: StoreReply) -> Micros;

    /// Takes a revision of the store's watch that is visible from a time on.
    fn on_watched(&mut self, at: Micros, event: &LeaseEvent);

    /// Takes an input from outside the process.
    fn on_command(&mut self, at: Micros, command: DriverCommand);

    /// Executes an admin command and sends its result, now or later. Returns the outputs that result at once.
    fn execute(
        &mut self,
        at: Micros,
        command: AdminCommand,
        reply: AdminReply,
    ) -> Vec<ClusterOutput>;

    /// Whether an accepted lease ends as planned.
    fn is_planned_end(&self, lease: &Lease) -> bool;

    /// Writes the nodes, the drivers, and what is served into the status. `held` has the stored leases that are valid.
    /// Returns since when a group has been without a server, if one is.
    fn write_status(&mut self, status: &mut Status, held: &LeasesByHolder) -> Option<Micros>;

    /// Shows the connections between drivers and nodes, if there are any.
    fn write_exchange(&self, view: &View);
}

impl StateMachine for Cluster {
    fn as_cluster(&self) -> Option<&Cluster> {
        Some(self)
    }

    fn scenario(&self) -> &Scenario {
        self.scenario()
    }

    fn catalog(&self) -> &Catalog {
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

    fn execute(
        &mut self,
        at: Micros,
        command: AdminCommand,
        reply: AdminReply,
    ) -> Vec<ClusterOutput> {
        let mut outputs = Vec::new();
        // The receiver may be gone.
        let _ = reply.send(self.execute_admin_command(at, command, &mut outputs));
        outputs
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
        status.nodes = self.nodes().iter().map(node_status).collect();
        (status.nodes).retain(|node| node.membership != MemberState::Removed);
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
        if !self.scenario().rules().nodes_watch_store {
            view.set_exchange(self.exchange_peers(), self.exchange_counts());
        }
    }
}

/// The state of a driver in the status.
pub(super) fn driver_state(role: Option<Role>) -> String {
    let state = match role {
        None => "down",
        Some(Role::Active) => "active",
        Some(Role::Standby) => "standby",
        Some(Role::Halted) => "halted",
        Some(_) => "starting",
    };
    state.to_owned()
}
