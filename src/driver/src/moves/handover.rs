//! Chooses and prepares the successor of a lease before that lease ends.
//!
//! ```text
//! holder      serves until the expiration ────────────────► Done
//! driver      Prepare ─►        deny                         └─► stores the next lease, accepted
//! successor   catches up ─► Ready                                  └─► serves
//! ```
//!
//! **A lease never ends before its expiration.** Other programs rely on the stored expiration, and
//! might learn of an earlier end too late. In a planned move the wait costs nothing, because the
//! holder serves meanwhile. What a handover shortens is the interruption after the expiration:
//!
//! * **Ready** replaces the offer and its answer, so the next lease is stored as accepted. The
//!   driver can't simply make an ordinary offer early: an offer must be stored before it is sent,
//!   and a batch has only one lease for each group, which is still the current lease.
//! * **Done** replaces the wait for the maximum skew. With it, the holder promises never again to
//!   use a lease that expires by a certain time. The expiration of a lease only grows, so if the
//!   promise covers the stored expiration, it also covers each older batch that may still reach the
//!   holder. The next lease starts after that expiration, whatever the driver's clock shows.
//!
//! The driver keeps both messages only in memory. Without Done it waits for the skew, and without
//! Ready it offers the next lease as usual.
//!
//! There are two kinds of handover. An **ending** lease will expire in any case, because it is
//! denied, or its holder is down, is stopping or has no replica. Its successor is chosen at the
//! next tick. So a failover after a crash is a handover too, only without Done. A **move** takes a
//! lease from a holder that could have kept it, for a drain or for balance. Such a lease is denied
//! only after Ready, because a denial can't be taken back.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation, NodeId, NodeName, ObjectId};
use leasehold_format::model::lease::{LeaseId, Prepare, Ready};
use leasehold_format::model::row::Row;
use leasehold_format::model::time::LocalTime;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::rules::Rules;
use leasehold_metadata::catalog::timings::Timings;

use crate::leases::LeaseTable;
use crate::messages::Output;
use crate::offers::negotiation::{Preference, Proposal, Shares, TableShares, choose_holder};
use crate::roster::{Roster, is_candidate};
use crate::store_link::ResendTimer;

/// The maximum number of successors that are chosen in one step of the driver, so that the failure
/// of a node with very many leases does not block the driver for long.
pub(super) const MAX_CHOICES_PER_STEP: usize = 50_000;

/// The leases for which the driver has chosen a successor, and whether each successor is ready.
#[derive(Debug, Default)]
pub(crate) struct Handovers {
    by_group: GroupMap<Handover>,
    /// The timer for repeating the unanswered Prepare messages. `None` if a new handover has
    /// begun, whose Prepare is due at once.
    timer: Option<ResendTimer>,
    /// Whether any handover was begun by [`begin_move`](Self::begin_move), for a drain or for
    /// balance. It stays set after the last such handover until
    /// [`remove_obsolete`](Self::remove_obsolete) runs.
    has_moves: bool,
    /// Whether the last call of [`choose_successors`](Self::choose_successors) stopped at
    /// [`MAX_CHOICES_PER_STEP`], so that more leases may still need a successor.
    has_choices_left: bool,
    /// The state of the cluster at the last call of [`remove_obsolete`](Self::remove_obsolete).
    checked: Option<CheckedState>,
}

/// A summary of the leases and the nodes, by which [`Handovers::remove_obsolete`] sees that neither
/// has changed since its last call, and that it can skip checking each handover.
#[derive(PartialEq, Debug)]
struct CheckedState {
    /// The value of [`LeaseTable::rechecks`], which grows with each change of the leases or the
    /// replicas.
    rechecks: u64,
    /// The nodes that were able to serve a new lease.
    nodes: Vec<NodeId>,
}

/// The handover of one lease.
#[derive(Debug)]
pub(crate) struct Handover {
    /// The start of the lease that is being handed over, which tells it from later leases of its
    /// group.
    start: HybridTimestamp,
    pub successor: Incarnation,
    /// Whether the successor has answered Prepare with Ready.
    is_ready: bool,
    /// If the lease moves for a drain or for balance, the time by which the successor must be
    /// ready. `None` if the lease ends in any case.
    ready_by: Option<LocalTime>,
    /// Whether the lease is to be denied, so that it expires and the successor can take over.
    is_denial_due: bool,
}

impl Handovers {
    /// Whether any lease is being handed over for a drain or for balance, as opposed to one that
    /// has to end anyway.
    pub(crate) fn has_moves(&self) -> bool {
        self.has_moves
    }

    /// Whether it is time to choose more successors: the last round stopped at
    /// [`MAX_CHOICES_PER_STEP`], and all successors chosen so far are ready.
    pub(crate) fn are_more_choices_due(&self) -> bool {
        self.has_choices_left && self.by_group.values().all(|handover| handover.is_ready)
    }

    /// Begins the handover of a lease for a drain or for balance. The lease is renewed as usual
    /// until the successor answers Ready, for which it has time until `ready_by`.
    pub(crate) fn begin_move(
        &mut self,
        lease: LeaseId,
        successor: Incarnation,
        ready_by: LocalTime,
    ) {
        self.has_moves = true;
        self.begin(lease, successor, Some(ready_by));
    }

    fn begin(&mut self, lease: LeaseId, successor: Incarnation, ready_by: Option<LocalTime>) {
        let handover = Handover {
            start: lease.start,
            successor,
            is_ready: false,
            ready_by,
            is_denial_due: false,
        };
        self.by_group.insert(lease.group, handover);
        self.timer = None;
    }

    /// Forgets the handovers that are over, and those that can't succeed. Returns the successors
    /// that have missed their deadline for getting ready.
    pub(crate) fn remove_obsolete(
        &mut self,
        now: LocalTime,
        leases: &LeaseTable,
        roster: &Roster,
    ) -> BTreeSet<NodeName> {
        let mut late = BTreeSet::new();
        if self.by_group.is_empty() {
            self.has_moves = false;
            self.checked = None;
            return late;
        }
        let ids = roster.topology.nodes().map(|node| node.id);
        let ids = ids.filter(|id| roster.health.can_serve(*id));
        let last = self.checked.replace(CheckedState {
            rechecks: leases.rechecks,
            nodes: ids.collect(),
        });
        // If neither the leases nor the nodes have changed, a handover can only become obsolete
        // because its successor is not ready by `ready_by`. Only handovers for a drain or for
        // balance have such a deadline.
        if last == self.checked && !self.has_moves {
            return late;
        }
        self.by_group.retain(|group, handover| {
            let row = leases.batch().get(*group);
            let Some(row) = row.filter(|row| row.start() == handover.start) else {
                return false;
            };
            let holder = || leases.batch().dictionary().node(row.holder()).1;
            match handover.ready_by {
                // The successor has failed or lost its replica since it was chosen. Dropping the
                // handover lets the driver choose another one before the lease expires. See the
                // test `a_successor_whose_clock_becomes_slow_is_replaced`.
                _ if !can_succeed(&handover.successor, *group, roster) => false,
                _ if leases.ending.contains(group) => true,
                // The handover began because the lease had to end. But the lease is being renewed
                // again, for example because its holder has come back in time. The scenario
                // `replica-returns-before-expiration` reaches this.
                None => false,
                Some(ready_by) if handover.is_ready || now < ready_by => true,
                // The successor is late, perhaps because it runs an older release that never sends
                // Ready. A drain must still finish, so the lease is denied anyway, and the next one
                // is offered as usual. The scenario `late-request-meets-offer` reaches this.
                Some(_) if roster.draining.contains(holder()) => {
                    handover.is_denial_due = true;
                    true
                }
                Some(_) => {
                    // The successor did not get ready in time. The move was only for balance, so
                    // the holder keeps its lease. See the scenario `failed-moves`.
                    late.insert(handover.successor.name.clone());
                    false
                }
            }
        });
        self.has_moves = self.has_moves
            && self
                .by_group
                .values()
                .any(|handover| handover.ready_by.is_some());
        late
    }

    /// Forgets the handovers whose successor `matches`, so that other successors are chosen. The
    /// driver does that for a node that begins to drain, and after a long pause of its own.
    pub(crate) fn remove_successors(&mut self, matches: impl Fn(&NodeName) -> bool) {
        self.by_group
            .retain(|_, handover| !matches(&handover.successor.name));
    }

    /// Chooses a successor for each lease that is left to expire and has no successor yet, up to
    /// [`MAX_CHOICES_PER_STEP`] of them. Call [`remove_obsolete`](Self::remove_obsolete) first.
    pub(crate) fn choose_successors(
        &mut self,
        leases: &LeaseTable,
        roster: &Roster,
        has_even_shares: bool,
        rules: Rules,
    ) {
        self.has_choices_left = false;
        // If no lease is moving for a drain or for balance, each handover belongs to a lease in
        // `leases.ending`. If there are as many handovers as such leases, all of them have a
        // successor already.
        if !self.has_moves && self.by_group.len() == leases.ending.len() {
            return;
        }
        let mut shares = None;
        let mut choices = 0;
        for group in leases.ending.iter() {
            if choices == MAX_CHOICES_PER_STEP {
                self.has_choices_left = true;
                return;
            }
            if self.by_group.contains_key(&group) {
                continue;
            }
            let Some(row) = leases.batch().get(group) else {
                continue;
            };
            let Some(assignment) = roster.assignments.get(&group) else {
                continue;
            };
            if has_even_shares {
                self.select_table(
                    shares.get_or_insert_with(|| self.count_shares(leases, roster)),
                    group,
                    leases,
                    roster,
                );
            }
            let lease = leases.batch().lease(row);
            let proposal = Proposal::after(&lease);
            let preference = Preference {
                proposal: proposal.as_ref(),
                resigned: (!lease.prolongable).then_some(lease.holder_id),
                shares: shares.as_ref(),
            };
            let successor = choose_holder(group, assignment, roster, preference, rules);
            if let Some(successor) = successor.filter(|node| roster.health.can_serve(node.id)) {
                for shares in shares.iter_mut() {
                    shares.transfer(None, Some(successor.id));
                }
                self.begin(row.id(), successor, None);
                choices += 1;
            }
        }
    }

    /// Sends each successor one Prepare that lists the leases for which it is not ready yet. That
    /// happens at once after a handover has begun, and is repeated at least at every second tick
    /// until the successor answers.
    pub(crate) fn send_prepares(
        &mut self,
        now: LocalTime,
        time: HybridTimestamp,
        timings: &Timings,
        out: &mut Vec<Output>,
    ) {
        match &mut self.timer {
            _ if self.by_group.is_empty() => return,
            None => self.timer = Some(ResendTimer::next_tick(now, timings.tick)),
            Some(timer) => {
                if !timer.restart_if_due(now, 2 * timings.tick) {
                    return;
                }
            }
        }
        let mut lists = BTreeMap::<_, Vec<_>>::new();
        for (&group, handover) in self
            .by_group
            .iter()
            .filter(|(_, handover)| !handover.is_ready)
        {
            let start = handover.start;
            lists
                .entry(handover.successor.id)
                .or_default()
                .push(LeaseId { group, start });
        }
        for (node, leases) in lists {
            let leases = leases.into();
            let sent = time;
            out.push(Output::Prepare(node, Prepare { leases, sent }));
        }
    }

    /// Records the Ready message of a successor. Returns whether it has made any handover ready,
    /// which a late or repeated message does not.
    pub(crate) fn record_ready(&mut self, ready: &Ready) -> bool {
        let mut is_new = false;
        for lease in ready.leases.iter() {
            if let Some(handover) = self.by_group.get_mut(&lease.group)
                && (handover.start, handover.successor.id) == (lease.start, ready.node)
                && !handover.is_ready
            {
                handover.is_ready = true;
                is_new = true;
                handover.is_denial_due = handover.ready_by.is_some();
            }
        }
        is_new
    }

    /// The successor of the stored lease `row`, if it has answered Ready and is still able to take
    /// the next lease.
    pub(crate) fn ready_successor(&self, row: &Row, roster: &Roster) -> Option<&Incarnation> {
        let successor = &self.of(row).filter(|handover| handover.is_ready)?.successor;
        can_succeed(successor, row.group(), roster).then_some(successor)
    }

    /// The leases that are moving for a drain or for balance and are due to be denied, each with
    /// its successor.
    pub(crate) fn due_denials(&self) -> impl Iterator<Item = (LeaseId, &Incarnation)> {
        let all = self.has_moves.then(|| self.by_group.iter()).into_iter();
        let due = all.flatten().filter(|(_, handover)| handover.is_denial_due);
        due.map(|(&group, handover)| {
            let start = handover.start;
            (LeaseId { group, start }, &handover.successor)
        })
    }

    /// The handover of this stored lease. One that is left over from an earlier lease of the group
    /// does not count.
    pub(crate) fn of(&self, row: &Row) -> Option<&Handover> {
        self.by_group
            .get(&row.group())
            .filter(|handover| handover.start == row.start())
    }

    /// The node for which a lease counts when the leases of each node are counted: its successor if
    /// it has one, and otherwise its holder. A lease that must end and has no successor counts for
    /// no node.
    pub(crate) fn counted_for(
        &self,
        row: &Row,
        leases: &LeaseTable,
        roster: &Roster,
    ) -> Option<NodeId> {
        match self.of(row) {
            Some(handover) => Some(handover.successor.id),
            None if leases.ending.contains(&row.group()) => None,
            None if leases.dirty.contains(&row.group()) && leases.must_end(row, roster) => None,
            None => Some(leases.holder(row)),
        }
    }

    /// Counts how many leases each node will have when the current handovers are complete. To avoid
    /// reading all leases, it takes the batch's count for each node, and corrects it for the leases
    /// that are dirty or being handed over.
    pub(crate) fn count_shares(&self, leases: &LeaseTable, roster: &Roster) -> Shares {
        let batch = leases.batch();
        let is_preferred = |node: &Incarnation| {
            roster.can_take_leases(&node.name) && roster.health.absences(&node.name, true) == 0
        };
        let nodes = roster.topology.nodes().filter(is_preferred).count();
        let mut shares = Shares {
            even: roster.assignments.len().div_ceil(nodes.max(1)),
            ..Shares::default()
        };
        for (node, count) in batch.lease_counts() {
            *shares.counts.entry(node.id).or_default() += count;
        }
        let moving = self
            .by_group
            .keys()
            .copied()
            .filter(|group| !leases.dirty.contains(group));
        for row in leases
            .dirty
            .iter()
            .chain(moving)
            .filter_map(|group| batch.get(group))
        {
            shares.transfer(
                Some(leases.holder(row)),
                self.counted_for(row, leases, roster),
            );
        }
        shares
    }

    /// Counts how many of these leases each node will have when the current handovers are complete.
    /// Callers pass the leases of one table.
    pub(crate) fn count_table<'a>(
        &self,
        rows: impl Iterator<Item = &'a Row>,
        leases: &LeaseTable,
        roster: &Roster,
    ) -> Shares {
        let mut shares = Shares::default();
        for row in rows {
            shares.transfer(None, self.counted_for(row, leases, roster));
        }
        shares
    }

    /// Makes [`Shares::table`] say how many leases each node has of the table to which `group`
    /// belongs. Only one table is remembered, so callers go through the groups in ascending order
    /// to count each table only once.
    pub(crate) fn select_table(
        &self,
        shares: &mut Shares,
        group: GroupId,
        leases: &LeaseTable,
        roster: &Roster,
    ) {
        let table = ObjectId::from(group);
        if shares
            .table
            .as_ref()
            .is_none_or(|known| known.table != table)
        {
            shares.table = Some(TableShares {
                table,
                shares: self
                    .count_table(leases.rows_of(table), leases, roster)
                    .into(),
            });
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_group.is_empty()
    }
}

/// Whether a chosen successor can still take the next lease of a group. If a node that has just
/// failed got the lease, the group would be unserved for another lease interval.
fn can_succeed(node: &Incarnation, group: GroupId, roster: &Roster) -> bool {
    let is_candidate = |assignment| is_candidate(&node.name, assignment, &roster.topology);
    inject!(SuccessorNotChecked, return true);
    roster.health.can_serve(node.id) && roster.assignments.get(&group).is_some_and(is_candidate)
}
