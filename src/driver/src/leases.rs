//! Sorts the stored leases by what the driver has to do with them, so that a tick need not look at
//! all of them.
//!
//! A lease is **steady** if it only needs to be renewed together with the others: it is accepted
//! and not denied, it has the *common expiration* that most leases of the batch share, and its
//! holder is up and still a *candidate* (a node with a voting replica of the group). All other
//! leases are **dirty**, and `renewal.rs` decides about each of them at every tick. So the cost of
//! a tick depends only on the number of dirty leases.
//!
//! An accepted lease is **ending** if the driver lets it expire, because it is denied or its holder
//! can't keep it. This is where a crash takes effect: when a node leaves the topology,
//! [`LeaseTable::recheck_all`] finds that all its leases are ending.
//!
//! A lease is **misplaced** if its holder is up, but has lost its replica of the group. When a node
//! joins, that happens to a large part of all leases. So that they don't all move at once, they
//! count as steady until [their wave](LeaseTable::end_misplaced) begins. While all replicas of the
//! group are down or stalled, the holder keeps the lease, because no node could take it.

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

/// The stored leases, and the sets of groups that need a decision of the active driver.
///
/// The sets depend on the leases and on the [`Roster`]. After a change of either, call one of the
/// `recheck` methods.
#[derive(Debug)]
pub(crate) struct LeaseTable {
    pub ledger: Ledger,
    /// The groups whose lease needs a decision at each tick, because renewing it with all others
    /// is not enough. For example, the lease is still an offer, or its holder is down.
    pub dirty: GroupSet,
    /// The groups whose accepted lease is left to expire, because it is denied or its holder can't
    /// keep it. All of them are also in `dirty`.
    pub ending: GroupSet,
    /// The groups whose holder is up, but has lost its replica. Their leases are renewed until
    /// [`end_misplaced`](Self::end_misplaced) moves them to `ending`, one wave at a time.
    pub misplaced: GroupSet,
    /// The groups that have no lease, and have a replica on a node that is up. They are waiting
    /// for a grant.
    pub ungranted: GroupSet,
    /// The groups that have no lease, and no voting replica on a node that is up. They need no
    /// decision until such a node appears.
    pub without_candidate: GroupSet,
    /// The groups that still exist, but whose lease this driver has removed because no node could
    /// take it. The set tells them from the groups of a new table, which have no lease either.
    pub removed: GroupSet,
    /// Grows whenever groups are sorted into the sets again, after a change of the leases, the
    /// replicas or the nodes. Other parts of the driver use it to see whether their cached results
    /// are still valid.
    pub rechecks: u64,
    /// Whether a holder that has lost its replica keeps its lease until a node with a replica can
    /// serve the group. False in the model `ignite-3`.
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

    /// Updates `dirty` and the other sets for the groups that a committed write has changed. If the
    /// stored batch has another common expiration than the planned one, because the encoder chose
    /// differently, that affects every lease, and all groups are checked.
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

    /// Rebuilds `dirty`, `ending` and the other sets from all groups. Call it when a node has come,
    /// gone or changed its health, or when the leases were read from the store.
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

    /// Updates `dirty`, `ending` and the other sets for these groups, after their leases or their
    /// replicas have changed.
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

    /// Stops renewing the next wave of leases whose holder has lost its replica, so that other
    /// nodes get them. It moves groups from `misplaced` to `ending`, until `ending` has
    /// `max_ending` groups in all.
    pub(crate) fn end_misplaced(&mut self, max_ending: usize, roster: &Roster) {
        let room = max_ending.saturating_sub(self.ending.len());
        // If no replica can serve at the moment, for example because the node that has just joined
        // is silent, the lease waits for a later wave. Otherwise it would be taken from a working
        // holder, and no node would serve the group. See the test
        // `no_further_wave_goes_to_a_silent_node`.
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

    /// Guesses whether a group without a lease has had one before, as opposed to belonging to a new
    /// table.
    ///
    /// The store does not say which leases an earlier driver has removed. But tables get their
    /// first leases in the order of their ids. So a table counts as old if it has any lease, or if
    /// a table with a higher id has one.
    pub(crate) fn may_have_had_lease(&self, group: GroupId) -> bool {
        let first = ObjectId::from(group).first_group();
        let next = self.batch().rows().iter_from_group(first).next();
        self.removed.contains(&group) || next.is_some_and(|row| row.group().kind() == group.kind())
    }

    /// The stored leases of one table or distribution zone.
    pub(crate) fn rows_of(&self, table: ObjectId) -> impl Iterator<Item = &Row> {
        self.batch()
            .rows()
            .iter_from_group(table.first_group())
            .take_while(move |row| ObjectId::from(row.group()) == table)
    }

    /// Makes the next batch treat all leases as dirty. Call it when the common expiration has
    /// passed, for example during a pause of the driver: expired leases can't be renewed, so each
    /// has to be replaced.
    pub(crate) fn mark_all_dirty(&mut self) {
        self.dirty = self.batch().rows().iter().map(Row::group).collect();
    }

    /// The number of leases that only need to be renewed, which is all but the dirty ones.
    pub(crate) fn steady_count(&self) -> usize {
        self.batch().len() - self.dirty.len()
    }

    fn classify(&self, row: &Row, holders: &[HolderState], roster: &Roster) -> LeaseState {
        if !row.is_accepted() {
            return LeaseState::NotYetSteady;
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
                LeaseState::NotYetSteady
            };
        }
        // The holder should not keep the lease. If it is healthy and has only lost its replica, the
        // lease is still renewed, so that not all such leases move at once. That lasts until
        // `end_misplaced` puts the group into `ending`.
        let can_wait = is_on_common
            && holder == HolderState::Up
            && roster.assignments.contains_key(&row.group());
        if can_wait && !self.ending.contains(&row.group()) {
            LeaseState::Misplaced
        } else {
            LeaseState::Ending
        }
    }

    /// Whether a lease must not be renewed, because it is denied or its holder [may not keep
    /// it](Self::is_holder_candidate).
    pub(crate) fn must_end(&self, row: &Row, roster: &Roster) -> bool {
        !row.is_prolongable() || !self.is_holder_candidate(row, roster)
    }

    /// Whether each lease in the set `ending` still has a reason to end. Debug builds assert this,
    /// to catch code that changes the roster and forgets to check the leases again.
    pub(crate) fn is_ending_current(&self, roster: &Roster) -> bool {
        self.ending.iter().all(|group| {
            self.batch()
                .get(group)
                .is_some_and(|row| self.must_end(row, roster))
        })
    }

    pub(crate) fn holder(&self, row: &Row) -> NodeId {
        self.batch().holder_id(row)
    }

    /// Whether the holder of a lease may keep it. Normally the holder must be up, must not have
    /// restarted since the grant, must have a voting replica of the group, and must not be stalled
    /// (up, but not serving). The last two conditions are waived while no other node could take the
    /// lease.
    pub(crate) fn is_holder_candidate(&self, row: &Row, roster: &Roster) -> bool {
        self.is_candidate_in_state(row, self.holder_state(row.holder(), roster), roster)
    }

    fn is_candidate_in_state(&self, row: &Row, holder: HolderState, roster: &Roster) -> bool {
        let (_, name) = self.batch().dictionary().node(row.holder());
        let is_kept = |assignment| {
            if is_candidate(name, assignment, &roster.topology) {
                // A stalled holder (up, but not serving) loses its lease only if another replica
                // would serve it. If all replicas have the same fault, moving the lease gains
                // nothing. See the test `no_lease_moves_if_all_services_are_down`.
                holder == HolderState::Up || !roster.has_serving_candidate(assignment)
            } else {
                // The holder has lost its replica. If all new replicas are down or stalled, it
                // keeps the lease, because the group would otherwise be unserved. See the test
                // `misplaced_leases_stay_until_a_replica_can_take_them`.
                self.waits_for_successors
                    && holder == HolderState::Up
                    && row.is_accepted()
                    && !roster.has_unstalled_candidate(assignment)
            }
        };
        holder != HolderState::Gone && roster.assignments.get(&row.group()).is_some_and(is_kept)
    }

    /// The state of each holder in the stored batch, at the index that [`Row::holder`] returns.
    /// This saves a look-up by name for each lease.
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
        // A node that has restarted has a new id, and never serves the leases of its old one.
        // Renewing those would leave their groups unserved for ever.
        if current != id {
            HolderState::Gone
        } else if roster.health.is_stalled(id) {
            HolderState::Stalled
        } else {
            HolderState::Up
        }
    }
}

/// Says whether a stored lease belongs into the sets `dirty`, `ending` or `misplaced` of a
/// [`LeaseTable`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LeaseState {
    /// The lease only needs to be renewed with all others.
    Steady,
    /// The holder is up but has lost its replica. Such leases move in waves, and each is renewed
    /// until it is its turn.
    Misplaced,
    /// The lease is still an offer, or has an expiration of its own instead of the common one of
    /// the batch.
    NotYetSteady,
    /// The lease is accepted, but is left to expire.
    Ending,
}

impl LeaseState {
    fn is_dirty(self) -> bool {
        matches!(self, Self::NotYetSteady | Self::Ending)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum HolderState {
    Up,
    /// The node is up but does not serve, because renewals don't reach it or its service is down.
    Stalled,
    /// The node is down, is stopping, has restarted, or is excluded because its clock is fast.
    Gone,
}

fn has_candidate(assignment: &Assignment, roster: &Roster) -> bool {
    candidates(assignment, &roster.topology).next().is_some()
}
