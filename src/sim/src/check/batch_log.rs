//! [`BatchLog`]: the checker's own list of the stored batches, and the check of each size record
//! and each snapshot.
//!
//! Bytes are counted in the store's watch, changes by comparing two batches, and the naive size by
//! encoding the batch. So nothing here uses the code that computes a size record.

use leasehold_driver::messages::DriverEvent;
use leasehold_format::codec::record::decode_record;
use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::settings::Layout;
use leasehold_metadata::records::request::BatchWrite;
use leasehold_metadata::records::{BATCH_KEY, DELTA_PREFIX, SIZE_PREFIX, SizeRecord, is_batch_key};
use leasehold_metastorage::store::{Bytes, Entry, Metastorage, Range, Revision, WatchEvent};

use crate::check::stored::is_exhaustive;
use crate::check::violation::{CheckCounts, CheckFailure, CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;

/// What a size record must say about its batch.
#[derive(Clone, Debug)]
pub(crate) struct LoggedBatch {
    pub revision: Revision,
    /// True time of the write.
    pub stored_at: ClusterTime,
    /// The writer's clock.
    pub time: ClusterTime,
    pub leases: u64,
    pub changed: u64,
    pub changed_for_tables: u64,
    pub is_renewal: bool,
    pub is_snapshot: bool,
    /// `None` for a delta.
    pub whole: Option<WholeBatch>,
    pub record_bytes: u64,
    pub stored_bytes: u64,
    pub naive_bytes: u64,
    /// The revision at which a fault has deleted or damaged the size record.
    pub lost_at: Option<Revision>,
    row_key: Bytes,
    /// Number of leases that this delta and those before it have edited. 0 for a whole batch.
    edits_since_snapshot: usize,
}

/// A batch that is not stored as a delta.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WholeBatch {
    pub format: Format,
    /// Size without the header of the record.
    pub bytes: u64,
}

/// Checks the invariants `exact-sizes` and `snapshots-when-due` at each batch.
#[derive(Debug, Default)]
pub(crate) struct BatchLog {
    /// In the order of their revisions.
    batches: Vec<LoggedBatch>,
    /// The write that the next revision with a batch belongs to.
    pending: Option<PendingWrite>,
    /// Bytes of keys and values that no size record includes yet.
    unrecorded_bytes: u64,
    /// Whether the next size record may include more bytes, because the watch has begun after the
    /// previous one.
    has_missed_writes: bool,
    /// The last batch with new rows, and its naive size. That size does not depend on the
    /// expiration.
    encoded: Option<(LeaseBatch, u64)>,
    /// Number of batches that had new rows.
    edited_batches: u64,
    /// The groups that have ever had a lease.
    known_groups: GroupSet,
    /// The edits that the active driver must have counted. It counts anew when it reads the
    /// leases.
    counted_edits: usize,
    /// Number of snapshots that drivers may still request, because they have seen keys deleted.
    snapshot_requests: u64,
    has_lost_values: bool,
    was_truncated: bool,
    /// Whether the store has refused a batch for its size. A driver then chooses other forms than
    /// those of the settings.
    has_fallback: bool,
}

#[derive(Debug)]
struct PendingWrite {
    write: BatchWrite,
    is_of_driver: bool,
}

/// The differences between two successive batches.
#[derive(Debug, Default)]
struct Differences {
    changed: u64,
    /// The changes that give a group its first lease.
    first_grants: u64,
    /// The changes that deny or replace an accepted lease.
    of_holders: u64,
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

    /// Takes the batch of the scenario's initial state, which was stored before the checker
    /// existed.
    pub(crate) fn add_initial(
        &mut self,
        cluster: &Cluster,
        store: &dyn Metastorage,
    ) -> CheckResult {
        let rows = store.range(&Range::prefix(SIZE_PREFIX))?;
        if let Some(entry) = rows.first()
            && let Some(record) = store.get(BATCH_KEY, None)?
        {
            let row = SizeRecord::from_entry(entry).map_err(|error| unreadable(entry, error))?;
            self.batches
                .push(LoggedBatch::new(cluster.now(), &record, entry, &row)?);
            self.known_groups.extend(cluster.catalog().groups());
            self.has_missed_writes = true;
        }
        Ok(())
    }

    /// Records a write that the store is about to execute, or has just executed.
    pub(crate) fn on_write(&mut self, write: &BatchWrite, is_of_driver: bool) {
        self.pending = Some(PendingWrite {
            write: write.clone(),
            is_of_driver,
        });
    }

    pub(crate) fn on_driver_event(&mut self, event: &DriverEvent) {
        match event {
            DriverEvent::Active { .. } | DriverEvent::WriteConflict => self.counted_edits = 0,
            DriverEvent::BatchTooLarge(_) => self.has_fallback = true,
            DriverEvent::BatchStored { cause, .. } if cause.snapshot => {
                self.snapshot_requests = self.snapshot_requests.saturating_sub(1);
            }
            _ => {}
        }
    }

    /// Records that a driver's watch has shown a deletion of keys.
    pub(crate) fn on_deletion_seen(&mut self) {
        if self.has_lost_values {
            self.snapshot_requests += 1;
        }
    }

    /// Records that a fault has deleted or damaged these keys at a revision.
    pub(crate) fn on_values_lost(&mut self, revision: Revision, keys: &[Bytes]) {
        self.has_lost_values = true;
        for batch in &mut self.batches {
            if keys.binary_search(&batch.row_key).is_ok() {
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

    /// Counts the bytes of a revision. If it has a batch, checks that batch and adds it to the
    /// list.
    pub(crate) fn on_revision(
        &mut self,
        cluster: &Cluster,
        event: &WatchEvent,
        counts: &CheckCounts,
    ) -> CheckResult {
        let puts = || {
            event
                .changes
                .iter()
                .filter_map(|change| change.entry.as_ref())
        };
        let bytes: u64 = puts()
            .map(|entry| (entry.key.len() + entry.value.len()) as u64)
            .sum();
        self.unrecorded_bytes += bytes;
        let Some(PendingWrite {
            write,
            is_of_driver,
        }) = self.pending.take()
        else {
            return Ok(());
        };
        let revision = event.revision;
        let record = puts().find(|entry| is_batch_key(&entry.key));
        let entry = puts().find(|entry| entry.key.starts_with(SIZE_PREFIX));
        let (Some(record), Some(entry), Some(Ok(row))) =
            (record, entry, entry.map(SizeRecord::from_entry))
        else {
            let first = format!("a batch was stored at revision {revision}");
            return check_failed(
                Invariant::ExactSizes,
                None,
                first,
                "it has no readable size record",
            );
        };
        counts.count(Invariant::ExactSizes);
        let mut batch = LoggedBatch::new(cluster.now(), record, entry, &row)?;
        // Another writer knows only the bytes of its own transaction.
        let stored_bytes = if !is_of_driver {
            bytes
        } else if std::mem::take(&mut self.has_missed_writes) {
            row.stored_bytes.max(self.unrecorded_bytes)
        } else {
            self.unrecorded_bytes
        };
        self.unrecorded_bytes = self.unrecorded_bytes.saturating_sub(stored_bytes);
        let naive_bytes = self.naive_bytes(&write.batch).unwrap_or(row.naive_bytes);
        let format = batch.whole.map_or("delta", |whole| whole.format.name());
        compare(revision, "time", write.time.physical(), row.time.millis())?;
        compare(revision, "leases", write.batch.len() as u64, row.leases)?;
        compare(revision, "format", format, &row.format)?;
        compare(
            revision,
            "record_bytes",
            record.value.len() as u64,
            row.record_bytes,
        )?;
        compare(revision, "stored_bytes", stored_bytes, row.stored_bytes)?;
        compare(revision, "naive_bytes", naive_bytes, row.naive_bytes)?;
        let edits = self
            .batches
            .last()
            .map_or(0, |last| last.edits_since_snapshot)
            + write.changed.len();
        if batch.whole.is_none() {
            batch.edits_since_snapshot = edits;
        }
        if is_of_driver {
            self.check_causes(&write, &row)?;
        } else {
            self.counted_edits = 0;
        }
        if is_of_driver && !self.has_fallback {
            counts.count(Invariant::SnapshotsWhenDue);
            match batch.whole {
                Some(whole) => self.check_whole(cluster, &write, &row, whole.format, edits)?,
                None => self.check_delta(cluster, &write, record)?,
            }
        }
        self.batches.push(batch);
        Ok(())
    }

    /// Forgets the pending write, because the store has refused it.
    pub(crate) fn on_refused(&mut self) {
        self.pending = None;
    }

    /// The length of a batch that is encoded in the naive format. `None` if it has leases of zones,
    /// which that format can't store, and for most batches of a large cluster.
    fn naive_bytes(&mut self, batch: &LeaseBatch) -> Option<u64> {
        if let Some((encoded, bytes)) = &self.encoded
            && encoded.shares_rows_with(batch)
        {
            return Some(*bytes);
        }
        self.edited_batches += 1;
        if !is_exhaustive(self.edited_batches, batch.len()) {
            return None;
        }
        let bytes = codec::encode(Format::Naive, batch).ok()?.len() as u64;
        self.encoded = Some((batch.clone(), bytes));
        Some(bytes)
    }

    /// Checks the causes of a size record, and its numbers of changes.
    fn check_causes(&mut self, write: &BatchWrite, row: &SizeRecord) -> CheckResult {
        let found = self.differences(write);
        let revision = row.revision;
        compare(revision, "changed", found.changed, row.changed)?;
        // Whether an offer is still that of a new table depends on what its driver has seen. After
        // lost writes, a driver can't know which groups have had a lease.
        let at_least = if self.has_lost_values || self.was_truncated {
            0
        } else {
            found.first_grants
        };
        let for_tables = row
            .changed_for_tables
            .clamp(at_least, found.changed - found.of_holders);
        compare(
            revision,
            "changed_for_tables",
            for_tables,
            row.changed_for_tables,
        )?;
        for (cause, applies) in [
            ("renewal", found.has_prolongation),
            ("grant", found.has_grant),
            ("publish", found.has_publish),
            ("deny", found.has_deny),
            ("remove", found.has_remove),
        ] {
            compare(revision, cause, applies, row.cause.contains(cause))?;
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
                found.of_holders += 1;
            } else if !self.known_groups.contains(&group) {
                found.first_grants += 1;
                self.known_groups.insert(group);
            }
        }
        found.has_prolongation = before
            .rows()
            .iter()
            .filter(|old| old.is_accepted())
            .any(|old| {
                after.get(old.group()).is_some_and(|new| {
                    new.start() == old.start()
                        && new.expiration(after.common_expiration())
                            > old.expiration(before.common_expiration())
                })
            });
        found
    }

    /// Checks that no snapshot was due in place of a delta.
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

    /// Checks the format of a whole batch, and that there was a reason for it. As a delta, it would
    /// have raised the number of edits since the last snapshot to `edits`.
    fn check_whole(
        &mut self,
        cluster: &Cluster,
        write: &BatchWrite,
        row: &SizeRecord,
        format: Format,
        edits: usize,
    ) -> CheckResult {
        let settings = &cluster.scenario().store;
        self.counted_edits = 0;
        compare(
            row.revision,
            "is_snapshot",
            settings.layout == Layout::Delta,
            row.is_snapshot,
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
        let stored = format!("revision {} has a whole batch in {format}", row.revision);
        check_failed(Invariant::SnapshotsWhenDue, None, reason, stored)
    }
}

impl LoggedBatch {
    /// Takes the numbers of a size record. The caller compares them with the batch.
    fn new(
        now: ClusterTime,
        record: &Entry,
        row_entry: &Entry,
        row: &SizeRecord,
    ) -> Result<Self, CheckFailure> {
        let whole = if *record.key == *BATCH_KEY {
            Some(decode_record(&record.value).map_err(|error| unreadable(record, error))?)
        } else {
            None
        };
        Ok(Self {
            revision: record.mod_revision,
            stored_at: now,
            time: row.time,
            leases: row.leases,
            changed: row.changed,
            changed_for_tables: row.changed_for_tables,
            is_renewal: row.cause.contains("renewal"),
            is_snapshot: row.is_snapshot,
            whole: whole.map(|record| WholeBatch {
                format: record.format,
                bytes: record.payload.len() as u64,
            }),
            record_bytes: row.record_bytes,
            stored_bytes: row.stored_bytes,
            naive_bytes: row.naive_bytes,
            lost_at: None,
            row_key: row_entry.key.clone(),
            edits_since_snapshot: 0,
        })
    }
}

/// The failure for a key or a value that has just been stored, and is not valid.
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

/// Checks one field of a size record.
pub(super) fn compare<T: PartialEq + std::fmt::Display>(
    revision: Revision,
    field: &str,
    actual: T,
    recorded: T,
) -> CheckResult {
    if actual == recorded {
        return Ok(());
    }
    check_failed(
        Invariant::ExactSizes,
        None,
        format!("the batch of revision {revision} has {field} = {actual}"),
        format!("its size record says {recorded}"),
    )
}
