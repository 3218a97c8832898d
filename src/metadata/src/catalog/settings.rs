//! [`ClusterSettings`]: what all drivers of a cluster follow, and [`StoredSettings`], their stored
//! form.

use std::str::FromStr;
use std::time::Duration;

use leasehold_format::codec::Format;
use leasehold_format::model::time::{ClusterTime, DurationExt, MILLISECOND, as_micros, as_millis};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, json};

use crate::catalog::duration::text;
use crate::catalog::error::SettingError;
use crate::catalog::rules::Model;
use crate::catalog::setting::{Key, check_ranges};
use crate::catalog::storage_policy::{RetentionConfig, StorageFormat};
use crate::catalog::timings::Timings;
use crate::settings;

/// Maximum number of batches from one snapshot to the next. One transaction deletes them.
const MAX_SNAPSHOT_EVERY: u32 = 1_024;

/// The settings that all drivers of a cluster follow.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs)] // The sections of a settings file.
pub struct ClusterSettings {
    pub timings: Timings,
    pub failures: Failures,
    pub store: StoreSettings,
    pub balance: BalanceConfig,
    pub model: Model,
}

impl ClusterSettings {
    /// All keys but `model`.
    pub fn keys() -> impl Iterator<Item = &'static Key> {
        [
            Timings::KEYS,
            Failures::KEYS,
            StoreSettings::KEYS,
            BalanceConfig::KEYS,
        ]
        .into_iter()
        .flatten()
    }

    /// The values that differ from those of `before`, as in a file.
    pub fn changes_since(&self, before: &Self) -> Map<String, Value> {
        let before = json!(before);
        let after = json!(self);
        let changed = Self::keys().filter(|key| key.read(&before) != key.read(&after));
        changed
            .filter_map(|key| Some((key.name.to_owned(), key.read(&after)?)))
            .collect()
    }

    /// Interval between the heartbeats of a connection. A node confirms each renewal well before
    /// the previous one expires.
    pub fn connection_heartbeat(&self) -> Duration {
        let interval = (self.failures.detection / 4).min(self.timings.lease_interval / 4);
        interval
            .floor_millis()
            .clamp(MILLISECOND, Duration::from_secs(1))
    }

    /// Checks the settings for a cluster with this number of zones.
    pub fn validate(&self, zones: usize) -> Result<(), SettingError> {
        let rules = self.model.rules();
        check_ranges(Self::keys(), self)?;
        self.store.validate(zones)?;
        self.validate_timings()?;
        let begin = self.balance.begin_percent;
        let end = self.balance.end_percent;
        if end >= begin {
            return Err(SettingError(format!(
                "balance: end_percent = {end} must be below begin_percent = {begin}"
            )));
        }
        if self.balance.by == BalancePolicy::Count && !rules.hands_over_leases {
            return Err(SettingError("balance = count needs --model leasehold: Ignite does not move leases for even shares".to_owned()));
        }
        Ok(())
    }

    /// Checks that the times fit each other and the model.
    pub(crate) fn validate_timings(&self) -> Result<(), SettingError> {
        let rules = self.model.rules();
        self.timings
            .validate_with(rules.restricts_timings)
            .map_err(|error| SettingError(error.to_string()))?;
        if self.failures.replace_after.is_some() && !rules.hands_over_leases {
            return Err(SettingError(
                "replace-after needs --model leasehold: with ignite-3 it is `never`".to_owned(),
            ));
        }
        Ok(())
    }
}

/// The settings of a stored cluster. Keys and values are those of a settings file.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StoredSettings {
    /// The settings that a user has given explicitly, at the creation or later.
    pub chosen: Map<String, Value>,
    /// The settings that have their default.
    pub defaults: Map<String, Value>,
    /// The settings of an imported cluster that the import has not found. It also has `retain` for
    /// as long as the cluster [keeps its history](Self::keeps_history).
    pub assumed: Map<String, Value>,
    /// The lowest `max-skew` so far. Successive leases are at least this far apart.
    #[serde(rename = "lowest_max_skew_ms", with = "as_millis")]
    pub lowest_max_skew: Duration,
    /// Cluster time at which the stored scenario of `leasehold run` has started. It is zero
    /// without one.
    #[serde(with = "as_micros")]
    pub operations_from: ClusterTime,
}

impl StoredSettings {
    /// The values that drivers follow. They are not validated.
    pub fn parse(&self) -> Result<ClusterSettings, SettingError> {
        let get = |name: &str| {
            [&self.chosen, &self.defaults, &self.assumed]
                .into_iter()
                .find_map(|values| values.get(name))
        };
        let mut fields = json!({ "model": get("model") });
        for key in ClusterSettings::keys() {
            if let Some(value) = get(key.name) {
                key.write(value, &mut fields)
                    .map_err(|why| SettingError(format!("{}: {why}", key.name)))?;
            }
        }
        serde_json::from_value(fields).map_err(|error| SettingError(error.to_string()))
    }

    /// Whether no history may be deleted, because the cluster is imported and no user has chosen a
    /// retention since. A retention that was found in Ignite's settings only serves forecasts.
    pub fn keeps_history(&self) -> bool {
        self.assumed.contains_key("retain")
    }

    /// Makes the cluster [keep its history](Self::keeps_history), whatever its retention is.
    pub(crate) fn keep_history(&mut self) {
        if let Some(retain) = self.chosen.get("retain").or(self.defaults.get("retain")) {
            self.assumed.insert("retain".to_owned(), retain.clone());
        }
    }

    /// Sets values that an administrator has chosen.
    pub(super) fn choose(&mut self, values: &Map<String, Value>) -> Result<(), SettingError> {
        for (name, value) in values {
            self.defaults.remove(name);
            self.assumed.remove(name);
            self.chosen.insert(name.clone(), value.clone());
        }
        self.lowest_max_skew = self.lowest_max_skew.min(self.parse()?.timings.max_skew);
        Ok(())
    }
}

settings! {
    /// How batches are stored, and for how long.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct StoreSettings in "store" {
        /// Format of new batches: naive, compact or columnar.
        ///
        /// `compact` uses the oldest of its variants that can store the batch. A variant can also
        /// be named: `compact-v1-tables-only`, `compact-v1` or `compact-v2`.
        #[serde(with = "format")]
        format: Format = Format::Compact => key("format", Name, Cluster);
        /// With full, each batch is stored whole. With delta, most are stored as their changes.
        layout: Layout = Layout::Full => key("layout", Name, Cluster);
        /// With --layout delta, store a snapshot instead of every Kth delta. Successive renewals
        /// that change nothing else count as one delta. With full, the sizes with deltas assume it.
        snapshot_every: u32 = StorageFormat::default().snapshot_every
            => key("snapshot-every", Number, Cluster);
        /// How long old batches are kept, in cluster time.
        #[serde(with = "text")]
        retain: Duration = RetentionConfig::default().batches => key("retain", Time, Cluster);
        /// How long size records are kept before they are merged, in cluster time. They are kept at
        /// least as long as their batches.
        #[serde(with = "text")]
        retain_sizes: Duration = RetentionConfig::default().sizes => key("retain-sizes", Time, Cluster);
        /// Who deletes old history from etcd, which affects all its applications. With driver, the
        /// active driver does. With external, etcd itself or another program does. With auto, the
        /// driver does only while etcd holds nothing but keys of leasehold.
        ///
        /// `auto` is not stored, so that all releases can use a cluster that needs no choice.
        #[serde(skip_serializing_if = "HistoryCompaction::is_auto")]
        history_compaction: HistoryCompaction = HistoryCompaction::Auto
            => key(HistoryCompaction::KEY, Name, Cluster).unset_as("auto");
    }
}

/// Who compacts the history of a store that other applications can share.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HistoryCompaction {
    /// The active driver, but only while the store has no keys of other applications.
    Auto,
    /// The active driver, whatever else the store holds.
    Driver,
    /// etcd itself, or another program.
    External,
}

impl HistoryCompaction {
    /// The name of the setting.
    pub const KEY: &str = "history-compaction";

    /// Whether no user has said who compacts.
    pub const fn is_auto(&self) -> bool {
        matches!(self, Self::Auto)
    }
}

impl FromStr for HistoryCompaction {
    type Err = SettingError;

    fn from_str(text: &str) -> Result<Self, SettingError> {
        serde_json::from_value(text.to_lowercase().into())
            .map_err(|_| SettingError("expected auto, driver or external".to_owned()))
    }
}

impl StoreSettings {
    /// The defaults of a real cluster: `columnar` with deltas. They store the fewest bytes.
    pub fn of_real_cluster() -> Self {
        Self {
            format: Format::Columnar,
            layout: Layout::Delta,
            ..Self::default()
        }
    }

    /// The storage format that drivers use.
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

    fn validate(&self, zones: usize) -> Result<(), SettingError> {
        if !(2..=MAX_SNAPSHOT_EVERY).contains(&self.snapshot_every) {
            return Err(SettingError(format!(
                "snapshot-every = {} is outside 2..={MAX_SNAPSHOT_EVERY}: to store every batch in full, \
                 choose the layout `full`",
                self.snapshot_every
            )));
        }
        if zones > 0 && has_tables_only(self.format) {
            return Err(SettingError(format!(
                "zones = {}, but {} can't store distribution zones: use columnar or compact",
                zones, self.format
            )));
        }
        Ok(())
    }
}

/// Whether a format can't store the leases of zones.
pub fn has_tables_only(format: Format) -> bool {
    matches!(format, Format::Naive | Format::CompactV1TablesOnly)
}

/// Whether batches are stored as deltas.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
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

    /// The layout of a format if none is given. `naive` and `compact` are Ignite's formats, and
    /// Ignite stores each batch whole.
    pub const fn default_for(format: Format) -> Self {
        match format {
            Format::Columnar => Self::Delta,
            _ => Self::Full,
        }
    }

    /// Name in settings and reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Delta => "delta",
        }
    }
}

settings! {
    /// Times that follow a failure.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Failures in "failures" {
        /// How long a node must be silent before the driver considers it down. With --model
        /// ignite-3, the default depends on --nodes and is at least 23s.
        #[millis = "detection_ms"]
        detection: Duration = Duration::from_secs(1) => key("detection", Millis, Cluster).range(0, 600_000);
        /// How long a node may be down before other nodes get its replicas. The cluster then
        /// forgets the node. The value `never` turns this off, and is the only value for --model
        /// ignite-3.
        #[millis = "replace_after_ms"]
        replace_after: Option<Duration> = Some(Duration::from_secs(300))
            => key("replace-after", MillisOrNever, Cluster).range(1_000, 86_400_000);
        /// Time until a node that has started joins the topology.
        #[millis = "join_ms"]
        join: Duration = Duration::from_millis(100) => key("join", Millis, StoredWorld).range(0, 600_000);
        /// Time until the replicas of a partition have elected a new leader.
        #[millis = "election_ms"]
        election: Duration = Duration::from_millis(500) => key("election", Millis, StoredWorld).range(0, 600_000);
        /// Maximum time that a simulated replica needs to catch up before it accepts a lease.
        #[millis = "catch_up_ms"]
        catch_up: Duration = Duration::from_millis(20) => key("catch-up", Millis, StoredWorld).range(0, 600_000);
    }
}

settings! {
    /// Configuration of balancing. All numbers but `cooldown` apply only to balancing by load.
    /// "Load" is the cost of requests in a window of 10 seconds.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct BalanceConfig in "balance" {
        /// How leases are balanced between the nodes. With count, all nodes get about the same
        /// number of leases. With load, they get about the same cost of requests. With off, leases
        /// are not balanced.
        by: BalancePolicy = BalancePolicy::default()
            => key("balance", Name, Cluster);
        /// Maximum number of leases that begin to move per tick, 1 to 10,000.
        max_moves: u32 = 10 => key("balance-max-moves", Number, Cluster).range(1, 10_000);
        /// Leases begin to move when a node's load is more than this percentage above the average.
        begin_percent: u32 = 10 => key("balance-begin-percent", Number, Cluster);
        /// Leases stop moving when no node's load is more than this percentage above the average.
        end_percent: u32 = 3 => key("balance-end-percent", Number, Cluster);
        /// A lease that is younger than this does not move for load, and is the last to move for
        /// count.
        #[millis = "cooldown_ms"]
        cooldown: Duration = Duration::from_secs(60) => key("balance-cooldown", Millis, Cluster);
        /// No lease moves while the average load is below this cost: differences may be random.
        min_load: u64 = 1_000 => key("balance-min-load", Number, Cluster);
        /// No lease moves for balance while store calls take longer than this: its partition would
        /// wait as long.
        #[millis = "max_latency_ms"]
        max_latency: Duration = Duration::from_millis(200) => key("balance-max-latency", Millis, Cluster).range(1, 600_000);
    }
}

/// What decides which node holds a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BalancePolicy {
    /// The number of leases: all nodes have the same share.
    #[default]
    Count,
    /// No balancing. A new lease goes to the leader of its group or to a node chosen by hash, and
    /// stays there.
    Off,
    /// The cost of the requests that the nodes serve.
    Load,
}

/// Serializes a `Format` as its name, for `#[serde(with)]`.
mod format {
    use super::*;

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Format, D::Error> {
        let text = String::deserialize(from)?;
        text.parse().map_err(D::Error::custom)
    }

    pub(crate) fn serialize<S: Serializer>(value: &Format, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(value.name())
    }
}
