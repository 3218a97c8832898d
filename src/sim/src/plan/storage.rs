//! [`StorageForecast`]: the bytes that a cluster stores in each format, and when it exceeds a
//! limit.
//!
//! The compact formats store the age of each lease, which takes more bytes as it grows. So a
//! cluster can exceed a limit without getting any new table.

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

/// The forecast ends after this many days. Limits are judged with the leases of that day.
pub const FORECAST_DAYS: f64 = 365.0;

/// Days of a month.
const MONTH_DAYS: f64 = 30.0;

/// The search for a limit ends at this number of tables, or of seconds.
const MAX_SEARCHED: u64 = 1 << 48;

/// Limits of the store, and the growth of the cluster.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Capacity {
    /// Maximum size of a request, bytes, if there is one.
    pub max_request_bytes: Option<u64>,
    /// Maximum size of all keys and values with their history, bytes, if there is one.
    pub quota_bytes: Option<u64>,
    /// Number of new tables or zones with leases of their own per day, more than 0. They are like
    /// the present ones, and are created at regular intervals.
    pub tables_per_day: Option<f64>,
}

/// An estimate of what a cluster stores while no lease changes its holder.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct StorageForecast {
    /// The limits and the growth.
    #[serde(flatten)]
    pub capacity: Capacity,
    /// Number of batches per day. New tables add some, and a store that is too slow for all
    /// renewals gets fewer.
    pub batches_per_day: f64,
    /// Mean number of requests for one batch. A driver repeats a write while it is pending.
    pub requests_per_batch: f64,
    /// The formats that can store the leases.
    pub formats: Vec<FormatCost>,
}

/// What the cluster stores in one format and layout. As in `leasehold sizes`, this includes keys
/// and bookkeeping.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct FormatCost {
    /// Name of the format.
    pub format: &'static str,
    /// The layout.
    pub layout: Layout,
    /// Whether the cluster uses both.
    pub is_chosen: bool,
    /// Only the snapshot or the delta of a renewal, now.
    pub bytes_per_renewal: u64,
    /// In the next 24 hours.
    pub bytes_per_day: u64,
    /// The part of `bytes_per_day` that is keys, size records, heartbeats and the cluster record.
    pub bookkeeping_bytes_per_day: u64,
    /// What the driver sends in the next 24 hours, with conditions and repeated requests.
    pub sent_bytes_per_day: u64,
    /// In the next 30 days.
    pub bytes_per_month: u64,
    /// In the last 24 hours of the [forecast](FORECAST_DAYS).
    pub bytes_per_day_after_year: u64,
    /// The history of the retention time, with the snapshot that it begins with. It is that of
    /// tomorrow, or of the day on which the history first has its full length.
    pub bytes_retained: u64,
    /// When a snapshot exceeds the maximum size of a request.
    pub request_limit: Option<Crossing>,
    /// When the history and the sizes of older batches exceed the quota.
    pub quota: Option<Crossing>,
    /// When the cluster has more partitions than a real driver accepts with this store.
    pub partition_limit: Option<Crossing>,
}

/// What a limit bounds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum LimitKind {
    /// The bytes of a request to the store.
    Request,
    /// The bytes in the store.
    Quota,
    /// The partitions of a real driver.
    Partitions,
}

/// When a limit is exceeded.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Crossing {
    /// What the limit bounds.
    pub kind: LimitKind,
    /// The limit, in bytes or partitions.
    pub limit: u64,
    /// Number of tables and zones that exceeds it. `None` if the present ones do. Without a rate
    /// of new tables, their leases have the size that they have at the end of the forecast.
    pub tables: Option<u64>,
    /// Days until then. `None` if that depends on new tables, and their rate is unknown.
    pub after_days: Option<f64>,
}

impl Crossing {
    /// Whether the limit is exceeded before the end of the [forecast](FORECAST_DAYS).
    pub fn is_within_forecast(&self) -> bool {
        self.after_days.is_some_and(|days| days <= FORECAST_DAYS)
    }
}

impl FormatCost {
    /// The crossings of all limits, the first one first.
    pub fn crossings(&self) -> Vec<Crossing> {
        let all = [self.request_limit, self.quota, self.partition_limit];
        let mut crossings: Vec<_> = all.into_iter().flatten().collect();
        let days = |crossing: &Crossing| crossing.after_days.unwrap_or(f64::INFINITY);
        crossings.sort_by(|a, b| days(a).total_cmp(&days(b)).then(a.tables.cmp(&b.tables)));
        crossings
    }
}

impl StorageForecast {
    /// The format and layout that the cluster uses. `None` if it can't store the leases.
    pub fn chosen(&self) -> Option<&FormatCost> {
        self.formats.iter().find(|cost| cost.is_chosen)
    }

    /// The forecast for the usual formats, and for that of the cluster. `hour` is the result of
    /// [`Trial::simulate_hour`].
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

    /// The forecast for these formats.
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
        // A delta lists the holders of new leases about as tightly as `columnar` does.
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

/// What the forecasts of all formats have in common.
struct Estimator<'a> {
    trial: &'a Trial,
    capacity: Capacity,
    rates: WriteRates,
    requests_per_batch: f64,
    /// The catalog with the settings of the forecast.
    catalog: Catalog,
    /// Number of the present tables and zones.
    tables: u64,
    grown: GrownLeases,
    growth: Growth,
}

impl Estimator<'_> {
    /// `None` if the format can't store the leases.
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

    /// Finds when an amount exceeds a limit. The amount grows with the time, in seconds, and with
    /// the number of tables.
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

/// The smallest whole number from which a condition holds, or else [`MAX_SEARCHED`].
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
