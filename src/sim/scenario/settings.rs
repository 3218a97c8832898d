//! Sections of a scenario file, and the text form of their values.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use serde::de::DeserializeOwned;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};
use thiserror::Error;

use crate::catalog::storage_policy::StorageFormat;
use crate::codec::Format;
use crate::exchange::compression::CompressionLevel;
use crate::exchange::config::BatchingConfig;
use crate::exchange::packet::{SUPPORTED_VERSIONS, Version};
use crate::model::duration::{micros_text, millis_text, parse_duration, parse_millis};
use crate::model::ids::GroupKind;
use crate::sim::cluster::catalog::Objects;

/// Maximum number of groups: the limit of the readers of batches.
pub const MAX_GROUPS: u64 = 16 * 1024 * 1024;

/// Maximum number of batches from one snapshot to the next. One transaction deletes them.
const MAX_SNAPSHOT_EVERY: u32 = 1_024;

/// Maximum delay of a message or of a store request, microseconds.
pub const MAX_DELAY_US: u64 = 15_000_000;

/// Maximum time-out of a store request, milliseconds.
const MAX_TIMEOUT_MS: u64 = 600_000;

/// Maximum of each time that follows a failure, milliseconds.
const MAX_FAILURE_MS: u64 = 600_000;

/// Maximum number of client requests per second.
const MAX_REQUESTS: u32 = 1_000_000;

/// Maximum number of keys of a table.
const MAX_KEYS: u64 = 1_000_000_000_000;

/// Maximum Zipf exponent. With it, one key gets more than half of all requests.
const MAX_SKEW: f64 = 4.0;

/// Reason why a scenario is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct ScenarioError(pub(crate) String);

impl ScenarioError {
    /// Whether an operation is invalid, or does not fit the other settings.
    pub fn is_about_operation(&self) -> bool {
        self.0.starts_with("operation")
    }
}

/// Why a table, such as that of an operation, can't be deserialized.
pub(crate) struct TableError {
    /// The key whose name or value is wrong. `None` if a key is missing.
    pub key: Option<String>,
    pub reason: String,
}

/// Deserializes a table. Unlike serde, it also finds the key of an error.
pub(crate) fn from_table<T: DeserializeOwned>(table: &Map<String, Value>) -> Result<T, TableError> {
    let parse =
        |table: Map<_, _>| serde_json::from_value::<T>(table.into()).map_err(|it| it.to_string());
    parse(table.clone()).map_err(|reason| {
        let fails_alone = |(key, value): &(&String, &Value)| {
            let mut alone = Map::new();
            alone.insert((*key).clone(), (*value).clone());
            !reason.starts_with("missing field") && parse(alone).is_err_and(|it| it == reason)
        };
        TableError {
            key: table.iter().find(fails_alone).map(|(key, _)| key.clone()),
            reason: format!("{reason}{}", nearest_name_hint(&reason)),
        }
    })
}

/// The valid name that is most like the given one. A name that begins with the given one is a better hint than one with
/// few different letters.
pub fn nearest_name<T: AsRef<str>>(given: &str, valid: impl Iterator<Item = T>) -> Option<T> {
    valid.min_by_key(|valid| {
        let distance = strsim::damerau_levenshtein(given, valid.as_ref());
        (!valid.as_ref().starts_with(given), distance)
    })
}

/// Extends serde's message about an unknown name: returns a hint at the nearest valid one.
fn nearest_name_hint(message: &str) -> String {
    let mut quoted = message.split('`').skip(1).step_by(2);
    let is_unknown = message.starts_with("unknown field") || message.starts_with("unknown variant");
    let (true, Some(given)) = (is_unknown, quoted.next()) else {
        return String::new();
    };
    nearest_name(given, quoted).map_or(String::new(), |valid| format!("\ndid you mean `{valid}`?"))
}

/// Checks that a setting is within its range.
pub(super) fn check_range<T: PartialOrd + Display>(
    name: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<(), ScenarioError> {
    if range.contains(&value) {
        return Ok(());
    }
    let (min, max) = range.into_inner();
    let reason = format!("{name} = {value} is outside {min}..={max}");
    Err(ScenarioError(reason))
}

/// Checks that a time is within its range. `text` writes a time of that unit.
pub(super) fn check_time(
    name: &str,
    time: u64,
    range: RangeInclusive<u64>,
    text: fn(u64) -> String,
) -> Result<(), ScenarioError> {
    if range.contains(&time) {
        return Ok(());
    }
    let [time, min, max] = [time, *range.start(), *range.end()].map(text);
    Err(ScenarioError(format!(
        "{name} = {time} must be from {min} to {max}"
    )))
}

/// Size of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterShape {
    /// Number of tables at the start. Their ids begin at 1.
    pub tables: u32,
    /// Number of partitions of each table.
    pub partitions: u32,
    /// Number of distribution zones at the start. Their ids begin at 1.
    pub zones: u32,
    /// Number of partitions of each zone.
    pub zone_partitions: u32,
    /// Number of nodes. By default they are named node1, node2, …
    pub nodes: u32,
    /// Number of replicas of each partition; at most the number of nodes.
    pub replicas: u32,
    /// Number of placement drivers. One is active, the others are standbys.
    pub drivers: u32,
    /// Newest exchange version of all nodes and drivers at the start.
    pub exchange_version: Version,
}

impl Default for ClusterShape {
    fn default() -> Self {
        Self {
            tables: 1000,
            partitions: 25,
            zones: 0,
            zone_partitions: 25,
            nodes: 3,
            replicas: 3,
            drivers: 1,
            exchange_version: SUPPORTED_VERSIONS.max,
        }
    }
}

impl ClusterShape {
    /// The tables and zones of a new cluster.
    pub fn objects(&self) -> Objects {
        let table = |id| ((GroupKind::Table, id), self.partitions);
        let zone = |id| ((GroupKind::Zone, id), self.zone_partitions);
        let zones = (1..=self.zones as i32).map(zone);
        (1..=self.tables as i32).map(table).chain(zones).collect()
    }

    pub(super) fn validate(&self) -> Result<(), ScenarioError> {
        check_range("nodes", self.nodes, 1..=1_000)?;
        check_range("replicas", self.replicas, 1..=1_000)?;
        check_range("drivers", self.drivers, 1..=100)?;
        check_range(
            "exchange-version",
            self.exchange_version,
            0..=SUPPORTED_VERSIONS.max,
        )?;
        check_range("tables", self.tables, 0..=10_000_000)?;
        check_range("partitions", self.partitions, 1..=1_000_000)?;
        check_range("zones", self.zones, 0..=10_000_000)?;
        check_range("zone_partitions", self.zone_partitions, 1..=1_000_000)?;
        let groups = u64::from(self.tables) * u64::from(self.partitions)
            + u64::from(self.zones) * u64::from(self.zone_partitions);
        if groups > MAX_GROUPS {
            return Err(ScenarioError(format!(
                "the cluster would have {groups} partitions, but a batch holds at most {MAX_GROUPS}"
            )));
        }
        if self.replicas > self.nodes {
            return Err(ScenarioError(format!(
                "replicas = {} is more than nodes = {}: a node holds at most one replica of a partition",
                self.replicas, self.nodes
            )));
        }
        Ok(())
    }
}

/// How batches are stored, and for how long.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StoreSettings {
    /// Format of new batches.
    #[serde(with = "format")]
    pub format: Format,
    /// Whether batches are stored as deltas.
    pub layout: Layout,
    /// With the layout `delta`: one of this many batches is a full snapshot.
    pub snapshot_every: u32,
    /// How long replaced batches are kept, in cluster time.
    #[serde(with = "duration")]
    pub retain: Duration,
    /// How long size rows are kept before they are merged, in cluster time. At least as long as their batches.
    #[serde(with = "duration")]
    pub retain_sizes: Duration,
}

impl Default for StoreSettings {
    fn default() -> Self {
        let StorageFormat {
            format,
            snapshot_every,
        } = StorageFormat::default();
        Self {
            format,
            layout: Layout::Delta,
            snapshot_every,
            retain: Duration::from_secs(10 * 60),
            retain_sizes: Duration::from_secs(24 * 60 * 60),
        }
    }
}

impl StoreSettings {
    /// The storage format that drivers use if all readers support it.
    pub fn storage_format(&self) -> StorageFormat {
        StorageFormat {
            format: self.format,
            snapshot_every: self.batches_per_snapshot(),
        }
    }

    /// Number of batches from one snapshot to the next; 1 if every batch is stored in full.
    pub fn batches_per_snapshot(&self) -> u32 {
        match self.layout {
            Layout::Full => 1,
            Layout::Delta => self.snapshot_every,
        }
    }

    pub(super) fn validate(&self, shape: &ClusterShape) -> Result<(), ScenarioError> {
        if !(2..=MAX_SNAPSHOT_EVERY).contains(&self.snapshot_every) {
            return Err(ScenarioError(format!(
                "snapshot-every = {} is outside 2..={MAX_SNAPSHOT_EVERY}: to store every batch in full, \
                 choose the layout `full`",
                self.snapshot_every
            )));
        }
        if shape.zones > 0 && has_tables_only(self.format) {
            return Err(ScenarioError(format!(
                "zones = {}, but {} carries tables only: use columnar or compact-v2",
                shape.zones, self.format
            )));
        }
        Ok(())
    }
}

/// Whether a format can't store the leases of zones.
pub(super) fn has_tables_only(format: Format) -> bool {
    matches!(format, Format::Naive | Format::CompactV1TablesOnly)
}

/// Whether batches are stored as deltas.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "program", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Layout {
    /// Each batch is stored in full.
    Full,
    /// Snapshots, with deltas between them.
    Delta,
}

impl Layout {
    /// All layouts.
    pub const ALL: [Self; 2] = [Self::Full, Self::Delta];

    /// Name in settings and reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Delta => "delta",
        }
    }
}

/// Delays of messages and of store requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NetworkSettings {
    /// Minimum delay of a message, microseconds.
    pub min_us: u64,
    /// Maximum delay of a message, microseconds. Delays are uniformly distributed.
    pub max_us: u64,
    /// Time that a simulated store needs for a request, microseconds. The median if the time varies.
    pub store_us: u64,
    /// The 99th percentile of this time. By default `store_us`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_p99_us: Option<u64>,
    /// The maximum of this time. By default `store_p99_us`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_max_us: Option<u64>,
    /// Time-out of a store request, milliseconds. After it the outcome is unknown, but a late reply still
    /// counts.
    pub timeout_ms: u64,
}

impl Default for NetworkSettings {
    fn default() -> Self {
        Self {
            min_us: 200,
            max_us: 2_000,
            store_us: 1_000,
            store_p99_us: None,
            store_max_us: None,
            timeout_ms: 1_000,
        }
    }
}

impl NetworkSettings {
    /// Maximum time from a store request to its reply without faults, microseconds.
    pub fn max_request_us(&self) -> u64 {
        2 * self.max_us + self.store_max_us()
    }

    /// The 99th percentile of the store's latency, microseconds.
    pub fn store_p99_us(&self) -> u64 {
        self.store_p99_us.unwrap_or(self.store_us)
    }

    /// The maximum of the store's latency, microseconds.
    pub fn store_max_us(&self) -> u64 {
        self.store_max_us.unwrap_or(self.store_p99_us())
    }

    /// Gives all requests to the store the same latency, microseconds.
    pub fn set_store_us(&mut self, latency: u64) {
        (self.store_us, self.store_p99_us, self.store_max_us) = (latency, None, None);
    }

    /// Draws the store's latency, microseconds. Half of all requests take the median. The others are uniformly
    /// distributed between the given percentiles, so they are slower than those of most real stores.
    pub(crate) fn draw_store_us(&self, rng: &mut ChaCha8Rng) -> u64 {
        match rng.random_range(0..100) {
            ..50 => self.store_us,
            50..99 => rng.random_range(self.store_us..=self.store_p99_us()),
            _ => rng.random_range(self.store_p99_us()..=self.store_max_us()),
        }
    }

    pub(super) fn validate(&self) -> Result<(), ScenarioError> {
        let check = |name, time, range| check_time(name, time, range, micros_text);
        check("network-delay", self.max_us, 0..=MAX_DELAY_US)?;
        check("the minimum of network-delay", self.min_us, 0..=self.max_us)?;
        let (p99, max) = (self.store_p99_us(), self.store_max_us());
        check("store-latency", max, 0..=MAX_DELAY_US)?;
        check("p99 of store-latency", p99, self.store_us..=max)?;
        check_time(
            "store-timeout",
            self.timeout_ms,
            1..=MAX_TIMEOUT_MS,
            millis_text,
        )
    }
}

/// Packets between drivers and nodes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Exchange {
    /// Compression of packets to other hosts.
    pub compression: CompressionLevel,
    /// A packet is sent when this number of rows is pending; −1 leaves it to the writer.
    pub min_rows: i64,
    /// A packet is sent when this number of bytes is pending; −1 leaves it to the writer.
    pub min_bytes: i64,
    /// Pending rows are sent after this time at the latest, milliseconds.
    pub flush_ms: u64,
    /// Maximum number of bytes in flight to one node.
    pub queue_bytes: u64,
    /// Oldest packet version that drivers support.
    pub min_version: Version,
    /// Newest packet version that drivers support.
    pub max_version: Version,
}

impl Default for Exchange {
    fn default() -> Self {
        let batching = BatchingConfig::default();
        Self {
            compression: batching.compression,
            min_rows: batching.min_rows,
            min_bytes: batching.min_bytes,
            flush_ms: batching.flush_ms,
            queue_bytes: batching.queue_bytes,
            min_version: SUPPORTED_VERSIONS.min,
            max_version: SUPPORTED_VERSIONS.max,
        }
    }
}

impl Exchange {
    /// Batching, compression and queueing of packets.
    pub fn batching_config(&self) -> BatchingConfig {
        BatchingConfig {
            compression: self.compression,
            min_rows: self.min_rows,
            min_bytes: self.min_bytes,
            flush_ms: self.flush_ms,
            queue_bytes: self.queue_bytes,
        }
    }

    pub(super) fn validate(&self) -> Result<(), ScenarioError> {
        let batching = self.batching_config().validate();
        batching.map_err(|reason| ScenarioError(format!("exchange.{reason}")))?;
        let max_version = SUPPORTED_VERSIONS.max;
        check_range("exchange.max_version", self.max_version, 0..=max_version)?;
        check_range(
            "exchange.min_version",
            self.min_version,
            0..=self.max_version,
        )
    }
}

/// Requests of simulated clients. Each table's keys are divided into ranges, one for each partition.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Load {
    /// Number of requests per second of cluster time, over all tables. With 0 there are no clients.
    pub requests: u32,
    /// Number of keys of each table.
    pub keys: u64,
    /// Exponent of the Zipf distribution of tables and keys. With 0 all are requested equally often.
    pub skew: f64,
    /// Key statistics sample one of this many cost units.
    pub sample_every: u64,
}

impl Default for Load {
    fn default() -> Self {
        Self {
            requests: 0,
            keys: 1_000_000,
            skew: 0.8,
            sample_every: 10,
        }
    }
}

impl Load {
    pub(super) fn validate(&self) -> Result<(), ScenarioError> {
        check_range("load.requests", self.requests, 0..=MAX_REQUESTS)?;
        check_range("load.keys", self.keys, 1..=MAX_KEYS)?;
        check_range("load.skew", self.skew, 0.0..=MAX_SKEW)?;
        check_range("load.sample_every", self.sample_every, 1..=1_000_000)
    }
}

/// Clocks of nodes and drivers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Clocks {
    /// Maximum initial offset of a clock, milliseconds. Each clock is ahead by a random offset.
    pub max_offset_ms: u64,
    /// Maximum offset of a clock whatever happens to it, milliseconds. The default is the protocol's
    /// `max_skew_ms`; with a larger offset leases are not safe.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bound_ms: Option<u64>,
    /// The monotonic clock of each node is fast or slow by this rate, parts per million.
    pub drift_ppm: u64,
}

/// Times that follow a failure, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Failures {
    /// Time until a node that is down leaves the topology.
    pub detection_ms: u64,
    /// Time until a node that has started joins the topology.
    pub join_ms: u64,
    /// Time until a group that lost its leader has a new one.
    pub election_ms: u64,
    /// Maximum time that a replica needs to catch up before it accepts a lease.
    pub catch_up_ms: u64,
}

impl Failures {
    pub(super) fn validate(&self) -> Result<(), ScenarioError> {
        let check = |name, time| check_time(name, time, 0..=MAX_FAILURE_MS, millis_text);
        check("detection", self.detection_ms)?;
        check("join", self.join_ms)?;
        check("election", self.election_ms)?;
        check("catch-up", self.catch_up_ms)
    }
}

impl Default for Failures {
    fn default() -> Self {
        Self {
            detection_ms: 1_000,
            join_ms: 100,
            election_ms: 500,
            catch_up_ms: 20,
        }
    }
}

/// Durations as text, for example `2500ms` or `10m`.
pub(super) mod duration {
    use super::*;

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        let text = String::deserialize(from)?;
        parse_duration(&text).map_err(D::Error::custom)
    }

    pub fn serialize<S: Serializer>(value: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&humantime::format_duration(*value))
    }
}

/// Optional durations as text.
pub(super) mod optional_duration {
    use super::*;

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
        duration::deserialize(from).map(Some)
    }

    pub fn serialize<S: Serializer>(value: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
        match value {
            Some(value) => duration::serialize(value, to),
            None => to.serialize_none(),
        }
    }
}

/// Optional milliseconds as text with a sign, for example `-500ms`.
pub(super) mod signed_millis {
    use super::*;

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<i64>, D::Error> {
        let text = String::deserialize(from)?;
        let (sign, time) = text
            .strip_prefix('-')
            .map_or((1, &*text), |time| (-1, time));
        Ok(Some(
            sign * parse_millis(time).map_err(D::Error::custom)? as i64,
        ))
    }

    pub fn serialize<S: Serializer>(value: &Option<i64>, to: S) -> Result<S::Ok, S::Error> {
        value.map(|millis| format!("{millis}ms")).serialize(to)
    }
}

/// Formats by name.
mod format {
    use super::*;

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Format, D::Error> {
        let text = String::deserialize(from)?;
        text.parse().map_err(D::Error::custom)
    }

    pub fn serialize<S: Serializer>(value: &Format, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(value.name())
    }
}
