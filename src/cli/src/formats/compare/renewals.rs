//! [`RenewalComparison`]: sizes and times of renewals that are stored as deltas.
//!
//! `compare --all` prints these figures after those of whole batches.

use leasehold_compare::renewals::DeltaSeries;
use leasehold_compare::rounds::Rounds;
use leasehold_compare::timing::Timing;
use leasehold_format::codec::Format;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_scenario::Scenario;
use leasehold_sim::plan::batch_sizes::renewal_delta_bytes;
use leasehold_sim::plan::volume::Written;
use serde_json::{Value, json};

use crate::formats::compare::formats::writes_per_day;
use crate::formats::compare::times::{
    describe_rounds, micros_json, p99_text, with_progress, with_rounds,
};
use crate::output::{Table, bytes, count, decimal, rounded_time, wrapped_text};

/// Sizes and times of the renewals between two snapshots.
struct RenewalSeries {
    /// Number of leases granted in each renewal.
    changed: usize,
    snapshot_bytes: usize,
    mean_delta_bytes: f64,
    /// The mean bytes per renewal, including the renewals that are stored as a snapshot.
    mean_renewal_bytes: f64,
    make: Timing,
    apply: Timing,
    rounds: Rounds,
}

impl RenewalSeries {
    fn measure(batch: &LeaseBatch, changed: usize, snapshot_every: u32) -> Result<Self, String> {
        let deltas = snapshot_every - 1;
        let series =
            with_progress(|on_progress| DeltaSeries::measure(batch, changed, deltas, on_progress));
        let series = series.map_err(|error| error.to_string())?;
        let (mean_delta_bytes, mean_renewal_bytes) = match renewal_delta_bytes(&series.last_batch) {
            // If no lease changes, each delta replaces the previous one. No snapshot is ever due,
            // so every renewal costs just one such delta.
            Some(bytes) if changed == 0 => (bytes as f64, bytes as f64),
            _ => (
                series.delta_bytes as f64 / f64::from(deltas),
                (series.snapshot_bytes + series.delta_bytes) as f64 / f64::from(snapshot_every),
            ),
        };
        Ok(Self {
            changed: series.changed,
            snapshot_bytes: series.snapshot_bytes,
            mean_delta_bytes,
            mean_renewal_bytes,
            make: series.make,
            apply: series.apply,
            rounds: series.rounds,
        })
    }
}

/// Compares two series of deltas: one in which the renewals change no lease, and one in which each
/// renewal also grants some leases.
pub(super) struct RenewalComparison {
    snapshot_every: u32,
    writes_per_day: f64,
    /// The bytes per day that are stored besides the snapshots and deltas: keys, size records and
    /// heartbeats.
    bookkeeping_bytes_per_day: f64,
    series: Result<Vec<RenewalSeries>, String>,
}

impl RenewalComparison {
    pub(crate) fn measure(batch: &LeaseBatch, changed: usize, scenario: &Scenario) -> Self {
        let snapshot_every = scenario.store.snapshot_every;
        let mut changes = vec![0, changed];
        changes.dedup();
        let series = changes
            .into_iter()
            .map(|changed| RenewalSeries::measure(batch, changed, snapshot_every));
        let storage = StorageFormat {
            format: Format::Columnar,
            snapshot_every,
        };
        let written = Written::in_next_day(scenario, batch, storage).unwrap_or_default();
        Self {
            snapshot_every,
            writes_per_day: writes_per_day(scenario),
            bookkeeping_bytes_per_day: written.bookkeeping,
            series: series.collect(),
        }
    }

    pub(crate) fn rounds(&self) -> Vec<Rounds> {
        self.series
            .iter()
            .flatten()
            .map(|series| series.rounds)
            .collect()
    }

    pub(crate) fn json(&self) -> Value {
        let series = match &self.series {
            Ok(series) => series,
            Err(error) => return json!({"error": error}),
        };
        let renewals: Vec<_> = series
            .iter()
            .map(|series| {
                let figures = json!({
                    "changed": series.changed,
                    "snapshot_bytes": series.snapshot_bytes,
                    "mean_delta_bytes": series.mean_delta_bytes,
                    "mean_renewal_bytes": series.mean_renewal_bytes,
                    "make_us": micros_json(series.make),
                    "apply_us": micros_json(series.apply),
                    "bytes_per_day": self.stored_per_day(series).round() as u64,
                });
                with_rounds(series.rounds, figures)
            })
            .collect();
        json!({
            "snapshot_format": Format::Columnar.name(),
            "snapshot_every": self.snapshot_every,
            "renewals": renewals,
            "bookkeeping_bytes_per_day": self.bookkeeping_bytes_per_day.round() as u64,
        })
    }

    pub(crate) fn text(&self) -> String {
        let series = match &self.series {
            Ok(series) => series,
            Err(error) => return wrapped_text(&format!("layout delta: {error}")) + "\n",
        };
        let sizes = Table::of(series)
            .left("leases granted\nper renewal", |row| {
                count(row.changed as u64)
            })
            .right("bytes per\nsnapshot", |row| {
                count(row.snapshot_bytes as u64)
            })
            .right("bytes per\ndelta", |row| decimal(row.mean_delta_bytes, 1))
            .right("bytes per renewal,\nwith snapshots", |row| {
                decimal(row.mean_renewal_bytes, 1)
            })
            .right("stored\nper day", |row| bytes(self.stored_per_day(row)));
        let has_p99 = series.iter().any(|row| row.make.p99.is_some());
        let times = Table::of(series)
            .left("leases granted\nper renewal", |row| {
                count(row.changed as u64)
            })
            .right("encode\nmedian", |row| rounded_time(row.make.median))
            .right("\np99", |row| p99_text(row.make))
            .only_if(has_p99)
            .right("decode\nmedian", |row| rounded_time(row.apply.median))
            .right("\np99", |row| p99_text(row.apply))
            .only_if(has_p99);
        let bookkeeping = if self.bookkeeping_bytes_per_day > 0.0 {
            format!(
                "The bytes per day include {} for keys, size records and heartbeats.\n",
                bytes(self.bookkeeping_bytes_per_day)
            )
        } else {
            String::new()
        };
        format!(
            "layout delta: a snapshot (columnar) every {} renewals that change leases\n\n{}{bookkeeping}\n{}\
             The times are those of one delta, from {}.\n",
            self.snapshot_every,
            sizes.text(),
            times.text(),
            describe_rounds(&self.rounds()),
        )
    }

    fn stored_per_day(&self, series: &RenewalSeries) -> f64 {
        series.mean_renewal_bytes * self.writes_per_day + self.bookkeeping_bytes_per_day
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::workload::Workload;
    use leasehold_metadata::catalog::rules::Model;

    use super::*;
    use crate::output::assert_fits_80_columns;

    #[test]
    fn model_decides_what_is_stored_with_a_delta() {
        let batch = Workload::Steady.with_tables(1);
        for model in Model::ALL {
            let text = RenewalComparison::measure(&batch, 0, &Scenario::of_model(model, 3)).text();
            assert_eq!(text.contains("size records"), model == Model::Leasehold);
        }
    }

    #[test]
    fn tables_fit_80_columns() {
        let time = Timing {
            min: 0.9,
            median: 1.9,
            p99: Some(2.9),
        };
        let series = RenewalSeries {
            changed: 1_000_000,
            snapshot_bytes: 177_920_194,
            mean_delta_bytes: 1_696_334.5,
            mean_renewal_bytes: 1_696_334.5,
            make: time,
            apply: time,
            rounds: Rounds::default(),
        };
        let renewals = RenewalComparison {
            snapshot_every: 1_024,
            writes_per_day: 864_000.0,
            bookkeeping_bytes_per_day: 172_800_000.0,
            series: Ok(vec![series]),
        };
        assert_fits_80_columns(&renewals.text());
    }
}
