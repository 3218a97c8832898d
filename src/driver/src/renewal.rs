//! The decision about each lease at a tick: renew, grant, publish, deny or remove.
//!
//! [`RenewalPlanner::plan`] returns the changes of the next batch. **Whether leases are renewed is
//! decided in [`RenewalPlanner::is_renewal_due`]**: a lease is due when half of the lease interval
//! is left, and all prolongable leases are renewed together. This is policy: each change is a
//! request to the [`Draft`], which can refuse it.

use std::borrow::Cow;

use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeName};
use leasehold_format::model::lease::{GrantDecision, LeaseGranted};
use leasehold_format::model::row::Row;
use leasehold_format::model::time::LocalTime;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::rules::Rules;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::records::request::WriteCause;

use crate::leases::LeaseTable;
use crate::ledger::succession::{Changes, Draft};
use crate::moves::Moves;
use crate::offers::Offers;
use crate::offers::negotiation::{Negotiation, Preference, Proposal, Shares, choose_holder};
use crate::roster::{Roster, eligible_holders};

/// State of the driver that a plan is made from.
#[derive(Debug)]
pub(crate) struct RenewalPlanner<'a> {
    pub leases: &'a LeaseTable,
    pub roster: &'a Roster,
    pub offers: &'a Offers,
    pub moves: &'a Moves,
    pub draft: Draft<'a>,
    /// Whether new leases go to the nodes that have less than their share.
    pub has_even_shares: bool,
    /// Whether to grant no lease now. A lease that starts before the end of the wait for lost
    /// leases must be granted again.
    pub are_grants_deferred: bool,
    /// Whether the wait for lost leases still needs a batch that is newer than all lost ones. The
    /// nodes confirm that batch, and report the leases that it lacks. And a driver that can't
    /// store it is replaced during its wait, not after it.
    pub is_term_batch_due: bool,
    pub timings: &'a Timings,
    pub rules: Rules,
    /// Whether a batch is written even if no lease changes.
    pub is_write_forced: bool,
    /// Whether groups without a lease get one. That happens once for each tick, to limit the
    /// number of batches.
    pub are_grants_due: bool,
    /// Whether the groups of a table that has never had a lease may get one.
    pub may_add_groups: bool,
    /// The number of changes after which the others wait for a later batch, because a larger one
    /// did not fit into the store.
    pub max_changes: Option<u32>,
    pub time: HybridTimestamp,
    /// Time of the last tick; equal to `time` during a tick. Prolonged leases last from this time,
    /// so that they become due, and expire, at ticks.
    pub last_tick: HybridTimestamp,
}

/// Changes of the next batch, and what follows once it is stored.
#[derive(Debug, Default)]
pub(crate) struct RenewalPlan {
    pub changes: Changes,
    /// Negotiations to begin once the batch is stored.
    pub negotiations: Vec<Negotiation>,
    /// The groups whose request to stop prolongation this batch fulfils.
    pub stopped: Vec<GroupId>,
    /// The shares of the nodes with these changes. They are counted for the first grant.
    shares: Option<Shares>,
    /// Reasons for writing the batch.
    pub cause: WriteCause,
    /// Number of assigned groups without a candidate.
    pub without_candidate: usize,
    /// Whether a group has to wait for a grant, because too many offers are in flight.
    pub is_full: bool,
    /// Whether a lease is not granted or published yet, because the store may have lost leases.
    pub is_held_back: bool,
    /// Until when a short gap in the store's replies delays a new lease at most.
    pub delayed_until: Option<LocalTime>,
}

impl<'a> RenewalPlanner<'a> {
    /// Decides about all groups. The cost does not depend on the number of steady leases.
    pub(crate) fn plan(mut self) -> RenewalPlan {
        let mut plan = RenewalPlan {
            without_candidate: self.leases.without_candidate.len(),
            ..RenewalPlan::default()
        };
        let is_tick = self.time == self.last_tick;
        if self.rules.writes_only_at_ticks && !is_tick {
            self.plan_stops(&mut plan);
            plan.changes = self.draft.finish();
            return plan;
        }
        let mut prolongable = Vec::new();
        debug_assert!(self.leases.is_ending_current(self.roster));
        let has_replaceable = self.draft.has_replaceable_leases();
        for group in self.leases.dirty.iter() {
            if let Some(row) = self.lease_to_keep_during_wait(group) {
                prolongable.push(row);
                continue;
            }
            // All leases of a failed node are ending for several ticks, and need no decision until
            // they expire.
            let is_ending = self.leases.ending.contains(&group);
            inject!(ProlongDenied, let is_ending = false);
            if is_ending && !has_replaceable {
                continue;
            }
            match self.leases.batch().get(group) {
                Some(row) if !is_ending && self.may_be_prolonged(row) => prolongable.push(row),
                _ if !self.has_room(&plan) => {}
                Some(row) if row.is_accepted() => self.plan_ended(&mut plan, row),
                Some(row) => self.plan_unaccepted(&mut plan, row),
                None => {}
            }
        }
        if self.are_grants_due {
            for group in self.leases.ungranted.iter() {
                if plan.is_full || !self.has_room(&plan) || self.defer_grant(&mut plan) {
                    break;
                }
                let predecessor = Predecessor {
                    is_first_lease: !self.leases.removed.contains(&group),
                    ..Predecessor::default()
                };
                if self.may_add_groups || self.leases.may_have_had_lease(group) {
                    self.plan_grant(&mut plan, group, predecessor);
                }
            }
        }
        self.plan_stops(&mut plan);
        self.plan_moves(&mut plan);
        let is_gap_batch_due = self.leases.ledger.lost().is_batch_due_after_gap(self.time);
        plan.cause.confirmation = (plan.is_held_back && self.is_term_batch_due)
            || (plan.delayed_until.is_some() && is_gap_batch_due);

        let has_new = plan.cause.published + plan.cause.handed_over > 0;
        // A lease that is prolonged once more counts as steady here.
        let has_steady =
            self.leases.steady_count() > 0 || self.exceptions().len() < self.leases.batch().len();
        if self.is_renewal_due(&plan, has_steady, &prolongable) {
            let exceptions = self.exceptions();
            self.draft.prolong(&prolongable, &exceptions);
            // The batch may deny all leases that were due.
            plan.cause.renewal = plan.cause.denied == 0 || self.draft.prolongs_any();
        } else if has_new && !has_steady {
            // The new leases become steady.
            self.draft.prolong(&[], &self.leases.dirty);
        }
        plan.changes = self.draft.finish();
        plan
    }

    /// The lease of a group, if its holder has announced its end during the wait for lost leases.
    /// No successor can be published until the wait is over, so the lease is prolonged meanwhile.
    /// The node ends only when it is done with all its leases (`upgrade-costs-nothing.toml`).
    fn lease_to_keep_during_wait(&self, group: GroupId) -> Option<&'a Row> {
        let leases = self.leases;
        if self.roster.leaving.is_empty() || leases.ledger.lost().wait.is_none() {
            return None;
        }
        let row = leases.batch().get(group)?;
        let (id, name) = leases.batch().dictionary().node(row.holder());
        let holder = Incarnation {
            name: name.clone(),
            id,
        };
        let is_kept = self.roster.is_leaving_and_serving(&holder)
            && self.roster.assignments.contains_key(&group)
            && self.draft.may_prolong(row);
        is_kept.then_some(row)
    }

    /// Whether a lease is denied already, in favour of this candidate. A repeated request then
    /// needs no write.
    fn is_fulfilled(&self, row: &Row, candidate: Option<&NodeName>) -> bool {
        let dictionary = self.leases.batch().dictionary();
        !row.is_prolongable() && row.candidate().map(|name| dictionary.name(name)) == candidate
    }

    fn has_room(&self, plan: &RenewalPlan) -> bool {
        self.max_changes
            .is_none_or(|max| plan.cause.changed() < max)
    }

    /// The dirty groups that a renewal leaves out. Some are prolonged once more, if their holder is
    /// up and the draft allows it:
    ///
    /// * Those beyond `max_changes`. A lease that is left out must be written with an expiration of
    ///   its own, which takes room.
    /// * During the wait for lost leases, those whose holder has only lost its replica. They could
    ///   not be handed over.
    fn exceptions(&self) -> Cow<'a, GroupSet> {
        let is_waiting = self.leases.ledger.lost().wait.is_some();
        if self.max_changes.is_none() && (!is_waiting || self.leases.ending.is_empty()) {
            return Cow::Borrowed(&self.leases.dirty);
        }
        let mut exceptions = self.leases.dirty.clone();
        let mut changes = 0;
        for group in self.leases.dirty.iter() {
            if let Some(row) = self.leases.batch().get(group)
                && row.own_expiration().is_none()
                && self.draft.may_prolong(row)
                && self.roster.topology.is_alive(self.leases.holder(row))
            {
                let is_move = self.roster.health.can_serve(self.leases.holder(row))
                    && self.roster.assignments.contains_key(&group);
                if Some(changes) == self.max_changes || (is_move && is_waiting) {
                    exceptions.remove(&group);
                } else {
                    changes += 1;
                }
            }
        }
        Cow::Owned(exceptions)
    }

    /// **Decides whether the leases are renewed now.** They are renewed together: all steady ones,
    /// which are on the common expiration, and the `prolongable` ones among the dirty leases.
    fn is_renewal_due(&self, plan: &RenewalPlan, has_steady: bool, prolongable: &[&Row]) -> bool {
        let common = self.leases.batch().common_expiration();
        let steady = has_steady.then_some(common);
        let dirty = prolongable.iter().map(|row| row.expiration(common));
        let mut expirations = steady.into_iter().chain(dirty);
        // A batch that is written for another reason renews the leases as well. The next one has to
        // wait for the store's reply, and leases must not expire until then.
        let is_written =
            self.is_write_forced || plan.cause.confirmation || plan.cause.changed() > 0;
        inject!(RenewOnlyWhenDue, let is_written = false);
        expirations.any(|expiration| {
            self.is_due(expiration) || (is_written && expiration < self.renewed_expiration())
        })
    }

    /// Whether at most half of the lease interval is left.
    fn is_due(&self, expiration: HybridTimestamp) -> bool {
        expiration.time() <= self.time.time() + self.timings.due_within()
    }

    /// Expiration of the leases that are prolonged or published now.
    fn renewed_expiration(&self) -> HybridTimestamp {
        self.last_tick.plus(self.timings.lease_interval)
    }

    fn may_be_prolonged(&self, row: &Row) -> bool {
        self.draft.may_prolong(row) && self.leases.is_holder_candidate(row, self.roster)
    }

    /// Grants the next lease of a group whose accepted lease is not prolonged, once that lease has
    /// expired on every clock. A prepared successor gets it as soon as the holder is done.
    fn plan_ended(&mut self, plan: &mut RenewalPlan, row: &Row) {
        let batch = self.leases.batch();
        if row.expiration(batch.common_expiration()) <= self.time
            && let Some(until) = self.leases.ledger.lost().delayed_until(row, batch)
        {
            plan.delayed_until = plan.delayed_until.max(Some(until));
            return;
        }
        // A node does not serve a new lease from the first batch of a term.
        if self.draft.handover_start(row).is_some()
            && self.leases.ledger.has_batch_in_term()
            && let Some(successor) = self.moves.handovers.ready_successor(row, self.roster)
        {
            if self.draft.hand_over(row, successor) {
                plan.cause.handed_over += 1;
            }
            return;
        }
        if self.draft.next_start(row).is_none()
            || self.defer_grant(plan)
            || self.must_wait_for_grant(plan, row)
        {
            return;
        }
        let lease = self.leases.batch().lease(row);
        let predecessor = Predecessor {
            expiration: Some(lease.expiration),
            proposal: Proposal::after(&lease),
            declined_by: Vec::new(),
            is_first_lease: false,
        };
        self.plan_grant(plan, lease.group, predecessor);
    }

    /// Publishes an accepted lease. Replaces one that was declined or is no longer valid.
    fn plan_unaccepted(&mut self, plan: &mut RenewalPlan, row: &Row) {
        let group = row.group();
        let holder = self.leases.holder(row);
        let negotiation = self.offers.negotiations.get(&group);
        let negotiation = negotiation.filter(|negotiation| negotiation.offer.start == row.start());
        let answer = negotiation.and_then(|negotiation| negotiation.answer.as_ref());
        let is_first_lease = negotiation.is_some_and(|negotiation| negotiation.is_first_lease);
        let health = &self.roster.health;
        let is_valid = self.draft.is_publishable(row)
            && !health.has_wrong_clock(holder)
            && self.leases.is_holder_candidate(row, self.roster);
        let leader = match answer {
            Some(GrantDecision::Accepted) if is_valid => {
                let is_published = self.draft.publish(row);
                plan.is_held_back |= !is_published;
                plan.cause.published += u32::from(is_published);
                plan.cause.for_tables += u32::from(is_published && is_first_lease);
                return;
            }
            Some(GrantDecision::Redirect(leader)) => Some(leader.clone()),
            _ if is_valid => return,
            _ => None,
        };
        if self.defer_grant(plan) {
            return;
        }
        let lease = self.leases.batch().lease(row);
        // The group's previous accepted lease had expired when this one was granted.
        let expiration =
            match negotiation.map(|negotiation| negotiation.offer.predecessor_expiration) {
                // Most first offers are redirected then. That must not add a wait for a lease that
                // never existed.
                Some(None) if !self.rules.spreads_offers => None,
                Some(None) if self.leases.ledger.lost().is_too_early(lease.start) => None,
                known => known.flatten().or(Some(lease.start)),
            };
        let proposed = leader.or(lease.proposed_candidate);
        let predecessor = Predecessor {
            expiration,
            proposal: proposed.map(|name| Proposal {
                name,
                is_named_successor: !lease.prolongable,
            }),
            declined_by: negotiation
                .map_or(Vec::new(), |negotiation| negotiation.declined_by.clone()),
            is_first_lease,
        };
        self.plan_grant(plan, group, predecessor);
    }

    /// Returns whether grants are deferred, and records in the plan that one is.
    fn defer_grant(&self, plan: &mut RenewalPlan) -> bool {
        plan.is_held_back |= self.are_grants_deferred;
        self.are_grants_deferred
    }

    /// Whether the group of an accepted lease has a candidate, but the batch has no room for
    /// another grant.
    fn must_wait_for_grant(&self, plan: &RenewalPlan, row: &Row) -> bool {
        let (group, roster) = (row.group(), self.roster);
        let is_holder_eligible = || {
            !self.leases.ending.contains(&group)
                && !roster.health.has_wrong_clock(self.leases.holder(row))
        };
        let has_candidate = |assignment| eligible_holders(assignment, roster).next().is_some();
        plan.is_full
            && (is_holder_eligible() || roster.assignments.get(&group).is_some_and(has_candidate))
    }

    /// Grants a new lease to the best candidate. Without a candidate, removes the previous lease.
    fn plan_grant(&mut self, plan: &mut RenewalPlan, group: GroupId, predecessor: Predecessor) {
        let assignment = self.roster.assignments.get(&group);
        let previous = self.leases.batch().get(group);
        let proposal = predecessor.proposal.as_ref();
        if self.has_even_shares && assignment.is_some() && !plan.is_full {
            let count = || self.moves.handovers.count_shares(self.leases, self.roster);
            let counted = previous.and_then(|row| {
                self.moves
                    .handovers
                    .counted_for(row, self.leases, self.roster)
            });
            let shares = plan.shares.get_or_insert_with(count);
            self.moves
                .handovers
                .select_table(shares, group, self.leases, self.roster);
            shares.transfer(counted, None);
        }
        let Some(holder) = self.choose_holder(group, proposal, plan.shares.as_ref()) else {
            if assignment.is_some() {
                plan.without_candidate += 1;
            }
            if previous.is_some_and(|row| self.draft.remove(row)) {
                plan.cause.removed += 1;
                if assignment.is_none() {
                    plan.cause.for_tables += 1;
                }
            }
            return;
        };
        if self.rules.repeats_offers && plan.cause.granted as usize >= self.offers.available() {
            plan.is_full = true;
            return;
        }
        let Some([start, expiration]) = self.draft.grant(group, &holder) else {
            return;
        };
        let is_named_successor = proposal
            .is_some_and(|proposal| proposal.is_named_successor && proposal.name == holder.name);
        if let Some(shares) = &mut plan.shares {
            shares.transfer(None, Some(holder.id));
        }
        let offer = LeaseGranted {
            group,
            start,
            expiration,
            predecessor_expiration: predecessor.expiration,
            force: is_named_successor || predecessor.declined_by.contains(&holder.name),
            sent: self.time,
        };
        plan.cause.granted += 1;
        plan.cause.for_tables += u32::from(predecessor.is_first_lease);
        plan.negotiations.push(Negotiation {
            holder,
            offer,
            declined_by: predecessor.declined_by,
            is_first_lease: predecessor.is_first_lease,
            answer: None,
        });
    }

    fn choose_holder(
        &self,
        group: GroupId,
        proposal: Option<&Proposal>,
        shares: Option<&Shares>,
    ) -> Option<Incarnation> {
        let preference = Preference {
            proposal,
            resigned: None,
            shares,
        };
        let assignment = self.roster.assignments.get(&group)?;
        choose_holder(group, assignment, self.roster, preference, self.rules)
    }

    /// Denies the leases that move and whose successors are ready.
    fn plan_moves(&mut self, plan: &mut RenewalPlan) {
        // A denial is final, and no successor can be published during the wait for lost leases.
        if self.leases.ledger.lost().wait.is_some() {
            return;
        }
        for (lease, successor) in self.moves.handovers.due_denials() {
            let row = self.leases.batch().get(lease.group);
            if let Some(row) = row.filter(|row| row.id() == lease && row.is_prolongable())
                && self.has_room(plan)
                && self.draft.deny(row, Some(successor.name.clone()))
            {
                plan.cause.denied += 1;
            }
        }
    }

    /// Denies leases at the request of their holders.
    fn plan_stops(&mut self, plan: &mut RenewalPlan) {
        for (group, stop) in self.moves.stops.iter() {
            let Some(row) = self.leases.batch().get(*group) else {
                continue;
            };
            let is_same_start = stop.start.is_none_or(|start| start == row.start());
            inject!(StopWithoutStart, let is_same_start = true);
            if is_same_start
                && self.leases.holder(row) == stop.holder
                && !self.is_fulfilled(row, stop.candidate.as_ref())
                && self.has_room(plan)
                && self.draft.deny(row, stop.candidate.clone())
            {
                plan.cause.denied += 1;
                plan.stopped.push(*group);
            }
        }
    }
}

/// What a new lease depends on: the group's previous lease, accepted or not.
#[derive(Debug, Default)]
struct Predecessor {
    /// Latest expiration of an accepted lease of the group.
    expiration: Option<HybridTimestamp>,
    /// The node that should get the new lease.
    proposal: Option<Proposal>,
    /// Nodes that have declined since the last accepted lease.
    declined_by: Vec<NodeName>,
    /// Whether the group is new, and has had no accepted lease yet.
    is_first_lease: bool,
}
