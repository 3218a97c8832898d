//! `leasehold sizes`: prints the sizes of the stored batches, one by one or in buckets of time.

mod source;
mod text;

use std::io::{self, Write};

use clap::Args;
use leasehold_daemon::server::api::Formats;
use leasehold_daemon::server::api::outages::OutagesQuery;
use leasehold_metadata::catalog::duration::{millis_text, parse_millis};
use leasehold_metadata::catalog::record::ClusterKind;
use leasehold_metadata::records::SizeRow;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::records::sizes::{
    BucketWidth, MIN_BUCKET_MS, MergedRange, ReportError, SizeBucket, SizeReport, SizeSummary,
};
use leasehold_text::size_rows;

use crate::output::{CommandError, counted, print, print_with, utc, warn, write_json_array};
use crate::query::range::TimeRangeArgs;
use crate::query::{Source, SourceArgs};

/// A table of a range with more batches has buckets.
const MAX_TABLE_ROWS: u64 = 100;

/// Maximum number of buckets in a table without `--by`.
const MAX_TABLE_BUCKETS: u64 = 32;

/// Show the sizes of the stored batches over time
///
/// Prints one row per batch, or with --by one per bucket of time, also for earlier runs. A table of
/// more than 100 batches has buckets without --by too. Queries the instance that runs on the data
/// directory. If there is none, reads the directory itself.
///
/// A snapshot has all leases, a delta the changes since the previous batch. "changed" counts the
/// leases that changed other than by being prolonged. "of naive" compares the stored bytes with the
/// naive format. A bucket shows its largest number of leases, and its bar the stored bytes. The
/// sums and the rates per day are those of the selected batches. The last lines show the size of
/// the latest batch in the formats naive, compact and columnar.
///
/// All sizes are those of keys and values. The disk gets more, because a store adds indexes and
/// rewrites pages: docs/BENCHMARKS.md has the measured bytes. For a data directory, the last line
/// shows the space that it takes now.
///
/// The sizes of each batch are stored with it, as a "size row". Rows that are older than the setting
/// retain-sizes, by default a day, exist only as sums of 10 minutes.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    leasehold sizes --by 1d\n  \
    leasehold sizes --since 2026-03-20 --until 2026-03-21 --by 1h\n  \
    leasehold sizes --last 100\n  \
    leasehold sizes --since 1h --csv > sizes.csv\n  \
    leasehold sizes --url http://127.0.0.1:7117 --by 1h --json")]
pub(crate) struct Sizes {
    #[command(flatten)]
    source: SourceArgs,
    /// Sum up the batches in buckets of this width, for example 10m, 1h or 1d. Buckets begin at
    /// multiples of it since 1970-01-01 UTC, so weeks begin on Thursday
    #[arg(long, value_name = "DURATION", value_parser = parse_width)]
    by: Option<u64>,
    #[command(flatten)]
    range: TimeRangeArgs,
    /// Show the newest N batches of the range, one row each
    #[arg(
        long,
        value_name = "N",
        conflicts_with_all = ["since", "by"],
        value_parser = clap::value_parser!(u64).range(1..=1_000_000)
    )]
    last: Option<u64>,
    /// Show more columns: revision, cause, format and size in the naive format; of buckets the bytes
    /// for keys, size rows and heartbeats
    #[arg(long, conflicts_with_all = ["json", "csv"])]
    wide: bool,
    /// Print JSON
    #[arg(long, conflicts_with = "csv")]
    json: bool,
    /// Print comma-separated values
    #[arg(long)]
    csv: bool,
}

fn parse_width(text: &str) -> Result<u64, String> {
    // The average lengths, with which durations are parsed.
    const MONTH_MS: u64 = 2_630_016_000;
    const YEAR_MS: u64 = 31_557_600_000;
    match parse_millis(text).map_err(|error| error.to_string())? {
        ..MIN_BUCKET_MS => Err(ReportError::TooNarrow.to_string()),
        width if width.is_multiple_of(MONTH_MS) || width.is_multiple_of(YEAR_MS) => {
            Err("months and years differ in length: use days, such as 30d".to_owned())
        }
        width => Ok(width),
    }
}

impl Sizes {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let source = self.source.open()?;
        let (since, until) = if self.range.is_unlimited() {
            (0, None)
        } else {
            self.range.resolve(newest_time(&source)?)?
        };
        if let Some(last) = self.last {
            let rows = source.last_size_rows(last as usize, until)?;
            if rows.len() < last as usize
                && let Some(merged) = source
                    .size_report(0, until, BucketWidth::ForCount(1))?
                    .merged
            {
                warn_of_merged_rows(merged);
            }
            let summary = SizeSummary::of(&rows);
            if self.is_table() {
                return self.print_row_table(&source, &rows, &summary);
            }
            let mut export = RowExport::begin(self.json)?;
            export.write(&rows)?;
            return export.finish(&source, &summary, None);
        }
        let automatic = BucketWidth::ForCount(MAX_TABLE_BUCKETS);
        let width = self.by.map_or(automatic, BucketWidth::Millis);
        let report = source.size_report(since, until, width)?;
        let has_sums = self.by.is_some() || !self.csv;
        if let Some(merged) = report.merged.filter(|_| has_sums) {
            warn_if_range_is_exceeded(merged, since, until);
        }
        let is_long = report.summary.rows > MAX_TABLE_ROWS || report.merged.is_some();
        if self.by.is_some() || (self.is_table() && is_long) {
            self.print_buckets(&source, &report)
        } else {
            self.print_rows(&source, since, &report)
        }
    }

    const fn is_table(&self) -> bool {
        !self.json && !self.csv
    }

    /// Prints the single rows of a report that begins at `since`.
    fn print_rows(
        &self,
        source: &Source,
        since: u64,
        report: &SizeReport,
    ) -> Result<(), CommandError> {
        let summary = &report.summary;
        // A running instance stores more rows in the meantime.
        let until = Some(
            summary
                .last_time
                .map_or(since, |last| last.saturating_add(1).max(since)),
        );
        if self.is_table() {
            let mut rows = Vec::new();
            source.for_each_size_page(since, until, |page| {
                rows.extend(page);
                Ok(())
            })?;
            return self.print_row_table(source, &rows, summary);
        }
        let mut export = RowExport::begin(self.json)?;
        source.for_each_size_page(since, until, |page| export.write(&page))?;
        let merged = report.merged.map_or(0, |merged| merged.batches);
        let missing = summary
            .rows
            .saturating_sub(merged)
            .saturating_sub(export.rows);
        if missing > 0 {
            warn(format_args!(
                "the instance has merged {} before they were read: --by shows their sums",
                counted(missing, "row")
            ));
        }
        if let Some(merged) = report.merged.filter(|_| self.csv) {
            warn_of_merged_rows(merged);
        }
        export.finish(source, summary, report.merged)
    }

    fn print_row_table(
        &self,
        source: &Source,
        rows: &[SizeRow],
        summary: &SizeSummary,
    ) -> Result<(), CommandError> {
        print_with(|out| text::write_rows(out, rows, self.wide))?;
        self.print_summary(source, summary)
    }

    fn print_buckets(&self, source: &Source, report: &SizeReport) -> Result<(), CommandError> {
        if self.json {
            let formats = format_sizes(source);
            return print_with(|out| write_bucket_json(out, report, formats.as_ref()));
        }
        if self.csv {
            return print_with(|out| write_bucket_csv(out, &report.buckets));
        }
        print_with(|out| text::write_buckets(out, report, self.wide))?;
        self.print_summary(source, &report.summary)?;
        if self.by.is_none() {
            print(&format!(
                "\nThe rows are buckets of {}. --by sets another width; --last N shows batches.\n",
                millis_text(report.by_ms)
            ))?;
        }
        Ok(())
    }

    fn print_summary(&self, source: &Source, summary: &SizeSummary) -> Result<(), CommandError> {
        if summary.rows == 0 {
            return print(if self.range.is_unlimited() {
                "No batch is stored.\n"
            } else if self.last.is_some() {
                "No batch of this range has a row of its own.\n"
            } else {
                "No batch is stored in this range.\n"
            });
        }
        print_with(|out| text::write_summary(out, summary))?;
        if let Some(formats) = format_sizes(source) {
            print_with(|out| text::write_formats(out, &formats))?;
        }
        let disk_bytes = self.source.disk_bytes();
        print_with(|out| text::write_disk(out, disk_bytes))?;
        // Renewals can be regular while some partitions have no lease.
        let query = OutagesQuery {
            since: summary.first_time,
            until: summary.last_time,
            ..OutagesQuery::default()
        };
        if let Ok(outages @ 1..) = source.ask(&query).map(|list| list.outages.len()) {
            let outages = counted(outages as u64, "outage");
            print(&format!(
                "\n{outages} in this time: see `leasehold outages`.\n"
            ))?;
        }
        match source {
            Source::Store(store) if matches!(read_catalog(&**store), Ok(Some(catalog)) if catalog.record().kind == ClusterKind::Imported) => {
                print("Size rows and heartbeats are leasehold's: Ignite stores none.\n")
            }
            _ => Ok(()),
        }
    }
}

/// The size of the latest batch in each format. Size rows can be read although that batch is damaged, so an error is a warning.
fn format_sizes(source: &Source) -> Option<Formats> {
    match source.format_sizes() {
        Ok(formats) => Some(formats),
        Err(error) => {
            warn(format_args!(
                "the latest batch can't be read: {}",
                error.message()
            ));
            None
        }
    }
}

/// Time of the newest batch, milliseconds since the Unix epoch; 0 if there is none.
fn newest_time(source: &Source) -> Result<u64, CommandError> {
    if let Some(row) = source.last_size_rows(1, None)?.pop() {
        return Ok(row.time);
    }
    let merged = source.size_report(0, None, BucketWidth::ForCount(1))?;
    Ok(merged.summary.last_time.unwrap_or(0))
}

fn warn_of_merged_rows(merged: MergedRange) {
    warn(format_args!(
        "the rows of {} until {} UTC\nare merged: --by shows their sums",
        counted(merged.batches, "batch"),
        utc(merged.last_time)
    ));
}

fn warn_if_range_is_exceeded(merged: MergedRange, since: u64, until: Option<u64>) {
    let from = (merged.first_time < since).then(|| format!("from {}", utc(merged.first_time)));
    let to = until.filter(|until| merged.last_time >= *until);
    let to = to.map(|_| format!("until {}", utc(merged.last_time)));
    let ends: Vec<_> = from.into_iter().chain(to).collect();
    if !ends.is_empty() {
        warn(format_args!(
            "old rows are merged into 10 minutes, so the sums include the batches\n{} UTC",
            ends.join(" ")
        ));
    }
}

/// Prints single rows as JSON or CSV, as they are read.
struct RowExport {
    is_json: bool,
    /// Number of printed rows.
    rows: u64,
}

impl RowExport {
    fn begin(is_json: bool) -> Result<Self, CommandError> {
        print(if is_json {
            "{\"rows\":["
        } else {
            size_rows::CSV_HEADER
        })?;
        Ok(Self { is_json, rows: 0 })
    }

    fn write(&mut self, rows: &[SizeRow]) -> Result<(), CommandError> {
        let is_first_page = self.rows == 0;
        self.rows += rows.len() as u64;
        print_with(|out| {
            if self.is_json {
                size_rows::write_json_elements(out, rows, is_first_page)
            } else {
                size_rows::write_csv(out, rows)
            }
        })
    }

    fn finish(
        self,
        source: &Source,
        summary: &SizeSummary,
        merged: Option<MergedRange>,
    ) -> Result<(), CommandError> {
        if !self.is_json {
            return Ok(());
        }
        let formats = format_sizes(source);
        print_with(|out| {
            write!(out, "\n]")?;
            write_json_end(out, summary, merged, formats.as_ref())
        })
    }
}

/// Writes the response of `GET /v1/sizes`, with one bucket per line, and that of `GET /v1/formats` in it.
fn write_bucket_json(
    out: &mut impl Write,
    report: &SizeReport,
    formats: Option<&Formats>,
) -> io::Result<()> {
    write!(out, "{{\"by_ms\":{},\"buckets\":", report.by_ms)?;
    write_json_array(out, &report.buckets)?;
    write_json_end(out, &report.summary, report.merged, formats)
}

fn write_json_end(
    out: &mut impl Write,
    summary: &SizeSummary,
    merged: Option<MergedRange>,
    formats: Option<&Formats>,
) -> io::Result<()> {
    write!(out, ",\"formats\":{}", serde_json::to_string(&formats)?)?;
    write!(out, ",\"summary\":{}", serde_json::to_string(summary)?)?;
    if let Some(merged) = merged {
        write!(out, ",\"merged\":{}", serde_json::to_string(&merged)?)?;
    }
    writeln!(out, "}}")
}

fn write_bucket_csv(out: &mut impl Write, buckets: &[SizeBucket]) -> io::Result<()> {
    writeln!(
        out,
        "from_ms,to_ms,batches,leases,stored_bytes,naive_bytes,largest_bytes,bookkeeping_bytes"
    )?;
    for bucket in buckets {
        writeln!(
            out,
            "{},{},{},{},{},{},{},{}",
            bucket.from_ms,
            bucket.to_ms,
            bucket.batches,
            bucket.leases,
            bucket.stored_bytes,
            bucket.naive_bytes,
            bucket.largest_bytes,
            bucket.bookkeeping_bytes
        )?;
    }
    Ok(())
}
