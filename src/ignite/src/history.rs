//! Stores imported batches as a driver with the layout `full` would have stored them.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::codec::record::encode_record;
use leasehold_format::codec::{Decoded, naive_size};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::records::request::{RecordKind, WriteCause};
use leasehold_metadata::records::sizes::SizeEstimator;
use leasehold_metadata::records::{
    BATCH_KEY, HEARTBEAT_BYTES, HEARTBEAT_KEY, SizeRecord, encode_time, size_key,
};
use leasehold_metastorage::store::{Bytes, Entry, Reason, ReasonKind, Revision, StoreError};
use leasehold_stores::sled::{HistoryWriter, SledStore};

/// The estimated lease interval is a multiple of this.
const INTERVAL_STEP: Duration = Duration::from_millis(100);

/// The history that is being written. It starts with the first batch.
pub(crate) struct History {
    writer: HistoryWriter,
    /// The last written revision, or 0.
    revision: Revision,
    /// The last heartbeat.
    time: HybridTimestamp,
    batches: Option<ImportedBatches>,
    /// Groups whose first lease is not accepted yet.
    new_groups: GroupSet,
    sizes: SizeEstimator,
}

/// What is known of at least one stored batch.
pub(crate) struct ImportedBatches {
    pub count: u64,
    /// Size of all batches without their record headers.
    pub bytes: u64,
    pub first: SizeRecord,
    pub last: SizeRecord,
    /// The leases of the last batch.
    pub leases: LeaseBatch,
    /// Number of renewals by the rounded time from the write to the new expiration.
    intervals: BTreeMap<Duration, u64>,
}

impl History {
    pub(crate) fn new(store: &SledStore) -> Result<Self, StoreError> {
        Ok(Self {
            writer: store.write_history()?,
            revision: 0,
            time: HybridTimestamp::MIN,
            batches: None,
            new_groups: GroupSet::default(),
            sizes: SizeEstimator::default(),
        })
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.batches.is_none()
    }

    /// The time of the last revision.
    pub(crate) const fn time(&self) -> HybridTimestamp {
        self.time
    }

    /// The lease interval that the renewals so far show.
    pub(crate) fn lease_interval(&self) -> Option<Duration> {
        self.batches.as_ref()?.lease_interval()
    }

    /// Stores a heartbeat for each revision up to this one, because a store has no gaps. Revisions
    /// in between get the previous time.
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

    /// Stores a batch at a later revision. If its time is not later too, it gets the next possible
    /// one: the time is the key of its size record.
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
        // The cause of the first batch is unknown.
        let previous = self
            .batches
            .as_ref()
            .map_or(&batch, |batches| &batches.leases);
        let (cause, prolonged_until) = find_cause(previous, &batch, &mut self.new_groups);
        let naive_bytes = naive_size(&batch) as u64;
        let kind = (RecordKind::Full, format);
        let bytes = record.len() as u64;
        let mut row = SizeRecord::new(self.time, cause, kind, batch.len(), bytes, naive_bytes);
        row.revision = revision;
        row.set_formats(self.sizes.estimate(&batch, cause.changed()));
        if let Some(batches) = &self.batches {
            let heartbeats = revision.saturating_sub(batches.last.revision + 1);
            row.add_bookkeeping(heartbeats * HEARTBEAT_BYTES as u64);
        }
        let row_value = row.encode();
        let batches = self.batches.get_or_insert_with(|| ImportedBatches {
            count: 0,
            bytes: 0,
            first: row.clone(),
            last: row.clone(),
            leases: LeaseBatch::default(),
            intervals: BTreeMap::new(),
        });
        if let Some(left) =
            prolonged_until.and_then(|until| until.time().checked_duration_since(row.time))
        {
            let steps = (left + INTERVAL_STEP / 2).millis() / INTERVAL_STEP.millis();
            let rounded = INTERVAL_STEP.times(steps);
            *batches.intervals.entry(rounded).or_default() += 1;
        }
        batches.count += 1;
        batches.bytes += payload.len() as u64;
        batches.last = row;
        batches.leases = batch;
        let snapshot = Entry {
            create_revision: batches.first.revision,
            version: batches.count,
            ..new_entry(revision, BATCH_KEY.into(), record.into())
        };
        let size_record = new_entry(revision, size_key(self.time), row_value.into());
        self.writer
            .append(revision, vec![snapshot, size_record, self.heartbeat()])
    }

    fn heartbeat(&self) -> Entry {
        let first = self
            .batches
            .as_ref()
            .map_or(0, |batches| batches.first.revision);
        Entry {
            create_revision: first,
            version: self.revision - first + 1,
            ..new_entry(self.revision, HEARTBEAT_KEY.into(), encode_time(self.time))
        }
    }

    /// Makes the history readable. Returns `None` if it has no batch.
    pub(crate) fn finish(self) -> Result<Option<ImportedBatches>, StoreError> {
        self.writer.finish().map(|()| self.batches)
    }
}

impl ImportedBatches {
    /// The median of all renewals, so that some slow writes don't change it.
    pub(crate) fn lease_interval(&self) -> Option<Duration> {
        let half = self.intervals.values().sum::<u64>() / 2;
        let mut seen = 0;
        let (median, _) = self.intervals.iter().find(|(_, renewals)| {
            seen += **renewals;
            seen > half
        })?;
        (!median.is_zero()).then_some(*median)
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

/// Why a batch was written, and the latest expiration of the leases that it prolongs.
fn find_cause(
    old: &LeaseBatch,
    new: &LeaseBatch,
    new_groups: &mut GroupSet,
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
        // A dump has no tables: a group that appears or disappears counts as that of a new or
        // dropped one.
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
        }
    }
    cause.renewal = prolonged_until.is_some();
    (cause, prolonged_until)
}
