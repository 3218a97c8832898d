//! The paths and JSON types of a node's HTTP API. They are here because both sides need them: the
//! node's server, and its clients such as the driver. A *window* is a period of 10 s for which a
//! node keeps key statistics. docs/HTTP.md describes the API.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_format::model::ids::{Incarnation, ObjectId};
use leasehold_format::model::lease::Lease;
use leasehold_sketch::statistics::KeySnapshot;
use serde::{Deserialize, Serialize};

/// Path of the list of windows with key statistics. The statistics of a window are at
/// `{KEY_STATISTICS}/{window}`.
pub const KEY_STATISTICS: &str = "/v1/key-statistics";

/// Path for client requests.
pub const REQUESTS: &str = "/v1/requests";

/// Path of the leases under which a node serves.
pub const LEASES: &str = "/v1/leases";

/// Estimated bytes of the cost of a group in a snapshot.
const COST_BYTES: u64 = 16;

/// Estimated bytes of a table in a snapshot, without its keys.
const TABLE_BYTES: u64 = 64;

/// The windows for which a node has key statistics.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Windows {
    /// The node. Null before the first window has ended.
    pub node: Option<Incarnation>,
    /// The windows, oldest first.
    pub windows: Vec<WindowSummary>,
}

/// Summary of a window.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct WindowSummary {
    /// Its number. It ends at `(window + 1) * 10,000` milliseconds since the Unix epoch.
    pub window: u64,
    /// Sequence number of these key statistics since the node started, from 1.
    pub sequence: u64,
    /// Cost of all requests.
    pub cost: u64,
    /// Size of the key statistics in bytes, rounded up.
    pub bytes: u64,
    /// The tables that had requests.
    pub tables: Vec<TableSummary>,
}

/// Summary of a table in a window.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct TableSummary {
    /// The table.
    pub table: ObjectId,
    /// Cost of its requests.
    pub cost: u64,
    /// Size of this table's key statistics in bytes, rounded up.
    pub bytes: u64,
}

impl Windows {
    /// The summary of snapshots of one node.
    pub fn of(snapshots: &[Arc<KeySnapshot>]) -> Self {
        let latest = snapshots.last();
        Self {
            node: latest.map(|snapshot| snapshot.load.node.clone()),
            windows: snapshots
                .iter()
                .map(|snapshot| WindowSummary::from(&**snapshot))
                .collect(),
        }
    }
}

impl From<&KeySnapshot> for WindowSummary {
    fn from(snapshot: &KeySnapshot) -> Self {
        let mut tables: BTreeMap<ObjectId, (u64, u64)> = BTreeMap::new();
        for (group, cost) in snapshot.load.costs.iter() {
            let (sum, bytes) = tables.entry((*group).into()).or_default();
            *sum = sum.saturating_add(*cost);
            *bytes += COST_BYTES;
        }
        for (table, keys) in snapshot.keys.tables() {
            tables.entry(*table).or_default().1 += TABLE_BYTES + keys.memory_size() as u64;
        }
        Self {
            window: snapshot.load.window,
            sequence: snapshot.load.sequence,
            cost: snapshot.load.total(),
            bytes: tables.values().map(|(_, bytes)| bytes).sum(),
            tables: tables
                .into_iter()
                .map(|(table, (cost, bytes))| TableSummary { table, cost, bytes })
                .collect(),
        }
    }
}

/// The leases under which a node serves.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct ServedLeases {
    /// The node.
    pub node: Incarnation,
    /// Cluster time on the node's clock, milliseconds since the Unix epoch. Null if it has got no
    /// leases yet.
    pub time: Option<u64>,
    /// The leases, ascending by group id. The start of a lease is its fencing token.
    pub leases: Vec<Lease>,
    /// The value of `after` for the next page. Null on the last page.
    pub next: Option<String>,
}
