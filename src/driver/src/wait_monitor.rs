//! [`WaitMonitor`]: reports the waits for [lost leases](crate::ledger::lost), and notices when gaps in the store's replies keep
//! costing leases.

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_metadata::catalog::timings::Timings;

use crate::ledger::lost::LostLeases;
use crate::messages::{DriverEvent, LeaseWait};
use crate::step::Step;

/// Number of gaps in the store's replies that may follow each other.
const MAX_GAPS: u32 = 2;

/// The recent gaps in the store's replies, and the last reported wait. Times are the monotonic clock's, milliseconds.
#[derive(Debug, Default)]
pub(crate) struct WaitMonitor {
    /// Number of gaps since the last two lease intervals without any.
    gaps: u32,
    first_gap_ended_at: u64,
    last_gap_ended_at: u64,
    /// When the last gap ended at which the driver had no valid leases.
    harmful_gap_ended_at: Option<u64>,
    /// The latest end of the wait that was last reported.
    reported_until: u64,
}

impl WaitMonitor {
    /// Records the end of a gap in the store's replies.
    pub(crate) fn record_gap(&mut self, now: u64, have_leases_expired: bool, timings: &Timings) {
        if self.gaps == 0 || now >= self.last_gap_ended_at + 2 * timings.lease_interval_ms {
            self.gaps = 0;
            self.first_gap_ended_at = now;
        }
        if now >= self.last_gap_ended_at + timings.takeover_ms {
            self.gaps = self.gaps.saturating_add(1);
            self.last_gap_ended_at = now;
        }
        if have_leases_expired {
            self.harmful_gap_ended_at = Some(now);
        }
    }

    /// Whether replies are lost so often that this driver can't keep its leases valid.
    pub(crate) fn is_repeated(&self, now: u64, timings: &Timings) -> bool {
        let is_recent = |ended_at| now < ended_at + timings.lease_interval_ms;
        // The end of a single outage can look like several gaps too, but within a short time.
        let is_lasting =
            self.last_gap_ended_at >= self.first_gap_ended_at + timings.lease_interval_ms;
        self.gaps > MAX_GAPS && is_lasting && self.harmful_gap_ended_at.is_some_and(is_recent)
    }

    /// Reports that new leases wait, unless an earlier report has announced a wait until now. If confirmations can end the
    /// wait of a term, it is reported only after the takeover time.
    pub(crate) fn report(
        &mut self,
        wait: LeaseWait,
        lost: &LostLeases,
        time: HybridTimestamp,
        step: &mut Step<'_>,
    ) {
        let is_long = lost
            .wait
            .as_ref()
            .is_none_or(|wait| wait.unknown_until.is_some())
            || HybridTimestamp::from_checked(lost.term).before(time, step.timings.takeover_ms);
        // While the store does not answer, the end of the wait is not known.
        let is_confirmed = step.now < lost.confirmation.answered_at + step.timings.takeover_ms
            || !step.has_other_drivers();
        if is_long && is_confirmed && step.now >= self.reported_until && wait.remaining_ms > 0 {
            self.reported_until = step.now + wait.remaining_ms;
            step.recorder.outages.record_wait(time.physical());
            step.emit(DriverEvent::WaitingForLostLeases(wait));
        }
    }
}
