//! [`BatchWriter`]: when a driver may write its next batch, and in which form.
//!
//! A batch that is too large for the store must not end the renewals. So the writer tries smaller
//! forms, each at once:
//!
//! | too large | next attempt |
//! |---|---|
//! | a whole batch in another format than `columnar` | a `columnar` snapshot, and deltas after it |
//! | a `columnar` snapshot | only deltas. New tables get no leases, so that the batch does not grow further |
//! | a delta, or the first snapshot | a quarter of the changes. The others follow in later batches |
//!
//! A delta that only renews has about 30 bytes, so it always fits.

use std::time::Duration;

use leasehold_format::codec::delta::DeltaLog;
use leasehold_format::codec::{Format, naive_row_size, naive_size};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::{DurationExt, LocalTime};
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_metadata::catalog::timings::{Timings, Waits};
use leasehold_metadata::records::request::{BatchWrite, RecordKind, StoreContents};

use crate::ledger::next_batch::{NextBatch, WriteDetails};
use crate::renewal::RenewalPlan;

/// Time after which a writer tries the form of the settings again.
const FALLBACK_DURATION: Duration = Duration::from_secs(30);

/// The batch writes of a driver. At most one is pending.
#[derive(Debug, Default)]
pub(crate) struct BatchWriter {
    /// Whether the next batch must be a snapshot.
    pub snapshot_requested: bool,
    /// Whether a batch has stored the waits since the leases were read. Standbys may have missed
    /// the earlier ones.
    pub has_stored_waits: bool,
    /// Whether another batch is planned as soon as the pending one is stored.
    pub is_next_due: bool,
    /// Whether a batch must be written, in order to find out if the store still has the last one.
    pub is_loss_suspected: bool,
    /// When the last batch was acknowledged or read.
    pub stored_at: LocalTime,
    /// Format of the stored snapshot, or the one in whose place it was chosen. `None` if there is
    /// no snapshot.
    snapshot_format: Option<Format>,
    /// Number of leases changed by the deltas since the last snapshot.
    changed_since_snapshot: usize,
    /// Size of the stored leases in the naive format, bytes.
    naive_bytes: u64,
    /// The plan of the batch that is being written.
    pending: Option<RenewalPlan>,
    /// Number of successive failed writes. Those within half a lease interval of the first count
    /// as one.
    failures: u32,
    /// No batch is written before this time.
    retry_at: LocalTime,
    /// The first write since the last stored batch.
    first_unstored: Option<SentWrite>,
    fallback: Option<Fallback>,
}

/// How batches are written after one was too large.
#[derive(Clone, Copy, Debug)]
struct Fallback {
    until: LocalTime,
    is_columnar: bool,
    has_only_deltas: bool,
    max_changes: Option<u32>,
}

/// A write that was sent to the store.
#[derive(Clone, Copy, Debug)]
struct SentWrite {
    sent_at: LocalTime,
    batch_time: HybridTimestamp,
}

impl BatchWriter {
    /// Continues from leases that were read from the store.
    pub(crate) fn load(&mut self, stored: &StoreContents, now: LocalTime) {
        self.is_loss_suspected = false;
        self.stored_at = now;
        self.snapshot_format = stored.snapshot_format;
        self.changed_since_snapshot = 0;
        self.has_stored_waits = false;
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

    /// Whether no write is pending or has just failed.
    pub(crate) fn may_write(&self, now: LocalTime) -> bool {
        !self.is_pending() && now >= self.retry_at
    }

    /// Whether the last write has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// The number of leases that the next batch should change at most.
    pub(crate) fn max_changes(&self) -> Option<u32> {
        self.fallback?.max_changes
    }

    /// Whether the stored leases are too many for a snapshot.
    pub(crate) fn has_only_deltas(&self) -> bool {
        self.fallback
            .is_some_and(|fallback| fallback.has_only_deltas)
    }

    /// Time of the first write since the last stored batch.
    pub(crate) fn unstored_since(&self) -> Option<LocalTime> {
        self.first_unstored.map(|write| write.sent_at)
    }

    /// Time of the oldest batch that may still be stored. A copy of a refused write can arrive
    /// later and succeed.
    pub(crate) fn unstored_batch_time(&self) -> Option<HybridTimestamp> {
        self.first_unstored.map(|write| write.batch_time)
    }

    /// Whether no batch could be stored for two lease intervals. Then the driver sends no more
    /// heartbeats, so that another driver takes over, which may reach the store.
    pub(crate) fn is_stuck(&self, now: LocalTime, timings: &Timings) -> bool {
        inject!(HeartbeatWhenStuck, return false);
        self.unstored_since()
            .is_some_and(|since| now >= since + timings.stuck_after())
    }

    /// Chooses the encoding of a plan's batch, and returns its write, which is pending from now on.
    /// The write also stores `waits`, if they are given.
    pub(crate) fn begin(
        &mut self,
        next: NextBatch,
        waits: Option<Waits>,
        plan: RenewalPlan,
        storage: StorageFormat,
        now: LocalTime,
    ) -> Box<BatchWrite> {
        let storage = match self.fallback {
            Some(fallback) if fallback.is_columnar => StorageFormat::default(),
            _ => storage,
        };
        let details = WriteDetails {
            waits,
            record_kind: self.choose_record_kind(&next, storage),
            format: storage.format,
            substitute: storage.substitute(),
            cause: plan.cause,
            naive_bytes: self.naive_bytes_after(next.stored().batch(), &plan),
        };
        let write = next.into_write(details);
        self.snapshot_requested = false;
        self.pending = Some(plan);
        self.first_unstored.get_or_insert(SentWrite {
            sent_at: now,
            batch_time: write.time,
        });
        Box::new(write)
    }

    fn choose_record_kind(&self, next: &NextBatch, storage: StorageFormat) -> RecordKind {
        if self.has_only_deltas() && self.snapshot_format.is_some() && !self.snapshot_requested {
            return RecordKind::Delta;
        }
        let has_format = self.snapshot_format.is_some_and(|stored| {
            stored == storage.format || (storage.format == Format::Compact && stored.is_compact())
        });
        // Deltas are expensive to read if their number reaches `snapshot_every`, or if they have
        // changed more leases than there are. Renewals replace each other, so they add to neither.
        let needs_snapshot = self.snapshot_requested
            || !has_format
            || next.stored().next_index(next.changed()) >= storage.snapshot_every.into()
            || self.changed_since_snapshot + next.changed().len() > next.batch().len();
        match storage.snapshot_every {
            ..=1 => RecordKind::Full,
            _ if needs_snapshot => RecordKind::Snapshot,
            _ => RecordKind::Delta,
        }
    }

    /// Size of the stored leases `old` in the naive format after the changes of a plan, bytes.
    fn naive_bytes_after(&self, old: &LeaseBatch, plan: &RenewalPlan) -> u64 {
        let mut bytes = self.naive_bytes;
        for (group, change) in plan.changes.leases().iter() {
            if let Some(row) = old.get(*group) {
                let candidate = row
                    .candidate()
                    .map(|candidate| old.dictionary().name(candidate));
                inject!(NaiveSizeKeepsCandidate, let candidate = None);
                bytes -= row_size(old.dictionary().node(row.holder()).1, candidate);
            }
            if let Some(new) = change {
                bytes += row_size(&new.holder_name, new.proposed_candidate.as_ref());
            }
        }
        bytes
    }

    /// Returns the plan of the pending write, because its reply has arrived.
    pub(crate) fn take_pending(&mut self) -> Option<RenewalPlan> {
        self.pending.take()
    }

    pub(crate) fn on_stored(&mut self, write: &BatchWrite, stored: &DeltaLog, now: LocalTime) {
        // The leases were just renewed, so there is time for attempts that fail.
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

    /// Chooses a smaller form for the next batches. If there is one, the next attempt is due at
    /// once. Call it after [`on_failed`](Self::on_failed).
    pub(crate) fn on_too_large(&mut self, write: &BatchWrite, now: LocalTime) {
        let fallback = self.fallback.get_or_insert(Fallback {
            until: now + FALLBACK_DURATION,
            is_columnar: false,
            has_only_deltas: false,
            max_changes: None,
        });
        let is_delta = write.record_kind == RecordKind::Delta;
        if !is_delta && write.format != Format::Columnar {
            fallback.is_columnar = true;
        } else if !is_delta && self.snapshot_format.is_some() {
            fallback.has_only_deltas = true;
            self.snapshot_requested = false;
        } else {
            let changed = write.changed.len() as u32;
            let tried = fallback.max_changes.map_or(changed, |max| max.min(changed));
            fallback.max_changes = Some((tried / 4).max(1));
            // Some changes can't wait, and a snapshot with them may be smaller than their delta.
            self.snapshot_requested |= !fallback.has_only_deltas || tried <= 1;
            if tried <= 1 {
                return;
            }
        }
        self.retry_at = now;
        self.is_next_due = true;
    }

    /// Delays the next write by half a tick. When it is too late for a renewal, the delay doubles
    /// with each failure, up to an eighth of the lease interval.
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

/// Size of a lease in the naive format, bytes.
fn row_size(holder: &NodeName, candidate: Option<&NodeName>) -> u64 {
    naive_row_size(holder.len(), candidate.map(|name| name.len())) as u64
}
