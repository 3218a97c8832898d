//! The outputs that a [`StateMachine`](crate::state_machine::StateMachine) returns to the event
//! loop: store calls to execute, answers to send, and events to show. A real driver and a simulated
//! cluster both translate their own outputs into these types, so the rest of the daemon treats them
//! alike.

use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::clock::ClockState;
use leasehold_driver::messages::DriverEvent;
use leasehold_driver::store_call::StoreCall;
use leasehold_exchange::connection::CloseReason;
use leasehold_format::model::ids::{Incarnation, NodeName};
use leasehold_format::model::time::SignedDuration;
use leasehold_metadata::catalog::change::CatalogChange;
use leasehold_metadata::catalog::command::{Answer, CommandId};
use leasehold_metadata::outages::OutageRecord;
use leasehold_sketch::statistics::KeySnapshot;

/// An action for the event loop.
#[derive(Debug)]
pub enum DaemonOutput {
    /// Execute the request, and pass its reply to the state machine.
    Store(StoreCall),
    /// Send the answer of an admin request to its client.
    Answer(CommandId, Answer),
    /// Show the key statistics of a node that runs in this process.
    Load(Arc<KeySnapshot>),
    /// Show and log an event.
    Event(DaemonEvent),
}

/// An event for the view, the metrics and the log.
///
/// `driver` is the index of a driver among those of this process, from 0. `leasehold driver` has
/// only one.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "fields have the same meaning in all variants")]
pub enum DaemonEvent {
    /// A driver reports an event.
    Driver { driver: usize, event: DriverEvent },
    /// The clock of a driver has become wrong, or right again.
    DriverClock { driver: usize, state: ClockState },
    /// A driver has corrected its clock. From now on, its cluster time is its machine's clock plus
    /// `added`.
    DriverClockMoved {
        driver: usize,
        added: SignedDuration,
    },
    /// A node has started or connected.
    NodeUp(Incarnation),
    /// A node has stopped, or its heartbeats are missing.
    NodeDown(NodeName),
    /// A connection of this node was closed.
    Disconnected(NodeName, CloseReason),
    /// The cluster record has changed.
    Catalog(CatalogChange),
    /// An event of a cluster whose drivers and nodes all run in this process.
    Local(LocalClusterEvent),
}

/// An event of a simulated cluster. A real driver can't observe these events, because it sees only
/// itself.
#[derive(Clone, Debug)]
pub enum LocalClusterEvent {
    /// The driver with this index has started.
    DriverUp(usize),
    /// The driver with this index has stopped.
    DriverDown(usize),
    /// An operation of the scenario or of an administrator was executed.
    OperationExecuted {
        /// The operation as text.
        description: String,
        /// Whether it is a fault.
        is_fault: bool,
    },
    /// An operation was refused, for this reason.
    OperationRefused(String),
    /// All faults have ended.
    Healed,
    /// Nodes have begun to serve some groups that were unserved. The list says how long each
    /// interruption lasted. Groups that are served for the first time are left out.
    ServingStarted(Vec<Duration>),
    /// An outage that the simulation measures has begun, changed or ended. An ended outage is
    /// reported again if a driver finds its cause later.
    Outage(Arc<OutageRecord>),
    /// The simulated process with this name has read all leases again, because history compaction
    /// deleted revisions that its watch had not delivered yet.
    WatchResynced(String),
}
