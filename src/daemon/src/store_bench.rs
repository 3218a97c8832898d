//! [`StoreBench`]: measures the cost of storing lease renewals in sled or etcd, for `leasehold
//! store-bench`. Each measurement starts with an empty store, and removes all that it has written.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use leasehold_embed::clock::monotonic as now;
use leasehold_format::model::time::{DurationExt, as_micros};
use leasehold_format::model::workload::RENEWAL_INTERVAL_MS;
use leasehold_metadata::records::renewals::{QuietRenewals, RenewalError};
use leasehold_metastorage::store::{Metastorage, Op, Range, StoreError, Transaction};
use leasehold_stores::etcd_options::EtcdOptions;
use leasehold_stores::temporary::TemporaryDirectory;
use leasehold_text::percentile::{MIN_SAMPLES_FOR_P99, percentile};
use serde::Serialize;
use thiserror::Error;

use crate::DaemonError;
use crate::clock::Speed;
use crate::recovery::{self, StoreKind};

/// A measurement may end before its minimum time once it has written this many bytes, because a
/// store keeps all written data until its history is compacted.
const MAX_WRITTEN_BYTES: u64 = 8 << 20;

/// All keys on etcd begin with the user's prefix and then this name. The cleanup removes only such
/// keys, in case another program has started to use the user's prefix.
const BENCH_PREFIX: &str = "store-bench";

/// How many keys the cleanup deletes in one transaction. etcd allows 128 operations by default.
const MAX_DELETES_PER_TRANSACTION: usize = 64;

/// Why a measurement has no result.
#[derive(Debug, Error)]
pub enum BenchError {
    /// The store can't be opened.
    #[error(transparent)]
    Open(#[from] DaemonError),
    /// No temporary directory can be created in this one.
    #[error("can't create a directory in {} ({}): choose another one with --dir", .0.display(), .1)]
    Directory(PathBuf, io::ErrorKind),
    /// The keys below the user's prefix can't be listed.
    #[error("can't read the prefix: {0}")]
    UnreadablePrefix(StoreError),
    /// This prefix has keys already.
    #[error(
        "the prefix {0}/ is in use: choose another one, as in --store etcd://HOST:PORT/PREFIX. If \
         an earlier store-bench was killed, remove its keys with \
         `etcdctl del --prefix {0}/{BENCH_PREFIX}/`"
    )]
    PrefixInUse(String),
    /// A renewal was not stored, or was not read back.
    #[error(transparent)]
    Renewal(#[from] RenewalError),
    /// Written keys are left in etcd.
    #[error("{source}")]
    Cleanup {
        /// The prefix of these keys.
        prefix: String,
        /// Why they can't be removed.
        source: StoreError,
    },
}

/// Where the renewals are written.
pub enum Target {
    /// sled, in a temporary directory below this one.
    Sled(PathBuf),
    /// A part of an etcd.
    Etcd {
        /// The store, which has only the keys below `prefix`.
        store: Arc<dyn Metastorage>,
        /// The start of all written keys.
        prefix: String,
    },
}

impl Target {
    /// Connects to an etcd. Fails if the prefix of its address has any key.
    pub fn open_etcd(mut options: EtcdOptions) -> Result<Self, BenchError> {
        let first_key = Range {
            limit: Some(1),
            ..Range::default()
        };
        let found = open(&StoreKind::Etcd(Box::new(options.clone())))?.range(&first_key);
        if !found.map_err(BenchError::UnreadablePrefix)?.is_empty() {
            return Err(BenchError::PrefixInUse(options.address.prefix));
        }
        let prefix = format!("{}/{BENCH_PREFIX}", options.address.prefix);
        options.address.prefix.clone_from(&prefix);
        let store = open(&StoreKind::Etcd(Box::new(options)))?;
        Ok(Self::Etcd { store, prefix })
    }

    const fn default_time(&self) -> Duration {
        match self {
            Self::Sled(_) => Duration::from_millis(250),
            Self::Etcd { .. } => Duration::from_secs(1),
        }
    }
}

/// The settings of a series of measurements.
pub struct StoreBench<'a> {
    /// The store to measure.
    pub target: Target,
    /// The minimum number of renewals of a measurement.
    pub min_renewals: u32,
    /// The minimum time of a measurement. With `None`, it depends on the kind of store.
    pub min_time: Option<Duration>,
    /// Whether to end early. It is called only between writes, so that no write is in flight when
    /// the data is removed.
    pub is_stopped: &'a dyn Fn() -> bool,
}

impl StoreBench<'_> {
    /// Writes renewals and times each of them. It then tries to remove the written data, even if
    /// the measurement has failed or was stopped.
    pub fn measure(&self, renewals: QuietRenewals) -> Result<Cost, BenchError> {
        match &self.target {
            Target::Sled(parent) => {
                let directory = TemporaryDirectory::create_in(parent, "leasehold-bench-")
                    .map_err(|error| BenchError::Directory(parent.clone(), error.kind()))?;
                let store = open(&StoreKind::Sled(directory.path().join("store")))?;
                self.measure_on(&*store, renewals)
            }
            Target::Etcd { store, prefix } => {
                let cost = self.measure_on(&**store, renewals);
                delete_all(&**store).map_err(|source| BenchError::Cleanup {
                    prefix: prefix.clone(),
                    source,
                })?;
                cost
            }
        }
    }

    fn measure_on(
        &self,
        store: &dyn Metastorage,
        mut renewals: QuietRenewals,
    ) -> Result<Cost, BenchError> {
        renewals.write_first(store)?;
        let min_time = self.min_time.unwrap_or(self.target.default_time());
        let (mut times, mut bytes, begin) = (Vec::new(), 0, now());
        while !(self.is_stopped)()
            && (times.len() < self.min_renewals as usize
                || (begin.elapsed() < min_time && bytes < MAX_WRITTEN_BYTES))
        {
            let start = now();
            bytes += renewals.write_renewal(store)?;
            times.push(start.elapsed());
        }
        renewals.read_back(store)?;
        Ok(Cost::new(times, bytes))
    }
}

fn open(kind: &StoreKind) -> Result<Arc<dyn Metastorage>, DaemonError> {
    Ok(recovery::open(kind, Speed::Times(1.0))?.store)
}

fn delete_all(store: &dyn Metastorage) -> Result<(), StoreError> {
    let entries = store.range(&Range::default())?;
    for entries in entries.chunks(MAX_DELETES_PER_TRANSACTION) {
        let deletes = entries.iter().map(|entry| Op::Delete(entry.key.clone()));
        store.invoke(Transaction {
            success: deletes.collect(),
            ..Transaction::default()
        })?;
    }
    Ok(())
}

/// The result of one measurement.
pub struct Cost {
    /// The number of renewals that were timed.
    pub renewals: u64,
    /// The mean number of bytes that one renewal stored.
    pub stored_bytes: u64,
    /// The times of the renewals.
    pub latency: WriteLatency,
    /// Whether the mean time is less than the renewal interval.
    pub keeps_up: bool,
}

/// Durations of renewals.
#[derive(Serialize)]
pub struct WriteLatency {
    /// The median.
    #[serde(with = "as_micros")]
    pub p50: Duration,
    /// The 99th percentile. `None` if there were too few renewals.
    #[serde(with = "as_micros")]
    pub p99: Option<Duration>,
    /// The longest duration.
    #[serde(with = "as_micros")]
    pub max: Duration,
}

impl Cost {
    /// `times` has the duration of each renewal, and `bytes` is the number of bytes that all of
    /// them stored together.
    pub fn new(mut times: Vec<Duration>, bytes: u64) -> Self {
        times.sort_unstable();
        let at = |percent| percentile(&times, percent).unwrap_or_default();
        let renewals = times.len() as u64;
        let total: Duration = times.iter().sum();
        Self {
            renewals,
            stored_bytes: bytes / renewals.max(1),
            latency: WriteLatency {
                p50: at(50),
                p99: (times.len() >= MIN_SAMPLES_FOR_P99).then(|| at(99)),
                max: at(100),
            },
            keeps_up: total < Duration::from_millis(RENEWAL_INTERVAL_MS).times(renewals),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_mean_does_not_keep_up() {
        let cost = |seconds: [u64; 3]| Cost::new(seconds.map(Duration::from_secs).into(), 0);
        assert!(cost([1, 1, 5]).keeps_up && !cost([1, 1, 6]).keeps_up);
    }
}
