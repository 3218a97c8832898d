//! [`Recorder`]: a driver's record of outages, and the expiry of its history. No lease depends on either.

use leasehold_metadata::catalog::storage_policy::{Retention, RetentionConfig};
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::outages::{DriverState, OutageDetector};
use leasehold_metadata::records::request::{Epoch, StoreRequest};

use crate::store_link::StoreLink;

/// `now` is the monotonic clock and `time` is cluster time, both in milliseconds.
#[derive(Debug)]
pub(crate) struct Recorder {
    /// It collects evidence in any role.
    pub outages: OutageDetector,
    pub retention: Retention,
    /// `now` of the last tick.
    pub ticked_at: Option<u64>,
}

impl Recorder {
    pub(crate) fn new(timings: Timings, retention: RetentionConfig) -> Self {
        Self {
            outages: OutageDetector::new(timings),
            retention: Retention::new(retention),
            ticked_at: None,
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

    /// The requests that delete expired history.
    pub(crate) fn expire_history(&mut self, epoch: Epoch, time: u64) -> Vec<StoreRequest> {
        let Some(expired) = self.retention.take_expired(time) else {
            return Vec::new();
        };
        let epoch = epoch.revision;
        let find = StoreRequest::FindExpired(expired.batches);
        let merge = expired.sizes.map(|merge_before| StoreRequest::MergeSizes {
            epoch,
            pack_before: expired.size_keys,
            merge_before,
        });
        [find].into_iter().chain(merge).collect()
    }
}
