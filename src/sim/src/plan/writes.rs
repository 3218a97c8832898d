//! Estimates how often a cluster without failures writes to its store. `volume.rs` multiplies these
//! [`WriteRates`] by the sizes of the writes.
//!
//! The rates of a cluster that only renews follow from its timings. The additional writes for new
//! tables are counted in a short simulation.

use std::time::Duration;

use leasehold_format::model::time::{DurationExt, MICROSECOND};
use leasehold_metadata::records::cluster::RECORD_KEY;
use leasehold_metadata::records::{HEARTBEAT_KEY, SIZE_PREFIX, SizeRecord};
use leasehold_metastorage::store::WatchEvent;
use leasehold_scenario::{Action, Operation, Scenario};

use crate::cluster::Cluster;
use crate::measure::RunMetrics;
use crate::plan::rules::ForecastRules;
use crate::plan::trial::Trial;
use crate::{Observer, SimulationError};

pub(super) const DAY_SECONDS: f64 = 86_400.0;

/// The writes that new tables cause are counted in a simulation. To keep it short, at most this
/// many renewal intervals pass between two of its new tables, even if the real cluster grows more
/// slowly. The value is not a whole number, so that the tables are not all created at the same
/// point between two renewals.
const MAX_RENEWALS_PER_TABLE: f64 = 12.5;

/// The simulation that counts the writes for new tables creates at least this many tables.
const MIN_CREATED_TABLES: u64 = 8;

/// The simulation that counts the writes for new tables lasts at least this many ticks.
const MIN_TICKS: u32 = 60;

/// How many writes of each kind the driver makes per day.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(super) struct WriteRates {
    /// The number of stored batches, including those in `distinct_batches`.
    pub batches: f64,
    /// The number of batches that are stored as an additional delta. These are the batches that
    /// change a lease, and the first plain renewal after such a batch. Any further renewal only
    /// overwrites the delta of the previous renewal.
    pub distinct_batches: f64,
    /// The number of heartbeats that are written on their own, between two batches.
    pub heartbeats: f64,
    /// The number of writes of the cluster record, which changes when a table is created.
    pub cluster_records: f64,
}

impl WriteRates {
    /// The rates of a cluster that does not grow, if its store keeps up with the renewals.
    pub(super) fn of_timings(scenario: &Scenario) -> Self {
        let timings = &scenario.timings;
        let renewal = timings.renewal_interval();
        let batches = DAY_SECONDS * 1e3 / renewal.millis() as f64;
        let heartbeat = timings
            .heartbeat_interval(scenario.cluster.drivers > 1)
            .next_multiple_of(timings.tick);
        let heartbeats_per_batch = if ForecastRules::of(scenario.model).stores_size_records {
            renewal.millis().div_ceil(heartbeat.millis()) - 1
        } else {
            0
        };
        Self {
            batches,
            heartbeats: batches * heartbeats_per_batch as f64,
            ..Self::default()
        }
    }

    /// The rates of a cluster that does not grow. `hour` is the result of [`Trial::simulate_hour`].
    pub(super) fn of_hour(trial: &Trial, hour: &RunMetrics) -> Self {
        let mut rates = Self::of_timings(&trial.scenario);
        // If the store is too slow for all renewals, the simulated hour has fewer batches than the
        // timings predict, so use the simulated number. A shortfall of a single batch is ignored,
        // because the hour can end just before its last renewal is stored.
        if 24.0 * ((hour.batches + 1) as f64) < rates.batches {
            rates.batches = 24.0 * hour.batches as f64;
        }
        rates
    }

    /// Returns the rates of a cluster that gets new tables at regular intervals, by counting the
    /// writes in a simulation that creates some tables. `self` has the rates without new tables.
    pub(super) fn with_growth(
        self,
        trial: &Trial,
        tables_per_day: f64,
    ) -> Result<Self, SimulationError> {
        let spacing_us = DAY_SECONDS * 1e6 / tables_per_day;
        let max_spacing_us = MAX_RENEWALS_PER_TABLE * trial.renewal_interval().micros() as f64;
        let simulated =
            Duration::from_micros(spacing_us.min(max_spacing_us) as u64).max(MICROSECOND);
        let min_duration = MIN_TICKS * trial.scenario.timings.tick;
        let tables = min_duration
            .micros()
            .div_ceil(simulated.micros())
            .max(MIN_CREATED_TABLES);

        let creation = Operation {
            every: Some(simulated),
            ..Operation::new(trial.steady_from(), Action::CreateTables)
        };
        let mut simulation = trial.reduced().start(vec![creation])?;
        let until_second_table = trial.steady_from() + simulated;
        simulation.run_for(until_second_table, &mut ())?;
        let mut counter = WriteCounter::default();
        simulation.run_for(simulated.times(tables), &mut counter)?;

        // If the real cluster creates tables rarely, the simulation has shortened the pauses
        // between them. `quiet_share` is the fraction of the real time that was cut out in this
        // way. In that time, the cluster writes at the rates of a cluster that does not grow.
        let quiet_share = 1.0 - simulated.micros() as f64 / spacing_us;
        let per_day =
            |count: f64, quiet: f64| count / tables as f64 * tables_per_day + quiet_share * quiet;
        let counts = counter.counts;
        Ok(Self {
            batches: per_day(counts.batches, self.batches),
            distinct_batches: per_day(counts.distinct_batches, 0.0),
            heartbeats: per_day(counts.heartbeats, self.heartbeats),
            cluster_records: per_day(counts.cluster_records, 0.0),
        })
    }
}

/// An observer that sorts each new revision of the simulated store into one of the kinds in
/// [`WriteRates`], and counts it.
#[derive(Default)]
struct WriteCounter {
    /// The number of writes of each kind so far. Although the type is `WriteRates`, these are
    /// totals and not rates per day.
    counts: WriteRates,
    has_last_batch_changed: bool,
}

impl Observer for WriteCounter {
    fn on_revision(&mut self, _cluster: &Cluster, event: &WatchEvent) {
        let written = |prefix: &[u8]| {
            let mut entries = event.changes.iter().flat_map(|change| &change.entry);
            entries.find(|entry| entry.key.starts_with(prefix))
        };
        if let Some(entry) = written(SIZE_PREFIX) {
            let has_changed =
                SizeRecord::from_entry(entry).is_ok_and(|size_record| size_record.changed > 0);
            self.counts.batches += 1.0;
            if has_changed || self.has_last_batch_changed {
                self.counts.distinct_batches += 1.0;
            }
            self.has_last_batch_changed = has_changed;
        } else if written(HEARTBEAT_KEY).is_some() {
            self.counts.heartbeats += 1.0;
        } else if written(RECORD_KEY).is_some() {
            self.counts.cluster_records += 1.0;
        }
    }
}
