//! The two inputs from which a driver chooses a leaseholder: the [`Topology`] says which nodes are
//! up, and an [`Assignment`] says which nodes have a replica of a partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

use crate::model::group_map::GroupMap;
use crate::model::ids::{Incarnation, NodeId, NodeName};

/// The nodes that are up.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Topology {
    nodes: BTreeMap<NodeName, NodeId>,
    /// The id of each node that is up, by its name. It is a hash map because a driver looks up
    /// several names for each lease that it decides about.
    ids: FxHashMap<NodeName, NodeId>,
    names: FxHashMap<NodeId, NodeName>,
    /// Nodes that have announced that they are shutting down. They don't count as up.
    leaving: BTreeMap<NodeName, NodeId>,
}

impl Topology {
    /// A topology with these nodes.
    pub fn new(nodes: impl IntoIterator<Item = Incarnation>) -> Self {
        let mut topology = Self::default();
        for node in nodes {
            topology.add_node(node);
        }
        topology
    }

    /// Adds a node. Replaces an earlier incarnation of it.
    pub fn add_node(&mut self, node: Incarnation) {
        self.leaving.remove(&node.name);
        self.remove_node(&node.name);
        self.ids.insert(node.name.clone(), node.id);
        self.names.insert(node.id, node.name.clone());
        self.nodes.insert(node.name, node.id);
    }

    /// Records that a node has announced its shutdown. From then on it does not count as up.
    pub fn set_leaving(&mut self, node: Incarnation) {
        self.remove_node(&node.name);
        self.leaving.insert(node.name, node.id);
    }

    /// Whether this incarnation has announced its shutdown, and therefore does not count as up.
    pub fn is_leaving(&self, node: &Incarnation) -> bool {
        self.leaving.get(&node.name) == Some(&node.id)
    }

    /// The names of the nodes that have announced their shutdown.
    pub fn leaving(&self) -> impl Iterator<Item = &NodeName> {
        self.leaving.keys()
    }

    /// Removes a node.
    pub fn remove_node(&mut self, name: &str) {
        self.nodes.remove(name);
        if let Some(id) = self.ids.remove(name) {
            self.names.remove(&id);
        }
    }

    /// Id of a node's current incarnation. `None` if the node is down.
    #[inline]
    pub fn id_of(&self, name: &str) -> Option<NodeId> {
        self.ids.get(name).copied()
    }

    /// Name of an incarnation that is up.
    pub fn name_of(&self, id: NodeId) -> Option<&NodeName> {
        self.names.get(&id)
    }

    /// Whether an incarnation is up.
    #[inline]
    pub fn is_alive(&self, id: NodeId) -> bool {
        self.names.contains_key(&id)
    }

    /// Removes the nodes for which `is_retained` is false.
    pub fn retain_nodes(&mut self, is_retained: impl Fn(NodeId) -> bool) {
        self.nodes.retain(|_, id| is_retained(*id));
        if self.nodes.len() < self.ids.len() {
            self.ids.retain(|name, _| self.nodes.contains_key(name));
            self.names.retain(|_, name| self.nodes.contains_key(name));
        }
    }

    /// The nodes, sorted by name.
    pub fn nodes(&self) -> impl Iterator<Item = Incarnation> + '_ {
        self.nodes.iter().map(|(name, id)| Incarnation {
            name: name.clone(),
            id: *id,
        })
    }

    /// The names and ids of the nodes, sorted by name. Unlike [`nodes`](Self::nodes), it clones no
    /// name.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = (&NodeName, NodeId)> {
        self.nodes.iter().map(|(name, id)| (name, *id))
    }

    /// Number of nodes.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Whether no node is up.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }
}

/// A replica of a group.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct AssignedReplica {
    /// Name of its node.
    pub name: NodeName,
    /// Whether it votes. Learners, which do not, never get a lease.
    #[serde(rename = "peer")]
    pub is_voter: bool,
}

/// The replicas of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Assignment {
    /// Current replicas.
    pub stable: Arc<[AssignedReplica]>,
    /// Replicas after the rebalance that is in progress. Empty if there is none.
    pub pending: Arc<[AssignedReplica]>,
}

impl Assignment {
    /// Whether one of the current voters is up.
    pub fn has_voter(&self, is_up: impl Fn(&NodeName) -> bool) -> bool {
        self.stable
            .iter()
            .any(|replica| replica.is_voter && is_up(&replica.name))
    }

    /// Whether some of the current voters are up, but not more than half.
    pub fn has_only_minority(&self, is_up: impl Fn(&NodeName) -> bool) -> bool {
        let voters = self.stable.iter().filter(|replica| replica.is_voter);
        let up = voters.clone().filter(|voter| is_up(&voter.name)).count();
        up > 0 && 2 * up <= voters.count()
    }

    /// Whether a node has a replica, or is getting one.
    pub fn has_replica_on(&self, name: &NodeName) -> bool {
        let mut replicas = self.stable.iter().chain(self.pending.iter());
        replicas.any(|replica| replica.name == *name)
    }

    /// Voting replicas without a rebalance.
    pub fn stable(names: impl IntoIterator<Item = NodeName>) -> Self {
        let voter = |name| AssignedReplica {
            name,
            is_voter: true,
        };
        Self {
            stable: names.into_iter().map(voter).collect(),
            pending: Arc::default(),
        }
    }
}

/// The assignments of all groups.
pub type Assignments = GroupMap<Assignment>;
