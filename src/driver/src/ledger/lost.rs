//! The rule for a store that may have lost writes.
//!
//! A store that was restored from a backup, or whose keys were deleted, has lost leases under which nodes still serve. It can
//! also accept an old write that prolongs a lease which was replaced meanwhile. A driver can see neither in the store. So
//! whenever it can't be sure that it knows every write, it begins a new **term**. Each batch for a node names its term.
//! Unlike the epoch, a term is not stored, and one epoch can have many terms.
//!
//! 1. **A node takes into another term only the leases that it is serving.** These have had no successor. It does not serve
//!    the other accepted leases of that batch, which are *stale*, and asks for new ones (`stale.rs` of the node).
//! 2. **A driver begins a term with a wait**, in which it prolongs leases, but publishes no new one. The wait lasts for the
//!    lease interval and twice the maximum skew, and until each lost lease that a node reports has expired.
//! 3. **The wait can end earlier only for a driver that has stayed active, without a long gap in the store's replies.**
//!    By rule 2, no other driver can have published a lease. So it suffices that the known holders confirm the term.
//!
//! A new lease starts after the wait, so fencing tokens still grow. This crate's `tests/lost_writes_model.rs` checks the rule
//! exhaustively. docs/OPERATIONS.md lists what it assumes.

use std::collections::BTreeSet;

use leasehold_format::model::hlc::{HybridClock, HybridTimestamp};
use leasehold_format::model::ids::NodeId;
use leasehold_format::model::lease::AppliedLeases;
use leasehold_injected_bugs::{Bug, bug_enabled};
use leasehold_metadata::catalog::timings::Timings;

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
    /// Whether the store is assumed never to lose a write. Then there are no terms.
    pub trusts_store: bool,
    pub has_other_drivers: bool,
}

/// Decides when a term begins, and when its wait ends.
#[derive(Debug)]
pub(crate) struct LostLeases {
    /// The time at which the term began, packed.
    pub term: u64,
    /// The wait of this term. Until it ends, no lease may be published.
    pub wait: Option<Wait>,
    /// The last request that has confirmed the epoch.
    pub confirmation: EpochConfirmation,
    /// A lease that is lost may have lasted until this time.
    pub held_until: Option<HybridTimestamp>,
    /// The holders in the last committed batch, and in the last one that was sent to the store.
    pub holders: BTreeSet<NodeId>,
}

/// A successful request that had the epoch as its condition. Its times are the monotonic clock's, milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EpochConfirmation {
    pub sent_at: u64,
    pub answered_at: u64,
}

/// The wait for lost leases at the start of a term. Times without a type are the monotonic clock's, milliseconds.
#[derive(Debug)]
pub(crate) struct Wait {
    /// Lost batches were written before this time, on every clock.
    pub since_on_all_clocks: HybridTimestamp,
    began_at: u64,
    /// When the wait ends without confirmations.
    pub ends_at: u64,
    /// Set while any process may hold leases: until this time. Confirmations can't end the wait before.
    pub unknown_until: Option<u64>,
    /// Times of the batches that the driver has written in this term.
    pub batches: Vec<HybridTimestamp>,
    /// The holders that have applied none of these batches.
    pub unconfirmed: BTreeSet<NodeId>,
}

impl LostLeases {
    /// The state of a driver that has just become active. The ledger that gets it begins the first term.
    pub(crate) fn new(
        confirmation: EpochConfirmation,
        held_until: Option<HybridTimestamp>,
    ) -> Self {
        Self {
            term: 0,
            wait: None,
            confirmation,
            held_until,
            holders: BTreeSet::new(),
        }
    }

    /// Begins a term and its wait. For `unknown_ms`, any process may hold leases. With 0, only the known holders may.
    pub(crate) fn begin_term(&mut self, unknown_ms: u64, env: &mut Environment<'_>) {
        if env.trusts_store {
            return;
        }
        let time = env.clock.now(env.physical);
        self.term = time.packed();
        self.held_until = self.held_until.max(Some(time));
        let mut wait = Wait {
            since_on_all_clocks: time.plus_millis(env.timings.max_skew_ms + 1),
            began_at: env.now,
            ends_at: env.now + env.wait_ms.max(unknown_ms),
            unknown_until: (unknown_ms > 0).then_some(env.now + unknown_ms),
            batches: Vec::new(),
            unconfirmed: self.holders.clone(),
        };
        if let Some(previous) = self.wait.take() {
            wait.ends_at = wait.ends_at.max(previous.ends_at);
            wait.unknown_until = wait.unknown_until.max(previous.unknown_until);
            wait.unconfirmed.extend(previous.unconfirmed);
        }
        self.wait = Some(wait);
    }

    /// Begins a term if the store has not confirmed the epoch for the takeover time. Another driver may have been active
    /// meanwhile, and the store may have lost its takeover. Replies can be held back, so the time between requests counts too.
    pub(crate) fn check_epoch(&mut self, between_requests: u64, env: &mut Environment<'_>) {
        let gap = between_requests.max(env.now.saturating_sub(self.confirmation.answered_at));
        if env.has_other_drivers && gap >= env.timings.takeover_ms {
            let longest_gap = env.now.saturating_sub(self.confirmation.sent_at);
            let is_short = longest_gap < env.timings.takeover_ms + env.timings.lease_interval_ms
                || bug_enabled(Bug::LongGapConfirmed);
            self.begin_term(if is_short { 0 } else { env.wait_ms }, env);
        }
    }

    /// Whether a lease with this start must be granted again, because it could overlap a lost one.
    pub(crate) fn is_too_early(&self, start: HybridTimestamp) -> bool {
        self.wait.is_none() && Some(start) <= self.held_until
    }

    /// Records a node's report. Returns whether it is the first confirmation of a holder.
    pub(crate) fn record_report(
        &mut self,
        node: NodeId,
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
        let confirms_term = excludes_lost_batches && wait.batches.contains(&time);
        if !confirms_term {
            return false;
        }
        wait.unconfirmed.remove(&node)
    }

    /// Ends the wait if no lost lease can be valid any more.
    pub(crate) fn end_wait_if_safe(&mut self, env: &mut Environment<'_>) {
        let Some(wait) = &mut self.wait else {
            return;
        };
        // Another driver may have had longer timings earlier than this one.
        let extension = (wait.began_at + env.wait_ms).saturating_sub(wait.ends_at);
        wait.ends_at += extension;
        wait.unknown_until = wait.unknown_until.map(|until| until + extension);
        let time = env.clock.now(env.physical);
        if Some(time) <= self.held_until {
            return;
        }
        let is_over = env.now >= wait.ends_at;
        let have_unknown_leases_expired = wait.unknown_until.is_some_and(|until| env.now >= until);
        if have_unknown_leases_expired {
            wait.unknown_until = None;
        }
        // A lost lease that no node has reported may have lasted until now.
        if is_over || have_unknown_leases_expired {
            self.held_until = Some(time);
        }
        let is_confirmed = wait.unknown_until.is_none() && wait.unconfirmed.is_empty();
        if is_over || is_confirmed {
            self.wait = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_metadata::catalog::timings::Waits;

    use super::*;

    #[test]
    fn wait_for_unknown_holders_lasts_the_lease_interval_and_twice_the_skew() {
        let env = &mut Environment {
            now: 0,
            physical: 0,
            clock: &mut HybridClock::new(500),
            timings: &Timings::default(),
            wait_ms: Waits::of(Timings::default()).expiry_ms(),
            trusts_store: false,
            has_other_drivers: true,
        };
        let mut lost = LostLeases::new(EpochConfirmation::default(), None);
        lost.begin_term(env.wait_ms, env);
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
