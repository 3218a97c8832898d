//! Writes the imported batches into the new store, as a driver with the layout `full` would have
//! stored them: each with its size record and a heartbeat. The commands that read a store then work
//! on an import too.
//!
//! Each batch keeps the revision that it had in Ignite. The revisions between two batches are
//! filled with heartbeats.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::codec::record::encode_record;
use leasehold_format::codec::{Decoded, naive_size};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::row::Row;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_metadata::records::facts::{BatchFacts, EndReason, TableChanges};
use leasehold_metadata::records::request::{RecordKind, WriteCause};
use leasehold_metadata::records::sizes::{SizeEstimator, UnstoredLog};
use leasehold_metadata::records::{
    BATCH_KEY, HEARTBEAT_BYTES, HEARTBEAT_KEY, SizeRecord, encode_time, size_key,
};
use leasehold_metastorage::store::{Bytes, Entry, Reason, ReasonKind, Revision, StoreError};
use leasehold_stores::sled::{HistoryWriter, SledStore};
use leasehold_text::percentile::percentile_of_counts;

use crate::summary::ImportedBatches;

/// The lease interval that is estimated from the renewals is rounded to a multiple of this time.
const INTERVAL_STEP: Duration = Duration::from_millis(100);

/// The history that is being written. It starts with the first batch.
pub(crate) struct History {
    writer: HistoryWriter,
    /// The last written revision, or 0.
    revision: Revision,
    /// The time in the last written heartbeat.
    time: HybridTimestamp,
    batches: ImportedBatches,
    /// What is unusual about the last batch.
    facts: BatchFacts,
    /// A histogram for estimating the lease interval. The key is the rounded time from the write
    /// of a renewal to its new expiration, and the value is the number of such renewals.
    intervals: BTreeMap<Duration, u64>,
    /// The partitions whose first lease is not accepted yet. Changes to their leases count as
    /// caused by a new table.
    new_groups: GroupSet,
    sizes: SizeEstimator,
    /// What the batches would take in the layout `delta`. `None` before the first batch.
    deltas: Option<UnstoredLog>,
}

impl History {
    pub(crate) fn new(store: &SledStore) -> Result<Self, StoreError> {
        Ok(Self {
            writer: store.write_history()?,
            revision: 0,
            time: HybridTimestamp::MIN,
            batches: ImportedBatches::default(),
            facts: BatchFacts::default(),
            intervals: BTreeMap::new(),
            new_groups: GroupSet::default(),
            sizes: SizeEstimator::default(),
            deltas: None,
        })
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.batches.count == 0
    }

    pub(crate) fn last_batch_revision(&self) -> Option<Revision> {
        (!self.is_empty()).then_some(self.batches.last_revision)
    }

    /// Whether the last batch has leases of distribution zones.
    pub(crate) fn has_zone_leases(&self) -> bool {
        self.batches.leases.first_zone().is_some()
    }

    /// The time of the last revision.
    pub(crate) const fn time(&self) -> HybridTimestamp {
        self.time
    }

    /// Estimates the lease interval as the time from the write of a renewal to its new expiration.
    /// This takes the median of all renewals so far, so that a few slow writes don't change the
    /// result. `None` before the first renewal.
    pub(crate) fn lease_interval(&self) -> Option<Duration> {
        let counts = self.intervals.iter().map(|(time, count)| (*time, *count));
        percentile_of_counts(counts, 50).filter(|median| !median.is_zero())
    }

    /// Stores a heartbeat for each revision up to `revision`, because our store can't skip
    /// revisions. Only the last one gets `time`, and the others repeat the previous time. Does
    /// nothing before the first batch.
    pub(crate) fn advance(
        &mut self,
        revision: Revision,
        time: HybridTimestamp,
    ) -> Result<(), StoreError> {
        while !self.is_empty() && self.revision < revision {
            self.revision += 1;
            if self.revision == revision {
                self.time = self.time.max(time);
            }
            self.writer.append(self.revision, vec![self.heartbeat()])?;
        }
        Ok(())
    }

    /// Stores a batch at `revision`, which must be later than all stored ones. If `time` is not
    /// later than the previous time, the batch gets the next possible timestamp, because the time
    /// is the key of its size record and must be unique.
    pub(crate) fn add_batch(
        &mut self,
        revision: Revision,
        time: HybridTimestamp,
        payload: &[u8],
        decoded: Decoded,
    ) -> Result<(), StoreError> {
        self.advance(revision.saturating_sub(1), self.time)?;
        self.revision = revision;
        self.time = time.max(self.time.tick());
        let Decoded { batch, format, .. } = decoded;
        let record = encode_record(format, payload);
        let record = record.map_err(|error| {
            let reason = Reason::new(ReasonKind::BadRequest, error.to_string());
            StoreError::Invalid(reason.with_source(error))
        })?;
        // The first batch has no predecessor. It is compared with itself, so its size record names
        // no cause.
        let is_first = self.is_empty();
        let previous = if is_first {
            &batch
        } else {
            &self.batches.leases
        };
        let mut tables = TableChanges::default();
        let (cause, prolonged_until) =
            find_cause(previous, &batch, &mut self.new_groups, &mut tables);
        let naive_bytes = naive_size(&batch) as u64;
        let kind = (RecordKind::Full, format);
        let bytes = record.len() as u64;
        let mut size_record =
            SizeRecord::new(self.time, cause, kind, batch.len(), bytes, naive_bytes);
        size_record.revision = revision;
        if !is_first {
            self.facts = self.facts.next(&batch, &tables, end_reason);
            size_record.set_facts(self.facts.clone());
        }
        size_record.set_formats(self.sizes.estimate(&batch, cause.changed()));
        let normalized = batch.clone().normalized();
        let snapshot_every = StorageFormat::default().snapshot_every;
        let deltas = match &self.deltas {
            Some(log) => log.after(&normalized, revision, snapshot_every),
            None => UnstoredLog::new(&normalized, revision),
        };
        size_record.set_delta_position(deltas.position());
        self.deltas = Some(deltas);
        if !is_first {
            let heartbeats = revision.saturating_sub(self.batches.last_revision + 1);
            size_record.add_bookkeeping(heartbeats * HEARTBEAT_BYTES as u64);
        }
        let size_value = size_record.encode();
        if let Some(left) =
            prolonged_until.and_then(|until| until.time().checked_duration_since(size_record.time))
        {
            let steps = (left + INTERVAL_STEP / 2).millis() / INTERVAL_STEP.millis();
            let rounded = INTERVAL_STEP.times(steps);
            *self.intervals.entry(rounded).or_default() += 1;
        }
        self.batches.add(&size_record, payload.len() as u64, batch);
        let snapshot = Entry {
            create_revision: self.batches.first_revision,
            version: self.batches.count,
            ..new_entry(revision, BATCH_KEY.into(), record.into())
        };
        let size_entry = new_entry(revision, size_key(self.time), size_value.into());
        self.writer
            .append(revision, vec![snapshot, size_entry, self.heartbeat()])
    }

    fn heartbeat(&self) -> Entry {
        let first = self.batches.first_revision;
        Entry {
            create_revision: first,
            version: self.revision - first + 1,
            ..new_entry(self.revision, HEARTBEAT_KEY.into(), encode_time(self.time))
        }
    }

    /// Makes the history readable. Returns `None` if it has no batch.
    pub(crate) fn finish(self) -> Result<Option<ImportedBatches>, StoreError> {
        self.writer.finish()?;
        Ok(Some(self.batches).filter(|batches| batches.count > 0))
    }
}

const fn new_entry(revision: Revision, key: Bytes, value: Bytes) -> Entry {
    Entry {
        key,
        value,
        create_revision: revision,
        mod_revision: revision,
        version: 1,
    }
}

/// Why an imported lease was not renewed. A dump does not say which nodes were up.
fn end_reason(row: &Row) -> EndReason {
    if row.is_prolongable() {
        EndReason::Unknown
    } else {
        EndReason::Released
    }
}

/// Why a batch was written, and the latest expiration of the leases that it prolongs. Adds the new
/// and the dropped tables to `tables`.
fn find_cause(
    old: &LeaseBatch,
    new: &LeaseBatch,
    new_groups: &mut GroupSet,
    tables: &mut TableChanges,
) -> (WriteCause, Option<HybridTimestamp>) {
    let mut cause = WriteCause::default();
    let mut prolonged_until = None;
    for pair in old.rows().differences(new.rows(), |_, _| false) {
        match pair {
            (Some(before), Some(after)) if before.start() == after.start() => {
                let until = after.expiration(new.common_expiration());
                if before.is_prolongable() && !after.is_prolongable() {
                    cause.denied += 1;
                } else if !before.is_accepted() {
                    cause.published += u32::from(after.is_accepted());
                } else if until > before.expiration(old.common_expiration()) {
                    prolonged_until = prolonged_until.max(Some(until));
                }
            }
            (_, Some(_)) => cause.granted += 1,
            (_, None) => cause.removed += 1,
        }
        // A dump does not say when tables were created or dropped. So we assume that a partition
        // that appears belongs to a new table, and one that disappears to a dropped table.
        let is_for_tables = match pair {
            (None, Some(after)) if !after.is_accepted() => new_groups.insert(after.group()),
            (Some(before), None) => {
                new_groups.remove(&before.group());
                true
            }
            (Some(before), Some(after)) if after.is_accepted() => {
                new_groups.remove(&before.group())
            }
            (Some(before), Some(after)) => {
                before.start() != after.start() && new_groups.contains(&after.group())
            }
            (None, _) => true,
        };
        if is_for_tables {
            cause.for_tables += 1;
            match pair {
                (_, Some(after)) => tables.created.insert(after.group().into()),
                (Some(before), None) => tables.dropped.insert(before.group().into()),
                (None, None) => false,
            };
        }
    }
    cause.renewal = prolonged_until.is_some();
    (cause, prolonged_until)
}
