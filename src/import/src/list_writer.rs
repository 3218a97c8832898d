//! [`ListWriter`] stores the batches of a list with the keys and values that a driver would write.

use std::collections::BTreeMap;

use leasehold_format::codec::naive_size;
use leasehold_format::codec::record::header_size;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::Lease;
use leasehold_metadata::catalog::storage_policy::{StorageFormat, is_snapshot_due};
use leasehold_metadata::records;
use leasehold_metadata::records::facts::{EndReason, TableChanges};
use leasehold_metadata::records::request::{BatchWrite, RecordKind, WriteCause};
use leasehold_metadata::records::sizes::{SizeEstimator, UnstoredLog};
use leasehold_metastorage::store::{Metastorage, Transaction};
use leasehold_stores::sled::SledStore;

use crate::error::{ImportError, input_error};
use crate::summary::ImportedBatches;
use crate::writer::MAX_BATCH_BYTES;

/// The store is synced after this many batches, because it keeps them in memory until then.
const BATCHES_PER_SYNC: u64 = 512;

pub(crate) struct ListWriter<'a> {
    /// The name of the current input, for errors.
    pub name: String,
    store: &'a SledStore,
    snapshot_every: u32,
    /// The last write, with the state of the store after it. It is changed into the next one.
    write: BatchWrite,
    changed_since_snapshot: usize,
    sizes: SizeEstimator,
    pub batches: ImportedBatches,
}

impl<'a> ListWriter<'a> {
    /// Stores the first batch into an empty store.
    pub(crate) fn new(
        name: String,
        store: &'a SledStore,
        storage: StorageFormat,
        batch: LeaseBatch,
        time: HybridTimestamp,
    ) -> Result<Self, ImportError> {
        let mut write = BatchWrite::first(batch, storage, time);
        if storage.snapshot_every > 1 {
            write.record_kind = RecordKind::Snapshot;
        }
        let mut writer = Self {
            name,
            store,
            snapshot_every: storage.snapshot_every,
            write,
            changed_since_snapshot: 0,
            sizes: SizeEstimator::default(),
            batches: ImportedBatches::default(),
        };
        writer.store_batch()?;
        Ok(writer)
    }

    /// The stored leases.
    pub(crate) fn leases(&self) -> &LeaseBatch {
        self.write.delta_log.batch()
    }

    /// Stores the next batch, in which the leases have the `changes` and end at `expiration`.
    pub(crate) fn append(
        &mut self,
        time: HybridTimestamp,
        expiration: HybridTimestamp,
        changes: &BTreeMap<GroupId, Option<Lease>>,
        tables: &TableChanges,
    ) -> Result<(), ImportError> {
        let write = &mut self.write;
        write.time = time;
        write.batch = write.delta_log.batch().clone();
        write.cause = WriteCause {
            renewal: expiration > write.batch.common_expiration(),
            ..WriteCause::default()
        };
        for (group, lease) in changes {
            match lease {
                Some(_) => write.cause.handed_over += 1,
                None => write.cause.removed += 1,
            }
            let table = (*group).into();
            if tables.created.contains(&table) || tables.dropped.contains(&table) {
                write.cause.for_tables += 1;
            }
        }
        write.batch.set_common_expiration(expiration);
        write.batch.edit(changes.iter());
        write.changed = changes.keys().copied().collect();
        if !changes.is_empty() {
            write.naive_bytes = naive_size(&write.batch) as u64;
        }
        let facts = &write.facts;
        write.facts = facts.next(&write.batch, tables, |_| EndReason::Unknown);

        let index = write.delta_log.next_index(&write.changed);
        let changed = self.changed_since_snapshot + changes.len();
        if is_snapshot_due(self.snapshot_every, index, changed, write.batch.len()) {
            write.record_kind = RecordKind::Snapshot;
            self.changed_since_snapshot = 0;
        } else {
            write.record_kind = RecordKind::Delta;
            self.changed_since_snapshot = changed;
        }
        self.store_batch()
    }

    fn store_batch(&mut self) -> Result<(), ImportError> {
        let write = &mut self.write;
        let failed = |why: String| input_error(self.name.clone(), why);
        let mut encoded = records::encode(write).map_err(|error| failed(error.to_string()))?;
        if encoded.bytes() > MAX_BATCH_BYTES {
            let limit = MAX_BATCH_BYTES >> 20;
            return Err(failed(format!(
                "the batch would have more than {limit} MiB: import fewer tables"
            )));
        }
        let size_record = &mut encoded.size_record;
        size_record.set_formats(self.sizes.estimate(&write.batch, write.cause.changed()));
        if write.record_kind == RecordKind::Full {
            size_record.set_delta_position(UnstoredLog::new(&write.batch, 1).position());
        }
        let outcome = self.store.invoke(Transaction {
            success: records::write_operations(write, &encoded),
            ..Transaction::default()
        })?;
        let header = match write.record_kind {
            RecordKind::Delta => 0,
            RecordKind::Full | RecordKind::Snapshot => header_size(write.format),
        };
        let bytes = encoded.bytes() - header as u64;
        let mut size_record = encoded.size_record.clone();
        size_record.revision = outcome.revision;
        write.delta_log = encoded.delta_log(outcome.revision);
        let leases = write.delta_log.batch().clone();
        self.batches.add(&size_record, bytes, leases);
        if self.batches.count.is_multiple_of(BATCHES_PER_SYNC) {
            self.store.sync()?;
        }
        Ok(())
    }
}
