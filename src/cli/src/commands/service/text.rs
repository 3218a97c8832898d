//! The status lines and the final summary of `run` and `driver`.
//!
//! `service.rs` redraws the status lines on a terminal while the command runs, and prints the
//! summary at its end. A *commit* here is the encoding and storing of one batch.

use std::time::Duration;

use leasehold_daemon::clock::Speed;
use leasehold_daemon::status::{FormatMeasurement, Status};
use leasehold_daemon::warnings::{Warning, warnings};
use leasehold_format::model::time::{DurationExt, MILLISECOND};
use leasehold_metadata::catalog::settings::Layout;
use leasehold_metadata::records::sizes::ByFormat;
use leasehold_metadata::reports::summary::SizeSummary;
use serde_json::{Value, json};

use crate::commands::run::continuation::{Position, position_text};
use crate::output::format_table::{FormatTable, LatestBatch};
use crate::output::marks::explain_marks;
use crate::output::stored_text::describe_stored;
use crate::output::{
    against_naive, bytes, count, counted, decimal, factor, misread_warning, paragraph,
    rounded_micros, short_duration, wrapped_text,
};

/// Maximum width of a status line, characters.
const LINE_WIDTH: usize = 80;

/// Width of the progress bar, characters.
const BAR_WIDTH: usize = 20;

/// The first status line: the elapsed time, the number of batches and the served partitions, within
/// 80 columns. If there is an error, it takes the place of the time and the batches.
pub(crate) fn lease_line(status: &Status) -> String {
    let outage = status.outage.filter(|outage| outage.to.is_none());
    let outage = outage.map(|outage| {
        let seconds = status.time.saturating_sub(outage.from) / 1000;
        format!(
            "outage for {}",
            short_duration(Duration::from_secs(seconds))
        )
    });
    let mut served = format!(
        "{} of {} served",
        count(status.served),
        count(status.groups)
    );
    if status.unknown > 0 {
        served += &format!(", {} unknown", count(status.unknown));
    }
    match (&status.error, outage) {
        (Some(error), Some(outage)) => format!("{served} · {outage} · {error}"),
        (Some(error), None) => format!("{served} · {error}"),
        (None, Some(outage)) => format!("{} · {served} · {outage}", elapsed(status)),
        (None, None) => format!(
            "{} · {} · {served}",
            elapsed(status),
            counted(status.batches, "batch")
        ),
    }
}

/// The lines below the [`lease_line`], each of at most 80 columns: the warnings, what is
/// stored, the times of a batch, and the progress of a run that ends after `run_for` of cluster
/// time.
pub(crate) fn detail_lines(
    status: &Status,
    run_for: Option<Duration>,
    position: Position,
    omitted_warnings: u64,
) -> String {
    let mut lines: Vec<_> = warnings(status).into_iter().map(warning_line).collect();
    if status.total_stored_bytes > 0 {
        lines.push(format!(
            "stored {} instead of {} · {}",
            bytes(status.total_stored_bytes as f64),
            bytes(status.total_naive_bytes as f64),
            against_naive(status.total_stored_bytes, status.total_naive_bytes),
        ));
    }
    if let Some(run_for) = run_for {
        lines.push(progress_line(status, run_for, position));
    } else {
        if let Some(times) = describe_median_commit(status) {
            lines.push(format!("the median commit takes {times}"));
        }
        lines.extend(codec_line(status));
    }
    if omitted_warnings > 0 {
        lines.push(format!(
            "{} not shown",
            counted(omitted_warnings, "repeated warning")
        ));
    }
    lines.join("\n")
}

/// A warning, with its details if they fit into the line.
fn warning_line(warning: Warning) -> String {
    let line = warning
        .details
        .map(|details| format!("{}: {details}", warning.summary));
    line.filter(|line| line.len() <= LINE_WIDTH)
        .unwrap_or(warning.summary)
}

/// The median times to encode and to store a batch, as the end of a sentence. `None` if no batch
/// was stored yet.
fn describe_median_commit(status: &Status) -> Option<String> {
    let times = status.commit_times?;
    let place = if times.is_sync_deferred {
        " without fsync"
    } else if status.store == "memory" {
        " in memory"
    } else {
        ""
    };
    Some(format!(
        "{} to encode and {} to store{place}",
        rounded_micros(times.encode_us.median),
        rounded_micros(times.store_us.median),
    ))
}

/// The median times of the codec for a whole batch, in the stored format and in the naive one.
fn codec_line(status: &Status) -> Option<String> {
    let formats = &status.format_sample.as_ref()?.formats;
    let times = |format: &FormatMeasurement| {
        Some((
            rounded_micros(format.encode_us?),
            rounded_micros(format.decode_us?),
        ))
    };
    // The names of the variants of `compact` begin with `compact`.
    let stored = formats
        .iter()
        .find(|format| status.format.starts_with(&format.format))?;
    let (encode, decode) = times(stored)?;
    let subject = if has_deltas(status) {
        "a snapshot"
    } else {
        "codec alone"
    };
    let mut line = format!("{subject}: encode {encode}, decode {decode}");
    let [naive, ..] = formats;
    if stored != naive
        && let Some((encode, decode)) = times(naive)
    {
        line += &format!(" (naive: {encode}, {decode})");
    }
    Some(line)
}

/// The position in the scenario or in the run, and the real time until the run ends.
fn progress_line(status: &Status, run_for: Duration, position: Position) -> String {
    let elapsed = Duration::from_millis(status.elapsed_ms).min(run_for);
    let end = position.after(run_for).reached;
    let total = end.max(position.duration.unwrap_or_default());
    let reached = position.after(elapsed).reached;
    let done = reached.div_duration_f64(total.max(MILLISECOND));
    let filled = "█".repeat((done * BAR_WIDTH as f64) as usize);
    let percent = (100.0 * done) as u32;
    let mut line = format!(
        "{filled:░<BAR_WIDTH$} {percent} % of {}",
        short_duration(total)
    );
    // Cluster time can stand still during an error, for example while the disk is full.
    if status.error.is_none() && status.elapsed_ms > 0 && status.real_us > 0 {
        let speed = elapsed.div_duration_f64(Duration::from_micros(status.real_us));
        let left = Duration::from_secs(((run_for - elapsed).as_secs_f64() / speed).ceil() as u64);
        line += &format!(
            " · {} real time · {} left",
            factor(speed),
            short_duration(left)
        );
    }
    line
}

fn has_deltas(status: &Status) -> bool {
    status.layout == Layout::Delta.name()
}

fn elapsed(status: &Status) -> String {
    match status.elapsed_ms / 1000 {
        0 => "0s".to_owned(),
        seconds => short_duration(Duration::from_secs(seconds)),
    }
}

/// Facts that the final summary must mention, because its figures would be misleading without them.
#[derive(Debug, Default)]
pub(crate) struct Caveats {
    /// Number of outages that the summary counts, but that the store does not have.
    pub unstored_outages: u64,
    /// The command with which `check` simulates the same scenario.
    pub check_command: String,
    /// Whether the store also has batches from before this run.
    pub is_continued: bool,
}

impl Caveats {
    /// Says on a new line where the stored outages differ from those of the summary. Empty if they
    /// don't.
    fn describe_unstored_outages(&self, status: &Status) -> String {
        if self.unstored_outages > 0 {
            format!(
                "\n{} could not be stored, so `leasehold outages` lists fewer.",
                counted(self.unstored_outages, "outage")
            )
        } else if status.open_outages > 0 {
            format!(
                "\n{} had not ended when the run stopped.",
                counted(status.open_outages, "outage")
            )
        } else {
            String::new()
        }
    }

    /// A warning that the run broke an assumption of the protocol, preceded by an empty line. Empty
    /// if it broke none.
    fn describe_broken_assumptions(&self, status: &Status) -> String {
        if status.broken_assumptions.is_empty() {
            return String::new();
        }
        let warning = wrapped_text(&format!(
            "This run broke an assumption of the protocol: {}. Two nodes may have served the same \
             partition, and `run` does not check that. To find out, run the following command, and \
             add any faults that you have injected over HTTP with --do:",
            status.broken_assumptions.join("; ")
        ));
        format!("\n\n{warning}\n  {}", self.check_command)
    }
}

/// The summary that `run` and `driver` print when they end.
pub(crate) fn summary(
    status: &Status,
    stored: &SizeSummary,
    position: Position,
    caveats: &Caveats,
) -> String {
    format!(
        "{}{}\n\nThe run covered {} of cluster time{}.{}\nIt ended with {} of {} served.{}{}{}{}{}{}{}",
        describe_worst_problem(status),
        describe_result(status, stored, caveats.is_continued),
        elapsed(status),
        describe_real_time(status),
        describe_position(status, position),
        count(status.served),
        counted(status.groups, "partition"),
        describe_outages(status),
        caveats.describe_unstored_outages(status),
        describe_lowest_margin(status),
        describe_misread_batches(status),
        describe_formats(status, stored),
        describe_commits(status),
        caveats.describe_broken_assumptions(status),
    )
}

/// The figures of the [`summary`], for `--json`. `stored` has the fields of `summary` in
/// `sizes --json`.
pub(crate) fn summary_json(
    status: &Status,
    stored: &SizeSummary,
    position: Position,
    caveats: &Caveats,
) -> Value {
    json!({
        "stored": stored,
        "elapsed_ms": status.elapsed_ms,
        "real_us": status.real_us,
        "scenario": position.after(Duration::from_millis(status.elapsed_ms)).to_json(),
        "tables": status.tables,
        "partitions": status.groups,
        "served": status.served,
        "outages": status.outages + status.open_outages,
        "open_outages": status.open_outages,
        "longest_outage_ms": longest_outage(status).millis(),
        "unstored_outages": caveats.unstored_outages,
        "broken_assumptions": status.broken_assumptions,
        "lowest_margin_ms": status.lowest_margin_ms,
        "misread_batches": status.misread_batches,
        "format_sample": status.format_sample,
        "commit_times": status.commit_times,
    })
}

/// A warning with which the summary begins if the run may have been unsafe, or ended during an
/// outage. Otherwise empty, so that the summary begins with the stored bytes.
fn describe_worst_problem(status: &Status) -> &'static str {
    if !status.broken_assumptions.is_empty() {
        "This run may have been UNSAFE, because it broke an assumption of the protocol.\n\n"
    } else if status.open_outages > 0 {
        "The run ended during an outage, with partitions NOT SERVED.\n\n"
    } else {
        ""
    }
}

fn describe_result(status: &Status, stored: &SizeSummary, is_continued: bool) -> String {
    if stored.rows == 0 {
        return match status.commit_times {
            Some(_) => "Batches were stored, but could not be read back: see `leasehold sizes`.",
            None => "No batch was stored.",
        }
        .to_owned();
    }
    let scope = if is_continued {
        "in this run"
    } else {
        "in all"
    };
    describe_stored(stored, scope)
}

/// Whether the scenario has ended, on a new line. Empty if there is no scenario with an end.
fn describe_position(status: &Status, start: Position) -> String {
    let position = start.after(Duration::from_millis(status.elapsed_ms));
    match position.duration {
        Some(_) if position.has_ended() => "\nThe scenario has ended.".to_owned(),
        Some(duration) => format!(
            "\nThe scenario is at {} of {}.",
            position_text(position.reached),
            short_duration(duration)
        ),
        None => String::new(),
    }
}

/// How long the run took, unless it ran in real time.
fn describe_real_time(status: &Status) -> String {
    if status.speed == Speed::Times(1.0).to_string() {
        return String::new();
    }
    let tenths = status.real_us.div_ceil(100_000);
    format!(
        " in {}",
        short_duration(Duration::from_millis(100 * tenths))
    )
}

/// The longest outage, which may still be going on.
fn longest_outage(status: &Status) -> Duration {
    let present = status.outage.filter(|outage| outage.to.is_none());
    let longest = present.map_or(0, |outage| outage.longest_ms);
    Duration::from_millis(status.longest_outage_ms.max(longest))
}

/// Sentences on the number of outages and the length of the longest one, or that there was none.
fn describe_outages(status: &Status) -> String {
    let present = status.outage.filter(|outage| outage.to.is_none());
    let longest_ms = longest_outage(status).millis();
    match (status.outages + status.open_outages, status.outage) {
        // Partitions were unserved, but no outage was recorded. That happens if a real driver has
        // seen a planned move, or an outage that is not certain yet.
        (0, Some(period)) => format!(
            "\nSome partitions were not served for {}{} s.\nThis was not recorded as an outage.",
            if period.is_upper_bound {
                "at most "
            } else {
                ""
            },
            decimal(period.longest_ms as f64 / 1e3, 3),
        ),
        (0, None) if status.served == status.groups => "\nThere was no outage.".to_owned(),
        // There was no outage, but some partitions have not got their first lease yet, so "no
        // outage" would be misleading.
        (0, None) => String::new(),
        (outages, _) => format!(
            "\n{} lasted {} s{}{}.",
            match outages {
                1 => "There was 1 outage, which".to_owned(),
                _ => format!("There were {} outages. The longest", count(outages)),
            },
            decimal(
                longest_ms as f64 / 1e3,
                if longest_ms < 100 { 3 } else { 1 }
            ),
            if present.is_some() { " so far" } else { "" },
            if status.command == "driver" {
                ", as the driver estimates"
            } else {
                ""
            },
        ),
    }
}

/// Sentences on the times of the commits, each on a new line. Empty if there was no commit.
fn describe_commits(status: &Status) -> String {
    let Some((times, medians)) = status.commit_times.zip(describe_median_commit(status)) else {
        return String::new();
    };
    let mut text = format!("\nThe median commit took {medians}.");
    if let Some((encode, store)) = times.encode_us.p99.zip(times.store_us.p99) {
        text += &format!(
            "\nThe 99th percentiles were {} and {}.",
            rounded_micros(encode),
            rounded_micros(store)
        );
    }
    if times.has_simulated_delays {
        text += "\nThe time to store includes simulated delays.";
    }
    text
}

/// A warning on a new line if a renewal had no margin. Otherwise empty.
fn describe_lowest_margin(status: &Status) -> String {
    match status.lowest_margin_ms {
        Some(margin) if margin <= 0 => format!(
            "\nThe margin was not safe: a renewal was stored {} too late.",
            short_duration(Duration::from_millis(margin.unsigned_abs()))
        ),
        _ => String::new(),
    }
}

/// A warning if Ignite would have read wrong holders. Otherwise empty.
fn describe_misread_batches(status: &Status) -> String {
    if status.misread_batches == 0 {
        return String::new();
    }
    let batches = counted(status.misread_batches, "batch");
    format!("\n{}", misread_warning(&batches))
}

/// The table of the formats, after an empty line. Empty if no batch was stored.
fn describe_formats(status: &Status, stored: &SizeSummary) -> String {
    if stored.rows == 0 {
        return String::new();
    }
    let mut summary = stored.clone();
    let mut notes = Vec::from_iter(status.assumed_starts.map(|ages| ages.to_string()));
    let latest = status.format_sample.as_ref().map(|sample| {
        let measured = ByFormat::from(sample.formats.each_ref());
        ByFormat::from_fn(|format| {
            let measured = measured[format];
            summary.formats[format].encode_us = measured.encode_us;
            summary.formats[format].decode_us = measured.decode_us;
            notes.extend(measured.note.iter().map(|note| format!("{format}: {note}")));
            LatestBatch {
                format,
                bytes: measured.bytes,
            }
        })
    });
    let table = FormatTable {
        summary: &summary,
        latest,
    };
    let text = table.text(false) + &paragraph(&table.describe_deltas());
    let marks = explain_marks(&text).unwrap_or_default();
    notes.insert(0, format!("{} {marks}", table.describe_method(false)));
    let notes = notes
        .iter()
        .map(|note| note.trim())
        .filter(|note| !note.is_empty());
    let text = text + &notes.map(paragraph).collect::<String>();
    format!("\n\n{}", text.trim_end())
}

#[cfg(test)]
mod tests {
    use leasehold_daemon::status::{CommitTimes, FormatSample, Percentiles, UnservedPeriod};
    use leasehold_format::codec::Format;

    use super::*;
    use crate::output;

    #[test]
    fn error_and_outage_fit_one_line() {
        let status = Status {
            time: 601_000,
            groups: 1_000_000,
            error: Some("no replica is up with a correct clock".to_owned()),
            outage: Some(UnservedPeriod {
                from: 1_000,
                to: None,
                groups: 1_000_000,
                longest_ms: 600_000,
                is_upper_bound: false,
            }),
            ..Status::default()
        };
        let line = lease_line(&status);
        assert!(line.contains("outage for 10m · no replica"), "{line}");
        output::assert_fits_80_columns(&line);
    }

    #[test]
    fn status_and_summary_have_the_saving_and_fit_80_columns() {
        let measurement = |format: Format| FormatMeasurement {
            format: format.name().to_owned(),
            bytes: Some(177_920_194),
            encode_us: Some(34_567.8),
            decode_us: Some(34_567.8),
            note: Some("a reason ".repeat(12)),
        };
        let sample = FormatSample {
            time: 0,
            revision: 1,
            leases: 16_777_216,
            formats: Format::COMPARED.map(measurement),
        };
        let status = Status {
            format: "columnar".to_owned(),
            layout: "delta".to_owned(),
            batches: 1_036_800,
            total_stored_bytes: 100_000_000,
            total_naive_bytes: 177_920_194_000_000,
            format_sample: Some(sample),
            lowest_margin_ms: Some(-86_400_000),
            commit_times: Some(CommitTimes {
                commits: 1_036_800,
                encode_us: Percentiles {
                    median: 123.4,
                    p99: Some(456.7),
                },
                store_us: Percentiles {
                    median: 4_567.8,
                    p99: Some(1_900_000.0),
                },
                is_sync_deferred: true,
                has_simulated_delays: true,
            }),
            ..Status::default()
        };
        let stored = SizeSummary {
            rows: status.batches,
            stored_as: vec!["columnar".to_owned(), "delta".to_owned()],
            stored_bytes: status.total_stored_bytes,
            naive_bytes: status.total_naive_bytes,
            ..SizeSummary::default()
        };
        let caveats = Caveats {
            unstored_outages: 1_000_000,
            check_command: "leasehold check steady".to_owned(),
            is_continued: true,
        };
        let unsafe_status = Status {
            broken_assumptions: vec!["an assumption ".repeat(9)],
            ..status.clone()
        };
        for text in [
            detail_lines(&status, None, Position::default(), 12),
            summary(&unsafe_status, &stored, Position::default(), &caveats),
        ] {
            output::assert_fits_80_columns(&text);
            let commit = "123 µs to encode and 4.6 ms to store without fsync";
            assert!(text.contains(commit) && text.contains("35 ms"), "{text}");
            let warning = describe_worst_problem(&unsafe_status);
            let first = text.trim_start_matches(warning).lines().next().unwrap();
            assert!(
                text.contains("100.00 MB") && first.contains("1,780,000× smaller"),
                "{text}"
            );
        }
        let tail = "percentiles were 457 µs and 1.9 s.\nThe time to store includes simulated";
        assert!(describe_commits(&status).contains(tail));
    }

    #[test]
    fn each_warning_has_a_status_line() {
        let status = Status {
            groups: 25,
            leases: 25,
            margin_ms: Some(-102),
            lowest_margin_ms: Some(-102),
            lease_wait: Some("new leases wait".to_owned()),
            compaction_warning: Some("a cause ".repeat(12)),
            misread_batches: 1,
            broken_assumptions: vec!["an assumption".to_owned()],
            ..Status::default()
        };
        let text = detail_lines(&status, None, Position::default(), 0);
        output::assert_fits_80_columns(&text);
        assert_eq!(text.lines().count(), 5, "{text}");
        for (line, warning) in text.lines().zip(warnings(&status)) {
            assert!(line.starts_with(&warning.summary), "{line}");
        }
        assert!(describe_lowest_margin(&status).ends_with(" 102ms too late."));
    }

    #[test]
    fn progress_has_the_speed_and_the_time_left() {
        let month = Duration::from_secs(30 * 86_400);
        let status = Status {
            elapsed_ms: 3 * 86_400_000,
            real_us: 20_000_000,
            ..Status::default()
        };
        assert_eq!(
            progress_line(&status, month, Position::default()),
            "██░░░░░░░░░░░░░░░░░░ 10 % of 30d · 13,000× real time · 3m left"
        );
        let continued = Position {
            reached: month / 2,
            duration: Some(month),
            ..Position::default()
        };
        for run_for in [month / 2, month / 10] {
            let line = progress_line(&status, run_for, continued);
            assert!(line.contains("░ 60 % of 30d"), "{line}");
        }
        assert!(
            progress_line(&Status::default(), month, Position::default()).ends_with("░ 0 % of 30d")
        );
        for extreme in [Duration::ZERO, Duration::MAX] {
            assert!(progress_line(&status, extreme, Position::default()).contains(" 0 % of "));
        }
        let stopped = Status {
            error: Some("no space".to_owned()),
            ..status
        };
        assert!(progress_line(&stopped, month, Position::default()).ends_with("░ 10 % of 30d"));
    }

    #[test]
    fn outages_are_summed_up() {
        let mut status = Status::default();
        assert_eq!(describe_outages(&status), "\nThere was no outage.");
        status.groups = 25;
        assert_eq!(describe_outages(&status), "");
        status.outages = 2;
        status.longest_outage_ms = 6_033;
        let ended = "\nThere were 2 outages. The longest lasted 6.0 s.";
        assert_eq!(describe_outages(&status), ended);
        status.open_outages = 1;
        status.outage = Some(UnservedPeriod {
            from: 1_000,
            to: None,
            groups: 25,
            longest_ms: 8_700,
            is_upper_bound: false,
        });
        let present = "\nThere were 3 outages. The longest lasted 8.7 s so far.";
        assert_eq!(describe_outages(&status), present);
    }
}
