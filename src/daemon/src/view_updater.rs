//! Turns what happens in the event loop into the view, the metrics and the log.
//!
//! The event loop calls an `on_…` method of `ViewUpdater` for each event, store reply and watched
//! batch, and calls `refresh` periodically to recompute the status. To *show* something here means
//! to put it into the view. Nothing in this file affects a lease.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use leasehold_driver::messages::DriverEvent;
use leasehold_embed::clock::monotonic as now;
use leasehold_format::codec::naive_size;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::{
    LeaseChange, LeaseUpdate, count_prolonged_after_expiry, earliest_prolonged_expiration,
};
use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::ids::{GroupKind, NodeId, NodeName};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::time::{ClusterTime, DurationExt, LocalTime, SignedDuration};
use leasehold_format::model::tracker::{TrackerEvent, tracker_events};
use leasehold_metadata::catalog::change::CatalogChange;
use leasehold_metadata::catalog::members::MemberState;
use leasehold_metadata::catalog::rules::MISREAD_EXPLANATION;
use leasehold_metadata::records::StoredState;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use leasehold_metadata::records::watch::WatchedRevision;
use leasehold_sketch::statistics::KeySnapshot;
use serde_json::{Map, Value};
use tracing::{Level, debug, enabled, info, warn};

use crate::DaemonError;
use crate::clock::{ClockStepDetector, Speed};
use crate::commit_times::CommitHistograms;
use crate::event::{DaemonEvent, LocalClusterEvent};
use crate::event_log::log_event;
use crate::live_event::{BatchStats, LeaseInfo, LiveEvent, Renewal};
use crate::metrics::{Metrics, observe};
use crate::missing_nodes::MissingNodes;
use crate::node_loads::NodeLoad;
use crate::outage_reporter::OutageReporter;
use crate::recent_peak::RecentPeak;
use crate::settings::ProcessSettings;
use crate::state_machine::{LeasesByHolder, StateMachine};
use crate::status::{FirstAllServed, NodeState, Status};
use crate::store_client::{CompletedCall, ReceivedBatch, StoredBatch, WriteStats};
use crate::view::{MAX_STALL, View};

/// Cluster time between two log lines about the status. There is at most one in a second of real
/// time.
const STATUS_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Real time between two log lines about progress while leases are missing.
const GRANT_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// At full speed, sled defers its syncs. This is the real time between two syncs if no output needs
/// one earlier. More frequent syncs would only write history to the disk that is compacted soon
/// after.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// Requests for the traffic of the exchange share one result for this time, so that many of them
/// don't slow the event loop.
const MAX_EXCHANGE_AGE: Duration = Duration::from_millis(50);

/// Cluster time by which events must be late to count as lag.
const LAG_THRESHOLD: Duration = Duration::from_secs(2);

/// Minimum time between two log lines about lag.
const LAG_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Lease intervals after which a cluster that has not served any group yet counts as degraded.
const MAX_START_INTERVALS: u32 = 3;

/// Keeps the view, the metrics and the log up to date. The work for a batch is proportional to its
/// changed leases, not to all leases.
pub(crate) struct ViewUpdater {
    view: Arc<View>,
    speed: Speed,
    started_at: Instant,
    /// Why the store has refused a write, until any process has written again.
    store_error: Option<String>,
    /// When the first request since the store's last answer was sent, or `None` if there was none.
    /// It shows for how long the store has been silent.
    unanswered_since: Option<Instant>,
    /// Accepted leases in the latest batch, including expired ones.
    accepted: LeasesByHolder,
    /// Whether all groups have been served at some time.
    has_served_all: bool,
    pub outages: OutageReporter,
    missing_nodes: MissingNodes,
    /// Groups whose offer was declined by a node that named another node instead. The metrics
    /// count these offers as `redirected`, not as `cancelled`.
    redirected: GroupSet,
    /// Latest id and number of starts of each node.
    starts: BTreeMap<NodeName, (NodeId, u64)>,
    commits: CommitHistograms,
    recent_peak: RecentPeak,
    clock_steps: ClockStepDetector,
    lag_logged_at: Option<Instant>,
    synced_at: Instant,
    exchange_shown_at: Option<Instant>,
    /// The event loop's time of the latest log line about the status.
    status_logged_at: LocalTime,
    /// Real time of the latest log line about the status, or `None` before the first one.
    status_logged_at_real: Option<Instant>,
    /// The number of accepted leases when `log_grant_progress` last looked. `None` if no lease was
    /// missing then.
    grant_progress: Option<GrantProgress>,
}

/// The number of accepted leases at some time.
#[derive(Clone, Copy, Debug)]
struct GrantProgress {
    at: Instant,
    accepted: u64,
}

impl ViewUpdater {
    /// Shows the recovered state in the view. Recovered leases do not count as granted.
    ///
    /// The status is complete when this returns, because the server may answer before the event
    /// loop's first turn.
    pub(crate) fn new(
        view: Arc<View>,
        cluster: &mut dyn StateMachine,
        stored: Option<(&StoredState, &Arc<LeaseUpdate>)>,
        speed: Speed,
    ) -> Result<Self, DaemonError> {
        view.set_tables(cluster.catalog().tables());
        view.metrics().speed.set(match speed {
            Speed::Times(factor) => factor,
            Speed::Max => 0.0,
        });
        let mut updater = Self {
            view: view.clone(),
            speed,
            started_at: now(),
            store_error: None,
            unanswered_since: None,
            accepted: LeasesByHolder::new(),
            has_served_all: false,
            outages: OutageReporter::new(view.clone(), cluster.is_simulated())?,
            missing_nodes: MissingNodes::default(),
            redirected: GroupSet::default(),
            starts: BTreeMap::new(),
            commits: CommitHistograms::new(),
            recent_peak: RecentPeak::default(),
            clock_steps: ClockStepDetector::start(),
            lag_logged_at: None,
            synced_at: now(),
            exchange_shown_at: None,
            status_logged_at: cluster.now(),
            status_logged_at_real: None,
            grant_progress: None,
        };
        updater.show_settings(cluster.process_settings());
        view.update_status(|status| {
            status.assumed_starts = cluster.catalog().record().assumed_ages;
        });
        if let Some((state, update)) = stored {
            updater.count_changes(cluster, update);
            view.set_leases(update.clone());
            view.update_status(|status| {
                status.record_bytes = state.record_bytes;
                status.naive_bytes = naive_size(&update.batch) as u64;
            });
        }
        updater.update_status(cluster);
        Ok(updater)
    }

    fn show_settings(&self, settings: Arc<ProcessSettings>) {
        let store = settings.cluster.store;
        self.view.set_settings(settings);
        self.view
            .update_status(|status| status.set_store_settings(&store));
    }

    /// Shows the present traffic between drivers and nodes.
    pub(crate) fn show_exchange(&mut self, cluster: &dyn StateMachine) {
        if self
            .exchange_shown_at
            .is_none_or(|at| at.elapsed() >= MAX_EXCHANGE_AGE)
        {
            cluster.write_exchange(&self.view);
            self.exchange_shown_at = Some(now());
        }
    }

    /// Shows the load of a simulated node.
    pub(crate) fn on_load(&self, cluster: &dyn StateMachine, snapshot: Arc<KeySnapshot>) {
        self.view.set_load(NodeLoad {
            snapshot,
            received_at: cluster.cluster_time(cluster.now()),
            error: None,
        });
    }

    /// Notes that the event loop is about to sleep for at most `timeout`. If it stays away much
    /// longer, the status reports that it stands still.
    pub(crate) fn on_wait(&self, timeout: Duration) {
        self.view.expect_turn_within(timeout);
    }

    /// Records how late the event loop handles an event.
    pub(crate) fn on_lag(&self, lag: Duration) {
        observe(&self.view.metrics().lag, lag);
    }

    /// Starts the timer for `silence_error`, unless it is running. Only requests that a driver
    /// repeats until it has an answer start it.
    pub(crate) fn on_call(&mut self, request: &StoreRequest) {
        if matches!(
            request,
            StoreRequest::ReadRecord | StoreRequest::SwapRecord(_) | StoreRequest::Write(_)
        ) {
            self.unanswered_since.get_or_insert_with(now);
        }
    }

    /// An error message if the store has not answered a real driver for too long. `store_error`
    /// does not cover this, because a store that hangs refuses nothing, and a standby may not write
    /// at all.
    fn silence_error(&self, cluster: &dyn StateMachine) -> Option<String> {
        let silence = self
            .unanswered_since
            .filter(|_| !cluster.is_simulated())?
            .elapsed();
        let limit = cluster
            .cluster_settings()
            .timings
            .due_within()
            .max(MAX_STALL);
        (silence > limit).then(|| format!("the store has not answered for {} s", silence.as_secs()))
    }

    /// Shows whether the store accepts writes, and records how long a batch write took.
    pub(crate) fn on_call_completed(&mut self, completed: &CompletedCall) {
        if !matches!(
            completed.reply,
            StoreReply::Unknown(_) | StoreReply::Unavailable(_)
        ) {
            self.unanswered_since = None;
        }
        match &completed.reply {
            StoreReply::Unknown(_) => {}
            // These replies don't show whether the store accepts writes. For example, reads and
            // deletions succeed even on a full disk.
            StoreReply::Read(_)
            | StoreReply::Record(_)
            | StoreReply::Outages(_)
            | StoreReply::Conflict(_)
            | StoreReply::Unencodable(_) => {}
            _ if completed.is_optional => {}
            StoreReply::Unavailable(reason) => self.set_store_error(Some(reason)),
            _ => self.set_store_error(None),
        }
        if let Some(write) = completed.write.as_ref().filter(|write| write.is_stored()) {
            let metrics = self.view.metrics();
            observe(&metrics.encode_time, write.encode_time);
            observe(&metrics.store_time, write.store_time);
            self.commits.add(
                write.encode_time,
                write.store_time,
                write.has_simulated_delay,
            );
        }
    }

    fn set_store_error(&mut self, error: Option<&str>) {
        if self.store_error.as_deref() == error {
            return;
        }
        match (&self.store_error, error) {
            (None, Some(error)) => warn!("the store refuses writes: {error}"),
            (Some(_), None) => info!("the store accepts writes again"),
            _ => {}
        }
        self.store_error = error.map(str::to_owned);
        self.view.update_status(|status| {
            status.store_error.clone_from(&self.store_error);
            // Only the next refresh may clear `error`, because the cluster can have other errors
            // too.
            if self.store_error.is_some() {
                status.error.clone_from(&self.store_error);
            }
        });
    }

    /// Shows and logs an event of the cluster.
    pub(crate) fn on_event(&mut self, cluster: &mut dyn StateMachine, event: &DaemonEvent) {
        // The log line for an active driver names its epoch, which is a revision of the store. Sync
        // the store first, so that the log names no revision that a crash could undo.
        let shows_stored = matches!(
            event,
            DaemonEvent::Driver {
                event: DriverEvent::Active { .. },
                ..
            }
        );
        if !shows_stored || self.sync_store() {
            log_event(event);
        }
        let view = &self.view;
        let time = cluster.cluster_time(cluster.now());
        match event {
            DaemonEvent::Driver { driver, event } => self.on_driver_event(time, *driver, event),
            DaemonEvent::NodeUp(node) => {
                // A node that connects again under the same id has not started again.
                let before = self.starts.get(&node.name);
                if before.is_none_or(|(id, _)| *id != node.id) {
                    let starts = before.map_or(0, |(_, starts)| *starts) + 1;
                    self.starts.insert(node.name.clone(), (node.id, starts));
                }
                view.publish(LiveEvent::NodeUp {
                    time: time.millis(),
                    name: node.name.clone(),
                    id: node.id,
                });
            }
            DaemonEvent::NodeDown(name) => view.publish(LiveEvent::NodeDown {
                time: time.millis(),
                name: name.clone(),
            }),
            DaemonEvent::Catalog(
                CatalogChange::TablesCreated(_) | CatalogChange::TablesDropped(_),
            ) => {
                view.set_tables(cluster.catalog().tables());
            }
            DaemonEvent::Catalog(CatalogChange::Settings(settings)) => {
                self.publish_settings(cluster, settings.clone());
            }
            DaemonEvent::Catalog(CatalogChange::MemberState(name, MemberState::Removed)) => {
                view.publish(LiveEvent::NodeRemoved {
                    time: time.millis(),
                    name: name.clone(),
                });
            }
            DaemonEvent::Local(event) => self.on_local_event(cluster, time, event),
            _ => {}
        }
    }

    /// Publishes the new values of the cluster's settings that have changed, if there are any.
    pub(crate) fn publish_settings(
        &self,
        cluster: &dyn StateMachine,
        settings: Map<String, Value>,
    ) {
        if !settings.is_empty() {
            let time = cluster.cluster_time(cluster.now()).millis();
            self.view
                .publish(LiveEvent::SettingsChanged { time, settings });
        }
    }

    fn on_local_event(
        &mut self,
        cluster: &mut dyn StateMachine,
        time: ClusterTime,
        event: &LocalClusterEvent,
    ) {
        match event {
            LocalClusterEvent::OperationExecuted {
                description,
                is_fault,
            } => self.view.publish(LiveEvent::Operation {
                time: time.millis(),
                operation: description.clone(),
                fault: *is_fault,
            }),
            LocalClusterEvent::ServingStarted(interruptions) => {
                for interruption in interruptions {
                    observe(&self.view.metrics().outages, *interruption);
                }
                // Update the status as soon as all partitions are served for the first time. In a
                // fast simulation, the next periodic refresh can be minutes of cluster time away.
                if !self.has_served_all && cluster.first_all_served_at().is_some() {
                    self.update_status(cluster);
                    self.view.update_timeline();
                }
            }
            LocalClusterEvent::Outage(record) => {
                let has_begun_or_ended = self.outages.show(record);
                // The chart of the leaseholders must show the start and the end of the outage, also
                // in a fast simulation.
                if has_begun_or_ended {
                    self.update_status(cluster);
                    self.view.update_timeline();
                }
            }
            _ => {}
        }
    }

    fn on_driver_event(&mut self, time: ClusterTime, driver: usize, event: &DriverEvent) {
        self.outages.on_driver_event(event);
        let metrics = self.view.metrics();
        let on_unconfirmed = |result, reason: &str| {
            metrics.writes.get_or_create(&[("result", result)]).inc();
            self.view.publish(LiveEvent::WriteUnconfirmed {
                time: time.millis(),
                reason: reason.to_owned(),
            });
        };
        match event {
            DriverEvent::BatchStored { cause, .. } => {
                metrics
                    .granted
                    .inc_by((cause.granted + cause.handed_over).into());
                metrics.renewals.inc_by(cause.renewal.into());
                metrics.committed_writes.inc();
            }
            DriverEvent::WriteConflict => on_unconfirmed("conflict", "another process wrote first"),
            DriverEvent::WriteUnknown(reason) => on_unconfirmed("unknown", reason),
            DriverEvent::WriteFailed(reason) | DriverEvent::BatchTooLarge(reason) => {
                on_unconfirmed("failed", reason);
            }
            DriverEvent::Rebalancing(leases) => {
                metrics.moved.inc_by(*leases as u64);
            }
            DriverEvent::Redirected(group) => {
                self.redirected.insert(*group);
            }
            DriverEvent::Active { .. } => {
                let driver = driver + 1;
                self.view.publish(LiveEvent::DriverActive {
                    time: time.millis(),
                    driver,
                });
            }
            _ => {}
        }
    }

    /// Shows a revision from the watch.
    pub(crate) fn on_watched(
        &mut self,
        cluster: &dyn StateMachine,
        event: &WatchedRevision,
        decode_time: Duration,
    ) {
        if let Some(damage) = &event.damage {
            warn!("a stored value is damaged, and counts as lost: {damage}");
        } else if let Some(reason) = &event.reread_reason {
            warn!("{reason}: the leases were read again from the store");
        }
        if let Some(update) = &event.update {
            if !event.is_undecoded {
                observe(&self.view.metrics().decode_time, decode_time);
                self.view
                    .update_status(|status| status.decode_us = decode_time.micros());
            }
            self.count_changes(cluster, update);
            self.view.set_leases(update.clone());
            self.publish_changes(update);
            if cluster
                .cluster_settings()
                .model
                .rules()
                .misreads(&update.batch)
            {
                self.count_misread_batch();
            }
            self.view.update_status(|status| status.batches += 1);
        }
        // Advance the safe time only after the leases are in the view, because readers that wait
        // for the safe time then read the leases.
        if let Some(time) = event.heartbeat {
            self.view.advance_safe_time(time);
            // A stored heartbeat shows that the store accepts writes again. A standby whose
            // takeover failed writes nothing more, so it would otherwise keep its error forever.
            self.set_store_error(None);
        }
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

    /// Updates the number of accepted leases of each holder from the changes of a batch, and counts
    /// the expired leases and the results of offers in the metrics.
    fn count_changes(&mut self, cluster: &dyn StateMachine, update: &LeaseUpdate) {
        let metrics = self.view.metrics();
        let mut negotiations = BTreeMap::<_, u64>::new();
        for LeaseChange { old, new } in update.changes.iter() {
            let is_same = |new: &&Lease| old.as_ref().is_some_and(|old| old.start == new.start);
            let continued = new.as_ref().filter(is_same);
            if let Some(lease) = old.as_ref().filter(|lease| lease.accepted) {
                *self.accepted.entry(lease.holder_id).or_default() -= 1;
                if continued.is_none() && !cluster.is_planned_end(lease) {
                    metrics.expired.inc();
                }
            } else if let Some(lease) = old {
                let result = match continued {
                    Some(new) if new.accepted => Some("accepted"),
                    Some(_) => None,
                    None if self.redirected.contains(&lease.group) => Some("redirected"),
                    None => Some("cancelled"),
                };
                if let Some(result) = result {
                    self.redirected.remove(&lease.group);
                    *negotiations.entry(result).or_default() += 1;
                }
            }
            if let Some(lease) = new.as_ref().filter(|lease| lease.accepted) {
                *self.accepted.entry(lease.holder_id).or_default() += 1;
            }
        }
        for (result, count) in negotiations {
            let counter = metrics.negotiations.get_or_create(&[("result", result)]);
            counter.inc_by(count);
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

    /// Shows the size and timing of stored batches.
    pub(crate) fn on_stored(
        &mut self,
        cluster: &dyn StateMachine,
        batches: impl IntoIterator<Item = StoredBatch>,
    ) {
        for (write, batch) in batches {
            let metrics = self.view.metrics();
            match write.stored_at {
                Some(stored_at) => observe(&metrics.watch_latency, stored_at.real.elapsed()),
                None => count_write_of_other_driver(metrics, write.is_renewal, &batch.update),
            }
            let renewal = self.measure_renewal(cluster, &write, &batch);
            if let Some(renewal) = renewal {
                self.view.add_renewal(renewal);
            }
            let row = write.row;
            let encode_time = write.encode_time;
            let store_time = write.store_time;
            if row.is_delta() {
                metrics.delta_bytes.inc_by(row.record_bytes);
            } else {
                metrics.snapshot_bytes.inc_by(row.record_bytes);
            }
            metrics.bookkeeping_bytes.inc_by(row.bookkeeping_bytes);
            metrics.naive_bytes.inc_by(row.naive_bytes);
            metrics.last_bytes.set(row.record_bytes as i64);
            metrics.largest_bytes.set(self.recent_peak.add(&row) as i64);
            if enabled!(Level::DEBUG) && !self.sync_store() {
                return;
            }
            debug!(
                revision = row.revision,
                cause = row.cause,
                format = row.format,
                changed = row.changed,
                record_bytes = row.record_bytes,
                encode_us = encode_time.as_micros(),
                store_us = store_time.as_micros(),
                margin_ms = renewal.map(|renewal| renewal.margin_ms),
                "batch stored"
            );
            self.view.add_size_record(&row);
            self.view.update_status(|status| {
                status.record_bytes = row.record_bytes;
                status.naive_bytes = row.naive_bytes;
                status.total_stored_bytes =
                    status.total_stored_bytes.saturating_add(row.stored_bytes);
                status.total_naive_bytes = status.total_naive_bytes.saturating_add(row.naive_bytes);
                status.encode_us = encode_time.micros();
                status.store_us = store_time.micros();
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

    /// Shows the present status, and logs it now and then. `late` is the cluster time by which the
    /// latest event was late.
    pub(crate) fn refresh(&mut self, cluster: &mut dyn StateMachine, late: Duration) {
        self.update_status(cluster);
        self.view.update_timeline();
        self.log_status(cluster);
        self.log_grant_progress();
        if self.synced_at.elapsed() >= SYNC_INTERVAL {
            self.sync_store();
        }
        let is_logged = |at: Instant| now().duration_since(at) < LAG_LOG_INTERVAL;
        if late > LAG_THRESHOLD && !self.lag_logged_at.is_some_and(is_logged) {
            self.lag_logged_at = Some(now());
            let late_ms = late.millis();
            warn!(
                late_ms,
                "cluster time can't keep up with speed {}", self.speed
            );
        }
        let max_skew = cluster.cluster_settings().timings.max_skew;
        if let Some(step) = self.clock_steps.detect_step(max_skew) {
            self.view.metrics().clock_steps.inc();
            let step_ms = step.millis();
            warn!(
                step_ms,
                "this machine's clock was set; cluster time does not follow it"
            );
        }
    }

    /// Syncs the store, so that all that the view shows is durable. Returns false if the store has
    /// failed, in which case the next write ends the event loop.
    pub(crate) fn sync_store(&mut self) -> bool {
        let is_synced = self.view.sync_store().is_ok();
        self.synced_at = now();
        is_synced
    }

    /// Syncs the store and shows the final status when the event loop ends with `result`. Returns
    /// the first error.
    pub(crate) fn on_end(
        &mut self,
        cluster: &mut dyn StateMachine,
        result: Result<(), DaemonError>,
    ) -> Result<(), DaemonError> {
        self.view.expect_turn_within(Duration::MAX);
        let result = result.and(self.view.sync_store().map_err(DaemonError::StoreFailed));
        if let Err(error) = &result {
            self.store_error = Some(error.to_string());
        }
        self.update_status(cluster);
        result
    }

    pub(crate) fn update_status(&mut self, cluster: &mut dyn StateMachine) {
        let view = Arc::clone(&self.view);
        let leases = view.leases();
        view.update_status(|status| self.write_status(status, cluster, leases.as_deref()));
        cluster.write_peers(&view);
        // Another driver may have changed the settings.
        let settings = cluster.process_settings();
        if !Arc::ptr_eq(&settings, &view.settings()) {
            self.show_settings(settings);
        }
    }

    fn write_status(
        &mut self,
        status: &mut Status,
        cluster: &mut dyn StateMachine,
        leases: Option<&LeaseUpdate>,
    ) {
        status.time = cluster.cluster_time(cluster.now()).millis();
        status.elapsed_ms = (cluster.now() - cluster.started_at()).millis();
        status.real_us = self.started_at.elapsed().micros();
        status.tables = cluster.catalog().tables().count(GroupKind::Table);
        status.groups = cluster.catalog().tables().group_count();

        let metrics = self.view.metrics();
        let writes = |result| metrics.writes.get_or_create(&[("result", result)]).get();
        status.granted = metrics.granted.get();
        status.expired = metrics.expired.get();
        status.renewals = metrics.renewals.get();
        status.writes_unconfirmed = ["conflict", "unknown", "failed"].map(writes).iter().sum();
        status.snapshot_bytes = metrics.snapshot_bytes.get();
        status.delta_bytes = metrics.delta_bytes.get();
        status.commit_times = self.commits.times(self.view.store().defers_sync());

        let mut held = None;
        if let Some(update) = leases {
            status.revision = update.revision;
            status.leases = update.batch.len() as u64;
            held = held_at(&update.batch, status.cluster_time());
            status.overdue_margin_ms =
                overdue_margin(cluster, &update.batch, status.cluster_time())
                    .map(SignedDuration::millis);
        }
        let held = held.as_ref().unwrap_or(&self.accepted);
        status.accepted = held.values().sum();
        status.broken_assumptions = cluster.broken_assumptions();
        status.error = None;
        let unserved_since = cluster.write_status(status, held);
        if !self.has_served_all && status.groups > 0 && status.served == status.groups {
            self.has_served_all = true;
            let served_at = cluster.first_all_served_at().unwrap_or(cluster.now());
            status.first_all_served = Some(FirstAllServed {
                elapsed_ms: (served_at - cluster.started_at()).millis(),
                real_us: status.real_us,
            });
        }
        for node in &mut status.nodes {
            node.starts += self.starts.get(&node.name).map_or(0, |(_, starts)| *starts);
        }
        if !cluster.is_simulated() {
            let lease_interval = cluster.cluster_settings().timings.lease_interval;
            self.missing_nodes.check(status, lease_interval);
        }
        status.store_error = self
            .store_error
            .clone()
            .or_else(|| self.silence_error(cluster));
        let error = status.store_error.clone().or(status.error.take());
        status.error = error.or_else(|| self.serving_error(status, cluster, unserved_since));
    }

    /// The error for the status if no group is served. `None` if some groups are served, if there
    /// are none, or while a simulation grants its first leases.
    fn serving_error(
        &self,
        status: &Status,
        cluster: &dyn StateMachine,
        unserved_since: Option<LocalTime>,
    ) -> Option<String> {
        // The leases of the last dropped table expire, but no partition needs them.
        if status.groups == 0 {
            return None;
        }
        if status.without_candidate == status.groups {
            let has_wrong_clock = status
                .nodes
                .iter()
                .any(|node| node.state == NodeState::WrongClock);
            return Some(if has_wrong_clock {
                "no replica is up with a correct clock".to_owned()
            } else {
                "no replica is available".to_owned()
            });
        }
        let timings = &cluster.cluster_settings().timings;
        let interval = timings.lease_interval;
        let is_overdue = unserved_since
            .is_some_and(|since| cluster.now() > since + MAX_START_INTERVALS * interval);
        let is_interrupted = status.outage.is_some_and(|outage| outage.to.is_none());
        let has_accepted = self.accepted.values().any(|count| *count > 0);
        let error = if has_accepted && status.accepted == 0 && status.served == 0 {
            "all leases have expired"
        } else if status.served + status.unknown == 0 && (is_interrupted || is_overdue) {
            "no partition is served"
        } else if status.served == 0 && !cluster.is_simulated() {
            "no connected node serves a partition"
        } else {
            return None;
        };
        if Duration::from_micros(status.store_us) > timings.due_within() {
            let seconds = status.store_us as f64 / 1e6;
            return Some(format!("slow store: a write took {seconds:.1} s"));
        }
        Some(error.to_owned())
    }

    fn log_status(&mut self, cluster: &dyn StateMachine) {
        let is_recent = self
            .status_logged_at_real
            .is_some_and(|time| time.elapsed() < Duration::from_secs(1));
        if cluster.now() < self.status_logged_at + STATUS_LOG_INTERVAL
            || is_recent
            || !self.sync_store()
        {
            return;
        }
        self.status_logged_at = cluster.now();
        self.status_logged_at_real = Some(now());
        let status = self.view.status();
        // A time is 0 until it has been measured, and is then left out.
        let measured = std::num::NonZero::<u64>::new;
        info!(
            elapsed_s = status.elapsed_ms / 1000,
            revision = status.revision,
            leases = status.leases,
            served = status.served,
            renewals = status.renewals,
            granted = status.granted,
            expired = status.expired,
            record_bytes = status.record_bytes,
            naive_bytes = status.naive_bytes,
            encode_us = measured(status.encode_us),
            decode_us = measured(status.decode_us),
            store_us = measured(status.store_us),
            "running"
        );
    }

    /// Logs the number of granted leases while leases are missing and the number grows.
    fn log_grant_progress(&mut self) {
        if self
            .grant_progress
            .is_some_and(|last| last.at.elapsed() < GRANT_LOG_INTERVAL)
        {
            return;
        }
        let Status {
            groups,
            accepted,
            without_candidate,
            ..
        } = self.view.status();
        let expected = groups.saturating_sub(without_candidate);
        if accepted >= expected {
            self.grant_progress = None;
        } else if let Some(before) = self.grant_progress.replace(GrantProgress {
            at: now(),
            accepted,
        }) && accepted > before.accepted
            && self.sync_store()
        {
            info!("{accepted} of {expected} leases are granted");
        }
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

/// The margin of a renewal at `time`, if one is overdue: half of the time for it has passed, and
/// some lease needs it.
fn overdue_margin(
    cluster: &dyn StateMachine,
    batch: &LeaseBatch,
    time: ClusterTime,
) -> Option<SignedDuration> {
    let limit = time + cluster.cluster_settings().timings.due_within() / 2;
    // The leases that are renewed have the latest expiration. Those of a lost node expire earlier.
    let mut latest = None;
    for row in batch.rows().iter().filter(|row| row.is_accepted()) {
        let expiration = row.expiration(batch.common_expiration()).time();
        // Normally the first lease ends the search.
        if expiration >= limit {
            return None;
        }
        latest = latest.max(Some(expiration));
    }
    let left = latest?.signed_duration_since(time);
    let mut leases = batch.owned_leases();
    let is_needed = leases.any(|lease| lease.accepted && !cluster.is_planned_end(&lease));
    is_needed.then(|| cluster.margin(left))
}

/// Counts the accepted leases of each holder that are still valid at `time`. Returns `None` if no
/// lease of the batch has expired, so that the caller can use its running counts. A batch has
/// expired leases while nothing new can be stored.
fn held_at(batch: &LeaseBatch, time: ClusterTime) -> Option<LeasesByHolder> {
    batch
        .expirations()
        .find(|expiration| expiration.time() <= time)?;
    let mut held = LeasesByHolder::new();
    for (holder, expiration, count) in batch.accepted_counts() {
        if expiration.time() > time {
            *held.entry(holder).or_default() += count as u64;
        }
    }
    Some(held)
}

#[cfg(test)]
mod tests {
    use leasehold_embed::clock::wall_clock;
    use leasehold_format::model::time::MILLISECOND;
    use leasehold_format::model::workload::Workload;
    use leasehold_metadata::start::{InitRequest, initialize, start_driver};
    use leasehold_metastorage::memory::MemoryStore;
    use leasehold_metastorage::mvcc::Limits;

    use super::*;
    use crate::clock::driver_time;
    use crate::driver::DriverRuntime;
    use crate::environment::SystemEnvironment;

    /// The driver of a new cluster without nodes, before the first turn of its event loop.
    fn new_driver() -> (DriverRuntime, ViewUpdater, Arc<View>) {
        let store = Arc::new(MemoryStore::new());
        initialize(&*store, false, &InitRequest::default(), &SystemEnvironment).unwrap();
        let settings = Default::default();
        let started = start_driver(&*store, false, &settings, None, &SystemEnvironment).unwrap();
        let mut driver = DriverRuntime::recover(started, "host".to_owned(), false, true).machine;
        let view = Arc::new(View::new(store, Status::default()));
        let updater = ViewUpdater::new(view.clone(), &mut driver, None, Speed::Times(1.0));
        (driver, updater.unwrap(), view)
    }

    #[test]
    fn cluster_time_of_a_new_driver_is_the_wall_clock() {
        let before = wall_clock().to_cluster_time().floor_millis();
        let (driver, ..) = new_driver();
        let after = wall_clock().to_cluster_time();
        assert!((before..=after).contains(&driver.cluster_time(driver.started_at())));
        assert!(driver.started_at() <= driver_time());
    }

    #[test]
    fn start_fails_if_the_store_fails_to_read_the_outages() {
        let (mut driver, ..) = new_driver();
        // Reading the outages takes two operations in one transaction, so this store refuses it.
        let store = MemoryStore::with_limits(Limits {
            max_operations: 1,
            ..Limits::default()
        });
        let view = Arc::new(View::new(Arc::new(store), Status::default()));
        let result = ViewUpdater::new(view, &mut driver, None, Speed::Times(1.0));
        assert!(matches!(result, Err(DaemonError::Store(_))));
    }

    #[test]
    fn driver_is_not_healthy_before_its_first_turn() {
        let (driver, _, view) = new_driver();
        let status = view.status();
        assert_eq!(status.error.as_deref(), Some("no node is connected"));
        assert_eq!(status.groups, driver.catalog().tables().group_count());
    }

    #[test]
    fn driver_without_nodes_is_not_healthy_when_its_store_recovers() {
        let (mut driver, mut updater, view) = new_driver();
        updater.set_store_error(Some("no space"));
        assert_eq!(view.status().error.as_deref(), Some("no space"));

        updater.set_store_error(None);
        assert_eq!(view.status().store_error, None);
        assert!(view.status().error.is_some());
        updater.refresh(&mut driver, Duration::ZERO);
        assert_eq!(view.status().error.as_deref(), Some("no node is connected"));
    }

    #[test]
    fn expired_leases_are_not_held() {
        let mut batch = Workload::Steady.with_tables(2);
        let end = batch.common_expiration().time();
        assert_eq!(held_at(&batch, end - MILLISECOND), None);
        assert_eq!(held_at(&batch, end), Some(LeasesByHolder::new()));
        batch.set_common_expiration(batch.common_expiration().plus(Duration::from_millis(2500)));
        assert_eq!(held_at(&batch, end), None);
        let mut leases: Vec<_> = batch.owned_leases().collect();
        leases[0].expiration = leases[0].start.plus(MILLISECOND);
        let batch = LeaseBatch::from_leases(&leases).unwrap();
        let held = held_at(&batch, end).unwrap();
        assert_eq!(held.values().sum::<u64>(), 49);
    }
}
