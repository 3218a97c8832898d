//! The present state of the daemon, its drivers and its nodes, as `GET /v1/status` returns it. The
//! `ViewUpdater` and the state machine fill it in, and the view holds the latest one. The comments
//! of the types that derive `JsonSchema` are published in `/openapi.json`.

use leasehold_format::model::identity::ClusterIdentity;
use leasehold_format::model::ids::{AvailabilityZone, GroupId, NodeId, NodeName};
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::assumed_ages::AssumedAges;
use leasehold_metadata::catalog::imported_listings::ImportedListings;
use leasehold_metadata::catalog::members::MemberState;
use leasehold_metadata::catalog::settings::StoreSettings;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The status of the daemon. Counts and totals start with the process.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Status {
    /// Version of leasehold.
    pub version: String,
    /// Process id.
    pub pid: u32,
    /// A random text that is new with each start of the process. In a container, `pid` is not.
    #[serde(default)]
    #[schemars(!default)]
    pub start_id: String,
    /// URL of the server.
    pub url: String,
    /// Why the cluster is degraded, if it is.
    pub error: Option<String>,
    /// Why this process can't use the store now.
    pub store_error: Option<String>,
    /// Why the active driver grants no new leases now, and for how long, if it waits for leases
    /// that the store may have lost.
    pub lease_wait: Option<String>,
    /// If etcd's history is not compacted, or too rarely: why this driver does not compact it, and
    /// what to do. All leases stop when etcd reaches its quota.
    pub compaction_warning: Option<String>,
    /// Kind of the store: `sled`, `memory` or `etcd`.
    pub store: String,
    /// Data directory, if the store has one.
    pub data: Option<String>,
    /// Format of new batches. In the layout `delta`, it is the format of the snapshots.
    pub format: String,
    /// Layout of the store: `full` or `delta`.
    #[schemars(extend("enum" = ["full", "delta"]))]
    pub layout: String,
    /// A batch is stored in full if it would be the delta with this number. Successive renewals
    /// count as one delta.
    pub snapshot_every: u64,
    /// For a cluster that was imported without the starts of its leases: the ages that they got.
    pub assumed_starts: Option<AssumedAges>,
    /// For a cluster that was imported from several listings: the history that they have become.
    pub listings: Option<ImportedListings>,
    /// Speed of cluster time: a factor, or `max`.
    pub speed: String,
    /// Seed of the cluster.
    pub seed: u64,
    /// Cluster time, milliseconds since the Unix epoch.
    pub time: u64,
    /// Cluster time since the start, milliseconds.
    pub elapsed_ms: u64,
    /// Revision of the stored batch.
    pub revision: u64,
    /// Number of tables.
    pub tables: u64,
    /// Partitions that should have a lease.
    pub groups: u64,
    /// Leases in the stored batch.
    pub leases: u64,
    /// Partitions that a node serves now. A driver adds up what its nodes report, and counts a
    /// node only while the last renewal that the node has confirmed is valid.
    pub served: u64,
    /// Partitions that may or may not be served. They have a valid lease, but its holder does not
    /// report to this driver.
    pub unknown: u64,
    /// The current or the latest time during which partitions were not served. A simulation gives
    /// its oldest open outage, or the one that has ended last. A driver goes by the reports of its
    /// nodes, so this time begins some seconds before the outage is recorded.
    pub outage: Option<UnservedPeriod>,
    /// Number of outages whose end this process has recorded.
    pub outages: u64,
    /// Number of recorded outages that have not ended.
    pub open_outages: u64,
    /// Duration of the longest outage that has ended, milliseconds.
    pub longest_outage_ms: u64,
    /// Accepted leases that have not expired, including those of nodes that are down.
    pub accepted: u64,
    /// Partitions without a running replica.
    pub without_candidate: u64,
    /// Granted leases, including those that their holder never accepted.
    pub granted: u64,
    /// Accepted leases that expired, except those that ended as planned, for example after
    /// `stop-node`.
    pub expired: u64,
    /// Stored renewals.
    pub renewals: u64,
    /// Stored batches.
    pub batches: u64,
    /// Batches that were stored in full.
    pub snapshots: u64,
    /// Bytes of the stored snapshots.
    pub snapshot_bytes: u64,
    /// Bytes of the stored deltas.
    pub delta_bytes: u64,
    /// Bytes of all keys and values that were stored, up to the latest batch.
    pub total_stored_bytes: u64,
    /// Bytes of the same batches in the naive format.
    pub total_naive_bytes: u64,
    /// Real time since the event loop started, microseconds.
    pub real_us: u64,
    /// When all partitions were served for the first time.
    pub first_all_served: Option<FirstAllServed>,
    /// Batch writes that had a conflict, failed, or have an unknown outcome.
    pub writes_unconfirmed: u64,
    /// Bytes of the record of the latest batch: the whole batch or a delta.
    pub record_bytes: u64,
    /// Bytes of the same batch in the naive format.
    pub naive_bytes: u64,
    /// The latest sample of the leases in the formats `naive`, `compact` and `columnar`.
    pub format_sample: Option<FormatSample>,
    /// Stored batches from which Ignite 3.1.0 would read wrong holders. Counted only with the
    /// model `ignite-3`.
    pub misread_batches: u64,
    /// Time to encode the latest batch and its checksum, microseconds.
    pub encode_us: u64,
    /// Time to check and decode the latest batch and to compare it with the previous one,
    /// microseconds. A simulation that is faster than real time leaves out whole batches that only
    /// renew, because it does not decode them. 0 until a batch has been decoded.
    pub decode_us: u64,
    /// Time that the store took to write the latest batch, microseconds. It includes a simulated
    /// delay.
    pub store_us: u64,
    /// The times of the batches that this process has committed. Null before the first one.
    pub commit_times: Option<CommitTimes>,
    /// Margin of the latest renewal, milliseconds. This is the time that was left on the leases
    /// when the renewal was stored, minus the maximum clock skew. The model `ignite-3` also
    /// subtracts `clock-skew`.
    pub margin_ms: Option<i64>,
    /// The lowest margin of all renewals, milliseconds.
    pub lowest_margin_ms: Option<i64>,
    /// If the next renewal is late: the margin that it would have if it were stored now,
    /// milliseconds. It is late when the leases have less than a quarter of the lease interval
    /// left. Leases that end as planned, such as those of a dropped table, need no renewal.
    pub overdue_margin_ms: Option<i64>,
    /// The assumptions of the safety argument that a simulation has broken.
    #[serde(default)]
    #[schemars(!default)]
    pub broken_assumptions: Vec<String>,
    /// `run` for a simulated cluster, `driver` for the driver of node processes.
    #[schemars(extend("enum" = ["run", "driver"]))]
    pub command: String,
    /// Id and generation of the cluster. A simulated one has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterIdentity>,
    /// Whether administrators may inject simulated faults.
    pub faults_allowed: bool,
    /// The nodes.
    pub nodes: Vec<NodeStatus>,
    /// The state of each driver: `active`, `standby`, `starting` or `halted`. A simulated driver
    /// can also be `down`, `paused`, or `cut-off` from the store. `leasehold driver` lists only
    /// itself.
    #[schemars(with = "Vec<String>")]
    pub drivers: Vec<DriverState>,
}

impl Status {
    /// The time to which the status refers.
    pub const fn cluster_time(&self) -> ClusterTime {
        ClusterTime::from_millis(self.time)
    }

    /// Sets the format and layout of new batches.
    pub fn set_store_settings(&mut self, store: &StoreSettings) {
        store.format.name().clone_into(&mut self.format);
        store.layout.name().clone_into(&mut self.layout);
        self.snapshot_every = store.batches_per_snapshot().into();
    }
}

/// The times of the batches that a process has committed, as whole batches or as deltas.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CommitTimes {
    /// Number of commits.
    pub commits: u64,
    /// Time to encode a record and its checksum, microseconds.
    pub encode_us: Percentiles,
    /// Time that the store took to write it, microseconds.
    pub store_us: Percentiles,
    /// Whether `store_us` leaves out the sync to the disk, as it does on sled at full speed.
    pub is_sync_deferred: bool,
    /// Whether a simulation has slowed the store for some commits. `store_us` includes these
    /// delays.
    pub has_simulated_delays: bool,
}

/// The median and the 99th percentile of some times.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Percentiles {
    /// The median.
    pub median: f64,
    /// The 99th percentile. Null if there are fewer than 100 times.
    pub p99: Option<f64>,
}

/// The leases of one batch, encoded whole and decoded again in each of three formats.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FormatSample {
    /// Cluster time of the batch, milliseconds since the Unix epoch.
    pub time: u64,
    /// Revision of the batch.
    pub revision: u64,
    /// Number of its leases.
    pub leases: u64,
    /// `naive`, `compact` and `columnar`, in this order.
    pub formats: [FormatMeasurement; 3],
}

/// Size and times of a batch in one format. The times are those of the codec alone, without a
/// store.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FormatMeasurement {
    /// Name of the format.
    pub format: String,
    /// Size without the header of a stored record, bytes.
    pub bytes: Option<u64>,
    /// Median time to encode the batch, microseconds.
    pub encode_us: Option<f64>,
    /// Median time to decode it, microseconds.
    pub decode_us: Option<f64>,
    /// Why the times, and perhaps the size, are null.
    pub note: Option<String>,
}

/// Times at the first moment at which all partitions were served.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FirstAllServed {
    /// Cluster time since the start, milliseconds.
    pub elapsed_ms: u64,
    /// Real time since the start, microseconds.
    pub real_us: u64,
}

/// A time during which no node served some partitions that had been served before. Times are
/// cluster time in milliseconds since the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct UnservedPeriod {
    /// When the first partition stopped being served.
    pub from: u64,
    /// When all partitions were served again; null while it lasts.
    pub to: Option<u64>,
    /// Number of partitions that were not served for some time.
    pub groups: u64,
    /// The longest time for which a single partition was not served, milliseconds.
    pub longest_ms: u64,
    /// Whether the duration and `longest_ms` are upper bounds. A driver knows only what its nodes
    /// reported in the heartbeats before and after the outage.
    pub is_upper_bound: bool,
}

/// The state of a node in the status.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// The node is running.
    Up,
    /// The node is running, but its clock differs from cluster time by more than the maximum skew.
    WrongClock,
    /// A simulated node that is paused by a fault.
    Paused,
    /// A simulated node that can't reach its driver. It serves until its leases expire.
    CutOff,
    /// The node is running, but the checks of its `--service-health` fail.
    ServiceDown,
    /// The node does not report to this driver, but may still serve.
    Unknown,
    /// The node is not running, or it does not report and holds no lease.
    Down,
}

impl NodeState {
    /// The name of the state, as in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::WrongClock => "wrong-clock",
            Self::Paused => "paused",
            Self::CutOff => "cut-off",
            Self::ServiceDown => "service-down",
            Self::Unknown => "unknown",
            Self::Down => "down",
        }
    }
}

/// The state of a driver in the status.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DriverState {
    /// It grants and renews the leases.
    Active,
    /// It is ready to take over.
    Standby,
    /// It is not active or a standby yet.
    Starting,
    /// It is a simulated driver that is not running.
    Down,
    /// It is a simulated driver that stands still.
    Paused,
    /// It is a simulated driver that can't talk to the store.
    CutOff,
    /// It has found stored data that it can't read and must not overwrite.
    Halted,
}

/// The status of a node.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeStatus {
    /// Name.
    pub name: NodeName,
    /// Id of the present incarnation. Null if the node is down.
    pub id: Option<NodeId>,
    /// `wrong-clock`: up, but its clock differs by more than the maximum skew, so that it gets no
    /// new leases. `service-down`: up, but its `--service-health` fails, so that its leases go to
    /// other replicas. `unknown`: it does not report to this driver, but may still serve.
    /// `cut-off`: a simulated node can't talk to its driver, and serves until its leases expire.
    #[schemars(with = "String")]
    #[schemars(extend("enum" = ["up", "wrong-clock", "paused", "cut-off", "service-down", "unknown", "down"]))]
    pub state: NodeState,
    /// Its part in the cluster. A removed node is not listed.
    pub membership: MemberState,
    /// Whether it can take leases: it is up, is not draining, and is able to serve. Shares and the
    /// average load count only such nodes.
    pub can_take_leases: bool,
    /// Its availability zone, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub availability_zone: Option<AvailabilityZone>,
    /// If it is draining: the leases that no other node can take. A standby driver does not know
    /// them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept: Option<KeptLeases>,
    /// If it has failed or stopped recently: time until leases move to it for even shares,
    /// milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trusted_in_ms: Option<u64>,
    /// The leases under which it serves. For a node process, that is what it reports. For a paused
    /// node, these are the valid leases that it holds.
    pub leases: u64,
    /// Number of its starts since this process started.
    pub starts: u64,
    /// Difference between its clock and cluster time, milliseconds; negative if the clock is
    /// behind.
    pub clock_ahead_ms: f64,
}

impl NodeStatus {
    /// The leases under which the node serves now. A paused node serves nothing.
    pub(crate) fn serving_leases(&self) -> u64 {
        let is_running = matches!(
            self.state,
            NodeState::Up | NodeState::WrongClock | NodeState::CutOff
        );
        if is_running { self.leases } else { 0 }
    }
}

/// The leases that a draining node keeps, because no other replica is up and not draining.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeptLeases {
    /// Their number.
    pub count: u64,
    /// The group ids of the first 100 leases.
    pub groups: Vec<GroupId>,
}

impl KeptLeases {
    /// Counts these groups and lists the first 100. Returns `None` if `groups` is empty.
    pub fn of(groups: &[GroupId]) -> Option<Self> {
        (!groups.is_empty()).then(|| Self {
            count: groups.len() as u64,
            groups: groups.iter().take(100).copied().collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_have_the_names_that_the_api_describes() {
        let schema = schemars::schema_for!(NodeStatus).to_value();
        let names = schema["properties"]["state"]["enum"].as_array().unwrap();
        assert_eq!(names.len(), 7);
        for name in names {
            assert_eq!(name, NodeState::deserialize(name).unwrap().name());
        }
        let drivers = [
            DriverState::Active,
            DriverState::Standby,
            DriverState::Starting,
            DriverState::Down,
            DriverState::Halted,
        ];
        let expected = serde_json::json!(["active", "standby", "starting", "down", "halted"]);
        assert_eq!(serde_json::to_value(drivers).unwrap(), expected);
    }
}
