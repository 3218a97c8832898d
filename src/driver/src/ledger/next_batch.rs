//! Turns the next batch, once it has been planned, into a write request for the store.
//!
//! A write has two parts. The ledger decides what matters for safety, which is the leases and the
//! conditions of the write ([`NextBatch`]). `writer.rs` adds the rest, such as the format
//! ([`WriteDetails`]). The fields of `NextBatch` are private to the ledger, so the writer can't
//! change them while it puts the two parts together.

use std::collections::BTreeMap;

use leasehold_format::codec::Format;
use leasehold_format::codec::delta::DeltaLog;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeId};
use leasehold_metadata::catalog::timings::Waits;
use leasehold_metadata::records::request::{BatchWrite, Epoch, RecordKind, WriteCause};
use leasehold_metastorage::store::Revision;

/// A batch that the ledger has allowed, with the conditions under which the store may commit it.
/// [`into_write`](Self::into_write) turns it into a request for the store. The fields are those of
/// [`BatchWrite`], which describes them.
#[derive(Debug)]
pub(crate) struct NextBatch {
    pub(super) epoch: Epoch,
    pub(super) previous_revision: Revision,
    pub(super) previous_time: Option<HybridTimestamp>,
    pub(super) delta_log: DeltaLog,
    pub(super) batch: LeaseBatch,
    pub(super) changed: Vec<GroupId>,
    pub(super) done_until: BTreeMap<NodeId, HybridTimestamp>,
    pub(super) time: HybridTimestamp,
}

/// The part of a write that the ledger does not decide: the encoding, and what is stored with the
/// batch. [`BatchWrite`] describes the fields.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteDetails {
    pub waits: Option<Waits>,
    pub record_kind: RecordKind,
    pub format: Format,
    pub substitute: Format,
    pub cause: WriteCause,
    pub naive_bytes: u64,
}

impl NextBatch {
    /// The previous batch, as the snapshot and the deltas in which it is stored. If the new batch
    /// is stored as a delta, that delta is relative to the previous batch.
    pub(crate) fn stored(&self) -> &DeltaLog {
        &self.delta_log
    }

    pub(crate) fn batch(&self) -> &LeaseBatch {
        &self.batch
    }

    /// The groups whose lease changes, in ascending order. A lease that is only renewed through the
    /// batch's common expiration does not count as changed.
    pub(crate) fn changed(&self) -> &[GroupId] {
        &self.changed
    }

    pub(crate) fn into_write(self, details: WriteDetails) -> BatchWrite {
        BatchWrite {
            epoch: self.epoch,
            previous_revision: self.previous_revision,
            previous_time: self.previous_time,
            delta_log: self.delta_log,
            batch: self.batch,
            changed: self.changed,
            done_until: self.done_until,
            time: self.time,
            waits: details.waits,
            record_kind: details.record_kind,
            format: details.format,
            substitute: details.substitute,
            cause: details.cause,
            naive_bytes: details.naive_bytes,
            facts: Default::default(),
        }
    }
}
