//! [`Summary`]: the result of an import.

use std::time::Duration;

use leasehold_format::model::ids::{GroupKind, NodeName};
use leasehold_format::model::time::{ClusterTime, as_millis};
use leasehold_metastorage::store::Revision;
use serde::Serialize;

use crate::configuration::LeaseSettings;

/// The result of an import.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Summary {
    /// Number of batches.
    pub batches: u64,
    /// Their size, bytes.
    pub batch_bytes: u64,
    /// Revision of the first batch.
    pub first_revision: Revision,
    /// Revision of the last batch.
    pub last_revision: Revision,
    /// Time of the first batch.
    #[serde(with = "as_millis")]
    pub first_time: ClusterTime,
    /// Time of the last batch.
    #[serde(with = "as_millis")]
    pub last_time: ClusterTime,
    /// Format of the last batch.
    pub format: String,
    /// Number of its leases.
    pub leases: u64,
    /// Number of its tables.
    pub tables: u64,
    /// Number of its zones.
    pub zones: u64,
    /// Its tables and zones.
    pub objects: Vec<ObjectSummary>,
    /// Its holders, the nodes with replicas, and those that the REST API shows.
    pub nodes: Vec<NodeName>,
    /// The voters of the metastorage. Empty without the REST API.
    pub voters: Vec<NodeName>,
    /// Whether the only batch and the ids of zones are a guess, because the REST API shows
    /// neither.
    pub has_assumed_holders: bool,
    /// The number of replicas. `None` if the tables and zones differ in it.
    pub replicas: Option<u32>,
    /// Number of leased groups whose replicas are known.
    pub assignments: u64,
    /// The configured lease interval, or else an estimate from the renewals. `None` for single
    /// batches.
    #[serde(rename = "lease_interval_ms", with = "as_millis")]
    pub lease_interval: Option<Duration>,
    /// What the configuration of the cluster shows.
    pub configured: LeaseSettings,
    /// Median time until a dead node leaves the topology. `None` without the REST API.
    #[serde(rename = "detection_ms", with = "as_millis")]
    pub detection: Option<Duration>,
    /// Number of outages. `None` without a dump.
    pub outages: Option<u64>,
    /// Number of warnings.
    pub warnings: u64,
    /// `None` without a dump.
    pub dump: Option<DumpCounts>,
}

/// Counts of the lines of a dump.
#[derive(Clone, Debug, Default, Serialize)]
pub struct DumpCounts {
    /// All lines.
    pub lines: u64,
    /// Lines with neither leases nor a stable assignment. They include the configuration.
    pub other_lines: u64,
    /// Lines that were skipped, because they are damaged.
    pub damaged_lines: u64,
    /// The newest revision of the metastorage, if the dump names it.
    pub latest_revision: Option<Revision>,
}

/// A table or zone with leases.
#[derive(Clone, Debug, Serialize)]
pub struct ObjectSummary {
    /// Whether it is a table or a zone.
    pub kind: GroupKind,
    /// Its id.
    pub id: i32,
    /// The name of a zone, if it is known.
    pub name: Option<String>,
    /// Number of partitions.
    pub partitions: u32,
    /// The largest number of replicas of one of them.
    pub replicas: u32,
}
