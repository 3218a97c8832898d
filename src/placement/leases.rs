//! The driver's copy of the stored leases, and the groups that need a decision at the next tick.
//!
//! A lease is **steady** if the only thing left to do is to prolong it together with the others: it
//! is accepted, prolongable and on the common expiration, and its holder is up and still a
//! candidate. All others are **dirty**: the driver decides about each of them at every tick. So the
//! cost of a tick depends on the number of dirty leases only.

use crate::codec::delta::DeltaLog;
use crate::codec::{Format, naive_size};
use crate::injected_bugs::{Bug, bug_enabled};
use crate::metastorage::store::Revision;
use crate::model::batch::LeaseBatch;
use crate::model::group_map::GroupSet;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, NodeId, NodeName};
use crate::model::row::Row;
use crate::model::topology::Assignment;
use crate::placement::negotiation::{ClusterView, candidates, is_candidate};

/// The stored leases, and the groups to decide about.
#[derive(Debug, Default)]
pub(crate) struct LeaseTable {
    /// The stored leases, and the position of the next delta.
    pub delta_log: DeltaLog,
    /// Revision of the stored batch; 0 if there is none.
    pub revision: Revision,
    /// Format of the stored snapshot, or the one in whose place it was chosen. `None` if there is no snapshot.
    pub snapshot_format: Option<Format>,
    /// Number of leases changed by the deltas since the last snapshot.
    pub changed_since_snapshot: usize,
    /// Size of the leases in the naive format, bytes. Updated with each change.
    pub naive_bytes: u64,
    /// Groups with a lease that is not steady.
    pub dirty: GroupSet,
    /// Assigned groups without a lease that have a candidate.
    pub ungranted: GroupSet,
    /// Assigned groups without a lease and without a candidate. They need no decision until that changes.
    pub without_candidate: GroupSet,
    /// Assigned groups whose lease was removed. Their next lease is not that of a new table.
    pub removed: GroupSet,
}

impl LeaseTable {
    pub fn batch(&self) -> &LeaseBatch {
        self.delta_log.batch()
    }

    /// Replaces everything by the leases read from the store.
    pub fn load_stored(&mut self, delta_log: DeltaLog, view: &ClusterView) {
        self.delta_log = delta_log;
        self.changed_since_snapshot = 0;
        self.naive_bytes = naive_size(self.batch()) as u64;
        self.recheck_all(view);
    }

    /// Takes over a batch that this driver has stored. `changed` are the groups whose lease it has
    /// changed, `common` is the common expiration that it was written with. Encoding can choose
    /// another common expiration; then all leases are checked again.
    pub fn apply_write(
        &mut self,
        delta_log: DeltaLog,
        naive_bytes: u64,
        changed: &[GroupId],
        common: HybridTimestamp,
        view: &ClusterView,
    ) {
        if delta_log.delta_index() == 0 {
            self.changed_since_snapshot = 0;
        } else {
            self.changed_since_snapshot += changed.len();
        }
        self.delta_log = delta_log;
        self.naive_bytes = naive_bytes;
        for group in changed {
            let is_removed =
                self.batch().get(*group).is_none() && view.assignments.contains_key(group);
            self.removed.set(*group, is_removed);
        }
        if self.batch().common_expiration() == common {
            self.recheck(changed, view);
        } else {
            self.recheck_all(view);
        }
    }

    /// Assigns all groups to their sets, after a change of the topology or of all leases.
    pub fn recheck_all(&mut self, view: &ClusterView) {
        let batch = self.batch();
        let dirty = batch.rows().iter().filter(|row| !self.is_steady(row, view));
        let dirty = dirty.map(Row::group).collect();
        let assigned = view.assignments.iter();
        let without_lease = assigned.filter(|(group, _)| batch.get(**group).is_none());
        let (mut ungranted, mut without_candidate) = <(GroupSet, GroupSet)>::default();
        for (group, assignment) in without_lease {
            match has_candidate(assignment, view) {
                true => ungranted.insert(*group),
                false => without_candidate.insert(*group),
            }
        }
        (self.ungranted, self.without_candidate) = (ungranted, without_candidate);
        self.dirty = dirty;
    }

    /// The same for some groups, after a change of their leases or assignments.
    pub fn recheck(&mut self, groups: &[GroupId], view: &ClusterView) {
        for group in groups {
            let row = self.batch().get(*group);
            let is_dirty = row.is_some_and(|row| !self.is_steady(row, view));
            let assignment = view.assignments.get(group).filter(|_| row.is_none());
            if assignment.is_none() {
                self.removed.set(*group, false);
            }
            let has_candidate = assignment.map(|assignment| has_candidate(assignment, view));
            self.dirty.set(*group, is_dirty);
            self.ungranted.set(*group, has_candidate == Some(true));
            self.without_candidate
                .set(*group, has_candidate == Some(false));
        }
    }

    /// Makes all leases dirty.
    pub fn mark_all_dirty(&mut self) {
        self.dirty = self.batch().rows().iter().map(Row::group).collect();
    }

    /// Number of steady leases.
    pub fn steady_count(&self) -> usize {
        self.batch().len() - self.dirty.len()
    }

    /// Whether each assigned group has a steady lease.
    pub fn are_all_steady(&self) -> bool {
        let others = [&self.dirty, &self.ungranted, &self.without_candidate];
        others.into_iter().all(GroupSet::is_empty)
    }

    fn is_steady(&self, row: &Row, view: &ClusterView) -> bool {
        row.is_accepted()
            && row.is_prolongable()
            && row.own_expiration().is_none()
            && self.is_holder_candidate(row, view)
    }

    /// Whether a lease is not prolonged any more, however early the next batch is written.
    pub fn is_ending(&self, row: &Row, view: &ClusterView) -> bool {
        !row.is_prolongable() || !self.is_holder_candidate(row, view)
    }

    /// Id of a lease's holder.
    pub fn holder(&self, row: &Row) -> NodeId {
        self.batch().holder_id(row)
    }

    /// Whether the holder is up, has not restarted since, and is still a candidate. A stalled node is one only if no
    /// other candidate could serve.
    pub fn is_holder_candidate(&self, row: &Row, view: &ClusterView) -> bool {
        let (topology, health) = (&view.topology, &view.health);
        let (id, name) = self.batch().dictionary().node(row.holder());
        let current_id = topology.id_of(name);
        let is_up = current_id == Some(id)
            || (current_id.is_some() && bug_enabled(Bug::ProlongForRestartedNode));
        let can_serve =
            |name: &NodeName| topology.id_of(name).is_some_and(|id| health.can_serve(id));
        let is_replaceable =
            |assignment| health.is_stalled(id) && candidates(assignment, topology).any(can_serve);
        is_up
            && view
                .assignments
                .get(&row.group())
                .is_some_and(|assignment| {
                    is_candidate(name, assignment, topology) && !is_replaceable(assignment)
                })
    }
}

fn has_candidate(assignment: &Assignment, view: &ClusterView) -> bool {
    candidates(assignment, &view.topology).next().is_some()
}
