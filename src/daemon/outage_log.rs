//! `OutageLog`: shows the outages that the drivers of this process report, and logs the begin and the end of each once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use tracing::{info, warn};

use crate::cluster::scenario::Scenario;
use crate::daemon::view::{LiveEvent, View};
use crate::model::hlc::MAX_PHYSICAL;
use crate::placement::messages::DriverEvent;
use crate::placement::outages::{OutageCause, OutageDetector, OutageRecord};
use crate::placement::record::outages;

/// The outages in the view and in the log.
pub struct OutageLog {
    view: Arc<View>,
    /// The outages that have not ended, by number.
    open: BTreeMap<u64, Arc<OutageRecord>>,
    /// Whether `open` has an outage that no driver has reported.
    is_preview: bool,
    /// The highest number whose begin is logged.
    last_begun: u64,
    /// The highest number that a driver has reported, or that was stored at the start.
    last_recorded: u64,
    /// The driver that has become active last. A replaced one can't store what it finds.
    active_driver: usize,
}

impl OutageLog {
    /// May block.
    pub fn new(view: Arc<View>) -> Self {
        let last = outages::last_number(&**view.store()).unwrap_or(0);
        Self {
            view,
            open: BTreeMap::new(),
            is_preview: false,
            last_begun: last,
            last_recorded: last,
            active_driver: 0,
        }
    }

    pub fn on_driver_event(&mut self, driver: usize, event: &DriverEvent) {
        match event {
            DriverEvent::Active { .. } => {
                self.on_driver_down(self.active_driver);
                self.active_driver = driver;
            }
            // The numbers of lost outages are used again.
            DriverEvent::StateLost(_) if self.open.is_empty() => self.last_begun = 0,
            DriverEvent::SteppedDown => self.on_driver_down(driver),
            DriverEvent::Outage(record)
                if driver == self.active_driver || record.outage.to_ms.is_some() =>
            {
                if std::mem::take(&mut self.is_preview) {
                    self.open.clear();
                }
                self.last_recorded = self.last_recorded.max(record.outage.number);
                self.show(record);
            }
            _ => {}
        }
    }

    /// The next driver reports the open outages that are stored, and finds the others again.
    pub fn on_driver_down(&mut self, driver: usize) {
        if driver == self.active_driver && !self.is_preview {
            self.open.clear();
            self.view.set_open_outages(Vec::new());
        }
    }

    /// Shows an outage while no node serves, the stored leases have expired, and no driver reports that. The next active
    /// driver records it.
    pub fn check_expired_leases(&mut self, scenario: &Scenario) {
        let status = self.view.status();
        if status.served + status.unknown + status.accepted > 0 {
            if std::mem::take(&mut self.is_preview) {
                self.on_driver_down(self.active_driver);
            }
            return;
        }
        let (true, Some(leases)) = (self.open.is_empty(), self.view.leases()) else {
            return;
        };
        // A standby or a starting driver may be waiting for the store.
        let is_waiting = |state: &String| ["standby", "starting"].contains(&&**state);
        let cause = match status.drivers.iter().any(is_waiting) {
            true => OutageCause::Unknown,
            false => OutageCause::NoDriver,
        };
        let (timings, rules) = (scenario.timings, scenario.rules());
        if let Some(mut record) =
            OutageDetector::preview(timings, rules, &leases.batch, status.time)
        {
            (record.outage.number, record.outage.cause) = (self.last_recorded + 1, cause);
            self.is_preview = true;
            self.show(&Arc::new(record));
        }
    }

    fn show(&mut self, record: &Arc<OutageRecord>) {
        let outage = &record.outage;
        let (number, cause, partitions) = (outage.number, outage.cause.name(), outage.partitions);
        let is_new = number > self.last_begun;
        // The end is shown only when it is durable. If the store has failed, the next write ends the process.
        if outage.to_ms.is_some() && self.view.sync_store().is_err() {
            return;
        }
        self.last_begun = self.last_begun.max(number);
        if is_new {
            let at = utc(outage.from_ms);
            warn!(%at, cause, partitions, "outage {number} began");
        }
        if let Some(to) = outage.to_ms {
            let duration_ms = outage.duration_ms(to);
            info!(at = %utc(to), cause, partitions, duration_ms, "outage {number} ended");
            self.open.remove(&number);
            self.view.update_status(|status| {
                status.outages += 1;
                status.longest_outage_ms = status.longest_outage_ms.max(duration_ms);
            });
        } else {
            self.open.insert(number, record.clone());
        }
        (self.view).set_open_outages(self.open.values().cloned().collect());
        if is_new || outage.to_ms.is_some() {
            self.view.publish(LiveEvent::Outage(outage.clone()));
        }
    }
}

/// A cluster time in the format of RFC 3339.
fn utc(time_ms: u64) -> humantime::Rfc3339Timestamp {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(time_ms.min(MAX_PHYSICAL)))
}
