//! [`Placement`]: the replicas of each group, as a function of the seed and the nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use leasehold_format::model::ids::{GroupId, NodeName};
use leasehold_format::model::topology::{AssignedReplica, Assignment};
use leasehold_format::model::workload::SplitMix64;

/// Groups of one slot have the same replicas.
const SLOTS: u64 = 16_384;

/// Rendezvous hashing (Thaler and Ravishankar, 1998): each slot ranks the nodes by a hash, and takes the first ones. So the
/// result does not depend on the order in which nodes came and went, and only the replicas of a removed or added node move.
#[derive(Debug)]
pub(super) struct Placement {
    seed: u64,
    pub nodes: Vec<NodeName>,
    replicas: usize,
    /// Of the names of the nodes.
    hashes: Vec<u64>,
    /// Computed on first use.
    slots: Vec<OnceLock<Arc<[AssignedReplica]>>>,
    /// Each distinct set, by the indexes of its nodes. Slots share them.
    sets: Mutex<BTreeMap<Vec<usize>, Arc<[AssignedReplica]>>>,
}

impl PartialEq for Placement {
    fn eq(&self, other: &Self) -> bool {
        (self.seed, &self.nodes, self.replicas) == (other.seed, &other.nodes, other.replicas)
    }
}

impl Placement {
    pub(crate) fn new(seed: u64, nodes: Vec<NodeName>, replicas: u32) -> Self {
        Self {
            seed,
            replicas: nodes.len().min(replicas as usize),
            hashes: nodes.iter().map(|name| SplitMix64::hash(0, name)).collect(),
            nodes,
            slots: (0..SLOTS).map(|_| OnceLock::new()).collect(),
            sets: Mutex::default(),
        }
    }

    pub(crate) fn replicas(&self, group: GroupId) -> &Arc<[AssignedReplica]> {
        let slot = SplitMix64::new(self.seed ^ group.packed()).below(SLOTS);
        self.slots[slot as usize].get_or_init(|| {
            let ranks = self
                .hashes
                .iter()
                .map(|hash| SplitMix64::new(hash ^ slot).next());
            let mut best: Vec<_> = ranks.zip(0..).collect();
            if self.replicas < best.len() {
                best.select_nth_unstable(self.replicas);
                best.truncate(self.replicas);
            }
            best.sort_unstable();
            let mut sets = self.sets.lock().unwrap_or_else(PoisonError::into_inner);
            let set = sets.entry(best.iter().map(|(_, node)| *node).collect());
            set.or_insert_with_key(|nodes| {
                Assignment::stable(nodes.iter().map(|index| self.nodes[*index].clone())).stable
            })
            .clone()
        })
    }

    /// Fits replicas that were placed otherwise to a change of the nodes. A new node replaces one if the hash chooses it.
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
        fitted.truncate(set.len() + self.replicas.saturating_sub(before.replicas));
        if !set.is_empty() && *fitted != **set {
            *set = fitted.into();
        }
    }
}
