//! [`WaitMonitor`]: notices a wait for [lost leases](crate::driver::ledger::lost) that takes long.

use crate::driver::ledger::lost::LostLeases;
use crate::driver::messages::DriverEvent;
use crate::driver::step::Step;
use crate::model::hlc::HybridTimestamp;
use crate::model::timings::Timings;

/// Number of gaps in the store's replies that may restart one wait.
const MAX_RESTARTS: u32 = 2;

/// The observations since the driver last had no wait.
#[derive(Debug, Default)]
pub(crate) struct WaitMonitor {
    /// How often the wait has begun again after a gap in the store's replies.
    restarts: u32,
    /// When the first and the last of these gaps ended.
    restarted_at: Option<(u64, u64)>,
    /// The term of the last warning.
    reported_term: u64,
}

impl WaitMonitor {
    pub fn record_restart(&mut self, now: u64) {
        self.restarted_at.get_or_insert((now, now)).1 = now;
        self.restarts = self.restarts.saturating_add(1);
    }

    /// Whether lost replies restart the wait so often that this driver may never publish a lease.
    /// The end of a single outage can restart it several times too, but within a short time.
    pub fn is_repeated(&self, timings: &Timings) -> bool {
        let is_long = |(first, last)| last >= first + timings.lease_interval_ms;
        self.restarts > MAX_RESTARTS && self.restarted_at.is_some_and(is_long)
    }

    /// Reports the nodes that have not confirmed the term within the takeover time, once in each term.
    pub fn warn(&mut self, lost: &LostLeases, time: HybridTimestamp, step: &mut Step<'_>) {
        if let (Some(wait), Some(members)) = (&lost.wait, step.members)
            && self.reported_term != lost.term
            && HybridTimestamp::from_checked(lost.term).before(time, step.timings.takeover_ms)
            && !wait.is_confirmed_by_all(members)
        {
            self.reported_term = lost.term;
            let missing = (members.nodes.iter()).filter(|it| !wait.confirmed.contains(*it));
            step.recorder.outages.record_wait_for_nodes(time.physical());
            step.emit(DriverEvent::WaitingForNodes {
                nodes: missing.cloned().collect(),
                remaining_ms: wait.ends_at.saturating_sub(step.now),
            });
        }
    }
}
