//! [`ReplicaScan`]: finds the groups whose replicas have changed, in slices.
//!
//! When a node joins, leaves or is replaced, any group can get other replicas. In a large cluster,
//! comparing all groups in one step would delay renewals, so the driver compares one slice in each
//! step, and handles other inputs in between. Until a group's turn it uses the earlier replicas,
//! just as if it had not read the new record yet. Safety does not depend on the replicas, but a
//! failover can, so the next slice never waits for a tick.

use leasehold_format::model::ids::GroupId;
use leasehold_format::model::topology::{Assignment, Assignments};
use leasehold_metadata::catalog::Catalog;

/// A pass over all groups. After the last group it continues with the first.
#[derive(Debug, Default)]
pub(crate) struct ReplicaScan {
    /// The first group of the next slice. `None` starts at the first group of the cluster.
    next: Option<GroupId>,
    /// Number of groups that are still to be compared.
    left: usize,
}

impl ReplicaScan {
    pub(crate) fn is_running(&self) -> bool {
        self.left > 0
    }

    /// Starts a pass over the `known` groups. A running scan keeps its position, so that frequent
    /// changes can't keep it from reaching the last groups.
    pub(crate) fn start(&mut self, known: &Assignments) {
        if !self.is_running() {
            self.next = None;
        }
        self.left = known.len();
    }

    /// Lengthens a running pass after a change of the tables, because it may have to pass up to
    /// `changed` new groups.
    pub(crate) fn on_tables_changed(&mut self, changed: usize) {
        if self.is_running() {
            self.left += changed;
        }
    }

    /// Compares the next slice of the `known` replicas with the catalog, which must have the same
    /// groups. A slice has as many groups as a wave has moves. Returns the changes for
    /// [`Input::Assignments`](crate::messages::Input::Assignments).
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

    /// Tables of 10 partitions with a replica on each node. A slice has 8 groups.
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

    /// Returns the number of changes.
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
