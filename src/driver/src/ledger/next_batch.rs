//! [`NextBatch`]: the part of a write that the ledger decides.

use std::collections::BTreeMap;

use leasehold_format::codec::Format;
use leasehold_format::codec::delta::DeltaLog;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeId};
use leasehold_metadata::catalog::timings::Waits;
use leasehold_metadata::records::request::{BatchWrite, Epoch, RecordKind, WriteCause};
use leasehold_metastorage::store::Revision;

/// A batch that the ledger has allowed, with the conditions of its commit. It can be sent to the
/// store only after [`into_write`](Self::into_write). [`BatchWrite`] describes the fields.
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
    /// The stored leases that this batch continues.
    pub(crate) fn stored(&self) -> &DeltaLog {
        &self.delta_log
    }

    pub(crate) fn batch(&self) -> &LeaseBatch {
        &self.batch
    }

    /// The groups whose lease changes in more than the common expiration, ascending.
    pub(crate) fn changed(&self) -> &[GroupId] {
        &self.changed
    }

    /// Returns the complete write.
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
        }
    }
}
