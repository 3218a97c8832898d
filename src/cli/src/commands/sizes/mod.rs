//! `leasehold sizes`: prints the sizes of the stored batches, one by one, in buckets of time, by
//! table, or beside those of another run.
//!
//! The figures come from the size records that are stored with the batches, so they outlive the
//! batches. A *row* in these modules is the size record of a single batch. After a day by default,
//! such records are *merged* into sums of 10 minutes. A *bucket* is the sum of all batches in a
//! span of time.

mod baseline;
mod export;
mod notes;
mod outages;
mod page;
mod peaks;
mod source;
mod tables;
mod text;
mod time_axis;

use std::io;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use leasehold_daemon::server::api::Formats;
use leasehold_daemon::server::api::sizes::{MAX_LARGEST, parse_width};
use leasehold_daemon::server::api::table_sizes::TableSizesQuery;
use leasehold_format::model::ids::ObjectId;
use leasehold_format::model::time::{ClusterTime, MILLISECOND};
use leasehold_metadata::catalog::error::SettingError;
use leasehold_metadata::records::SizeRecord;
use leasehold_metadata::reports::baseline::Comparison;
use leasehold_metadata::reports::baseline::runs::Runs;
use leasehold_metadata::reports::export as size_records;
use leasehold_metadata::reports::gate::{Limits, Threshold};
use leasehold_metadata::reports::sizes::{
    BucketWidth, DamagedRange, MergedRange, SizeReport, SizeRequest,
};
use leasehold_metadata::reports::summary::SizeSummary;

use crate::args::files::NamedFiles;
use crate::args::parse_revision;
use crate::args::range::TimeRangeArgs;
use crate::args::source::{Source, SourceArgs};
use crate::commands::outages::cluster_time;
use crate::commands::sizes::export::{RowExport, print_report_json};
use crate::commands::sizes::notes::Notes;
use crate::commands::sizes::page::SizesPage;
use crate::output::marks::explain_marks;
use crate::output::{
    CommandError, counted, file, gate, paragraph, print, print_with, utc, warn, write_json,
};

/// Maximum number of batches or buckets in the default output. It has fewer if they would not fit
/// the screen.
const MAX_ROWS: u64 = 7;

/// Maximum number of intervals in the default output of `--baseline`.
const MAX_INTERVALS: u64 = 8;

/// Maximum number of tables in the default output of `--by table`.
const MAX_TABLES: usize = 10;

/// Maximum number of batches or buckets with `--all`.
const MAX_ROWS_OF_ALL: u64 = 100;

/// Show what is stored, and how much that saves
///
/// The command queries the instance that runs on the data directory. If there is none, it reads the
/// directory itself.
///
/// The first line compares everything that was stored with the naive format. The first table shows
/// what the batches would take as naive, compact or columnar, both if each were stored whole and
/// with deltas. The bookkeeping comes on top of each figure. The table also shows how long the
/// average batch takes to encode and to decode. The next paragraph names the largest batch and its
/// cause. The second table shows the sizes over time, including earlier runs, with the largest
/// batch and the median and slowest commit of each row.
///
/// The size of a batch is that of its snapshot or delta, with its header.
///
/// "Stored" counts all keys and values that were written up to the last batch. Besides the batches
/// and their headers, these are heartbeats, outages, the size records from which this report is
/// made, and the cluster record, which is written again for each new or dropped table. More than
/// that is written to the disk, because a store adds indexes and rewrites pages. The scenario that
/// `run` keeps in the store does not count, because a real cluster has none.
///
/// A size marked ≈ is estimated, because the batches were not stored in that way. A sample
/// of the real size is taken whenever changes or the age of the leases may have moved it by 5 %.
///
/// "Per day" is the mean rate of the selected range. It leaves out the times in which the cluster
/// was stopped, and the batches up to the first renewal after each start. It is no forecast: for
/// that, use `leasehold plan`.
///
/// The times of the formats don't include the store. They are medians of samples, which are
/// measured as in `leasehold compare`. By default, a run stores a sample each minute. Above --speed
/// 25, it stores at least one in each simulated hour.
///
/// The store keeps the median and the slowest commit of each minute. A median over a longer time
/// is therefore marked ≈, a shorter row may have none, and a slowest commit is marked ≥ if a slower
/// one is possible.
///
/// The sizes of single batches are kept for a day, and are then merged into sums of 10 minutes,
/// which keep their largest batch. To keep all of them longer, set retain-sizes in the cluster's
/// --config file.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    leasehold sizes --by 1d\n  \
    leasehold sizes --since 2026-03-20 --until 2026-03-21 --by 1h\n  \
    leasehold sizes --since 12h --largest 5\n  \
    leasehold sizes --since 5m --last 100\n  \
    leasehold sizes --html sizes.html\n  \
    leasehold sizes --baseline before.json --fail-above 5%\n  \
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
    /// largest tables of the latest batch of the range
    #[arg(long, value_name = "DURATION|table", value_parser = parse_grouping)]
    by: Option<Grouping>,
    /// Show the sizes by table for the batch at this revision. This works only as long as the
    /// store keeps that history
    #[arg(long, value_name = "R", value_parser = parse_revision, conflicts_with_all = ["since", "until"])]
    revision: Option<u64>,
    #[command(flatten)]
    range: TimeRangeArgs,
    /// Show the newest N batches of the range, one row each
    #[arg(
        long,
        value_name = "N",
        conflicts_with_all = ["by", "largest", "html", "baseline"],
        value_parser = clap::value_parser!(u64).range(1..=1_000_000)
    )]
    last: Option<u64>,
    /// List the N largest batches of the range, and say why each is so large
    #[arg(
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..=MAX_LARGEST as u64)
    )]
    largest: Option<u64>,
    /// Compare with another run: its data directory, or a file that --json has printed. The runs
    /// are aligned by the time since their first batches
    #[arg(long, value_name = "DIR|FILE", conflicts_with_all = ["largest", "wide"])]
    baseline: Option<PathBuf>,
    /// Exit with code 1 if the stored bytes or the largest batch exceed those of the baseline by
    /// more than this, for example 5%. Exit with code 2 if the command can't tell, for example
    /// because the runs differ in length or only one of them was stopped. To check a part of the
    /// time that both runs have, give --since or --until
    #[arg(long, value_name = "PERCENT", requires = "baseline", value_parser = Limits::parse_size, allow_hyphen_values = true)]
    fail_above: Option<Threshold>,
    /// Also write an HTML page with charts, the outages and the largest batches. With --baseline,
    /// the page shows the result of --fail-above and both runs
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Let --html replace an existing file
    #[arg(long, hide_short_help = true, requires = "html")]
    force: bool,
    /// Show more rows, the busiest second, what the bytes were written for, and the space on disk.
    /// With --by table, list all tables
    #[arg(long)]
    all: bool,
    /// Show more columns, among them the bytes per day of both layouts, and the sizes in compact
    /// and columnar over time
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
    pub(crate) const fn is_gate(&self) -> bool {
        self.fail_above.is_some()
    }

    pub(crate) fn run(self, files: &NamedFiles) -> Result<(), CommandError> {
        let is_by_table = self.table.is_some() || self.by == Some(Grouping::Table);
        self.check_flags(is_by_table)?;
        if let Some(file) = &self.html {
            file::check(file, self.force, &files.except(&["html"]))?;
        }
        let source = self.source.open()?;
        let (since, until) = if self.range.is_unlimited() {
            (ClusterTime::ZERO, None)
        } else {
            self.range.resolve(newest_time(&source)?)?
        };
        let range = SizeRequest::between(since, until);
        if let Some(baseline) = &self.baseline {
            return self.print_comparison(baseline, source, range);
        }
        let printed = if is_by_table {
            self.print_by_table(&source, range)
        } else if let Some(count) = self.last {
            self.print_last(&source, count as usize, range)
        } else if let Some(count) = self.largest {
            self.print_largest(&source, count as usize, range)
        } else {
            self.print_over_time(&source, range)
        };
        // The page comes last, because it repeats the warnings. It is written even if the report
        // could not be printed.
        if let Some(file) = &self.html {
            self.write_page(file, &source, range)?;
        }
        printed
    }

    /// Refuses the combinations of flags that depend on the value of `--by`.
    fn check_flags(&self, is_by_table: bool) -> Result<(), CommandError> {
        let is_over_time = self.width().is_some()
            || self.last.is_some()
            || self.largest.is_some()
            || self.baseline.is_some()
            || self.html.is_some()
            || self.wide;
        let why = if is_by_table && is_over_time {
            "sizes by table are those of one batch: choose it with --revision or --until, and leave \
             out --last, --largest, --baseline, --html, --wide and --by DURATION"
        } else if !is_by_table && self.revision.is_some() {
            "--revision selects the batch for sizes by table: add --by table, or a table such as table/7"
        } else if self.largest.is_some() && self.width().is_some() && self.html.is_none() {
            "--largest lists single batches, and --by adds them up: leave out one of the two"
        } else {
            return Ok(());
        };
        Err(CommandError::Usage(why.to_owned()))
    }

    /// The duration of `--by`.
    const fn width(&self) -> Option<Duration> {
        match self.by {
            Some(Grouping::Time(width)) => Some(width),
            _ => None,
        }
    }

    const fn max_rows(&self) -> u64 {
        if self.all { MAX_ROWS_OF_ALL } else { MAX_ROWS }
    }

    /// Asks for `range` in the buckets of `--by`, or else in at most `max_buckets`.
    fn in_buckets(&self, range: SizeRequest, max_buckets: u64) -> SizeRequest {
        let default = BucketWidth::ForCount(max_buckets);
        SizeRequest {
            width: self.width().map_or(default, BucketWidth::Fixed),
            ..range
        }
    }

    fn write_page(
        &self,
        file: &Path,
        source: &Source,
        range: SizeRequest,
    ) -> Result<(), CommandError> {
        let largest = self.largest.unwrap_or(page::LISTED_BATCHES) as usize;
        let report = source.size_report(SizeRequest {
            largest,
            ..self.in_buckets(range, page::MAX_BUCKETS)
        })?;
        if report.summary.rows == 0 {
            let why = "no batch is stored in this range, so the page is not written";
            return Err(CommandError::with_context(file.display(), why));
        }
        let page = SizesPage {
            name: &self.source.name(),
            report: &report,
            notes: &Notes::read(source, &report.summary, self.range.has_end()),
            // Damaged outages must not keep the sizes from being shown.
            now: cluster_time(source).ok(),
            listed: largest,
        };
        file::write(file, page.to_html().as_bytes(), self.force)
    }

    fn print_comparison(
        &self,
        path: &Path,
        source: Source,
        range: SizeRequest,
    ) -> Result<(), CommandError> {
        let (baseline, of_baseline) = baseline::open(path)?;
        let (current, of_current) = baseline::read_current(source)?;
        let runs = Runs::new(baseline, current, range.since, range.until)?;
        for name in runs.damaged() {
            warn(format_args!(
                "the figures of {name} lack batches whose size records were damaged"
            ));
        }
        let comparison = Comparison::of(
            &runs,
            [&of_baseline, &of_current],
            self.width(),
            self.max_rows().max(MAX_INTERVALS),
            self.fail_above,
        )?;
        let written = self.html.as_ref().map_or(Ok(()), |file| {
            let page = baseline::page::to_html(&comparison, &self.source.name(), path);
            file::write(file, page.as_bytes(), self.force)
        });
        let printed = print_with(|out| {
            if self.json {
                write_json(out, &comparison)
            } else if self.csv {
                baseline::text::write_csv(out, &comparison)
            } else {
                baseline::text::write_text(out, &comparison)
            }
        });
        gate::finish(comparison.gate.as_ref(), written.and(printed))
    }

    fn print_largest(
        &self,
        source: &Source,
        count: usize,
        range: SizeRequest,
    ) -> Result<(), CommandError> {
        let report = source.size_report(SizeRequest {
            largest: count,
            ..range
        })?;
        warn_if_range_is_exceeded(&report, range);
        let note = peaks::describe_gaps_in_list(&report, count);
        if self.json {
            print_report_json(&report, format_sizes(source))?;
        } else if self.csv {
            print_with(|out| size_records::write_largest_csv(out, &report.largest))?;
        } else if report.largest.is_empty() {
            self.print_report(source, &report.summary, |_| Ok(()))?;
        } else {
            print_with_marks(|out| peaks::write_list(out, &report))?;
        }
        match note {
            Some(note) if self.is_text() => print(&paragraph(&note))?,
            Some(note) => warn(note),
            None => {}
        }
        self.print_damage(report.damaged)
    }

    fn print_by_table(&self, source: &Source, range: SizeRequest) -> Result<(), CommandError> {
        let revision = if self.range.is_unlimited() {
            self.revision
        } else {
            let last = source.last_size_records(1, range.since, range.until)?.pop();
            let why = "the store has no batch of this range: choose a later one";
            Some(last.ok_or(CommandError::Failed(why.to_owned()))?.revision)
        };
        let sizes = source.ask(&TableSizesQuery {
            revision,
            table: self.table,
            limit: NonZero::new(MAX_TABLES).filter(|_| self.is_text() && !self.all),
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

    fn print_over_time(&self, source: &Source, range: SizeRequest) -> Result<(), CommandError> {
        let mut max_rows = self.max_rows();
        let mut report = source.size_report(self.in_buckets(range, max_rows))?;
        if self.is_text() && !self.all && self.by.is_none() {
            max_rows = max_rows.min(text::rows_on_screen(&report.summary));
            if report.buckets.len() as u64 > max_rows {
                report = source.size_report(self.in_buckets(range, max_rows))?;
            }
        }
        let has_sums = self.by.is_some() || self.html.is_some() || !self.csv;
        if has_sums {
            warn_if_range_is_exceeded(&report, range);
        }
        let is_long = report.summary.rows > max_rows || report.merged.is_some();
        if self.by.is_some() || (self.is_text() && is_long) {
            self.print_buckets(source, &report)?;
        } else {
            self.print_rows(source, range.since, &report)?;
        }
        self.print_damage(report.damaged)
    }

    /// Prints the size records of the newest `count` batches of a range.
    fn print_last(
        &self,
        source: &Source,
        count: usize,
        range: SizeRequest,
    ) -> Result<(), CommandError> {
        let rows = source.last_size_records(count, range.since, range.until)?;
        // Also fetch the totals for the same time range, because they say whether size records are
        // missing because they were merged or damaged.
        let is_short = rows.len() < count;
        let since = match rows.first() {
            Some(first) if !is_short => first.time,
            _ => range.since,
        };
        let until = rows.last().map(|last| last.time + MILLISECOND);
        let report = source.size_report(SizeRequest::between(since, until.or(range.until)))?;
        if let Some(merged) = report.merged.filter(|_| is_short) {
            warn_of_merged_rows(merged);
        }
        let summary = summary_of_rows(source, &rows, &report)?;
        if self.is_text() {
            let table = |out: &mut _| text::write_rows(out, &rows, self.wide);
            self.print_report(source, &summary, table)?;
        } else {
            let mut export = RowExport::begin(self.json)?;
            export.write(&rows)?;
            let report = SizeReport {
                summary,
                merged: None,
                ..report.clone()
            };
            export.finish(&report, &[], || format_sizes(source))?;
        }
        self.print_damage(report.damaged)
    }

    /// If size records were damaged, says that the figures lack their batches. With JSON and CSV
    /// this is a warning on standard error.
    fn print_damage(&self, damaged: Option<DamagedRange>) -> Result<(), CommandError> {
        match damaged.map(text::describe_damage) {
            Some(note) if self.is_text() => print(&format!("Incomplete: {note}.\n"))?,
            Some(note) => warn(note),
            None => {}
        }
        Ok(())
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
        let end = summary.last_time.map_or(since, |last| last + MILLISECOND);
        let until = Some(end.max(since));
        if self.is_text() {
            let mut rows = Vec::new();
            source.for_each_size_page(since, until, |page| {
                rows.extend(page);
                Ok(())
            })?;
            let table = |out: &mut _| text::write_rows(out, &rows, self.wide);
            return self.print_report(source, summary, table);
        }
        let merged_buckets = source.merged_buckets(report.merged.filter(|_| self.json))?;
        let mut export = RowExport::begin(self.json)?;
        source.for_each_size_page(since, until, |page| export.write(&page))?;
        let merged = report.merged.map_or(0, |merged| merged.batches);
        let missing = summary
            .rows
            .saturating_sub(merged.saturating_add(export.rows));
        if missing > 0 {
            warn(format_args!(
                "the instance has merged {} before they were read: --by shows their sums",
                counted(missing, "size record")
            ));
        }
        if let Some(merged) = report.merged.filter(|_| self.csv) {
            warn_of_merged_rows(merged);
        }
        export.finish(report, &merged_buckets, || format_sizes(source))
    }

    fn print_buckets(&self, source: &Source, report: &SizeReport) -> Result<(), CommandError> {
        if self.json {
            return print_report_json(report, format_sizes(source));
        }
        if self.csv {
            if let Some(note) = text::describe_wider_buckets(report) {
                warn(note);
            }
            return print_with(|out| size_records::write_bucket_csv(out, &report.buckets));
        }
        self.print_report(source, &report.summary, |out| {
            text::write_buckets(out, report, self.wide)
        })
    }

    /// Prints the headline, the table of formats, the table that `write_table` writes, and the
    /// details of `--all`.
    fn print_report(
        &self,
        source: &Source,
        summary: &SizeSummary,
        write_table: impl FnOnce(&mut Vec<u8>) -> io::Result<()>,
    ) -> Result<(), CommandError> {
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
        print_with_marks(|out| {
            text::write_result(out, summary, latest.as_ref(), self.wide)?;
            write_table(out)?;
            if self.all {
                text::write_details(out, summary, self.source.disk_bytes())?;
            }
            Ok(())
        })?;
        let notes = Notes::read(source, summary, self.range.has_end());
        for note in notes.describe_outages().iter().chain(&notes.import) {
            print(&paragraph(note))?;
        }
        Ok(())
    }
}

/// Prints what `write` writes, and then explains the marks on its figures.
fn print_with_marks(
    write: impl FnOnce(&mut Vec<u8>) -> io::Result<()>,
) -> Result<(), CommandError> {
    let mut text = Vec::new();
    write(&mut text).map_err(CommandError::from_output_error)?;
    let text = String::from_utf8_lossy(&text);
    print(&text)?;
    explain_marks(&text).map_or(Ok(()), |marks| print(&paragraph(&marks)))
}

/// The size of the latest batch in each format. If that batch is damaged, this only warns and
/// returns `None`, because the size records can still be shown.
fn format_sizes(source: &Source) -> Option<Formats> {
    let formats = source.format_sizes().map_err(CommandError::message);
    if let Err(why) = &formats {
        warn(format_args!("the latest batch can't be read: {why}"));
    }
    formats.ok()
}

/// The summary of exactly these size records. `report` covers at least their time.
///
/// The size records from an instance lack the facts that explain a batch, and the times of
/// commits. So those come from a report.
fn summary_of_rows(
    source: &Source,
    rows: &[SizeRecord],
    report: &SizeReport,
) -> Result<SizeSummary, CommandError> {
    if report.summary.rows == rows.len() as u64 {
        return Ok(report.summary.clone());
    }
    let mut summary = SizeSummary::of(rows);
    if let Some((first, last)) = summary.first_time.zip(summary.last_time) {
        let report = source.size_report(SizeRequest::between(first, Some(last + MILLISECOND)))?;
        let revision = |summary: &SizeSummary| summary.largest.as_ref()?.revision;
        if revision(&report.summary) == revision(&summary) {
            summary.largest = report.summary.largest;
        }
        summary.commits = report.summary.commits;
    }
    Ok(summary)
}

/// Time of the newest batch, or the Unix epoch if there is none.
fn newest_time(source: &Source) -> Result<ClusterTime, CommandError> {
    if let Some(row) = source.last_size_records(1, ClusterTime::ZERO, None)?.pop() {
        return Ok(row.time);
    }
    let merged = source.size_report(SizeRequest::between(ClusterTime::ZERO, None))?;
    Ok(merged.summary.last_time.unwrap_or(ClusterTime::ZERO))
}

fn warn_of_merged_rows(merged: MergedRange) {
    warn(format_args!(
        "the sizes of {} until {} UTC\nare merged: --by shows their sums",
        counted(merged.batches, "batch"),
        utc(merged.last_time)
    ));
}

fn warn_if_range_is_exceeded(report: &SizeReport, SizeRequest { since, until, .. }: SizeRequest) {
    let Some(merged) = report.merged else {
        return;
    };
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
