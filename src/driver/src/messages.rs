//! The inputs and outputs of a [`PlacementDriver`](crate::placement::PlacementDriver). It does no
//! I/O, so each step in the life of a lease appears here as a value. A tick makes the driver output
//! a store request with new leases. The store's reply makes it output offers, and the answers of
//! the nodes lead to the request that publishes the leases.
//!
//! [`DriverEvent`] lists what the driver reports about its work, for logs and metrics.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::ids::{GroupId, NodeId, NodeName};
use leasehold_format::model::lease::{
    LeaseGranted, LeaseGrantedResponse, LoadReport, NodeReport, Prepare, Ready, StopProlongation,
};
use leasehold_format::model::time::{ClusterTime, DurationExt, LocalTime, SignedDuration};
use leasehold_format::model::topology::{Assignment, Topology};
use leasehold_metadata::catalog::record::RecordVersion;
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_metadata::catalog::timings::Waits;
use leasehold_metadata::outages::OutageRecord;
use leasehold_metadata::records::request::{StoreReply, StoreRequest, WriteCause};
use leasehold_metadata::records::watch::WatchedRevision;
use leasehold_metastorage::store::Revision;

pub use crate::ledger::lost::{Reconnects, WaitReason};

/// The clocks of a placement driver at one step. Both must be rounded down to a millisecond.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ClockReadings {
    /// The driver's reading of cluster time. It may step forwards and backwards.
    pub physical: ClusterTime,
    /// The monotonic clock, which measures time-outs and waits.
    pub monotonic: LocalTime,
}

/// Something that has happened, and that a placement driver must handle. The topology is boxed to
/// keep this type small, because each input is moved through several queues.
#[derive(Clone, Debug)]
pub enum Input {
    /// The driver's process has started. The driver reads the store.
    Start,
    /// The tick interval has passed. The active driver writes the next batch if one is due, and a
    /// standby checks whether it must take over.
    Tick,
    /// The machine's clock has jumped ahead by this time, so the machine may have been frozen.
    ClockJumped(Duration),
    /// The nodes that are up have changed.
    Topology(Box<Topology>),
    /// These groups are new or have other replicas. The assignment is `None` for a group that was
    /// removed.
    Assignments(Vec<(GroupId, Option<Assignment>)>),
    /// The store's reply to an [`Output::Store`] request, and how often the driver's process had
    /// reconnected to the store when that reply arrived.
    Reply(RequestId, StoreReply, Reconnects),
    /// The store's watch has delivered a new epoch or heartbeat.
    Observed {
        /// The revision of the new epoch, if a driver has taken over.
        epoch: Option<Revision>,
        /// The new revision of the heartbeat's key, which is 0 if that key was deleted.
        heartbeat: Option<Revision>,
        /// The number of nodes with which the active driver has contact. Its heartbeat only has
        /// this number if it is too low to keep all groups served, so that a standby can take
        /// over.
        reached_nodes: Option<u32>,
        /// Set if the active driver has just stored its lease interval, maximum skew and takeover
        /// time. A standby needs them to know how long it must wait when it takes over.
        waits: Option<Waits>,
    },
    /// The store's watch shows that keys with lease data were deleted or damaged. The active driver
    /// then writes a snapshot.
    KeysDeleted,
    /// The new set of all nodes that are being drained. Such a node keeps only the leases that no
    /// other node can take.
    Draining(BTreeSet<NodeName>),
    /// A node's answers to offered leases.
    Answers(Vec<LeaseGrantedResponse>),
    /// A node answers an [`Output::Prepare`]: it is ready to take these leases in a handover.
    Ready(Ready),
    /// A holder requests that its lease is not prolonged.
    StopProlongation(StopProlongation),
    /// A node reports the recent load of its partitions, for balancing by load.
    Load(LoadReport),
    /// A node's regular report. The driver learns from it whether the node's clock is right, and
    /// whether offers and renewals reach the node.
    NodeReport(NodeReport),
    /// A node reports that the application behind it fails its health checks (true), or passes them
    /// again (false).
    ServiceDown(NodeId, bool),
    /// Sets the format and the layout in which the driver stores batches. The active driver writes
    /// a snapshot at the next tick, even if the values are unchanged.
    SetStorageFormat(StorageFormat),
}

impl Input {
    /// Translates a change that the store's watch has delivered into inputs for the driver: an
    /// [`Input::Observed`], and an [`Input::KeysDeleted`] if keys were deleted or damaged.
    pub fn from_watch(event: &WatchedRevision) -> impl Iterator<Item = Self> + use<> {
        let observed = Self::Observed {
            epoch: event.is_new_epoch.then_some(event.revision),
            heartbeat: event.heartbeat_revision,
            reached_nodes: event.reached_nodes,
            waits: event.waits,
        };
        [observed]
            .into_iter()
            .chain((event.has_deletions || event.damage.is_some()).then_some(Self::KeysDeleted))
    }
}

/// Something that the caller must do for a placement driver, which does no I/O itself.
#[derive(Clone, Debug)]
pub enum Output {
    /// Send a request to the store. Its reply is [`Input::Reply`].
    Store(RequestId, StoreRequest),
    /// Offer leases to the node with this id.
    Offers(NodeId, Vec<LeaseGranted>),
    /// Ask the node with this id to get ready for leases that will be handed over to it.
    Prepare(NodeId, Prepare),
    /// Record an event in logs and metrics.
    Event(DriverEvent),
}

/// Identifies a store request and its reply. A repeated request has the same id.
pub type RequestId = u64;

/// Something that a driver has done or noticed, for logs and metrics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DriverEvent {
    /// This driver has taken over and has read the stored leases. From now on it renews them.
    Active {
        /// The epoch that the driver has taken, which is the revision of its takeover.
        epoch: Revision,
    },
    /// This driver has stopped renewing leases, because it has lost the epoch, must read the leases
    /// again, or halts.
    SteppedDown,
    /// The store has committed a batch of this driver, which can now be sent to the nodes.
    BatchStored {
        /// The revision at which the store has committed the batch.
        revision: Revision,
        /// Why the batch was written: whether it renews leases, and how many it grants, publishes
        /// or ends.
        cause: WriteCause,
    },
    /// An outage has begun or changed, or it has ended and is stored.
    Outage(Arc<OutageRecord>),
    /// A batch was not stored, because the store has another epoch or another previous batch than
    /// the driver expected.
    WriteConflict,
    /// A batch may or may not have been stored. Contains the reason.
    WriteUnknown(String),
    /// The store has refused to write a batch, for example because it is full. If the request was
    /// sent several times, another copy may still succeed. Contains the reason.
    WriteFailed(String),
    /// A batch was not stored, because it is too large for the store or for its format. The driver
    /// makes the next write smaller, for example a delta instead of a snapshot. Contains the
    /// reason.
    BatchTooLarge(String),
    /// The driver has begun to move this many leases, for balance or because their holders are
    /// draining.
    Rebalancing(usize),
    /// Balancing has moved no leases for a minute, because the store is so slow that each move
    /// would leave its partition unserved for too long.
    BalancingPaused,
    /// A node has declined the offer for this group, and has named the leader of the group's
    /// replicas as a better holder.
    Redirected(GroupId),
    /// A node's clock differs from the driver's by more than the maximum skew.
    WrongClock {
        /// The node with the wrong clock. It gets no new leases until its clock is right.
        node: NodeName,
        /// How far the node's clock is ahead of the driver's. Negative if it is behind.
        ahead: SignedDuration,
    },
    /// A node that was reported with [`Self::WrongClock`] is within the maximum skew again, and can
    /// get new leases.
    ClockCorrected(NodeName),
    /// A node is up, but renewals do not reach it in time, or its reports do not arrive. Its leases
    /// go to other replicas.
    Stalled(NodeName),
    /// A node that was reported with [`Self::Stalled`] gets its renewals in time again.
    Resumed(NodeName),
    /// The application behind a node fails its health checks (true), or passes them again (false).
    /// While it fails them, the node's leases go to other replicas.
    ServiceDown(NodeName, bool),
    /// The store has lost writes that it had acknowledged. The text says what is missing.
    StateLost(String),
    /// A node holds leases that the stored batch lacks. Either the store has lost writes, or a
    /// driver whose clock went back has shortened these leases. The text names the node, and says
    /// how long its leases still last.
    UnstoredLeases(String),
    /// A read has found a missing or damaged value. Contains a description of the damage.
    ///
    /// If it is the epoch, the heartbeat or the stored timings, the active driver writes it again.
    /// If it is a part of the leases, [`StateLost`](Self::StateLost) follows when the loss is
    /// certain.
    Damaged(String),
    /// The store had lost tables, members or settings, and this driver has stored them again.
    RecordRestored,
    /// The store has lost changes of the cluster record, such as a new table, and has accepted
    /// other changes since. The lost changes are not restored, so an operator has to repeat those
    /// commands.
    CommandsLost,
    /// The store has lost so many commands that this driver can't tell whether it has accepted
    /// others since. The driver replaces this stored version with its own, which undoes any such
    /// command.
    UnknownVersionReplaced(RecordVersion),
    /// New leases wait, because nodes may hold leases that the store has lost.
    WaitingForLostLeases(LeaseWait),
    /// With true: the store has begun to answer the active driver too late to renew leases in time.
    /// With false: the store is fast enough again.
    StoreSlow(bool),
    /// A warning that a store call has taken half of the takeover time or more. On such a slow
    /// store, heartbeats can arrive so late that a standby replaces a healthy driver.
    LatencyNearTakeover {
        /// The time from the first sending of the request until its reply.
        latency: Duration,
        /// The present takeover time, which should be more than twice the latency.
        takeover: Duration,
    },
    /// The driver has taken the epoch, but has become a standby again, because its clock is behind
    /// the timestamps in the store by this duration. It tries again after the takeover time.
    ClockBehindLeases(Duration),
    /// This standby replaces the active driver, because it has contact with more nodes.
    ReachesMoreNodes {
        /// The number of nodes whose reports have recently arrived at this standby.
        own: u32,
        /// The number of nodes whose reports arrive at the active driver, according to its
        /// heartbeat. It is 0 if the store answers that driver too slowly.
        active: u32,
    },
    /// The driver has stopped for good, because the stored leases are unreadable or the store
    /// belongs to another cluster. Contains the reason.
    Halted(String),
}

/// Why the driver holds back new leases, and for how long. It does so while nodes may hold leases
/// that the store has lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaseWait {
    /// Why the driver suspects that the store has lost leases.
    pub reason: WaitReason,
    /// How much longer the wait lasts at most, unless another fault extends it.
    pub remaining: Duration,
}

impl fmt::Display for LeaseWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.remaining.millis() as f64 / 1e3;
        let reason = self.reason;
        write!(f, "new leases wait up to {seconds:.1} s, because {reason}")
    }
}
