//! Finds the groups whose replicas have changed, without keeping the driver busy for long.
//!
//! When a node joins, leaves or is replaced, any group can get other replicas, and its lease may
//! then have to move. In a large cluster, computing the replicas of all groups in one step would
//! delay renewals. So the driver compares one *slice* of the groups (at most 25,000) in each step,
//! and handles other inputs in between.
//!
//! Until the scan reaches a group, the driver uses the group's earlier replicas, just as if it had
//! not read the new cluster record yet. Safety does not depend on the replicas, but a failover can,
//! so the next slice never waits for a tick.

use leasehold_format::model::ids::GroupId;
use leasehold_format::model::topology::{Assignment, Assignments};
use leasehold_metadata::catalog::Catalog;

/// The progress of a pass that compares the replicas of all groups with the cluster record. The
/// pass can begin at any group, and wraps around after the last one.
#[derive(Debug, Default)]
pub(crate) struct ReplicaScan {
    /// The group with which the next step begins. `None` stands for the first group of the
    /// cluster.
    next: Option<GroupId>,
    /// Number of groups that are still to be compared.
    left: usize,
}

impl ReplicaScan {
    pub(crate) fn is_running(&self) -> bool {
        self.left > 0
    }

    /// Starts a pass that compares the replicas of all groups in `known` with the cluster record.
    /// If a pass is running, the new one begins where that one has got to, so that frequent changes
    /// of the members can't keep the scan from reaching the last groups.
    pub(crate) fn start(&mut self, known: &Assignments) {
        if !self.is_running() {
            self.next = None;
        }
        self.left = known.len();
    }

    /// If a pass over all groups is running to find changed replicas, this lengthens it by
    /// `changed`, the number of groups in tables that were just created or dropped. A pass ends
    /// after a fixed number of groups, so new groups could otherwise make it end before it has seen
    /// all old ones. See the test `a_pass_is_complete_although_tables_are_created_or_dropped`.
    pub(crate) fn on_tables_changed(&mut self, changed: usize) {
        if self.is_running() {
            self.left += changed;
        }
    }

    /// Continues the search for groups whose replicas have changed. For the next groups, at most
    /// `wave_moves` of them, it compares the replicas in `known` with those that follow from the
    /// cluster record. It returns the groups that differ, each with its new replicas. `known` and
    /// `catalog` must have the same groups.
    pub(crate) fn next_slice(
        &mut self,
        known: &Assignments,
        catalog: &Catalog,
    ) -> Vec<(GroupId, Option<Assignment>)> {
        self.left = self.left.min(known.len());
        let count = self.left.min(catalog.record().limits.wave_moves);
        let rest = self.next.into_iter().flat_map(|next| known.iter_from(next));
        let mut groups = rest.chain(known.iter());
        let mut changes = Vec::new();
        for (group, old) in groups.by_ref().take(count) {
            let new = catalog.assignment(*group);
            if new != *old {
                changes.push((*group, Some(new)));
            }
        }
        self.next = groups.next().map(|(group, _)| *group);
        self.left -= count;
        changes
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::ids::{GroupKind, NodeName};
    use leasehold_metadata::catalog::members::MemberStates;
    use leasehold_metadata::catalog::record::ClusterRecord;

    use super::*;

    /// A cluster whose tables have 10 partitions each, with a replica on every node. A scan
    /// compares 8 groups in each step.
    fn catalog(nodes: u32, tables: i32) -> Catalog {
        let names: Vec<NodeName> = (1..=nodes)
            .map(|number| format!("node{number}").into())
            .collect();
        let mut record = ClusterRecord {
            replicas: nodes,
            members: MemberStates::new(&names),
            ..ClusterRecord::default()
        };
        record.tables.set(
            &(1..=tables)
                .map(|id| ((GroupKind::Table, id), 10))
                .collect(),
        );
        record.limits.wave_moves = 8;
        record
            .settings
            .chosen
            .insert("model".to_owned(), "leasehold".into());
        Catalog::new(record)
    }

    /// Puts the new replicas that a scan has returned into `known`, as the driver would. Returns
    /// the number of changed groups.
    fn apply(changes: Vec<(GroupId, Option<Assignment>)>, known: &mut Assignments) -> usize {
        let count = changes.len();
        for (group, change) in changes {
            match change {
                Some(assignment) => known.insert(group, assignment),
                None => known.remove(&group),
            };
        }
        count
    }

    #[test]
    fn new_replicas_are_found_in_slices() {
        let mut known = catalog(1, 3).assignments();
        let new = catalog(2, 3);
        let mut scan = ReplicaScan::default();
        scan.start(&known);
        for expected in [8, 8, 8, 6] {
            assert!(scan.is_running());
            assert_eq!(apply(scan.next_slice(&known, &new), &mut known), expected);
        }
        assert!(!scan.is_running());
        assert_eq!(known, new.assignments());
    }

    #[test]
    fn a_change_before_each_slice_leaves_out_no_group() {
        let mut known = catalog(1, 3).assignments();
        let mut scan = ReplicaScan::default();
        for nodes in 2..=5 {
            scan.start(&known);
            apply(scan.next_slice(&known, &catalog(nodes, 3)), &mut known);
        }
        assert!(known.values().all(|assignment| assignment.stable.len() > 1));
    }

    #[test]
    fn a_pass_is_complete_although_tables_are_created_or_dropped() {
        for tables in 0..6 {
            let mut known = catalog(1, 3).assignments();
            let mut scan = ReplicaScan::default();
            for nodes in [2, 3] {
                scan.start(&known);
                apply(scan.next_slice(&known, &catalog(nodes, 3)), &mut known);
            }
            let new = catalog(3, tables);
            let changed = apply(new.table_changes_since(&catalog(3, 3)), &mut known);
            scan.on_tables_changed(changed);
            while scan.is_running() {
                apply(scan.next_slice(&known, &new), &mut known);
            }
            assert_eq!(known, new.assignments(), "{tables} tables");
        }
    }
}
