//! [`StateMachine`]: what the event loop runs, a simulated cluster or the process of one driver.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::election::Role;
use leasehold_driver::store_call::CallId;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::ids::NodeId;
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::{ClusterTime, LocalTime, SignedDuration};
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::command::CommandId;
use leasehold_metadata::catalog::settings::ClusterSettings;
use leasehold_metadata::records::StoredState;
use leasehold_metadata::records::request::StoreReply;
use leasehold_metadata::records::watch::WatchedRevision;
use leasehold_metadata::start::Started;
use leasehold_metastorage::store::{Metastorage, Revision, StoreError};

use crate::commands::{AdminRequest, DriverCommand};
use crate::event::DaemonOutput;
use crate::settings::ProcessSettings;
use crate::status::{DriverState, Status};
use crate::view::View;

/// Number of leases by the id of their holder.
pub type LeasesByHolder = BTreeMap<NodeId, u64>;

/// What the event loop runs. Times are those of the event loop's clock, which is never set.
pub trait StateMachine: Send {
    /// Whether the nodes are simulated. Cluster time then belongs to this process.
    fn is_simulated(&self) -> bool;

    /// When all groups were served for the first time. Only a simulation knows the exact time.
    fn first_all_served_at(&self) -> Option<LocalTime> {
        None
    }

    /// The settings that all drivers follow.
    fn cluster_settings(&self) -> ClusterSettings;

    /// The settings for the server. Returns the same `Arc` until one of them changes.
    fn process_settings(&mut self) -> Arc<ProcessSettings>;

    /// The [margin](leasehold_metadata::catalog::timings::Timings::margin) of a renewal that is
    /// stored this long before the expiration.
    fn margin(&self, until_expiration: SignedDuration) -> SignedDuration {
        self.cluster_settings()
            .timings
            .margin(until_expiration, Duration::ZERO)
    }

    /// The tables and zones.
    fn catalog(&self) -> &Arc<Catalog>;

    /// Time of the start.
    fn started_at(&self) -> LocalTime;

    /// Time of the last event.
    fn now(&self) -> LocalTime;

    /// Cluster time at a time of the event loop, rounded down to a millisecond.
    fn cluster_time(&self, at: LocalTime) -> ClusterTime;

    /// Time of the next event.
    fn next_at(&self) -> Option<LocalTime>;

    /// Moves the time forward without processing events.
    fn advance_to(&mut self, time: LocalTime);

    /// Processes the next event, and maybe others that are due by a time.
    fn step_until(&mut self, time: LocalTime) -> Vec<DaemonOutput>;

    /// Takes the reply to a store call that has completed `duration` after the last event. Returns
    /// when watchers may see its change.
    fn complete_store_call(
        &mut self,
        duration: Duration,
        call: CallId,
        reply: StoreReply,
    ) -> LocalTime;

    /// Takes a revision of the store's watch that is visible from a time on.
    fn on_watched(&mut self, at: LocalTime, event: &WatchedRevision);

    /// Takes an input from outside the process.
    fn on_command(&mut self, at: LocalTime, command: DriverCommand);

    /// Starts a request. Returns the outputs that result at once. Its answer is among these or the
    /// later ones.
    fn execute(&mut self, at: LocalTime, id: CommandId, request: AdminRequest)
    -> Vec<DaemonOutput>;

    /// Stores how far a simulation has come in its scenario, if that has changed or the run
    /// `has_stopped`. The event loop calls this before it carries out outputs, so the progress is
    /// stored before the effects of an operation. May block.
    ///
    /// # Errors
    /// If the store fails. The next call then tries again.
    fn store_progress(
        &mut self,
        _store: &dyn Metastorage,
        _has_stopped: bool,
    ) -> Result<(), StoreError> {
        Ok(())
    }

    /// Stores the outages that a simulation has measured, if that is due or the run `has_stopped`.
    /// A real driver stores its outages with store calls. May block.
    ///
    /// # Errors
    /// If the store fails. A later call then tries again.
    fn store_outages(
        &mut self,
        _store: &dyn Metastorage,
        _has_stopped: bool,
    ) -> Result<(), StoreError> {
        Ok(())
    }

    /// Number of measured outages that the store lacks. `None` for a real driver.
    fn unstored_outages(&self) -> Option<u64> {
        None
    }

    /// The time that an injected fault adds to each store call.
    fn injected_store_delay(&self) -> Duration {
        Duration::ZERO
    }

    /// Whether the simulated store is slower than usual. Its latency must then apply in real time
    /// too.
    fn has_slow_store(&self) -> bool {
        false
    }

    /// Describes the assumptions of the safety argument that a simulation has broken so far.
    fn broken_assumptions(&self) -> Vec<String> {
        Vec::new()
    }

    /// Draws the cluster time that a call of the simulated store takes.
    fn draw_store_latency(&mut self) -> Duration {
        Duration::ZERO
    }

    /// Whether an accepted lease ends as planned.
    fn is_planned_end(&self, lease: &Lease) -> bool;

    /// Writes the nodes, the drivers, and what is served into the status. `held` has the stored
    /// leases that are valid. Returns since when a group has been without a server, if one is.
    fn write_status(&mut self, status: &mut Status, held: &LeasesByHolder) -> Option<LocalTime>;

    /// Shows the addresses and states of node processes, which the server needs to reach them. A
    /// simulation has none.
    fn write_peers(&self, _view: &View) {}

    /// Shows the connections between drivers and nodes with their traffic. That is slow with many
    /// nodes, so it is done only for a request.
    fn write_exchange(&self, view: &View);
}

/// The state of a driver in the status.
pub const fn driver_state(role: Option<Role>) -> DriverState {
    match role {
        None => DriverState::Down,
        Some(Role::Active) => DriverState::Active,
        Some(Role::Standby) => DriverState::Standby,
        Some(Role::Halted) => DriverState::Halted,
        Some(_) => DriverState::Starting,
    }
}

/// A cluster or a driver that is ready to run, new or from stored data.
pub struct Recovered<M> {
    /// The cluster or the driver.
    pub machine: M,
    /// The revision of the store before its data was read. The watch starts after it, so that no
    /// write of another process is missed.
    pub revision: Revision,
    /// The stored leases.
    pub state: Option<StoredState>,
    /// The stored leases as an update from an empty batch.
    pub update: Option<Arc<LeaseUpdate>>,
    /// Whether the cluster was stored before.
    pub resumed: bool,
}

impl<M> Recovered<M> {
    /// A cluster or a driver that continues from a start. `update` is that of the stored leases.
    pub fn new(machine: M, started: Started, update: Option<Arc<LeaseUpdate>>) -> Self {
        Self {
            machine,
            revision: started.leases.revision,
            state: started.leases.state,
            update,
            resumed: started.is_resumed,
        }
    }
}
