//! [`WaitMonitor`]: the policy during a wait for [lost leases](crate::ledger::lost). It notices a wait that takes
//! long.

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_metadata::catalog::timings::Timings;

use crate::ledger::lost::LostLeases;
use crate::messages::DriverEvent;
use crate::step::Step;

/// Number of gaps in the store's replies that may restart one wait.
const MAX_RESTARTS: u32 = 2;

/// The observations since the driver last had no wait.
#[derive(Debug, Default)]
pub(crate) struct WaitMonitor {
    /// How often the wait has begun again after a gap in the store's replies.
    restarts: u32,
    /// When these gaps ended.
    restarted_at: Option<GapEnds>,
    /// The term of the last report.
    reported_term: u64,
}

/// When the first and the last of several gaps ended.
#[derive(Clone, Copy, Debug)]
struct GapEnds {
    first: u64,
    last: u64,
}

impl WaitMonitor {
    pub(crate) fn record_restart(&mut self, now: u64) {
        self.restarted_at
            .get_or_insert(GapEnds {
                first: now,
                last: now,
            })
            .last = now;
        self.restarts = self.restarts.saturating_add(1);
    }

    /// Whether lost replies restart the wait so often that this driver may never publish a lease.
    /// The end of a single outage can restart it several times too, but within a short time.
    pub(crate) fn is_repeated(&self, timings: &Timings) -> bool {
        let is_long = |ends: GapEnds| ends.last >= ends.first + timings.lease_interval_ms;
        self.restarts > MAX_RESTARTS && self.restarted_at.is_some_and(is_long)
    }

    /// Reports that new leases wait, once in each term: at once if confirmations can't end the wait, otherwise after the
    /// takeover time.
    pub(crate) fn report(&mut self, lost: &LostLeases, time: HybridTimestamp, step: &mut Step<'_>) {
        let Some(wait) = &lost.wait else {
            return;
        };
        let is_long = wait.unknown_until.is_some()
            || HybridTimestamp::from_checked(lost.term).before(time, step.timings.takeover_ms);
        // While the store does not answer, each tick begins a term.
        let is_confirmed = step.now < lost.confirmation.answered_at + step.timings.takeover_ms
            || !step.has_other_drivers();
        if is_long && is_confirmed && self.reported_term != lost.term {
            self.reported_term = lost.term;
            step.recorder.outages.record_wait(time.physical());
            step.emit(DriverEvent::WaitingForLostLeases {
                remaining_ms: wait.ends_at.saturating_sub(step.now),
            });
        }
    }
}
