//! [`RenewalComparison`]: sizes and times of renewals that are stored as deltas.
//!
//! `compare --all` prints these figures after those of whole batches, and the default report has
//! one line of them.

use leasehold_compare::renewals::DeltaSeries;
use leasehold_compare::rounds::Rounds;
use leasehold_compare::timing::{Measurement, Timing};
use leasehold_format::codec::Format;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_sim::plan::batch_sizes::renewal_delta_bytes;
use serde_json::{Value, json};

use crate::commands::compare::entry::Entry;
use crate::commands::compare::times::{
    describe_rounds, micros_json, p99_text, with_progress, with_rounds,
};
use crate::output::{Table, count, decimal, paragraph, rounded_time, wrapped_text};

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
    fn measure(
        batch: &LeaseBatch,
        changed: usize,
        snapshot_every: u32,
        rounds: Option<u32>,
    ) -> Result<Self, String> {
        let deltas = snapshot_every - 1;
        let series = with_progress(|on_progress| {
            DeltaSeries::measure(batch, changed, deltas, rounds, on_progress)
        });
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
    series: Result<Vec<RenewalSeries>, String>,
}

impl RenewalComparison {
    pub(crate) fn measure(
        batch: &LeaseBatch,
        changed: usize,
        snapshot_every: u32,
        rounds: Option<u32>,
    ) -> Self {
        let mut changes = vec![0, changed];
        changes.dedup();
        let series = changes
            .into_iter()
            .map(|changed| RenewalSeries::measure(batch, changed, snapshot_every, rounds));
        Self {
            snapshot_every,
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

    /// The mean size and the times of a delta in each series, under its [name](delta_name). If the
    /// deltas can't be made, there is one entry without figures.
    pub(crate) fn entries(&self) -> Vec<Entry> {
        let Ok(series) = &self.series else {
            let name = delta_name(0, self.snapshot_every);
            return vec![Entry {
                name,
                figures: None,
            }];
        };
        let entry = |series: &RenewalSeries| {
            let measured = Measurement {
                bytes: series.mean_delta_bytes.round() as usize,
                encode: series.make,
                decode: series.apply,
            };
            let name = delta_name(series.changed, self.snapshot_every);
            Entry::new(&name, Some(&measured), series.rounds)
        };
        series.iter().map(entry).collect()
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
                });
                with_rounds(series.rounds, figures)
            })
            .collect();
        json!({
            "snapshot_format": Format::Columnar.name(),
            "snapshot_every": self.snapshot_every,
            "renewals": renewals,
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
            });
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
        format!(
            "layout delta: a snapshot (columnar) every {} renewals that change leases\n\n{}\n{}\
             The times are those of one delta, from {}.\n",
            self.snapshot_every,
            sizes.text(),
            times.text(),
            describe_rounds(&self.rounds()),
        )
    }
}

/// Measures a renewal that changes no lease. Returns the line for it in the default report, and the
/// rounds of its times.
pub(super) fn plain_renewal(batch: &LeaseBatch, rounds: Option<u32>) -> (String, Option<Rounds>) {
    // All such deltas are alike, so one after the snapshot is enough.
    match RenewalSeries::measure(batch, 0, 2, rounds) {
        Ok(series) => {
            let line = format!(
                "As a delta, a renewal takes {} bytes, {} to encode and {} to decode.\n",
                series.mean_delta_bytes,
                rounded_time(series.make.median),
                rounded_time(series.apply.median)
            );
            (line, Some(series.rounds))
        }
        Err(error) => (paragraph(&format!("layout delta: {error}")), None),
    }
}

/// The name of a series of deltas beside the names of formats. It has both parameters of the
/// series, because only equal series can be compared.
pub(super) fn delta_name(changed: usize, snapshot_every: u32) -> String {
    format!("delta ({changed} new, every {snapshot_every})")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::assert_fits_80_columns;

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
            series: Ok(vec![series]),
        };
        assert_fits_80_columns(&renewals.text());
    }
}
