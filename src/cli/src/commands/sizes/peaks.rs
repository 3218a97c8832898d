//! The words and tables for the peaks of a range: its largest batches, the distribution of the
//! sizes, the busiest second and slow commits. The terminal and the HTML page share them.

use std::io::{self, Write};

use leasehold_metadata::records::sizes::CommitFigures;
use leasehold_metadata::reports::explanation::ExplainedBatch;
use leasehold_metadata::reports::sizes::SizeReport;
use leasehold_metadata::reports::summary::SizeSummary;
use leasehold_text::duration::rounded_micros;

use crate::output::marks::{UNKNOWN, estimate_mark, lower_bound_mark, marked};
use crate::output::{bytes, count, factor, paragraph, table, utc, utc_seconds, wrapped_message};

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
    let mut sentences = Vec::new();
    if commits.median_us.is_some() {
        let median = median_commit(Some(commits));
        sentences.push(format!("The median commit took {median}."));
    }
    if let Some(time) = commits.slowest_time.map(utc_seconds) {
        let slowest = slowest_commit(Some(commits));
        sentences.push(format!("The slowest commit took {slowest}, at {time}."));
    }
    sentences.join(" ")
}

pub(super) fn median_commit(commits: Option<CommitFigures>) -> String {
    commits.map_or(UNKNOWN.to_owned(), |commits| {
        let mark = estimate_mark(commits.median_is_estimate);
        marked(mark, commits.median_us.map(rounded_micros))
    })
}

pub(super) fn slowest_commit(commits: Option<CommitFigures>) -> String {
    commits.map_or(UNKNOWN.to_owned(), |commits| {
        let mark = lower_bound_mark(commits.slowest_is_lower_bound);
        marked(mark, commits.slowest_us.map(rounded_micros))
    })
}

pub(super) fn size(number: u64) -> String {
    bytes(number as f64)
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
    let cells = |batch| list_cells(batch, &report.summary).to_vec();
    let table = table(&LIST_HEADER, report.largest.iter().map(cells));
    let mut lines = table.lines();
    writeln!(out, "{}", lines.next().unwrap_or_default())?;
    for (line, batch) in lines.zip(&report.largest) {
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
    let mut ahead = report.largest.iter().take(wanted.saturating_sub(1));
    ahead.any(|batch| batch.time <= merged.last_time).then(|| {
        format!(
            "Sizes until {} are merged, so the list has only the largest batch of each 10 minutes \
             before that.",
            utc_seconds(merged.last_time)
        )
    })
}
