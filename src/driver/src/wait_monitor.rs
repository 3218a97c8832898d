//! [`WaitMonitor`]: reports the waits for [lost leases](crate::ledger::lost), and notices when gaps
//! in the store's replies keep costing leases.

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::LocalTime;
use leasehold_metadata::catalog::timings::Timings;

use crate::ledger::lost::LostLeases;
use crate::messages::{DriverEvent, LeaseWait};
use crate::step::Step;

/// Number of gaps in the store's replies that may follow each other.
const MAX_GAPS: u32 = 2;

/// The recent gaps in the store's replies, and the last reported wait.
#[derive(Debug, Default)]
pub(crate) struct WaitMonitor {
    /// Number of gaps since the last two lease intervals without any.
    gaps: u32,
    first_gap_ended_at: LocalTime,
    last_gap_ended_at: LocalTime,
    /// When the last gap ended at which the driver had no valid leases.
    harmful_gap_ended_at: Option<LocalTime>,
    /// The latest end of the wait that was last reported.
    reported_until: LocalTime,
}

impl WaitMonitor {
    /// Records the end of a gap in the store's replies.
    pub(crate) fn record_gap(
        &mut self,
        now: LocalTime,
        have_leases_expired: bool,
        timings: &Timings,
    ) {
        if self.gaps == 0 || now >= self.last_gap_ended_at + 2 * timings.lease_interval {
            self.gaps = 0;
            self.first_gap_ended_at = now;
        }
        if now >= self.last_gap_ended_at + timings.takeover {
            self.gaps = self.gaps.saturating_add(1);
            self.last_gap_ended_at = now;
        }
        if have_leases_expired {
            self.harmful_gap_ended_at = Some(now);
        }
    }

    /// Whether replies are lost so often that this driver can't keep its leases valid.
    pub(crate) fn is_repeated(&self, now: LocalTime, timings: &Timings) -> bool {
        let is_recent = |ended_at| now < ended_at + timings.lease_interval;
        // The end of a single outage can look like several gaps too, but within a short time.
        let is_lasting = self.last_gap_ended_at >= self.first_gap_ended_at + timings.lease_interval;
        self.gaps > MAX_GAPS && is_lasting && self.harmful_gap_ended_at.is_some_and(is_recent)
    }

    /// Reports that new leases wait, unless an earlier report has announced a wait until now. If
    /// confirmations can end the wait of a term, it is reported only after the takeover time.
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
            || HybridTimestamp::from_checked(lost.term).before(time, step.timings.takeover);
        // While the store does not answer, the end of the wait is not known.
        let is_confirmed = step.now < lost.confirmation.answered_at + step.timings.takeover
            || !step.has_other_drivers();
        if is_long && is_confirmed && step.now >= self.reported_until && !wait.remaining.is_zero() {
            self.reported_until = step.now + wait.remaining;
            step.recorder.outages.record_wait(time.time());
            step.emit(DriverEvent::WaitingForLostLeases(wait));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn repeated_gaps_count_only_while_they_make_leases_expire() {
        let timings = Timings::default();
        let mut monitor = WaitMonitor::default();
        let mut is_repeated_after_gap = |second, have_leases_expired| {
            let now = LocalTime::ZERO + Duration::from_secs(second);
            monitor.record_gap(now, have_leases_expired, &timings);
            monitor.is_repeated(now, &timings)
        };
        assert!(!is_repeated_after_gap(10, true));
        assert!(!is_repeated_after_gap(14, false));
        assert!(!is_repeated_after_gap(18, false));
        assert!(is_repeated_after_gap(22, true));
    }
}
