//! The [`Summary`] that a finished import returns, and that `leasehold import` prints as text or
//! JSON.

use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::{GroupKind, NodeName};
use leasehold_format::model::time::{ClusterTime, as_millis};
use leasehold_metadata::catalog::assumed_ages::AssumedAges;
use leasehold_metadata::records::SizeRecord;
use leasehold_metastorage::store::Revision;
use serde::Serialize;

use crate::ignite::configuration::LeaseSettings;

/// The result of an import.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Summary {
    /// Number of batches.
    pub batches: u64,
    /// The size of all batches together, in bytes.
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
    /// Number of leases in the last batch.
    pub leases: u64,
    /// Number of tables in the last batch.
    pub tables: u64,
    /// Number of distribution zones in the last batch.
    pub zones: u64,
    /// The tables and zones of the last batch.
    pub objects: Vec<ObjectSummary>,
    /// All known nodes: those that the last batch names, those with replicas, and those that the
    /// REST API shows.
    pub nodes: Vec<NodeName>,
    /// The voters of the metastorage. Empty without the REST API.
    pub voters: Vec<NodeName>,
    /// Whether the import has read only the REST API. That shows neither leases nor the ids of
    /// zones, so both were made up.
    pub has_assumed_holders: bool,
    /// The ages that were made up for leases without a start.
    #[doc(hidden)]
    pub assumed_starts: Option<AssumedAges>,
    /// The number of replicas of each partition. `None` if it is not the same for all tables and
    /// zones.
    pub replicas: Option<u32>,
    /// Number of leased groups whose replicas are known.
    pub assignments: u64,
    /// The configured lease interval, or else an estimate from the renewals. `None` for single
    /// batches.
    #[serde(rename = "lease_interval_ms", with = "as_millis")]
    pub lease_interval: Option<Duration>,
    /// The timings that were found in Ignite's configuration, without any estimates.
    pub configured: LeaseSettings,
    /// Median time until a dead node leaves the topology. `None` without the REST API.
    #[serde(rename = "detection_ms", with = "as_millis")]
    pub detection: Option<Duration>,
    /// Number of outages. `None` without a dump.
    pub outages: Option<u64>,
    /// Number of warnings.
    pub warnings: u64,
    /// How many lines of each kind the dump had. `None` without a dump.
    pub dump: Option<DumpCounts>,
}

/// How many leases a listing has changed, compared with the one before it.
#[derive(Clone, Debug, Default, Serialize)]
#[doc(hidden)]
pub struct ChangeCounts {
    /// The name of the listing.
    pub file: String,
    /// The time of the listing in the stored history.
    #[serde(with = "as_millis")]
    pub time: ClusterTime,
    /// The partitions that have another holder.
    pub moved: u64,
    /// The partitions that are new, or had no holder.
    pub added: u64,
    /// The partitions that are gone, or have no holder.
    pub removed: u64,
}

impl ChangeCounts {
    /// The sum of all kinds of changes.
    pub const fn changed(&self) -> u64 {
        self.moved + self.added + self.removed
    }
}

/// Sums up the batches that an import has stored so far.
#[derive(Default)]
pub(crate) struct ImportedBatches {
    pub count: u64,
    /// The size of all batches, without the header that leasehold adds to each.
    pub bytes: u64,
    pub first_revision: Revision,
    pub last_revision: Revision,
    pub first_time: ClusterTime,
    pub last_time: ClusterTime,
    /// The format of the last whole batch.
    pub format: String,
    /// The leases of the last batch.
    pub leases: LeaseBatch,
}

impl ImportedBatches {
    pub(crate) fn add(&mut self, size_record: &SizeRecord, bytes: u64, leases: LeaseBatch) {
        if self.count == 0 {
            self.first_revision = size_record.revision;
            self.first_time = size_record.time;
        }
        self.count += 1;
        self.bytes += bytes;
        self.last_revision = size_record.revision;
        self.last_time = size_record.time;
        if !size_record.is_delta() {
            self.format.clone_from(&size_record.format);
        }
        self.leases = leases;
    }
}

/// Counts of the lines of a dump.
#[derive(Clone, Debug, Default, Serialize)]
pub struct DumpCounts {
    /// All lines.
    pub lines: u64,
    /// Lines that have neither a batch nor the replicas of a partition. This includes the lines of
    /// the configuration.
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
    /// The largest number of replicas that any of its partitions has.
    pub replicas: u32,
}
