//! What successive batches would take in the layout `delta`, although they are stored otherwise.
//!
//! Neither a delta nor the moment of a snapshot depends on the format. So a size record only needs
//! the [`DeltaPosition`] of its batch, from which its size with deltas follows for each format. A
//! cluster that really stores deltas needs not even that, as long as it keeps its format.
//!
//! The snapshot that a change of the format needs does not count. After the next restart, the later
//! snapshots can therefore be out of step by one.

use leasehold_format::codec::DecodeError;
use leasehold_format::codec::delta::DeltaLog;
use leasehold_format::codec::reader::{self, Reader};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::differing_rows;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::row::Row;
use leasehold_metastorage::store::Revision;

use crate::catalog::storage_policy::is_snapshot_due;
use crate::records::request::{BatchWrite, RecordKind};

/// How a batch would be stored in the layout `delta`. Only `delta_bytes` is reported. The other
/// fields let the next process continue the same log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DeltaPosition {
    /// The size of the delta. `None` if the batch would be a snapshot.
    pub(crate) delta_bytes: Option<u64>,
    snapshot_revision: Revision,
    /// The number of the delta since the snapshot.
    index: u64,
    /// Whether the delta only renews, so that the next such delta takes its place.
    is_renewal: bool,
}

impl DeltaPosition {
    /// The stored bytes are three varints:
    ///
    /// 1. The size of the delta, or 0 for a snapshot.
    /// 2. The revision of the snapshot.
    /// 3. Twice the number of the delta, plus 1 if it only renews.
    pub(super) fn encode(self) -> Vec<u8> {
        let mut out = Vec::new();
        for number in [
            self.delta_bytes.unwrap_or(0),
            self.snapshot_revision,
            self.index << 1 | u64::from(self.is_renewal),
        ] {
            reader::put(&mut out, number as i64);
        }
        out
    }

    /// The inverse of [`encode`](Self::encode).
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut number = |field| reader.varint(field).map(|number| number as u64);
        let delta_bytes = Some(number("bytes of the delta")?).filter(|bytes| *bytes > 0);
        let snapshot_revision = number("revision of the snapshot")?;
        let index = number("number of the delta")?;
        Ok(Self {
            delta_bytes,
            snapshot_revision,
            index: index >> 1,
            is_renewal: index & 1 == 1,
        })
    }
}

/// A snapshot and the deltas after it, which are encoded only to learn their sizes.
#[derive(Clone, Debug)]
pub struct UnstoredLog {
    log: DeltaLog,
    /// The number of leases that the deltas have changed.
    changed: usize,
    last: DeltaPosition,
}

impl UnstoredLog {
    /// Begins with a snapshot of `batch`, which is stored at `revision`.
    pub fn new(batch: &LeaseBatch, revision: Revision) -> Self {
        Self::continuing(DeltaLog::new(revision, batch.clone()))
    }

    fn continuing(log: DeltaLog) -> Self {
        let last = DeltaPosition {
            snapshot_revision: log.snapshot_revision(),
            ..DeltaPosition::default()
        };
        Self {
            log,
            changed: 0,
            last,
        }
    }

    /// The log of another process, whose last batch has this position.
    fn at(position: DeltaPosition, batch: &LeaseBatch) -> Option<Self> {
        let log = DeltaLog::new(position.snapshot_revision, batch.clone());
        let log = if position.is_renewal {
            let before = log.at_index(position.index.checked_sub(1)?);
            before.make_delta(before.batch().clone(), &[]).ok()?.0
        } else {
            log.at_index(position.index)
        };
        Some(Self::continuing(log))
    }

    /// How the last batch would be stored.
    pub const fn position(&self) -> DeltaPosition {
        self.last
    }

    /// The log after the next batch, which is stored at `revision`. The time that this takes
    /// depends on the number of changed leases, if the batch shares its other rows with the last
    /// one.
    #[must_use]
    pub fn after(&self, batch: &LeaseBatch, revision: Revision, snapshot_every: u32) -> Self {
        self.after_delta(batch, snapshot_every)
            .unwrap_or_else(|| Self::new(batch, revision))
    }

    /// `None` if a snapshot is due, or if no delta can have the changes.
    fn after_delta(&self, batch: &LeaseBatch, snapshot_every: u32) -> Option<Self> {
        let mut groups = Vec::new();
        if !batch.shares_rows_with(self.log.batch()) {
            let pairs = differing_rows(self.log.batch(), batch);
            groups.extend(pairs.filter_map(|(old, new)| old.or(new).map(Row::group)));
        }
        let index = self.log.next_index(&groups);
        let changed = self.changed + groups.len();
        if is_snapshot_due(snapshot_every, index, changed, batch.len()) {
            return None;
        }
        let (log, delta) = self
            .log
            .make_or_replace_delta(batch.clone(), &groups)
            .ok()?;
        let last = DeltaPosition {
            delta_bytes: Some(delta.len() as u64),
            snapshot_revision: log.snapshot_revision(),
            index,
            is_renewal: log.ends_with_renewal(),
        };
        Some(Self { log, changed, last })
    }
}

/// Follows the writes of a process, and finds their positions in a cluster that has stored deltas
/// in one format all along.
///
/// While the store has that very log, there is nothing to estimate. The two part at a batch of the
/// layout `full`, and at the snapshot that a change of the format needs. They join again when both
/// have a snapshot.
#[derive(Debug, Default)]
pub struct DeltaEstimator {
    last: Option<EstimatedWrite>,
}

/// The last write, which may have failed. A log is `None` if it is the one in the store.
#[derive(Debug)]
struct EstimatedWrite {
    previous_revision: Revision,
    time: HybridTimestamp,
    is_full: bool,
    before: Option<UnstoredLog>,
    after: Option<UnstoredLog>,
}

impl DeltaEstimator {
    /// Returns the position for the size record of `write`, or `None` if the batch would be stored
    /// just as it is. `previous` is the position in the size record of the previous batch.
    pub fn estimate(
        &mut self,
        write: &BatchWrite,
        previous: Option<DeltaPosition>,
        snapshot_every: u32,
    ) -> Option<DeltaPosition> {
        let is_full = write.record_kind == RecordKind::Full;
        let is_new_storage = write.facts.is_new_format
            || self
                .last
                .as_ref()
                .is_some_and(|last| last.is_full != is_full);
        let before = match self.last.take() {
            Some(last) if write.previous_time == Some(last.time) => last.after,
            Some(last) if write.previous_revision == last.previous_revision => last.before,
            _ => previous.and_then(|position| UnstoredLog::at(position, write.delta_log.batch())),
        };
        let before = before.or_else(|| {
            (is_full || write.facts.is_new_format)
                .then(|| UnstoredLog::continuing(write.delta_log.clone()))
        });
        // The revision is only known after the write, but just its number of digits matters.
        let revision = write.previous_revision + 1;
        let is_requested = write.cause.snapshot && !is_new_storage;
        let mut after = before.as_ref().map(|log| {
            if write.previous_revision == 0 || is_requested {
                UnstoredLog::new(&write.batch, revision)
            } else {
                log.after(&write.batch, revision, snapshot_every)
            }
        });
        after.take_if(|log| {
            write.record_kind == RecordKind::Snapshot && log.last.delta_bytes.is_none()
        });
        // If both logs have a delta, they differ by at most a few bytes of its header.
        let position = after
            .as_ref()
            .map(UnstoredLog::position)
            .filter(|position| {
                write.record_kind != RecordKind::Delta || position.delta_bytes.is_none()
            });
        self.last = Some(EstimatedWrite {
            previous_revision: write.previous_revision,
            time: write.time,
            is_full,
            before,
            after,
        });
        position
    }
}
