//! `OutageLog`: shows the outages that the drivers of this process report, and logs the begin and
//! the end of each once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metadata::catalog::settings::ClusterSettings;
use leasehold_metadata::outages::{OutageCause, OutageDetector, OutageProgress, OutageRecord};
use leasehold_metadata::records::outages;
use leasehold_metastorage::store::StoreError;
use leasehold_text::time::rfc3339;
use tracing::{info, warn};

use crate::live_event::LiveEvent;
use crate::status::DriverState;
use crate::view::View;

/// An open outage of a simulated cluster is stored again when it has lasted longer by this fraction
/// of its duration.
const STORE_AGAIN_DIVISOR: u32 = 64;

/// The shortest cluster time after which an open outage of a simulated cluster is stored again.
const MIN_STORE_AGAIN: Duration = Duration::from_secs(1);

/// The outages in the view and in the log.
pub(crate) struct OutageLog {
    view: Arc<View>,
    /// Whether the drivers are simulated. The process then outlives them, and cluster time ends
    /// with the process.
    is_simulated: bool,
    /// The outages that have not ended, by number.
    open: BTreeMap<u64, Arc<OutageRecord>>,
    /// Whether one has begun or changed since [`take_unstored`](Self::take_unstored).
    has_changed: bool,
    /// The highest number and the latest end that were shown, or stored at the start; the time of
    /// the last write.
    progress: OutageProgress,
    /// The driver that has become active last. A replaced one can't store what it finds.
    active_driver: usize,
}

impl OutageLog {
    /// May block.
    pub(crate) fn new(view: Arc<View>, is_simulated: bool) -> Result<Self, StoreError> {
        let stored = outages::read_stored(&**view.store())?;
        // Until a driver is active, `check_expired_leases` would find these again.
        let open = stored.open.into_iter().filter(|_| is_simulated);
        Ok(Self {
            progress: stored.progress,
            view,
            is_simulated,
            open: open
                .map(|record| (record.outage.number, Arc::new(record)))
                .collect(),
            has_changed: false,
            active_driver: 0,
        })
    }

    pub(crate) fn on_driver_event(&mut self, driver: usize, event: &DriverEvent) {
        match event {
            // It reports the open outages that are stored, and finds the others again.
            DriverEvent::Active { .. } => {
                self.active_driver = driver;
                self.clear();
            }
            DriverEvent::SteppedDown if !self.is_simulated => {
                for number in self.open.keys() {
                    info!("outage {number} is left to the next active driver");
                }
                self.clear();
            }
            // The numbers of lost outages are used again.
            DriverEvent::StateLost(_) if self.open.is_empty() => self.progress.number = 0,
            DriverEvent::Outage(record)
                if driver == self.active_driver || record.outage.to.is_some() =>
            {
                self.show(record);
            }
            _ => {}
        }
    }

    fn clear(&mut self) {
        self.open.clear();
        self.view.set_open_outages(Vec::new());
    }

    /// Shows an outage of a simulated cluster if no node serves, the stored leases have expired,
    /// and no driver reports that.
    pub(crate) fn check_expired_leases(&mut self, settings: &ClusterSettings) {
        let status = self.view.status();
        let is_unreported =
            self.is_simulated && self.open.is_empty() && status.served + status.accepted == 0;
        let Some(leases) = self.view.leases().filter(|_| is_unreported) else {
            return;
        };
        // A standby or a starting driver may be waiting for the store.
        let is_waiting =
            |state: &DriverState| matches!(state, DriverState::Standby | DriverState::Starting);
        let cause = if status.drivers.iter().any(is_waiting) {
            OutageCause::Unknown
        } else {
            OutageCause::NoDriver
        };
        let timings = settings.timings;
        let rules = settings.model.rules();
        if let Some(mut record) =
            OutageDetector::preview(timings, rules, &leases.batch, status.cluster_time())
        {
            record.outage.number = self.progress.number.saturating_add(1);
            record.outage.cause = cause;
            self.show(&Arc::new(record));
        }
    }

    /// Whether an open outage has changed or become longer since it was stored.
    pub(crate) fn is_write_due(&self, time: ClusterTime) -> bool {
        self.open.values().any(|record| {
            let step = (record.outage.duration(time) / STORE_AGAIN_DIVISOR).floor_millis();
            self.has_changed || time >= self.progress.time + step.max(MIN_STORE_AGAIN)
        })
    }

    /// The open outages of a simulated cluster, if one has changed or become longer, or if the
    /// process ends. The process stores them itself, with the cluster time, because its drivers may
    /// be unable to. The next run would otherwise continue at an earlier time, and make an outage
    /// shorter than it was shown.
    pub(crate) fn take_unstored(
        &mut self,
        is_ending: bool,
    ) -> Vec<(Arc<OutageRecord>, OutageProgress)> {
        if !self.is_simulated || self.open.is_empty() {
            return Vec::new();
        }
        let time = self.view.status().cluster_time();
        if !is_ending && !self.is_write_due(time) {
            return Vec::new();
        }
        self.has_changed = false;
        self.progress.time = time;
        let progress = self.progress;
        self.open
            .values()
            .map(|record| (record.clone(), progress))
            .collect()
    }

    /// Shows the outages whose writes are stored, but not acknowledged yet. Call it when a
    /// simulation stops, so that its summary agrees with the store. May block.
    pub(crate) fn show_unacknowledged(&mut self) {
        if !self.is_simulated {
            return;
        }
        let store = self.view.store().clone();
        let mut numbers: Vec<_> = self.open.keys().copied().collect();
        if let Ok(stored) = outages::read_stored(&*store) {
            numbers.extend(self.progress.number.saturating_add(1)..=stored.progress.number);
        }
        for number in numbers {
            if let Ok(Some(record)) = outages::get(&*store, number, &[])
                && (record.outage.to.is_some() || !self.open.contains_key(&number))
            {
                self.show(&Arc::new(record));
            }
        }
    }

    /// The number of shown outages that the store does not have. Only open ones can be missing,
    /// because an end is shown when it is stored. May block.
    pub(crate) fn count_unstored(&self) -> u64 {
        let is_stored =
            |number| matches!(outages::get(&**self.view.store(), number, &[]), Ok(Some(_)));
        self.open
            .keys()
            .filter(|number| !is_stored(**number))
            .count() as u64
    }

    fn show(&mut self, record: &Arc<OutageRecord>) {
        let outage = &record.outage;
        let number = outage.number;
        let cause = outage.cause.name();
        let partitions = outage.partitions;
        let is_new = number > self.progress.number;
        // The end is shown only when it is durable. If the store has failed, the next write ends
        // the process.
        if outage.to.is_some() && self.view.sync_store().is_err() {
            return;
        }
        self.progress.number = self.progress.number.max(number);
        self.has_changed = true;
        if is_new {
            let at = rfc3339(outage.from);
            warn!(%at, cause, partitions, "outage {number} began");
        }
        if let Some(to) = outage.to {
            let duration_ms = outage.duration(to).millis();
            info!(at = %rfc3339(to), cause, partitions, duration_ms, "outage {number} ended");
            self.open.remove(&number);
            self.progress.end = self.progress.end.max(to);
            self.view.update_status(|status| {
                status.outages += 1;
                status.longest_outage_ms = status.longest_outage_ms.max(duration_ms);
            });
        } else {
            self.open.insert(number, record.clone());
        }
        self.view
            .set_open_outages(self.open.values().cloned().collect());
        if is_new || outage.to.is_some() {
            self.view.publish(LiveEvent::Outage(outage.clone()));
        }
    }
}
