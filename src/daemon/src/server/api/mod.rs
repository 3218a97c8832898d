//! Types of the JSON responses, which the command line reads too. The submodules contain the
//! request handlers.
//!
//! Times are milliseconds since the Unix epoch, except the hybrid timestamps in a lease.

pub(super) mod backup;
pub mod batches;
pub(super) mod connect;
pub mod leases;
pub(super) mod load;
pub(super) mod operations;
pub mod outages;
pub mod paging;
pub mod query;
pub mod sizes;
pub(super) mod status;
pub mod table_sizes;
pub(super) mod tables;
pub(super) mod time_range;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;

use leasehold_embed::statistics::Windows;
use leasehold_exchange::packet::Version;
use leasehold_exchange::stats::{Direction, Label, PacketStats, Peer, PeerState};
use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::{GroupId, GroupKind, NodeId, NodeName, ObjectId};
use leasehold_format::model::lease::{Lease, LeaseState};
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::outages::{Outage, OutageRecord, OutageStep};
use leasehold_metadata::records::SizeRecord;
pub use leasehold_metadata::reports::lease_entries::LeaseEntry;
use leasehold_metadata::reports::summary::SizeSummary;
use leasehold_sketch::key::{MAX_KEY_LEN, RequestKey};
use leasehold_sketch::split::{KeyShare, WeightDistribution, hot_keys, split};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::live_event::{LiveEvent, Renewal};
use crate::server::api::paging::Cursor;
use crate::status::{DriverState, NodeStatus};
use crate::timeline::HolderCounts;
use crate::view::Exchange;

/// An error: problem details (RFC 9457).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Problem {
    /// Name of the HTTP status.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// What is wrong, and what to do.
    pub detail: String,
}

/// `GET /v1/outages/{number}`
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct OutageDetails {
    /// Times and cause.
    #[serde(flatten)]
    pub outage: Outage,
    /// What the cause means, and what can't be known.
    pub explanation: String,
    /// The steps, ascending by time.
    pub timeline: Vec<OutageStep>,
    /// The tables and distribution zones with partitions that were not served, ascending.
    pub tables: Vec<AffectedTable>,
}

/// A table or distribution zone in an outage.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AffectedTable {
    /// The table or distribution zone.
    pub table: ObjectId,
    /// Number of its partitions that were not served.
    pub partitions: u64,
}

impl From<OutageRecord> for OutageDetails {
    fn from(record: OutageRecord) -> Self {
        let mut tables = BTreeMap::<ObjectId, u64>::new();
        for group in record.groups.iter() {
            *tables.entry(group.into()).or_default() += 1;
        }
        let tables = tables.into_iter();
        Self {
            explanation: record.explanation(),
            outage: record.outage,
            timeline: record.timeline,
            tables: tables
                .map(|(table, partitions)| AffectedTable { table, partitions })
                .collect(),
        }
    }
}

/// `GET /healthz`
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Health {
    /// `ok` or `degraded`.
    #[schemars(extend("enum" = ["ok", "degraded"]))]
    pub status: String,
    /// What is wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Number of partitions that a node serves. The process can be healthy even if some partitions
    /// are not served.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub served: Option<u64>,
    /// Number of partitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups: Option<u64>,
}

impl Health {
    /// The health of a process with this error, if any.
    pub(crate) fn new(error: Option<String>) -> Self {
        let status = if error.is_none() { "ok" } else { "degraded" };
        Self {
            status: status.to_owned(),
            error,
            served: None,
            groups: None,
        }
    }
}

/// `GET /v1/batches`
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Batches {
    /// One size record for each stored batch, oldest first.
    pub rows: Vec<SizeRecord>,
    /// Summary of these size records.
    pub summary: SizeSummary,
    /// The value of `since` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
}

/// `GET /v1/leases`
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Leases {
    /// Revision of the batch.
    pub revision: u64,
    /// Cluster time to which the states refer.
    pub time: u64,
    /// Leases, ordered by group id.
    pub leases: Vec<LeaseEntry>,
    /// The value of `after` for the next page, which then shows the same revision. Null on the
    /// last page.
    #[serde(with = "optional_text")]
    #[schemars(with = "Option<String>")]
    pub next: Option<Cursor<GroupId>>,
    /// Why the leases of this revision can be wrong. Present only for a batch that was imported
    /// from Ignite although it has ambiguous holders, or is cut off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt: Option<String>,
}

/// `GET /v1/leases/{kind}/{object}/{partition}`
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LeaseDetails {
    /// Revision of the batch.
    pub revision: u64,
    /// Cluster time to which `state` and `valid` refer.
    pub time: u64,
    /// State of the lease.
    pub state: LeaseState,
    /// Whether the holder may serve.
    pub valid: bool,
    /// Revision of the last change, as in a list of leases. Absent if the request names a
    /// revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed: Option<u64>,
    /// The lease.
    pub lease: Lease,
    /// Why the leases of this revision can be wrong. Present only for a batch that was imported
    /// from Ignite although it has ambiguous holders, or is cut off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt: Option<String>,
}

impl LeaseDetails {
    /// Describes a lease from the batch of `revision`, with the state that it has at `time`.
    pub fn new(revision: u64, time: ClusterTime, lease: Lease) -> Self {
        let state = LeaseState::at(&lease, time);
        Self {
            revision,
            time: time.millis(),
            state,
            valid: state.is_valid(),
            changed: None,
            lease,
            doubt: None,
        }
    }
}

/// `GET /v1/primary/{kind}/{object}/{partition}`
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct PrimaryLease {
    /// Time to which the response refers.
    pub at: u64,
    /// The lease, which is valid at that time on every clock of the cluster.
    pub lease: Lease,
}

/// `GET /v1/tables`
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Tables {
    /// Revision of the batch.
    pub revision: u64,
    /// Names of the nodes.
    pub nodes: Vec<NodeName>,
    /// Tables and distribution zones, ordered by id.
    pub tables: Vec<TableEntry>,
    /// The value of `after` for the next page, which then shows the same revision. Null on the
    /// last page.
    pub next: Option<String>,
}

/// A table or distribution zone.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TableEntry {
    /// Whether it is a table or a distribution zone.
    pub kind: GroupKind,
    /// Its id.
    pub id: i32,
    /// The leaseholder of each partition, as an index into `nodes`. Null without a valid lease,
    /// and if the holder has stopped since.
    pub holders: Vec<Option<u32>>,
}

/// `GET /v1/nodes`
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Nodes {
    /// Cluster time.
    pub time: u64,
    /// The nodes.
    pub nodes: Vec<NodeStatus>,
    /// State of each placement driver: `active`, `standby`, `starting`, `down` or `halted`.
    #[schemars(with = "Vec<String>")]
    pub drivers: Vec<DriverState>,
    /// Why new leases wait and for how long, as in `/v1/status`. No lease moves meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_wait: Option<String>,
}

/// `GET /v1/nodes/{node}/key-statistics`
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeWindows {
    /// The last window that the server has received from the node.
    #[serde(flatten)]
    pub windows: Windows,
    /// Cluster time at which the server received it.
    pub received_at: u64,
    /// Why a newer window is missing.
    pub error: Option<String>,
}

/// `GET /v1/formats`
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Formats {
    /// Revision of the batch.
    pub revision: u64,
    /// Number of leases in the batch.
    pub leases: u64,
    /// Size of the batch in each format, bytes. Null if the format cannot represent it.
    pub bytes: BTreeMap<String, Option<u64>>,
    /// Estimated entropy of the batch, bytes. This is the smallest size that leasehold's
    /// statistical model of leases allows. A different model could need less.
    pub entropy: u64,
}

impl Formats {
    /// Encodes a batch in each format, as a driver would store it whole.
    pub fn of(revision: u64, batch: &LeaseBatch) -> Self {
        let batch = &batch.clone().normalized();
        let size = |format| match format {
            Format::Naive => Some(codec::naive_size(batch) as u64),
            _ => Some(codec::encode(format, batch).ok()?.len() as u64),
        };
        let sizes = Format::NAMED.map(|format| (format.name().to_owned(), size(format)));
        Self {
            revision,
            leases: batch.len() as u64,
            bytes: BTreeMap::from(sizes),
            entropy: codec::breakdown::estimate_size(batch),
        }
    }
}

/// `GET /v1/renewals`
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct RenewalList {
    /// The last renewals, oldest first.
    pub renewals: Vec<Renewal>,
}

/// `GET /v1/timeline`
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct TimelineResponse {
    /// Events, oldest first. At most 1,000.
    pub events: Vec<Arc<LiveEvent>>,
    /// Names of the nodes of the cluster, and then those of the removed nodes that have held
    /// leases in this time.
    pub nodes: Vec<NodeName>,
    /// Leases of these nodes, oldest first. An entry for each change, at most one per second.
    pub holders: Vec<HolderCounts>,
}

/// Response to a change that is in progress.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Accepted {
    /// Description of the change.
    pub accepted: String,
}

/// `POST /v1/tables`
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct CreatedTables {
    /// Id of the first new table.
    pub first: i32,
    /// Id of the last new table.
    pub last: i32,
}

/// For `#[serde(with)]`: an optional value as the text of its `Display` and `FromStr`
/// implementations.
pub(super) mod optional_text {
    use std::fmt::Display;
    use std::str::FromStr;

    use serde::de::Error as _;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<T: Display, S: Serializer>(
        value: &Option<T>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        value.as_ref().map(T::to_string).serialize(to)
    }

    pub(crate) fn deserialize<'de, T, D>(from: D) -> Result<Option<T>, D::Error>
    where
        T: FromStr<Err: Display>,
        D: Deserializer<'de>,
    {
        let text = Option::<String>::deserialize(from)?;
        let value = text.map(|text| text.parse()).transpose();
        value.map_err(D::Error::custom)
    }
}

/// `GET /v1/peers`: traffic with the node processes since the server started.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ExchangeStatus {
    /// Cluster time.
    pub time: u64,
    /// Nodes that have connected at least once, ordered by name.
    pub peers: Vec<PeerEntry>,
    /// Sum of the sent packets.
    pub sent: TrafficSummary,
    /// Sum of the received packets.
    pub received: TrafficSummary,
    /// Traffic by node, direction, kind and compression.
    pub counts: Vec<CountEntry>,
}

impl ExchangeStatus {
    /// Sums up the traffic in `exchange`. `time` is the cluster time that the response shows.
    pub(crate) fn new(time: ClusterTime, exchange: &Exchange) -> Self {
        let counts: Vec<_> = exchange.counts.iter().map(CountEntry::from).collect();
        let sum = |direction: Direction| {
            let counts = counts
                .iter()
                .filter(|count| count.direction == direction.name());
            TrafficSummary::from(counts.map(|count| count.traffic).sum::<TrafficTotals>())
        };
        Self {
            time: time.millis(),
            peers: exchange.peers.iter().map(PeerEntry::from).collect(),
            sent: sum(Direction::Sent),
            received: sum(Direction::Received),
            counts,
        }
    }
}

/// A node process that has connected at least once.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PeerEntry {
    /// Name of the node.
    pub name: NodeName,
    /// Id of its last connected incarnation.
    pub id: NodeId,
    /// Host name of its machine.
    pub host: String,
    /// Address of its HTTP server, `HOST:PORT`. Null if unknown.
    pub address: Option<String>,
    /// `local` or `remote`: whether it runs on the server's machine.
    #[schemars(extend("enum" = ["local", "remote"]))]
    pub locality: String,
    /// Protocol version in use. Null if both sides support no common version.
    pub version: Option<Version>,
    /// Oldest version that the node supports.
    pub oldest_version: Version,
    /// Newest version that the node supports.
    pub newest_version: Version,
    /// Cluster time at which it connected. Null while disconnected.
    pub connected_since: Option<u64>,
    /// Why its last connection ended. Null while connected.
    pub ended: Option<String>,
    /// Size of its send queue, bytes.
    pub queued_bytes: u64,
    /// Revision of the leases that were last sent to it, or 0.
    pub sent_revision: u64,
    /// Number of its connections so far.
    pub connections: u64,
}

impl From<&Peer> for PeerEntry {
    fn from(peer: &Peer) -> Self {
        let (connected_since, ended) = match &peer.state {
            PeerState::Connected(since) => (Some(since.millis()), None),
            PeerState::Disconnected(reason) => (None, Some(reason.clone())),
        };
        Self {
            name: peer.name.clone(),
            id: peer.id,
            host: peer.host.clone(),
            address: peer.address.clone(),
            locality: peer.locality.name().to_owned(),
            version: peer.version,
            oldest_version: peer.supported_versions.min,
            newest_version: peer.supported_versions.max,
            connected_since,
            ended,
            queued_bytes: peer.queued_bytes,
            sent_revision: peer.sent_revision,
            connections: peer.connections,
        }
    }
}

/// Packets of one kind, direction and compression that were exchanged with a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CountEntry {
    /// Name of the node.
    pub peer: NodeName,
    /// `local` or `remote`: whether the node runs on the server's machine.
    #[schemars(extend("enum" = ["local", "remote"]))]
    pub locality: String,
    /// `sent` or `received`.
    #[schemars(extend("enum" = ["sent", "received"]))]
    pub direction: String,
    /// Kind of the packets, such as `leases`.
    pub kind: String,
    /// Compression: `none`, `lz4` or `zstd`.
    #[schemars(extend("enum" = ["none", "lz4", "zstd"]))]
    pub method: String,
    /// Number and size of the packets.
    #[serde(flatten)]
    pub traffic: TrafficTotals,
}

impl From<(&Label, &PacketStats)> for CountEntry {
    fn from((label, stats): (&Label, &PacketStats)) -> Self {
        let mut traffic = TrafficTotals {
            packets: stats.packets,
            raw_bytes: stats.raw_bytes,
            wire_bytes: stats.wire_bytes,
            ..TrafficTotals::default()
        };
        if label.direction == Direction::Sent {
            traffic.compressor_bytes = stats.compressor_input_bytes;
            traffic.compressed_bytes = stats.compressor_output_bytes(label.compression);
        }
        Self {
            peer: label.peer.clone(),
            locality: label.locality.name().to_owned(),
            direction: label.direction.name().to_owned(),
            kind: label.kind.name().to_owned(),
            method: label.compression.name().to_owned(),
            traffic,
        }
    }
}

/// Number and size of packets.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct TrafficTotals {
    /// Number of packets.
    pub packets: u64,
    /// Bodies before compression, bytes.
    pub raw_bytes: u64,
    /// Input of the compressor, bytes. 0 for received packets.
    pub compressor_bytes: u64,
    /// Output of the compressor, bytes: packets as sent, or the input where compression did not
    /// help.
    pub compressed_bytes: u64,
    /// Packets on the wire, headers included, bytes.
    pub wire_bytes: u64,
}

impl std::iter::Sum for TrafficTotals {
    fn sum<I: Iterator<Item = Self>>(totals: I) -> Self {
        totals.fold(Self::default(), |sum, traffic| Self {
            packets: sum.packets + traffic.packets,
            raw_bytes: sum.raw_bytes + traffic.raw_bytes,
            compressor_bytes: sum.compressor_bytes + traffic.compressor_bytes,
            compressed_bytes: sum.compressed_bytes + traffic.compressed_bytes,
            wire_bytes: sum.wire_bytes + traffic.wire_bytes,
        })
    }
}

/// Traffic and its compression ratios.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct TrafficSummary {
    /// Number and size of the packets.
    #[serde(flatten)]
    pub traffic: TrafficTotals,
    /// `compressor_bytes / compressed_bytes`. Null without compressed packets.
    pub compression_ratio: Option<f64>,
    /// `raw_bytes / wire_bytes`. Below 1 if most packets are small, because headers count too.
    pub raw_to_wire: Option<f64>,
}

impl From<TrafficTotals> for TrafficSummary {
    fn from(traffic: TrafficTotals) -> Self {
        let ratio = |from: u64, to: u64| (from > 0 && to > 0).then(|| from as f64 / to as f64);
        Self {
            compression_ratio: ratio(traffic.compressor_bytes, traffic.compressed_bytes),
            raw_to_wire: ratio(traffic.raw_bytes, traffic.wire_bytes),
            traffic,
        }
    }
}

/// `GET /v1/hot`: load of the nodes, and the tables and keys that cause it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HotTables {
    /// Cluster time.
    pub time: u64,
    /// The latest window that had requests. If none had any, the latest one. Null before the first
    /// report.
    pub window: Option<Window>,
    /// Time until node processes will have reported the present window, milliseconds. Null for
    /// simulated nodes.
    pub next_report_in_ms: Option<u64>,
    /// Cost of all requests in the last window of each node.
    pub cost: u64,
    /// Nodes, ordered by name.
    pub nodes: Vec<NodeCost>,
    /// Tables and distribution zones with the highest cost, highest first.
    pub tables: Vec<HotTable>,
}

/// `GET /v1/hot/{kind}/{object}`
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HotTableDetails {
    /// Cluster time.
    pub time: u64,
    /// The latest window that had requests. If none had any, the latest one. Null before the first
    /// report.
    pub window: Option<Window>,
    /// Time until node processes will have reported the present window, milliseconds. Null for
    /// simulated nodes.
    pub next_report_in_ms: Option<u64>,
    /// The table or distribution zone.
    pub table: HotTable,
}

/// A span of cluster time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Window {
    /// First millisecond.
    pub begin: u64,
    /// First millisecond after the window.
    pub end: u64,
}

/// Load of a node.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeCost {
    /// Name of the node.
    pub name: NodeName,
    /// Number of accepted leases that it holds.
    pub leases: u64,
    /// Cost of the requests in its last reported window. Null if that window is outdated.
    pub cost: Option<u64>,
    /// Share in the cost of all nodes, 0 to 1.
    #[schemars(range(min = 0, max = 1))]
    pub share: Option<f64>,
    /// Cost divided by the average of the nodes that can take leases.
    pub times_average: Option<f64>,
    /// Cluster time since its last report, milliseconds.
    pub age_ms: Option<u64>,
    /// Why a newer report is missing.
    pub error: Option<String>,
}

/// Load of a table or distribution zone.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HotTable {
    /// `table/7` or `zone/1`.
    pub table: ObjectId,
    /// Cost of its requests.
    pub cost: u64,
    /// Share in the cost of all tables, 0 to 1.
    #[schemars(range(min = 0, max = 1))]
    pub share: f64,
    /// Partitions with the highest cost, highest first.
    pub partitions: Vec<HotPartition>,
    /// Distribution of the cost over its keys.
    pub keys: KeyDistribution,
}

/// Load of a partition.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HotPartition {
    /// Number of the partition.
    pub partition: u32,
    /// Cost of its requests.
    pub cost: u64,
    /// Share in the cost of its table, 0 to 1.
    #[schemars(range(min = 0, max = 1))]
    pub share: f64,
    /// Name of the leaseholder. Null without an accepted lease.
    pub holder: Option<NodeName>,
    /// Cost divided by the average cost of a node.
    pub times_average: f64,
    /// Whether `times_average` is above 1. Then no placement can balance the nodes.
    pub exceeds_node: bool,
}

/// Distribution of a table's cost over its keys, estimated from a sample of the requests.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeyDistribution {
    /// Share of the cost whose keys are known, 0 to 1. The other fields refer to this share.
    #[schemars(range(min = 0, max = 1))]
    pub known: f64,
    /// Accuracy of the shares. It is low with few samples, or if the nodes had too little memory
    /// for their keys.
    #[schemars(range(min = 0, max = 1))]
    pub resolution: f64,
    /// Whether a hot key has the maximum length, 1,024 bytes. It then stands for all keys that
    /// begin with it.
    pub has_truncated_key: bool,
    /// Keys with at least 1 % of the cost and twice the resolution, highest first.
    pub hot: Vec<KeyCost>,
    /// Split points for parts of equal cost: the first key of each part except the first.
    pub boundaries: Vec<SplitPoint>,
    /// Highest cost of a part divided by the average cost of a part. Null if no keys are known.
    pub evenness: Option<f64>,
    /// Keys that cost more than an average part. Splitting the table does not help against these.
    pub unsplittable: Vec<KeyCost>,
}

/// Cost of a key.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeyCost {
    /// The key: printable characters unchanged, a backslash as `\\`, and other bytes as `\x00`.
    pub key: String,
    /// Share in the cost of the table, 0 to 1.
    #[schemars(range(min = 0, max = 1))]
    pub share: f64,
}

/// The start of a part.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SplitPoint {
    /// First key of the part, escaped as in `hot`.
    pub key: String,
    /// Share of the table's cost before this key, 0 to 1.
    #[schemars(range(min = 0, max = 1))]
    pub position: f64,
}

impl KeyDistribution {
    /// Summarizes a distribution, with split points for a number of parts.
    pub fn new(distribution: &WeightDistribution, parts: usize) -> Self {
        let split = split(distribution, parts);
        let cost = |key: &KeyShare| KeyCost {
            key: escape_key(&key.key),
            share: key.share,
        };
        let costs = |keys: &[KeyShare]| keys.iter().map(cost).collect();
        let boundaries = split.boundaries.iter().map(|boundary| SplitPoint {
            key: escape_key(&boundary.key),
            position: boundary.position,
        });
        let hot = hot_keys(distribution);
        Self {
            known: distribution.known_share(),
            resolution: distribution.resolution().min(1.0),
            has_truncated_key: hot
                .iter()
                .any(|hot_key| hot_key.key.as_bytes().len() == MAX_KEY_LEN),
            hot: costs(&hot),
            boundaries: boundaries.collect(),
            evenness: (distribution.known_share() > 0.0).then_some(split.imbalance),
            unsplittable: costs(&split.unsplittable),
        }
    }
}

/// A key as text: printable characters unchanged, a backslash as `\\`, and other bytes as `\x00`.
fn escape_key(key: &RequestKey) -> String {
    let mut text = String::new();
    let escape = |text: &mut String, bytes: &[u8]| {
        for byte in bytes {
            // Writing to a string does not fail.
            let _ = write!(text, "\\x{byte:02x}");
        }
    };
    for chunk in key.as_bytes().utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\\' => text.push_str("\\\\"),
                '"' | '\'' => text.push(c),
                _ if c.escape_debug().len() == 1 => text.push(c),
                _ => escape(&mut text, c.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        escape(&mut text, chunk.invalid());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_keys_are_readable_and_unambiguous() {
        for (key, expected) in [
            (&b"user 7 \"x\""[..], "user 7 \"x\""),
            ("größe".as_bytes(), "größe"),
            (b"a\0", "a\\x00"),
            (b"a\\x00", "a\\\\x00"),
            (b"\xff\n\xc3", "\\xff\\x0a\\xc3"),
            ("\u{200b}".as_bytes(), "\\xe2\\x80\\x8b"),
        ] {
            assert_eq!(escape_key(&RequestKey::new(key)), expected);
        }
    }
}
