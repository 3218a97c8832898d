//! [`Summary`]: the result of an import.

use serde::Serialize;

use crate::metastorage::store::Revision;
use crate::model::ids::NodeName;

/// The result of an import. Times are milliseconds since the Unix epoch.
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
    pub first_time: u64,
    /// Time of the last batch.
    pub last_time: u64,
    /// Format of the last batch.
    pub format: String,
    /// Number of its leases.
    pub leases: u64,
    /// Number of its tables.
    pub tables: u64,
    /// Number of its zones.
    pub zones: u64,
    /// Its holders, and the nodes with replicas.
    pub nodes: Vec<NodeName>,
    /// The most common number of replicas.
    pub replicas: u32,
    /// Number of leased groups whose replicas are known.
    pub assignments: u64,
    /// The lease interval, estimated from the renewals. `None` for single batches.
    pub lease_interval_ms: Option<u64>,
    /// Number of outages. `None` for single batches, which have no times.
    pub outages: Option<u64>,
    /// Number of warnings.
    pub warnings: u64,
    /// `None` for single batches.
    pub dump: Option<DumpCounts>,
}

/// Counts of the lines of a dump.
#[derive(Clone, Debug, Default, Serialize)]
pub struct DumpCounts {
    /// All lines.
    pub lines: u64,
    /// Lines with neither leases nor a stable assignment.
    pub other_lines: u64,
    /// Lines that were skipped, because they are damaged.
    pub damaged_lines: u64,
    /// The newest revision of the metastorage, if the dump names it.
    pub latest_revision: Option<Revision>,
}
