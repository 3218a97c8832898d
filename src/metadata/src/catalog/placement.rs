//! [`Placement`]: the replicas of each group, as a function of the seed, the nodes and their
//! availability zones.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use leasehold_format::model::ids::{AvailabilityZone, GroupId, NodeName};
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::topology::{AssignedReplica, Assignment};

/// Each group is hashed to one of this many slots. The groups of one slot have the same replicas,
/// so these are computed only once.
const SLOTS: u64 = 16_384;

/// Number of slots that are allocated together. Allocating all at once would be wasteful, because a
/// small cluster uses few of them, and each new version of its cluster record creates a new
/// `Placement`.
const SLOTS_PER_PAGE: usize = 64;

/// The replicas of consecutive slots. Each is computed on first use.
type SlotPage = [OnceLock<Arc<[AssignedReplica]>>; SLOTS_PER_PAGE];

/// Rendezvous hashing (Thaler and Ravishankar, 1998): each slot ranks the nodes by a hash, and
/// takes the first ones. So the result does not depend on the order in which nodes came and went,
/// and only the replicas of a removed or added node move.
///
/// With availability zones, the second node of a zone ranks after the first ones of all zones, and
/// so on. A node without a zone is a zone of its own.
#[derive(Debug)]
pub(super) struct Placement {
    seed: u64,
    pub nodes: Vec<NodeName>,
    replicas: usize,
    /// The hash of each node's name, in the order of `nodes`.
    hashes: Vec<u64>,
    /// For each node, the index of the first node in its availability zone.
    zones: Vec<usize>,
    /// Each page is allocated on first use.
    pages: Vec<OnceLock<Box<SlotPage>>>,
    /// Each distinct set of replicas, by the indexes of its nodes, so that slots with the same
    /// nodes share the memory.
    sets: Mutex<BTreeMap<Vec<usize>, Arc<[AssignedReplica]>>>,
}

impl PartialEq for Placement {
    fn eq(&self, other: &Self) -> bool {
        self.seed == other.seed
            && self.nodes == other.nodes
            && self.zones == other.zones
            && self.replicas == other.replicas
    }
}

impl Placement {
    /// `nodes` must ascend. `zones` has the availability zone of each.
    pub(crate) fn new(
        seed: u64,
        nodes: Vec<NodeName>,
        zones: &[Option<&AvailabilityZone>],
        replicas: u32,
    ) -> Self {
        let mut first_nodes = BTreeMap::new();
        let zones = zones.iter().enumerate().map(|(index, zone)| {
            zone.map_or(index, |zone| *first_nodes.entry(zone).or_insert(index))
        });
        Self {
            zones: zones.collect(),
            seed,
            replicas: nodes.len().min(replicas as usize),
            hashes: nodes.iter().map(|name| SplitMix64::hash(0, name)).collect(),
            nodes,
            pages: vec![OnceLock::new(); SLOTS as usize / SLOTS_PER_PAGE],
            sets: Mutex::default(),
        }
    }

    pub(crate) fn replicas(&self, group: GroupId) -> &Arc<[AssignedReplica]> {
        let slot = SplitMix64::new(self.seed ^ group.packed()).below(SLOTS);
        let page = self.pages[slot as usize / SLOTS_PER_PAGE]
            .get_or_init(|| Box::new([const { OnceLock::new() }; SLOTS_PER_PAGE]));
        page[slot as usize % SLOTS_PER_PAGE].get_or_init(|| {
            let mut sets = self.sets.lock().unwrap_or_else(PoisonError::into_inner);
            let set = sets.entry(self.choose_nodes(slot));
            set.or_insert_with_key(|nodes| {
                Assignment::stable(nodes.iter().map(|index| self.nodes[*index].clone())).stable
            })
            .clone()
        })
    }

    /// The indexes of the nodes of a slot. Each round takes the best remaining node of each
    /// availability zone.
    fn choose_nodes(&self, slot: u64) -> Vec<usize> {
        let rank = |hash: &u64| SplitMix64::new(hash ^ slot).next();
        let mut remaining: Vec<_> = self.hashes.iter().map(rank).map(Some).collect();
        let mut chosen = Vec::with_capacity(self.replicas);
        while chosen.len() < self.replicas {
            let mut best_by_zone = vec![None; self.nodes.len()];
            for (node, (rank, zone)) in remaining.iter().zip(&self.zones).enumerate() {
                if let Some(rank) = *rank
                    && best_by_zone[*zone].is_none_or(|best| (rank, node) < best)
                {
                    best_by_zone[*zone] = Some((rank, node));
                }
            }
            let mut round: Vec<_> = best_by_zone.into_iter().flatten().collect();
            let missing = self.replicas - chosen.len();
            if missing < round.len() {
                round.select_nth_unstable(missing);
                round.truncate(missing);
            }
            round.sort_unstable();
            for (_, node) in round {
                remaining[node] = None;
                chosen.push(node);
            }
        }
        chosen
    }

    /// These replicas, with `new` in place of one of them. It replaces a replica on the same node
    /// or in the same availability zone if there is one, so that no zone loses its replica
    /// needlessly. Otherwise it replaces the last one.
    pub(crate) fn substitute(
        &self,
        replicas: &[AssignedReplica],
        new: &AssignedReplica,
    ) -> Arc<[AssignedReplica]> {
        let zone_of = |replica: &AssignedReplica| {
            let node = self.nodes.binary_search(&replica.name).ok()?;
            Some(self.zones[node])
        };
        let mut replicas = replicas.to_vec();
        let on_same_node = replicas.iter().position(|old| old.name == new.name);
        let in_same_zone = || replicas.iter().position(|old| zone_of(old) == zone_of(new));
        if let Some(index) = on_same_node.or_else(in_same_zone) {
            replicas.remove(index);
        } else {
            replicas.pop();
        }
        replicas.push(new.clone());
        replicas.into()
    }

    /// Adapts the replicas of a pinned group (one that is not placed by hash) after the nodes have
    /// changed from those of `before`. Replicas on nodes that are gone are replaced. A new node
    /// replaces a replica if the hash chooses it for this group, and so does a node of an
    /// availability zone that has fewer replicas.
    pub(crate) fn refit(&self, group: GroupId, set: &mut Arc<[AssignedReplica]>, before: &Self) {
        let hashed = self.replicas(group);
        let is_in = |placement: &Self, replica: &AssignedReplica| {
            placement.nodes.binary_search(&replica.name).is_ok()
        };
        let added = hashed.iter().filter(|replica| !is_in(before, replica));
        let kept = set.iter().filter(|replica| is_in(self, replica));
        let mut fitted: Vec<AssignedReplica> = Vec::new();
        for replica in added.chain(kept).chain(hashed.iter()) {
            if fitted.iter().all(|other| other.name != replica.name) {
                fitted.push(replica.clone());
            }
        }
        let mut counts = BTreeMap::<_, usize>::new();
        let mut by_round = Vec::new();
        for replica in fitted {
            let node = self.nodes.binary_search(&replica.name).ok();
            let round = counts.entry(node.map(|node| self.zones[node])).or_default();
            by_round.push((*round, replica));
            *round += 1;
        }
        by_round.sort_by_key(|(round, _)| *round);
        let mut fitted: Vec<_> = by_round.into_iter().map(|(_, replica)| replica).collect();
        fitted.truncate(set.len() + self.replicas.saturating_sub(before.replicas));
        if !set.is_empty() && *fitted != **set {
            *set = fitted.into();
        }
    }
}
