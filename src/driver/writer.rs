//! [`BatchWriter`]: when a driver may write its next batch, and in which form.

use crate::catalog::storage_policy::StorageFormat;
use crate::driver::leases::LeaseTable;
use crate::driver::renewal::RenewalPlan;
use crate::injected_bugs::{Bug, bug_enabled};
use crate::metastorage::store::Revision;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::GroupId;
use crate::model::timings::Timings;
use crate::records::request::{BatchWrite, Epoch, RecordKind};

/// The batch writes of a driver. At most one is pending. Times in milliseconds are on the monotonic clock.
#[derive(Debug)]
pub(crate) struct BatchWriter {
    pub preferred_format: StorageFormat,
    /// Whether the next batch must be a snapshot.
    pub snapshot_requested: bool,
    /// Whether another batch is planned as soon as the pending one is stored.
    pub is_next_due: bool,
    /// Time of the newest batch that this driver has written, or of its takeover.
    pub batch_time: HybridTimestamp,
    /// Revision and time of the last batch of this epoch, according to the store's last reply to a write.
    pub last_stored: Option<(Revision, HybridTimestamp)>,
    /// The plan of the batch that is being written.
    pending: Option<RenewalPlan>,
    /// Number of successive failed writes.
    failures: u32,
    /// No batch is written before this time.
    retry_at: u64,
    /// The first write since the last stored batch: when it was sent, and the time of its batch.
    first_unstored: Option<(u64, HybridTimestamp)>,
}

impl BatchWriter {
    pub fn new(preferred_format: StorageFormat) -> Self {
        Self {
            preferred_format,
            snapshot_requested: false,
            is_next_due: false,
            batch_time: HybridTimestamp::MIN,
            last_stored: None,
            pending: None,
            failures: 0,
            retry_at: 0,
            first_unstored: None,
        }
    }

    pub fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// Whether no write is pending or has just failed.
    pub fn may_write(&self, now: u64) -> bool {
        !self.is_pending() && now >= self.retry_at
    }

    /// Whether the last write has failed.
    pub fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// Time of the first write since the last stored batch.
    pub fn unstored_since(&self) -> Option<u64> {
        self.first_unstored.map(|(sent_at, _)| sent_at)
    }

    /// Time of the oldest batch that may still be stored. A copy of a refused write can arrive later and succeed.
    pub fn unstored_batch_time(&self) -> Option<HybridTimestamp> {
        self.first_unstored.map(|(_, time)| time)
    }

    /// Whether no batch could be stored for two lease intervals. Then the driver sends no more
    /// heartbeats, so that another driver takes over, which may reach the store.
    pub fn is_stuck(&self, now: u64, timings: &Timings) -> bool {
        self.unstored_since()
            .is_some_and(|since| now >= since + timings.stuck_after_ms())
            && !bug_enabled(Bug::HeartbeatWhenStuck)
    }

    /// Returns the write of a plan. It is pending from now on.
    pub fn begin(
        &mut self,
        mut plan: RenewalPlan,
        leases: &LeaseTable,
        (epoch, time): (Epoch, HybridTimestamp),
        now: u64,
    ) -> BatchWrite {
        let (batch, naive_bytes) = plan.apply(leases);
        let changed: Vec<GroupId> = plan.changes.keys().copied().collect();
        let storage = self.preferred_format;
        // Deltas are expensive to read if their number reaches `snapshot_every`, or if they have changed more leases than
        // there are. Renewals replace each other, so they add to neither.
        let needs_snapshot = std::mem::take(&mut self.snapshot_requested)
            || leases.snapshot_format != Some(storage.format)
            || leases.delta_log.next_index(&changed) >= storage.snapshot_every.into()
            || leases.changed_since_snapshot + changed.len() > batch.len();
        let write = BatchWrite {
            epoch,
            previous_revision: leases.revision,
            previous_time: self
                .last_stored
                .and_then(|(revision, time)| (revision == leases.revision).then_some(time)),
            delta_log: leases.delta_log.clone(),
            record_kind: match storage.snapshot_every {
                ..=1 => RecordKind::Full,
                _ if needs_snapshot => RecordKind::Snapshot,
                _ => RecordKind::Delta,
            },
            format: storage.format,
            substitute: storage.substitute(),
            batch,
            changed,
            done_until: std::mem::take(&mut plan.done_until),
            time,
            cause: plan.cause,
            naive_bytes,
        };
        self.pending = Some(plan);
        self.first_unstored.get_or_insert((now, time));
        write
    }

    /// Returns the plan of the pending write, because its reply has arrived.
    pub fn take_pending(&mut self) -> Option<RenewalPlan> {
        self.pending.take()
    }

    pub fn on_stored(&mut self, time: HybridTimestamp) {
        (self.failures, self.first_unstored, self.batch_time) = (0, None, time);
    }

    /// Delays the next write by half a tick, doubled with each failure, at most an eighth of the lease interval.
    pub fn on_failed(&mut self, plan: &RenewalPlan, now: u64, timings: &Timings) {
        self.snapshot_requested |= plan.cause.snapshot;
        self.failures += 1;
        let pause = (timings.tick_ms / 2) << (self.failures - 1).min(4);
        self.retry_at = now + pause.min(timings.lease_interval_ms / 8);
    }

    /// Forgets all writes, because the driver is no longer active.
    pub fn cancel(&mut self) {
        (self.pending, self.first_unstored) = (None, None);
        (self.snapshot_requested, self.failures, self.retry_at) = (false, 0, 0);
    }
}
