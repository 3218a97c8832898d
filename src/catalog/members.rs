//! [`MemberStates`]: the nodes of a cluster, their states, and the commands that change these.
//!
//! ```text
//!           add            connects         drain
//! removed ───────► joining ───────► member ───────► draining
//!    ▲                                │  ▲──resume─────┤
//!    └──── no lease names it ──── removing ◄──remove───┘
//! ```

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::catalog::command::{AdminError, NodeCommand};
use crate::exchange::message::{NAME_RULES, is_name};
use crate::model::ids::{GroupId, NodeName};

/// Maximum number of nodes of a cluster.
pub const MAX_NODES: usize = 1_000;

/// Maximum number of groups that a message names.
const MAX_LISTED_GROUPS: usize = 4;

/// A node's part in the cluster, whether it is up or not.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "program", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum MemberState {
    /// It has replicas, and gets leases.
    #[default]
    Member,
    /// It was added. It gets replicas when its process connects.
    Joining,
    /// It has replicas, but keeps only the leases that no other node can take.
    Draining,
    /// Its replicas are on other nodes. It is removed when no lease names it.
    Removing,
    /// It is not part of the cluster. A process with its name is refused.
    Removed,
}

impl MemberState {
    /// Whether the node may hold leases.
    const fn is_in_cluster(self) -> bool {
        !matches!(self, Self::Joining | Self::Removed)
    }

    /// The name, as in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Joining => "joining",
            Self::Draining => "draining",
            Self::Removing => "removing",
            Self::Removed => "removed",
        }
    }
}

/// The nodes of a cluster, and those that are joining or were removed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MemberStates {
    nodes: BTreeMap<NodeName, Entry>,
    /// Number of nodes that the drivers expect at least, although they may not have connected yet.
    pub min_nodes: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
struct Entry {
    state: MemberState,
    /// How often the node has joined.
    joins: u32,
}

impl MemberStates {
    /// These nodes as plain members.
    pub fn new(names: &[NodeName]) -> Self {
        let mut members = Self::default();
        for name in names {
            members.set(name, MemberState::Member);
        }
        members
    }

    /// The state of a node; `None` if the cluster has never had it.
    pub fn get(&self, name: &str) -> Option<MemberState> {
        Some(self.nodes.get(name)?.state)
    }

    /// The same. An unknown node becomes a member as soon as it connects, and counts as one.
    pub fn of(&self, name: &str) -> MemberState {
        self.get(name).unwrap_or_default()
    }

    /// All nodes with their states.
    pub fn iter(&self) -> impl Iterator<Item = (&NodeName, MemberState)> {
        self.nodes.iter().map(|(name, it)| (name, it.state))
    }

    /// The nodes with a state.
    pub fn with_state(&self, state: MemberState) -> impl Iterator<Item = &NodeName> {
        self.iter()
            .filter_map(move |(name, it)| (it == state).then_some(name))
    }

    /// The nodes that may hold leases, with `node2` before `node10`.
    pub fn names(&self) -> Vec<NodeName> {
        let mut nodes: Vec<_> = self.iter().filter(|(_, it)| it.is_in_cluster()).collect();
        nodes.sort_by_cached_key(|&(name, _)| natural_key(name));
        nodes.into_iter().map(|(name, _)| name.clone()).collect()
    }

    /// Their number, including those that are expected.
    pub fn count(&self) -> usize {
        self.names().len().max(self.min_nodes as usize)
    }

    /// The nodes whose leases move to others.
    pub fn draining(&self) -> BTreeSet<NodeName> {
        let states = [MemberState::Draining, MemberState::Removing].into_iter();
        states.flat_map(|it| self.with_state(it)).cloned().collect()
    }

    /// The nodes that have replicas.
    pub fn with_replicas(&self) -> Vec<NodeName> {
        let nodes = self
            .iter()
            .filter(|(_, it)| matches!(it, MemberState::Member | MemberState::Draining));
        nodes.map(|(name, _)| name.clone()).collect()
    }

    /// How often a node has joined. Unlike the number of nodes, this never decreases.
    pub fn joins(&self) -> usize {
        self.nodes.values().map(|it| it.joins as usize).sum()
    }

    /// Sets the state of a node.
    pub(crate) fn set(&mut self, name: &NodeName, state: MemberState) {
        let was_in = self.get(name).is_some_and(MemberState::is_in_cluster);
        if was_in && !state.is_in_cluster() {
            self.min_nodes = self.min_nodes.min(self.count() as u32 - 1);
        }
        let entry = self.nodes.entry(name.clone()).or_default();
        entry.state = state;
        entry.joins = entry
            .joins
            .saturating_add((!was_in && state.is_in_cluster()).into());
    }

    /// Adds the joins that only another version has, because those nodes may hold leases. If both versions have the same
    /// commands, also adds its completed removals.
    pub(super) fn merge(&mut self, other: &Self, has_same_commands: bool) {
        use MemberState::{Joining, Member, Removed, Removing};
        for (name, other) in &other.nodes {
            let own = self.nodes.entry(name.clone()).or_insert(*other);
            if own.joins < other.joins {
                own.joins = other.joins;
                match own.state {
                    Joining => own.state = Member,
                    Removed => own.state = Removing,
                    _ => {}
                }
            }
            if has_same_commands
                && (own.state, other.state, own.joins) == (Removing, Removed, other.joins)
            {
                self.set(name, Removed);
            }
        }
    }

    /// Applies a command. Fails if the node is unknown, or if the cluster would have no node or too many.
    pub(super) fn apply(
        &mut self,
        command: NodeCommand,
        name: &NodeName,
    ) -> Result<(), AdminError> {
        use MemberState::{Draining, Joining, Member, Removed, Removing};
        let conflict = |reason: String| Err(AdminError::Conflict(reason));
        let next = match (command, self.get(name)) {
            _ if !is_name(name) => return Err(AdminError::Invalid(NAME_RULES.to_owned())),
            (NodeCommand::Add, None | Some(Removed)) => {
                if self.with_replicas().len() + self.with_state(Joining).count() >= MAX_NODES {
                    return conflict(format!("a cluster has at most {MAX_NODES} nodes"));
                }
                Joining
            }
            (_, None) => {
                return Err(AdminError::NotFound(format!(
                    "there is no node `{name}`: `leasehold nodes` lists the nodes"
                )));
            }
            (NodeCommand::Add, Some(state @ (Member | Joining))) => state,
            (NodeCommand::Add | NodeCommand::Drain, Some(Removing)) => {
                return conflict(format!("{name} is being removed: resume it first"));
            }
            (NodeCommand::Add, Some(Draining)) => {
                return conflict(format!("{name} is draining: resume it instead"));
            }
            (NodeCommand::Remove, Some(Joining | Removed)) => Removed,
            (_, Some(Joining)) => {
                return conflict(format!("{name} has not connected yet: start it first"));
            }
            (_, Some(Removed)) => return conflict(format!("{name} was removed: add it first")),
            (NodeCommand::Drain, _) => Draining,
            (NodeCommand::Resume, _) => Member,
            (NodeCommand::Remove, _) if self.with_replicas() == [name.clone()] => {
                return conflict(format!(
                    "{name} is the last node, so no partition would have a replica: add another node first"
                ));
            }
            (NodeCommand::Remove, _) => Removing,
        };
        self.set(name, next);
        Ok(())
    }
}

/// The first of `count` groups, for a message.
pub fn list_groups(groups: &[GroupId], count: usize) -> String {
    let listed = groups
        .iter()
        .take(MAX_LISTED_GROUPS)
        .map(GroupId::to_string);
    let mut listed: Vec<_> = listed.collect();
    listed.extend((count > listed.len()).then(|| "…".to_owned()));
    listed.join(", ")
}

/// Sorts `node-2` before `node-10`: numbers compare by their length first.
fn natural_key(name: &str) -> Vec<(usize, &[u8])> {
    let parts = (name.as_bytes()).chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    let digits = |part: &[u8]| part.iter().filter(|byte| byte.is_ascii_digit()).count();
    parts.map(|part| (digits(part), part)).collect()
}
