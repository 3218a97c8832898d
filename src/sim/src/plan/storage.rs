//! Forecasts how many bytes a cluster stores in each format, and when it exceeds a limit of its
//! store or of the driver. The point at which a limit is exceeded is called a [`Crossing`].
//!
//! The format `compact` and its variants store the age of each lease, which takes more bytes as it
//! grows. So a cluster can exceed a limit without getting any new table.

use leasehold_format::codec::Format;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::settings::Layout;
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_metadata::records::capacity::max_groups_of_driver;
use serde::Serialize;

use crate::SimulationError;
use crate::measure::RunMetrics;
use crate::plan::batch_sizes::{BatchSizes, GrownLeases};
use crate::plan::rules::ForecastRules;
use crate::plan::trial::Trial;
use crate::plan::volume::{ClusterRecordSize, Growth, Volume};
use crate::plan::writes::{DAY_SECONDS, WriteRates};

/// The storage forecast looks this many days ahead.
///
/// A lease can take more bytes as it gets older. So when the forecast computes how many tables fit
/// within a limit, without knowing how fast tables are created, it uses the size that leases will
/// have after this many days.
pub const FORECAST_DAYS: f64 = 365.0;

const MONTH_DAYS: f64 = 30.0;

/// The upper end of the binary searches for the number of tables, or of seconds, at which a limit
/// is exceeded.
const MAX_SEARCHED: u64 = 1 << 48;

/// The inputs of a storage forecast that a scenario does not have: the limits of the store, and how
/// fast the cluster grows.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Capacity {
    /// The size in bytes of the largest request that the store accepts. `None` if there is no
    /// limit.
    pub max_request_bytes: Option<u64>,
    /// How many bytes the store can hold, counting all keys and values with their history. `None`
    /// if there is no limit.
    pub quota_bytes: Option<u64>,
    /// How many tables (or distribution zones, if these have the leases) are created per day. It
    /// must be more than 0, or `None` if the rate is unknown. The forecast assumes that new tables
    /// are as large as the present ones, and are created at regular intervals.
    pub tables_per_day: Option<f64>,
}

/// An estimate of what a cluster stores while no lease changes its holder.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct StorageForecast {
    /// The limits and the rate of growth for which this forecast was made.
    #[serde(flatten)]
    pub capacity: Capacity,
    /// The number of batches that are stored per day. New tables cause additional batches, and a
    /// store that is too slow for all renewals gets fewer.
    pub batches_per_day: f64,
    /// The mean number of write requests that the driver sends for one stored batch. It is above 1
    /// if the store is so slow that the driver repeats a write before the reply arrives.
    pub requests_per_batch: f64,
    /// The forecast for each format and layout. A format that can't store these leases is left
    /// out.
    pub formats: Vec<FormatCost>,
}

/// How many bytes the cluster would store with one format and layout. As in `leasehold sizes`, the
/// totals include the keys, the size records, the heartbeats and the cluster record.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct FormatCost {
    /// The name of the format, such as `columnar`.
    pub format: &'static str,
    /// Whether every batch is stored as a snapshot, or most of them as deltas.
    pub layout: Layout,
    /// Whether this is the format and layout that the cluster is configured to use.
    pub is_chosen: bool,
    /// The mean size of the whole batch or delta that one renewal stores in the next 24 hours,
    /// without its key and its size record.
    pub bytes_per_renewal: u64,
    /// The bytes that are written to the store in the next 24 hours.
    pub bytes_per_day: u64,
    /// The part of `bytes_per_day` that is keys, size records, heartbeats and the cluster record.
    pub bookkeeping_bytes_per_day: u64,
    /// The bytes that the driver sends to the store in the next 24 hours. Unlike `bytes_per_day`,
    /// this includes repeated requests. For Ignite it also includes the previous batch, which
    /// Ignite sends with each write so that the store can compare it with the stored one.
    pub sent_bytes_per_day: u64,
    /// The bytes that are written to the store in the next 30 days.
    pub bytes_per_month: u64,
    /// The bytes that will be written to the store in one day, [`FORECAST_DAYS`] days from now.
    pub bytes_per_day_after_year: u64,
    /// The bytes of the revisions that history compaction leaves in the store: all writes within
    /// the retention time (the setting `retain`), and the snapshot that precedes them. This is the
    /// size one day from now, or one retention time from now if that is later.
    pub bytes_retained: u64,
    /// When the request that writes a snapshot becomes too large for the store. `None` if the
    /// store has no such limit.
    pub request_limit: Option<Crossing>,
    /// When the total content of the store exceeds its quota. The content consists of the
    /// revisions that history compaction has not deleted yet, and the size records of the deleted
    /// batches. `None` if there is no quota.
    pub quota: Option<Crossing>,
    /// When the cluster has more partitions than a real driver accepts with this store. `None` if
    /// the model has no such limit.
    pub partition_limit: Option<Crossing>,
}

/// The kinds of limit that a growing cluster can exceed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum LimitKind {
    /// The maximum size of one request to the store, in bytes.
    Request,
    /// The maximum size of everything that the store holds, in bytes.
    Quota,
    /// The maximum number of partitions that a real driver accepts.
    Partitions,
}

/// The point at which a cluster exceeds a limit, as a number of tables and as a time.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Crossing {
    /// Which limit is exceeded. It also determines the unit of `limit`.
    pub kind: LimitKind,
    /// The value of the limit: a number of partitions for [`LimitKind::Partitions`], and otherwise
    /// bytes.
    pub limit: u64,
    /// The total number of tables and zones at which the limit is exceeded. `None` if the cluster
    /// exceeds the limit without any new table. If no rate of new tables is given, the number is
    /// computed for leases that are [`FORECAST_DAYS`] days older than now, because older leases
    /// can take more bytes.
    pub tables: Option<u64>,
    /// The number of days until the limit is exceeded. `None` if that can't be computed: the
    /// present tables stay within the limit for the next [`FORECAST_DAYS`] days, and the user has
    /// given no rate of new tables.
    pub after_days: Option<f64>,
}

impl Crossing {
    /// Whether the cluster exceeds the limit as it is now.
    #[doc(hidden)]
    pub fn is_already_exceeded(&self) -> bool {
        matches!((self.tables, self.after_days), (None, None | Some(0.0)))
    }

    /// Whether the limit is known to be exceeded within the next [`FORECAST_DAYS`] days.
    pub fn is_within_forecast(&self) -> bool {
        self.after_days.is_some_and(|days| days <= FORECAST_DAYS)
    }
}

impl FormatCost {
    /// Returns the point at which each limit is exceeded, with the earliest in time first.
    /// Crossings whose time is unknown come last, ordered by their number of tables.
    pub fn crossings(&self) -> Vec<Crossing> {
        let all = [self.request_limit, self.quota, self.partition_limit];
        let mut crossings: Vec<_> = all.into_iter().flatten().collect();
        let days = |crossing: &Crossing| crossing.after_days.unwrap_or(f64::INFINITY);
        crossings.sort_by(|a, b| days(a).total_cmp(&days(b)).then(a.tables.cmp(&b.tables)));
        crossings
    }
}

impl StorageForecast {
    /// The forecast for the format and layout that the cluster is configured to use. `None` if that
    /// format can't store the leases.
    pub fn chosen(&self) -> Option<&FormatCost> {
        self.formats.iter().find(|cost| cost.is_chosen)
    }

    /// Makes the forecast for snapshots in each format, for `columnar` with deltas, and for the
    /// format and layout that the cluster uses. `hour` is the result of [`Trial::simulate_hour`].
    ///
    /// # Errors
    /// If the simulation of the growth fails.
    pub fn of(
        trial: &Trial,
        hour: &RunMetrics,
        capacity: Capacity,
    ) -> Result<Self, SimulationError> {
        let store = &trial.scenario.store;
        let full = [
            Format::Naive,
            Format::CompactV1,
            Format::CompactV2,
            Format::Columnar,
        ];
        let mut formats = Vec::from(full.map(|format| StorageFormat {
            format,
            snapshot_every: 1,
        }));
        formats.push(StorageFormat {
            format: Format::Columnar,
            snapshot_every: store.snapshot_every,
        });
        if !formats.contains(&store.storage_format()) {
            formats.push(store.storage_format());
        }
        Self::of_formats(trial, hour, capacity, &formats)
    }

    /// Makes the storage forecast for each combination of format and layout in `formats`. `hour` is
    /// the result of [`Trial::simulate_hour`].
    pub(super) fn of_formats(
        trial: &Trial,
        hour: &RunMetrics,
        capacity: Capacity,
        formats: &[StorageFormat],
    ) -> Result<Self, SimulationError> {
        let mut rates = WriteRates::of_hour(trial, hour);
        if let Some(tables_per_day) = capacity.tables_per_day {
            rates = rates.with_growth(trial, tables_per_day)?;
        }
        let leases = &trial.state.leases;
        let tick = trial.scenario.timings.tick;
        let grown = GrownLeases::new(leases, capacity.tables_per_day, tick);
        let tables = trial.state.catalog.tables().iter().count() as u64;
        // The leases of a new table take about as many bytes in a delta as in a `columnar`
        // snapshot, so that format serves as the estimate for deltas.
        let columnar = BatchSizes::of(leases, Format::Columnar)
            .and_then(|sizes| sizes.with_growth(&grown, Format::Columnar));
        let estimator = Estimator {
            trial,
            capacity,
            rates,
            requests_per_batch: hour.write_requests as f64 / hour.batches.max(1) as f64,
            catalog: trial.whole_scenario().catalog(),
            tables,
            grown,
            growth: Growth {
                tables_at_once: 0.0,
                tables_per_day: capacity.tables_per_day.unwrap_or(0.0),
                leases_per_table: leases.len() as f64 / tables.max(1) as f64,
                delta_bytes_per_table: columnar.map_or(0.0, |sizes| sizes.table_bytes),
                cluster_record: ClusterRecordSize::of(&trial.state.catalog),
            },
        };
        let costs = formats.iter().filter_map(|format| estimator.cost(*format));
        Ok(Self {
            capacity,
            batches_per_day: rates.batches,
            requests_per_batch: estimator.requests_per_batch,
            formats: costs.collect(),
        })
    }
}

/// The inputs that are computed once, and then used for the forecast of each format.
struct Estimator<'a> {
    trial: &'a Trial,
    capacity: Capacity,
    rates: WriteRates,
    requests_per_batch: f64,
    /// The cluster's tables, nodes and settings, from which the driver's limit on partitions is
    /// computed.
    catalog: Catalog,
    /// The number of tables and zones that the cluster has today.
    tables: u64,
    grown: GrownLeases,
    growth: Growth,
}

impl Estimator<'_> {
    /// Makes the forecast for one format and layout. Returns `None` if the format can't store the
    /// leases.
    fn cost(&self, storage: StorageFormat) -> Option<FormatCost> {
        let scenario = &self.trial.scenario;
        let leases = &self.trial.state.leases;
        let sizes = BatchSizes::of(leases, storage.format)?;
        let sizes = sizes.with_growth(&self.grown, storage.format)?;
        let mut volume = Volume::new(scenario, leases, storage, &sizes, self.rates)?;
        volume.growth = self.growth;

        let written =
            |from: f64, until: f64| volume.written(from * DAY_SECONDS, until * DAY_SECONDS);
        let next_day = written(0.0, 1.0);
        let batches_per_request = f64::from(scenario.rules().batches_per_request());
        let sent_records = self.requests_per_batch * batches_per_request * next_day.records;
        let retain = scenario.store.retain.as_secs_f64();
        let Capacity {
            max_request_bytes,
            quota_bytes,
            ..
        } = self.capacity;
        let max_partitions = ForecastRules::of(scenario.model)
            .has_partition_limit
            .then(|| max_groups_of_driver(&self.catalog, storage, max_request_bytes, quota_bytes));
        let crossing = |kind, limit: Option<u64>, amount: &dyn Fn(&Volume<'_>, f64) -> f64| {
            limit.map(|limit| self.find_crossing(volume, kind, limit, amount))
        };
        Some(FormatCost {
            format: storage.format.name(),
            layout: if storage.snapshot_every > 1 {
                Layout::Delta
            } else {
                Layout::Full
            },
            is_chosen: storage == scenario.store.storage_format(),
            bytes_per_renewal: volume.renewal_bytes().round() as u64,
            bytes_per_day: next_day.total().round() as u64,
            bookkeeping_bytes_per_day: next_day.bookkeeping.round() as u64,
            sent_bytes_per_day: (sent_records + next_day.bookkeeping).round() as u64,
            bytes_per_month: written(0.0, MONTH_DAYS).total() as u64,
            bytes_per_day_after_year: written(FORECAST_DAYS - 1.0, FORECAST_DAYS).total() as u64,
            bytes_retained: volume.history_bytes(retain.max(DAY_SECONDS), retain) as u64,
            request_limit: crossing(LimitKind::Request, max_request_bytes, &|volume, time| {
                batches_per_request * volume.snapshot_bytes(time) + volume.transaction_bytes
            }),
            quota: crossing(LimitKind::Quota, quota_bytes, &|volume, time| {
                volume.held_bytes(time)
            }),
            partition_limit: crossing(LimitKind::Partitions, max_partitions, &|volume, time| {
                volume.leases(time)
            }),
        })
    }

    /// Finds when `amount`, such as the size of the store, first exceeds `limit`. If only new
    /// tables would make it exceed the limit, and their rate is unknown, no time can be given. The
    /// function then finds only the number of tables at which the limit is exceeded.
    ///
    /// The second argument of `amount` is a time in seconds from now. Its result must not decrease
    /// with that time or with the number of tables, because this is a binary search.
    fn find_crossing(
        &self,
        volume: Volume<'_>,
        kind: LimitKind,
        limit: u64,
        amount: &dyn Fn(&Volume<'_>, f64) -> f64,
    ) -> Crossing {
        let exceeds = |volume: &Volume<'_>, time: f64| amount(volume, time) > limit as f64;
        let end = FORECAST_DAYS * DAY_SECONDS;
        let (added_tables, after_days) =
            if self.capacity.tables_per_day.is_some() || exceeds(&volume, end) {
                let time = first_number(|time| exceeds(&volume, time));
                (volume.added_tables(time), Some(time / DAY_SECONDS))
            } else {
                let added_tables = first_number(|tables| {
                    let mut larger = volume;
                    larger.growth.tables_at_once = tables;
                    exceeds(&larger, end)
                });
                (added_tables, None)
            };
        Crossing {
            kind,
            limit,
            tables: (added_tables > 0.0).then(|| self.tables.saturating_add(added_tables as u64)),
            after_days,
        }
    }
}

/// Returns the smallest whole number for which `holds` is true, or [`MAX_SEARCHED`] if there is
/// none below that. This is a binary search, so once `holds` is true for a number, it must be true
/// for all larger numbers.
fn first_number(holds: impl Fn(f64) -> bool) -> f64 {
    let mut low = 0_u64;
    let mut high = MAX_SEARCHED;
    while low < high {
        let middle = low.midpoint(high);
        if holds(middle as f64) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    low as f64
}
