//! [`MemberStates`]: which nodes are joining, draining or removed, and the commands that change that.
//!
//! ```text
//!           add            connects         drain
//! removed ───────► joining ───────► member ───────► draining
//!    ▲                                │  ▲──resume─────┤
//!    └──── no lease names it ──── removing ◄──remove───┘
//! ```
//!
//! A simulated cluster and a driver process use the same rules. Both store the states with the cluster's metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::driver::MAX_NODES;
use crate::exchange::message::{NAME_RULES, is_name};
use crate::model::ids::{GroupId, NodeName};
use crate::sim::cluster::catalog::Catalog;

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

/// A change of a node's [`MemberState`]. Repeating one has no effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeCommand {
    /// Move its leases to other nodes.
    Drain,
    /// End a drain, or a removal that is not complete.
    Resume,
    /// Add it to the cluster.
    Add,
    /// Move its replicas and leases to other nodes, and take it out of the cluster.
    Remove,
}

impl fmt::Display for NodeCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Drain => "drain",
            Self::Resume => "resume",
            Self::Add => "add",
            Self::Remove => "remove",
        })
    }
}

/// Why a [`NodeCommand`] is refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NodeCommandError {
    /// The name is not valid.
    #[error("{NAME_RULES}")]
    InvalidName,
    /// The cluster has no such node.
    #[error("there is no node `{0}`: `leasehold nodes` lists the nodes")]
    Unknown(NodeName),
    /// The present state of the cluster does not allow it.
    #[error("{0}")]
    Conflict(String),
}

/// The states of a cluster's nodes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MemberStates {
    /// The nodes that are not plain members.
    states: BTreeMap<NodeName, MemberState>,
    /// How often a member was removed.
    removals: usize,
}

impl MemberStates {
    /// The states of a cluster whose nodes are all plain members.
    pub const fn new() -> Self {
        Self {
            states: BTreeMap::new(),
            removals: 0,
        }
    }

    /// Whether these are still the states of [`new`](Self::new).
    pub fn is_empty(&self) -> bool {
        *self == Self::new()
    }

    /// The state of a node of the cluster, or of one that is joining or removed.
    pub fn of(&self, name: &str) -> MemberState {
        self.states.get(name).copied().unwrap_or_default()
    }

    /// The nodes with a state other than [`MemberState::Member`].
    pub fn with_state(&self, state: MemberState) -> impl Iterator<Item = &NodeName> + Clone {
        let states = self.states.iter();
        states.filter_map(move |(name, it)| (*it == state).then_some(name))
    }

    /// The nodes whose leases move to others.
    pub fn draining(&self) -> BTreeSet<NodeName> {
        let states = [MemberState::Draining, MemberState::Removing].into_iter();
        states.flat_map(|it| self.with_state(it)).cloned().collect()
    }

    /// How often a member was removed.
    pub fn removals(&self) -> usize {
        self.removals
    }

    /// Those of the nodes that have replicas.
    pub fn with_replicas(&self, nodes: &[NodeName]) -> Vec<NodeName> {
        let has_replicas =
            |name: &&NodeName| matches!(self.of(name), MemberState::Member | MemberState::Draining);
        nodes.iter().filter(has_replicas).cloned().collect()
    }

    /// Sets the state of a node.
    pub fn set(&mut self, name: &NodeName, state: MemberState) {
        let previous = match state {
            MemberState::Member => self.states.remove(name),
            _ => self.states.insert(name.clone(), state),
        };
        self.removals +=
            usize::from((previous, state) == (Some(MemberState::Removing), MemberState::Removed));
    }

    /// Only the nodes that are draining or being removed.
    #[must_use]
    pub fn only_draining(&self) -> Self {
        let states = self
            .draining()
            .into_iter()
            .map(|name| (name.clone(), self.of(&name)));
        Self {
            states: states.collect(),
            removals: 0,
        }
    }

    /// Applies a command. `nodes` are the nodes of the cluster.
    ///
    /// # Errors
    /// If the node is unknown, or if the cluster would have no node or too many.
    pub fn apply(
        &mut self,
        command: NodeCommand,
        name: &NodeName,
        nodes: &[NodeName],
    ) -> Result<(), NodeCommandError> {
        use MemberState::{Draining, Joining, Member, Removed, Removing};
        let conflict = |reason: String| Err(NodeCommandError::Conflict(reason));
        let state = (self.states.get(name).copied()).or(nodes.contains(name).then_some(Member));
        let next = match (command, state) {
            _ if !is_name(name) => return Err(NodeCommandError::InvalidName),
            (NodeCommand::Add, None | Some(Removed)) => {
                if self.with_replicas(nodes).len() + self.with_state(Joining).count() >= MAX_NODES {
                    return conflict(format!("a cluster has at most {MAX_NODES} nodes"));
                }
                Joining
            }
            (_, None) => return Err(NodeCommandError::Unknown(name.clone())),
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
            (NodeCommand::Remove, _) if self.with_replicas(nodes) == [name.clone()] => {
                return conflict(format!(
                    "{name} is the last node, so no partition would have a replica: add another node first"
                ));
            }
            (NodeCommand::Remove, _) => Removing,
        };
        self.set(name, next);
        Ok(())
    }

    /// Checks that each group of a node that is to be removed has a replica to copy from, and will have one that can take its
    /// lease.
    ///
    /// # Errors
    /// With the groups that fail this.
    pub fn check_removal(
        &self,
        name: &NodeName,
        catalog: &Catalog,
        is_up: impl Fn(&NodeName) -> bool,
    ) -> Result<(), NodeCommandError> {
        let mut after = catalog.clone();
        let others = catalog.nodes().iter().filter(|other| *other != name);
        let mut groups = after.set_nodes(others.cloned().collect());
        let has = |catalog: &Catalog, group, accepts: &dyn Fn(&NodeName) -> bool| {
            (catalog.assignment(group).stable.iter()).any(|replica| accepts(&replica.name))
        };
        let can_take = |node: &NodeName| is_up(node) && self.of(node) == MemberState::Member;
        groups.retain(|group| !has(catalog, *group, &is_up) || !has(&after, *group, &can_take));
        match groups.is_empty() {
            true => Ok(()),
            false => Err(NodeCommandError::Conflict(format!(
                "without {name}, {} would have no replica on a node that is up and not draining ({}): start, resume or add a node first",
                match groups.len() {
                    1 => "1 partition".to_owned(),
                    count => format!("{count} partitions"),
                },
                list_groups(&groups, groups.len())
            ))),
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ids::GroupKind;

    fn names(names: &[&str]) -> Vec<NodeName> {
        names.iter().map(|name| (*name).into()).collect()
    }

    #[test]
    fn commands_can_be_repeated_and_only_members_count_as_removals() {
        let (mut states, nodes) = (MemberStates::default(), names(&["a", "b"]));
        for (command, name, state) in [
            (NodeCommand::Drain, "a", MemberState::Draining),
            (NodeCommand::Remove, "a", MemberState::Removing),
            (NodeCommand::Resume, "a", MemberState::Member),
            (NodeCommand::Add, "c", MemberState::Joining),
            (NodeCommand::Remove, "c", MemberState::Removed),
            (NodeCommand::Remove, "b", MemberState::Removing),
        ] {
            for _ in 0..2 {
                assert_eq!(states.apply(command, &name.into(), &nodes), Ok(()));
                assert_eq!(states.of(name), state);
            }
        }
        assert_eq!(states.removals(), 0);
        states.set(&"b".into(), MemberState::Removed);
        assert_eq!(states.removals(), 1);
        for (command, name, error) in [
            (NodeCommand::Remove, "a", "a is the last node"),
            (NodeCommand::Drain, "b", "b was removed"),
            (NodeCommand::Drain, "d", "there is no node `d`"),
            (NodeCommand::Add, "", "a name must have"),
        ] {
            let result = states.apply(command, &name.into(), &nodes);
            assert!(
                result.is_err_and(|it| it.to_string().starts_with(error)),
                "{error}"
            );
        }
    }

    #[test]
    fn removal_needs_a_replica_to_copy_from_and_one_to_take_the_lease() {
        let mut catalog = Catalog::new(1, names(&["a", "b", "c"]), 1);
        catalog.create(GroupKind::Table, 1, 60);
        let (mut states, a) = (MemberStates::default(), "a".into());
        assert_eq!(states.check_removal(&a, &catalog, |_| true), Ok(()));
        for down in ["a", "b"] {
            let error = states.check_removal(&a, &catalog, |node| **node != *down);
            assert!(error.is_err_and(|it| it.to_string().contains("(table/1/")));
        }
        states.set(&"c".into(), MemberState::Draining);
        assert!(states.check_removal(&a, &catalog, |_| true).is_err());
    }
}
