//! The interface between the event loop and the thing that it runs. There are two implementations
//! of [`StateMachine`]: `DriverRuntime` for `leasehold driver`, and `SimulatedCluster` in the crate
//! `sim-runtime` for `leasehold run`. The methods with a default matter to only one of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::election::Role;
use leasehold_driver::messages::Reconnects;
use leasehold_driver::store_call::{CallId, StoreCall};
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
use serde_json::{Map, Value};

use crate::commands::{AdminRequest, DriverCommand};
use crate::event::DaemonOutput;
use crate::settings::ProcessSettings;
use crate::status::{DriverState, Status};
use crate::view::View;

/// Number of leases by the id of their holder.
pub type LeasesByHolder = BTreeMap<NodeId, u64>;

/// A real driver or a simulated cluster, as the event loop sees it. Each `LocalTime` here is a time
/// of the event loop's clock, which does not follow steps of the wall clock.
pub trait StateMachine: Send {
    /// Whether the nodes are simulated. No other process then depends on cluster time, so the event
    /// loop may stop it or speed it up.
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

    /// The tables, distribution zones, nodes and settings of the cluster.
    fn catalog(&self) -> &Arc<Catalog>;

    /// When this state machine was started.
    fn started_at(&self) -> LocalTime;

    /// The time up to which this state machine has run.
    fn now(&self) -> LocalTime;

    /// Cluster time at a time of the event loop, rounded down to a millisecond.
    fn cluster_time(&self, at: LocalTime) -> ClusterTime;

    /// When [`step_until`](Self::step_until) has something to do next. `None` if nothing is
    /// scheduled.
    fn next_at(&self) -> Option<LocalTime>;

    /// Moves the time forward without processing events.
    fn advance_to(&mut self, time: LocalTime);

    /// Processes the next event. It may also process further events that are due by `time`.
    fn step_until(&mut self, time: LocalTime) -> Vec<DaemonOutput>;

    /// Takes the reply to a store call that has completed `duration` after the last event. Returns
    /// when watchers may see its change.
    fn complete_store_call(
        &mut self,
        duration: Duration,
        call: CallId,
        reply: StoreReply,
        reconnects: Reconnects,
    ) -> LocalTime;

    /// Takes a revision from the store's watch, which the drivers and nodes may see from `at` on.
    fn on_watched(&mut self, at: LocalTime, event: &WatchedRevision);

    /// Takes an input from a node process, such as a new connection or received bytes.
    fn on_command(&mut self, at: LocalTime, command: DriverCommand);

    /// Starts an admin request, and returns the outputs that result at once. The answer is a
    /// [`DaemonOutput::Answer`] with this `id`, among these outputs or those of a later step.
    fn execute(&mut self, at: LocalTime, id: CommandId, request: AdminRequest)
    -> Vec<DaemonOutput>;

    /// Stores how far a simulation has come in its scenario, if that has changed or the run
    /// `has_stopped`. The event loop calls this before it waits and before it carries out outputs,
    /// so the progress is stored before the effects of an operation. May block.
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

    /// How long an injected fault, such as a stall of the store, has kept a call from being carried
    /// out until now.
    fn simulated_wait(&self, _call: &StoreCall) -> Duration {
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

    /// Whether the end of this accepted lease is intended, as in a handover or after its table was
    /// dropped. Such a lease is not counted as expired.
    fn is_planned_end(&self, lease: &Lease) -> bool;

    /// Fills in the nodes, the drivers and the served partitions of `status`. `held` counts the
    /// valid stored leases of each holder. Returns since when some group has been unserved, or
    /// `None` if none is.
    fn write_status(&mut self, status: &mut Status, held: &LeasesByHolder) -> Option<LocalTime>;

    /// Copies the addresses and states of the node processes into the view, so that this process
    /// can call their HTTP servers. A simulation has no node processes.
    fn write_peers(&self, _view: &View) {}

    /// Copies the connections between drivers and nodes into the view, with their traffic. That is
    /// slow with many nodes, so it is done only when an HTTP request needs them.
    fn write_exchange(&self, view: &View);
}

/// Converts the role of a driver into its state in the status. `None` stands for a driver that is
/// not running.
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
    /// The stored leases, or `None` if no batch is stored yet.
    pub state: Option<StoredState>,
    /// The stored leases as an update from an empty batch.
    pub update: Option<Arc<LeaseUpdate>>,
    /// Whether the store already had the cluster before this start.
    pub resumed: bool,
    /// The settings of the stored cluster that this start has changed, with their new values.
    pub changed_settings: Map<String, Value>,
}

impl<M> Recovered<M> {
    /// Combines a state machine with the stored data from which it was started. `update` has the
    /// leases of `started`, as an update from an empty batch.
    pub fn new(machine: M, started: Started, update: Option<Arc<LeaseUpdate>>) -> Self {
        Self {
            machine,
            revision: started.leases.revision,
            state: started.leases.state,
            update,
            resumed: started.is_resumed,
            changed_settings: started.changed_settings,
        }
    }
}
