//! [`Recorder`]: a driver's record of outages, and the expiry of its history. No lease depends on
//! either.

use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, LocalTime};
use leasehold_metadata::catalog::limits::FixedLimits;
use leasehold_metadata::catalog::storage_policy::{Retention, RetentionConfig};
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::outages::{DriverState, OutageDetector};
use leasehold_metadata::records::outages::PRUNE_EVERY;
use leasehold_metadata::records::request::{Epoch, StoreReply, StoreRequest};

use crate::messages::{DriverEvent, Output, RequestId};
use crate::store_link::StoreLink;

/// Finds and stores outages, and deletes expired history.
#[derive(Debug)]
pub(crate) struct Recorder {
    /// It collects evidence in any role.
    pub outages: OutageDetector,
    pub retention: Retention,
    /// The time of the last tick.
    pub ticked_at: Option<LocalTime>,
    /// The last check of the stored outages, unless a write has made its reply useless.
    check: Option<RequestId>,
    /// The time of the last check.
    checked_at: LocalTime,
    /// Number of ended outages that this driver has stored since it last deleted old ones.
    ended_since_pruning: u64,
}

impl Recorder {
    pub(crate) fn new(timings: Timings, retention: RetentionConfig) -> Self {
        Self {
            outages: OutageDetector::new(timings),
            retention: Retention::new(retention),
            ticked_at: None,
            check: None,
            checked_at: LocalTime::ZERO,
            ended_since_pruning: 0,
        }
    }

    /// Records the driver's state at a tick, and since when it lasts. Returns false after a pause
    /// of the driver: the messages of that time are not handled yet, and may show that another
    /// driver has taken over.
    pub(crate) fn tick(
        &mut self,
        now: LocalTime,
        time: ClusterTime,
        tick: Duration,
        (state, since): (DriverState, LocalTime),
    ) -> bool {
        let to_time = |at: LocalTime| time - (now - at);
        let last_tick = self.ticked_at.replace(now).unwrap_or(now);
        if now > last_tick + 2 * tick {
            self.outages
                .evidence
                .record_state(DriverState::Paused, to_time(last_tick));
            self.outages
                .evidence
                .record_state(DriverState::Working, time);
            return false;
        }
        self.outages.evidence.record_state(state, to_time(since));
        true
    }

    /// The write of the changed outages. Only one such write is pending at a time.
    pub(crate) fn next_write(
        &mut self,
        epoch: Epoch,
        time: ClusterTime,
        store: &StoreLink,
    ) -> Option<StoreRequest> {
        if is_write_pending(store) {
            return None;
        }
        let write = Box::new(self.outages.log.next_write(time)?);
        self.check = None;
        Some(StoreRequest::WriteOutages { epoch, write })
    }

    /// Asks the store once in each lease interval whether it still has the written outages. A
    /// restore that loses no batch shows in no other reply.
    pub(crate) fn check_store(
        &mut self,
        now: LocalTime,
        store: &mut StoreLink,
        out: &mut Vec<Output>,
    ) {
        if let Some(version) = self.outages.log.expected_version()
            && now >= self.checked_at + self.outages.evidence.timings.lease_interval
            && !is_write_pending(store)
        {
            let id = store.next_id();
            self.check = Some(id);
            self.checked_at = now;
            out.push(Output::Store(id, StoreRequest::CheckOutages(version)));
        }
    }

    /// Whether a request is a write or a check of outages.
    pub(crate) fn has_sent(&self, id: RequestId, store: &StoreLink) -> bool {
        self.check == Some(id) || store.get(id).is_some_and(is_write)
    }

    /// Handles the reply to a write or a check of outages. A write that has failed stays pending,
    /// and is repeated.
    pub(crate) fn on_reply(
        &mut self,
        id: RequestId,
        reply: StoreReply,
        time: ClusterTime,
        limits: &FixedLimits,
        store: &mut StoreLink,
        out: &mut Vec<Output>,
    ) {
        match reply {
            StoreReply::Outages(Some(stored)) => {
                store.finish(id);
                self.outages.reconcile(*stored, time);
            }
            StoreReply::Committed(_) => {
                let Some(StoreRequest::WriteOutages { write, .. }) = store.finish(id) else {
                    return;
                };
                let kept = limits.kept_outages;
                let interval = PRUNE_EVERY.min(kept as u64);
                let mut is_pruning_due = false;
                let outages = write.records.iter().map(|record| &record.outage);
                for outage in outages.filter(|outage| outage.to.is_some()) {
                    self.ended_since_pruning += 1;
                    // The numbers continue across drivers, but outages don't end in their order. A
                    // long outage can even end when it is already among those to delete.
                    is_pruning_due |= outage.number.is_multiple_of(interval)
                        || self.ended_since_pruning >= interval
                        || write.progress.number.saturating_sub(outage.number) >= kept as u64;
                }
                if is_pruning_due {
                    self.ended_since_pruning = 0;
                    out.push(Output::Store(
                        store.next_id(),
                        StoreRequest::PruneOutages(kept),
                    ));
                }
                // The end of an outage is reported only when it is stored.
                for record in self.outages.log.on_stored(&write) {
                    out.push(Output::Event(DriverEvent::Outage(record)));
                }
            }
            _ => {}
        }
    }

    /// Drops what only the active driver needs.
    pub(crate) fn deactivate(&mut self) {
        self.outages.deactivate();
        self.check = None;
    }

    /// The requests that delete expired history.
    pub(crate) fn expire_history(
        &mut self,
        epoch: Epoch,
        time: ClusterTime,
        limits: &FixedLimits,
    ) -> Vec<StoreRequest> {
        let Some(expired) = self.retention.take_expired(time) else {
            return Vec::new();
        };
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

fn is_write(request: &StoreRequest) -> bool {
    matches!(request, StoreRequest::WriteOutages { .. })
}

fn is_write_pending(store: &StoreLink) -> bool {
    store.oldest_sent_at(is_write).is_some()
}
