//! Watches the times in which the active driver holds back new leases, because the store may have
//! [lost some](crate::ledger::lost). The ledger decides about these waits. This file only reports
//! them to the operator, and notices when they keep coming back.
//!
//! One cause of such a wait is an *acknowledgement gap*: a time of at least the takeover time in
//! which the store acknowledged no write of the driver. If these gaps repeat and make leases
//! expire, the driver reports a slow store, so that a standby with a better connection can take
//! over.

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::LocalTime;
use leasehold_metadata::catalog::timings::Timings;

use crate::ledger::lost::LostLeases;
use crate::messages::{DriverEvent, LeaseWait};
use crate::step::Step;

/// The driver tolerates this many acknowledgement gaps in close succession. If there are more, and
/// they make leases expire, it reports a slow store so that a standby can take over.
const MAX_TOLERATED_GAPS: u32 = 2;

/// Counts the recent acknowledgement gaps, to notice that the store keeps losing its replies to
/// this driver. It also emits the event which says that new leases are held back, and makes sure
/// that the same delay is announced only once.
#[derive(Debug, Default)]
pub(crate) struct WaitMonitor {
    /// The number of acknowledgement gaps in the current series. Two lease intervals without one
    /// end a series.
    gaps: u32,
    first_gap_ended_at: LocalTime,
    last_gap_ended_at: LocalTime,
    /// The end of the last acknowledgement gap after which the driver had no valid lease left.
    harmful_gap_ended_at: Option<LocalTime>,
    /// The last [`DriverEvent::WaitingForLostLeases`] has announced that new leases are held back
    /// until this time at the latest. That event is not emitted again before then.
    reported_until: LocalTime,
}

impl WaitMonitor {
    /// Records that the store has acknowledged a write again, after at least the takeover time
    /// without an acknowledgement. `have_leases_expired` says whether no valid lease is left.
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
        // An acknowledgement gap lasts for at least the takeover time. So two gaps whose ends are
        // less than that apart overlap, and count as one.
        if now >= self.last_gap_ended_at + timings.takeover {
            self.gaps = self.gaps.saturating_add(1);
            self.last_gap_ended_at = now;
        }
        if have_leases_expired {
            self.harmful_gap_ended_at = Some(now);
        }
    }

    /// Whether the store's replies are lost so often that this driver can't keep its leases valid.
    pub(crate) fn has_repeated_gaps(&self, now: LocalTime, timings: &Timings) -> bool {
        let is_recent = |ended_at| now < ended_at + timings.lease_interval;
        // When a single stall of the store ends, its late replies can look like several
        // acknowledgement gaps in quick succession. That must not cause a takeover, so the gaps
        // only count if they are spread over at least a lease interval. See the scenario
        // `one-stall-no-takeover`.
        let is_lasting = self.last_gap_ended_at >= self.first_gap_ended_at + timings.lease_interval;
        self.gaps > MAX_TOLERATED_GAPS
            && is_lasting
            && self.harmful_gap_ended_at.is_some_and(is_recent)
    }

    /// Emits the event that new leases are held back because the store may have lost some, unless
    /// an earlier event already covers this moment.
    pub(crate) fn report(
        &mut self,
        wait: LeaseWait,
        lost: &LostLeases,
        time: HybridTimestamp,
        step: &mut Step<'_>,
    ) {
        // `unknown_until` is `None` if the driver knows every node that could hold a lease which
        // the store has lost. The wait then ends as soon as all these nodes report that they have
        // applied a new batch, which is usually quick. So such a wait is only reported when it has
        // lasted for the takeover time. The test
        // `driver_adopts_the_batch_of_another_writer` reaches this.
        let is_worth_reporting = lost
            .wait
            .as_ref()
            .is_none_or(|wait| wait.unknown_until.is_some())
            || HybridTimestamp::from_checked(lost.term).before(time, step.timings.takeover);
        // The event says how long new leases are held back. With several drivers, that time keeps
        // growing during an acknowledgement gap, so the event is only emitted once the store
        // acknowledges writes again.
        let is_end_known = step.now < lost.confirmation.answered_at + step.timings.takeover
            || !step.has_other_drivers();
        if is_worth_reporting
            && is_end_known
            && step.now >= self.reported_until
            && !wait.remaining.is_zero()
        {
            self.reported_until = step.now + wait.remaining;
            let is_new_generation = step.unknown_leases.earlier_lease.is_some();
            let outages = &mut step.recorder.outages;
            outages.record_wait(time.time(), is_new_generation);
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
            monitor.has_repeated_gaps(now, &timings)
        };
        assert!(!is_repeated_after_gap(10, true));
        assert!(!is_repeated_after_gap(14, false));
        assert!(!is_repeated_after_gap(18, false));
        assert!(is_repeated_after_gap(22, true));
    }
}
