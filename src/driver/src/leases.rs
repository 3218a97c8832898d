//! [`LeaseTable`]: the groups that need a decision at the next tick.
//!
//! A lease is **steady** if the only thing left to do is to prolong it together with the others: it
//! is accepted, prolongable and on the common expiration, and its holder is up and still a
//! candidate. All others are **dirty**: the driver decides about each of them at every tick. So the
//! cost of a tick depends on the number of dirty leases only.
//!
//! A lease is **misplaced** if its holder is up, but no longer has a replica of the group. When a
//! node joins, that happens to a large part of all leases. As an exception, they count as steady
//! until [their wave](LeaseTable::end_misplaced) begins. While all replicas of the group are down
//! or stalled, the holder still counts as a candidate, because no node could take its lease.

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_set::GroupSet;
use leasehold_format::model::ids::{GroupId, NodeId, ObjectId};
use leasehold_format::model::row::Row;
use leasehold_format::model::topology::Assignment;
use leasehold_injected_bugs::inject;
use leasehold_metadata::catalog::rules::Rules;
use leasehold_metadata::records::request::BatchWrite;

use crate::ledger::Ledger;
use crate::roster::{Roster, candidates, is_candidate};

/// The stored leases, and the groups to decide about.
#[derive(Debug)]
pub(crate) struct LeaseTable {
    pub ledger: Ledger,
    /// Groups with a lease that is not steady.
    pub dirty: GroupSet,
    /// The dirty groups whose lease is accepted and [must end](Self::must_end).
    pub ending: GroupSet,
    /// The groups whose lease is misplaced, and waits for its wave.
    pub misplaced: GroupSet,
    /// Assigned groups without a lease that have a candidate.
    pub ungranted: GroupSet,
    /// Assigned groups without a lease and without a candidate. They need no decision until that
    /// changes.
    pub without_candidate: GroupSet,
    /// Assigned groups whose lease this driver has removed. Their next lease is not that of a new
    /// table.
    pub removed: GroupSet,
    /// Number of times that groups were checked again, because leases, assignments or the topology
    /// had changed.
    pub rechecks: u64,
    /// Whether a holder that has lost its replica keeps its lease until a replica can take it.
    waits_for_successors: bool,
}

impl LeaseTable {
    pub(crate) fn new(ledger: Ledger, rules: Rules) -> Self {
        Self {
            ledger,
            dirty: GroupSet::default(),
            ending: GroupSet::default(),
            misplaced: GroupSet::default(),
            ungranted: GroupSet::default(),
            without_candidate: GroupSet::default(),
            removed: GroupSet::default(),
            rechecks: 0,
            waits_for_successors: rules.hands_over_leases,
        }
    }

    pub(crate) fn batch(&self) -> &LeaseBatch {
        self.ledger.stored().batch()
    }

    /// Checks the groups that a committed write has changed, or all if its encoding has chosen
    /// another common expiration.
    pub(crate) fn recheck_written(&mut self, write: &BatchWrite, roster: &Roster) {
        let changed = &write.changed;
        let common = write.batch.common_expiration();
        for group in changed {
            let is_removed =
                self.batch().get(*group).is_none() && roster.assignments.contains_key(group);
            self.removed.set(*group, is_removed);
        }
        if self.batch().common_expiration() == common {
            self.recheck(changed, roster);
        } else {
            self.recheck_all(roster);
        }
    }

    /// Assigns all groups to their sets, after a change of the topology or of all leases.
    pub(crate) fn recheck_all(&mut self, roster: &Roster) {
        self.rechecks += 1;
        let batch = self.batch();
        let mut dirty = GroupSet::default();
        let mut ending = GroupSet::default();
        let mut misplaced = GroupSet::default();
        let holders = self.holder_states(roster);
        for row in batch.rows() {
            let state = self.classify(row, &holders, roster);
            if state.is_dirty() {
                dirty.insert(row.group());
            }
            if state == LeaseState::Ending {
                ending.insert(row.group());
            } else if state == LeaseState::Misplaced {
                misplaced.insert(row.group());
            }
        }
        let assigned = roster.assignments.iter();
        let without_lease = assigned.filter(|(group, _)| batch.get(**group).is_none());
        let mut ungranted = GroupSet::default();
        let mut without_candidate = GroupSet::default();
        for (group, assignment) in without_lease {
            if has_candidate(assignment, roster) {
                ungranted.insert(*group);
            } else {
                without_candidate.insert(*group);
            }
        }
        self.ungranted = ungranted;
        self.without_candidate = without_candidate;
        self.dirty = dirty;
        self.ending = ending;
        self.misplaced = misplaced;
    }

    /// Assigns some groups to their sets, after a change of their leases or assignments.
    pub(crate) fn recheck(&mut self, groups: &[GroupId], roster: &Roster) {
        if groups.is_empty() {
            return;
        }
        self.rechecks += 1;
        let holders = self.holder_states(roster);
        for group in groups {
            let row = self.batch().get(*group);
            let state = row.map(|row| self.classify(row, &holders, roster));
            self.dirty
                .set(*group, state.is_some_and(LeaseState::is_dirty));
            self.ending.set(*group, state == Some(LeaseState::Ending));
            self.misplaced
                .set(*group, state == Some(LeaseState::Misplaced));
            if state.is_none()
                && let Some(assignment) = roster.assignments.get(group)
            {
                let has_candidate = has_candidate(assignment, roster);
                self.ungranted.set(*group, has_candidate);
                self.without_candidate.set(*group, !has_candidate);
            } else {
                self.ungranted.set(*group, false);
                self.without_candidate.set(*group, false);
                self.removed.set(*group, false);
            }
        }
    }

    /// Lets misplaced leases end, until `max_ending` leases are ending. A lease waits for a later
    /// wave if no replica can serve at the moment, for example because its reports are overdue.
    pub(crate) fn end_misplaced(&mut self, max_ending: usize, roster: &Roster) {
        let room = max_ending.saturating_sub(self.ending.len());
        let may_end = |group: &GroupId| {
            !self.waits_for_successors
                || roster
                    .assignments
                    .get(group)
                    .is_some_and(|assignment| roster.has_serving_candidate(assignment))
        };
        let wave: Vec<_> = self.misplaced.iter().filter(may_end).take(room).collect();
        for group in wave {
            self.misplaced.remove(&group);
            self.dirty.insert(group);
            self.ending.insert(group);
        }
    }

    /// Whether a group without a lease may have had one. The store does not say which leases an
    /// earlier driver has removed. But first leases are granted in ascending order, so a table is
    /// not new if it or a later table has a lease.
    pub(crate) fn may_have_had_lease(&self, group: GroupId) -> bool {
        let first = ObjectId::from(group).first_group();
        let next = self.batch().rows().iter_from_group(first).next();
        self.removed.contains(&group) || next.is_some_and(|row| row.group().kind() == group.kind())
    }

    /// The leases of a table or zone.
    pub(crate) fn rows_of(&self, table: ObjectId) -> impl Iterator<Item = &Row> {
        self.batch()
            .rows()
            .iter_from_group(table.first_group())
            .take_while(move |row| ObjectId::from(row.group()) == table)
    }

    /// Makes all leases dirty.
    pub(crate) fn mark_all_dirty(&mut self) {
        self.dirty = self.batch().rows().iter().map(Row::group).collect();
    }

    /// Number of steady leases.
    pub(crate) fn steady_count(&self) -> usize {
        self.batch().len() - self.dirty.len()
    }

    fn classify(&self, row: &Row, holders: &[HolderState], roster: &Roster) -> LeaseState {
        if !row.is_accepted() {
            return LeaseState::Unsettled;
        }
        if !row.is_prolongable() {
            return LeaseState::Ending;
        }
        let holder = holders[row.holder() as usize];
        let is_on_common = row.own_expiration().is_none();
        if self.is_candidate_in_state(row, holder, roster) {
            return if is_on_common {
                LeaseState::Steady
            } else {
                LeaseState::Unsettled
            };
        }
        let can_wait = is_on_common
            && holder == HolderState::Up
            && roster.assignments.contains_key(&row.group());
        if can_wait && !self.ending.contains(&row.group()) {
            LeaseState::Misplaced
        } else {
            LeaseState::Ending
        }
    }

    /// Whether a lease must end, because it is denied or its holder is no candidate.
    pub(crate) fn must_end(&self, row: &Row, roster: &Roster) -> bool {
        !row.is_prolongable() || !self.is_holder_candidate(row, roster)
    }

    /// Whether all leases in `ending` are still ending. Debug builds assert it, to find a change of
    /// the roster after which the leases were not checked again.
    pub(crate) fn is_ending_current(&self, roster: &Roster) -> bool {
        self.ending.iter().all(|group| {
            self.batch()
                .get(group)
                .is_some_and(|row| self.must_end(row, roster))
        })
    }

    /// Id of a lease's holder.
    pub(crate) fn holder(&self, row: &Row) -> NodeId {
        self.batch().holder_id(row)
    }

    /// Whether the holder is up, has not restarted since, and is still a candidate. A stalled node
    /// is one only if no other candidate could serve. A node without a replica is one only if all
    /// candidates are down or stalled.
    pub(crate) fn is_holder_candidate(&self, row: &Row, roster: &Roster) -> bool {
        self.is_candidate_in_state(row, self.holder_state(row.holder(), roster), roster)
    }

    fn is_candidate_in_state(&self, row: &Row, holder: HolderState, roster: &Roster) -> bool {
        let (_, name) = self.batch().dictionary().node(row.holder());
        let is_kept = |assignment| {
            if is_candidate(name, assignment, &roster.topology) {
                holder == HolderState::Up || !roster.has_serving_candidate(assignment)
            } else {
                self.waits_for_successors
                    && holder == HolderState::Up
                    && row.is_accepted()
                    && !roster.has_unstalled_candidate(assignment)
            }
        };
        holder != HolderState::Gone && roster.assignments.get(&row.group()).is_some_and(is_kept)
    }

    /// The state of each node of the dictionary.
    fn holder_states(&self, roster: &Roster) -> Vec<HolderState> {
        let holders = 0..self.batch().dictionary().nodes().len() as u32;
        holders
            .map(|holder| self.holder_state(holder, roster))
            .collect()
    }

    fn holder_state(&self, holder: u32, roster: &Roster) -> HolderState {
        let (id, name) = self.batch().dictionary().node(holder);
        let Some(current) = roster.topology.id_of(name) else {
            return HolderState::Gone;
        };
        inject!(ProlongForRestartedNode, let current = id);
        if current != id {
            HolderState::Gone
        } else if roster.health.is_stalled(id) {
            HolderState::Stalled
        } else {
            HolderState::Up
        }
    }
}

/// The sets of a [`LeaseTable`] to which a lease belongs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LeaseState {
    Steady,
    Misplaced,
    /// The lease is not accepted yet, or is not on the common expiration yet.
    Unsettled,
    Ending,
}

impl LeaseState {
    fn is_dirty(self) -> bool {
        matches!(self, Self::Unsettled | Self::Ending)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum HolderState {
    Up,
    Stalled,
    /// The node is down, or has restarted.
    Gone,
}

fn has_candidate(assignment: &Assignment, roster: &Roster) -> bool {
    candidates(assignment, &roster.topology).next().is_some()
}
