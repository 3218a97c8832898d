//! [`StateMachine`]: what the event loop runs, a simulated cluster or the process of one driver.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::catalog::Catalog;
use crate::catalog::command::CommandId;
use crate::driver::election::Role;
use crate::model::ids::NodeId;
use crate::model::lease::Lease;
use crate::records::request::StoreReply;
use crate::records::watch::LeaseEvent;
use crate::runtime::commands::DriverCommand;
use crate::runtime::view::{Status, View};
use crate::sim::cluster::context::Micros;
use crate::sim::cluster::event::{CallId, ClusterOutput};
use crate::sim::cluster::operations::AdminRequest;
use crate::sim::scenario::Scenario;

/// Number of leases by the id of their holder.
pub type LeasesByHolder = BTreeMap<NodeId, u64>;

/// What the event loop runs. Times are those of the event loop's clock, which is never set.
pub trait StateMachine: Send {
    /// Whether the nodes are simulated. Cluster time then belongs to this process.
    fn is_simulated(&self) -> bool;

    /// When all groups were served for the first time. Only a simulation knows the exact time.
    fn first_all_served_at(&self) -> Option<Micros> {
        None
    }

    /// The settings.
    fn scenario(&self) -> &Scenario;

    /// The tables and zones.
    fn catalog(&self) -> &Arc<Catalog>;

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

    /// Starts a request. Returns the outputs that result at once. Its answer is an event among these or the later ones.
    fn execute(&mut self, at: Micros, id: CommandId, request: AdminRequest) -> Vec<ClusterOutput>;

    /// The time that an injected fault adds to each store call.
    fn injected_store_delay(&self) -> Micros {
        0
    }

    /// Whether an accepted lease ends as planned.
    fn is_planned_end(&self, lease: &Lease) -> bool;

    /// Writes the nodes, the drivers, and what is served into the status. `held` has the stored leases that are valid.
    /// Returns since when a group has been without a server, if one is.
    fn write_status(&mut self, status: &mut Status, held: &LeasesByHolder) -> Option<Micros>;

    /// Shows the connections between drivers and nodes, if there are any.
    fn write_exchange(&self, view: &View);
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
