//! Events that the cluster processes, and the outputs of its steps.

use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::clock::ClockState;
use leasehold_driver::messages::{self, DriverEvent};
use leasehold_driver::store_call::{CallId, StoreCall};
use leasehold_exchange::connection::CloseReason;
use leasehold_exchange::endpoint::ConnectionId;
use leasehold_exchange::packet::Version;
use leasehold_format::model::diff::{LeaseChanges, LeaseUpdate};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeId, NodeName};
use leasehold_format::model::lease::{LeaseGranted, LeaseGrantedResponse, Ready, StopProlongation};
use leasehold_format::model::row::Row;
use leasehold_format::model::time::{ClusterTime, SignedDuration};
use leasehold_format::model::topology::Topology;
use leasehold_metadata::catalog::change::CatalogChange;
use leasehold_metadata::catalog::command::{AdminCommand, Answer, CommandId};
use leasehold_metadata::catalog::members::MemberState;
use leasehold_metadata::outages::OutageRecord;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use leasehold_metadata::records::watch::WatchedRevision;
use leasehold_metastorage::store::Revision;
use leasehold_node::replica;
use leasehold_scenario::{Operation, Process};
use leasehold_sketch::statistics::KeySnapshot;
use serde_json::{Map, Value};

use crate::cluster::queue::TraceHash;
use crate::cluster::serving::{Guard, ServingStart};

/// An event in the queue. `index` is that of a node or driver, from 0.
///
/// An event for a process carries the `id` of a node, the `generation` of a driver or the
/// `incarnation` of the store. If the process has restarted since, the event is dropped.
#[derive(Clone, Debug)]
#[allow(missing_docs)] // Fields have the same meaning in all variants.
pub enum Event {
    /// An input arrives at a driver.
    Driver {
        index: usize,
        generation: u64,
        input: messages::Input,
    },
    /// Periodic tick of a driver.
    Tick { index: usize, generation: u64 },
    /// A driver continues a long task.
    NextSlice { index: usize, generation: u64 },
    /// A driver's request arrives at the store.
    Request(StoreCall),
    /// The store sends the reply to a request.
    Replied {
        incarnation: u64,
        call: CallId,
        reply: StoreReply,
    },
    /// All revisions up to this one are durable.
    Synced {
        incarnation: u64,
        revision: Revision,
    },
    /// The store sends a revision to its watchers.
    WatchSent {
        incarnation: u64,
        event: Box<WatchedRevision>,
    },
    /// The store restarts after a crash.
    StoreUp,
    /// A list of inputs arrives at a node's replica.
    Node {
        index: usize,
        id: NodeId,
        inputs: Vec<replica::Input>,
    },
    /// A node's requests to these groups end.
    RequestsEnd {
        index: usize,
        id: NodeId,
        groups: Vec<GroupId>,
    },
    /// A stored batch arrives at a node.
    Watch {
        index: usize,
        id: NodeId,
        batch: WatchedBatch,
    },
    /// A node learns that it has received all batches stored before a time.
    Progress {
        index: usize,
        id: NodeId,
        time: HybridTimestamp,
    },
    /// An event of a connection between a driver and a node.
    Connection(ConnectionEvent),
    /// Periodic requests of clients.
    ClientRequests,
    /// Periodic reports of the nodes that watch the store.
    NodeReports,
    /// Periodic [`Progress`](Self::Progress) for all nodes, and check of their membership.
    SafeTime,
    /// The operation with this index in the scenario is due.
    Operation(usize),
    /// A node starts.
    NodeUp(usize),
    /// A node crashes.
    NodeDown(usize),
    /// A node announces its stop. It comes back after the downtime, with another release if one is
    /// given.
    NodeLeaves {
        index: usize,
        downtime: Duration,
        exchange_version: Option<Version>,
    },
    /// The membership service detects that a node has started.
    Joined { index: usize, id: NodeId },
    /// The membership service detects that a node is down.
    Left { index: usize, id: NodeId },
    /// A driver starts.
    DriverUp(usize),
    /// A process stops. Its next start is with another release.
    Upgraded {
        process: Process,
        exchange_version: Version,
    },
    /// The pause of a process may have ended.
    Resumed(Process),
    /// A network fault may have ended.
    FaultExpired,
    /// A command arrives at a driver.
    Command {
        index: usize,
        generation: u64,
        id: CommandId,
        command: Box<AdminCommand>,
    },
    /// A node starts because it was added, or stops because it was removed.
    MemberChanged(usize),
    /// All faults end.
    Heal,
}

impl Event {
    /// The process that handles the event. `None` for events that a paused process does not delay.
    #[inline]
    pub(crate) fn process(&self) -> Option<Process> {
        match self {
            Self::Driver { index, .. }
            | Self::Tick { index, .. }
            | Self::NextSlice { index, .. }
            | Self::Command { index, .. } => Some(Process::Driver(*index)),
            Self::Node { index, .. }
            | Self::RequestsEnd { index, .. }
            | Self::Watch { index, .. }
            | Self::Progress { index, .. } => Some(Process::Node(*index)),
            Self::Connection(event) => event.process(),
            Self::Request(_) => Some(Process::Store),
            _ => None,
        }
    }

    /// Whether the event may change which groups any node serves. This includes a periodic event,
    /// for leases that expire.
    pub(crate) fn may_change_serving(&self) -> bool {
        matches!(
            self,
            Self::WatchSent { .. }
                | Self::NodeUp(_)
                | Self::MemberChanged(_)
                | Self::NodeDown(_)
                | Self::Operation(_)
                | Self::Heal
                | Self::Upgraded { .. }
                | Self::SafeTime
        )
    }

    /// Adds the event to the trace hash.
    pub(crate) fn digest(&self, hash: &mut TraceHash) {
        match self {
            Self::Driver {
                index,
                generation,
                input,
            } => {
                hash.add_words(&[1, *index as u64, *generation]);
                digest_driver_input(input, hash);
            }
            Self::Tick { index, generation } => hash.add_words(&[2, *index as u64, *generation]),
            Self::NextSlice { index, generation } => {
                hash.add_words(&[31, *index as u64, *generation]);
            }
            Self::Request(call) => {
                hash.add_words(&[3, call.driver as u64, call.generation, call.id]);
                if let StoreRequest::Write(write) = &call.request {
                    hash.add_words(&[
                        write.delta_log.snapshot_revision(),
                        write.delta_log.delta_index(),
                        write.batch.common_expiration().packed(),
                        write.batch.len() as u64,
                        write.cause.changed().into(),
                    ]);
                }
            }
            Self::Node { index, id, inputs } => {
                hash.add_words(&[4, *index as u64, id.halves().0]);
                for input in inputs.iter() {
                    digest_node_input(input, hash);
                }
            }
            Self::RequestsEnd { index, .. } => hash.add_words(&[28, *index as u64]),
            Self::NodeLeaves { index, .. } => hash.add_words(&[29, *index as u64]),
            Self::Watch { index, id, batch } => hash.add_words(&[
                5,
                *index as u64,
                id.halves().0,
                batch.update.revision,
                batch.update.time.packed(),
            ]),
            Self::Progress { index, id, time } => {
                hash.add_words(&[6, *index as u64, id.halves().0, time.packed()]);
            }
            Self::SafeTime => hash.add_word(7),
            Self::Operation(index) => hash.add_words(&[8, *index as u64]),
            Self::NodeUp(index) => hash.add_words(&[9, *index as u64]),
            Self::Joined { index, id } => hash.add_words(&[10, *index as u64, id.halves().0]),
            Self::Left { index, id } => hash.add_words(&[11, *index as u64, id.halves().0]),
            Self::DriverUp(index) => hash.add_words(&[12, *index as u64]),
            Self::NodeDown(index) => hash.add_words(&[13, *index as u64]),
            Self::Replied {
                incarnation,
                call,
                reply,
            } => {
                let call = [call.driver as u64, call.generation, call.id];
                hash.add_words(&[14, *incarnation]);
                hash.add_words(&call);
                digest_reply(reply, hash);
            }
            Self::Synced {
                incarnation,
                revision,
            } => hash.add_words(&[15, *incarnation, *revision]),
            Self::WatchSent { incarnation, event } => {
                hash.add_words(&[16, *incarnation, event.revision]);
            }
            Self::StoreUp => hash.add_word(17),
            Self::Resumed(process) => hash.add_words(&[18, number(*process)]),
            Self::FaultExpired => hash.add_word(19),
            Self::Command { index, id, .. } => hash.add_words(&[20, *index as u64, *id]),
            Self::MemberChanged(index) => hash.add_words(&[30, *index as u64]),
            Self::Heal => hash.add_word(21),
            Self::Upgraded {
                process,
                exchange_version,
            } => hash.add_words(&[23, number(*process), *exchange_version as u64]),
            Self::Connection(event) => event.digest(hash),
            Self::ClientRequests => hash.add_word(24),
            Self::NodeReports => hash.add_word(25),
        }
    }
}

fn number(process: Process) -> u64 {
    match process {
        Process::Store => 0,
        Process::Driver(index) => 1 + 2 * index as u64,
        Process::Node(index) => 2 + 2 * index as u64,
    }
}

fn digest_reply(reply: &StoreReply, hash: &mut TraceHash) {
    hash.add_words(&match reply {
        StoreReply::Committed(revision) => [1, *revision],
        StoreReply::Conflict(stored) => [2, stored.revision],
        StoreReply::Read(stored) => [3, stored.revision],
        StoreReply::Unknown(_) => [4, 0],
        StoreReply::Record(value) => [11, value.as_ref().map_or(0, |value| value.len() as u64)],
        StoreReply::Unavailable(_) => [5, 0],
        StoreReply::Unreadable(_) => [6, 0],
        StoreReply::Unencodable(_) => [7, 0],
        StoreReply::Written { revision, .. } => [8, *revision],
        StoreReply::Outages(stored) => [12, u64::from(stored.is_some())],
        StoreReply::Expired(revision) => [10, revision.unwrap_or(0)],
    });
}

fn digest_driver_input(input: &messages::Input, hash: &mut TraceHash) {
    use messages::Input;
    match input {
        Input::Start => hash.add_word(1),
        Input::Tick => hash.add_word(2),
        Input::Topology(topology) => {
            hash.add_words(&[3, topology.len() as u64]);
            for node in topology.nodes() {
                hash.add_text(&node.name);
                hash.add_word(node.id.halves().0);
            }
        }
        Input::Assignments(changes) => {
            hash.add_words(&[4, changes.len() as u64]);
            for (group, change) in changes {
                hash.add_words(&[group.packed(), change.is_some().into()]);
            }
        }
        Input::Reply(id, reply) => {
            hash.add_words(&[5, *id]);
            digest_reply(reply, hash);
        }
        Input::KeysDeleted => hash.add_word(13),
        Input::ClockJumped(length) => hash.add_word(length.as_secs()),
        Input::ServiceDown(..) => hash.add_word(14),
        Input::Observed {
            epoch, heartbeat, ..
        } => {
            hash.add_words(&[6, epoch.unwrap_or(0), heartbeat.unwrap_or(0)]);
        }
        Input::Answers(answers) => {
            for answer in answers {
                let group = answer.group.packed();
                let node = answer.node.halves().0;
                hash.add_words(&[7, group, answer.start.packed(), node, answer.sent.packed()]);
            }
        }
        Input::Ready(ready) => {
            hash.add_words(&[14, ready.node.halves().0, ready.leases.len() as u64]);
        }
        Input::Draining(nodes) => hash.add_words(&[15, nodes.len() as u64]),
        Input::StopProlongation(stop) => {
            hash.add_words(&[8, stop.group.packed(), stop.holder.halves().0]);
        }
        Input::SetStorageFormat(format) => hash.add_words(&[9, format.snapshot_every.into()]),
        Input::Load(report) => {
            let node = report.node.id.halves().0;
            hash.add_words(&[10, node, report.window, report.sequence]);
            for (group, cost) in report.costs.iter() {
                hash.add_words(&[group.packed(), *cost]);
            }
        }
        Input::NodeReport(report) => hash.add_words(&[
            11,
            report.node.halves().0,
            report.sent.packed(),
            report.last_driver_time.map_or(0, HybridTimestamp::packed),
            report.last_offer_time.map_or(0, HybridTimestamp::packed),
        ]),
    }
}

fn digest_node_input(input: &replica::Input, hash: &mut TraceHash) {
    use replica::Input;
    hash.add_words(&match input {
        Input::Offered { offer, .. } => [1, offer.group.packed(), offer.start.packed()],
        Input::CaughtUp(group, start) => [2, group.packed(), start.packed()],
        Input::Resign(group, _) => [4, group.packed(), 0],
        Input::Prepare(prepare) => [5, prepare.leases.len() as u64, prepare.sent.packed()],
        Input::Prepared(leases) => [6, leases.len() as u64, 0],
    });
}

/// An event of a connection between a driver and a node. `at` is the process at the end where it
/// happens.
#[derive(Clone, Debug)]
#[allow(missing_docs)] // Fields have the same meaning in all variants.
pub enum ConnectionEvent {
    /// The timer of the node with this index is due.
    NodeTimer { index: usize },
    /// The driver's timer of a connection is due.
    DriverTimer {
        connection: ConnectionId,
        driver: usize,
    },
    /// A driver accepts a connection that a node has opened while the driver was paused.
    Accepted {
        connection: ConnectionId,
        driver: usize,
    },
    /// A packet arrives.
    Packet {
        connection: ConnectionId,
        at: Process,
        bytes: Vec<u8>,
    },
    /// Blocked packets are sent again.
    Retransmit {
        connection: ConnectionId,
        to: Process,
    },
    /// A process detects that the other end has closed the connection.
    Closed {
        connection: ConnectionId,
        at: Process,
    },
}

impl ConnectionEvent {
    #[inline]
    fn process(&self) -> Option<Process> {
        match self {
            Self::NodeTimer { index } => Some(Process::Node(*index)),
            Self::Packet { at, .. } | Self::Closed { at, .. } => Some(*at),
            Self::Retransmit { .. } => None,
            Self::DriverTimer { driver, .. } | Self::Accepted { driver, .. } => {
                Some(Process::Driver(*driver))
            }
        }
    }

    fn digest(&self, hash: &mut TraceHash) {
        let (kind, subject, detail) = match self {
            Self::NodeTimer { index } => (1, *index as u64, 0),
            Self::Packet {
                connection, bytes, ..
            } => (2, *connection, crc32fast::hash(bytes).into()),
            Self::DriverTimer { connection, .. } => (3, *connection, 0),
            Self::Retransmit { connection, .. } => (4, *connection, 0),
            Self::Closed { connection, .. } => (5, *connection, 0),
            Self::Accepted { connection, .. } => (6, *connection, 0),
        };
        hash.add_words(&[24, kind, subject, detail]);
    }
}

/// A stored batch as nodes receive it.
#[derive(Clone, Debug)]
pub struct WatchedBatch {
    /// The leases, and the changes since the previous batch.
    pub update: Arc<LeaseUpdate>,
}

impl WatchedBatch {
    /// Groups whose lease a node has accepted.
    pub(crate) fn held_by(&self, id: NodeId) -> Vec<GroupId> {
        let batch = &self.update.batch;
        let is_held =
            |row: &&Row| row.is_accepted() && batch.dictionary().node(row.holder()).0 == id;
        batch
            .rows()
            .iter()
            .filter(is_held)
            .map(Row::group)
            .collect()
    }
}

/// Actions and events returned by `Cluster::handle`. The caller, a
/// simulator or the daemon, carries out the actions.
#[derive(Debug)]
pub enum ClusterOutput {
    /// Execute the request, then call
    /// [`complete_store_call`](crate::cluster::Cluster::complete_store_call).
    Store(StoreCall),
    /// Simulate a crash of the store that loses all later revisions.
    StoreCrashed(Revision),
    /// Write the current leases to the store as a concurrent writer would. The drawn number decides
    /// whether one lease is denied and whether the write is a delta.
    ConcurrentWrite(u64),
    /// Compact the store's history up to this revision.
    Compact(Revision),
    /// Restore the store from a backup of this revision.
    RestoreStore(Revision),
    /// Delete the keys with this prefix.
    DeleteKeys(String),
    /// Damage the value of a key with this prefix. The number selects the key and the damage.
    DamageKey(String, u64),
    /// Key statistics of a simulated node for the last window.
    Load(Arc<KeySnapshot>),
    /// An event for observers. Needs no action.
    Event(ClusterEvent),
}

/// An event for observers, logs and counters.
#[derive(Clone, Debug)]
pub enum ClusterEvent {
    /// An event of the driver with this index.
    Driver(usize, DriverEvent),
    /// A node started with a new id.
    NodeUp(Incarnation),
    /// A node stopped.
    NodeDown(NodeName),
    /// Tables with this number of groups were created.
    TablesCreated(usize),
    /// Tables with this number of groups were dropped.
    TablesDropped(usize),
    /// A driver stopped.
    DriverDown(usize),
    /// A driver started.
    DriverUp(usize),
    /// The nodes that the driver with this index considers up have changed.
    Topology(usize, Topology),
    /// The clock of the driver with this index has become wrong, or right again.
    DriverClock(usize, ClockState),
    /// The driver with this index adds this offset to its machine's clock from now on.
    DriverClockMoved(usize, SignedDuration),
    /// The leases that the node with this index applies next are the first of another driver or
    /// another term.
    TermChanged(usize),
    /// The node with this index and id has applied leases, with these changes since the last ones
    /// that it had.
    LeasesApplied(usize, NodeId, Arc<LeaseUpdate>, LeaseChanges),
    /// The node with this index has received an offer over a connection.
    OfferReceived(usize, LeaseGranted),
    /// An operation was carried out.
    OperationExecuted(Box<Operation>),
    /// All faults have ended.
    Healed,
    /// The node with this index answered an offer. Its replica is in the state of that moment.
    OfferAnswered(usize, LeaseGrantedResponse),
    /// A node is ready for the leases after some others.
    Ready(Ready),
    /// The node with this index and id is done with the leases that expire until a time.
    Done(usize, NodeId, HybridTimestamp),
    /// A holder requests that its lease is not prolonged.
    StopRequested(StopProlongation),
    /// The node with this index has given guards that clients keep until a time.
    LongRequests(usize, Vec<(GroupId, Guard)>, ClusterTime),
    /// The node with this index has begun requests that end at the deadlines of these guards.
    TimedRequests(usize, Vec<(GroupId, Guard)>),
    /// All drivers were stopped, and start again with a new generation of the cluster.
    NewGeneration,
    /// A node has a new state.
    MemberState(NodeName, MemberState),
    /// An operation of the scenario was refused, for this reason.
    OperationRefused(String),
    /// Some groups have other replicas.
    ReplicasMoved,
    /// The node with this index has accepted a driver with the wrong store.
    StrayDriverFollowed(usize),
    /// These settings have changed, to these values.
    SettingsChanged(Map<String, Value>),
    /// A command was answered.
    Answered(CommandId, Answer),
    /// Nodes serve groups that no node served before this event.
    ServingStarted(Vec<ServingStart>),
    /// A [measured outage](crate::cluster::outages) has begun, changed or ended.
    Outage(Arc<OutageRecord>),
    /// A connection of this node was closed.
    Disconnected(NodeName, CloseReason),
    /// A message was lost.
    MessageLost(Process, Process),
    /// The watch of a process could not resume after a compaction, so the process read the stored
    /// leases again.
    WatchResynced(Process),
}

impl From<CatalogChange> for ClusterEvent {
    fn from(change: CatalogChange) -> Self {
        match change {
            CatalogChange::MemberState(node, state) => Self::MemberState(node, state),
            CatalogChange::TablesCreated(groups) => Self::TablesCreated(groups),
            CatalogChange::TablesDropped(groups) => Self::TablesDropped(groups),
            CatalogChange::ReplicasMoved => Self::ReplicasMoved,
            CatalogChange::Settings(values) => Self::SettingsChanged(values),
        }
    }
}
