//! [`WriteRates`]: how often a cluster without failures writes to its store.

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

/// Seconds of a day.
pub(super) const DAY_SECONDS: f64 = 86_400.0;

/// Simulated tables are at most this many renewals apart. The half stands for a table that is
/// created at any moment between two renewals.
const MAX_RENEWALS_PER_TABLE: f64 = 12.5;

/// A simulation of growth creates at least this many tables.
const MIN_CREATED_TABLES: u64 = 8;

/// A simulation of growth lasts at least this many ticks.
const MIN_TICKS: u32 = 60;

/// Numbers of writes per day.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(super) struct WriteRates {
    /// All batches.
    pub batches: f64,
    /// The batches that change a lease, and the first renewal after them. As deltas, they don't
    /// replace the previous delta.
    pub distinct_batches: f64,
    /// The heartbeats that are not part of a batch.
    pub heartbeats: f64,
    /// New versions of the cluster record.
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
        // The simulated hour can end before its last renewal is stored.
        if 24.0 * ((hour.batches + 1) as f64) < rates.batches {
            rates.batches = 24.0 * hour.batches as f64;
        }
        rates
    }

    /// The rates if the cluster gets new tables at regular intervals. `self` are its rates without
    /// them.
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

        // For the rest of the time between two tables, the cluster writes as if it did not grow.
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

/// An observer that counts the writes of a simulation.
#[derive(Default)]
struct WriteCounter {
    /// Totals, not rates per day.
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
            let has_changed = SizeRecord::from_entry(entry).is_ok_and(|row| row.changed > 0);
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
