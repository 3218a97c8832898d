//! The rule for a store that may have lost writes.
//!
//! A store that was restored from a backup, or whose keys were deleted, has lost leases under which nodes still serve. It can
//! also accept an old write that prolongs a lease which was replaced meanwhile. A driver can see neither in the store. So
//! whenever it can't be sure that it knows every write, it begins a new **term**. Each batch for a node names its term.
//! Unlike the epoch, a term is not stored, and one epoch can have many terms.
//!
//! 1. **A node takes into another term only the leases that it is serving.** These have had no successor. It does not serve
//!    the other accepted leases of that batch, which are *stale*, and asks for new ones (`stale.rs` of the node).
//! 2. **A driver begins a term with a wait**, in which it prolongs leases, but publishes no new one. The wait ends when all
//!    nodes have confirmed a batch of this term, or when the lease interval and twice the maximum skew have passed. It never
//!    ends before a lost lease that a node has reported has expired.
//!
//! New leases are granted and offered during the wait, but granted again if they start before the end of a lease that may be
//! lost. So fencing tokens still grow.
//!
//! This crate's `tests/lost_writes_model.rs` checks the rule exhaustively. docs/OPERATIONS.md lists what it assumes.

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold_format::model::hlc::{HybridClock, HybridTimestamp};
use leasehold_format::model::ids::NodeName;
use leasehold_format::model::lease::AppliedLeases;

use crate::catalog::timings::Timings;

/// The processes of a cluster, whether they are up or not.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ClusterProcesses {
    /// Names of the nodes.
    pub nodes: Arc<[NodeName]>,
    /// Number of nodes. It is above the number of names if nodes may exist whose names are not known.
    pub node_count: usize,
    /// Whether other drivers may use the store.
    pub has_other_drivers: bool,
}

/// All that the safety rules read of their driver.
#[derive(Debug)]
pub(crate) struct Environment<'a> {
    /// The monotonic clock, milliseconds.
    pub now: u64,
    /// The machine's clock, milliseconds since the Unix epoch.
    pub physical: u64,
    pub clock: &'a mut HybridClock,
    pub timings: &'a Timings,
    /// Length of the wait for lost leases, from the [waits in force](crate::ledger::waits).
    pub wait_ms: u64,
    /// `None` if the store is trusted never to lose a write. Then there is no wait.
    pub members: Option<&'a ClusterProcesses>,
}

/// Decides when a term begins, and when its wait ends.
#[derive(Debug, Default)]
pub(crate) struct LostLeases {
    /// The time at which the term began, packed.
    pub term: u64,
    /// The wait of this term. Until it ends, no lease may be published.
    pub wait: Option<Wait>,
    /// The last request that has confirmed the epoch.
    pub confirmation: EpochConfirmation,
    /// The latest expiration of the leases that this driver knew when it last stepped down.
    pub last_known_expiration: Option<HybridTimestamp>,
    /// A lease that is lost may have lasted until this time.
    pub held_until: Option<HybridTimestamp>,
}

/// A successful request that had the epoch as its condition. Its times are the monotonic clock's, milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EpochConfirmation {
    pub sent_at: u64,
    pub answered_at: u64,
}

/// The wait for lost leases at the start of a term.
#[derive(Debug)]
pub(crate) struct Wait {
    /// Lost batches were written before this time, on every clock.
    pub since_on_all_clocks: HybridTimestamp,
    /// The start of the wait on the monotonic clock, milliseconds.
    began_at: u64,
    /// The time on that clock at which the wait ends although some node has not confirmed the term.
    pub ends_at: u64,
    /// Times of the batches that the driver has written in this term.
    pub batches: Vec<HybridTimestamp>,
    /// The nodes that have applied one of these batches.
    pub confirmed: BTreeSet<NodeName>,
}

impl Wait {
    pub(crate) fn is_confirmed_by_all(&self, members: &ClusterProcesses) -> bool {
        self.confirmed.len() >= members.node_count
            && members
                .nodes
                .iter()
                .all(|node| self.confirmed.contains(node))
    }
}

impl LostLeases {
    /// Begins a term and its wait.
    pub(crate) fn begin_term(&mut self, env: &mut Environment<'_>) {
        if env.members.is_none() {
            return;
        }
        let time = env.clock.now(env.physical);
        let skew = env.timings.max_skew_ms;
        self.term = time.packed();
        self.held_until = Some(time);
        // Known leases last longer than the wait if they were imported.
        let known = self
            .last_known_expiration
            .map_or(0, |expiration| expiration.physical());
        let known_ms = (known + skew + 1).saturating_sub(time.physical());
        self.wait = Some(Wait {
            since_on_all_clocks: time.plus_millis(skew + 1),
            began_at: env.now,
            ends_at: env.now + env.wait_ms.max(known_ms),
            batches: Vec::new(),
            confirmed: BTreeSet::new(),
        });
    }

    /// Begins a term if the store has not confirmed the epoch for the takeover time. Another driver may have been active
    /// meanwhile, and the store may have lost its takeover. Replies can be held back, so the time between requests counts too.
    pub(crate) fn check_epoch(&mut self, between_requests: u64, env: &mut Environment<'_>) {
        let gap = between_requests.max(env.now.saturating_sub(self.confirmation.answered_at));
        if env.members.is_some_and(|members| members.has_other_drivers)
            && gap >= env.timings.takeover_ms
        {
            self.begin_term(env);
        }
    }

    /// Whether a lease with this start must be granted again, because it could overlap a lost one.
    pub(crate) fn is_too_early(&self, start: HybridTimestamp) -> bool {
        self.wait.is_none() && Some(start) <= self.held_until
    }

    /// Records a node's report. Returns whether it is the node's first confirmation.
    pub(crate) fn record_report(
        &mut self,
        node: &NodeName,
        leases: &AppliedLeases,
        skew: u64,
    ) -> bool {
        let (Some(wait), Some(time)) = (&mut self.wait, leases.batch_time) else {
            return false;
        };
        let held_until = leases.held_until.map(|until| until.plus_millis(skew + 1));
        self.held_until = self.held_until.max(held_until);
        // A lost batch may still be on its way from another driver. The node ignores it only if its time is earlier.
        let excludes_lost_batches = time >= wait.since_on_all_clocks;
        excludes_lost_batches && wait.batches.contains(&time) && wait.confirmed.insert(node.clone())
    }

    /// Ends the wait if no lost lease can be valid any more.
    pub(crate) fn end_wait_if_safe(&mut self, env: &mut Environment<'_>) {
        let (Some(wait), Some(members)) = (&mut self.wait, env.members) else {
            return;
        };
        // Another driver may have had longer timings earlier than this one.
        wait.ends_at = wait.ends_at.max(wait.began_at + env.wait_ms);
        let time = env.clock.now(env.physical);
        if Some(time) <= self.held_until {
            return;
        }
        if wait.is_confirmed_by_all(members) {
            self.wait = None;
        } else if env.now >= wait.ends_at {
            self.wait = None;
            self.held_until = Some(time);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::timings::Waits;

    #[test]
    fn unconfirmed_wait_lasts_the_lease_interval_and_twice_the_skew() {
        let members = ClusterProcesses {
            nodes: ["node1".into()].into(),
            node_count: 1,

            has_other_drivers: true,
        };
        let env = &mut Environment {
            now: 0,
            physical: 0,
            clock: &mut HybridClock::new(500),
            timings: &Timings::default(),
            members: Some(&members),
            wait_ms: Waits::of(Timings::default()).expiry_ms(),
        };
        let mut lost = LostLeases::default();
        lost.begin_term(env);
        for (now, is_over) in [(6_000, false), (6_001, true)] {
            env.now = now;
            env.physical = now;
            lost.end_wait_if_safe(env);
            assert_eq!(lost.wait.is_none(), is_over);
        }
        let time = |ms| HybridTimestamp::MIN.plus_millis(ms);
        assert!(lost.is_too_early(time(6_001)) && !lost.is_too_early(time(6_002)));
    }
}
