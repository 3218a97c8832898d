//! The checker's own list of all stored batches. When a batch is added, this module checks its size
//! record, and whether the driver was right to store it as a snapshot or as a delta. `history.rs`
//! and `size_queries.rs` later compare the store with the list.
//!
//! Nothing here uses the code that computes a size record, so that a mistake in that code is found.
//! Instead, the checker counts the bytes that the store's watch delivers, finds the changes by
//! comparing two batches, and gets the naive size by really encoding the batch.

use leasehold_driver::messages::DriverEvent;
use leasehold_format::codec::record::decode_record;
use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::settings::Layout;
use leasehold_metadata::records::request::BatchWrite;
use leasehold_metadata::records::{
    BATCH_KEY, DELTA_PREFIX, HEARTBEAT_BYTES, SIZE_PREFIX, SizeRecord, is_batch_key,
};
use leasehold_metastorage::store::{Bytes, Entry, Metastorage, Range, Revision, WatchEvent};

use crate::check::stored::is_exhaustive;
use crate::check::violation::{CheckCounts, CheckFailure, CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;

/// A stored batch in the checker's list. Most fields are copied from its [`SizeRecord`], and have
/// the same meaning as there.
#[derive(Clone, Debug)]
pub(crate) struct LoggedBatch {
    pub revision: Revision,
    /// When the batch was stored, on the simulator's own clock.
    pub stored_at: ClusterTime,
    /// The time of the batch, on the clock of its writer.
    pub time: ClusterTime,
    pub leases: u64,
    pub changed: u64,
    pub changed_for_tables: u64,
    pub is_renewal: bool,
    pub is_snapshot: bool,
    /// The format and the size of the batch if it was stored whole. `None` for a delta.
    pub whole: Option<WholeBatch>,
    pub record_bytes: u64,
    pub stored_bytes: u64,
    /// The keys and values of the batch itself, of its size record and of its heartbeat.
    pub own_bytes: u64,
    pub naive_bytes: u64,
    /// The revision at which a fault has deleted or damaged this batch's size record. `None` if
    /// the size record is intact.
    pub lost_at: Option<Revision>,
    size_record_key: Bytes,
    /// The total number of changes to leases in all deltas since the last snapshot, up to and
    /// including this one. 0 if this batch was stored whole.
    edits_since_snapshot: usize,
}

/// A batch that is not stored as a delta.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WholeBatch {
    pub format: Format,
    /// The size of the encoded leases, without the header of the stored value.
    pub bytes: u64,
}

/// Checks the invariants `exact-sizes` and `snapshots-when-due` at each batch.
#[derive(Debug, Default)]
pub(crate) struct BatchLog {
    /// All batches that the store has had and has not lost in a crash or a restore, ordered by
    /// revision. Compacted batches stay in the list.
    batches: Vec<LoggedBatch>,
    /// The request to store a batch, kept from its arrival at the store until the store's watch
    /// delivers the result.
    pending: Option<PendingWrite>,
    /// The bytes of the keys and values, such as heartbeats, that were stored since the last
    /// batch. The size record of a driver's next batch must include them.
    unrecorded_bytes: u64,
    /// Whether the last batch was stored before the checker began to count bytes. The next size
    /// record may then include more bytes than the checker has seen.
    has_missed_writes: bool,
    /// A cache of the last batch that was encoded in the naive format, and its size in bytes. A
    /// batch that only renews these leases has the same size.
    last_encoded: Option<(LeaseBatch, u64)>,
    /// The number of batches so far whose size in the `naive` format could not be taken from
    /// `last_encoded`. In a large cluster, the checker encodes only every n-th of these batches,
    /// and uses this counter to pick them.
    batches_with_changes: u64,
    /// The partitions that have ever had a lease.
    known_groups: GroupSet,
    /// A lower bound for the driver's own count of the lease changes that it has stored in deltas.
    /// The driver must store a snapshot when its count exceeds the number of leases. It restarts
    /// the count at each snapshot, and whenever it reads the leases from the store.
    counted_edits: usize,
    /// How many snapshots the checker will still accept although none is due. This grows by one
    /// whenever a driver sees that a fault has deleted keys, because the driver then stores its
    /// next batch as a snapshot.
    snapshot_requests: u64,
    /// Whether a fault has ever deleted or damaged a value.
    has_lost_values: bool,
    /// Whether the store has ever crashed or been restored.
    was_truncated: bool,
    /// Whether the store has ever refused a batch as too large. A driver then departs from the
    /// configured format and layout, so the choice between snapshot and delta is not checked.
    has_refused_large_batch: bool,
}

#[derive(Debug)]
struct PendingWrite {
    write: BatchWrite,
    /// `false` if the fault `concurrent-write` stores the batch.
    is_of_driver: bool,
}

/// The differences between two successive batches.
#[derive(Debug, Default)]
struct Differences {
    changed: u64,
    /// The number of partitions that get their very first lease in the newer batch.
    first_grants: u64,
    /// The number of accepted leases that the newer batch denies or replaces. A size record must
    /// not include these in its `changed_for_tables`, which counts only the changes that result
    /// from creating or dropping a table.
    holder_changes: u64,
    has_grant: bool,
    has_publish: bool,
    has_deny: bool,
    has_remove: bool,
    has_prolongation: bool,
}

impl BatchLog {
    pub(crate) fn batches(&self) -> &[LoggedBatch] {
        &self.batches
    }

    /// Adds the first batch to the list, if the scenario starts with the leases of an existing
    /// cluster. That batch was stored before the checker existed.
    pub(crate) fn add_initial(
        &mut self,
        cluster: &Cluster,
        store: &dyn Metastorage,
    ) -> CheckResult {
        let size_entries = store.range(&Range::prefix(SIZE_PREFIX))?;
        if let Some(entry) = size_entries.first()
            && let Some(record) = store.get(BATCH_KEY, None)?
        {
            let size_record =
                SizeRecord::from_entry(entry).map_err(|error| unreadable(entry, error))?;
            let batch = LoggedBatch::new(cluster.now(), &record, entry, &size_record)?;
            self.batches.push(batch);
            self.known_groups.extend(cluster.catalog().groups());
            self.has_missed_writes = true;
        }
        Ok(())
    }

    /// Remembers a request to store a batch, so that `on_revision` can compare it with what the
    /// store's watch delivers.
    pub(crate) fn on_write(&mut self, write: &BatchWrite, is_of_driver: bool) {
        self.pending = Some(PendingWrite {
            write: write.clone(),
            is_of_driver,
        });
    }

    pub(crate) fn on_driver_event(&mut self, event: &DriverEvent) {
        match event {
            DriverEvent::Active { .. } | DriverEvent::WriteConflict => self.counted_edits = 0,
            DriverEvent::BatchTooLarge(_) => self.has_refused_large_batch = true,
            DriverEvent::BatchStored { cause, .. } if cause.snapshot => {
                self.snapshot_requests = self.snapshot_requests.saturating_sub(1);
            }
            _ => {}
        }
    }

    /// Records that a driver has noticed deleted keys in the store. If a fault has ever deleted or
    /// damaged keys, the checker then accepts one snapshot that is not due, with which the driver
    /// repairs the stored leases.
    pub(crate) fn on_deletion_seen(&mut self) {
        if self.has_lost_values {
            self.snapshot_requests += 1;
        }
    }

    /// Records that a fault has deleted or damaged `keys` at `revision`, and marks the batches
    /// whose size records are among them. The keys must be sorted.
    pub(crate) fn on_values_lost(&mut self, revision: Revision, keys: &[Bytes]) {
        self.has_lost_values = true;
        for batch in &mut self.batches {
            if keys.binary_search(&batch.size_record_key).is_ok() {
                batch.lost_at.get_or_insert(revision);
            }
        }
    }

    /// Records that the store has lost all revisions after `kept`.
    pub(crate) fn truncate(&mut self, kept: Revision) {
        self.was_truncated = true;
        self.batches.retain(|batch| batch.revision <= kept);
        for batch in &mut self.batches {
            batch.lost_at.take_if(|revision| *revision > kept);
        }
        self.unrecorded_bytes = 0;
        self.counted_edits = 0;
    }

    /// Counts the bytes that were stored at a revision. If the revision contains a batch, this also
    /// checks the batch's size record and the choice between snapshot and delta, and adds the batch
    /// to `batches`. Returns the write and the size record of such a batch.
    pub(crate) fn on_revision(
        &mut self,
        cluster: &Cluster,
        event: &WatchEvent,
        counts: &CheckCounts,
    ) -> Result<Option<(BatchWrite, SizeRecord)>, CheckFailure> {
        let puts = || event.changes.iter().flat_map(|change| &change.entry);
        let bytes: u64 = puts().map(|entry| entry_bytes(entry) as u64).sum();
        self.unrecorded_bytes += bytes;
        let Some(PendingWrite {
            write,
            is_of_driver,
        }) = self.pending.take()
        else {
            return Ok(None);
        };
        let revision = event.revision;
        let record = puts().find(|entry| is_batch_key(&entry.key));
        let entry = puts().find(|entry| entry.key.starts_with(SIZE_PREFIX));
        let (Some(record), Some(entry), Some(Ok(size_record))) =
            (record, entry, entry.map(SizeRecord::from_entry))
        else {
            let first = format!("a batch was stored at revision {revision}");
            let second = "it has no readable size record";
            return check_failed(Invariant::ExactSizes, None, first, second).map(|()| None);
        };
        counts.count(Invariant::ExactSizes);
        let mut batch = LoggedBatch::new(cluster.now(), record, entry, &size_record)?;
        // In a driver's size record, `stored_bytes` includes everything that was stored since the
        // previous batch, such as heartbeats. If the fault `concurrent-write` stores a batch, its
        // size record has only the bytes of that one transaction. See the test
        // `driver_adopts_the_batch_of_another_writer`.
        let stored_bytes = if !is_of_driver {
            bytes
        } else if std::mem::take(&mut self.has_missed_writes) {
            size_record.stored_bytes.max(self.unrecorded_bytes)
        } else {
            self.unrecorded_bytes
        };
        self.unrecorded_bytes = self.unrecorded_bytes.saturating_sub(stored_bytes);
        let naive_bytes = self
            .naive_bytes(&write.batch)
            .unwrap_or(size_record.naive_bytes);
        let format = batch.whole.map_or("delta", |whole| whole.format.name());
        let check = |field, actual: u64, recorded| compare(revision, field, actual, recorded);
        check("time", write.time.physical(), size_record.time.millis())?;
        check("leases", write.batch.len() as u64, size_record.leases)?;
        compare(revision, "format", format, &size_record.format)?;
        let record_bytes = record.value.len() as u64;
        check("record_bytes", record_bytes, size_record.record_bytes)?;
        check("stored_bytes", stored_bytes, size_record.stored_bytes)?;
        check("naive_bytes", naive_bytes, size_record.naive_bytes)?;
        let last = self.batches.last();
        let edits = last.map_or(0, |last| last.edits_since_snapshot) + write.changed.len();
        if batch.whole.is_none() {
            batch.edits_since_snapshot = edits;
        }
        if is_of_driver {
            self.check_causes(&write, &size_record)?;
        } else {
            self.counted_edits = 0;
        }
        // The format and the choice between snapshot and delta are not checked once the store has
        // refused a batch as too large. To make its batches fit, the driver is then allowed to use
        // another format, or to store deltas although a snapshot is due. See the test
        // `batches_that_fit_only_as_columnar_are_stored_so`.
        if is_of_driver && !self.has_refused_large_batch {
            counts.count(Invariant::SnapshotsWhenDue);
            match batch.whole {
                Some(whole) => {
                    self.check_whole(cluster, &write, &size_record, whole.format, edits)?;
                }
                None => self.check_delta(cluster, &write, record)?,
            }
        }
        self.batches.push(batch);
        Ok(Some((write, size_record)))
    }

    /// Forgets the pending write, because the store has refused it.
    pub(crate) fn on_refused(&mut self) {
        self.pending = None;
    }

    /// The size of a batch in the naive format, found by encoding it. `None` if it has leases of
    /// distribution zones, which that format can't store. Also `None` for most batches of a large
    /// cluster, because encoding them all would be too slow.
    fn naive_bytes(&mut self, batch: &LeaseBatch) -> Option<u64> {
        if let Some((last_encoded, bytes)) = &self.last_encoded
            && last_encoded.shares_rows_with(batch)
        {
            return Some(*bytes);
        }
        self.batches_with_changes += 1;
        if !is_exhaustive(self.batches_with_changes, batch.len()) {
            return None;
        }
        let bytes = codec::encode(Format::Naive, batch).ok()?.len() as u64;
        self.last_encoded = Some((batch.clone(), bytes));
        Some(bytes)
    }

    /// Checks that a size record names the right causes for its write, such as a renewal or a
    /// grant, and has the right numbers of changed leases.
    fn check_causes(&mut self, write: &BatchWrite, size_record: &SizeRecord) -> CheckResult {
        let found = self.differences(write);
        let revision = size_record.revision;
        compare(revision, "changed", found.changed, size_record.changed)?;
        // `changed_for_tables` counts the lease changes that result from creating or dropping a
        // table. The checker knows only bounds for it, because a new driver can't tell whether an
        // offer that it finds is a partition's first. The lower bound is the number of partitions
        // that get their very first lease. After lost writes it is 0, because drivers then don't
        // know which partitions have had a lease. See the scenario `lost-leases`.
        let at_least = if self.has_lost_values || self.was_truncated {
            0
        } else {
            found.first_grants
        };
        let recorded = size_record.changed_for_tables;
        let for_tables = recorded.clamp(at_least, found.changed - found.holder_changes);
        compare(revision, "changed_for_tables", for_tables, recorded)?;
        for (cause, applies) in [
            ("renewal", found.has_prolongation),
            ("grant", found.has_grant),
            ("publish", found.has_publish),
            ("deny", found.has_deny),
            ("remove", found.has_remove),
        ] {
            compare(revision, cause, applies, size_record.cause.contains(cause))?;
        }
        Ok(())
    }

    fn differences(&mut self, write: &BatchWrite) -> Differences {
        let before = write.delta_log.batch();
        let after = &write.batch;
        let mut found = Differences::default();
        for &group in &write.changed {
            let old = before.get(group);
            let Some(new) = after.get(group) else {
                found.has_remove = true;
                found.changed += 1;
                continue;
            };
            let kept = old.filter(|old| old.start() == new.start());
            let is_granted = kept.is_none();
            let is_published = new.is_accepted() && kept.is_none_or(|old| !old.is_accepted());
            let is_denied = !new.is_prolongable()
                && kept.is_none_or(|old| {
                    old.is_prolongable()
                        || before.lease(old).proposed_candidate
                            != after.lease(new).proposed_candidate
                });
            if !(is_granted || is_published || is_denied) {
                continue;
            }
            found.changed += 1;
            found.has_grant |= is_granted;
            found.has_publish |= is_published;
            found.has_deny |= is_denied;
            if old.is_some_and(|old| old.is_accepted()) {
                found.holder_changes += 1;
            } else if !self.known_groups.contains(&group) {
                found.first_grants += 1;
                self.known_groups.insert(group);
            }
        }
        let mut accepted = before.rows().iter().filter(|old| old.is_accepted());
        found.has_prolongation = accepted.any(|old| {
            after.get(old.group()).is_some_and(|new| {
                new.start() == old.start()
                    && new.expiration(after.common_expiration())
                        > old.expiration(before.common_expiration())
            })
        });
        found
    }

    /// Checks that the driver was right to store a delta, which it is if no snapshot was due. Also,
    /// if this delta and the previous one both contain nothing but a renewal, this one must
    /// overwrite the previous one instead of adding a key.
    fn check_delta(
        &mut self,
        cluster: &Cluster,
        write: &BatchWrite,
        record: &Entry,
    ) -> CheckResult {
        let settings = &cluster.scenario().store;
        let digits = String::from_utf8_lossy(&record.key[DELTA_PREFIX.len()..]);
        let number = u32::from_str_radix(&digits, 16).map_err(|error| unreadable(record, error))?;
        self.counted_edits += write.changed.len();
        let follows_renewal = matches!(&self.batches[..], [.., before, last]
            if last.whole.is_none() && last.edits_since_snapshot == before.edits_since_snapshot);
        let reason = if settings.layout == Layout::Full {
            "the layout is full".to_owned()
        } else if number >= settings.snapshot_every {
            format!("snapshot-every is {}", settings.snapshot_every)
        } else if write.cause.snapshot {
            "a snapshot was requested".to_owned()
        } else if self.counted_edits > write.batch.len() {
            format!(
                "the deltas have changed {} of {} leases",
                self.counted_edits,
                write.batch.len()
            )
        } else if follows_renewal
            && write.changed.is_empty()
            && record.version == 1
            && !self.has_lost_values
        {
            "a renewal must replace the renewal before it".to_owned()
        } else {
            return Ok(());
        };
        let stored = format!("revision {} adds delta {number}", record.mod_revision);
        check_failed(Invariant::SnapshotsWhenDue, None, reason, stored)
    }

    /// Checks that a batch which was stored whole has the configured format, and that there was a
    /// reason not to store a delta. `edits` is the number of changes to leases since the last
    /// snapshot, including those of this batch.
    fn check_whole(
        &mut self,
        cluster: &Cluster,
        write: &BatchWrite,
        size_record: &SizeRecord,
        format: Format,
        edits: usize,
    ) -> CheckResult {
        let settings = &cluster.scenario().store;
        self.counted_edits = 0;
        compare(
            size_record.revision,
            "is_snapshot",
            settings.layout == Layout::Delta,
            size_record.is_snapshot,
        )?;
        let is_chosen = |format: Format| {
            format == settings.format || (settings.format == Format::Compact && format.is_compact())
        };
        let previous = self.batches.iter().rev().find_map(|batch| batch.whole);
        let deltas = write.delta_log.delta_index();
        let is_due = settings.layout == Layout::Full
            || write.previous_revision == 0
            || previous.is_none_or(|previous| !is_chosen(previous.format))
            || deltas + 1 >= settings.snapshot_every.into()
            || edits > write.batch.len()
            || (write.cause.snapshot && self.snapshot_requests > 0);
        let reason = if !is_chosen(format)
            && codec::encode(settings.format, &write.batch.clone().normalized()).is_ok()
        {
            format!("the format is {}", settings.format)
        } else if !is_due {
            format!(
                "only {deltas} deltas are stored, and {edits} of {} leases have changed since the last snapshot",
                write.batch.len()
            )
        } else {
            return Ok(());
        };
        let stored = format!(
            "revision {} has a whole batch in {format}",
            size_record.revision
        );
        check_failed(Invariant::SnapshotsWhenDue, None, reason, stored)
    }
}

impl LoggedBatch {
    /// Copies the figures from a size record without checking them. `record` is the store's entry
    /// with the snapshot or the delta.
    fn new(
        now: ClusterTime,
        record: &Entry,
        size_entry: &Entry,
        size_record: &SizeRecord,
    ) -> Result<Self, CheckFailure> {
        let whole = if *record.key == *BATCH_KEY {
            Some(decode_record(&record.value).map_err(|error| unreadable(record, error))?)
        } else {
            None
        };
        Ok(Self {
            revision: record.mod_revision,
            stored_at: now,
            time: size_record.time,
            leases: size_record.leases,
            changed: size_record.changed,
            changed_for_tables: size_record.changed_for_tables,
            is_renewal: size_record.cause.contains("renewal"),
            is_snapshot: size_record.is_snapshot,
            whole: whole.map(|record| WholeBatch {
                format: record.format,
                bytes: record.payload.len() as u64,
            }),
            record_bytes: size_record.record_bytes,
            stored_bytes: size_record.stored_bytes,
            own_bytes: (entry_bytes(record) + entry_bytes(size_entry) + HEARTBEAT_BYTES) as u64,
            naive_bytes: size_record.naive_bytes,
            lost_at: None,
            size_record_key: size_entry.key.clone(),
            edits_since_snapshot: 0,
        })
    }
}

fn entry_bytes(entry: &Entry) -> usize {
    entry.key.len() + entry.value.len()
}

/// The failure to report if an entry that has just been stored can't be decoded.
fn unreadable(entry: &Entry, error: impl std::error::Error) -> CheckFailure {
    CheckFailure {
        invariant: Invariant::ExactSizes,
        group: None,
        first: format!(
            "{} was stored at revision {}",
            entry.key.escape_ascii(),
            entry.mod_revision
        ),
        second: format!("it can't be read: {error}"),
    }
}

/// Checks that the value which a size record has `recorded` in a field is the `actual` one.
pub(super) fn compare<T: PartialEq + std::fmt::Display>(
    revision: Revision,
    field: &str,
    actual: T,
    recorded: T,
) -> CheckResult {
    if actual == recorded {
        return Ok(());
    }
    let first = format!("the batch of revision {revision} has {field} = {actual}");
    let second = format!("its size record says {recorded}");
    check_failed(Invariant::ExactSizes, None, first, second)
}
