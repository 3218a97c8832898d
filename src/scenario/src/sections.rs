//! Sections of a scenario file, and the text form of their values.

use std::fmt::Display;
use std::ops::RangeInclusive;

use leasehold_exchange::compression::CompressionLevel;
use leasehold_exchange::config::BatchingConfig;
use leasehold_exchange::packet::{SUPPORTED_VERSIONS, Version};
use leasehold_format::model::ids::GroupKind;
use leasehold_metadata::catalog::duration::{micros_text, parse_millis};
use leasehold_metadata::catalog::error::SettingError;
use leasehold_metadata::catalog::tables::{MAX_GROUPS, Objects};
use leasehold_metadata::settings;
use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};
use thiserror::Error;

/// Time until a lost or held-back part of a simulated stream is sent again, microseconds.
pub const RETRANSMIT_DELAY: u64 = 200_000;

/// Maximum delay of a message or of a store request, microseconds.
const MAX_DELAY_US: u64 = 15_000_000;

/// Reason why a scenario is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct ScenarioError(#[doc(hidden)] pub String);

impl From<SettingError> for ScenarioError {
    fn from(error: SettingError) -> Self {
        Self(error.to_string())
    }
}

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
    let parse = |table: Map<_, _>| {
        serde_json::from_value::<T>(table.into()).map_err(|error| error.to_string())
    };
    parse(table.clone()).map_err(|reason| {
        let fails_alone = |(key, value): &(&String, &Value)| {
            let mut alone = Map::new();
            alone.insert((*key).clone(), (*value).clone());
            !reason.starts_with("missing field") && parse(alone).is_err_and(|other| other == reason)
        };
        TableError {
            key: table.iter().find(fails_alone).map(|(key, _)| key.clone()),
            reason: format!("{reason}{}", nearest_name_hint(&reason)),
        }
    })
}

/// The valid name that is most like the given one. A name that begins with the given one is a better hint than one with
/// few different letters.
pub(crate) fn nearest_name<T: AsRef<str>>(
    given: &str,
    valid: impl Iterator<Item = T>,
) -> Option<T> {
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
pub(crate) fn check_range<T: PartialOrd + Display>(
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
pub(crate) fn check_time(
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

settings! {
    /// Size of the cluster.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct ClusterShape in "cluster" {
        /// Number of tables.
        tables: u32 = 1000 => key("tables", Number, Shape).range(0, 10_000_000);
        /// Partitions per table.
        partitions: u32 = 25 => key("partitions", Number, Shape).range(1, 1_000_000);
        /// Number of zones. With ignite-3, --tables then counts only tables with leases of their own, by default none.
        zones: u32 = 0 => key("zones", Number, Shape).range(0, 10_000_000);
        /// Partitions per zone.
        zone_partitions: u32 = 25 => key("zone-partitions", Number, Shape).range(1, 1_000_000);
        /// Number of nodes. Any number of real nodes can join, so for `init` and `driver` it only limits the replicas.
        nodes: u32 = 3 => key("nodes", Number, Shape).range(1, 1_000);
        /// Replicas per partition. At most the number of nodes.
        replicas: u32 = 3 => key("replicas", Number, Shape).range(1, 1_000);
        /// Number of placement drivers. One is active, the others are on standby.
        drivers: u32 = 1 => key("drivers", Number, StoredWorld).range(1, 100);
        /// Newest exchange version of all nodes and drivers at the start.
        exchange_version: Version = SUPPORTED_VERSIONS.max => key("exchange-version", Number, World);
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

    pub(crate) fn validate(&self) -> Result<(), ScenarioError> {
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

settings! {
    /// Delays of messages and of store requests.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct NetworkSettings in "network" {
        /// Delay of a message, one way, or a range.
        ///
        /// Minimum delay of a message, microseconds.
        min_us: u64 = 200
            => key("network-delay", Range, World).fields(&["min_us", "max_us"]);
        /// Maximum delay of a message, microseconds. Delays are uniformly distributed.
        max_us: u64 = 2_000;
        /// Time of a write: 20ms, or p50=5ms,p99=200ms,max=1s, or a file from `store-bench --json`.
        ///
        /// Time that a simulated store needs for a request, microseconds. The median if the time varies.
        store_us: u64 = 1_000
            => key("store-latency", Percentiles, World).fields(&["store_us", "store_p99_us", "store_max_us"]);
        /// The 99th percentile of this time. By default `store_us`.
        #[serde(skip_serializing_if = "Option::is_none")]
        store_p99_us: Option<u64> = None;
        /// The maximum of this time. By default `store_p99_us`.
        #[serde(skip_serializing_if = "Option::is_none")]
        store_max_us: Option<u64> = None;
        /// Time-out of a store request, milliseconds. After it the outcome is unknown, but a late reply still
        /// counts.
        timeout_ms: u64 = 1_000 => key("store-timeout", Millis, World).range(1, 600_000);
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
        self.store_us = latency;
        self.store_p99_us = None;
        self.store_max_us = None;
    }

    /// Draws the store's latency, microseconds. Half of all requests take the median. The others are uniformly
    /// distributed between the given percentiles, so they are slower than those of most real stores.
    pub fn draw_store_us(&self, rng: &mut ChaCha8Rng) -> u64 {
        match rng.random_range(0..100) {
            ..50 => self.store_us,
            50..99 => rng.random_range(self.store_us..=self.store_p99_us()),
            _ => rng.random_range(self.store_p99_us()..=self.store_max_us()),
        }
    }

    pub(crate) fn validate(&self) -> Result<(), ScenarioError> {
        let check = |name, time, range| check_time(name, time, range, micros_text);
        check("network-delay", self.max_us, 0..=MAX_DELAY_US)?;
        check("the minimum of network-delay", self.min_us, 0..=self.max_us)?;
        let p99 = self.store_p99_us();
        let max = self.store_max_us();
        check("store-latency", max, 0..=MAX_DELAY_US)?;
        check("p99 of store-latency", p99, self.store_us..=max)
    }
}

settings! {
    /// Packets between drivers and nodes.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Exchange in "exchange" {
        /// Compression of packets to other hosts.
        compression: CompressionLevel = BatchingConfig::default().compression
            => key("exchange-compression", Plain, Process);
        /// A packet is sent when this number of rows is pending; −1 leaves it to the writer.
        min_rows: i64 = BatchingConfig::default().min_rows => key("exchange-min-rows", Number, Process);
        /// A packet is sent when this number of bytes is pending; −1 leaves it to the writer.
        min_bytes: i64 = BatchingConfig::default().min_bytes => key("exchange-min-bytes", Size, Process);
        /// Pending rows are sent after this time at the latest, milliseconds.
        flush_ms: u64 = BatchingConfig::default().flush_ms => key("exchange-flush", Millis, Process);
        /// Maximum number of bytes in flight to one node.
        queue_bytes: u64 = BatchingConfig::default().queue_bytes => key("exchange-queue", Size, Process);
        /// Oldest packet version that drivers support.
        min_version: Version = SUPPORTED_VERSIONS.min => key("exchange-min-version", Number, Process);
        /// Newest packet version that drivers support.
        max_version: Version = SUPPORTED_VERSIONS.max => key("exchange-max-version", Number, Process);
    }
}

impl Exchange {
    /// Batching, compression and queueing of packets.
    pub(crate) fn batching_config(&self) -> BatchingConfig {
        BatchingConfig {
            compression: self.compression,
            min_rows: self.min_rows,
            min_bytes: self.min_bytes,
            flush_ms: self.flush_ms,
            queue_bytes: self.queue_bytes,
        }
    }

    pub(crate) fn validate(&self) -> Result<(), ScenarioError> {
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

settings! {
    /// Requests of simulated clients. Each table's keys are divided into ranges, one for each partition.
    #[derive(Clone, Copy, PartialEq, Debug)]
    pub struct Load in "load" {
        /// Simulated client requests per second of cluster time. `leasehold hot` shows their cost.
        requests: u32 = 0 => key("requests", Number, Workload).range(0, 1_000_000);
        /// Number of keys of each table.
        keys: u64 = 1_000_000 => key("load-keys", Number, Workload).range(1, 1_000_000_000_000);
        /// Exponent of the Zipf distribution of tables and keys. With 0 all are requested equally often.
        skew: f64 = 0.8 => key("load-skew", Number, Workload).range(0, 4);
        /// Key statistics sample one of this many cost units.
        sample_every: u64 = 10 => key("load-sample-every", Number, Workload).range(1, 1_000_000);
    }
}

settings! {
    /// Clocks of nodes and drivers.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Clocks in "clocks" {
        /// Largest actual difference between the clocks. For leasehold, `plan` assumes all that --max-skew allows.
        max_offset_ms: u64 = 0 => key("clock-skew", Millis, World).range(0, 3_600_000);
        /// Maximum offset of a clock whatever happens to it, milliseconds. The default is the protocol's
        /// `max_skew_ms`; with a larger offset leases are not safe.
        #[serde(skip_serializing_if = "Option::is_none")]
        bound_ms: Option<u64> = None => key("clock-bound", Millis, Workload).range(0, 3_600_000);
        /// The monotonic clock of each node is fast or slow by this rate, parts per million.
        drift_ppm: u64 = 0 => key("clock-drift", Number, World).range(0, 100_000);
    }
}

/// Optional milliseconds as text with a sign, for example `-500ms`.
pub(crate) mod signed_millis {
    use super::*;

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<i64>, D::Error> {
        let text = String::deserialize(from)?;
        let (sign, time) = text
            .strip_prefix('-')
            .map_or((1, &*text), |time| (-1, time));
        Ok(Some(
            sign * parse_millis(time).map_err(D::Error::custom)? as i64,
        ))
    }

    pub(crate) fn serialize<S: Serializer>(value: &Option<i64>, to: S) -> Result<S::Ok, S::Error> {
        value.map(|millis| format!("{millis}ms")).serialize(to)
    }
}
