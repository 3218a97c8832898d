//! `OutageReporter`: shows the outages of this process in the HTTP API, and writes a log line at
//! the start and at the end of each. The outages are the estimates of a real driver, or the
//! measurements of a simulation. This file stores nothing: the stored outage log is in the crate
//! `metadata`.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::outages::{OutageCause, OutageRecord};
use leasehold_metadata::records::outages;
use leasehold_metastorage::store::StoreError;
use leasehold_text::time::rfc3339;
use tracing::{info, warn};

use crate::live_event::LiveEvent;
use crate::view::View;

/// Remembers which outages were reported, so that each start and each end is logged only once.
pub(crate) struct OutageReporter {
    view: Arc<View>,
    /// Whether the drivers are simulated. The outages then don't depend on the role of any driver.
    is_simulated: bool,
    /// The outages that have not ended, by number.
    open: BTreeMap<u64, Arc<OutageRecord>>,
    /// The highest outage number that was shown, or that was in the store when the process
    /// started. An outage with a higher number is new.
    last_number: u64,
}

impl OutageReporter {
    /// Reads the stored outage log to find out which outages are known already. May block.
    pub(crate) fn new(view: Arc<View>, is_simulated: bool) -> Result<Self, StoreError> {
        let stored = outages::read_stored(&**view.store())?;
        // Only a simulation continues the stored open outages here. A real driver reports them
        // itself when it becomes active.
        let open = stored.open.into_iter().filter(|_| is_simulated);
        Ok(Self {
            last_number: stored.progress.number,
            view,
            is_simulated,
            open: open
                .map(|record| (record.outage.number, Arc::new(record)))
                .collect(),
        })
    }

    pub(crate) fn on_driver_event(&mut self, event: &DriverEvent) {
        if self.is_simulated {
            return;
        }
        match event {
            // Forget the open outages. The newly active driver reports the stored ones again, and
            // detects the unstored ones anew.
            DriverEvent::Active { .. } => self.clear(),
            DriverEvent::SteppedDown => {
                for number in self.open.keys() {
                    info!("outage {number} is left to the next active driver");
                }
                self.clear();
            }
            // The store has lost writes, which may include outages. The driver then uses their
            // numbers again, and such outages must still be logged as new.
            DriverEvent::StateLost(_) if self.open.is_empty() => self.last_number = 0,
            DriverEvent::Outage(record) => {
                self.show(record);
            }
            _ => {}
        }
    }

    fn clear(&mut self) {
        self.open.clear();
        self.view.set_open_outages(Vec::new());
    }

    /// The number of outages that were shown for a real driver, but that the store does not have.
    /// Only open outages can be missing, because a driver reports the end of an outage only after
    /// storing it. May block.
    pub(crate) fn count_unstored(&self) -> u64 {
        let is_stored =
            |number| matches!(outages::get(&**self.view.store(), number, &[]), Ok(Some(_)));
        self.open
            .keys()
            .filter(|number| !is_stored(**number))
            .count() as u64
    }

    /// Shows the latest state of an outage. Returns whether the outage has begun or ended.
    pub(crate) fn show(&mut self, record: &Arc<OutageRecord>) -> bool {
        let outage = &record.outage;
        let number = outage.number;
        let cause = (outage.cause != OutageCause::Unknown).then(|| outage.cause.name());
        let partitions = outage.partitions;
        // The end is shown only when it is durable. If the store has failed, the next write ends
        // the process.
        if outage.to.is_some() && self.view.sync_store().is_err() {
            return false;
        }
        let is_new = number > self.last_number;
        self.last_number = self.last_number.max(number);
        let previous = match outage.to {
            Some(_) => self.open.remove(&number),
            None => self.open.insert(number, record.clone()),
        };
        self.view
            .set_open_outages(self.open.values().cloned().collect());
        // A simulation reports an ended outage again when a driver has explained it.
        let has_ended_before = self.is_simulated && !is_new && previous.is_none();
        let end = outage.to.filter(|_| !has_ended_before);
        if is_new {
            let at = rfc3339(outage.from);
            warn!(%at, cause, partitions, "outage {number} began");
        }
        if let Some(to) = end {
            let duration_ms = outage.duration(to).millis();
            info!(at = %rfc3339(to), cause, partitions, duration_ms, "outage {number} ended");
            self.view.update_status(|status| {
                status.outages += 1;
                status.longest_outage_ms = status.longest_outage_ms.max(duration_ms);
            });
        }
        let has_new_cause = previous.is_some_and(|known| known.outage.cause != outage.cause);
        if is_new || outage.to.is_some() || has_new_cause {
            self.view.publish(LiveEvent::Outage(outage.clone()));
        }
        is_new || end.is_some()
    }
}
