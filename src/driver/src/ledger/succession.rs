//! [`Draft`]: the only code of a driver that creates, prolongs or ends a lease.
//!
//! 1. **An accepted lease keeps its holder, and never ends before its expiration.**
//! 2. **The next lease starts after that expiration.** It is stored only when the expiration has
//!    passed on every clock, or when the holder is *done*: it has promised never to act under that
//!    expiration again.
//! 3. **A lease is not prolonged** once it has expired or was denied.
//! 4. **No lease becomes accepted** while it could overlap one that the store has
//!    [lost](crate::ledger::lost), and no lease is replaced while a lost write may have prolonged
//!    it.
//!
//! An unaccepted lease gives no rights, so it can be replaced at any time. Each method refuses a
//! change that breaks a rule.
//!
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

/// The changes that a [`Draft`] has allowed.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// The new lease of each changed group. `None` removes the lease.
    pub(super) leases: GroupMap<Option<Lease>>,
    pub(super) common_expiration: Option<HybridTimestamp>,
    /// The Done of each node whose leases are replaced before they have expired on every clock.
    pub(super) done_until: BTreeMap<NodeId, HybridTimestamp>,
}

impl Changes {
    pub(crate) fn leases(&self) -> &GroupMap<Option<Lease>> {
        &self.leases
    }
}

/// The next batch while it is planned. Each `row` is one of the committed batch.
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
    /// Expiration of the leases that are prolonged or published now.
    pub(super) renewed: HybridTimestamp,
    pub(super) changes: Changes,
}

impl Draft<'_> {
    pub(crate) fn finish(self) -> Changes {
        self.changes
    }

    /// Grants a group's next lease, not accepted yet. Returns its start and its expiration.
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

    /// Start of the lease after `row`. `None` if `row` is accepted, and may still be valid on some
    /// clock.
    pub(crate) fn next_start(&self, row: &Row) -> Option<HybridTimestamp> {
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
        // `start` is the expiration plus the skew plus 1 ms. A millisecond before it, every clock
        // has reached the expiration, so the holder has stopped serving. The driver's periodic
        // check often runs just then, and may already store the next lease.
        (start <= self.time.plus(MILLISECOND)).then_some(self.time.max(start))
    }

    /// Whether some accepted lease may have expired on some clock. Until then no accepted lease can
    /// be replaced or removed.
    pub(crate) fn has_replaceable_leases(&self) -> bool {
        inject!(EarlyRelease, return true);
        self.batch
            .expirations()
            .any(|expiration| !expiration.after(self.time, self.timings.max_skew))
    }

    /// Whether a granted lease can still be published, now or after the wait for lost leases.
    pub(crate) fn is_publishable(&self, row: &Row) -> bool {
        // This driver ends an unaccepted lease when it denies it, but one from a dump of Ignite may
        // still last.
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

    /// Start of the next lease in a handover. After Done it can be ahead of the driver's clock, by
    /// at most the maximum skew. That clock is not moved: other leases would then expire on it
    /// before they are renewed.
    pub(crate) fn handover_start(&self, row: &Row) -> Option<HybridTimestamp> {
        if self.lost.wait.is_some() || self.lost.delayed_until(row, self.batch).is_some() {
            return None;
        }
        self.next_start(row).or_else(|| self.start_after_done(row))
    }

    /// Start of the next lease if the holder of `row` is done with it, and its expiration is at
    /// most the skew ahead.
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
        // Done replaces the wait for the skew, so the next timestamp after the expiration is late
        // enough.
        Some(self.time.max(expiration.tick()))
    }

    /// Replaces a lease by an accepted one of its successor. Returns false if that is not allowed
    /// yet.
    pub(crate) fn hand_over(&mut self, row: &Row, successor: &Incarnation) -> bool {
        let Some(start) = self.handover_start(row) else {
            return false;
        };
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

    /// Prolongs `rows`, and the leases on the common expiration that are not `excepted`. Changed
    /// leases stay as they are.
    pub(crate) fn prolong(&mut self, rows: &[&Row], excepted: &GroupSet) {
        let batch = self.batch;
        let old = self.batch.common_expiration();
        let others = self
            .unprolongable
            .iter()
            .filter(|group| !excepted.contains(group));
        let kept = excepted.iter().chain(others);
        let kept: Vec<_> = kept.filter_map(|group| batch.get(group)).collect();
        let is_common_unused = batch.holders_on_common().next().is_none();
        let common = if is_common_unused || kept.len() == batch.len() {
            // No lease depends on the common expiration, which may be far in the future.
            self.renewed
        } else if self.has_lapsed(old) {
            return;
        } else {
            self.renewed.max(old)
        };
        self.changes.common_expiration = Some(common);
        for row in rows {
            if self.may_prolong(row) && !self.is_changed(row) {
                let mut lease = batch.lease(row);
                lease.expiration = lease.expiration.max(common);
                self.set(row.group(), Some(lease));
            }
        }
        // A lease that is not prolonged gets the old common expiration as its own.
        for row in kept {
            if row.own_expiration().is_none_or(|own| own == common) && !self.is_changed(row) {
                self.set(row.group(), Some(batch.lease(row)));
            }
        }
    }

    /// Stops the prolongation of a lease. An accepted lease keeps its expiration, an unaccepted one
    /// ends at once. Returns false if the lease has expired, or this draft has changed it.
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

    /// Removes a lease. The group's next one can then start at the time of any later batch. Returns
    /// false if the lease may still be valid on some clock.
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

    /// Whether it is too late to prolong a lease with this expiration. That is so from the
    /// expiration on, except under the `rules` that simulate Apache Ignite.
    fn has_lapsed(&self, expiration: HybridTimestamp) -> bool {
        self.rules
            .prolongable_until(expiration, self.timings.max_skew)
            <= self.time
    }

    /// Whether the draft gives any accepted lease a later expiration. This can read all leases.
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

    /// Whether the draft changes the lease of this row.
    pub(crate) fn is_changed(&self, row: &Row) -> bool {
        self.changes.leases.contains_key(&row.group())
    }

    /// Records a change. `None` removes the lease.
    fn set(&mut self, group: GroupId, new: Option<Lease>) {
        debug_assert!(self.keeps_rules(group, new.as_ref()));
        self.changes.leases.insert(group, new);
    }

    /// Whether a change keeps the rules at the top of this file. Debug builds assert it. It checks
    /// the order of the leases, but not the waits for the skew, for Done and after a gap.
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
