//! Resolves the names with which an operation says whom it affects, such as `node2`, `drivers` or
//! `active`. [`ProcessNames`] turns such a name into a [`ProcessSelector`].

use std::fmt;

use leasehold_format::model::ids::NodeName;
use leasehold_metadata::catalog::node_names::{UnknownNode, list_nodes, numbered_nodes};
use leasehold_text::numbers::counted;

use crate::error::ScenarioError;

/// A process of the cluster. Indexes start at 0, names at 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Process {
    /// The metastorage, with the membership service.
    Store,
    /// A placement driver.
    Driver(usize),
    /// A node.
    Node(usize),
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Store => f.write_str("store"),
            Self::Driver(index) => write!(f, "driver{}", index + 1),
            Self::Node(index) => write!(f, "node{}", index + 1),
        }
    }
}

/// One or several processes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ProcessSelector {
    /// All processes.
    #[default]
    All,
    /// All nodes.
    Nodes,
    /// All drivers.
    Drivers,
    /// One process.
    One(Process),
}

impl ProcessSelector {
    /// All processes of the same kind as the selected ones.
    pub(crate) fn kind(self) -> Self {
        match self {
            Self::One(Process::Node(_)) => Self::Nodes,
            Self::One(Process::Driver(_)) => Self::Drivers,
            other => other,
        }
    }

    /// Whether a process is selected.
    pub fn covers(self, process: Process) -> bool {
        match self {
            Self::All => true,
            Self::Nodes => matches!(process, Process::Node(_)),
            Self::Drivers => matches!(process, Process::Driver(_)),
            Self::One(selected) => selected == process,
        }
    }
}

/// Names the driver that is active when an operation runs.
pub const ACTIVE: &str = "active";

/// Names the driver that follows the active one in the order of the drivers.
pub const STANDBY: &str = "standby";

/// The names of all processes of a cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProcessNames {
    nodes: Vec<NodeName>,
    drivers: usize,
}

impl ProcessNames {
    /// The first nodes have the `given` names. The others are numbered, such as `node4`.
    pub(crate) fn new(given: &[NodeName], nodes: u32, drivers: u32) -> Self {
        Self {
            nodes: numbered_nodes(given, nodes),
            drivers: drivers as usize,
        }
    }

    /// Adds a node, unless [`node`](Self::node) knows the name. Returns its index.
    pub fn add_node(&mut self, name: &str) -> usize {
        self.node(name).unwrap_or_else(|_| {
            self.nodes.push(name.into());
            self.nodes.len() - 1
        })
    }

    /// The names of the nodes, by index.
    pub fn nodes(&self) -> &[NodeName] {
        &self.nodes
    }

    /// The name that [`select`](Self::select) accepts for these processes.
    pub fn name(&self, selector: ProcessSelector) -> String {
        match selector {
            ProcessSelector::All => "all".to_owned(),
            ProcessSelector::Nodes => "nodes".to_owned(),
            ProcessSelector::Drivers => "drivers".to_owned(),
            ProcessSelector::One(Process::Node(index)) if index < self.nodes.len() => {
                self.nodes[index].to_string()
            }
            ProcessSelector::One(process) => process.to_string(),
        }
    }

    /// The index of the node with this name. If the cluster has no names of the form `node2`, such
    /// a name stands for the node at that position, so that a scenario works with any cluster.
    ///
    /// # Errors
    /// If there is no such node.
    pub fn node(&self, name: &str) -> Result<usize, UnknownNode> {
        let named = self.nodes.iter().position(|node| **node == *name);
        let numbered = || {
            let is_ambiguous = self.nodes.iter().any(|node| number(node, "node").is_some());
            index(name, "node", self.nodes.len()).filter(|_| !is_ambiguous)
        };
        named
            .or_else(numbered)
            .ok_or_else(|| UnknownNode::new(name, &self.nodes))
    }

    /// Like [`select`](Self::select), but a missing or unknown name selects all processes. This is
    /// for the settings of operations that have been validated.
    pub fn select_or_all(&self, name: Option<&str>) -> ProcessSelector {
        let named = name.and_then(|name| self.select(name).ok());
        named.unwrap_or_default()
    }

    /// The processes with a name: `all`, `nodes`, `drivers`, `store`, `driver2`, or that of a
    /// [`node`](Self::node).
    ///
    /// # Errors
    /// If there is no such process.
    pub fn select(&self, name: &str) -> Result<ProcessSelector, ScenarioError> {
        let process = match name {
            "all" => return Ok(ProcessSelector::All),
            "nodes" => return Ok(ProcessSelector::Nodes),
            "drivers" => return Ok(ProcessSelector::Drivers),
            "store" => Some(Process::Store),
            // Which driver is active is only known when the operation runs, so the simulator
            // resolves these two names itself. The placeholders here are good enough for
            // validation.
            ACTIVE => Some(Process::Driver(0)),
            STANDBY => (self.drivers > 1).then_some(Process::Driver(1)),
            _ => index(name, "driver", self.drivers)
                .map(Process::Driver)
                .or_else(|| self.node(name).ok().map(Process::Node)),
        };
        let unknown = || ScenarioError::Invalid(self.describe_unknown(name));
        process.map(ProcessSelector::One).ok_or_else(unknown)
    }

    fn describe_unknown(&self, name: &str) -> String {
        let drivers = counted(self.drivers as u64, "driver");
        let needed = match name {
            STANDBY => Some(2),
            _ => number(name, "driver").filter(|number| *number > 0),
        };
        match needed {
            Some(needed) => format!(
                "there is no `{name}`, because the cluster has {drivers}: use --drivers {needed}"
            ),
            None => format!(
                "there is no `{name}` among {} and {drivers}: write all, nodes, drivers, store, a \
                 driver such as driver1, or one of {}",
                counted(self.nodes.len() as u64, "node"),
                list_nodes(&self.nodes)
            ),
        }
    }
}

fn number(name: &str, prefix: &str) -> Option<usize> {
    name.strip_prefix(prefix)?.parse().ok()
}

fn index(name: &str, prefix: &str, count: usize) -> Option<usize> {
    number(name, prefix)?
        .checked_sub(1)
        .filter(|index| *index < count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_select_their_processes() {
        let names = ProcessNames::new(&[], 12, 2);
        for name in ["all", "nodes", "drivers", "store", "node12", "driver2"] {
            assert_eq!(names.name(names.select(name).unwrap()), name);
        }
        for name in [
            "", "node", "node0", "node-1", "node13", "driver", "driver3", "store1",
        ] {
            assert!(names.select(name).is_err(), "{name}");
        }
    }

    #[test]
    fn numbers_stand_for_nodes_only_if_they_are_no_names() {
        let names = ProcessNames::new(&["east".into(), "west".into()], 2, 1);
        assert_eq!((names.node("west"), names.node("node2")), (Ok(1), Ok(1)));
        let names = ProcessNames::new(&["node0".into(), "node1".into()], 2, 1);
        assert_eq!(names.node("node1"), Ok(1));
        assert!(names.node("node2").is_err());
    }

    #[test]
    fn further_nodes_get_unused_names() {
        let names = ProcessNames::new(&["node2".into()], 3, 1);
        assert_eq!(list_nodes(&names.nodes), "node2, node3, node4");
    }
}
