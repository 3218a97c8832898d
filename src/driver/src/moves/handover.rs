//! [`Handovers`]: leases whose successor is chosen and prepared before they end.
//!
//! ```text
//! holder      serves until the expiration ────────────────► Done
//! driver      Prepare ─►        deny                         └─► stores the next lease, accepted
//! successor   catches up ─► Ready                                  └─► serves
//! ```
//!
//! **A lease never ends before its expiration.** A watcher that lags still names the holder as the
//! primary of any earlier time, and the holder can't take those answers back. Waiting costs
//! nothing, because the holder serves meanwhile.
//!
//! What a handover saves is the time after the expiration:
//!
//! * **Ready** replaces the negotiation: the next lease is stored as accepted. The successor is
//!   never stored earlier, because a group has one row.
//! * **Done** replaces the wait for the maximum skew. The holder promises that it will never again
//!   act under an expiration up to some time. Expirations only grow, so if the *stored* one is
//!   covered, each revision that the holder may still apply has expired for it. The next lease
//!   starts after that expiration, whatever the driver's clock shows.
//!
//! Both are only in memory. Without Done the driver waits for the skew, and without Ready it offers
//! the next lease.
//!
//! A lease that ends in any case is prepared at the next tick: it is denied, or its holder is down,
//! is leaving, or has no replica. A lease that the driver wants to **move** is denied only after
//! Ready, because a denial is final.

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

/// Maximum number of successors that are chosen in one step of the driver.
pub(super) const MAX_CHOICES_PER_STEP: usize = 50_000;

/// The handovers that have begun.
#[derive(Debug, Default)]
pub(crate) struct Handovers {
    by_group: GroupMap<Handover>,
    /// When the unanswered Prepares are sent again. `None` if some were not sent yet.
    timer: Option<ResendTimer>,
    /// Whether a handover is a move. Exact after [`remove_obsolete`](Self::remove_obsolete).
    has_moves: bool,
    /// Whether the last call of [`choose_successors`](Self::choose_successors) has left some
    /// leases for the next.
    has_choices_left: bool,
    /// The state at the last check.
    checked: Option<CheckedState>,
}

/// The state for which all handovers were checked.
#[derive(PartialEq, Debug)]
struct CheckedState {
    /// The value of [`LeaseTable::rechecks`].
    rechecks: u64,
    /// The nodes that could take leases.
    nodes: Vec<NodeId>,
}

/// The handover of one lease.
#[derive(Debug)]
pub(crate) struct Handover {
    /// Start of the present lease.
    start: HybridTimestamp,
    pub successor: Incarnation,
    is_ready: bool,
    /// For a move: the successor must be ready by this time.
    ready_by: Option<LocalTime>,
    /// Whether the next batch denies the lease.
    is_denial_due: bool,
}

impl Handovers {
    /// Whether a lease is moving that its holder could have kept.
    pub(crate) fn has_moves(&self) -> bool {
        self.has_moves
    }

    /// Whether all successors that were chosen are ready, and more are to be chosen.
    pub(crate) fn are_more_choices_due(&self) -> bool {
        self.has_choices_left && self.by_group.values().all(|handover| handover.is_ready)
    }

    /// Begins to move a lease.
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

    /// Forgets the handovers that are over, and those that can't succeed. Returns the nodes that
    /// did not get ready for a move.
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
        // Only a move depends on the time.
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
                _ if !can_succeed(&handover.successor, *group, roster) => false,
                _ if leases.ending.contains(group) => true,
                None => false,
                Some(ready_by) if handover.is_ready || now < ready_by => true,
                // A drain must end, also if the other nodes are of a release without Ready.
                Some(_) if roster.draining.contains(holder()) => {
                    handover.is_denial_due = true;
                    true
                }
                Some(_) => {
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

    /// Forgets the handovers to the nodes that match, so that other successors are chosen.
    pub(crate) fn remove_successors(&mut self, matches: impl Fn(&NodeName) -> bool) {
        self.by_group
            .retain(|_, handover| !matches(&handover.successor.name));
    }

    /// Chooses a successor for each lease that ends and has none, up to [`MAX_CHOICES_PER_STEP`].
    /// Call [`remove_obsolete`](Self::remove_obsolete) first.
    pub(crate) fn choose_successors(
        &mut self,
        leases: &LeaseTable,
        roster: &Roster,
        has_even_shares: bool,
        rules: Rules,
    ) {
        self.has_choices_left = false;
        // Without moves, each handover is that of a lease that ends.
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

    /// Sends each successor one list of the leases that it is not ready for: at once, and then with
    /// growing pauses.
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

    /// Records a successor's answer. Returns whether it is new.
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

    /// The node that is ready for the lease after this one, and can still take it.
    pub(crate) fn ready_successor(&self, row: &Row, roster: &Roster) -> Option<&Incarnation> {
        let successor = &self.of(row).filter(|handover| handover.is_ready)?.successor;
        can_succeed(successor, row.group(), roster).then_some(successor)
    }

    /// The moving leases that are to be denied, each with its successor.
    pub(crate) fn due_denials(&self) -> impl Iterator<Item = (LeaseId, &Incarnation)> {
        let all = self.has_moves.then(|| self.by_group.iter()).into_iter();
        let due = all.flatten().filter(|(_, handover)| handover.is_denial_due);
        due.map(|(&group, handover)| {
            let start = handover.start;
            (LeaseId { group, start }, &handover.successor)
        })
    }

    /// The handover of a lease.
    pub(crate) fn of(&self, row: &Row) -> Option<&Handover> {
        self.by_group
            .get(&row.group())
            .filter(|handover| handover.start == row.start())
    }

    /// The node in whose share a lease counts.
    pub(crate) fn counted_for(
        &self,
        row: &Row,
        leases: &LeaseTable,
        roster: &Roster,
    ) -> Option<NodeId> {
        match self.of(row) {
            Some(handover) => Some(handover.successor.id),
            None if leases.ending.contains(&row.group()) => None,
            None => (!leases.dirty.contains(&row.group()) || !leases.must_end(row, roster))
                .then(|| leases.holder(row)),
        }
    }

    /// Counts the leases of all nodes.
    pub(crate) fn count_shares(&self, leases: &LeaseTable, roster: &Roster) -> Shares {
        let batch = leases.batch();
        let is_preferred = |node: &Incarnation| {
            roster.can_take_leases(&node.name) && roster.health.absences(&node.name, true) == 0
        };
        let nodes = roster.topology.nodes().filter(is_preferred).count();
        let mut shares = Shares {
            counts: BTreeMap::new(),
            table: None,
            even: roster.assignments.len().div_ceil(nodes.max(1)),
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

    /// Counts the leases of one table.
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

    /// Sets [`Shares::table`] to that of a group. With ascending groups, each table is counted
    /// once.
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

/// Whether a node can get the next lease of a group. If it has just failed, the group would lose
/// another lease interval.
fn can_succeed(node: &Incarnation, group: GroupId, roster: &Roster) -> bool {
    let is_candidate = |assignment| is_candidate(&node.name, assignment, &roster.topology);
    inject!(SuccessorNotChecked, return true);
    roster.health.can_serve(node.id) && roster.assignments.get(&group).is_some_and(is_candidate)
}
