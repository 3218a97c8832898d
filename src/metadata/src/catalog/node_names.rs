//! Names of nodes: the numbered names of simulated nodes, and the list of names in the error for an
//! unknown one.

use std::collections::BTreeSet;

use leasehold_format::model::ids::NodeName;
use thiserror::Error;

/// The names of this number of simulated nodes. The first have the `given` names, and the others
/// are numbered, such as `node4`.
pub fn numbered_nodes(given: &[NodeName], count: u32) -> Vec<NodeName> {
    let taken: BTreeSet<_> = given.iter().collect();
    let numbered = (given.len() + 1..).map(|number| NodeName::from(format!("node{number}")));
    let numbered = numbered.filter(|name| !taken.contains(name));
    let all = given.iter().cloned().chain(numbered);
    all.take(count as usize).collect()
}

/// A longer list of names is shortened to its first and its last name.
const MAX_LISTED_NAMES: usize = 6;

/// A name that no node of the cluster has.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("there is no node `{name}`; the nodes are {nodes}")]
pub struct UnknownNode {
    name: String,
    nodes: String,
}

impl UnknownNode {
    /// The error for a name that is not among `nodes`.
    pub fn new(name: &str, nodes: &[NodeName]) -> Self {
        Self {
            name: name.to_owned(),
            nodes: list_nodes(nodes),
        }
    }
}

/// Checks that a name is among those of a cluster's nodes. Accepts any name if `nodes` is empty.
///
/// # Errors
/// If no node has the name.
pub fn check_node(name: &str, nodes: &[NodeName]) -> Result<(), UnknownNode> {
    if nodes.is_empty() || nodes.iter().any(|node| **node == *name) {
        Ok(())
    } else {
        Err(UnknownNode::new(name, nodes))
    }
}

/// Lists names, such as `a, b, c` or `node1 to node9`.
pub fn list_nodes(nodes: &[NodeName]) -> String {
    let number = |name: &NodeName| name.strip_prefix("node")?.parse::<usize>().ok();
    let is_numbered = nodes
        .iter()
        .zip(1..)
        .all(|(name, position)| number(name) == Some(position));
    match nodes {
        [first, .., last] if is_numbered || nodes.len() > MAX_LISTED_NAMES => {
            format!("{first} to {last}")
        }
        nodes => nodes.join(", "),
    }
}
