//! The types that go into and come out of a step of the simulated cluster.
//!
//! An [`Event`] waits in the queue until its time has come, for example the arrival of a message or
//! the tick of a driver. Handling it gives a list of [`ClusterOutput`]s. Some of these ask the
//! caller to do something with the store. Others contain a [`ClusterEvent`], which tells observers
//! such as the checker what has happened.
//!
//! The `digest` functions add an event to the hash by which two runs are compared. Their numbers
//! only tell the kinds of events apart, but changing one changes the hash.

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

/// Something that will happen in the simulated cluster, and waits in the queue until then. `index`
/// is the index of a node or driver, counted from 0.
///
/// Many events are meant for one incarnation of a process, and are dropped if the process has
/// stopped or restarted since. The field `id` identifies the incarnation of a node. For a driver or
/// the store, the field `incarnation` is a number that grows with each restart.
#[derive(Clone, Debug)]
#[allow(missing_docs)] // The comment on the enum explains the fields that the variants share.
pub enum Event {
    /// An input arrives at a driver, such as a reply of the store or a change that its watch
    /// reports.
    Driver {
        index: usize,
        incarnation: u64,
        input: messages::Input,
    },
    /// A driver's tick is due. It is ignored if the tick was moved to a later time after this event
    /// was queued.
    Tick { index: usize, incarnation: u64 },
    /// A driver computes, for some more groups, which nodes have their replicas. It splits this
    /// work into slices, so that it can handle other inputs in between.
    NextSlice { index: usize, incarnation: u64 },
    /// A driver's request arrives at the store.
    Request(StoreCall),
    /// The store sends the reply to a request.
    Replied {
        incarnation: u64,
        call: CallId,
        reply: StoreReply,
    },
    /// The store has synced all revisions up to `revision` to its disk, so a crash can't lose them
    /// any more.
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
    /// Inputs, such as an offer or the order to give up a lease, arrive at a node.
    Node {
        index: usize,
        id: NodeId,
        inputs: Vec<replica::Input>,
    },
    /// The operation `long-requests` is over, so the node ends its open request for each of these
    /// groups.
    RequestsEnd {
        index: usize,
        id: NodeId,
        groups: Vec<GroupId>,
    },
    /// A stored batch arrives at a node that watches the store.
    Watch {
        index: usize,
        id: NodeId,
        batch: Arc<LeaseUpdate>,
    },
    /// A node that watches the store learns that it has received all batches that were stored
    /// before `time`. Ignite calls this time the *safe time*.
    Progress {
        index: usize,
        id: NodeId,
        time: HybridTimestamp,
    },
    /// An event of a connection between a driver and a node.
    Connection(ConnectionEvent),
    /// The simulated clients send their next round of requests.
    ClientRequests,
    /// The nodes that watch the store send their periodic reports to the drivers.
    NodeReports,
    /// The simulator's periodic housekeeping is due. The simulator looks for leases that have
    /// expired, and completes the moves of replicas between nodes. If the nodes watch the store, as
    /// in Ignite, it also checks which nodes are reachable, and sends them a
    /// [`Progress`](Self::Progress).
    SafeTime,
    /// The operation with this index in the scenario is due.
    Operation(usize),
    /// The node with this index starts, unless it is already up or was removed.
    NodeUp(usize),
    /// The node with this index crashes, unless the scenario's `heal` has ended all faults.
    NodeDown(usize),
    /// A node begins a planned stop, unless the scenario's `heal` has ended all faults. The node
    /// starts again `downtime` after it has stopped. If `exchange_version` is given, the restarted
    /// node supports the exchange up to that version.
    NodeLeaves {
        index: usize,
        downtime: Duration,
        exchange_version: Option<Version>,
    },
    /// The simulated membership service, which tells Ignite's drivers which nodes are up, detects
    /// that a node has started.
    Joined { index: usize, id: NodeId },
    /// The simulated membership service, which tells Ignite's drivers which nodes are up, detects
    /// that a node has stopped.
    Left { index: usize, id: NodeId },
    /// The driver with this index starts, unless it is already up, or runs on a node that is down.
    DriverUp(usize),
    /// A process stops for an upgrade. From its next start on, it supports the exchange up to
    /// `exchange_version`.
    Upgraded {
        process: Process,
        exchange_version: Version,
    },
    /// A pause of this process is due to end. The process stays paused if another pause has
    /// extended it.
    Resumed(Process),
    /// The duration of a fault is over. The network removes the link faults that have ended, and
    /// delivers the store's watch events that these faults have held back.
    FaultExpired,
    /// An operator's command, such as a drain, arrives at a driver.
    Command {
        index: usize,
        incarnation: u64,
        id: CommandId,
        command: Box<AdminCommand>,
    },
    /// A node starts because it was added, or stops because it was removed.
    MemberChanged(usize),
    /// The scenario's `heal` time has come, at which all faults end.
    Heal,
}

impl Event {
    /// The process that has to be running to handle this event. While that process is paused, the
    /// event waits. `None` if no pause delays the event.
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

    /// Whether the cluster must find out again, after this event, which groups each node serves.
    /// The periodic [`SafeTime`](Self::SafeTime) is included because leases expire without an event
    /// of their own.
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

    /// Adds the kind of the event and its main fields to the hash by which two runs are compared.
    pub(crate) fn digest(&self, hash: &mut TraceHash) {
        match self {
            Self::Driver {
                index,
                incarnation,
                input,
            } => {
                hash.add_words(&[1, *index as u64, *incarnation]);
                digest_driver_input(input, hash);
            }
            Self::Tick { index, incarnation } => hash.add_words(&[2, *index as u64, *incarnation]),
            Self::NextSlice { index, incarnation } => {
                hash.add_words(&[31, *index as u64, *incarnation]);
            }
            Self::Request(call) => {
                hash.add_words(&[3, call.driver as u64, call.incarnation, call.id]);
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
                batch.revision,
                batch.time.packed(),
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
                let call = [call.driver as u64, call.incarnation, call.id];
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
            Self::Resumed(process) => hash.add_words(&[18, process_number(*process)]),
            Self::FaultExpired => hash.add_word(19),
            Self::Command { index, id, .. } => hash.add_words(&[20, *index as u64, *id]),
            Self::MemberChanged(index) => hash.add_words(&[30, *index as u64]),
            Self::Heal => hash.add_word(21),
            Self::Upgraded {
                process,
                exchange_version,
            } => hash.add_words(&[23, process_number(*process), *exchange_version as u64]),
            Self::Connection(event) => event.digest(hash),
            Self::ClientRequests => hash.add_word(24),
            Self::NodeReports => hash.add_word(25),
        }
    }
}

/// A number that is different for each process, for the hash of the events.
fn process_number(process: Process) -> u64 {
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
        Input::Reply(id, reply, _) => {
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

/// An event of a connection between a driver and a node. `at` is the process at whose end it
/// happens, `to` is the receiver of the packets, and `driver` is the index of the driver.
#[derive(Clone, Debug)]
#[allow(missing_docs)] // The comment on the enum explains the fields that the variants share.
pub enum ConnectionEvent {
    /// The node with this index wakes up to do its periodic work and to send packets.
    NodeTimer { index: usize },
    /// A driver wakes up to send packets on a connection and to check its time-outs.
    DriverTimer {
        connection: ConnectionId,
        driver: usize,
    },
    /// A driver accepts a connection that a node has opened while the driver was paused.
    Accepted {
        connection: ConnectionId,
        driver: usize,
    },
    /// The bytes of a packet arrive at one end. A fault may have corrupted them.
    Packet {
        connection: ConnectionId,
        at: Process,
        bytes: Vec<u8>,
    },
    /// The packets that wait for a blocked link are sent again, if the link works by now.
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

/// An output of a step of the cluster. The cluster has no stored data of its own, so most variants
/// ask the caller (a `Simulation` or the daemon) to do something with the store.
#[derive(Debug)]
pub enum ClusterOutput {
    /// Execute the request, then call
    /// [`complete_store_call`](crate::cluster::Cluster::complete_store_call).
    Store(StoreCall),
    /// The store has crashed. Discard all revisions after this one, because they were not synced.
    StoreCrashed(Revision),
    /// Write the current leases to the store once more, to simulate a writer that is not a driver.
    /// The field is a random number, which decides whether that writer denies one of the leases,
    /// and whether it stores a delta or a snapshot.
    ConcurrentWrite(u64),
    /// Compact the store's history up to this revision.
    Compact(Revision),
    /// Restore the store from a backup of this revision.
    RestoreStore(Revision),
    /// Delete the keys with this prefix.
    DeleteKeys(String),
    /// Damage the stored value of one key with this prefix. The second field is a random number,
    /// which selects the key and the kind of damage.
    DamageKey(String, u64),
    /// The key statistics of a simulated node, for the period of measurement that has just ended.
    Load(Arc<KeySnapshot>),
    /// An event for observers. Needs no action.
    Event(ClusterEvent),
}

/// Something that has happened in the cluster, reported to observers such as the checker, the
/// transcript and the daemon's log.
#[derive(Clone, Debug)]
pub enum ClusterEvent {
    /// The driver with this index reports something, for example that it has become active or has
    /// stored a batch.
    Driver(usize, DriverEvent),
    /// A node started with a new id.
    NodeUp(Incarnation),
    /// A node has crashed, or has finished a planned stop.
    NodeDown(NodeName),
    /// Tables were created, which have this many groups in total.
    TablesCreated(usize),
    /// Tables were dropped, which had this many groups in total.
    TablesDropped(usize),
    /// The driver with this index has stopped, and has lost all its state.
    DriverDown(usize),
    /// The driver with this index has started. It is not active yet.
    DriverUp(usize),
    /// The nodes that the driver with this index considers up have changed.
    Topology(usize, Topology),
    /// The driver with this index has found that its own clock is wrong, or that it is right again.
    DriverClock(usize, ClockState),
    /// From now on, the driver with this index gets the cluster time by adding this offset to its
    /// machine's clock.
    DriverClockMoved(usize, SignedDuration),
    /// The node with this index is about to apply leases that come from another driver, or from
    /// another term, than its previous leases.
    TermChanged(usize),
    /// The node with this index and id has applied newer leases. The last field says how they
    /// differ from the leases that the node had before.
    LeasesApplied(usize, NodeId, Arc<LeaseUpdate>, LeaseChanges),
    /// The node with this index has received an offer over a connection.
    OfferReceived(usize, LeaseGranted),
    /// An operation has begun. It is a fault or an operator's change, from the scenario or from a
    /// request over HTTP.
    OperationExecuted(Box<Operation>),
    /// The scenario's `heal` has ended all faults, so the cluster must now recover.
    Healed,
    /// The node with this index has accepted or declined an offer. Observers get this before the
    /// node handles its next event, so they can compare the answer with the node's state.
    OfferAnswered(usize, LeaseGrantedResponse),
    /// The successor in a handover reports that it is ready to take over some leases.
    Ready(Ready),
    /// The node with this index and id has sent Done: it promises never again to use its leases
    /// that expire at or before this time. The driver can then grant these groups to other nodes
    /// without waiting for the maximum skew.
    Done(usize, NodeId, HybridTimestamp),
    /// A holder asks the driver to stop renewing one of its leases.
    StopRequested(StopProlongation),
    /// For the operation `long-requests`, the node with this index has given out these guards. The
    /// clients keep them until the given time.
    LongRequests(usize, Vec<(GroupId, Guard)>, ClusterTime),
    /// For the operation `timed-requests`, the node with this index has given out these guards.
    /// Each request ends by itself at the deadline of its guard.
    TimedRequests(usize, Vec<(GroupId, Guard)>),
    /// All drivers were stopped, and start again with a new generation of the cluster.
    NewGeneration,
    /// The cluster record has a new state for this node, for example because it is being drained or
    /// was removed.
    MemberState(NodeName, MemberState),
    /// An operation of the scenario has sent a command to a driver, and that command has failed.
    /// The text names the operation and the error.
    OperationRefused(String),
    /// Replicas of some groups have moved to other nodes.
    ReplicasMoved,
    /// The node with this index has stayed connected to a driver of another cluster, or of an
    /// earlier generation. That is a bug, which the checker reports.
    StrayDriverFollowed(usize),
    /// Settings of the cluster have changed. The map has the new value of each of them.
    SettingsChanged(Map<String, Value>),
    /// The command with this id has succeeded or failed. `leasehold run` passes the answer on to
    /// the HTTP client that has sent the command.
    Answered(CommandId, Answer),
    /// Nodes have begun to serve these groups, which were unserved until now.
    ServingStarted(Vec<ServingStart>),
    /// A [measured outage](crate::cluster::outages) has begun, changed or ended.
    Outage(Arc<OutageRecord>),
    /// A connection between this node and a driver was closed, for this reason.
    Disconnected(NodeName, CloseReason),
    /// The network has lost a message from the first process to the second.
    MessageLost(Process, Process),
    /// History compaction has deleted revisions that this process had not yet received from its
    /// watch of the store. The process gets the current state instead: a node the latest batch, and
    /// a driver the current epoch.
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
