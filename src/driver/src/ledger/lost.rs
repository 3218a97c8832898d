//! The rule for a store that may have lost writes.
//!
//! A store that was restored from a backup, or whose keys were deleted, has lost leases under which
//! nodes still serve. It can also accept an old write that prolongs a lease which was replaced
//! meanwhile. A driver can see neither in the store. So whenever it can't be sure that it knows
//! every write, it begins a new **term**. Each batch for a node names its term. Unlike the epoch, a
//! term is not stored, and one epoch can have many terms.
//!
//! 1. **A node takes into another term only the leases that it is serving.** These have had no
//!    successor. It does not serve the other accepted leases of that batch, which are *stale*, and
//!    asks for new ones (`stale.rs` of the node).
//! 2. **A driver begins a term with a wait**, in which it prolongs leases, but publishes no new
//!    one. The wait lasts for the lease interval and twice the maximum skew, and until each lost
//!    lease that a node reports meanwhile has expired.
//! 3. **The wait can end earlier only for a driver that has stayed active, without a long gap in
//!    the store's replies.** By rule 2, no other driver can have published a lease. So it suffices
//!    that the known holders confirm the term.
//! 4. **A short gap in the store's replies begins no term.** By rules 1 and 2, another driver can
//!    only have prolonged leases that nodes were serving during the gap. Such a lease gets no
//!    successor until its holder has confirmed a later batch, or until a whole wait has passed. A
//!    lease that had expired before the gap is not delayed, so repeated gaps can't block a
//!    failover. But if the pending write already replaces a lease that may have been prolonged, the
//!    driver does begin a term. A gap that begins soon after the driver has become active always
//!    counts as long. This rule only matters after a restore that is shorter than the safety
//!    argument allows.
//!
//! A new lease starts after the wait, so fencing tokens still grow. This crate's
//! `tests/lost_writes_model.rs` checks the rule exhaustively. docs/ARCHITECTURE.md has the safety
//! argument and its assumptions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::{HybridClock, HybridTimestamp};
use leasehold_format::model::ids::NodeId;
use leasehold_format::model::lease::{Lease, NodeReport};
use leasehold_format::model::row::Row;
use leasehold_format::model::time::{ClusterTime, LocalTime};
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::timings::{Timings, measuring_error};

/// All that the safety rules read of their driver.
#[derive(Debug)]
pub(crate) struct Environment<'a> {
    /// The driver's monotonic clock, rounded down to a millisecond. It measures the lengths of
    /// waits and gaps.
    pub now: LocalTime,
    /// The driver's reading of cluster time, rounded down to a millisecond. It can step back, so
    /// the rules only pass it to `clock`.
    pub physical: ClusterTime,
    /// Turns `physical` into timestamps, which only grow. Starts and expirations of leases are
    /// compared with these.
    pub clock: &'a mut HybridClock,
    pub timings: &'a Timings,
    /// Length of the wait for lost leases, from the [waits in force](crate::ledger::waits): the
    /// lease interval, twice the maximum skew, and the error of measuring that time.
    pub wait_length: Duration,
    /// Whether the store is assumed never to lose a write. Then there are no terms.
    pub trusts_store: bool,
    pub has_other_drivers: bool,
}

/// Why a driver suspects that nodes hold leases which the store does not have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitReason {
    /// The driver has just become active.
    BecameActive,
    /// The store or a node has other leases than the driver expected.
    UnexpectedLeases,
    /// The store has confirmed no write for some time.
    Gap,
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::BecameActive => "the driver has just become active",
            Self::UnexpectedLeases => "the store may have lost writes",
            Self::Gap => "writes to the store were interrupted",
        })
    }
}

/// Decides when a term begins, and for how long new leases wait.
#[derive(Debug)]
pub(crate) struct LostLeases {
    /// Identifies the term. It is the packed timestamp at which the term began.
    pub term: u64,
    /// The wait of this term. Until it ends, no lease may be published.
    pub wait: Option<Wait>,
    /// The last stored write, from which a gap is measured.
    pub confirmation: EpochConfirmation,
    /// For how long the monotonic clock may have stood still since that write was sent.
    pub unmeasured: Duration,
    /// A gap that begins before this time counts as long. It is one wait after the driver has
    /// become active. Until then, a late copy of a lost batch can give another driver leases to
    /// prolong that this driver does not know. A restore can also give the epoch back to the
    /// previous driver, until a late copy of this driver's takeover is stored again.
    pub short_gaps_from: LocalTime,
    /// A lease that is lost may have lasted until this time.
    pub held_until: Option<HybridTimestamp>,
    /// The holders in the last committed batch, and in the last one that was sent to the store.
    pub holders: BTreeSet<NodeId>,
    /// The latest expiration of the leases that the pending write replaces, and that another
    /// driver could prolong.
    pub replaced_expiration: Option<HybridTimestamp>,
    /// The short gaps that may still delay a lease, oldest first.
    gaps: Vec<ShortGap>,
}

/// A takeover, a heartbeat or a batch that the store has committed. Only these writes keep a
/// standby from taking over, so no other request confirms the epoch.
#[derive(Clone, Copy, Debug, Default)]
pub struct EpochConfirmation {
    /// When its first copy was sent. It was not stored before this time.
    pub sent_at: LocalTime,
    /// When its acknowledgement arrived. If the driver has only found the write in the store, this
    /// is `sent_at`, because the write may have been stored long before.
    pub answered_at: LocalTime,
}

impl EpochConfirmation {
    /// Adds another write. Replies can arrive in any order.
    pub(crate) fn advance(&mut self, other: Self) {
        self.sent_at = self.sent_at.max(other.sent_at);
        self.answered_at = self.answered_at.max(other.answered_at);
    }
}

/// The least that this driver can measure while another driver measures `time`.
fn with_margin(time: Duration) -> Duration {
    time.saturating_sub(2 * measuring_error(time))
}

/// The wait for lost leases at the start of a term.
#[derive(Debug)]
pub(crate) struct Wait {
    pub reason: WaitReason,
    began_at: LocalTime,
    /// When the wait ends without confirmations.
    pub ends_at: LocalTime,
    /// Set while any process may hold leases: until this time. Confirmations can't end the wait
    /// before.
    pub unknown_until: Option<LocalTime>,
    pub confirmations: Confirmations,
}

/// A gap in the store's replies that was too short for another driver to publish a lease.
#[derive(Debug)]
struct ShortGap {
    /// When the last request was sent that the store confirmed before the gap.
    began_at: LocalTime,
    /// When the gap ended, or when it was last found to be going on.
    ended_at: LocalTime,
    /// The time after the end of the gap in which all leases expire that were prolonged during it.
    wait_length: Duration,
    /// A lease that expires after this time may have been prolonged.
    valid_after: HybridTimestamp,
    confirmations: Confirmations,
}

/// The holders that have yet to show that they will use no lost batch.
#[derive(Debug)]
pub(crate) struct Confirmations {
    /// Lost batches were written before this time, on every clock.
    since_on_all_clocks: HybridTimestamp,
    /// Times of the batches that the driver has written since that time.
    batches: Vec<HybridTimestamp>,
    /// The holders that have applied none of these batches.
    unconfirmed: BTreeSet<NodeId>,
}

impl Confirmations {
    /// Whether the holders have no batch to confirm, and one that is written at `time` would do.
    pub(crate) fn is_batch_due(&self, time: HybridTimestamp) -> bool {
        self.batches.is_empty() && time >= self.since_on_all_clocks
    }

    fn record_batch(&mut self, time: HybridTimestamp) {
        // A lost batch may still be on its way from another driver. The node ignores it only if its
        // time is earlier.
        if time >= self.since_on_all_clocks {
            self.batches.push(time);
        }
    }

    /// Records that a node has applied the batch of `time`. Returns whether that is its first
    /// confirmation.
    fn record_applied(&mut self, node: NodeId, time: HybridTimestamp) -> bool {
        self.batches.contains(&time) && self.unconfirmed.remove(&node)
    }
}

impl ShortGap {
    /// Whether a node may serve the group of `row` for longer than the committed `batch` says.
    fn may_have_prolonged(&self, row: &Row, batch: &LeaseBatch) -> bool {
        row.is_accepted()
            && row.expiration(batch.common_expiration()) > self.valid_after
            && self
                .confirmations
                .unconfirmed
                .contains(&batch.holder_id(row))
    }
}

impl LostLeases {
    /// The state of a driver that has just become active. The ledger that gets it begins the first
    /// term.
    pub(crate) fn new(
        confirmation: EpochConfirmation,
        held_until: Option<HybridTimestamp>,
    ) -> Self {
        Self {
            term: 0,
            wait: None,
            confirmation,
            unmeasured: Duration::ZERO,
            short_gaps_from: LocalTime::ZERO,
            held_until,
            holders: BTreeSet::new(),
            replaced_expiration: None,
            gaps: Vec::new(),
        }
    }

    /// Begins a term and its wait. For `unknown_for`, any process may hold leases. If that is zero,
    /// only the known holders may.
    pub(crate) fn begin_term(
        &mut self,
        reason: WaitReason,
        unknown_for: Duration,
        env: &mut Environment<'_>,
    ) {
        if env.trusts_store {
            return;
        }
        let time = env.clock.now(env.physical);
        self.term = time.packed();
        self.held_until = self.held_until.max(Some(time));
        let mut wait = Wait {
            reason,
            began_at: env.now,
            ends_at: env.now + env.wait_length.max(unknown_for),
            unknown_until: (!unknown_for.is_zero()).then_some(env.now + unknown_for),
            confirmations: self.new_confirmations(time, env),
        };
        if let Some(previous) = self.wait.take() {
            wait.ends_at = wait.ends_at.max(previous.ends_at);
            wait.unknown_until = wait.unknown_until.max(previous.unknown_until);
            wait.confirmations
                .unconfirmed
                .extend(previous.confirmations.unconfirmed);
        }
        self.wait = Some(wait);
    }

    /// The confirmations that rule out the batches which were lost until `time`.
    fn new_confirmations(&self, time: HybridTimestamp, env: &Environment<'_>) -> Confirmations {
        Confirmations {
            since_on_all_clocks: time.passed_on_all_clocks(env.timings.max_skew),
            batches: Vec::new(),
            unconfirmed: self.holders.clone(),
        }
    }

    /// Whether the last stored write was sent a takeover time and a lease interval ago. Another
    /// driver can then have taken over and ended its wait.
    pub(crate) fn has_long_gap(&self, now: LocalTime, timings: &Timings) -> bool {
        let since_sent = (now - self.confirmation.sent_at) + self.unmeasured;
        since_sent >= with_margin(timings.takeover + timings.lease_interval)
    }

    /// Looks for a gap: the store has not confirmed the epoch for the takeover time. Another driver
    /// may have been active meanwhile, and the store may have lost its takeover. Replies can be
    /// held back, so the time between requests counts too. Returns whether there is a gap.
    pub(crate) fn check_epoch(
        &mut self,
        between_requests: Duration,
        env: &mut Environment<'_>,
    ) -> bool {
        if !env.has_other_drivers {
            return false;
        }
        // A long gap counts even if late replies to earlier writes have arrived during it.
        let is_long = self.has_long_gap(env.now, env.timings);
        let gap = between_requests.max(env.now - self.confirmation.answered_at);
        if !is_long && gap + self.unmeasured < with_margin(env.timings.takeover) {
            return false;
        }
        let is_early = self.confirmation.sent_at < self.short_gaps_from;
        inject!(EarlyGapIsShort, let is_early = false);
        // After a freeze the driver's clock is behind, so it can't tell which batches are later.
        let is_short = !is_long && !is_early && self.unmeasured.is_zero();
        inject!(LongGapConfirmed, let is_short = true);
        if is_short {
            self.record_short_gap(env);
        } else {
            self.begin_term(WaitReason::Gap, env.wait_length, env);
        }
        true
    }

    /// Records a gap that has lasted from the last confirmed request until now.
    fn record_short_gap(&mut self, env: &mut Environment<'_>) {
        inject!(ShortGapIgnored, return);
        inject!(
            ShortGapBeginsTerm,
            return self.begin_term(WaitReason::Gap, Duration::ZERO, env)
        );
        let time = env.clock.peek(env.physical);
        let began_at = self.confirmation.sent_at;
        // The other driver's clock may be behind by the maximum skew.
        let length = (env.now - began_at) + env.timings.max_skew;
        // Dropping the logical part rounds down, which is safe: more leases then count as
        // prolonged.
        let valid_after =
            HybridTimestamp::from_time(time.time() - (length + measuring_error(length)));
        if self.replaced_expiration > Some(valid_after) {
            return self.begin_term(WaitReason::Gap, Duration::ZERO, env);
        }
        let mut gap = ShortGap {
            began_at,
            ended_at: env.now,
            wait_length: env.wait_length,
            valid_after,
            confirmations: self.new_confirmations(time, env),
        };
        // A gap is found again at each tick while it lasts.
        if let Some(earlier) = self.gaps.pop_if(|earlier| earlier.began_at == began_at) {
            gap.wait_length = gap.wait_length.max(earlier.wait_length);
            gap.valid_after = gap.valid_after.min(earlier.valid_after);
        }
        self.gaps.push(gap);
    }

    /// Until when short gaps delay the successor of a lease at most, unless the timings grow.
    /// `None` if they don't.
    pub(crate) fn delayed_until(&self, row: &Row, batch: &LeaseBatch) -> Option<LocalTime> {
        self.gaps
            .iter()
            .filter(|gap| gap.may_have_prolonged(row, batch))
            .map(|gap| gap.ended_at + gap.wait_length)
            .max()
    }

    /// Whether the holders need a batch of `time` in order to end the delay after a short gap.
    pub(crate) fn is_batch_due_after_gap(&self, time: HybridTimestamp) -> bool {
        self.gaps
            .iter()
            .any(|gap| gap.confirmations.is_batch_due(time))
    }

    /// Records that the driver sends the batch of `time`, which makes these changes to the
    /// `committed` one. `done_until` has the Done of each node.
    pub(crate) fn record_write(
        &mut self,
        committed: &LeaseBatch,
        changes: &GroupMap<Option<Lease>>,
        done_until: &BTreeMap<NodeId, HybridTimestamp>,
        time: HybridTimestamp,
        env: &Environment<'_>,
    ) {
        for confirmations in self.all_confirmations() {
            confirmations.record_batch(time);
        }
        if !env.has_other_drivers {
            return;
        }
        let expirations = changes.iter().filter_map(|(group, new)| {
            let old = committed.get(*group).filter(|old| old.is_accepted())?;
            let is_replaced = new.as_ref().is_none_or(|new| new.start != old.start());
            let expiration = old.expiration(committed.common_expiration());
            // The store can lose a denial, and another driver then renews the lease. But if the
            // holder was done with the lease before it got that renewal, the lease is stale.
            let is_done = done_until.get(&committed.holder_id(old)) >= Some(&expiration);
            inject!(DenialTrusted, let is_done = true);
            let is_released = !old.is_prolongable() && is_done;
            (is_replaced && !is_released).then_some(expiration)
        });
        self.replaced_expiration = expirations.max();
    }

    fn all_confirmations(&mut self) -> impl Iterator<Item = &mut Confirmations> {
        let of_term = self.wait.iter_mut().map(|wait| &mut wait.confirmations);
        of_term.chain(self.gaps.iter_mut().map(|gap| &mut gap.confirmations))
    }

    /// Whether a lease with this start must be granted again, because it could overlap a lost one.
    pub(crate) fn is_too_early(&self, start: HybridTimestamp) -> bool {
        self.wait.is_none() && Some(start) <= self.held_until
    }

    /// Records a node's report. Returns whether it is the first confirmation of a holder.
    pub(crate) fn record_report(&mut self, report: &NodeReport, env: &mut Environment<'_>) -> bool {
        let leases = &report.leases;
        let Some(batch_time) = leases.batch_time else {
            return false;
        };
        let skew = env.timings.max_skew;
        let held_until = leases
            .held_until
            .map(|until| until.passed_on_all_clocks(skew));
        // A handover also takes a lease from the node, but only one with which the node is done.
        let holds_lost_lease = leases.held_until > report.done_until
            && held_until >= Some(env.clock.peek(env.physical));
        if holds_lost_lease && self.wait.is_none() && !self.gaps.is_empty() {
            self.begin_term(WaitReason::UnexpectedLeases, Duration::ZERO, env);
        }
        if self.wait.is_some() {
            self.held_until = self.held_until.max(held_until);
        }
        let mut is_first = false;
        for confirmations in self.all_confirmations() {
            is_first |= confirmations.record_applied(report.node, batch_time);
        }
        is_first
    }

    /// Ends the wait, and forgets each short gap, if no lost lease of that time can be valid any
    /// more.
    pub(crate) fn end_wait_if_safe(&mut self, env: &mut Environment<'_>) {
        // Another driver may have switched to longer timings before this one did, so all waits grow
        // with the timings.
        self.gaps.retain_mut(|gap| {
            gap.wait_length = gap.wait_length.max(env.wait_length);
            env.now < gap.ended_at + gap.wait_length && !gap.confirmations.unconfirmed.is_empty()
        });
        let Some(wait) = &mut self.wait else {
            return;
        };
        let extension = (wait.began_at + env.wait_length) - wait.ends_at;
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
        let is_confirmed =
            wait.unknown_until.is_none() && wait.confirmations.unconfirmed.is_empty();
        if is_over || is_confirmed {
            self.wait = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::time::DEFAULT_MAX_SKEW;
    use leasehold_metadata::catalog::timings::Waits;

    use super::*;

    #[test]
    fn wait_for_unknown_holders_lasts_the_lease_interval_and_twice_the_skew() {
        let env = &mut Environment {
            now: LocalTime::ZERO,
            physical: ClusterTime::ZERO,
            clock: &mut HybridClock::new(DEFAULT_MAX_SKEW),
            timings: &Timings::default(),
            wait_length: Waits::of(Timings::default()).expiry(),
            trusts_store: false,
            has_other_drivers: true,
        };
        let mut lost = LostLeases::new(EpochConfirmation::default(), None);
        lost.begin_term(WaitReason::BecameActive, env.wait_length, env);
        for (now, is_over) in [(6_003, false), (6_004, true)] {
            env.now = LocalTime::from_millis(now);
            env.physical = ClusterTime::from_millis(now);
            lost.end_wait_if_safe(env);
            assert_eq!(lost.wait.is_none(), is_over);
        }
        let time = |ms| HybridTimestamp::MIN.plus_millis(ms);
        assert!(lost.is_too_early(time(6_004)) && !lost.is_too_early(time(6_005)));
    }
}
