//! The decision about each lease at a tick: renew, grant, publish, deny or remove.
//!
//! [`RenewalPlanner::plan`] returns the changes of the next batch. **Whether leases are renewed is
//! decided in [`RenewalPlanner::is_renewal_due`]**: a lease is due when half of the lease interval
//! is left, and all prolongable leases are renewed together. `PlacementDriver::renew` stores the
//! result.

use std::collections::BTreeMap;

use crate::catalog::rules::Rules;
use crate::codec::naive_row_size;
use crate::driver::handover::Handovers;
use crate::driver::leases::LeaseTable;
use crate::driver::lost_leases::LostLeases;
use crate::driver::negotiation::{
    ClusterView, Negotiation, Preference, Proposal, Shares, choose_holder, eligible_holders,
};
use crate::injected_bugs::{Bug, bug_enabled};
use crate::model::batch::LeaseBatch;
use crate::model::group_map::GroupMap;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, Incarnation, NodeId, NodeName};
use crate::model::lease::{GrantDecision, Lease, LeaseGranted, StopProlongation};
use crate::model::row::Row;
use crate::model::timings::Timings;
use crate::records::request::Cause;

/// State of the driver that a plan is made from.
#[derive(Debug)]
pub(crate) struct RenewalPlanner<'a> {
    pub leases: &'a LeaseTable,
    pub view: &'a ClusterView,
    pub negotiations: &'a GroupMap<Negotiation>,
    /// Requests of holders to stop the prolongation of their leases.
    pub stops: &'a GroupMap<StopProlongation>,
    /// Leaders of groups that need a new lease, if known.
    pub leaders: &'a GroupMap<NodeId>,
    pub handovers: &'a Handovers,
    /// Whether new leases go to the nodes that have less than their share.
    pub has_even_shares: bool,
    pub lost_leases: &'a LostLeases,
    pub timings: &'a Timings,
    pub rules: Rules,
    /// Whether a batch is written even if no lease changes.
    pub is_write_forced: bool,
    /// Whether groups without a lease get one. That happens once for each tick, to limit the number of batches.
    pub are_grants_due: bool,
    /// Maximum number of new leases.
    pub max_grants: usize,
    pub time: HybridTimestamp,
    /// Time of the last tick; equal to `time` during a tick. Prolonged leases last from this time,
    /// so that they become due, and expire, at ticks.
    pub last_tick: HybridTimestamp,
}

/// Changes of the next batch, and what follows once it is stored.
#[derive(Debug, Default)]
pub(crate) struct RenewalPlan {
    /// New or changed leases. `None` removes a lease.
    pub changes: GroupMap<Option<Lease>>,
    /// The new common expiration, if it changes.
    pub common_expiration: Option<HybridTimestamp>,
    /// Negotiations to begin once the batch is stored.
    pub negotiations: Vec<Negotiation>,
    /// The groups whose request to stop prolongation this batch fulfils.
    pub stopped: Vec<GroupId>,
    /// The Done of each node whose leases are replaced before they have expired on every clock.
    pub done_until: BTreeMap<NodeId, HybridTimestamp>,
    /// The shares of the nodes with these changes. They are counted for the first grant.
    shares: Option<Shares>,
    /// Reasons for writing the batch.
    pub cause: Cause,
    /// Number of assigned groups without a candidate.
    pub without_candidate: usize,
    /// Whether a group has to wait for a grant, because `max_grants` is reached.
    pub is_full: bool,
    /// Whether an accepted lease is not published yet, because the store may have lost leases.
    pub is_held_back: bool,
}

impl RenewalPlanner<'_> {
    /// Decides about all groups. The cost does not depend on the number of steady leases.
    pub fn plan(&self) -> RenewalPlan {
        let mut plan = RenewalPlan {
            without_candidate: self.leases.without_candidate.len(),
            ..RenewalPlan::default()
        };
        let is_tick = self.time == self.last_tick;
        if self.rules.writes_only_at_ticks && !is_tick {
            self.plan_stops(&mut plan);
            return plan;
        }
        let mut prolongable = Vec::new();
        for group in self.leases.dirty.iter() {
            match self.leases.batch().get(*group) {
                Some(row) if self.may_be_prolonged(row) => prolongable.push(row),
                Some(row) if row.is_accepted() => self.plan_ended(&mut plan, row),
                Some(row) => self.plan_unaccepted(&mut plan, row),
                None => {}
            }
        }
        if self.are_grants_due {
            for group in self.leases.ungranted.iter() {
                if plan.is_full {
                    break;
                }
                let predecessor = Predecessor {
                    is_first_lease: !self.leases.removed.contains(group),
                    ..Predecessor::default()
                };
                self.plan_grant(&mut plan, *group, predecessor);
            }
        }
        self.plan_stops(&mut plan);
        self.plan_moves(&mut plan);
        plan.cause.confirmation = plan.is_held_back && self.lost_leases.needs_batch(self.time);
        plan.cause.renewal = self.is_renewal_due(&plan, &prolongable);
        self.plan_expirations(&mut plan, &prolongable);
        plan
    }

    /// **Decides whether the leases are renewed now.** They are renewed together: all steady ones,
    /// which are on the common expiration, and the `prolongable` ones among the dirty leases.
    fn is_renewal_due(&self, plan: &RenewalPlan, prolongable: &[&Row]) -> bool {
        let common = self.leases.batch().common_expiration();
        let steady = (self.leases.steady_count() > 0).then_some(common);
        let dirty = prolongable.iter().map(|row| row.expiration(common));
        let mut expirations = steady.into_iter().chain(dirty);
        // A batch that is written for another reason renews the leases as well. The next one has to
        // wait for the store's reply, and leases must not expire until then.
        let is_written =
            self.is_write_forced || plan.cause.confirmation || plan.cause.changed() > 0;
        let is_early_renewal = is_written && !bug_enabled(Bug::RenewOnlyWhenDue);
        expirations.any(|expiration| {
            self.is_due(expiration) || (is_early_renewal && expiration < self.renewed_expiration())
        })
    }

    /// Whether at most half of the lease interval is left.
    fn is_due(&self, expiration: HybridTimestamp) -> bool {
        expiration.physical() <= self.time.physical() + self.timings.due_within_ms()
    }

    /// Expiration of the leases that are prolonged or published now.
    fn renewed_expiration(&self) -> HybridTimestamp {
        self.last_tick.plus_millis(self.timings.lease_interval_ms)
    }

    fn may_be_prolonged(&self, row: &Row) -> bool {
        (row.is_accepted() || bug_enabled(Bug::ProlongUnaccepted))
            && (row.is_prolongable() || bug_enabled(Bug::ProlongDenied))
            && (!self.is_too_late_to_prolong(row) || bug_enabled(Bug::ProlongExpired))
            && (self.leases).is_holder_candidate(row, self.view)
    }

    /// Sets the common expiration, and the expiration of each dirty lease.
    fn plan_expirations(&self, plan: &mut RenewalPlan, prolongable: &[&Row]) {
        let batch = self.leases.batch();
        let common = batch.common_expiration();
        let renewed = self.renewed_expiration();
        let has_steady = self.leases.steady_count() > 0;
        let new_common = if has_steady && plan.cause.renewal {
            common.max(renewed)
        } else if !has_steady
            && (plan.cause.renewal || plan.cause.published + plan.cause.handed_over > 0)
        {
            // No lease depends on the common expiration, which may be far in the future.
            renewed
        } else {
            return;
        };
        plan.common_expiration = Some(new_common);
        if plan.cause.renewal {
            for row in prolongable {
                let mut lease = batch.lease(row);
                lease.expiration = lease.expiration.max(new_common);
                plan.changes.get_or_insert_with(row.group(), || Some(lease));
            }
        }
        // Leases that are not prolonged keep their expiration.
        for group in self.leases.dirty.iter() {
            if let Some(row) = batch.get(*group)
                && row.own_expiration().is_none_or(|own| own == new_common)
            {
                let unchanged = || Some(batch.lease(row));
                plan.changes.get_or_insert_with(*group, unchanged);
            }
        }
    }

    /// Grants the next lease of a group whose accepted lease is not prolonged, once that lease has
    /// expired on every clock. A prepared successor gets it as soon as the holder is done.
    fn plan_ended(&self, plan: &mut RenewalPlan, row: &Row) {
        let expiration = row.expiration(self.leases.batch().common_expiration());
        let mut next_start = expiration.plus_millis(self.timings.max_skew_ms + 1);
        if bug_enabled(Bug::NoSkewWait) {
            next_start = expiration;
        }
        // Ticks often fall on expiration + maximum skew, 1 ms before the next lease may start.
        // That lease is granted now and starts 1 ms later.
        let has_expired = next_start <= self.time.plus_millis(1);
        let start = match has_expired {
            true => Some(self.time.max(next_start)),
            false => self.start_after_done(row, expiration),
        };
        let start = start.filter(|_| !self.lost_leases.is_waiting());
        let successor = start.and_then(|_| self.handovers.ready_successor(row, self.view));
        if let (Some(successor), Some(start)) = (successor, start) {
            let holder = self.leases.holder(row);
            if let Some(until) = self.handovers.done_until(holder).filter(|_| !has_expired) {
                plan.done_until.insert(holder, until);
            }
            plan.cause.handed_over += 1;
            let lease = Lease::new(row.group(), successor, start, self.renewed_expiration());
            plan.changes.insert(row.group(), Some(lease));
            return;
        }
        if !has_expired || self.must_wait_for_grant(plan, row) {
            return;
        }
        let lease = self.leases.batch().lease(row);
        let predecessor = Predecessor {
            next_start: Some(next_start),
            expiration: Some(expiration),
            proposal: Proposal::after(&lease),
            declined_by: Vec::new(),
            is_first_lease: false,
        };
        self.plan_grant(plan, lease.group, predecessor);
    }

    /// Start of the next lease, if the holder is done with this one. It can be ahead of the driver's clock, by at most the
    /// maximum skew. That clock is not moved: other leases would then expire on it before they are renewed.
    fn start_after_done(&self, row: &Row, expiration: HybridTimestamp) -> Option<HybridTimestamp> {
        let holder = self.leases.holder(row);
        let done_until = self.handovers.done_until(holder);
        if bug_enabled(Bug::EarlyRelease) && !row.is_prolongable() {
            return Some(self.time);
        }
        let is_done = done_until >= Some(expiration)
            || (bug_enabled(Bug::DoneNotCompared) && done_until.is_some())
            || (bug_enabled(Bug::DownAsDone) && !self.view.topology.is_alive(holder));
        let mut start = self.time.max(expiration.tick());
        if bug_enabled(Bug::StartBeforeDone) {
            start = self.time;
        }
        (is_done && !expiration.after(self.time, self.timings.max_skew_ms)).then_some(start)
    }

    /// Publishes an accepted lease. Replaces one that was declined or is no longer valid.
    fn plan_unaccepted(&self, plan: &mut RenewalPlan, row: &Row) {
        let (group, holder) = (row.group(), self.leases.holder(row));
        let negotiation = self.negotiations.get(&group);
        let negotiation = negotiation.filter(|negotiation| negotiation.offer.start == row.start());
        let answer = negotiation.and_then(|negotiation| negotiation.answer.as_ref());
        let is_first_lease = negotiation.is_some_and(|negotiation| negotiation.is_first_lease);
        let health = &self.view.health;
        let has_reachable_successor = health.is_unreachable(holder)
            && (self.choose_holder(group, None, None)).is_some_and(|best| best.id != holder);
        // This driver ends an unaccepted lease when it denies it, but an imported one may still last.
        let is_valid = row.is_prolongable()
            && !self.is_too_late_to_prolong(row)
            && !health.has_wrong_clock(holder)
            && !has_reachable_successor
            && !self.lost_leases.is_too_early(row.start())
            && (self.leases).is_holder_candidate(row, self.view);
        let leader = match answer {
            Some(GrantDecision::Accepted) if is_valid && self.lost_leases.is_waiting() => {
                plan.is_held_back = true;
                return;
            }
            Some(GrantDecision::Accepted) if is_valid => {
                plan.cause.published += 1;
                plan.cause.for_tables += u32::from(is_first_lease);
                let published = Lease {
                    accepted: true,
                    expiration: self.renewed_expiration(),
                    ..self.leases.batch().lease(row)
                };
                plan.changes.insert(group, Some(published));
                return;
            }
            Some(GrantDecision::Redirect(leader)) => Some(leader.clone()),
            _ if is_valid => return,
            _ => None,
        };
        let lease = self.leases.batch().lease(row);
        // The group's previous accepted lease had expired when this one was granted.
        let expiration = match negotiation.map(|it| it.offer.predecessor_expiration) {
            // Most first offers are redirected then. That must not add a wait for a lease that never existed.
            Some(None) if !self.rules.knows_leaders => None,
            Some(None) if self.lost_leases.is_too_early(lease.start) => None,
            known => known.flatten().or(Some(lease.start)),
        };
        let proposed = leader.or(lease.proposed_candidate);
        let predecessor = Predecessor {
            next_start: Some(lease.start.tick()),
            expiration,
            proposal: proposed.map(|name| Proposal {
                name,
                is_named_successor: !lease.prolongable,
            }),
            declined_by: negotiation.map_or(Vec::new(), |it| it.declined_by.clone()),
            is_first_lease,
        };
        self.plan_grant(plan, group, predecessor);
    }

    /// Whether the group of an accepted lease has a candidate, but the batch has no room for another grant.
    fn must_wait_for_grant(&self, plan: &RenewalPlan, row: &Row) -> bool {
        let (group, view) = (row.group(), self.view);
        let is_holder_eligible = || {
            !self.leases.ending.contains(&group)
                && !view.health.has_wrong_clock(self.leases.holder(row))
        };
        let has_candidate = |assignment| eligible_holders(assignment, view).next().is_some();
        plan.is_full
            && (is_holder_eligible() || view.assignments.get(&group).is_some_and(has_candidate))
    }

    /// Grants a new lease to the best candidate. Without a candidate, removes the previous lease.
    fn plan_grant(&self, plan: &mut RenewalPlan, group: GroupId, predecessor: Predecessor) {
        let assignment = self.view.assignments.get(&group);
        let previous = self.leases.batch().get(group);
        let proposal = predecessor.proposal.as_ref();
        if self.has_even_shares && assignment.is_some() && !plan.is_full {
            let count = || self.handovers.count_shares(self.leases, self.view);
            let counted =
                previous.and_then(|it| self.handovers.counted_for(it, self.leases, self.view));
            plan.shares
                .get_or_insert_with(count)
                .transfer(counted, None);
        }
        let Some(holder) = self.choose_holder(group, proposal, plan.shares.as_ref()) else {
            plan.without_candidate += usize::from(assignment.is_some());
            // The next lease of a group without one starts at the time of any later batch.
            let has_ended =
                predecessor.next_start <= Some(self.time) || bug_enabled(Bug::RemovedTooEarly);
            if previous.is_some() && has_ended {
                plan.cause.removed += 1;
                plan.cause.for_tables += u32::from(assignment.is_none());
                plan.changes.insert(group, None);
            }
            return;
        };
        if plan.cause.granted as usize >= self.max_grants {
            plan.is_full = true;
            return;
        }
        let mut start = self.time.max(predecessor.next_start.unwrap_or(self.time));
        if bug_enabled(Bug::StartReused) {
            start = previous.map_or(start, Row::start);
        }
        let expiration = start.plus_millis(self.timings.acceptance_limit_ms);
        let is_named_successor = proposal
            .is_some_and(|proposal| proposal.is_named_successor && proposal.name == holder.name);
        // The leader has its share already, so it would be of no use that the holder names it.
        let is_for_share = plan.shares.as_mut().is_some_and(|shares| {
            shares.transfer(None, Some(holder.id));
            let leader = self.leaders.get(&group);
            leader.is_some_and(|leader| *leader != holder.id && shares.of(*leader) >= shares.even)
        });
        let offer = LeaseGranted {
            group,
            start,
            expiration,
            predecessor_expiration: predecessor.expiration,
            force: is_named_successor
                || is_for_share
                || predecessor.declined_by.contains(&holder.name),
            sent: self.time,
        };
        plan.cause.granted += 1;
        plan.cause.for_tables += u32::from(predecessor.is_first_lease);
        let lease = Lease {
            accepted: false,
            ..Lease::new(group, &holder, start, expiration)
        };
        plan.changes.insert(group, Some(lease));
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
            leader: self.leaders.get(&group).copied(),
            resigned: None,
            shares,
        };
        let assignment = self.view.assignments.get(&group)?;
        choose_holder(group, assignment, self.view, preference, self.rules)
    }

    /// Denies the leases that move and whose successors are ready.
    fn plan_moves(&self, plan: &mut RenewalPlan) {
        for (lease, successor) in self.handovers.due_denials() {
            let row = self.leases.batch().get(lease.group);
            if let Some(row) = row.filter(|row| row.id() == lease && row.is_prolongable()) {
                self.plan_denial(plan, row, Some(successor.name.clone()));
            }
        }
    }

    fn plan_stops(&self, plan: &mut RenewalPlan) {
        for (group, stop) in self.stops.iter() {
            if let Some(row) = self.leases.batch().get(*group) {
                self.plan_stop(plan, row, stop);
            }
        }
    }

    /// Denies a lease at its holder's request.
    fn plan_stop(&self, plan: &mut RenewalPlan, row: &Row, stop: &StopProlongation) {
        let is_same_start = stop.start.is_none_or(|start| start == row.start())
            || bug_enabled(Bug::StopWithoutStart);
        if is_same_start
            && self.leases.holder(row) == stop.holder
            && self.plan_denial(plan, row, stop.candidate.clone())
        {
            plan.stopped.push(stop.group);
        }
    }

    /// Stops the prolongation of a lease: an accepted lease keeps its expiration, an unaccepted one ends at
    /// once. Returns false if the lease has expired or changes otherwise.
    fn plan_denial(&self, plan: &mut RenewalPlan, row: &Row, successor: Option<NodeName>) -> bool {
        if self.is_too_late_to_prolong(row) || plan.changes.contains_key(&row.group()) {
            return false;
        }
        let lease = self.leases.batch().lease(row);
        let expiration = match lease.accepted {
            true => lease.expiration,
            false => lease.start.tick(),
        };
        let denied = Lease {
            prolongable: false,
            proposed_candidate: successor,
            expiration,
            ..lease
        };
        plan.cause.denied += 1;
        plan.changes.insert(row.group(), Some(denied));
        true
    }

    fn is_too_late_to_prolong(&self, row: &Row) -> bool {
        let expiration = row.expiration(self.leases.batch().common_expiration());
        (self.rules).prolongable_until(expiration, self.timings.max_skew_ms) <= self.time
    }
}

/// What a new lease depends on: the group's previous lease, accepted or not.
#[derive(Debug, Default)]
struct Predecessor {
    /// Earliest start of the new lease.
    next_start: Option<HybridTimestamp>,
    /// Latest expiration of an accepted lease of the group.
    expiration: Option<HybridTimestamp>,
    /// The node that should get the new lease.
    proposal: Option<Proposal>,
    /// Nodes that have declined since the last accepted lease.
    declined_by: Vec<NodeName>,
    /// Whether the group is new, and has had no accepted lease yet.
    is_first_lease: bool,
}

impl RenewalPlan {
    /// Returns the next batch, and its size in the naive format.
    pub fn apply(&self, leases: &LeaseTable) -> (LeaseBatch, u64) {
        let mut batch = leases.batch().clone();
        let mut naive_bytes = leases.naive_bytes;
        for (group, change) in self.changes.iter() {
            if let Some(row) = batch.get(*group) {
                let (names, holder) = (batch.dictionary(), row.holder());
                naive_bytes -= naive_size(
                    names.node(holder).1,
                    row.candidate().map(|it| names.name(it)),
                );
            }
            if let Some(lease) = change {
                naive_bytes += naive_size(&lease.holder_name, lease.proposed_candidate.as_ref());
            }
        }
        if let Some(common) = self.common_expiration {
            batch.set_common_expiration(common);
        }
        batch.edit(self.changes.iter());
        (batch, naive_bytes)
    }
}

/// Size of a lease in the naive format, bytes.
fn naive_size(holder: &NodeName, candidate: Option<&NodeName>) -> u64 {
    naive_row_size(holder.len(), candidate.map(|name| name.len())) as u64
}
