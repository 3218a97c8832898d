//! Decides when the active driver may write its next batch, and whether as a snapshot or as a
//! delta.
//!
//! Every grant, renewal and denial reaches the store in this way: `renewal.rs` plans the changes,
//! and the [`BatchWriter`] turns the plan into a write. Only one write is pending at a time, and
//! after a failure the next one is delayed.
//!
//! A batch that is too large for the store must not end the renewals. So the writer *falls back* to
//! smaller forms, and tries each without a delay:
//!
//! | too large | next attempt |
//! |---|---|
//! | a whole batch in another format than `columnar` | a `columnar` snapshot, and deltas after it |
//! | a `columnar` snapshot | only deltas. New tables get no leases, so that the batch does not grow further |
//! | a delta, or the first snapshot | a quarter of the changes. The others follow in later batches |
//!
//! A delta that only renews has about 30 bytes, so it always fits.
//!
//! The fallback has two limits. One transaction must delete all deltas when a snapshot fits again,
//! which is not possible with more than about 4,000 of them. And after the failure of a node, a
//! renewal needs a delta of about 1 kB for every 8,000 leases, which can't be split.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_format::codec::delta::DeltaLog;
use leasehold_format::codec::{Format, naive_row_size, naive_size};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{NodeName, ObjectId};
use leasehold_format::model::time::{DurationExt, LocalTime};
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::storage_policy::{StorageFormat, is_snapshot_due};
use leasehold_metadata::catalog::timings::{Timings, Waits};
use leasehold_metadata::records::facts::{BatchFacts, TableChanges};
use leasehold_metadata::records::request::{BatchWrite, RecordKind, StoreContents};

use crate::end_reasons::EndReasons;
use crate::ledger::next_batch::{NextBatch, WriteDetails};
use crate::renewal::RenewalPlan;
use crate::roster::Roster;

/// How long the writer keeps to a smaller form after a batch was too large for the store. Then it
/// tries the configured format and layout again.
const FALLBACK_DURATION: Duration = Duration::from_secs(30);

/// The batch writes of a driver. At most one is pending.
#[derive(Debug, Default)]
pub(crate) struct BatchWriter {
    /// Whether the next batch must be a snapshot.
    pub snapshot_requested: bool,
    /// Whether this driver has stored the [`Waits`] (the timings that all drivers must respect)
    /// with a batch since it last read the leases from the store. Until it has, it adds them to
    /// each batch write.
    pub has_stored_waits: bool,
    /// Whether the next batch is planned as soon as the reply to the pending write arrives,
    /// without waiting for a tick.
    pub is_next_due: bool,
    /// Whether the store seems to have been restored from a backup. To find out, the driver writes
    /// a batch even without changes: that write fails with a conflict if the store has lost the
    /// previous batch.
    pub is_loss_suspected: bool,
    /// When the store acknowledged the last batch, or when the driver read that batch from the
    /// store.
    pub stored_at: LocalTime,
    /// The format that the driver asked for when the stored snapshot was written, even if the
    /// encoder had to use another one. `None` if there is no snapshot.
    snapshot_format: Option<Format>,
    /// Number of leases changed by the deltas since the last snapshot.
    changed_since_snapshot: usize,
    /// The size in bytes that the stored leases would have in the `naive` format. Each size record
    /// includes it for comparison.
    naive_bytes: u64,
    /// What is unusual about the last batch that this driver has stored.
    facts: BatchFacts,
    end_reasons: EndReasons,
    /// The tables that existed when the driver read the leases from the store. If one of them
    /// needs leases, that is not because it is new: the store may have lost them, for example.
    loaded_tables: BTreeSet<ObjectId>,
    /// The plan of the batch that is being written.
    pending: Option<RenewalPlan>,
    /// The number of writes that have failed in a row, which sets the back-off. All failures in
    /// the first half of a lease interval count as one, so that retries stay quick while they can
    /// still save the leases.
    failures: u32,
    /// The end of the back-off after a failed write. No batch is written before this time.
    retry_at: LocalTime,
    /// The oldest write since the last stored batch, whether it is pending or has failed. `None`
    /// if the last write was stored.
    first_unstored: Option<SentWrite>,
    /// Set for a while after the store has refused a batch as too large.
    fallback: Option<Fallback>,
}

/// The smaller form in which batches are written after the store has refused one as too large.
#[derive(Clone, Copy, Debug)]
struct Fallback {
    /// When to try the configured format and layout again. The fallback ends as soon as a batch is
    /// stored at or after this time.
    until: LocalTime,
    /// Whether `columnar` snapshots and deltas replace the configured format and layout.
    is_columnar: bool,
    /// Whether even a `columnar` snapshot was too large.
    has_only_deltas: bool,
    /// The maximum number of leases that one batch changes, if even a delta or the very first
    /// snapshot was too large.
    max_changes: Option<u32>,
}

/// The times of a write that was sent to the store.
#[derive(Clone, Copy, Debug)]
struct SentWrite {
    sent_at: LocalTime,
    batch_time: HybridTimestamp,
}

impl BatchWriter {
    /// Takes the stored leases as the base of the next write, after a takeover or a write conflict.
    pub(crate) fn load(&mut self, stored: &StoreContents, roster: &Roster, now: LocalTime) {
        self.is_loss_suspected = false;
        self.stored_at = now;
        self.snapshot_format = stored.snapshot_format;
        self.changed_since_snapshot = 0;
        self.has_stored_waits = false;
        self.facts = BatchFacts::default();
        self.end_reasons = EndReasons::default();
        let groups = roster.assignments.iter().map(|(group, _)| *group);
        let first_groups = groups.filter(|group| group.partition() == 0);
        self.loaded_tables = first_groups.map(ObjectId::from).collect();
        self.naive_bytes = naive_size(stored.delta_log.batch()) as u64;
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// Whether the pending write adds or changes a lease of this node.
    pub(crate) fn has_pending_lease_of(&self, node: &NodeName) -> bool {
        self.pending.as_ref().is_some_and(|plan| {
            let mut leases = plan.changes.leases().values().flatten();
            leases.any(|lease| lease.holder_name == *node)
        })
    }

    /// Whether a batch may be written now: no write is pending, and the back-off after a failed one
    /// is over.
    pub(crate) fn may_write(&self, now: LocalTime) -> bool {
        !self.is_pending() && now >= self.retry_at
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// The maximum number of leases that the next batch should change. `None` unless a batch was
    /// recently too large for the store.
    pub(crate) fn max_changes(&self) -> Option<u32> {
        self.fallback?.max_changes
    }

    /// Whether the store has recently refused even a `columnar` snapshot as too large, so that only
    /// deltas are written.
    pub(crate) fn has_only_deltas(&self) -> bool {
        self.fallback
            .is_some_and(|fallback| fallback.has_only_deltas)
    }

    /// Since when the driver has been trying to store a batch. `None` if its last write was stored.
    pub(crate) fn unstored_since(&self) -> Option<LocalTime> {
        self.first_unstored.map(|write| write.sent_at)
    }

    /// The timestamp of the oldest batch that was sent but is not known to be stored. A refused
    /// batch counts too, because a copy of its write can arrive later and succeed. The driver's
    /// heartbeats must not carry a later time, because readers conclude from a heartbeat that all
    /// earlier batches are stored.
    pub(crate) fn unstored_batch_time(&self) -> Option<HybridTimestamp> {
        self.first_unstored.map(|write| write.batch_time)
    }

    /// Whether the driver has failed to store a batch for two lease intervals. It then stops its
    /// heartbeats, so that a standby takes over, whose writes may succeed.
    pub(crate) fn is_stuck(&self, now: LocalTime, timings: &Timings) -> bool {
        inject!(HeartbeatWhenStuck, return false);
        self.unstored_since()
            .is_some_and(|since| now >= since + timings.stuck_after())
    }

    /// Chooses the encoding of a planned batch, and returns the write for the store. That write is
    /// pending until [`take_pending`](Self::take_pending). If `waits` is given, the write also
    /// stores these timings for the other drivers.
    pub(crate) fn begin(
        &mut self,
        next: NextBatch,
        waits: Option<Waits>,
        plan: RenewalPlan,
        storage: StorageFormat,
        roster: &Roster,
        now: LocalTime,
    ) -> Box<BatchWrite> {
        let storage = match self.fallback {
            Some(fallback) if fallback.is_columnar => StorageFormat::default(),
            _ => storage,
        };
        let record_kind = self.choose_record_kind(&next, storage);
        let (stored, batch) = (next.stored().batch(), next.batch());
        self.end_reasons.add_denials(&plan);
        let reasons = self.end_reasons.in_batch(batch, roster);
        let are_tables_new = plan.tables.created.is_disjoint(&self.loaded_tables);
        inject!(OldTablesCalledNew, let are_tables_new = true);
        let tables = if are_tables_new {
            &plan.tables
        } else {
            &TableChanges::default()
        };
        let mut facts = self.facts.next(batch, tables, reasons);
        facts.is_new_format = record_kind != RecordKind::Delta
            && self.snapshot_format.is_some()
            && !self.has_snapshot_in(storage.format);
        let details = WriteDetails {
            waits,
            record_kind,
            format: storage.format,
            substitute: storage.substitute(),
            cause: plan.cause,
            naive_bytes: self.naive_bytes_after(stored, &plan),
        };
        let mut write = next.into_write(details);
        write.facts = facts;
        self.snapshot_requested = false;
        self.pending = Some(plan);
        self.first_unstored.get_or_insert(SentWrite {
            sent_at: now,
            batch_time: write.time,
        });
        Box::new(write)
    }

    fn has_snapshot_in(&self, format: Format) -> bool {
        self.snapshot_format.is_some_and(|stored| {
            stored == format || (format == Format::Compact && stored.is_compact())
        })
    }

    fn choose_record_kind(&self, next: &NextBatch, storage: StorageFormat) -> RecordKind {
        if self.has_only_deltas() && self.snapshot_format.is_some() && !self.snapshot_requested {
            return RecordKind::Delta;
        }
        let needs_snapshot = self.snapshot_requested
            || !self.has_snapshot_in(storage.format)
            || is_snapshot_due(
                storage.snapshot_every,
                next.stored().next_index(next.changed()),
                self.changed_since_snapshot + next.changed().len(),
                next.batch().len(),
            );
        match storage.snapshot_every {
            ..=1 => RecordKind::Full,
            _ if needs_snapshot => RecordKind::Snapshot,
            _ => RecordKind::Delta,
        }
    }

    /// The size in bytes that the leases would have in the `naive` format once `plan` is applied to
    /// the stored batch `old`. Only the changed leases are read.
    fn naive_bytes_after(&self, old: &LeaseBatch, plan: &RenewalPlan) -> u64 {
        let mut bytes = self.naive_bytes;
        for (group, change) in plan.changes.leases().iter() {
            if let Some(row) = old.get(*group) {
                let candidate = row
                    .candidate()
                    .map(|candidate| old.dictionary().name(candidate));
                inject!(NaiveSizeKeepsCandidate, let candidate = None);
                bytes -= naive_lease_size(old.dictionary().node(row.holder()).1, candidate);
            }
            if let Some(new) = change {
                bytes += naive_lease_size(&new.holder_name, new.proposed_candidate.as_ref());
            }
        }
        bytes
    }

    /// Ends the pending write and returns its plan. Call it when the store's final reply has
    /// arrived.
    pub(crate) fn take_pending(&mut self) -> Option<RenewalPlan> {
        self.pending.take()
    }

    pub(crate) fn on_stored(&mut self, write: &BatchWrite, stored: &DeltaLog, now: LocalTime) {
        // After the store has refused a batch as too large, the writer falls back to the format
        // `columnar`, to deltas or to fewer changes. After `FALLBACK_DURATION` it tries a snapshot
        // in the configured format again, which may fit by then. It does so right after a stored
        // batch, when the leases have just been renewed and can outlast some failed attempts. See
        // the test `batches_that_fit_only_as_columnar_are_stored_so`.
        if self
            .fallback
            .take_if(|fallback| now >= fallback.until)
            .is_some()
        {
            self.snapshot_requested = true;
        }
        self.failures = 0;
        self.is_loss_suspected = false;
        self.stored_at = now;
        self.first_unstored = None;
        self.naive_bytes = write.naive_bytes;
        self.facts.clone_from(&write.facts);
        if write.cause.renewal && write.facts.not_renewed == 0 {
            self.end_reasons = EndReasons::default();
        }
        self.has_stored_waits |= write.waits.is_some();
        let is_snapshot = stored.delta_index() == 0;
        inject!(SnapshotKeepsChanges, let is_snapshot = false);
        if is_snapshot {
            self.changed_since_snapshot = 0;
        } else {
            self.changed_since_snapshot += write.changed.len();
        }
        if write.record_kind != RecordKind::Delta {
            self.snapshot_format = Some(write.format);
        }
    }

    /// Chooses a smaller form for the next batches, after the store has refused `write` as too
    /// large. If there is a smaller form, the back-off is cancelled, so call this after
    /// [`on_failed`](Self::on_failed).
    pub(crate) fn on_too_large(&mut self, write: &BatchWrite, now: LocalTime) {
        let fallback = self.fallback.get_or_insert(Fallback {
            until: now + FALLBACK_DURATION,
            is_columnar: false,
            has_only_deltas: false,
            max_changes: None,
        });
        let is_delta = write.record_kind == RecordKind::Delta;
        if !is_delta && write.format != Format::Columnar {
            // The whole batch is too large in the configured format, but may fit in the smallest
            // one. See the test `batches_that_fit_only_as_columnar_are_stored_so`.
            fallback.is_columnar = true;
        } else if !is_delta && self.snapshot_format.is_some() {
            // No snapshot of these leases fits, but deltas on top of the stored snapshot can still
            // renew them. See the test `tables_above_an_unknown_limit_cost_no_old_lease`.
            fallback.has_only_deltas = true;
            self.snapshot_requested = false;
        } else {
            // A delta was too large, or the very first snapshot, so the changes must be spread over
            // several batches. See the test
            // `leases_without_room_for_a_snapshot_outlast_a_takeover_and_can_be_dropped`.
            let changed = write.changed.len() as u32;
            let tried = fallback.max_changes.map_or(changed, |max| max.min(changed));
            fallback.max_changes = Some((tried / 4).max(1));
            // `max_changes` does not limit all changes. For example, when a node has crashed, the
            // next renewal must give each of its leases an expiration of its own. A snapshot may
            // then be smaller than the delta, so one is tried next. If snapshots have been too
            // large before, that is only the last resort.
            self.snapshot_requested |= !fallback.has_only_deltas || tried <= 1;
            // The refused batch was already down to one change, so there is no smaller form. The
            // next attempt waits for the usual back-off.
            if tried <= 1 {
                return;
            }
        }
        self.retry_at = now;
        self.is_next_due = true;
    }

    /// Starts the back-off after a failed write.
    ///
    /// For half a lease interval, a retry can still renew the leases in time, so the delay is only
    /// half a tick. After that it doubles with each failure, up to an eighth of the lease interval.
    pub(crate) fn on_failed(&mut self, plan: &RenewalPlan, now: LocalTime, timings: &Timings) {
        self.snapshot_requested |= plan.cause.snapshot;
        let is_urgent = self
            .unstored_since()
            .is_some_and(|since| now < since + timings.due_within());
        self.failures = if is_urgent { 1 } else { self.failures + 1 };
        let pause = (timings.tick / 2).floor_millis() * (1 << (self.failures - 1).min(4));
        self.retry_at = now + pause.min(timings.lease_interval / 8).floor_millis();
    }
}

/// The size in bytes of one lease in the `naive` format.
fn naive_lease_size(holder: &NodeName, candidate: Option<&NodeName>) -> u64 {
    naive_row_size(holder.len(), candidate.map(|name| name.len())) as u64
}
