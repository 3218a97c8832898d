//! The requests that a driver sends to the store, and their replies. A driver does no I/O: it
//! returns a [`StoreRequest`] as an output, and gets the [`StoreReply`] as a later input.
//! `write.rs` executes the requests.

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU64;
use std::sync::Arc;

use leasehold_format::codec::delta::DeltaLog;
use leasehold_format::codec::{Format, naive_size};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeId};
use leasehold_format::model::time::ClusterTime;
use leasehold_metastorage::store::{Bytes, Revision};

use crate::catalog::Catalog;
use crate::catalog::limits::FixedLimits;
use crate::catalog::storage_policy::StorageFormat;
use crate::catalog::timings::Waits;
use crate::outages::{OutageWrite, StoredOutages};
use crate::records::facts::BatchFacts;

/// A store request. [`execute_request`](crate::records::execute_request) executes it.
#[derive(Clone, Debug)]
pub enum StoreRequest {
    /// Read epoch, heartbeat and leases at one revision.
    Read,
    /// Read the cluster record.
    ReadRecord,
    /// Replace the cluster record.
    SwapRecord(RecordSwap),
    /// Become the active driver.
    TakeEpoch {
        /// The epoch to replace; 0 if there is none yet. It must be unchanged.
        expected_epoch: Revision,
        /// Revision of the last heartbeat that this driver has seen. No later one may be stored.
        /// `None` to replace a driver that sends heartbeats.
        heartbeat: Option<Revision>,
        /// Identifies the takeover.
        id: TakeoverId,
    },
    /// Store a heartbeat.
    Heartbeat {
        /// The driver's epoch. It must be unchanged.
        epoch: Epoch,
        /// All batches up to this time are stored.
        time: HybridTimestamp,
        /// Number of nodes that the driver reaches. It is only set if some partition has no
        /// serving replica on these nodes, or to 0 if the store answers too late.
        reached_nodes: Option<u32>,
    },
    /// Store a batch of leases.
    Write(Box<BatchWrite>),
    /// A write that changes nothing. A standby uses it to measure whether the store accepts writes,
    /// and how fast.
    Probe,
    /// Delete the snapshot and the deltas, if some of them are missing or damaged. The epoch must
    /// be unchanged.
    DeleteRemains(Epoch),
    /// Store outages that have begun, changed or ended.
    WriteOutages {
        /// The driver's epoch. It must be unchanged.
        epoch: Epoch,
        /// The outages, and the version of the log that they follow.
        write: Box<OutageWrite>,
    },
    /// Read the open outages, unless the outage log has this version.
    CheckOutages(u64),
    /// Delete the oldest outages, if more than this number have ended.
    PruneOutages(usize),
    /// Delete the store's history up to a revision.
    Compact(Revision),
    /// Find the revision up to which history can be compacted, so that the last batch before this
    /// time stays readable. A later revision is returned if the store has too little space.
    FindExpired(ClusterTime),
    /// Put old size records into packs (one value for 10 minutes), and replace older packs by their
    /// sums.
    MergeSizes {
        /// The driver's epoch. It must be unchanged.
        epoch: Epoch,
        /// Size records of this time and later are not packed.
        pack_before: ClusterTime,
        /// Size records of this time and later are not replaced by sums. It is not after
        /// `pack_before`.
        merge_before: ClusterTime,
        /// How many size records are packed and merged at a time. Boxed, because a larger request
        /// would make every event of a simulation larger.
        limits: Box<FixedLimits>,
    },
}

impl StoreRequest {
    /// Finds out whether a conflict only means that an earlier copy of this takeover or batch was
    /// stored, and its reply was lost. If `stored` shows that, returns the reply which that copy
    /// would have got.
    pub fn find_in(&self, stored: &StoreContents) -> Option<StoreReply> {
        match self {
            Self::TakeEpoch { id, .. } if stored.epoch.takeover == Some(*id) => {
                Some(StoreReply::Committed(stored.epoch.revision))
            }
            // The epoch and the time identify a batch. The leases are compared too, because a
            // writer that is no driver can use the same time.
            Self::Write(write)
                if stored.epoch == write.epoch
                    && stored.batch_time == Some(write.time)
                    && *stored.delta_log.batch() == write.batch =>
            {
                Some(StoreReply::Written {
                    revision: stored.revision,
                    delta_log: Box::new(stored.delta_log.clone()),
                })
            }
            _ => None,
        }
    }
}

/// A new cluster record, committed only if the stored one is unchanged.
#[derive(Clone, Debug)]
pub struct RecordSwap {
    /// The encoded cluster record that the store must still have; `None` if it must have none.
    pub expected: Option<Bytes>,
    /// The cluster record to store.
    pub new: Arc<Catalog>,
    /// If an administrator's command causes the change, the cluster record before that command.
    /// The change is then checked against the store's capacity. `None` for a change that the
    /// driver needs itself, which is never refused.
    pub before_command: Option<Arc<Catalog>>,
    /// For a change that only the active driver may make, the epoch that must be unchanged.
    pub epoch: Option<Epoch>,
}

impl RecordSwap {
    /// Whether a command creates tables. A store that is nearly full refuses that.
    pub fn creates_tables(&self) -> bool {
        let before = self.before_command.as_ref();
        before.is_some_and(|before| self.new.tables().last_id > before.tables().last_id)
    }
}

/// The write of the key `lease/epoch` by which a driver became active. A restored store uses
/// revisions again, so the revision alone does not identify it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Epoch {
    /// Revision of the write; 0 if the key does not exist.
    pub revision: Revision,
    /// The takeover that is stored in the key. `None` if the value is missing or damaged.
    pub takeover: Option<TakeoverId>,
}

/// Identifies a takeover. A driver that finds its own id in the store has the epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TakeoverId {
    /// The time of the request. It tells the takeovers of one driver apart.
    pub time: HybridTimestamp,
    /// A random number of the driver's process, because two standbys can request the epoch in the
    /// same millisecond. `None` if no other driver uses the store.
    pub nonce: Option<NonZeroU64>,
}

/// A new batch of leases, committed only if epoch and stored leases are unchanged.
#[derive(Clone, Debug)]
pub struct BatchWrite {
    /// The driver's epoch.
    pub epoch: Epoch,
    /// Revision of the previous batch; 0 if there is none.
    pub previous_revision: Revision,
    /// Time of the previous batch, by which the commit checks that the store has not lost it.
    /// `None` if that batch is of an earlier epoch: a restore that loses such a batch also loses
    /// this epoch, which fails the commit anyway.
    pub previous_time: Option<HybridTimestamp>,
    /// The stored leases that the new batch continues, and the position of the next delta.
    pub delta_log: DeltaLog,
    /// The new batch.
    pub batch: LeaseBatch,
    /// The partitions whose lease changes other than by the renewal of the expiration that the
    /// batch's leases share, in ascending order.
    pub changed: Vec<GroupId>,
    /// For each node whose leases this batch replaces without waiting for the maximum skew: the
    /// time up to which the node has reported that it no longer uses them (its Done).
    pub done_until: BTreeMap<NodeId, HybridTimestamp>,
    /// The timings that every driver must allow for, to be stored with the batch. `None` if the
    /// store is known to have them already.
    pub waits: Option<Waits>,
    /// Whether to store the whole batch or a delta.
    pub record_kind: RecordKind,
    /// Format of a whole batch.
    pub format: Format,
    /// Format of a whole batch if `format` can't represent these leases.
    pub substitute: Format,
    /// Time of the write.
    pub time: HybridTimestamp,
    /// Reasons for the write.
    pub cause: WriteCause,
    /// Size of the batch in the naive format, bytes.
    pub naive_bytes: u64,
    /// What is unusual about the batch, for its size record.
    pub facts: BatchFacts,
}

impl BatchWrite {
    /// The first batch of a store in which no driver has been active.
    pub fn first(batch: LeaseBatch, storage: StorageFormat, time: HybridTimestamp) -> Self {
        Self {
            epoch: Epoch::default(),
            previous_revision: 0,
            previous_time: None,
            naive_bytes: naive_size(&batch) as u64,
            delta_log: DeltaLog::default(),
            batch,
            changed: Vec::new(),
            done_until: BTreeMap::new(),
            waits: None,
            record_kind: RecordKind::Full,
            format: storage.format,
            substitute: storage.substitute(),
            time,
            cause: WriteCause::default(),
            facts: BatchFacts::default(),
        }
    }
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
pub struct WriteCause {
    /// Whether the leases are prolonged.
    pub renewal: bool,
    /// Number of new leases.
    pub granted: u32,
    /// Number of leases that their holders have accepted.
    pub published: u32,
    /// Number of new leases that go to prepared successors. They are granted and published at
    /// once.
    pub handed_over: u32,
    /// Number of leases that are no longer prolonged.
    pub denied: u32,
    /// Number of removed leases.
    pub removed: u32,
    /// Number of the granted, published and removed leases that belong to new or dropped tables.
    pub for_tables: u32,
    /// Whether an administrator requested a snapshot.
    pub snapshot: bool,
    /// Whether the batch is written only to store new [`Waits`], or so that the nodes can confirm
    /// a recent batch after the store may have lost writes (see `ledger/lost.rs` of the driver).
    pub confirmation: bool,
}

impl WriteCause {
    /// Names of the reasons. Size records store them as bits in this order.
    pub(crate) const NAMES: [&str; 7] = [
        "renewal",
        "grant",
        "publish",
        "deny",
        "remove",
        "snapshot",
        "confirmation",
    ];

    /// Number of leases that change other than by being prolonged.
    pub const fn changed(&self) -> u32 {
        self.granted + self.published + self.handed_over + self.denied + self.removed
    }

    /// Joins the [names](Self::NAMES) that apply.
    pub(crate) fn describe(applies: [bool; 7]) -> String {
        let mut text = String::new();
        for (name, applies) in Self::NAMES.into_iter().zip(applies) {
            if applies {
                if !text.is_empty() {
                    text.push('+');
                }
                text.push_str(name);
            }
        }
        if text.is_empty() {
            text.push_str("none");
        }
        text
    }
}

impl fmt::Display for WriteCause {
    /// The `cause` of a size record, such as `renewal+grant`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Self::describe([
            self.renewal,
            self.granted + self.handed_over > 0,
            self.published + self.handed_over > 0,
            self.denied > 0,
            self.removed > 0,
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
        /// The stored leases after this write. Boxed, because a larger reply would make every
        /// event of a simulation larger.
        delta_log: Box<DeltaLog>,
    },
    /// A condition did not hold, and nothing was changed. Contains the store's contents.
    Conflict(Box<StoreContents>),
    /// Result of [`StoreRequest::FindExpired`]: the revision to compact, if there is one.
    Expired(Option<Revision>),
    /// The stored cluster record: the result of reading it, or of a swap that has not changed it.
    Record(Option<Bytes>),
    /// The stored outages, if the outage log has another version than the request expects. Nothing
    /// was changed.
    Outages(Option<Box<StoredOutages>>),
    /// Result of a read.
    Read(Box<StoreContents>),
    /// The change may or may not have been committed. Contains the reason.
    Unknown(String),
    /// Nothing was changed, for a reason that may pass: the store is full or can't be reached.
    Unavailable(String),
    /// Nothing was changed, because the stored leases are of another release, or the store can't
    /// deliver them intact.
    Unreadable(String),
    /// Nothing was changed, because the format can't represent the batch, or the batch or the
    /// cluster is too large.
    Unencodable(String),
}

/// Contents of the store, as far as a driver needs them.
#[derive(Clone, Debug, Default)]
pub struct StoreContents {
    /// The last takeover, which says which driver may write.
    pub epoch: Epoch,
    /// Which key of the leases is missing or damaged, if one is. The other fields are then those
    /// of a store without leases.
    pub loss: Option<String>,
    /// Describes the damage if the epoch, the heartbeat or the waits can't be decoded. Such a
    /// value counts as missing.
    pub damage: Option<String>,
    /// The timings that the last active driver has stored for its successors to allow for. `None`
    /// if they are missing or damaged.
    pub waits: Option<Waits>,
    /// The outages. Only the reply to [`StoreRequest::Read`] has them.
    pub outages: StoredOutages,
    /// The encoded cluster record. Only the reply to [`StoreRequest::Read`] has it, so that a
    /// driver begins its term with the current settings and tables.
    pub record: Option<Bytes>,
    /// Revision of the last batch; 0 if there is none yet.
    pub revision: Revision,
    /// Time of the last batch, if it was written in this epoch. Only the replies to
    /// [`StoreRequest::Read`] and [`StoreRequest::Write`] have it.
    pub batch_time: Option<HybridTimestamp>,
    /// The stored leases, and the position of the next delta.
    pub delta_log: DeltaLog,
    /// Format of the stored snapshot; `None` if no batch is stored.
    pub snapshot_format: Option<Format>,
    /// Revision of the last heartbeat; 0 if there is none yet.
    pub heartbeat: Revision,
    /// Time of the last heartbeat. The reply to [`StoreRequest::Read`] can have the time of the
    /// last batch instead, if that is later.
    pub time: Option<HybridTimestamp>,
}
