//! Tables and zones of the simulated cluster, the replicas of their groups, and the group leaders.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use crate::model::batch::LeaseBatch;
use crate::model::group_map::GroupMap;
use crate::model::ids::{GroupId, GroupKind, NodeName};
use crate::model::topology::{Assignment, Assignments, Replica};
use crate::model::workload::SplitMix64;
use crate::sim::cluster::queue::Micros;

/// Maximum number of distances between the nodes of a replica set.
const MAX_DISTANCES: usize = 8;

/// Minimum number of slots once the nodes have changed. Groups of one slot have the same replicas.
const MIN_SLOTS: usize = 16_384;

/// Tables and zones by kind and id, each with its number of partitions.
pub type Objects = BTreeMap<(GroupKind, i32), u32>;

/// The entries of [`Objects`], ascending. A list is much faster to read than the map.
pub type ObjectList = Arc<Vec<((GroupKind, i32), u32)>>;

/// The existing tables and zones. Each partition is a replication group.
#[derive(Clone, Debug)]
pub struct Catalog {
    seed: u64,
    objects: Objects,
    /// Made on first use after a change.
    object_list: OnceLock<ObjectList>,
    /// Sum of the partitions of all objects.
    group_count: u64,
    last_table: i32,
    /// All replica sets. Groups share them.
    sets: Vec<Arc<[Replica]>>,
    /// The set of each slot. A group draws its slot.
    slots: Vec<usize>,
    /// The nodes that have replicas.
    nodes: Vec<NodeName>,
    /// Number of replicas of a group, if there are enough nodes.
    replicas: usize,
    /// Groups whose replicas are not the drawn ones, or are moving.
    moved: GroupMap<AssignedSets>,
    /// Leaders of groups that are not led by their first replica.
    leaders: GroupMap<NodeName>,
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
        let (wanted, replicas) = (replicas, replicas.min(count));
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
            object_list: OnceLock::new(),
            group_count: 0,
            last_table: 0,
            slots: (0..sets.len()).collect(),
            nodes,
            replicas: wanted,
            sets,
            moved: GroupMap::new(),
            leaders: GroupMap::new(),
        }
    }

    /// Creates a table or zone. Returns its groups.
    pub fn create(&mut self, kind: GroupKind, object: i32, partitions: u32) -> Vec<GroupId> {
        self.object_list.take();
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
        // Most groups share their set with many others, so its address saves comparing names.
        let mut indexes = BTreeMap::new();
        indexes.extend(self.sets.iter().cloned().zip(0..));
        let mut by_address = BTreeMap::new();
        for (group, assignment) in assignments.iter() {
            let address = assignment.stable.as_ptr();
            let stable = *by_address.entry(address).or_insert_with(|| {
                *indexes.entry(assignment.stable.clone()).or_insert_with(|| {
                    self.sets.push(assignment.stable.clone());
                    self.sets.len() - 1
                })
            });
            self.place(*group, stable);
        }
        for row in leases.rows() {
            let (group, (_, holder)) = (row.group(), leases.dictionary().node(row.holder()));
            let own = self.assigned_sets(group).stable;
            let alternatives = if assignments.contains_key(&group) {
                0
            } else {
                self.slots.len()
            };
            let others = (1..alternatives).map(|step| (own + step) % alternatives);
            let has_holder = |set: &usize| {
                let mut replicas = self.sets.get(*set).into_iter().flat_map(|set| set.iter());
                replicas.any(|replica| replica.name == *holder)
            };
            if let Some(stable) = [own].into_iter().chain(others).find(has_holder) {
                self.place(group, stable);
                if self.sets[stable]
                    .first()
                    .is_some_and(|it| it.name != *holder)
                {
                    self.set_leader(group, holder.clone());
                }
            }
        }
    }

    fn place(&mut self, group: GroupId, stable: usize) {
        if self.assigned_sets(group).stable != stable {
            let pending = None;
            self.moved.insert(group, AssignedSets { stable, pending });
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
        self.object_list.take();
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

    /// The same as a list.
    pub fn object_list(&self) -> &ObjectList {
        let entries = self.objects.iter().map(|(object, count)| (*object, *count));
        self.object_list.get_or_init(|| Arc::new(entries.collect()))
    }

    /// Id of the last table that was created; 0 if there was none.
    pub const fn last_table(&self) -> i32 {
        self.last_table
    }

    /// Number of tables.
    pub fn table_count(&self) -> usize {
        self.objects.len() - self.objects.range((GroupKind::Zone, i32::MIN)..).count()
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

    /// Whether a node has a replica of a group, or is getting one.
    pub(crate) fn has_replica_on(&self, group: GroupId, name: &NodeName) -> bool {
        let AssignedSets { stable, pending } = self.assigned_sets(group);
        let sets = [Some(stable), pending]
            .into_iter()
            .filter_map(|set| self.sets.get(set?));
        sets.flat_map(|set| set.iter())
            .any(|replica| replica.name == *name)
    }

    /// Starts to move the replicas of a group to the next set.
    pub fn start_move(&mut self, group: GroupId) {
        let mut assigned = self.assigned_sets(group);
        assigned.pending = self
            .slots
            .get((assigned.stable + 1) % self.slots.len().max(1))
            .copied();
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
        self.moved
            .get(&group)
            .copied()
            .unwrap_or_else(|| AssignedSets {
                stable: self.slots.get(self.slot(group)).copied().unwrap_or(0),
                pending: None,
            })
    }

    fn slot(&self, group: GroupId) -> usize {
        SplitMix64::new(self.seed ^ group.packed()).below(self.slots.len() as u64) as usize
    }

    /// The nodes that have replicas.
    pub fn nodes(&self) -> &[NodeName] {
        &self.nodes
    }

    /// Places the replicas on other nodes. Returns the groups whose replicas change.
    ///
    /// Only the replicas of removed nodes move, and as many as the new nodes get. Each slot ranks the nodes by a hash
    /// (rendezvous hashing: Thaler and Ravishankar, 1998). So if a catalog begins without nodes, its placement depends only on
    /// the present ones, not on the order in which they came and went.
    pub fn set_nodes(&mut self, nodes: Vec<NodeName>) -> Vec<GroupId> {
        if nodes == self.nodes {
            return Vec::new();
        }
        let before = self.assignments();
        // A group stays in the set that it has drawn.
        let copies = MIN_SLOTS.div_ceil(self.slots.len().max(1));
        let slots = self
            .slots
            .iter()
            .flat_map(|set| std::iter::repeat_n(*set, copies));
        self.slots = slots.collect();
        self.slots
            .resize(self.slots.len().max(MIN_SLOTS), usize::MAX);

        let old_sets = std::mem::take(&mut self.sets);
        let mut placement = Placement::new(&self.nodes, &nodes, self.replicas, &old_sets);
        let mut moved = std::mem::take(&mut self.moved);
        moved.retain(|group, assigned| {
            let slot = self.slot(*group);
            assigned.stable = placement.place(slot, assigned.stable);
            assigned.pending = assigned.pending.map(|set| placement.place(slot, set));
            true
        });
        for (slot, set) in self.slots.iter_mut().enumerate() {
            *set = placement.place(slot, *set);
        }
        (self.sets, self.moved) = (placement.sets, moved);
        self.nodes = nodes;
        let mut leaders = std::mem::take(&mut self.leaders);
        leaders.retain(|group, leader| self.has_replica_on(*group, leader));
        self.leaders = leaders;
        let changed = before
            .iter()
            .filter(|(group, old)| self.assignment(**group) != **old);
        changed.map(|(group, _)| *group).collect()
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
        let replicas = self.sets.get(self.assigned_sets(group).stable)?;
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
                let next = up.nth(drawn as usize)?.clone();
                self.set_leader(group, next.clone());
                Some(next)
            }
        }
    }

    /// Makes a node the leader of a group's consensus.
    pub(crate) fn set_leader(&mut self, group: GroupId, name: NodeName) {
        self.leaders.insert(group, name);
    }
}

/// Fits replica sets to other nodes.
struct Placement<'a> {
    /// The nodes, each with the hash of its name and whether it is new.
    nodes: Vec<(&'a NodeName, u64, bool)>,
    replicas: usize,
    /// For each old set, the indexes of the nodes that are left.
    old_sets: Vec<Vec<usize>>,
    /// The new sets, and their indexes by the indexes of their nodes.
    sets: Vec<Arc<[Replica]>>,
    indexes: BTreeMap<Vec<usize>, usize>,
}

impl<'a> Placement<'a> {
    fn new(
        old: &[NodeName],
        new: &'a [NodeName],
        replicas: usize,
        old_sets: &[Arc<[Replica]>],
    ) -> Self {
        let indexes: BTreeMap<_, _> = new.iter().zip(0..).collect();
        let left = |set: &Arc<[Replica]>| {
            let voters = set.iter().filter(|replica| replica.is_voter);
            voters
                .filter_map(|it| indexes.get(&it.name).copied())
                .collect()
        };
        Self {
            nodes: new
                .iter()
                .map(|name| (name, SplitMix64::hash(0, name), !old.contains(name)))
                .collect(),
            replicas,
            old_sets: old_sets.iter().map(left).collect(),
            sets: Vec::new(),
            indexes: BTreeMap::new(),
        }
    }

    /// The set that replaces an old one in a slot.
    fn place(&mut self, slot: usize, old_set: usize) -> usize {
        let rank = |node: &usize| SplitMix64::new(self.nodes[*node].1 ^ slot as u64).next();
        let mut set = self.old_sets.get(old_set).cloned().unwrap_or_default();
        let size = self.replicas.max(set.len()).min(self.nodes.len());
        let mut best: Vec<_> = (0..self.nodes.len())
            .map(|node| (rank(&node), node))
            .collect();
        if size < best.len() {
            best.select_nth_unstable(size);
            best.truncate(size);
        }
        best.sort_unstable();
        for (_, node) in best.iter().filter(|(_, node)| self.nodes[*node].2) {
            if set.len() == size
                && let Some(worst) = set.iter().copied().max_by_key(rank)
            {
                set.retain(|node| *node != worst);
            }
            set.push(*node);
        }
        for (_, node) in best {
            if set.len() < size && !set.contains(&node) {
                set.push(node);
            }
        }
        *self.indexes.entry(set).or_insert_with_key(|set| {
            let names = set.iter().map(|node| self.nodes[*node].0.clone());
            self.sets.push(Assignment::stable(names).stable);
            self.sets.len() - 1
        })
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

    /// The replicas that are on another node than before.
    fn moved_replicas(before: &Catalog, after: &Catalog) -> usize {
        let moved = |group| {
            let (old, new) = (before.assignment(group), after.assignment(group));
            (new.stable.iter())
                .filter(|it| !old.has_replica_on(&it.name))
                .count()
        };
        before.groups().map(moved).sum()
    }

    #[test]
    fn only_the_replicas_of_an_added_or_removed_node_move() {
        let nodes = |count| {
            (1..=count)
                .map(|n| format!("n{n}").into())
                .collect::<Vec<NodeName>>()
        };
        let replicas_on = |catalog: &Catalog, name: &str| {
            let groups = catalog.groups();
            groups
                .filter(|it| catalog.assignment(*it).has_replica_on(&name.into()))
                .count()
        };
        let mut five = Catalog::new(7, nodes(5), 3);
        five.create(GroupKind::Table, 1, 6_000);
        let mut six = five.clone();
        assert_eq!(six.set_nodes(nodes(6)).len(), replicas_on(&six, "n6"));
        assert_eq!(moved_replicas(&five, &six), replicas_on(&six, "n6"));
        assert!(replicas_on(&six, "n6").abs_diff(3_000) < 150);
        let mut four = five.clone();
        four.set_nodes(nodes(4));
        assert_eq!(moved_replicas(&five, &four), replicas_on(&five, "n5"));
        assert!(four.assignments().values().all(|it| it.stable.len() == 3));

        let from_nothing = |steps: &[usize]| {
            let mut catalog = Catalog::new(7, Vec::new(), 3);
            catalog.create(GroupKind::Table, 1, 500);
            steps
                .iter()
                .for_each(|count| drop(catalog.set_nodes(nodes(*count))));
            catalog
        };
        assert_eq!(
            moved_replicas(&from_nothing(&[5]), &from_nothing(&[1, 2, 7, 5])),
            0
        );
    }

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
