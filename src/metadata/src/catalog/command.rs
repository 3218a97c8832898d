//! [`AdminCommand`]: what an administrator can request from a driver.

use std::fmt;
use std::ops::RangeInclusive;

use leasehold_format::model::ids::{GroupId, NodeName};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use thiserror::Error;

use crate::catalog::setting::to_text;

/// Identifies a command among those of all drivers.
pub type CommandId = u64;

/// The result that a driver returns for an [`AdminCommand`].
pub type Answer = Result<AdminResult, AdminError>;

/// A command to a driver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminCommand {
    /// Change the cluster record. Any driver can do that, and answers after the commit.
    Change(RecordChange),
    /// Let the holder give up the lease of a group, with a preferred next holder.
    ReleaseLease(GroupId, Option<NodeName>),
    /// Store the leases in full at the next tick.
    Snapshot,
}

/// A change of the cluster record.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RecordChange {
    /// Create tables with the next free ids.
    CreateTables {
        /// Number of tables.
        tables: u32,
        /// Number of partitions of each.
        partitions: u32,
    },
    /// Drop the tables with these ids.
    DropTables(RangeInclusive<i32>),
    /// Drain, resume, add or remove a node.
    Node(NodeCommand, NodeName),
    /// Change these settings. Keys and values are those of a settings file.
    Configure(Map<String, Value>),
    /// Begin to move the replicas of these groups to other nodes.
    StartMoves(Vec<GroupId>),
    /// Complete all moves of replicas.
    FinishMoves,
}

impl fmt::Display for AdminCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Change(change) => change.fmt(f),
            Self::ReleaseLease(group, None) => write!(f, "release {group}"),
            Self::ReleaseLease(group, Some(node)) => write!(f, "release {group} to {node}"),
            Self::Snapshot => f.write_str("store a full snapshot"),
        }
    }
}

impl fmt::Display for RecordChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateTables { tables, partitions } => write!(
                f,
                "create {tables} tables with {partitions} partitions each"
            ),
            Self::DropTables(ids) if ids.start() == ids.end() => {
                write!(f, "drop table {}", ids.start())
            }
            Self::DropTables(ids) => write!(f, "drop tables {} to {}", ids.start(), ids.end()),
            Self::Node(command, name) => write!(f, "{command} {name}"),
            Self::Configure(values) => {
                let values: Vec<_> = values
                    .iter()
                    .map(|(name, value)| format!("{name} {}", to_text(value)))
                    .collect();
                write!(f, "set {}", values.join(", "))
            }
            Self::StartMoves(groups) => {
                write!(f, "move the replicas of {} partitions", groups.len())
            }
            Self::FinishMoves => f.write_str("complete the moves of replicas"),
        }
    }
}

/// A change of a node's state. Repeating one has no effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeCommand {
    /// Move the node's leases to other nodes. It keeps its replicas.
    Drain,
    /// End a drain, or a removal that is not complete.
    Resume,
    /// Add the node to the cluster. It gets replicas when its process connects.
    Add,
    /// Move the node's replicas and leases to other nodes, and take it out of the cluster.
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

/// Result of an admin command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminResult {
    /// The command takes effect asynchronously.
    Started,
    /// Tables with these ids were created.
    Created(RangeInclusive<i32>),
}

/// Reason why an admin command has failed. The cluster is unchanged, unless it is `OutcomeUnknown`.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum AdminError {
    /// The command is never valid, or exceeds a limit.
    #[error("{0}")]
    Invalid(String),
    /// A table or group does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The cluster's current state does not allow it.
    #[error("{0}")]
    Conflict(String),
    /// The process or its store does not answer.
    #[error("{0}")]
    Unavailable(String),
    /// The command may have been executed. The text says why there is no answer.
    #[error(
        "{0}, so the outcome is unknown: check whether the change was made, and repeat it if not"
    )]
    OutcomeUnknown(String),
}

impl AdminError {
    /// The error of a command that may have been executed.
    pub fn outcome_unknown(reason: &str) -> Self {
        Self::OutcomeUnknown(reason.to_owned())
    }
}
