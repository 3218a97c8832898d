//! [`Recorder`]: a driver's record of outages, and the expiry of its history. No lease depends on either.

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold_metadata::catalog::limits::FixedLimits;
use leasehold_metadata::catalog::storage_policy::{Retention, RetentionConfig};
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::outages::{DriverState, OutageDetector, OutageRecord};
use leasehold_metadata::records::request::{Epoch, StoreReply, StoreRequest};
use leasehold_metastorage::store::Revision;

use crate::store_link::StoreLink;

/// `now` is the monotonic clock and `time` is cluster time, both in milliseconds.
#[derive(Debug)]
pub(crate) struct Recorder {
    /// It collects evidence in any role.
    pub outages: OutageDetector,
    pub retention: Retention,
    /// `now` of the last tick.
    pub ticked_at: Option<u64>,
    /// The ends of outages that were stored after the last batch, each with its revision. If a restore loses only these, the
    /// driver stays active and does not read the outages again.
    ended_since_batch: Vec<(Revision, Arc<OutageRecord>)>,
    /// The numbers of the outages whose end is being stored again.
    repeated: BTreeSet<u64>,
    /// `time` of the last reply to a heartbeat or a batch.
    replied_at: u64,
}

impl Recorder {
    pub(crate) fn new(timings: Timings, retention: RetentionConfig) -> Self {
        Self {
            outages: OutageDetector::new(timings),
            retention: Retention::new(retention),
            ticked_at: None,
            ended_since_batch: Vec::new(),
            repeated: BTreeSet::new(),
            replied_at: 0,
        }
    }

    /// Records the driver's state at a tick, and since when it lasts. Returns false after a pause of the driver: the messages
    /// of that time are not handled yet, and may show that another driver has taken over.
    pub(crate) fn tick(
        &mut self,
        now: u64,
        time: u64,
        tick_ms: u64,
        (state, since): (DriverState, u64),
    ) -> bool {
        let to_time = |at: u64| time.saturating_sub(now.saturating_sub(at));
        let last_tick = self.ticked_at.replace(now).unwrap_or(now);
        if now > last_tick + 2 * tick_ms {
            self.outages
                .record_state(DriverState::Paused, to_time(last_tick));
            self.outages.record_state(DriverState::Working, time);
            return false;
        }
        self.outages.record_state(state, to_time(since));
        true
    }

    /// The write of a changed outage. Outages are stored one at a time.
    pub(crate) fn next_write(
        &mut self,
        epoch: Epoch,
        time: u64,
        store: &StoreLink,
    ) -> Option<StoreRequest> {
        let is_write = |request: &_| matches!(request, StoreRequest::WriteOutage { .. });
        if !self.outages.has_unstored() || store.oldest_sent_at(is_write).is_some() {
            return None;
        }
        Some(StoreRequest::WriteOutage {
            epoch,
            record: self.outages.take_unstored()?,
            progress: self.outages.progress(time),
        })
    }

    /// Records that the end of an outage is stored. Returns false if the write was only a repetition.
    pub(crate) fn on_end_stored(&mut self, revision: Revision, record: Arc<OutageRecord>) -> bool {
        let is_repeated = self.repeated.remove(&record.outage.number);
        self.ended_since_batch.push((revision, record));
        !is_repeated
    }

    /// Takes the reply to a heartbeat or a batch. If it shows that the store may have lost ends of outages, returns their
    /// writes. Repeating such a write changes nothing.
    pub(crate) fn lost_writes(
        &mut self,
        reply: &StoreReply,
        epoch: Epoch,
        time: u64,
        timings: &Timings,
    ) -> Vec<StoreRequest> {
        let lost_from = match reply {
            StoreReply::Committed(revision) | StoreReply::Written { revision, .. } => *revision,
            StoreReply::Conflict(_) => 0,
            _ => return Vec::new(),
        };
        // During a long gap, other writes can have used the lost revisions again.
        let has_gap = time >= self.replied_at + timings.lease_interval_ms / 2 + timings.takeover_ms;
        self.replied_at = time;
        let progress = self.outages.progress(time);
        let mut writes = Vec::new();
        for (_, record) in self
            .ended_since_batch
            .extract_if(.., |(revision, _)| has_gap || *revision >= lost_from)
        {
            self.repeated.insert(record.outage.number);
            writes.push(StoreRequest::WriteOutage {
                epoch,
                record,
                progress,
            });
        }
        if matches!(reply, StoreReply::Written { .. }) {
            self.ended_since_batch.clear();
        }
        writes
    }

    /// Drops what only the active driver needs.
    pub(crate) fn deactivate(&mut self) {
        self.outages.deactivate();
        self.repeated.clear();
        self.ended_since_batch.clear();
    }

    /// The requests that delete expired history.
    pub(crate) fn expire_history(
        &mut self,
        epoch: Epoch,
        time: u64,
        limits: &FixedLimits,
    ) -> Vec<StoreRequest> {
        let Some(expired) = self.retention.take_expired(time) else {
            return Vec::new();
        };
        let epoch = epoch.revision;
        let find = StoreRequest::FindExpired(expired.batches);
        let merge = expired.sizes.map(|merge_before| StoreRequest::MergeSizes {
            epoch,
            pack_before: expired.size_keys,
            merge_before,
            limits: Box::new(*limits),
        });
        [find].into_iter().chain(merge).collect()
    }
}
