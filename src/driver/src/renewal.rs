//! Decides what the next batch does with each lease: renew, grant, publish, hand over, deny or
//! remove it.
//!
//! The active driver calls [`RenewalPlanner::plan`] at each tick, and between ticks when a handover
//! or the last answer to an offer should not wait for the next one.
//! **[`RenewalPlanner::is_renewal_due`] decides whether the leases are renewed**: they are due when
//! half of the lease interval is left, and are all renewed together. This file is only policy. Each
//! change is a request to the [`Draft`], which refuses it if it would break a safety rule.
//!
//! The planner looks only at the *dirty* leases, which need a decision of their own. All others are
//! *steady*: they share the *common expiration* of the batch, so one changed value renews them all
//! (see [`crate::leases`]). The *wait for lost leases* is the time at the start of a term in which
//! the driver renews leases but publishes no new one (see [`crate::ledger::lost`]).
//!
//! # From the crash of a node to the next lease
//!
//! 1. The node's heartbeats stop. After the detection time, `membership.rs` marks the node as down,
//!    and it leaves the topology of the [`Roster`]. Until then its leases are still renewed.
//! 2. The [`LeaseTable`] classifies all leases again, and puts those of the node into its set
//!    `ending`. Renewals leave them out from then on. They are not cut short, because the node may
//!    only be cut off from the driver, and still serve.
//! 3. While these leases run out, `moves/handover.rs` chooses a successor for each among the other
//!    replicas, and sends it Prepare. The successor catches up and answers Ready.
//! 4. When a lease has expired and the maximum skew has passed too, [`RenewalPlanner::plan_ended`]
//!    replaces it. A successor that is ready gets an accepted lease in a single write.
//! 5. Without a ready successor, [`RenewalPlanner::plan_grant`] stores a lease that is not accepted
//!    yet, and `offers/` offers it to its node. When the node has accepted,
//!    [`RenewalPlanner::plan_unaccepted`] publishes the lease in a second write.
//! 6. `writer.rs` chooses the form of each write. When the store has committed the accepted lease,
//!    the driver sends it to the new holder, which begins to serve.
//!
//! With the default timings and a ready successor, all this takes at most 7.3 s, which the checker
//! enforces. See the scenario `crash-budget`.
//!
//! If no replica of a group is up, its lease is removed instead. The group then stays unserved
//! until a replica returns, or until `member_changes.rs` gives the replicas of the dead node to
//! others.

use std::borrow::Cow;

use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeName};
use leasehold_format::model::lease::{GrantDecision, LeaseGranted, LeaseId};
use leasehold_format::model::row::Row;
use leasehold_format::model::time::LocalTime;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::rules::Rules;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::records::facts::{EndReason, TableChanges};
use leasehold_metadata::records::request::WriteCause;

use crate::leases::LeaseTable;
use crate::ledger::succession::{Changes, Draft};
use crate::moves::Moves;
use crate::offers::Offers;
use crate::offers::negotiation::{Negotiation, Preference, Proposal, Shares, choose_holder};
use crate::roster::{Roster, eligible_holders};

/// Plans one batch. The active driver fills in its current state, and calls [`plan`](Self::plan)
/// once.
#[derive(Debug)]
pub(crate) struct RenewalPlanner<'a> {
    pub leases: &'a LeaseTable,
    pub roster: &'a Roster,
    pub offers: &'a Offers,
    pub moves: &'a Moves,
    /// Collects the changes of the batch, and refuses those that would break a safety rule.
    pub draft: Draft<'a>,
    /// Whether the driver gives all nodes about the same number of leases (`balance = count`). A
    /// new lease then preferably goes to a node that has few.
    pub has_even_shares: bool,
    /// Whether this batch must grant no lease. That is the case while the store may have lost
    /// writes and the driver does not know which nodes hold the lost leases. A lease granted now
    /// would start before the lost ones have expired, so it could never be published.
    pub are_grants_deferred: bool,
    /// Whether the driver still has to write a batch that is newer than any batch which the store
    /// may have lost. When nodes get that batch, they report which of their leases it lacks, and
    /// so the driver learns how long it must wait for those leases to expire.
    pub is_term_batch_due: bool,
    pub timings: &'a Timings,
    pub rules: Rules,
    /// Whether a batch is written even if no lease changes.
    pub is_write_forced: bool,
    /// Whether this batch grants leases to the groups that have none. Only the first batch after
    /// each tick does so, to limit the number of batches.
    pub are_grants_due: bool,
    /// Whether the groups of a new table may get their first leases. False while the store refuses
    /// a snapshot as too large, because more leases would make that worse.
    pub may_add_groups: bool,
    /// The maximum number of leases that this batch may change, after a larger batch did not fit
    /// into the store. The remaining changes wait for a later batch. Normally `None`.
    pub max_changes: Option<u32>,
    /// The timestamp of the batch that is being planned.
    pub time: HybridTimestamp,
    /// The time of the last tick, which equals `time` during a tick. A renewed lease lasts one
    /// lease interval from this time, so that its next renewal and its expiration fall on ticks.
    pub last_tick: HybridTimestamp,
}

/// The result of [`RenewalPlanner::plan`]: the changes of the next batch, and what the driver must
/// do once that batch is stored.
#[derive(Debug, Default)]
pub(crate) struct RenewalPlan {
    pub changes: Changes,
    /// One negotiation for each lease that the batch grants. Its offer is sent only after the
    /// batch is stored.
    pub negotiations: Vec<Negotiation>,
    /// The groups whose lease this batch denies on a request of the holder or of an operator, in
    /// ascending order.
    pub stopped: Vec<GroupId>,
    /// All leases that this batch denies, each with the reason for its size record.
    pub denials: Vec<(LeaseId, EndReason)>,
    /// How many leases each node has with the grants planned so far. `None` until the first grant
    /// needs these numbers, because counting them is costly.
    shares: Option<Shares>,
    /// The reasons for writing the batch, with the number of changes of each kind. If there is no
    /// reason, no batch is written.
    pub cause: WriteCause,
    /// The tables of the leases that `cause.for_tables` counts.
    pub tables: TableChanges,
    /// The number of groups that need a lease, but have no replica on a node that could take it.
    pub without_candidate: usize,
    /// Whether a group has to wait for its grant, because too many offers are unanswered.
    pub is_offer_limit_reached: bool,
    /// Whether the plan has put off granting or publishing a lease, because the store may have
    /// lost earlier leases that have not expired yet.
    pub is_held_back: bool,
    /// The time until which the plan has put off replacing an expired lease, or `None` if it has
    /// put off no replacement. A replacement is put off after an acknowledgement gap, because
    /// another driver may have renewed the lease meanwhile, in a write that the store has lost.
    pub delayed_until: Option<LocalTime>,
}

impl RenewalPlan {
    fn count_denial(&mut self, lease: LeaseId, moves: &Moves) {
        self.cause.denied += 1;
        self.denials.push((lease, moves.reason_for_denial(lease)));
    }

    fn count_first_lease(&mut self, group: GroupId) {
        self.cause.for_tables += 1;
        self.tables.created.insert(group.into());
    }
}

impl<'a> RenewalPlanner<'a> {
    /// Plans the changes that the next batch makes to the leases. Leases that only need to be
    /// renewed are not examined one by one, so the cost does not grow with their number.
    pub(crate) fn plan(mut self) -> RenewalPlan {
        let mut plan = RenewalPlan {
            without_candidate: self.leases.without_candidate.len(),
            ..RenewalPlan::default()
        };
        let is_tick = self.time == self.last_tick;
        // Between ticks, the model `ignite-3` writes only the denials that were requested, for
        // example by a holder that gives its lease up.
        if self.rules.writes_only_at_ticks && !is_tick {
            self.plan_stops(&mut plan);
            plan.changes = self.draft.finish();
            return plan;
        }
        let mut prolongable = Vec::new();
        debug_assert!(self.leases.is_ending_current(self.roster));
        let may_have_replaceable = self.draft.may_have_replaceable_leases();
        for group in self.leases.dirty.iter() {
            // The holder is stopping, but the driver can't publish a successor yet, because it is
            // still waiting for any leases that the store may have lost to expire. This happens in
            // an upgrade that restarts the driver first. The lease is renewed, or no node would
            // serve the group. See the scenario `upgrade-costs-nothing`.
            if let Some(row) = self.lease_to_keep_during_wait(group) {
                prolongable.push(row);
                continue;
            }
            // After a node has failed, its leases are not renewed, and stay in the set `ending` for
            // several ticks. While no lease of the batch is about to expire, none can be replaced,
            // so they are skipped without looking them up.
            let is_ending = self.leases.ending.contains(&group);
            inject!(ProlongDenied, let is_ending = false);
            if is_ending && !may_have_replaceable {
                continue;
            }
            match self.leases.batch().get(group) {
                Some(row) if !is_ending && self.may_be_prolonged(row) => prolongable.push(row),
                // The store has refused an earlier batch as too large, so this batch may change
                // only `max_changes` leases, and already does. The lease waits for a later batch.
                // See the test `failed_node_is_replaced_in_several_small_batches`.
                _ if !self.has_room(&plan) => {}
                Some(row) if row.is_accepted() => self.plan_ended(&mut plan, row),
                Some(row) => self.plan_unaccepted(&mut plan, row),
                None => {}
            }
        }
        if self.are_grants_due {
            for group in self.leases.ungranted.iter() {
                if plan.is_offer_limit_reached
                    || !self.has_room(&plan)
                    || self.defer_grant(&mut plan)
                {
                    break;
                }
                let predecessor = Predecessor {
                    is_first_lease: !self.leases.removed.contains(&group),
                    ..Predecessor::default()
                };
                // While the store has no room for a snapshot, new tables get no leases. But a group
                // whose lease was removed, for example while its only replica was down, must get
                // one again. See the tests `tables_above_an_unknown_limit_cost_no_old_lease` and
                // `removed_leases_return_after_a_takeover_without_the_outage_log`.
                if self.may_add_groups || self.leases.may_have_had_lease(group) {
                    self.plan_grant(&mut plan, group, predecessor);
                }
            }
        }
        self.plan_stops(&mut plan);
        self.plan_moves(&mut plan);
        // If new leases are held back because the store may have lost writes, a batch is written
        // even without changes. Once the holders report that they have applied this batch, the
        // driver knows that none of them still uses a batch that the store has lost. Their reports
        // also show which lost leases they held. See the scenario `longer-leases-during-split`.
        //
        // The write also reveals early if this driver can't store batches, so that a standby
        // replaces the driver while new leases are held back anyway. See the scenario
        // `waiting-driver-cannot-write`.
        let is_gap_batch_due = self.leases.ledger.lost().is_batch_due_after_gap(self.time);
        plan.cause.confirmation = (plan.is_held_back && self.is_term_batch_due)
            || (plan.delayed_until.is_some() && is_gap_batch_due);

        let has_new = plan.cause.published + plan.cause.handed_over > 0;
        // Whether raising the common expiration of the batch would renew any lease. That renews all
        // steady leases, and those dirty ones that `left_out_of_renewal` does not list.
        let has_steady = self.leases.steady_count() > 0
            || self.left_out_of_renewal().len() < self.leases.batch().len();
        if self.is_renewal_due(&plan, has_steady, &prolongable) {
            let left_out = self.left_out_of_renewal();
            self.draft.prolong(&prolongable, &left_out);
            // A denied lease is not renewed. So a batch with denials is recorded as a renewal only
            // if it still renews some other lease. See the test
            // `batch_that_denies_the_only_due_lease_and_prolongs_another_is_a_renewal`.
            plan.cause.renewal = plan.cause.denied == 0 || self.draft.prolongs_any();
        } else if has_new && !has_steady {
            // No lease needs a renewal, but the batch has newly accepted leases, as in a new
            // cluster. Their expiration becomes the common one of the batch, so that they can be
            // renewed together.
            self.draft.prolong(&[], &self.leases.dirty);
        }
        plan.changes = self.draft.finish();
        plan
    }

    /// Returns the lease of a group if it must be renewed although its holder is stopping.
    ///
    /// That is the case at the start of a term, while the driver waits for any leases that the
    /// store may have lost to expire. It can publish no successor during that wait, so the stopping
    /// node keeps serving, and delays its exit until its leases have ended.
    fn lease_to_keep_during_wait(&self, group: GroupId) -> Option<&'a Row> {
        let leases = self.leases;
        let is_waiting = leases.ledger.lost().wait.is_some();
        inject!(LeavingHolderRenewed, let is_waiting = true);
        if self.roster.leaving.is_empty() || !is_waiting {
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

    /// Whether the stored lease is already denied, and names this candidate as its successor. A
    /// repeated request to deny it then needs no write.
    fn is_already_denied(&self, row: &Row, candidate: Option<&NodeName>) -> bool {
        let dictionary = self.leases.batch().dictionary();
        !row.is_prolongable() && row.candidate().map(|name| dictionary.name(name)) == candidate
    }

    /// Whether the batch may change another lease without exceeding `max_changes`.
    fn has_room(&self, plan: &RenewalPlan) -> bool {
        self.max_changes
            .is_none_or(|max| plan.cause.changed() < max)
    }

    /// The groups whose lease keeps its old expiration when a renewal raises the common expiration
    /// of the batch. Normally these are all dirty groups. In the two rare cases that are described
    /// below, a dirty lease whose holder is up is renewed with the steady ones instead.
    fn left_out_of_renewal(&self) -> Cow<'a, GroupSet> {
        let is_waiting = self.leases.ledger.lost().wait.is_some();
        if self.max_changes.is_none() && (!is_waiting || self.leases.ending.is_empty()) {
            return Cow::Borrowed(&self.leases.dirty);
        }
        let mut left_out = self.leases.dirty.clone();
        let mut changes = 0;
        for group in self.leases.dirty.iter() {
            if let Some(row) = self.leases.batch().get(group)
                && row.own_expiration().is_none()
                && self.draft.may_prolong(row)
                && self.roster.topology.is_alive(self.leases.holder(row))
            {
                let has_only_lost_replica = self.roster.health.can_serve(self.leases.holder(row))
                    && self.roster.assignments.contains_key(&group);
                // A lease that is left out must be written with an expiration of its own, which
                // takes room. So after the store has refused a batch as too large, only
                // `max_changes` leases are left out at a time. See the test
                // `leases_without_room_for_a_snapshot_outlast_a_takeover_and_can_be_dropped`.
                let is_batch_full = Some(changes) == self.max_changes;
                // The holder can still serve, so its lease only has to end because it has lost its
                // replica. But the driver publishes no successor while it waits for any leases that
                // the store may have lost to expire. So the lease is renewed, or the group would be
                // unserved. See the test `no_lease_moves_while_the_driver_keeps_restarting`.
                let must_wait_for_handover = has_only_lost_replica && is_waiting;
                if is_batch_full || must_wait_for_handover {
                    left_out.remove(&group);
                } else {
                    changes += 1;
                }
            }
        }
        Cow::Owned(left_out)
    }

    /// **Decides whether the leases are renewed now.** If one lease is due, all are renewed
    /// together.
    ///
    /// `has_steady` says whether any lease is renewed by moving the common expiration of the batch.
    /// `prolongable` has the leases that are renewed one by one.
    fn is_renewal_due(&self, plan: &RenewalPlan, has_steady: bool, prolongable: &[&Row]) -> bool {
        let common = self.leases.batch().common_expiration();
        let steady = has_steady.then_some(common);
        let dirty = prolongable.iter().map(|row| row.expiration(common));
        let mut expirations = steady.into_iter().chain(dirty);
        // A batch that is written for another reason renews the leases as well. Only one write can
        // be pending, so a slow reply to this one could otherwise delay the next renewal until the
        // leases have expired.
        let is_written =
            self.is_write_forced || plan.cause.confirmation || plan.cause.changed() > 0;
        inject!(RenewOnlyWhenDue, let is_written = false);
        expirations.any(|expiration| {
            self.is_due(expiration) || (is_written && expiration < self.renewed_expiration())
        })
    }

    /// Whether a lease with this expiration is due for renewal, because at most half of the lease
    /// interval is left.
    fn is_due(&self, expiration: HybridTimestamp) -> bool {
        expiration.time() <= self.time.time() + self.timings.due_within()
    }

    /// The expiration that this batch gives to the leases that it renews or publishes.
    fn renewed_expiration(&self) -> HybridTimestamp {
        self.last_tick.plus(self.timings.lease_interval)
    }

    /// Whether the lease is to be renewed: the safety rules must allow it, and its holder must
    /// still be fit to keep it.
    fn may_be_prolonged(&self, row: &Row) -> bool {
        self.draft.may_prolong(row) && self.leases.is_holder_candidate(row, self.roster)
    }

    /// Replaces an accepted lease that is not renewed any more, for example because its holder has
    /// crashed.
    ///
    /// Normally that happens when the lease has expired on every clock. If a successor is ready, it
    /// is enough that the holder has reported that it is done with the lease.
    fn plan_ended(&mut self, plan: &mut RenewalPlan, row: &Row) {
        let batch = self.leases.batch();
        // There was recently an acknowledgement gap, in which another driver may have taken over
        // and renewed this lease in a write that the store has since lost. So the holder may still
        // be serving although the stored lease has expired, and the lease is not replaced yet. See
        // the test `after_a_short_pause_a_lease_is_replaced_when_its_holder_has_confirmed`.
        if row.expiration(batch.common_expiration()) <= self.time
            && let Some(until) = self.leases.ledger.lost().delayed_until(row, batch)
        {
            plan.delayed_until = plan.delayed_until.max(Some(until));
            return;
        }
        // A successor that has answered Ready gets an accepted lease without an offer. That must
        // not happen in the first batch of a term: a node treats each accepted lease in that batch
        // as stale unless it is already serving it, so the successor would never serve.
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

    /// Decides about a lease that is stored as an offer. It is published if its node has accepted,
    /// and left alone while the answer is outstanding. If the node has declined, or can't take the
    /// lease any more, a new lease is granted.
    fn plan_unaccepted(&mut self, plan: &mut RenewalPlan, row: &Row) {
        let group = row.group();
        let holder = self.leases.holder(row);
        let negotiation = self.offers.negotiations.get(&group);
        let negotiation = negotiation.filter(|negotiation| negotiation.offer.start == row.start());
        let answer = negotiation.and_then(|negotiation| negotiation.answer.as_ref());
        let is_first_lease = negotiation.is_some_and(|negotiation| negotiation.is_first_lease);
        let health = &self.roster.health;
        // An offer is given up if it has expired, if it could overlap a lease that the store has
        // lost, or if its node has failed or has a wrong clock. Otherwise the group would wait for
        // an answer that is useless or never comes. See the tests
        // `negotiation_is_cancelled_when_the_candidate_leaves` and
        // `unanswered_offer_is_replaced_at_its_expiration`.
        let is_valid = self.draft.is_publishable(row)
            && !health.has_wrong_clock(holder)
            && self.leases.is_holder_candidate(row, self.roster);
        let leader = match answer {
            Some(GrantDecision::Accepted) if is_valid => {
                let is_published = self.draft.publish(row);
                plan.is_held_back |= !is_published;
                plan.cause.published += u32::from(is_published);
                if is_published && is_first_lease {
                    plan.count_first_lease(group);
                }
                return;
            }
            Some(GrantDecision::Redirect(leader)) => Some(leader.clone()),
            _ if is_valid => return,
            _ => None,
        };
        // The offer has to be replaced, but nothing may be granted while unknown nodes may hold
        // leases that the store has lost. The test
        // `restarted_driver_waits_for_the_leases_of_a_node_that_is_cut_off` reaches this.
        if self.defer_grant(plan) {
            return;
        }
        let lease = self.leases.batch().lease(row);
        // The old offer is replaced by a new one. An offer says when the group's last accepted
        // lease expired, and its node accepts only when that time has passed on every clock. The
        // time is copied from the old offer. If that has none, its start is a safe substitute,
        // because any accepted lease had expired by then.
        let expiration =
            match negotiation.map(|negotiation| negotiation.offer.predecessor_expiration) {
                // In the model `ignite-3`, the first offer of a new group often goes to a node that
                // declines and names another one. The group has never had an accepted lease, so the
                // second offer has no expiration to wait for.
                Some(None) if !self.rules.spreads_offers => None,
                // The old offer names no earlier lease. It is replaced because it started while
                // leases that the store may have lost could still be valid. The driver has since
                // waited for all of those to expire, so the node has nothing to wait for.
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

    /// Returns true if no lease may be granted yet, and then notes in the plan that a grant was
    /// held back.
    fn defer_grant(&self, plan: &mut RenewalPlan) -> bool {
        plan.is_held_back |= self.are_grants_deferred;
        self.are_grants_deferred
    }

    /// Whether the grant that replaces the expired lease `row` must wait, because too many offers
    /// are unanswered. If no node is available for the group, the result is false, because the
    /// lease is then removed, which needs no offer. The scenario
    /// `lease-expires-before-freeze-is-reported` reaches this.
    fn must_wait_for_grant(&self, plan: &RenewalPlan, row: &Row) -> bool {
        let (group, roster) = (row.group(), self.roster);
        let is_holder_eligible = || {
            !self.leases.ending.contains(&group)
                && !roster.health.has_wrong_clock(self.leases.holder(row))
        };
        let has_candidate = |assignment| eligible_holders(assignment, roster).next().is_some();
        plan.is_offer_limit_reached
            && (is_holder_eligible() || roster.assignments.get(&group).is_some_and(has_candidate))
    }

    /// Chooses the holder of a group's next lease, grants the lease, and adds its offer to the
    /// plan. If no node can take the lease, the group's previous lease is removed instead.
    fn plan_grant(&mut self, plan: &mut RenewalPlan, group: GroupId, predecessor: Predecessor) {
        let assignment = self.roster.assignments.get(&group);
        let previous = self.leases.batch().get(group);
        let proposal = predecessor.proposal.as_ref();
        // The choice of the next holder depends on how many leases each node has. The lease that is
        // being replaced is taken out of these numbers first.
        if self.has_even_shares && assignment.is_some() && !plan.is_offer_limit_reached {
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
                    plan.tables.dropped.insert(group.into());
                }
            }
            return;
        };
        // Very many groups need a lease at once, for example after a large table was created.
        // Granting them all would keep the driver busy until its renewals are late. See the test
        // `new_leases_do_not_delay_renewals`.
        if self.rules.repeats_offers && plan.cause.granted as usize >= self.offers.available() {
            plan.is_offer_limit_reached = true;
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
            // A node normally declines an offer if another node leads the group's replicas, and
            // names that leader. It must accept a forced offer. Forcing the second offer to a node
            // keeps two nodes from naming each other for ever. See the test
            // `nodes_that_redirect_to_each_other_get_a_forced_offer`.
            force: is_named_successor || predecessor.declined_by.contains(&holder.name),
            sent: self.time,
        };
        plan.cause.granted += 1;
        if predecessor.is_first_lease {
            plan.count_first_lease(group);
        }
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

    /// Denies the leases that the driver is moving for a drain or for balance, once their
    /// successors are ready. A denied lease is not renewed, and is handed over when it expires.
    fn plan_moves(&mut self, plan: &mut RenewalPlan) {
        // At the start of a term, the driver waits for any leases that the store may have lost to
        // expire, and can publish no successor meanwhile. A lease that was denied now would expire,
        // and leave its group unserved. The test
        // `a_draining_node_keeps_its_lease_until_a_successor_is_ready_and_if_there_is_none` reaches
        // this.
        if self.leases.ledger.lost().wait.is_some() {
            return;
        }
        for (lease, successor) in self.moves.handovers.due_denials() {
            let row = self.leases.batch().get(lease.group);
            if let Some(row) = row.filter(|row| row.id() == lease && row.is_prolongable())
                && self.has_room(plan)
                && self.draft.deny(row, Some(successor.name.clone()))
            {
                plan.count_denial(lease, self.moves);
            }
        }
    }

    /// Denies the leases for which a holder or an operator has asked that they are not renewed any
    /// more.
    fn plan_stops(&mut self, plan: &mut RenewalPlan) {
        for (group, stop) in self.moves.stops.iter() {
            let Some(row) = self.leases.batch().get(*group) else {
                continue;
            };
            // A request can arrive late, when the same node already has the group's next lease,
            // which must not be denied. So the request names its lease by the start time. Nodes
            // with an exchange version below 2 leave the start out.
            let is_same_start = stop.start.is_none_or(|start| start == row.start());
            inject!(StopWithoutStart, let is_same_start = true);
            if is_same_start
                && self.leases.holder(row) == stop.holder
                && !self.is_already_denied(row, stop.candidate.as_ref())
                && self.has_room(plan)
                && self.draft.deny(row, stop.candidate.clone())
            {
                plan.count_denial(row.id(), self.moves);
                plan.stopped.push(*group);
            }
        }
    }
}

/// The facts about a group's previous lease or offer that are needed to grant its next lease.
#[derive(Debug, Default)]
struct Predecessor {
    /// No accepted lease of the group has lasted beyond this time. The new holder accepts only
    /// when it has passed on every clock. `None` if there is nothing to wait for.
    expiration: Option<HybridTimestamp>,
    /// The node that is preferred for the new lease, such as the previous holder.
    proposal: Option<Proposal>,
    /// The nodes that have declined an offer since the group last had an accepted lease.
    declined_by: Vec<NodeName>,
    /// Whether the group is new, and has had no accepted lease yet.
    is_first_lease: bool,
}
