//! [`WaitMonitor`]: the policy during a wait for [lost leases](crate::ledger::lost). It notices a wait that takes
//! long, and decides from when a grant is worth its write.

use std::collections::BTreeSet;

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::NodeId;
use leasehold_format::model::topology::Topology;

use crate::catalog::timings::Timings;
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
    /// The term of the last warning.
    reported_term: u64,
    /// The nodes that have reported until when they may have held lost leases.
    reporting_nodes: BTreeSet<NodeId>,
}

/// When the first and the last of several gaps ended.
#[derive(Clone, Copy, Debug)]
struct GapEnds {
    first: u64,
    last: u64,
}

impl WaitMonitor {
    pub(crate) fn record_report(&mut self, node: NodeId) {
        self.reporting_nodes.insert(node);
    }

    /// Whether a lease that is granted at `time` may have to be granted again after the wait, because of a node that is `up`.
    /// That is the normal case for the maximum skew after the start of a node: an earlier process may have served until then.
    pub(crate) fn is_grant_too_early(
        &self,
        lost: &LostLeases,
        up: &Topology,
        time: HybridTimestamp,
    ) -> bool {
        lost.wait.is_some()
            && (Some(time) <= lost.held_until
                || up
                    .nodes()
                    .any(|node| !self.reporting_nodes.contains(&node.id)))
    }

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

    /// Reports the nodes that have not confirmed the term within the takeover time, once in each term.
    pub(crate) fn warn(&mut self, lost: &LostLeases, time: HybridTimestamp, step: &mut Step<'_>) {
        if let (Some(wait), Some(members)) = (&lost.wait, step.members)
            && self.reported_term != lost.term
            && HybridTimestamp::from_checked(lost.term).before(time, step.timings.takeover_ms)
            && !wait.is_confirmed_by_all(members)
        {
            self.reported_term = lost.term;
            let missing = members
                .nodes
                .iter()
                .filter(|name| !wait.confirmed.contains(*name));
            step.recorder.outages.record_wait_for_nodes(time.physical());
            step.emit(DriverEvent::WaitingForNodes {
                nodes: missing.cloned().collect(),
                remaining_ms: wait.ends_at.saturating_sub(step.now),
            });
        }
    }
}
