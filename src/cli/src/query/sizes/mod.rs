//! `leasehold sizes`: prints the sizes of the stored batches, one by one, in buckets of time, or by
//! table.
//!
//! The figures come from the size records that are stored with the batches, so they outlive the
//! batches. A *row* in these modules is the size record of a single batch. After a day by default,
//! such records are *merged* into sums of 10 minutes. A *bucket* is the sum of all batches in a
//! span of time.

mod source;
mod tables;
mod text;

use std::io::{self, Write};
use std::num::NonZero;
use std::time::Duration;

use clap::Args;
use leasehold_daemon::server::api::Formats;
use leasehold_daemon::server::api::outages::OutagesQuery;
use leasehold_daemon::server::api::sizes::parse_width;
use leasehold_daemon::server::api::table_sizes::TableSizesQuery;
use leasehold_format::model::ids::ObjectId;
use leasehold_format::model::time::{ClusterTime, DurationExt, MILLISECOND};
use leasehold_metadata::catalog::error::SettingError;
use leasehold_metadata::catalog::record::ClusterKind;
use leasehold_metadata::records::SizeRecord;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::records::sizes::{
    BucketWidth, DamagedRange, MergedRange, SizeReport, SizeSummary,
};
use leasehold_text::size_records;
use leasehold_text::time::PastTime;

use crate::args::parse_revision;
use crate::output::{
    CommandError, counted, print, print_with, utc, warn, write_json, write_json_array,
};
use crate::query::range::TimeRangeArgs;
use crate::query::{Source, SourceArgs};

/// Maximum number of batches, buckets or tables in the default output, so that it has at most 24
/// lines.
const MAX_ROWS: u64 = 10;

/// Maximum number of batches or buckets with `--all`.
const MAX_ROWS_OF_ALL: u64 = 100;

/// Show what is stored, and how much that saves
///
/// The command queries the instance that runs on the data directory. If there is none, it reads the
/// directory itself.
///
/// The first line compares everything that was stored with the naive format. The first table shows
/// how large the batches would be if each were stored whole as naive, compact or columnar, and how
/// long the average batch takes to encode and to decode. The second table shows the sizes over
/// time, including earlier runs.
///
/// "Stored" counts all keys and values that were written up to the last batch. Besides the batches
/// and their headers, these are heartbeats, outages, the size records from which this report is
/// made, and the cluster record, which is written again for each new or dropped table. More than
/// that is written to the disk, because a store adds indexes and rewrites pages. The scenario that
/// `run` keeps in the store does not count, because a real cluster has none.
///
/// A size marked ≈ is estimated, because the batches were not stored whole in that format. A sample
/// of the real size is taken whenever changes or the age of the leases may have moved it by 5 %.
///
/// "Per day" is the mean rate of the selected range. It leaves out the times in which the cluster
/// was stopped, and the batches up to the first renewal after each start. It is no forecast: for
/// that, use `leasehold plan`.
///
/// The times don't include the store. They are medians of samples, which are measured as in
/// `leasehold compare`. By default, a run stores a sample each minute. Above --speed 25, it stores
/// at least one in each simulated hour.
///
/// The sizes of single batches are kept for a day, and are then merged into sums of 10 minutes. To
/// keep them longer, set retain-sizes in the cluster's --config file.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    leasehold sizes --by 1d\n  \
    leasehold sizes --since 2026-03-20 --until 2026-03-21 --by 1h\n  \
    leasehold sizes --last 100\n  \
    leasehold sizes --by table\n  \
    leasehold sizes table/7 --revision 1200\n  \
    leasehold sizes --since 1h --csv > sizes.csv\n  \
    leasehold sizes --url http://127.0.0.1:7117 --by 1h --json")]
pub(crate) struct Sizes {
    /// Show how much of the latest batch this table or distribution zone takes, for example
    /// table/7 or zone/1
    table: Option<ObjectId>,
    #[command(flatten)]
    source: SourceArgs,
    /// Add up the batches in buckets of this duration, for example 10m, 1h or 1d. Buckets are
    /// counted from 1970-01-01 UTC, so weeks begin on Thursday. `--by table` instead shows the
    /// largest tables of the latest batch
    #[arg(long, value_name = "DURATION|table", value_parser = parse_grouping)]
    by: Option<Grouping>,
    /// Show the sizes by table for the batch at this revision. This works only as long as the
    /// store keeps that history
    #[arg(long, value_name = "R", value_parser = parse_revision)]
    revision: Option<u64>,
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
    /// Show more rows, what the bytes were written for, and the space on disk. With --by table,
    /// list all tables
    #[arg(long)]
    all: bool,
    /// Show more columns, among them the sizes in compact and columnar over time
    #[arg(long, conflicts_with_all = ["json", "csv"])]
    wide: bool,
    /// Print JSON
    #[arg(long, conflicts_with = "csv")]
    json: bool,
    /// Print comma-separated values
    #[arg(long)]
    csv: bool,
}

/// The value of `--by`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Grouping {
    /// Buckets of this width.
    Time(Duration),
    Table,
}

fn parse_grouping(text: &str) -> Result<Grouping, SettingError> {
    match text {
        "table" | "tables" => Ok(Grouping::Table),
        width => parse_width(width).map(Grouping::Time),
    }
}

impl Sizes {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        if self.table.is_some() || self.by == Some(Grouping::Table) {
            self.print_by_table()
        } else if self.revision.is_some() {
            let why = "--revision selects the batch for sizes by table: add --by table, or a table such as table/7";
            Err(CommandError::Usage(why.to_owned()))
        } else {
            self.print_over_time()
        }
    }

    fn print_by_table(&self) -> Result<(), CommandError> {
        let has_width = matches!(self.by, Some(Grouping::Time(_)));
        if has_width || !self.range.is_unlimited() || self.last.is_some() || self.wide {
            let why = "sizes by table are those of one batch: choose it with --revision, and leave out --since, --until, \
                       --last, --wide and --by DURATION";
            return Err(CommandError::Usage(why.to_owned()));
        }
        let sizes = self.source.open()?.ask(&TableSizesQuery {
            revision: self.revision,
            table: self.table,
            limit: NonZero::new(MAX_ROWS as usize).filter(|_| self.is_text() && !self.all),
        })?;
        print_with(|out| {
            if self.json {
                write_json(out, &sizes)
            } else if self.csv {
                tables::write_csv(out, &sizes)
            } else {
                tables::write_text(out, &sizes)
            }
        })
    }

    fn print_over_time(&self) -> Result<(), CommandError> {
        let source = self.source.open()?;
        let (since, until) = if self.range.is_unlimited() {
            (ClusterTime::ZERO, None)
        } else {
            self.range.resolve(newest_time(&source)?)?
        };
        if let Some(last) = self.last {
            return self.print_last(&source, last as usize, until);
        }
        let max_rows = if self.all { MAX_ROWS_OF_ALL } else { MAX_ROWS };
        let width = match self.by {
            Some(Grouping::Time(width)) => BucketWidth::Fixed(width),
            _ => BucketWidth::ForCount(max_rows),
        };
        let report = source.size_report(since, until, width)?;
        let has_sums = self.by.is_some() || !self.csv;
        if let Some(merged) = report.merged.filter(|_| has_sums) {
            warn_if_range_is_exceeded(merged, since, until);
        }
        let is_long = report.summary.rows > max_rows || report.merged.is_some();
        if self.by.is_some() || (self.is_text() && is_long) {
            self.print_buckets(&source, &report)?;
        } else {
            self.print_rows(&source, since, &report)?;
        }
        self.print_damage(report.damaged)
    }

    /// Prints the size records of the newest `count` batches before `until`.
    fn print_last(
        &self,
        source: &Source,
        count: usize,
        until: Option<ClusterTime>,
    ) -> Result<(), CommandError> {
        let rows = source.last_size_records(count, until)?;
        // Also fetch the totals for the same time range, because they say whether size records are
        // missing because they were merged or damaged.
        let is_short = rows.len() < count;
        let since = match rows.first() {
            Some(first) if !is_short => first.time,
            _ => ClusterTime::ZERO,
        };
        let report = source.size_report(since, until, BucketWidth::ForCount(1))?;
        if let Some(merged) = report.merged.filter(|_| is_short) {
            warn_of_merged_rows(merged);
        }
        let summary = SizeSummary::of(&rows);
        if self.is_text() {
            self.print_row_table(source, &rows, &summary)?;
        } else {
            let mut export = RowExport::begin(self.json)?;
            export.write(&rows)?;
            let report = SizeReport {
                summary,
                merged: None,
                ..report
            };
            export.finish(source, &report)?;
        }
        self.print_damage(report.damaged)
    }

    /// If size records were damaged, says that the figures lack their batches. With JSON and CSV
    /// this is a warning on standard error.
    fn print_damage(&self, damaged: Option<DamagedRange>) -> Result<(), CommandError> {
        let Some(damaged) = damaged else {
            return Ok(());
        };
        let note = text::describe_damage(damaged);
        if self.is_text() {
            print(&format!("Incomplete: {note}.\n"))
        } else {
            warn(note);
            Ok(())
        }
    }

    const fn is_text(&self) -> bool {
        !self.json && !self.csv
    }

    /// Prints one line for each batch in the time range of `report`, which begins at `since`.
    fn print_rows(
        &self,
        source: &Source,
        since: ClusterTime,
        report: &SizeReport,
    ) -> Result<(), CommandError> {
        let summary = &report.summary;
        // Stop at the last batch that the totals include, because a running instance keeps storing
        // new size records in the meantime.
        let until = Some(
            summary
                .last_time
                .map_or(since, |last| (last + MILLISECOND).max(since)),
        );
        if self.is_text() {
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
                counted(missing, "size record")
            ));
        }
        if let Some(merged) = report.merged.filter(|_| self.csv) {
            warn_of_merged_rows(merged);
        }
        export.finish(source, report)
    }

    fn print_row_table(
        &self,
        source: &Source,
        rows: &[SizeRecord],
        summary: &SizeSummary,
    ) -> Result<(), CommandError> {
        self.print_result(source, summary)?;
        print_with(|out| text::write_rows(out, rows, self.wide))?;
        self.print_notes(source, summary)
    }

    fn print_buckets(&self, source: &Source, report: &SizeReport) -> Result<(), CommandError> {
        if self.json {
            let formats = format_sizes(source);
            return print_with(|out| write_bucket_json(out, report, formats.as_ref()));
        }
        if self.csv {
            if let Some(note) = text::describe_wider_buckets(report) {
                warn(note);
            }
            return print_with(|out| size_records::write_bucket_csv(out, &report.buckets));
        }
        self.print_result(source, &report.summary)?;
        print_with(|out| text::write_buckets(out, report, self.wide))?;
        self.print_notes(source, &report.summary)
    }

    /// Prints the headline and the table of formats.
    fn print_result(&self, source: &Source, summary: &SizeSummary) -> Result<(), CommandError> {
        if summary.rows == 0 {
            return print(if self.range.is_unlimited() {
                "No batch is stored.\n"
            } else if self.last.is_some() {
                "This range has no sizes of single batches.\n"
            } else {
                "No batch is stored in this range.\n"
            });
        }
        // With `--until`, leave out the size of the latest batch, which may be much newer than the
        // selected range.
        let latest = if self.range.has_end() {
            None
        } else {
            format_sizes(source)
        };
        print_with(|out| text::write_result(out, summary, latest.as_ref()))
    }

    /// Prints what follows the tables: the details of `--all`, a hint if there were outages, and a
    /// note on an imported cluster.
    fn print_notes(&self, source: &Source, summary: &SizeSummary) -> Result<(), CommandError> {
        if summary.rows == 0 {
            return Ok(());
        }
        if self.all {
            print_with(|out| text::write_details(out, summary, self.source.disk_bytes()))?;
        }
        // Point to outages in this time, because the sizes don't reveal them: batches can be stored
        // regularly while some partitions have no lease.
        let query = OutagesQuery {
            since: summary.first_time.map(PastTime::At),
            until: summary.last_time.map(PastTime::At),
            ..OutagesQuery::default()
        };
        if let Ok(outages @ 1..) = source.ask(&query).map(|list| list.outages.len()) {
            let outages = counted(outages as u64, "outage");
            print(&format!(
                "{outages} in this time: see `leasehold outages`.\n"
            ))?;
        }
        match source {
            Source::Store(store) if matches!(read_catalog(&**store), Ok(Some(catalog)) if catalog.record().kind == ClusterKind::Imported) => {
                print(
                    "\"Stored\" includes leasehold's heartbeats and size records. Ignite stores none.\n",
                )
            }
            _ => Ok(()),
        }
    }
}

/// The size of the latest batch in each format. If that batch is damaged, this only warns and
/// returns `None`, because the size records can still be shown.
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

/// Time of the newest batch, or the Unix epoch if there is none.
fn newest_time(source: &Source) -> Result<ClusterTime, CommandError> {
    if let Some(row) = source.last_size_records(1, None)?.pop() {
        return Ok(row.time);
    }
    let merged = source.size_report(ClusterTime::ZERO, None, BucketWidth::ForCount(1))?;
    Ok(merged.summary.last_time.unwrap_or(ClusterTime::ZERO))
}

fn warn_of_merged_rows(merged: MergedRange) {
    warn(format_args!(
        "the sizes of {} until {} UTC\nare merged: --by shows their sums",
        counted(merged.batches, "batch"),
        utc(merged.last_time)
    ));
}

fn warn_if_range_is_exceeded(merged: MergedRange, since: ClusterTime, until: Option<ClusterTime>) {
    let from = (merged.first_time < since).then(|| format!("from {}", utc(merged.first_time)));
    let to = until.filter(|until| merged.last_time >= *until);
    let to = to.map(|_| format!("until {}", utc(merged.last_time)));
    let ends: Vec<_> = from.into_iter().chain(to).collect();
    if !ends.is_empty() {
        warn(format_args!(
            "old sizes are kept as sums of 10 minutes, so the report\nincludes the batches {} UTC",
            ends.join(" ")
        ));
    }
}

/// Prints size records as JSON or CSV, page by page as they are read.
struct RowExport {
    is_json: bool,
    /// The number of size records printed so far.
    rows: u64,
}

impl RowExport {
    fn begin(is_json: bool) -> Result<Self, CommandError> {
        if is_json {
            print("{\"rows\":[")?;
        } else {
            print(&size_records::csv_header())?;
        }
        Ok(Self { is_json, rows: 0 })
    }

    fn write(&mut self, rows: &[SizeRecord]) -> Result<(), CommandError> {
        let is_first_page = self.rows == 0;
        self.rows += rows.len() as u64;
        print_with(|out| {
            if self.is_json {
                size_records::write_json_elements(out, rows, is_first_page)
            } else {
                size_records::write_csv(out, rows)
            }
        })
    }

    fn finish(self, source: &Source, report: &SizeReport) -> Result<(), CommandError> {
        if !self.is_json {
            return Ok(());
        }
        let formats = format_sizes(source);
        print_with(|out| {
            write!(out, "\n]")?;
            write_json_end(out, report, formats.as_ref())
        })
    }
}

/// Writes the same JSON as `GET /v1/sizes`, with one bucket per line. The additional field
/// `formats` has the response of `GET /v1/formats`.
fn write_bucket_json(
    out: &mut impl Write,
    report: &SizeReport,
    formats: Option<&Formats>,
) -> io::Result<()> {
    write!(out, "{{\"by_ms\":{},\"buckets\":", report.by.millis())?;
    write_json_array(out, &report.buckets)?;
    write_json_end(out, report, formats)
}

fn write_json_end(
    out: &mut impl Write,
    report: &SizeReport,
    formats: Option<&Formats>,
) -> io::Result<()> {
    write!(out, ",\"formats\":{}", serde_json::to_string(&formats)?)?;
    write!(
        out,
        ",\"summary\":{}",
        serde_json::to_string(&report.summary)?
    )?;
    if let Some(merged) = report.merged {
        write!(out, ",\"merged\":{}", serde_json::to_string(&merged)?)?;
    }
    if let Some(damaged) = report.damaged {
        write!(out, ",\"damaged\":{}", serde_json::to_string(&damaged)?)?;
    }
    writeln!(out, "}}")
}
