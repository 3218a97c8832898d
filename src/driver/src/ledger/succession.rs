//! A [`Draft`] is the next batch while it is being planned. Its methods are the only code of a
//! driver that grants, publishes, prolongs, denies, hands over or removes a lease. `renewal.rs`
//! calls these methods, and each of them refuses a change that would break one of these rules:
//!
//! 1. **An accepted lease keeps its holder, and never ends before its expiration.**
//! 2. **The next lease starts after that expiration.** It is stored only when the expiration has
//!    passed on every clock, or when the holder is *done*: it has promised never to act under that
//!    expiration again.
//! 3. **A lease is not prolonged** once it has expired or was denied. Only the model `ignite-3`
//!    still prolongs a lease within the maximum skew after its expiration, as Ignite does.
//! 4. **No lease becomes accepted** while it could overlap one that the store has
//!    [lost](crate::ledger::lost), and no lease is replaced while a lost write may have prolonged
//!    it.
//!
//! An unaccepted lease gives no rights, so it can be replaced at any time.
//!
//! A [`Row`] is one lease as a batch keeps it in memory. Most rows have no expiration of their own,
//! but share the *common expiration* of the batch, so that a renewal changes only a single value.
//! All times in this file are timestamps of [cluster time](crate::ledger#times).

use std::collections::BTreeMap;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeId, NodeName};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::row::Row;
use leasehold_format::model::time::MILLISECOND;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::rules::Rules;
use leasehold_metadata::catalog::timings::Timings;

use crate::ledger::lost::LostLeases;

/// The changes to the leases that are planned for the next batch, and that have passed the safety
/// checks of [`Draft`]. Only the ledger can fill them in, so no change reaches the next batch
/// without being checked.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// The new lease of each changed group. `None` removes the lease.
    pub(super) leases: GroupMap<Option<Lease>>,
    /// The new expiration of the leases that have none of their own. `None` leaves it unchanged.
    pub(super) common_expiration: Option<HybridTimestamp>,
    /// The Done messages on which the handovers of this batch rely. Each of these nodes has
    /// promised never to serve again under a lease that expires at or before this time, so its
    /// leases are replaced without the wait for the maximum skew. This map is stored with the
    /// batch.
    pub(super) done_until: BTreeMap<NodeId, HybridTimestamp>,
}

impl Changes {
    pub(crate) fn leases(&self) -> &GroupMap<Option<Lease>> {
        &self.leases
    }
}

/// The next batch while it is being planned. It collects changes to the committed batch, and
/// refuses the unsafe ones. Each `row` that is passed to a method must be a lease of the committed
/// batch.
#[derive(Debug)]
pub(crate) struct Draft<'a> {
    pub(super) batch: &'a LeaseBatch,
    pub(super) unprolongable: &'a GroupSet,
    pub(super) done_until: &'a BTreeMap<NodeId, HybridTimestamp>,
    pub(super) lost: &'a LostLeases,
    pub(super) timings: &'a Timings,
    pub(super) rules: Rules,
    /// The time of this batch, from the driver's hybrid clock.
    pub(super) time: HybridTimestamp,
    /// The expiration that a lease gets if this batch prolongs, publishes or hands it over.
    pub(super) renewed: HybridTimestamp,
    pub(super) changes: Changes,
}

impl Draft<'_> {
    pub(crate) fn finish(self) -> Changes {
        self.changes
    }

    /// Grants a group's next lease to `holder`, who has yet to accept it. Returns the start of the
    /// lease and its expiration, which is the deadline for accepting. Returns `None` if the group's
    /// current lease can't be replaced yet.
    pub(crate) fn grant(
        &mut self,
        group: GroupId,
        holder: &Incarnation,
    ) -> Option<[HybridTimestamp; 2]> {
        let start = self.start_of_grant(group)?;
        let expiration = start.plus(self.timings.acceptance_limit);
        let mut lease = Lease::new(group, holder, start, expiration);
        lease.accepted = false;
        self.set(group, Some(lease));
        Some([start, expiration])
    }

    /// Start of a group's next lease. `None` if its current lease can't be replaced yet.
    fn start_of_grant(&self, group: GroupId) -> Option<HybridTimestamp> {
        let Some(row) = self.batch.get(group) else {
            return Some(self.time);
        };
        inject!(StartReused, return Some(row.start()));
        self.next_start(row)
    }

    /// The start that a new lease would get if it replaced the one in `row` now. `None` if it is
    /// too early for that: the old lease has not expired on every clock, or another driver could
    /// have prolonged it in a write that the store has lost.
    pub(crate) fn next_start(&self, row: &Row) -> Option<HybridTimestamp> {
        // The driver has recently had a short acknowledgement gap. Another driver could have
        // prolonged this lease meanwhile, in a write that the store has lost, so the stored
        // expiration can't be trusted yet. `RenewalPlanner` checks this too, but safety must not
        // depend on the caller. The test
        // `gap_counts_a_little_before_the_takeover_time_because_clocks_drift` reaches this.
        if self.lost.delayed_until(row, self.batch).is_some() {
            return None;
        }
        if !row.is_accepted() {
            return Some(self.time.max(row.start().tick()));
        }
        let start = self
            .expiration(row)
            .passed_on_all_clocks(self.timings.max_skew);
        inject!(NoSkewWait, let start = self.expiration(row));
        // `start` is the expiration plus the skew plus 1 ms. It is safe to store the next lease a
        // millisecond before `start`, because every clock has then reached the expiration, and the
        // holder has stopped serving. A tick often falls on exactly that millisecond, and the lease
        // would otherwise have to wait for the next tick.
        (start <= self.time.plus(MILLISECOND)).then_some(self.time.max(start))
    }

    /// Whether any accepted lease has expired, or expires within the maximum skew. If not, no
    /// accepted lease can be replaced or removed yet, and the caller need not ask about each of
    /// them.
    pub(crate) fn may_have_replaceable_leases(&self) -> bool {
        inject!(EarlyRelease, return true);
        self.batch
            .expirations()
            .any(|expiration| !expiration.after(self.time, self.timings.max_skew))
    }

    /// Whether a granted lease can still be published, now or after the wait for lost leases.
    pub(crate) fn is_publishable(&self, row: &Row) -> bool {
        // When this driver denies an unaccepted lease, it also makes that lease expire at once. But
        // a denied offer that was imported from Ignite can still be unexpired, so the denial is
        // checked separately.
        !row.is_accepted()
            && row.is_prolongable()
            && !self.has_lapsed(self.expiration(row))
            && !self.lost.is_too_early(row.start())
    }

    /// Stores a granted lease as accepted, which lets its holder serve. Returns false if that is
    /// not allowed.
    pub(crate) fn publish(&mut self, row: &Row) -> bool {
        if !self.is_publishable(row) || self.lost.wait.is_some() {
            return false;
        }
        let mut lease = self.batch.lease(row);
        lease.accepted = true;
        lease.expiration = self.renewed;
        self.set(row.group(), Some(lease));
        true
    }

    /// The start that the successor's lease would get if the lease in `row` were handed over now.
    /// `None` if that is not allowed yet.
    ///
    /// If the holder has sent Done for the lease, the start can be up to the maximum skew ahead of
    /// the driver's clock. The driver does not move its clock forward to that start, because it
    /// would then take other leases for expired before it has renewed them.
    pub(crate) fn handover_start(&self, row: &Row) -> Option<HybridTimestamp> {
        if self.lost.wait.is_some() || self.lost.delayed_until(row, self.batch).is_some() {
            return None;
        }
        self.next_start(row).or_else(|| self.start_after_done(row))
    }

    /// The start of the next lease in a handover that skips the wait for the maximum skew. `None`
    /// unless the holder has promised never to serve under the lease in `row` again (its Done), and
    /// the expiration is at most the maximum skew ahead of the driver's clock.
    fn start_after_done(&self, row: &Row) -> Option<HybridTimestamp> {
        inject!(
            EarlyRelease,
            if !row.is_prolongable() {
                return Some(self.time);
            }
        );
        let expiration = self.expiration(row);
        let done_until = *self.done_until.get(&self.batch.holder_id(row))?;
        inject!(DoneNotCompared, let done_until = expiration);
        if done_until < expiration || expiration.after(self.time, self.timings.max_skew) {
            return None;
        }
        inject!(StartBeforeDone, return Some(self.time));
        // The holder has stopped serving for good, so no margin for the skew is needed. The next
        // lease only has to start after the expiration.
        Some(self.time.max(expiration.tick()))
    }

    /// Replaces a lease by an accepted one of its successor. Returns false if that is not allowed
    /// yet.
    pub(crate) fn hand_over(&mut self, row: &Row, successor: &Incarnation) -> bool {
        let Some(start) = self.handover_start(row) else {
            return false;
        };
        // The old lease has not expired on every clock, so this handover is safe only because its
        // holder has sent Done. Store the Done with the batch. Otherwise a later check of the
        // stored batches would conclude that the two leases could have been served at the
        // same time.
        if self.next_start(row).is_none() {
            let done = self.done_until.get_key_value(&self.batch.holder_id(row));
            self.changes.done_until.extend(done);
        }
        let lease = Lease::new(row.group(), successor, start, self.renewed);
        self.set(row.group(), Some(lease));
        true
    }

    /// Whether a lease may be prolonged: it is accepted, not denied, and has not expired.
    pub(crate) fn may_prolong(&self, row: &Row) -> bool {
        let is_accepted = row.is_accepted();
        let is_denied = !row.is_prolongable();
        let has_expired = self.has_lapsed(self.expiration(row));
        inject!(ProlongUnaccepted, return !is_denied && !has_expired);
        inject!(ProlongDenied, return is_accepted && !has_expired);
        inject!(ProlongExpired, return is_accepted && !is_denied);
        is_accepted && !is_denied && !has_expired
    }

    /// Renews leases in two ways. Moving the batch's common expiration renews all leases that share
    /// it, except those of the `excepted` groups and those that are unaccepted or denied. In
    /// addition, each lease in `rows` is renewed one by one, if it may be prolonged.
    ///
    /// If another change of a lease is already planned for the next batch, that change is kept.
    pub(crate) fn prolong(&mut self, rows: &[&Row], excepted: &GroupSet) {
        let batch = self.batch;
        let old_common = self.batch.common_expiration();
        let unprolongable = self
            .unprolongable
            .iter()
            .filter(|group| !excepted.contains(group));
        let left_out = excepted.iter().chain(unprolongable);
        let left_out: Vec<_> = left_out.filter_map(|group| batch.get(group)).collect();
        let is_common_unused = batch.holders_on_common().next().is_none();
        let common = if is_common_unused || left_out.len() == batch.len() {
            // No lease is renewed through the common expiration, so it is safe to set it to an
            // earlier time. That is needed if the old value was the deadline of offers, which can
            // be minutes ahead: the leases in `rows` would otherwise be prolonged until that
            // deadline.
            self.renewed
        } else if self.has_lapsed(old_common) {
            // The renewal comes too late. Moving the common expiration would bring expired leases
            // back to life. See the test
            // `denied_and_expired_leases_are_not_prolonged_even_on_request`.
            return;
        } else {
            // After the lease interval was lowered, the old common expiration can be later than
            // `renewed`. It is kept then, because a lease must never be shortened.
            self.renewed.max(old_common)
        };
        self.changes.common_expiration = Some(common);
        for row in rows {
            if self.may_prolong(row) && !self.is_changed(row) {
                let mut lease = batch.lease(row);
                lease.expiration = lease.expiration.max(common);
                self.set(row.group(), Some(lease));
            }
        }
        // The excepted, unaccepted and denied leases must not be prolonged when the common
        // expiration moves. So each one that would share the new common expiration is written
        // again, with its present expiration as an explicit value.
        for row in left_out {
            if row.own_expiration().is_none_or(|own| own == common) && !self.is_changed(row) {
                self.set(row.group(), Some(batch.lease(row)));
            }
        }
    }

    /// Denies a lease, so that it is not prolonged any more, and names `successor` as its
    /// candidate. An accepted lease keeps its expiration, and an unaccepted one ends at once.
    /// Returns false if the lease has expired, or if another change of it is already planned for
    /// the next batch.
    pub(crate) fn deny(&mut self, row: &Row, successor: Option<NodeName>) -> bool {
        if self.has_lapsed(self.expiration(row)) || self.is_changed(row) {
            return false;
        }
        let mut lease = self.batch.lease(row);
        lease.prolongable = false;
        lease.proposed_candidate = successor;
        if !lease.accepted {
            lease.expiration = lease.start.tick();
        }
        self.set(row.group(), Some(lease));
        true
    }

    /// Removes a lease without a successor. Returns false if the lease could still be valid on some
    /// clock. Removing it then would be unsafe, because a group without a lease can be granted a
    /// new one at once.
    pub(crate) fn remove(&mut self, row: &Row) -> bool {
        let has_ended = self.next_start(row) == Some(self.time);
        inject!(RemovedTooEarly, let has_ended = true);
        if has_ended {
            self.set(row.group(), None);
        }
        has_ended
    }

    fn expiration(&self, row: &Row) -> HybridTimestamp {
        row.expiration(self.batch.common_expiration())
    }

    /// Whether it is too late to prolong a lease with this expiration. Normally it is too late from
    /// the expiration on. The rules of the model `ignite-3` still allow it for the maximum skew
    /// after the expiration.
    fn has_lapsed(&self, expiration: HybridTimestamp) -> bool {
        self.rules
            .prolongable_until(expiration, self.timings.max_skew)
            <= self.time
    }

    /// Whether the batch that is being planned gives any accepted lease a later expiration. This
    /// check is expensive, because it may have to look at every lease.
    pub(crate) fn prolongs_any(&self) -> bool {
        let common = self
            .changes
            .common_expiration
            .unwrap_or(self.batch.common_expiration());
        let mut accepted = self.batch.rows().iter().filter(|row| row.is_accepted());
        accepted.any(|row| match self.changes.leases.get(&row.group()) {
            Some(Some(new)) => new.start == row.start() && new.expiration > self.expiration(row),
            Some(None) => false,
            None => row.expiration(common) > self.expiration(row),
        })
    }

    pub(crate) fn is_changed(&self, row: &Row) -> bool {
        self.changes.leases.contains_key(&row.group())
    }

    /// Gives a group the lease `new` in the batch that is being planned, or removes the group's
    /// lease if `new` is `None`. The caller must have checked that the change is safe.
    fn set(&mut self, group: GroupId, new: Option<Lease>) {
        debug_assert!(self.keeps_rules(group, new.as_ref()));
        self.changes.leases.insert(group, new);
    }

    /// Whether a change keeps the safety rules, as a second check that debug builds assert. An
    /// accepted lease must keep its holder and must not get shorter, its successor must start after
    /// its expiration, and nothing may be published during the wait for lost leases.
    ///
    /// It does not check that the driver has waited for the maximum skew, for the holder's Done, or
    /// after an acknowledgement gap.
    fn keeps_rules(&self, group: GroupId, new: Option<&Lease>) -> bool {
        inject!(AnyBug, return true);
        let old = self.batch.get(group).filter(|row| row.is_accepted());
        let end = old.map(|row| self.expiration(row));
        match (old, new) {
            (Some(old), Some(new)) if new.start == old.start() => {
                (new.accepted && new.holder_id == self.batch.holder_id(old))
                    && Some(new.expiration) >= end
                    && (Some(new.expiration) == end || self.may_prolong(old))
            }
            (_, Some(new)) => Some(new.start) > end && (!new.accepted || self.lost.wait.is_none()),
            (_, None) => Some(self.time) > end,
        }
    }
}
