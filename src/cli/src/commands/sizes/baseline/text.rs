//! The tables and the CSV of `sizes --baseline`.

use std::io::{self, Write};

use leasehold_format::model::time::DurationExt;
use leasehold_metadata::reports::baseline::Comparison;
use leasehold_metadata::reports::baseline::elapsed::{change, describe_period};
use leasehold_metadata::reports::baseline::run::RunTotals;
use leasehold_metadata::reports::baseline::spans::Figures;
use leasehold_text::csv;
use leasehold_text::duration::elapsed_text;

use crate::commands::sizes::peaks::size;
use crate::output::marks::{estimate_mark, marked};
use crate::output::{Table, count, table, wrapped_text};

pub(super) const TOTALS_HEADER: [&str; 4] = ["", "baseline", "this run", "change"];

const CSV_HEADER: &str = "from_ms,to_ms,\
    baseline_batches,baseline_stored_bytes,baseline_largest_bytes,baseline_is_estimate,\
    current_batches,current_stored_bytes,current_largest_bytes,current_is_estimate";

pub(super) const ESTIMATE_NOTE: &str =
    "≈ marks an estimate from sizes that are only kept as sums over a longer time.";

/// A figure of one run, as it is compared and shown.
pub(super) struct Cell {
    pub value: Option<u64>,
    is_estimate: bool,
    show: fn(u64) -> String,
}

impl Cell {
    fn bytes(value: impl Into<Option<u64>>, is_estimate: bool) -> Self {
        Self {
            value: value.into(),
            is_estimate,
            show: size,
        }
    }

    pub(super) fn text(&self) -> String {
        marked(estimate_mark(self.is_estimate), self.value.map(self.show))
    }
}

fn cells(totals: &RunTotals) -> [(&'static str, Cell); 8] {
    let figures = totals.figures;
    let sum = |value: u64| Cell::bytes(value, figures.is_estimate);
    let percentile = |value| Cell::bytes(value, totals.distribution_is_estimate);
    let batches = Cell {
        show: count,
        ..sum(figures.totals.batches)
    };
    [
        ("batches", batches),
        ("stored", sum(figures.stored_bytes)),
        ("  for bookkeeping", sum(figures.totals.bookkeeping_bytes)),
        ("naive", sum(figures.totals.naive_bytes)),
        ("largest batch", largest(&figures)),
        ("median batch", percentile(totals.median_bytes)),
        ("99th percentile", percentile(totals.p99_bytes)),
        ("busiest second", percentile(totals.busiest_second_bytes)),
    ]
}

pub(super) fn stored(figures: &Figures) -> Cell {
    Cell::bytes(figures.stored_bytes, figures.is_estimate)
}

pub(super) fn largest(figures: &Figures) -> Cell {
    Cell::bytes(figures.largest_bytes, figures.is_estimate)
}

/// Says which time is compared, and how the runs differ in their times.
pub(super) fn headline(comparison: &Comparison) -> String {
    let total = &comparison.total;
    let compared = describe_period(&(total.from..total.to));
    let mut headline = format!("The runs are compared from {compared} after their first batches.");
    for (name, period) in ["The baseline", "This run"].iter().zip(&comparison.periods) {
        let period = describe_period(period);
        if period != compared {
            headline += &format!(" {name} has batches from {period}.");
        }
    }
    for stop in &comparison.stops {
        headline += &format!(" {stop}");
    }
    headline
}

/// The rows below [`TOTALS_HEADER`].
pub(super) fn total_rows(comparison: &Comparison) -> Vec<Vec<String>> {
    let total = &comparison.total;
    let [old, new] = [&total.baseline, &total.current].map(cells);
    let rows = old.into_iter().zip(new).map(|((name, old), (_, new))| {
        let change = change(old.value, new.value);
        vec![name.to_owned(), old.text(), new.text(), change]
    });
    rows.collect()
}

/// Writes the totals, the intervals and the verdict.
pub(crate) fn write_text(out: &mut impl Write, comparison: &Comparison) -> io::Result<()> {
    writeln!(out, "{}\n", wrapped_text(&headline(comparison)))?;
    let totals = table(&TOTALS_HEADER, total_rows(comparison));
    let intervals = Table::of(&comparison.intervals)
        .left("\nfrom", |row| elapsed_text(row.from))
        .right("stored in\nbaseline", |row| stored(&row.baseline).text())
        .right("\nchange", |row| {
            change(stored(&row.baseline).value, stored(&row.current).value)
        })
        .right("largest in\nbaseline", |row| largest(&row.baseline).text())
        .right("\nchange", |row| {
            change(row.baseline.largest_bytes, row.current.largest_bytes)
        })
        .left("", |row| estimate_mark(row.current.is_estimate).to_owned())
        .text();
    write!(out, "{totals}\n{intervals}")?;
    if totals.contains('≈') || intervals.contains('≈') {
        writeln!(out, "{ESTIMATE_NOTE}")?;
    }
    if let Some(verdict) = &comparison.gate {
        write!(out, "\n{}", verdict.text())?;
    }
    Ok(())
}

/// Writes one line for each interval.
pub(crate) fn write_csv(out: &mut impl Write, comparison: &Comparison) -> io::Result<()> {
    let cells = |run: Figures| {
        (
            run.totals.batches,
            run.stored_bytes,
            run.largest_bytes,
            run.is_estimate,
        )
    };
    let rows = comparison.intervals.iter().map(|interval| {
        let (from, to) = (interval.from.millis(), interval.to.millis());
        (from, to, cells(interval.baseline), cells(interval.current))
    });
    csv::write_csv(out, CSV_HEADER, rows)
}
