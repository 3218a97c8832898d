//! Shows each stored batch: the leases that it has changed, its size, and the timing of its write.
//! The work for a batch is proportional to its changed leases, not to all leases.

use std::sync::Arc;
use std::time::Duration;

use leasehold_format::codec::naive_size;
use leasehold_format::model::diff::{
    LeaseChange, LeaseUpdate, count_prolonged_after_expiry, earliest_prolonged_expiration,
};
use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::DurationExt;
use leasehold_format::model::tracker::{TrackerEvent, tracker_events};
use leasehold_metadata::catalog::rules::MISREAD_EXPLANATION;
use leasehold_metadata::records::StoredState;
use tracing::{debug, warn};

use crate::live_event::{BatchStats, LeaseInfo, LiveEvent, Renewal};
use crate::metrics::{Metrics, observe};
use crate::recent_peak::RecentPeak;
use crate::state_machine::{LeasesByHolder, StateMachine};
use crate::store_client::batch_matcher::{ReceivedBatch, WriteStats};
use crate::view::View;

/// Writes the batches into the view, the metrics and the log.
pub(super) struct BatchReporter {
    view: Arc<View>,
    /// Accepted leases in the latest batch, including expired ones.
    pub accepted: LeasesByHolder,
    /// Groups whose offer was declined by a node that named another node instead. The metrics
    /// count these offers as `redirected`, not as `cancelled`.
    redirected: GroupSet,
    recent_peak: RecentPeak,
}

impl BatchReporter {
    pub(super) fn new(view: Arc<View>) -> Self {
        Self {
            view,
            accepted: LeasesByHolder::new(),
            redirected: GroupSet::default(),
            recent_peak: RecentPeak::default(),
        }
    }

    /// Shows the batch that was stored at the start.
    pub(super) fn on_recovered(
        &mut self,
        cluster: &dyn StateMachine,
        state: &StoredState,
        update: &Arc<LeaseUpdate>,
    ) {
        self.count_changes(cluster, update);
        self.view.set_leases(update.clone());
        self.view.update_status(|status| {
            status.record_bytes = state.record_bytes;
            status.naive_bytes = naive_size(&update.batch) as u64;
        });
    }

    pub(super) fn on_redirected(&mut self, group: GroupId) {
        self.redirected.insert(group);
    }

    /// Shows the leases of a batch from the watch. `decode_time` is `None` if the watch did not
    /// have to decode it.
    pub(super) fn on_watched(
        &mut self,
        cluster: &dyn StateMachine,
        update: &Arc<LeaseUpdate>,
        decode_time: Option<Duration>,
    ) {
        if let Some(decode_time) = decode_time {
            observe(&self.view.metrics().decode_time, decode_time);
            self.view
                .update_status(|status| status.decode_us = decode_time.micros());
        }
        self.count_changes(cluster, update);
        self.view.set_leases(update.clone());
        self.publish_changes(update);
        let rules = cluster.cluster_settings().model.rules();
        if rules.misreads(&update.batch) {
            self.count_misread_batch();
        }
        self.view.update_status(|status| status.batches += 1);
    }

    /// Counts a batch from which Ignite would read wrong holders, and warns of the first one.
    fn count_misread_batch(&self) {
        let mut is_first = false;
        self.view.update_status(|status| {
            is_first = status.misread_batches == 0;
            status.misread_batches += 1;
        });
        if is_first {
            warn!("a batch is stored that Ignite would misread: {MISREAD_EXPLANATION}");
        }
    }

    /// Counts the accepted leases of each holder, and adds the expired leases and the results of
    /// offers to the metrics.
    fn count_changes(&mut self, cluster: &dyn StateMachine, update: &LeaseUpdate) {
        if update.changes.is_empty() {
            return;
        }
        self.accepted.clear();
        for (holder, _, count) in update.batch.accepted_counts() {
            *self.accepted.entry(holder).or_default() += count as u64;
        }
        let metrics = self.view.metrics();
        let (mut accepted, mut redirected, mut cancelled) = (0, 0, 0);
        for LeaseChange { old, new } in update.changes.iter() {
            let Some(old) = old else { continue };
            let continued = new.as_ref().filter(|new| new.start == old.start);
            if old.accepted {
                if continued.is_none() && !cluster.is_planned_end(old) {
                    metrics.expired.inc();
                }
                continue;
            }
            match continued {
                Some(new) if new.accepted => accepted += 1,
                Some(_) => continue,
                None if self.redirected.contains(&old.group) => redirected += 1,
                None => cancelled += 1,
            }
            self.redirected.remove(&old.group);
        }
        for (result, count) in [
            ("accepted", accepted),
            ("redirected", redirected),
            ("cancelled", cancelled),
        ] {
            if count > 0 {
                metrics
                    .negotiations
                    .get_or_create(&[("result", result)])
                    .inc_by(count);
            }
        }
    }

    fn publish_changes(&self, update: &LeaseUpdate) {
        if !self.view.has_subscribers() {
            return;
        }
        let revision = update.revision;
        let time = update.time.physical();
        let publish = |event: fn(LeaseInfo) -> LiveEvent, lease: &Lease| {
            let lease = lease.clone();
            self.view.publish(event(LeaseInfo {
                revision,
                time,
                lease,
            }));
        };
        for event in tracker_events(revision, &update.changes) {
            match &event {
                TrackerEvent::Elected { lease, .. } => publish(LiveEvent::Elected, lease),
                TrackerEvent::Expired { lease, .. } => publish(LiveEvent::Expired, lease),
            }
        }
        for LeaseChange { old, new } in update.changes.iter() {
            let Some(new) = new else {
                continue;
            };
            match old.as_ref().filter(|old| old.start == new.start) {
                None if !new.accepted => publish(LiveEvent::Granted, new),
                Some(old) if old.prolongable && !new.prolongable => publish(LiveEvent::Denied, new),
                _ => {}
            }
        }
    }

    /// Adds a stored batch to the metrics, and returns its timing if it is a renewal.
    pub(super) fn count_stored(
        &mut self,
        cluster: &dyn StateMachine,
        write: &WriteStats,
        batch: &ReceivedBatch,
    ) -> Option<Renewal> {
        let metrics = self.view.metrics();
        match write.stored_at {
            Some(stored_at) => observe(&metrics.watch_latency, stored_at.real.elapsed()),
            None => count_write_of_other_driver(metrics, write.is_renewal, &batch.update),
        }
        let renewal = self.measure_renewal(cluster, write, batch);
        if let Some(renewal) = renewal {
            self.view.add_renewal(renewal);
        }
        let row = &write.row;
        if row.is_delta() {
            metrics.delta_bytes.inc_by(row.record_bytes);
        } else {
            metrics.snapshot_bytes.inc_by(row.record_bytes);
        }
        metrics.bookkeeping_bytes.inc_by(row.bookkeeping_bytes);
        metrics.naive_bytes.inc_by(row.naive_bytes);
        metrics.last_bytes.set(row.record_bytes as i64);
        metrics.largest_bytes.set(self.recent_peak.add(row) as i64);
        renewal
    }

    /// Shows and logs the size and timing of a stored batch.
    pub(super) fn show_stored(&self, write: WriteStats, renewal: Option<Renewal>) {
        let row = write.row;
        debug!(
            revision = row.revision,
            cause = row.cause,
            format = row.format,
            changed = row.changed,
            record_bytes = row.record_bytes,
            encode_us = write.encode_time.as_micros(),
            store_us = write.store_time.as_micros(),
            margin_ms = renewal.map(|renewal| renewal.margin_ms),
            "batch stored"
        );
        self.view.add_size_record(&row);
        self.view.update_status(|status| {
            status.record_bytes = row.record_bytes;
            status.naive_bytes = row.naive_bytes;
            status.total_stored_bytes = status.total_stored_bytes.saturating_add(row.stored_bytes);
            status.total_naive_bytes = status.total_naive_bytes.saturating_add(row.naive_bytes);
            status.encode_us = write.encode_time.micros();
            status.store_us = write.store_time.micros();
            if !row.is_delta() {
                status.snapshots += 1;
            }
            if let Some(Renewal { margin_ms, .. }) = renewal {
                status.margin_ms = Some(margin_ms);
                let lowest = status.lowest_margin_ms.unwrap_or(margin_ms);
                status.lowest_margin_ms = Some(lowest.min(margin_ms));
            }
        });
        if self.view.has_subscribers() {
            self.view
                .publish(LiveEvent::Stored(Box::new(BatchStats { row, renewal })));
        }
    }

    /// The timing of a batch, if it is a renewal that prolongs any lease.
    fn measure_renewal(
        &self,
        cluster: &dyn StateMachine,
        write: &WriteStats,
        batch: &ReceivedBatch,
    ) -> Option<Renewal> {
        if !write.is_renewal {
            return None;
        }
        let old = &batch.previous.as_ref()?.batch;
        let new = &batch.update.batch;
        let expiration = earliest_prolonged_expiration(old, new)?.time();
        let time = write.stored_at.map_or(batch.time, |at| at.cluster);
        let due = expiration - cluster.cluster_settings().timings.due_within();
        let left = expiration.signed_duration_since(time);
        let renewal = Renewal {
            revision: write.row.revision,
            time: time.millis(),
            margin_ms: cluster.margin(left).millis(),
            late_ms: (time - due).millis(),
            encode_us: write.encode_time.micros(),
            store_us: write.store_time.micros(),
        };
        let metrics = self.view.metrics();
        metrics.margin.observe(renewal.margin_ms as f64 / 1e3);
        metrics.lateness.observe(renewal.late_ms as f64 / 1e3);
        if expiration <= time {
            let expired = count_prolonged_after_expiry(old, new, time);
            metrics.expired.inc_by(expired as u64);
        }
        Some(renewal)
    }
}

/// Counts a batch that another driver has written.
fn count_write_of_other_driver(metrics: &Metrics, is_renewal: bool, update: &LeaseUpdate) {
    metrics.renewals.inc_by(is_renewal.into());
    let start = |lease: &Option<Lease>| lease.as_ref().map(|lease| lease.start);
    let is_grant =
        |change: &&LeaseChange| change.new.is_some() && start(&change.new) != start(&change.old);
    let granted = update.changes.iter().filter(is_grant).count();
    metrics.granted.inc_by(granted as u64);
}
