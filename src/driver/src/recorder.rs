//! The driver's bookkeeping. It writes the outage log, and keeps the store from growing for ever:
//! it has old batches and old outage records deleted, and old size records merged. No decision
//! about a lease depends on any of this.
//!
//! The `OutageDetector` of `leasehold-metadata` finds the outages, from the batches and the reports
//! of nodes that the driver shows it. [`Recorder`] turns its results into store requests, and
//! handles the replies.

use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, LocalTime};
use leasehold_metadata::catalog::limits::FixedLimits;
use leasehold_metadata::catalog::storage_policy::{Retention, RetentionConfig};
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::outages::{DriverActivity, OutageDetector};
use leasehold_metadata::records::outages::PRUNE_EVERY;
use leasehold_metadata::records::request::{Epoch, StoreReply, StoreRequest};

use crate::messages::{DriverEvent, Output, RequestId};
use crate::store_link::StoreLink;

/// Creates the store requests that write the outage log. It also creates those that free space in
/// the store, by deleting old batches and old outage records, and by merging old size records.
#[derive(Debug)]
pub(crate) struct Recorder {
    /// Finds the outages and their causes. It gets the nodes' reports on a standby too, so that
    /// after a takeover it can explain an outage that began earlier.
    pub outages: OutageDetector,
    pub retention: Retention,
    /// The time of the last tick, by which a pause of the driver is noticed. `None` at the start,
    /// and after the tick interval has changed.
    pub ticked_at: Option<LocalTime>,
    /// The id of the last request that asked whether the store still has the outage records that
    /// this driver has written. Writing more outage records resets this to `None`, so that the
    /// outdated reply is ignored.
    pending_check: Option<RequestId>,
    /// When [`Self::check_store`] last sent a request.
    checked_at: LocalTime,
    /// The number of ended outages that this driver has stored since it last had old outage
    /// records deleted.
    ended_since_pruning: u64,
}

impl Recorder {
    pub(crate) fn new(timings: Timings, retention: RetentionConfig) -> Self {
        Self {
            outages: OutageDetector::new(timings),
            retention: Retention::new(retention),
            ticked_at: None,
            pending_check: None,
            checked_at: LocalTime::ZERO,
            ended_since_pruning: 0,
        }
    }

    /// Records what the driver is doing at this tick, such as waiting for the store, and since
    /// when. The outage detector uses that to name the causes of outages.
    ///
    /// Returns false at the first tick after a pause of the driver. The caller must not look for
    /// outages then, because the messages that arrived during the pause are not handled yet, and
    /// may show that another driver has taken over.
    pub(crate) fn tick(
        &mut self,
        now: LocalTime,
        time: ClusterTime,
        tick: Duration,
        (state, since): (DriverActivity, LocalTime),
    ) -> bool {
        let to_time = |at: LocalTime| time - (now - at);
        let last_tick = self.ticked_at.replace(now).unwrap_or(now);
        // More than a whole tick is missing, so the process was paused. See the test
        // `paused_driver_steps_down_after_it_was_replaced`.
        if now > last_tick + 2 * tick {
            self.outages
                .evidence
                .record_state(DriverActivity::Paused, to_time(last_tick));
            self.outages
                .evidence
                .record_state(DriverActivity::Working, time);
            return false;
        }
        self.outages.evidence.record_state(state, to_time(since));
        true
    }

    /// Returns the request that stores the outages which have begun, changed or ended. Returns
    /// `None` if there are none, or if the previous such write is still pending.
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
        self.pending_check = None;
        Some(StoreRequest::WriteOutages { epoch, write })
    }

    /// Asks the store once in each lease interval whether it still has the written outages. A
    /// restore from a very recent backup can lose an outage record but no batch, and the driver
    /// would not notice that in any other way.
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
            self.pending_check = Some(id);
            self.checked_at = now;
            out.push(Output::Store(id, StoreRequest::CheckOutages(version)));
        }
    }

    /// Whether the request with this id writes or checks the outage log, so that its reply belongs
    /// to [`Self::on_reply`].
    pub(crate) fn has_sent(&self, id: RequestId, store: &StoreLink) -> bool {
        self.pending_check == Some(id) || store.get(id).is_some_and(is_write)
    }

    /// Handles the store's reply to a write of outage records, or to a request that asked whether
    /// the store still has the records written earlier. A write that has failed stays pending, and
    /// is repeated.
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
            // The stored outage log has another version than the driver expected, for example after
            // a restore. Outages that the store has lost must be written again, or they could stay
            // open for ever. See the test
            // `end_of_an_outage_is_stored_again_if_a_restore_loses_only_that`.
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
                    // Old outage records are deleted in three cases:
                    //
                    // 1. The number of the outage is a multiple of `interval`. This works even if
                    //    the active driver changes often, and no driver stores many outages.
                    // 2. This driver has stored the ends of `interval` outages. Outages don't end
                    //    in the order of their numbers, so the first case can be rare for some
                    //    time. See the scenario `outages-end-out-of-order`.
                    // 3. The outage was so long that `kept` newer ones have begun, so its own
                    //    record is too old to keep. See the scenario `long-outage-above-the-limit`.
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
                // The event for the end of an outage is emitted only here, after the store has
                // committed that end.
                for record in self.outages.log.on_stored(&write) {
                    out.push(Output::Event(DriverEvent::Outage(record)));
                }
            }
            _ => {}
        }
    }

    /// Forgets the open outages when the driver stops being active. The next active driver
    /// continues those that are stored.
    pub(crate) fn deactivate(&mut self) {
        self.outages.deactivate();
        self.pending_check = None;
    }

    /// Returns the requests that free space in the store. One asks which batches are older than
    /// their retention time, and its reply leads to a history compaction. The other merges old size
    /// records. The list is empty except once in each cleanup interval.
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
