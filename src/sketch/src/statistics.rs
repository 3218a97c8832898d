//! The statistics that a node collects about requested keys: [`KeyStatistics`] for all tables, and
//! [`TableStatistics`] for one.
//!
//! They stay within a memory limit by giving up accuracy in steps. First the sketches become
//! coarser, then a table keeps only its smallest key and its weight. Finally the lightest tables
//! become *untracked*: only the sum of their weights is kept.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use leasehold_format::model::ids::ObjectId;
use leasehold_format::model::lease::LoadReport;
use serde::{Deserialize, Serialize};

use crate::distinct::DistinctSample;
use crate::key::{RequestKey, truncate_key};
use crate::quantiles::Quantiles;

/// Maximum memory size of the statistics of one table in bytes.
pub const MAX_TABLE_BYTES: usize = 768 * 1024;

/// Estimated memory size of the statistics of one table without its keys.
const TABLE_OVERHEAD: usize = 256;

/// The load of a node in one time window.
#[derive(Clone, Debug)]
pub struct KeySnapshot {
    /// The exact cost of the requests to each group.
    pub load: LoadReport,
    /// The requested keys, from a sample of the requests.
    pub keys: KeyStatistics,
}

/// What is counted for each key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StatisticsMode {
    /// The sum of the weights of all requests for the key.
    #[default]
    Weight,
    /// The greatest weight of all requests for the key.
    Distinct,
}

/// Statistics of the requested keys of all tables, within a memory limit.
#[derive(Clone, Debug)]
pub struct KeyStatistics {
    mode: StatisticsMode,
    limit: usize,
    tables: BTreeMap<ObjectId, TableStatistics>,
    /// Sum of the memory sizes of all tables.
    memory_size: usize,
    /// The total weight of the tables for which there was no memory to keep statistics.
    untracked: u64,
    /// Set once tables had to be dropped to stay within the memory limit. From then on, the weight
    /// of any new table only goes to `untracked`.
    full: bool,
}

impl KeyStatistics {
    /// Creates empty statistics that take at most `limit` bytes of memory.
    pub fn new(mode: StatisticsMode, limit: usize) -> Self {
        Self::from_tables(mode, limit, BTreeMap::new(), 0)
    }

    /// Creates statistics from decoded tables. They can grow to `limit` bytes.
    pub(crate) fn from_tables(
        mode: StatisticsMode,
        limit: usize,
        tables: BTreeMap<ObjectId, TableStatistics>,
        untracked: u64,
    ) -> Self {
        let mut statistics = Self {
            mode,
            limit,
            tables,
            memory_size: 0,
            untracked,
            full: false,
        };
        statistics.update_memory_size();
        statistics
    }

    /// What is counted for each key.
    pub fn mode(&self) -> StatisticsMode {
        self.mode
    }

    /// The statistics of each table, except for tables that did not fit into the memory limit.
    pub fn tables(&self) -> &BTreeMap<ObjectId, TableStatistics> {
        &self.tables
    }

    /// An upper bound for the memory size in bytes. The binary encoding is smaller.
    pub fn memory_size(&self) -> usize {
        self.memory_size
    }

    /// The total weight of the tables that are missing from [`tables`](Self::tables) because of the
    /// memory limit.
    pub fn untracked(&self) -> u64 {
        self.untracked
    }

    /// Weight of all keys.
    pub fn weight(&self) -> u64 {
        let tables = self.tables.values().map(TableStatistics::weight);
        tables.fold(self.untracked, u64::saturating_add)
    }

    /// Adds a requested key of a table.
    #[inline]
    pub fn add(&mut self, table: ObjectId, key: &[u8], weight: u64) {
        if weight > 0 {
            self.update_table(table, weight, |statistics| statistics.add(key, weight));
        }
    }

    /// Adds the statistics of another node.
    pub fn merge(&mut self, other: &Self) {
        self.untracked = self.untracked.saturating_add(other.untracked);
        for (table, added) in &other.tables {
            self.update_table(*table, added.weight(), |statistics| statistics.merge(added));
        }
    }

    /// Removes a table from `other`, and adds it with its weights multiplied by 2^`exponent`.
    pub(crate) fn take_scaled(&mut self, other: &mut Self, table: ObjectId, exponent: u32) {
        let Some(mut added) = other.tables.remove(&table) else {
            return;
        };
        other.memory_size -= added.memory_size();
        for _ in 0..exponent {
            added.merge(&added.clone());
            if added.memory_size() > self.limit {
                added.recount();
            }
        }
        self.update_table(table, added.weight(), |statistics| {
            statistics.merge(&added);
            statistics.recount();
        });
    }

    /// Applies a change that adds `weight` to a table. Adds the weight to `untracked` if the table
    /// cannot be tracked.
    fn update_table(
        &mut self,
        table: ObjectId,
        weight: u64,
        change: impl FnOnce(&mut TableStatistics),
    ) {
        let (statistics, old_size) = match self.tables.entry(table) {
            Entry::Occupied(entry) => {
                let statistics = entry.into_mut();
                let size = statistics.memory_size();
                (statistics, size)
            }
            Entry::Vacant(_) if self.full => {
                self.untracked = self.untracked.saturating_add(weight);
                return;
            }
            Entry::Vacant(entry) => (entry.insert(TableStatistics::new(self.mode)), 0),
        };
        change(statistics);
        if statistics.memory_size() > MAX_TABLE_BYTES {
            statistics.recount();
            let target = low_watermark(MAX_TABLE_BYTES);
            while statistics.memory_size() > target && statistics.downsample() {}
        }
        self.memory_size = self.memory_size - old_size + statistics.memory_size();
        if self.memory_size > self.limit {
            self.shrink();
        }
    }

    /// Reduces the accuracy of tables that take more than their share of the memory, until half of
    /// the limit is free. If that is not possible, stops tracking the tables with the lowest
    /// weight.
    fn shrink(&mut self) {
        self.tables.values_mut().for_each(TableStatistics::recount);
        self.update_memory_size();
        if self.memory_size <= low_watermark(self.limit) {
            return;
        }
        let target = self.limit / 2;
        let share = target / self.tables.len().max(1);
        let mut progress = true;
        while self.memory_size > target && progress {
            progress = false;
            let tables = self.tables.values_mut();
            for statistics in tables.filter(|statistics| statistics.memory_size() > share) {
                progress |= statistics.downsample();
            }
            self.update_memory_size();
        }
        if self.memory_size > low_watermark(self.limit) {
            self.full = true;
            self.drop_lightest();
        }
    }

    fn drop_lightest(&mut self) {
        let tables = self.tables.iter();
        let mut tables: Vec<_> = tables
            .map(|(id, statistics)| (statistics.weight(), *id))
            .collect();
        tables.sort_unstable();
        for (weight, table) in tables {
            if self.memory_size <= low_watermark(self.limit) {
                break;
            }
            if let Some(statistics) = self.tables.remove(&table) {
                self.untracked = self.untracked.saturating_add(weight);
                self.memory_size -= statistics.memory_size();
            }
        }
    }

    fn update_memory_size(&mut self) {
        self.memory_size = self.tables.values().map(TableStatistics::memory_size).sum();
    }
}

/// The memory size to which statistics are reduced when they exceed `limit`. Without this margin,
/// nearly every further key would require another reduction.
const fn low_watermark(limit: usize) -> usize {
    limit - limit / 4
}

/// Statistics of the requested keys of one table.
#[derive(Clone, Debug)]
pub enum TableStatistics {
    /// Quantiles by weight, for [`StatisticsMode::Weight`].
    Quantiles(Quantiles),
    /// A sample of the distinct keys, for [`StatisticsMode::Distinct`].
    Distinct(DistinctSample),
    /// Only the smallest key and the weight of all, if there is no memory for more.
    MinKey(MinKey),
}

/// The smallest key of a table, and the weight of all its keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MinKey {
    /// The smallest key that was requested.
    pub key: RequestKey,
    /// The total weight of all keys of the table, not only of `key`.
    pub weight: u64,
}

impl MinKey {
    fn add(&mut self, key: &[u8], weight: u64) {
        self.weight = self.weight.saturating_add(weight);
        if truncate_key(key) < self.key.as_bytes() {
            self.key = RequestKey::new(key);
        }
    }
}

impl TableStatistics {
    /// Creates empty statistics.
    pub fn new(mode: StatisticsMode) -> Self {
        match mode {
            StatisticsMode::Weight => Self::Quantiles(Quantiles::default()),
            StatisticsMode::Distinct => Self::Distinct(DistinctSample::default()),
        }
    }

    /// Weight of all keys.
    pub fn weight(&self) -> u64 {
        match self {
            Self::Quantiles(quantiles) => quantiles.weight(),
            Self::Distinct(sample) => sample.weight(),
            Self::MinKey(min) => min.weight,
        }
    }

    /// The smallest key, or `None` if there are no keys.
    pub fn min_key(&self) -> Option<&RequestKey> {
        match self {
            Self::Quantiles(quantiles) => quantiles.min_key(),
            Self::Distinct(sample) => sample.min_key(),
            Self::MinKey(min) => Some(&min.key),
        }
    }

    /// An upper bound for the memory size in bytes. The binary encoding is smaller.
    pub fn memory_size(&self) -> usize {
        let keys = match self {
            Self::Quantiles(quantiles) => quantiles.memory_size(),
            Self::Distinct(sample) => sample.memory_size(),
            Self::MinKey(min) => min.key.memory_size(),
        };
        TABLE_OVERHEAD + keys
    }

    /// Makes [`memory_size`](Self::memory_size) exact.
    pub(crate) fn recount(&mut self) {
        if let Self::Quantiles(quantiles) = self {
            quantiles.recount();
        }
    }

    /// Adds a requested key.
    pub fn add(&mut self, key: &[u8], weight: u64) {
        if weight == 0 {
            return;
        }
        match self {
            Self::Quantiles(quantiles) => {
                if !quantiles.add(RequestKey::new(key), weight) {
                    self.reduce_to_min_key(key, weight);
                }
            }
            Self::Distinct(sample) => sample.add(key, weight),
            Self::MinKey(min) => min.add(key, weight),
        }
    }

    /// Adds other statistics of the same table. If they are of another type, only the smallest key
    /// and the weight remain.
    pub fn merge(&mut self, other: &Self) {
        let merged = match (&mut *self, other) {
            (Self::Quantiles(quantiles), Self::Quantiles(other)) => quantiles.merge(other),
            (Self::Distinct(sample), Self::Distinct(other)) => {
                sample.merge(other);
                true
            }
            _ => false,
        };
        if let Some(min) = other.min_key()
            && !merged
        {
            self.reduce_to_min_key(min.as_bytes(), other.weight());
        }
    }

    /// Reduces accuracy and memory size. Returns false if neither can be reduced further.
    pub fn downsample(&mut self) -> bool {
        let reduced = match self {
            Self::Quantiles(quantiles) => quantiles.downsample(),
            Self::Distinct(sample) => sample.downsample(),
            Self::MinKey(_) => return false,
        };
        if reduced {
            return true;
        }
        let Some(key) = self.min_key().cloned() else {
            return false;
        };
        let weight = self.weight();
        *self = Self::MinKey(MinKey { key, weight });
        true
    }

    /// Adds a key, and drops everything but the smallest key and the weight.
    fn reduce_to_min_key(&mut self, key: &[u8], weight: u64) {
        let mut min = MinKey {
            key: self
                .min_key()
                .cloned()
                .unwrap_or_else(|| RequestKey::new(key)),
            weight: self.weight(),
        };
        min.add(key, weight);
        *self = Self::MinKey(min);
    }
}
