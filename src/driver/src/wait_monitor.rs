//! [`WaitMonitor`]: the policy during a wait for [lost leases](crate::ledger::lost). It notices a wait that takes
//! long.

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_metadata::catalog::timings::Timings;

use crate::ledger::lost::LostLeases;
use crate::messages::DriverEvent;
use crate::step::Step;

/// Number of gaps in the store's replies that may follow each other.
const MAX_GAPS: u32 = 2;

/// The observations of a wait, and of the waits shortly before it.
#[derive(Debug, Default)]
pub(crate) struct WaitMonitor {
    /// The gaps that have made the current wait begin again.
    in_wait: Gaps,
    /// The gaps since the last two lease intervals without any.
    recent: Gaps,
    /// Whether a lease was expired or being offered at one of the recent gaps.
    has_delayed_leases: bool,
    /// The term of the last report.
    reported_term: u64,
}

/// Successive gaps in the store's replies.
#[derive(Clone, Copy, Debug, Default)]
struct Gaps {
    count: u32,
    first_ended_at: u64,
    last_ended_at: u64,
}

impl Gaps {
    fn add(&mut self, now: u64) {
        if self.count == 0 {
            self.first_ended_at = now;
        }
        self.last_ended_at = now;
        self.count = self.count.saturating_add(1);
    }

    /// The end of a single outage can look like several gaps too, but within a short time.
    fn are_too_many(self, timings: &Timings) -> bool {
        self.count > MAX_GAPS
            && self.last_ended_at >= self.first_ended_at + timings.lease_interval_ms
    }
}

impl WaitMonitor {
    /// Records that a gap in the store's replies has made the current wait begin again.
    pub(crate) fn record_restart(&mut self, now: u64) {
        self.in_wait.add(now);
    }

    /// Records the end of a gap in the store's replies. `are_leases_delayed` is true if leases are expired or being offered.
    pub(crate) fn record_gap(&mut self, now: u64, are_leases_delayed: bool, timings: &Timings) {
        if now >= self.recent.last_ended_at + 2 * timings.lease_interval_ms {
            self.recent = Gaps::default();
            self.has_delayed_leases = false;
        }
        if now >= self.recent.last_ended_at + timings.takeover_ms {
            self.recent.add(now);
        }
        self.has_delayed_leases |= are_leases_delayed;
    }

    /// Records that the driver does not wait.
    pub(crate) fn on_no_wait(&mut self) {
        self.in_wait = Gaps::default();
    }

    /// Whether replies are lost so often that this driver may never get a new lease served. That is so if one wait begins
    /// again and again. It is also so if each wait ends, because the next gap makes the new leases stale.
    pub(crate) fn is_repeated(&self, now: u64, timings: &Timings) -> bool {
        let is_recent = now < self.recent.last_ended_at + timings.lease_interval_ms;
        self.in_wait.are_too_many(timings)
            || (self.has_delayed_leases && is_recent && self.recent.are_too_many(timings))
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
