//! Tables and zones of the simulated cluster, the replicas of their groups, and the group leaders.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::cluster::queue::Micros;
use crate::model::batch::LeaseBatch;
use crate::model::ids::{GroupId, GroupKind, NodeName};
use crate::model::topology::{Assignment, Assignments, Replica};
use crate::model::workload::SplitMix64;

/// Maximum number of distances between the nodes of a replica set.
const MAX_DISTANCES: usize = 8;

/// Tables and zones by kind and id, each with its number of partitions.
pub type Objects = BTreeMap<(GroupKind, i32), u32>;

/// The existing tables and zones. Each partition is a replication group.
#[derive(Debug)]
pub struct Catalog {
    seed: u64,
    objects: Objects,
    /// Sum of the partitions of all objects.
    group_count: u64,
    last_table: i32,
    /// All replica sets. Groups share them.
    sets: Vec<Arc<[Replica]>>,
    /// Number of sets, from the first, among which new groups draw theirs.
    drawn_sets: usize,
    /// Groups whose replicas are not the drawn ones, or are moving.
    moved: BTreeMap<GroupId, AssignedSets>,
    /// Leaders of groups that are not led by their first replica.
    leaders: BTreeMap<GroupId, NodeName>,
}

/// Indexes of a group's replica sets.
#[derive(Clone, Copy, Debug)]
struct AssignedSets {
    stable: usize,
    pending: Option<usize>,
}

impl Catalog {
    /// An empty catalog. Each group gets `replicas` nodes: neighbours in the list or, if there are enough nodes,
    /// nodes at a fixed distance. Sets with the same first node therefore differ in the others.
    pub fn new(seed: u64, nodes: Vec<NodeName>, replicas: usize) -> Self {
        let count = nodes.len();
        let replicas = replicas.min(count);
        // At these distances, all nodes of a set are different.
        let distances = (1..count.max(2))
            .filter(|distance| (1..replicas).all(|step| step * distance % count != 0));
        // With fewer nodes, neighbours are already all possible sets.
        let max_distances = if count > replicas + 1 {
            MAX_DISTANCES
        } else {
            1
        };
        let set = |(distance, first)| -> Arc<[Replica]> {
            let names = nodes.iter().cycle().skip(first).step_by(distance);
            let replica = |name: &NodeName| Replica {
                name: name.clone(),
                is_voter: true,
            };
            names.take(replicas).map(replica).collect()
        };
        let sets: Vec<_> = (distances.take(max_distances))
            .flat_map(|distance| (0..count).map(move |first| (distance, first)))
            .map(set)
            .collect();
        Self {
            seed,
            objects: BTreeMap::new(),
            group_count: 0,
            last_table: 0,
            drawn_sets: sets.len(),
            sets,
            moved: BTreeMap::new(),
            leaders: BTreeMap::new(),
        }
    }

    /// Creates a table or zone. Returns its groups.
    pub fn create(&mut self, kind: GroupKind, object: i32, partitions: u32) -> Vec<GroupId> {
        let replaced = self.objects.insert((kind, object), partitions).unwrap_or(0);
        self.group_count = self.group_count + u64::from(partitions) - u64::from(replaced);
        if kind == GroupKind::Table {
            self.reserve_table_ids(object);
        }
        groups(kind, object, partitions).collect()
    }

    /// Creates tables and zones.
    pub fn create_all(&mut self, objects: &Objects) {
        for (&(kind, object), &partitions) in objects {
            self.create(kind, object, partitions);
        }
    }

    /// Places the groups as in an existing cluster. A group without an assignment gets replicas that include its
    /// leaseholder. Each leaseholder leads its group.
    pub fn restore_placement(&mut self, assignments: &Assignments, leases: &LeaseBatch) {
        let mut indexes = BTreeMap::new();
        for (group, assignment) in assignments {
            let stable = *indexes.entry(&assignment.stable).or_insert_with(|| {
                self.sets.push(assignment.stable.clone());
                self.sets.len() - 1
            });
            self.moved.insert(
                *group,
                AssignedSets {
                    stable,
                    pending: None,
                },
            );
        }
        for row in leases.rows() {
            let (group, (_, holder)) = (row.group(), leases.dictionary().node(row.holder()));
            let own = self.assigned_sets(group).stable;
            let alternatives = if assignments.contains_key(&group) {
                0
            } else {
                self.drawn_sets
            };
            let others = (1..alternatives).map(|step| (own + step) % alternatives);
            let has_holder = |set: &usize| {
                let mut replicas = self.sets.get(*set).into_iter().flat_map(|set| set.iter());
                replicas.any(|replica| replica.name == *holder)
            };
            if let Some(stable) = [own].into_iter().chain(others).find(has_holder) {
                self.moved.insert(
                    group,
                    AssignedSets {
                        stable,
                        pending: None,
                    },
                );
                self.set_leader(group, holder.clone());
            }
        }
    }

    /// Creates a table with the next free id. Returns its groups.
    pub fn create_next(&mut self, partitions: u32) -> Vec<GroupId> {
        let next = self.last_table.saturating_add(1);
        self.create(GroupKind::Table, next, partitions)
    }

    /// Marks table ids up to this one as used.
    pub fn reserve_table_ids(&mut self, id: i32) {
        self.last_table = self.last_table.max(id);
    }

    /// Drops a table or zone. Returns its groups, or none if it does not exist.
    pub fn drop(&mut self, kind: GroupKind, object: i32) -> Vec<GroupId> {
        let partitions = self.objects.remove(&(kind, object)).unwrap_or(0);
        self.group_count -= u64::from(partitions);
        let dropped: Vec<_> = groups(kind, object, partitions).collect();
        for group in &dropped {
            self.moved.remove(group);
            self.leaders.remove(group);
        }
        dropped
    }

    /// Drops the table with the lowest id. Returns its groups.
    pub fn drop_oldest(&mut self) -> Vec<GroupId> {
        let tables = (GroupKind::Table, i32::MIN)..(GroupKind::Zone, i32::MIN);
        match self.objects.range(tables).next() {
            Some((&(kind, object), _)) => self.drop(kind, object),
            None => Vec::new(),
        }
    }

    /// All tables and zones.
    pub const fn objects(&self) -> &Objects {
        &self.objects
    }

    /// Id of the last table that was created; 0 if there was none.
    pub const fn last_table(&self) -> i32 {
        self.last_table
    }

    /// Number of tables.
    pub fn table_count(&self) -> usize {
        let is_table = |(kind, _): &&(GroupKind, i32)| *kind == GroupKind::Table;
        self.objects.keys().filter(is_table).count()
    }

    /// Whether a group exists.
    pub fn contains(&self, group: GroupId) -> bool {
        let partitions = self.objects.get(&(group.kind(), group.object()));
        partitions.is_some_and(|partitions| group.partition() < *partitions)
    }

    /// All groups, ascending.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        (self.objects.iter())
            .flat_map(|(&(kind, object), &partitions)| groups(kind, object, partitions))
    }

    /// Number of groups.
    pub fn group_count(&self) -> u64 {
        self.group_count
    }

    /// The replicas of all groups.
    pub fn assignments(&self) -> Assignments {
        let assign = |group| (group, self.assignment(group));
        self.groups().map(assign).collect()
    }

    /// The replicas of a group. They depend on the seed and the nodes only, until they move.
    pub fn assignment(&self, group: GroupId) -> Assignment {
        let assigned = self.assigned_sets(group);
        let set = |index: usize| self.sets.get(index).cloned().unwrap_or_default();
        Assignment {
            stable: set(assigned.stable),
            pending: assigned.pending.map(set).unwrap_or_default(),
        }
    }

    /// Starts to move the replicas of a group to the next set.
    pub fn start_move(&mut self, group: GroupId) {
        let mut assigned = self.assigned_sets(group);
        assigned.pending = Some((assigned.stable + 1) % self.drawn_sets.max(1));
        self.moved.insert(group, assigned);
    }

    /// Completes the move of a group's replicas.
    pub fn finish_move(&mut self, group: GroupId) {
        if let Some(assigned) = self.moved.get_mut(&group) {
            assigned.stable = assigned.pending.take().unwrap_or(assigned.stable);
        }
    }

    /// The groups whose replicas are moving.
    pub fn moving_groups(&self) -> Vec<GroupId> {
        let moving = (self.moved.iter()).filter(|(_, assigned)| assigned.pending.is_some());
        moving.map(|(group, _)| *group).collect()
    }

    fn assigned_sets(&self, group: GroupId) -> AssignedSets {
        self.moved.get(&group).copied().unwrap_or_else(|| {
            let drawn = SplitMix64::new(self.seed ^ group.packed()).below(self.drawn_sets as u64);
            AssignedSets {
                stable: drawn as usize,
                pending: None,
            }
        })
    }

    /// The leader of a group's consensus; `None` during an election and if all replicas are away.
    ///
    /// This stands in for the elections of the groups. A leader stays until it is away or another node takes the
    /// leadership. `election` is the time that an election takes. `away_since` returns since when a node is
    /// down or about to stop; `None` if it is up. The first replica that is up wins, or a random one if
    /// `elects_any`.
    pub(crate) fn leader(
        &mut self,
        group: GroupId,
        now: Micros,
        election: Micros,
        elects_any: bool,
        away_since: impl Fn(&str) -> Option<Micros>,
    ) -> Option<NodeName> {
        let replicas = self.assignment(group).stable;
        let first = &replicas.first()?.name;
        let leader = self.leaders.get(&group).unwrap_or(first);
        match away_since(leader) {
            None => Some(leader.clone()),
            Some(since) if now < since.saturating_add(election) => None,
            Some(since) => {
                let names = replicas.iter().map(|replica| &replica.name);
                let mut up = names.filter(|name| away_since(name).is_none());
                let choices = if elects_any {
                    up.clone().count().max(1)
                } else {
                    1
                };
                let drawn =
                    SplitMix64::new(self.seed ^ group.packed() ^ since).below(choices as u64);
                let next = up.nth(drawn as usize)?;
                self.set_leader(group, next.clone());
                Some(next.clone())
            }
        }
    }

    /// Makes a node the leader of a group's consensus.
    pub(crate) fn set_leader(&mut self, group: GroupId, name: NodeName) {
        self.leaders.insert(group, name);
    }
}

fn groups(kind: GroupKind, object: i32, partitions: u32) -> impl Iterator<Item = GroupId> {
    let first = GroupId::first_of(kind, object);
    (0..partitions).map(move |partition| first.with_partition(partition))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn replica_sets_have_distinct_nodes_and_vary_by_first_node() {
        for count in 1..12 {
            let nodes: Vec<NodeName> = (0..count).map(|n| format!("n{n}").into()).collect();
            for replicas in 1..=count {
                let catalog = Catalog::new(1, nodes.clone(), replicas);
                for set in &catalog.sets {
                    let names: BTreeSet<_> = set.iter().map(|replica| &replica.name).collect();
                    assert_eq!(names.len(), replicas);
                }
                let with_first = catalog.sets.iter().filter(|set| set[0].name == nodes[0]);
                let min_sets = if count > replicas + 1 && replicas > 1 {
                    2
                } else {
                    1
                };
                assert!(with_first.count() >= min_sets, "{replicas} of {count}");
            }
        }
    }

    #[test]
    fn creates_drops_and_moves_groups() {
        let nodes: Vec<NodeName> = ["a", "b", "c", "d"].map(Into::into).to_vec();
        let mut catalog = Catalog::new(7, nodes, 3);
        catalog.create(GroupKind::Zone, 1, 2);
        catalog.create(GroupKind::Table, 1, 3);
        let created = catalog.create_next(4);
        assert_eq!(created[0].to_string(), "table/2/0");
        assert_eq!(catalog.group_count(), 9);
        assert_eq!(catalog.drop_oldest()[0].object(), 1);
        assert!(!catalog.contains("table/1/0".parse().unwrap()));
        assert!(catalog.contains("zone/1/1".parse().unwrap()));
        let before = catalog.assignment(created[0]);
        assert_eq!(before.stable.len(), 3);
        catalog.start_move(created[0]);
        let moving = catalog.assignment(created[0]);
        assert_eq!(moving.stable, before.stable);
        assert_ne!(moving.pending, before.stable);
        catalog.finish_move(created[0]);
        let after = catalog.assignment(created[0]);
        assert_eq!(after.stable, moving.pending);
        assert!(after.pending.is_empty());
    }

    #[test]
    fn next_replica_leads_after_an_election() {
        let mut catalog = Catalog::new(7, vec!["a".into(), "b".into()], 2);
        let group = catalog.create(GroupKind::Table, 1, 1)[0];
        let replicas = catalog.assignment(group).stable;
        let (first, second) = (&replicas[0].name, &replicas[1].name);
        let mut leader = |now, away: &str| {
            let away_since = |name: &str| (name == away).then_some(100);
            catalog.leader(group, now, 50, false, away_since)
        };
        assert_eq!(leader(0, "").as_ref(), Some(first));
        assert_eq!(leader(149, first), None);
        assert_eq!(leader(150, first).as_ref(), Some(second));
        assert_eq!(leader(200, "").as_ref(), Some(second));
    }
}
