//! Turns what happens in the event loop into the view, the metrics and the log.
//!
//! The event loop calls an `on_…` method of `ViewUpdater` for each event, store reply and watched
//! batch, and calls `refresh` periodically to recompute the status. To *show* something here means
//! to put it into the view. Nothing in this module affects a lease.
//!
//! `batches.rs` shows what each batch has changed and what it has cost, and `status.rs` computes
//! the status. This file passes the events to them, and writes the periodic lines of the log.

mod batches;
mod status;

use std::sync::Arc;
use std::time::{Duration, Instant};

use leasehold_driver::messages::DriverEvent;
use leasehold_embed::clock::monotonic as now;
use leasehold_format::model::diff::LeaseUpdate;
use leasehold_format::model::time::{ClusterTime, DurationExt, LocalTime};
use leasehold_metadata::catalog::change::CatalogChange;
use leasehold_metadata::catalog::members::MemberState;
use leasehold_metadata::records::StoredState;
use leasehold_metadata::records::watch::WatchedRevision;
use leasehold_sketch::statistics::KeySnapshot;
use serde_json::{Map, Value};
use tracing::{Level, enabled, info, warn};

use crate::DaemonError;
use crate::clock::{ClockStepDetector, Speed};
use crate::event::{DaemonEvent, LocalClusterEvent};
use crate::event_log::log_event;
use crate::live_event::LiveEvent;
use crate::metrics::observe;
use crate::node_loads::NodeLoad;
use crate::outage_reporter::OutageReporter;
use crate::state_machine::StateMachine;
use crate::store_client::batch_matcher::StoredBatch;
use crate::view::View;
use crate::view_updater::batches::BatchReporter;
use crate::view_updater::status::StatusWriter;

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

/// Keeps the view, the metrics and the log up to date.
pub(crate) struct ViewUpdater {
    view: Arc<View>,
    speed: Speed,
    batches: BatchReporter,
    pub status: StatusWriter,
    pub outages: OutageReporter,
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
            batches: BatchReporter::new(view.clone()),
            status: StatusWriter::new(view.clone()),
            outages: OutageReporter::new(view.clone(), cluster.is_simulated())?,
            clock_steps: ClockStepDetector::start(),
            lag_logged_at: None,
            synced_at: now(),
            exchange_shown_at: None,
            status_logged_at: cluster.now(),
            status_logged_at_real: None,
            grant_progress: None,
        };
        updater.status.show_settings(cluster.process_settings());
        view.update_status(|status| {
            status.assumed_starts = cluster.catalog().record().assumed_ages;
            status.listings = cluster.catalog().record().listings;
        });
        if let Some((state, update)) = stored {
            updater.batches.on_recovered(cluster, state, update);
        }
        updater.update_status(cluster);
        Ok(updater)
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
                self.status.on_node_up(&node.name, node.id);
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
                if !self.status.has_served_all && cluster.first_all_served_at().is_some() {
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
            DriverEvent::Redirected(group) => self.batches.on_redirected(*group),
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
            let decode_time = (!event.is_undecoded).then_some(decode_time);
            self.batches.on_watched(cluster, update, decode_time);
        }
        // Advance the safe time only after the leases are in the view, because readers that wait
        // for the safe time then read the leases.
        if let Some(time) = event.heartbeat {
            self.view.advance_safe_time(time);
            // A stored heartbeat shows that the store accepts writes again. A standby whose
            // takeover failed writes nothing more, so it would otherwise keep its error forever.
            self.status.set_store_error(None);
        }
    }

    /// Shows the size and timing of stored batches.
    pub(crate) fn on_stored(
        &mut self,
        cluster: &dyn StateMachine,
        batches: impl IntoIterator<Item = StoredBatch>,
    ) {
        for (write, batch) in batches {
            let renewal = self.batches.count_stored(cluster, &write, &batch);
            if enabled!(Level::DEBUG) && !self.sync_store() {
                return;
            }
            self.batches.show_stored(write, renewal);
        }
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
            self.status.store_error = Some(error.to_string());
        }
        self.update_status(cluster);
        result
    }

    fn update_status(&mut self, cluster: &mut dyn StateMachine) {
        self.status.update(cluster, &self.batches.accepted);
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
        let status = self.view.status();
        let accepted = status.accepted;
        let expected = status.groups.saturating_sub(status.without_candidate);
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

#[cfg(test)]
mod tests {
    use leasehold_embed::clock::wall_clock;
    use leasehold_metadata::start::{InitRequest, initialize, start_driver};
    use leasehold_metastorage::memory::MemoryStore;
    use leasehold_metastorage::mvcc::Limits;

    use super::*;
    use crate::clock::driver_time;
    use crate::driver::DriverRuntime;
    use crate::environment::SystemEnvironment;
    use crate::status::Status;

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
        updater.status.set_store_error(Some("no space"));
        assert_eq!(view.status().error.as_deref(), Some("no space"));

        updater.status.set_store_error(None);
        assert_eq!(view.status().store_error, None);
        assert!(view.status().error.is_some());
        updater.refresh(&mut driver, Duration::ZERO);
        assert_eq!(view.status().error.as_deref(), Some("no node is connected"));
    }
}
