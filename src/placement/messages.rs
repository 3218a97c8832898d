//! Inputs and outputs of a placement driver, with its store requests and their replies.

use std::fmt;
use std::sync::Arc;

use crate::codec::Format;
use crate::codec::delta::DeltaLog;
use crate::metastorage::store::Revision;
use crate::model::batch::LeaseBatch;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, NodeId, NodeName};
use crate::model::lease::{
    LeaderReport, LeaseGranted, LeaseGrantedResponse, LoadReport, NodeReport, Prepare, Ready,
    StopProlongation, StopProlongationResponse,
};
use crate::model::sorted::{SortedMap, SortedSet};
use crate::model::topology::{Assignment, ReaderVersion, Topology};
use crate::placement::outages::{OutageProgress, OutageRecord, StoredOutages};
use crate::placement::storage_policy::StorageFormat;

/// The clocks of the driver's machine at one step.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ClockReadings {
    /// Physical clock, milliseconds since the Unix epoch. It may step forwards and backwards.
    pub physical: u64,
    /// Monotonic clock, milliseconds from any origin.
    pub monotonic: u64,
}

/// Input of a driver. Large and rare ones are boxed, because queues move each input several times.
#[derive(Clone, Debug)]
pub enum Input {
    /// The driver's process has started. The driver reads the store.
    Start,
    /// A tick, every `tick_ms`. The driver plans and writes the next batch.
    Tick,
    /// The nodes that are up have changed.
    Topology(Box<Topology>),
    /// Assignments have changed. `None` for a removed group.
    Assignments(Vec<(GroupId, Option<Assignment>)>),
    /// The store's reply to an [`Output::Store`] request.
    Reply(RequestId, StoreReply),
    /// The store's watch has delivered a new epoch or heartbeat.
    Observed {
        /// Revision of the new epoch.
        epoch: Option<Revision>,
        /// Revision of the active driver's new heartbeat.
        heartbeat: Option<Revision>,
        /// Number of nodes that the active driver reaches, if its heartbeat says that these are too few.
        reached_nodes: Option<u32>,
    },
    /// The store's watch has delivered the deletion of keys of the leases.
    KeysDeleted,
    /// The nodes that are draining have changed. They keep only the leases that no other node can take.
    Draining(SortedSet<NodeName>),
    /// A node's answers to offered leases.
    Answers(Vec<LeaseGrantedResponse>),
    /// A node's answer to [`Output::Prepare`].
    Ready(Ready),
    /// A holder requests that its lease is not prolonged.
    StopProlongation(StopProlongation),
    /// Load of a node's leases in the last window.
    Load(LoadReport),
    /// A node's clock, and the last offer that reached it.
    NodeReport(NodeReport),
    /// Groups that a node leads and that need a new lease.
    Leaders(LeaderReport),
    /// Change the preferred storage format, and write a snapshot at the next tick.
    SetStorageFormat(StorageFormat),
}

/// Output of a driver.
#[derive(Clone, Debug)]
pub enum Output {
    /// Send a request to the store. Its reply is [`Input::Reply`].
    Store(RequestId, StoreRequest),
    /// Offer leases to the node with this id.
    Offers(NodeId, Vec<LeaseGranted>),
    /// Prepare the node with this id for the leases that it gets next.
    Prepare(NodeId, Prepare),
    /// Answer a holder's [`Input::StopProlongation`].
    #[allow(
        dead_code,
        reason = "no node needs the answer, but tests check its receiver"
    )]
    StopAnswer(NodeId, StopProlongationResponse),
    /// Record an event in logs and metrics.
    Event(DriverEvent),
}

/// Identifies a store request and its reply. A repeated request has the same id.
pub type RequestId = u64;

/// A store request. [`execute_request`](crate::placement::record::execute_request) executes it.
#[derive(Clone, Debug)]
pub enum StoreRequest {
    /// Read epoch, heartbeat and leases at one revision.
    Read,
    /// Become the active driver.
    TakeEpoch {
        /// The epoch to replace; 0 if there is none yet. It must be unchanged.
        expected_epoch: Revision,
        /// Revision of the last heartbeat that this driver has seen. No later one may be stored. `None` to replace a
        /// driver that sends heartbeats.
        heartbeat: Option<Revision>,
        /// Time of the takeover.
        time: HybridTimestamp,
    },
    /// Store a heartbeat.
    Heartbeat {
        /// The driver's epoch. It must be unchanged.
        epoch: Epoch,
        /// All batches up to this time are stored.
        time: HybridTimestamp,
        /// Number of nodes that the driver reaches, if some group has no replica on them that serves. 0 if the store answers
        /// too late.
        reached_nodes: Option<u32>,
    },
    /// Store a batch of leases.
    Write(Box<BatchWrite>),
    /// A write that changes nothing. A standby measures with it how fast the store answers.
    Probe,
    /// Delete the snapshot and the deltas, if some of them are missing. The epoch must be unchanged.
    DeleteRemains(Epoch),
    /// Store an outage that has begun, changed or ended.
    WriteOutage {
        /// The driver's epoch. It must be unchanged.
        epoch: Epoch,
        /// The outage.
        record: Arc<OutageRecord>,
        /// What is stored with it.
        progress: OutageProgress,
    },
    /// Delete the oldest outages, if there are too many.
    PruneOutages,
    /// Delete the store's history up to a revision.
    Compact(Revision),
    /// Find the batch that was stored last before this time, milliseconds since the Unix epoch.
    FindExpired(u64),
    /// Merge old size rows into buckets.
    MergeSizes {
        /// The driver's epoch. It must be unchanged.
        epoch: Revision,
        /// Rows of this time and later are kept, milliseconds since the Unix epoch.
        before: u64,
    },
}

/// The write of the key `lease/epoch` by which a driver became active. A restored store uses revisions again, so
/// the revision alone does not identify it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Epoch {
    /// Revision of the write; 0 if the key does not exist.
    pub revision: Revision,
    /// Time of the takeover, which is the value of the key.
    pub time: Option<HybridTimestamp>,
}

/// A new batch of leases, committed only if epoch and stored leases are unchanged.
#[derive(Clone, Debug)]
pub struct BatchWrite {
    /// The driver's epoch.
    pub epoch: Epoch,
    /// Revision of the previous batch; 0 if there is none.
    pub previous_revision: Revision,
    /// Time of the previous batch, if it was written in this epoch. A restore that loses an earlier one loses the epoch too.
    pub previous_time: Option<HybridTimestamp>,
    /// The stored leases that the new batch is made of.
    pub delta_log: DeltaLog,
    /// The new batch.
    pub batch: LeaseBatch,
    /// Groups whose lease changes in more than the common expiration, ascending.
    pub changed: Vec<GroupId>,
    /// The Done of each node whose leases are replaced before they have expired on every clock.
    pub done_until: SortedMap<NodeId, HybridTimestamp>,
    /// Whether to store the whole batch or a delta.
    pub record_kind: RecordKind,
    /// Format of a whole batch.
    pub format: Format,
    /// Format of a whole batch if `format` can't represent these leases.
    pub substitute: Format,
    /// Time of the write.
    pub time: HybridTimestamp,
    /// Reasons for the write.
    pub cause: Cause,
    /// Size of the batch in the naive format, bytes.
    pub naive_bytes: u64,
}

/// How a batch is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RecordKind {
    /// As a whole batch, without deltas after it.
    Full,
    /// As a whole batch that later deltas are based on.
    Snapshot,
    /// As the difference from the previous batch.
    Delta,
}

/// Reasons for writing a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Cause {
    /// Whether the leases are prolonged.
    pub renewal: bool,
    /// Number of new leases.
    pub granted: u32,
    /// Number of leases that their holders have accepted.
    pub published: u32,
    /// Number of new leases that go to prepared successors. They are granted and published at once.
    pub handed_over: u32,
    /// Number of leases that are no longer prolonged.
    pub denied: u32,
    /// Number of removed leases.
    pub removed: u32,
    /// Number of the granted, published and removed leases that belong to new or dropped tables.
    pub for_tables: u32,
    /// Whether a node or driver could not read the stored format.
    pub fallback: bool,
    /// Whether an administrator requested a snapshot.
    pub snapshot: bool,
    /// Whether the batch is written only so that the nodes confirm it: see [`lost_leases`](super::lost_leases).
    pub confirmation: bool,
}

impl Cause {
    /// Names of the reasons. Size rows store them as bits in this order.
    pub(crate) const NAMES: [&str; 8] = [
        "renewal",
        "grant",
        "publish",
        "deny",
        "remove",
        "fallback",
        "snapshot",
        "confirmation",
    ];

    /// Number of leases that change other than by being prolonged.
    pub const fn changed(&self) -> u32 {
        self.granted + self.published + self.handed_over + self.denied + self.removed
    }

    /// Joins the [names](Self::NAMES) that apply.
    pub(crate) fn describe(applies: [bool; 8]) -> String {
        let names = Self::NAMES.into_iter().zip(applies);
        let names: Vec<_> = (names.filter_map(|(name, applies)| applies.then_some(name))).collect();
        match names.is_empty() {
            true => "none".to_owned(),
            false => names.join("+"),
        }
    }
}

impl fmt::Display for Cause {
    /// The `cause` of a size row, such as `renewal+grant`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Self::describe([
            self.renewal,
            self.granted + self.handed_over > 0,
            self.published + self.handed_over > 0,
            self.denied > 0,
            self.removed > 0,
            self.fallback,
            self.snapshot,
            self.confirmation,
        ]))
    }
}

/// Reply of the store.
#[derive(Clone, Debug)]
pub enum StoreReply {
    /// The change was committed at this revision.
    Committed(Revision),
    /// The batch was committed.
    Written {
        /// Revision of the change.
        revision: Revision,
        /// The stored leases.
        delta_log: DeltaLog,
        /// What a reader must support to read them.
        required_version: ReaderVersion,
    },
    /// A condition did not hold, and nothing was changed. Contains the store's contents.
    Conflict(Box<StoreContents>),
    /// Result of [`StoreRequest::FindExpired`]: the revision before that batch, if there is one.
    Expired(Option<Revision>),
    /// Result of a read.
    Read(Box<StoreContents>),
    /// The change may or may not have been committed. Contains the reason.
    Unknown(String),
    /// Nothing was changed, for a reason that may pass: the store is full or can't be reached.
    Unavailable(String),
    /// Nothing was changed, because the stored leases are damaged.
    Unreadable(String),
    /// Nothing was changed, because the stored leases need a newer release than the driver's.
    TooNew {
        /// The epoch; 0 if there is none yet.
        epoch: Revision,
        /// What a reader must support to read them.
        required_version: ReaderVersion,
    },
    /// Nothing was changed, because the format can't represent the batch or the batch is too large.
    Unencodable(String),
}

/// Contents of the store, as far as a driver needs them.
#[derive(Clone, Debug, Default)]
pub struct StoreContents {
    /// The epoch.
    pub epoch: Epoch,
    /// Which key of the leases is missing, if one is. The other fields are then those of a store without leases.
    pub missing_key: Option<String>,
    /// The outages. Only the reply to [`StoreRequest::Read`] has them.
    pub outages: StoredOutages,
    /// Revision of the last batch; 0 if there is none yet.
    pub revision: Revision,
    /// Time of the last batch, if it was written in this epoch. Only the reply to [`StoreRequest::Write`] has it.
    pub batch_time: Option<HybridTimestamp>,
    /// The stored leases, and the position of the next delta.
    pub delta_log: DeltaLog,
    /// Format of their snapshot; `None` if no batch is stored.
    pub snapshot_format: Option<Format>,
    /// What a reader must support to read them; `None` if no batch is stored.
    pub required_version: Option<ReaderVersion>,
    /// Revision of the last heartbeat; 0 if there is none yet.
    pub heartbeat: Revision,
    /// Time of the last heartbeat.
    pub time: Option<HybridTimestamp>,
}

/// An event for logs and metrics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DriverEvent {
    /// This driver became active.
    Active {
        /// Its epoch.
        epoch: Revision,
    },
    /// This driver is no longer active.
    SteppedDown,
    /// A batch was stored.
    BatchStored {
        /// Its revision.
        revision: Revision,
        /// Reasons for the write.
        cause: Cause,
    },
    /// An outage has begun or changed, or it has ended and is stored.
    Outage(Arc<OutageRecord>),
    /// A batch was not stored, because another one had been stored before.
    WriteConflict,
    /// A batch may or may not have been stored. Contains the reason.
    WriteUnknown(String),
    /// A batch was not stored. Contains the reason.
    WriteFailed(String),
    /// This number of leases begins to move, for balance or because their holders are draining.
    Rebalancing(usize),
    /// A node declined a lease and named the group's leader.
    Redirected(GroupId),
    /// A node's clock differs from the driver's by more than the maximum skew.
    WrongClock {
        /// The node.
        node: NodeName,
        /// The difference, milliseconds. Negative if the node's clock is slow.
        ahead_ms: i64,
    },
    /// A node's clock is correct again.
    ClockCorrected(NodeName),
    /// Offers do not reach a node, or its answers do not reach the driver.
    Unreachable(NodeName),
    /// A node is up, but renewals do not reach it in time, or its reports do not arrive. Its leases go to other
    /// replicas.
    Stalled(NodeName),
    /// A stalled node gets its renewals in time again.
    Resumed(NodeName),
    /// The store has lost writes that it had acknowledged. Contains the evidence.
    StateLost(String),
    /// New leases wait, because nodes may hold leases that the store has lost.
    WaitingForNodes {
        /// The known nodes that have not reported what they hold.
        nodes: Vec<NodeName>,
        /// The longest time that the driver still waits, milliseconds.
        remaining_ms: u64,
    },
    /// The store answers the active driver too late to renew leases in time (true), or in time again.
    StoreSlow(bool),
    /// This standby replaces the active driver, because it reaches more nodes.
    ReachesMoreNodes {
        /// Number of nodes that this driver reaches.
        own: u32,
        /// Number of nodes that the active driver reaches.
        active: u32,
    },
    /// The stored leases need a newer release. The driver waits as a standby.
    TooNew(ReaderVersion),
    /// The stored leases are unreadable, and the driver has stopped. Contains the reason.
    Halted(String),
}
