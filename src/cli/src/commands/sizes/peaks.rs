//! The words and tables for the peaks of a range: its largest batches, the distribution of the
//! sizes, the busiest second and slow commits. The terminal and the HTML page share them.

use std::io::{self, Write};

use leasehold_metadata::records::sizes::CommitFigures;
use leasehold_metadata::reports::explanation::ExplainedBatch;
use leasehold_metadata::reports::sizes::SizeReport;
use leasehold_metadata::reports::summary::SizeSummary;
use leasehold_text::duration::rounded_micros;

use crate::output::marks::{UNKNOWN, estimate_mark, lower_bound_mark};
use crate::output::{Table, bytes, count, factor, paragraph, utc, utc_seconds, wrapped_message};

/// The indentation of an explanation below its batch.
const INDENT: &str = "    ";

/// Names the largest batch, and says why it is so large.
pub(super) fn describe_largest(batch: &ExplainedBatch) -> String {
    let revision = batch
        .revision
        .map_or(String::new(), |revision| format!(", revision {revision}"));
    format!(
        "Largest batch: {} at {}{revision}. {}",
        size(batch.record_bytes),
        utc_seconds(batch.time),
        batch.explanation
    )
}

/// A sentence with the median and the 99th percentile.
pub(super) fn describe_distribution(summary: &SizeSummary) -> Option<String> {
    let mark = estimate_mark(summary.percentiles_are_estimates);
    let mut line = format!("Median {mark}{}", size(summary.median_bytes?));
    if let Some(p99) = summary.p99_bytes {
        line += &format!(", p99 {mark}{}", size(p99));
    }
    Some(line + ".")
}

pub(super) fn describe_busiest_second(summary: &SizeSummary) -> Option<String> {
    let second = summary.busiest_second?;
    Some(format!(
        "Busiest second: {}{} at {}.",
        lower_bound_mark(second.is_lower_bound),
        size(second.stored_bytes),
        utc_seconds(second.time)
    ))
}

/// A sentence each about the median and the slowest commit, as far as they are known.
pub(super) fn describe_commits(commits: CommitFigures) -> String {
    let median = commits
        .median_us
        .map(|_| format!("The median commit took {}.", median_commit(Some(commits))));
    let slowest = commits.slowest_time.map(|time| {
        let slowest = slowest_commit(Some(commits));
        format!(
            "The slowest commit took {slowest}, at {}.",
            utc_seconds(time)
        )
    });
    let sentences: Vec<_> = median.into_iter().chain(slowest).collect();
    sentences.join(" ")
}

pub(super) fn median_commit(commits: Option<CommitFigures>) -> String {
    let text = commits.and_then(|commits| {
        let mark = estimate_mark(commits.median_is_estimate);
        Some(format!("{mark}{}", rounded_micros(commits.median_us?)))
    });
    text.unwrap_or_else(|| UNKNOWN.to_owned())
}

pub(super) fn slowest_commit(commits: Option<CommitFigures>) -> String {
    let text = commits.and_then(|commits| {
        let mark = lower_bound_mark(commits.slowest_is_lower_bound);
        Some(format!("{mark}{}", rounded_micros(commits.slowest_us?)))
    });
    text.unwrap_or_else(|| UNKNOWN.to_owned())
}

pub(super) fn size(number: u64) -> String {
    bytes(number as f64)
}

/// Writes the largest batch and the distribution, in about three lines.
pub(super) fn write_summary(out: &mut impl Write, summary: &SizeSummary) -> io::Result<()> {
    let largest = summary.largest.as_ref().map(describe_largest);
    let sentences: Vec<_> = largest
        .into_iter()
        .chain(describe_distribution(summary))
        .collect();
    write!(out, "\n{}", paragraph(&sentences.join(" ")))
}

/// The cells of a batch in a list of the largest ones, below [`LIST_HEADER`].
pub(super) fn list_cells(batch: &ExplainedBatch, summary: &SizeSummary) -> [String; 5] {
    let known =
        |number: Option<u64>, show: fn(u64) -> String| number.map_or(UNKNOWN.to_owned(), show);
    let median = summary.median_bytes.unwrap_or(0);
    [
        utc(batch.time),
        known(batch.revision, |revision| revision.to_string()),
        count(batch.record_bytes),
        factor(batch.record_bytes as f64 / median as f64),
        known(batch.leases, count),
    ]
}

pub(super) const LIST_HEADER: [&str; 5] =
    ["time (UTC)", "revision", "bytes", "of median", "leases"];

/// Writes the list of `--largest`, with the explanation below each batch.
pub(super) fn write_list(out: &mut impl Write, report: &SizeReport) -> io::Result<()> {
    let batches = report.largest.iter();
    let rows: Vec<_> = batches
        .clone()
        .map(|batch| list_cells(batch, &report.summary))
        .collect();
    let mut table = Table::of(&rows).left(LIST_HEADER[0], |row| row[0].clone());
    for (column, name) in LIST_HEADER.into_iter().enumerate().skip(1) {
        table = table.right(name, move |row| row[column].clone());
    }
    let table = table.text();
    let mut lines = table.lines();
    writeln!(out, "{}", lines.next().unwrap_or_default())?;
    for (line, batch) in lines.zip(batches) {
        let explanation = wrapped_message(&format!("{INDENT}{}", batch.explanation));
        writeln!(out, "{line}\n{explanation}")?;
    }
    if let Some(distribution) = describe_distribution(&report.summary) {
        write!(out, "\n{}", paragraph(&distribution))?;
    }
    Ok(())
}

/// A note if the list of the largest batches can lack some, because they have been merged with a
/// larger one.
pub(super) fn describe_gaps_in_list(report: &SizeReport, wanted: usize) -> Option<String> {
    let merged = report.merged?;
    // A batch that was merged with the last one of a full list would come after that list.
    let ahead = report.largest.iter().take(wanted.saturating_sub(1));
    let mut merged_batches = ahead.filter(|batch| batch.time <= merged.last_time);
    merged_batches.next().map(|_| {
        format!(
            "Sizes until {} are merged, so the list has only the largest batch of each 10 minutes \
             before that.",
            utc_seconds(merged.last_time)
        )
    })
}
