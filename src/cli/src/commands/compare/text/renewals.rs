//! The sizes and times of renewals that are stored as deltas.
//!
//! `compare --all` prints these figures after those of whole batches, and the default report has
//! one line of them.

use leasehold_compare::renewals::{DeltaSeries, RenewalComparison, SeriesError};
use leasehold_text::duration::rounded_time;

use crate::commands::compare::times::{describe_rounds, p99_text};
use crate::output::{Table, count, decimal, paragraph, wrapped_text};

pub(super) fn text(renewals: &RenewalComparison) -> String {
    let series = match &renewals.series {
        Ok(series) => series,
        Err(error) => return wrapped_text(&format!("layout delta: {error}")) + "\n",
    };
    let changed = |row: &DeltaSeries| count(row.changed as u64);
    let sizes = Table::of(series)
        .left("leases granted\nper renewal", changed)
        .right("bytes per\nsnapshot", |row| {
            count(row.snapshot_bytes as u64)
        })
        .right("bytes per\ndelta", |row| decimal(row.mean_delta_bytes, 1))
        .right("bytes per renewal,\nwith snapshots", |row| {
            decimal(row.mean_renewal_bytes, 1)
        });
    let has_p99 = series.iter().any(|row| row.make.p99.is_some());
    let times = Table::of(series)
        .left("leases granted\nper renewal", changed)
        .right("encode\nmedian", |row| rounded_time(row.make.median))
        .right("\np99", |row| p99_text(row.make))
        .only_if(has_p99)
        .right("decode\nmedian", |row| rounded_time(row.apply.median))
        .right("\np99", |row| p99_text(row.apply))
        .only_if(has_p99);
    format!(
        "layout delta: a snapshot (columnar) every {} renewals that change leases\n\n{}\n{}\
             The times are those of one delta, from {}.\n",
        renewals.snapshot_every,
        sizes.text(),
        times.text(),
        describe_rounds(&renewals.rounds()),
    )
}

/// The line of the default report on a renewal that changes no lease.
pub(super) fn plain_renewal(series: &Result<DeltaSeries, SeriesError>) -> String {
    match series {
        Ok(series) => format!(
            "As a delta, a renewal takes {} bytes, {} to encode and {} to decode.\n",
            series.mean_delta_bytes,
            rounded_time(series.make.median),
            rounded_time(series.apply.median)
        ),
        Err(error) => paragraph(&format!("layout delta: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use leasehold_compare::rounds::Rounds;
    use leasehold_compare::timing::Timing;

    use super::*;
    use crate::output::assert_fits_80_columns;

    #[test]
    fn tables_fit_80_columns() {
        let time = Timing {
            min: 0.9,
            median: 1.9,
            p99: Some(2.9),
        };
        let series = DeltaSeries {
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
        assert_fits_80_columns(&text(&renewals));
    }
}
