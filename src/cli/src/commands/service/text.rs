//! The summary that `run` and `driver` print at their end.

use std::time::Duration;

use leasehold_daemon::clock::Speed;
use leasehold_daemon::status::Status;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::records::sizes::ByFormat;
use leasehold_metadata::reports::summary::SizeSummary;
use leasehold_text::duration::{elapsed_text, rounded_micros, short_duration};

use crate::commands::run::continuation::Position;
use crate::commands::service::status_line::{describe_median_commit, elapsed};
use crate::output::format_table::{FormatTable, LatestBatch};
use crate::output::marks::explain_marks;
use crate::output::stored_text::describe_stored;
use crate::output::{count, counted, decimal, misread_warning, paragraph, wrapped_text};

/// Facts that the final summary must mention, because its figures would be misleading without them.
#[derive(Debug, Default)]
pub(super) struct Caveats {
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
            let outages = counted(self.unstored_outages, "outage");
            format!("\n{outages} could not be stored, so `leasehold outages` lists fewer.")
        } else if status.open_outages > 0 {
            let outages = counted(status.open_outages, "outage");
            format!("\n{outages} had not ended when the run stopped.")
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
pub(super) fn summary(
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
    if is_continued {
        describe_stored(stored, "in this run")
    } else {
        describe_stored(stored, "in all")
    }
}

/// Whether the scenario has ended, on a new line. Empty if there is no scenario with an end.
fn describe_position(status: &Status, start: Position) -> String {
    let position = start.after(Duration::from_millis(status.elapsed_ms));
    match position.duration {
        Some(_) if position.has_ended() => "\nThe scenario has ended.".to_owned(),
        Some(duration) => format!(
            "\nThe scenario is at {} of {}.",
            elapsed_text(position.reached),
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
    let time = Duration::from_millis(100 * status.real_us.div_ceil(100_000));
    format!(" in {}", short_duration(time))
}

/// The longest outage, which may still be going on.
pub(super) fn longest_outage(status: &Status) -> Duration {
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
        (outages, _) => {
            let mut text = match outages {
                1 => "\nThere was 1 outage, which".to_owned(),
                _ => format!("\nThere were {} outages. The longest", count(outages)),
            };
            let digits = if longest_ms < 100 { 3 } else { 1 };
            text += &format!(" lasted {} s", decimal(longest_ms as f64 / 1e3, digits));
            if present.is_some() {
                text += " so far";
            }
            if status.command == "driver" {
                text += ", as the driver estimates";
            }
            text + "."
        }
    }
}

/// Sentences on the times of the commits, each on a new line. Empty if there was no commit.
fn describe_commits(status: &Status) -> String {
    let Some((times, medians)) = status.commit_times.zip(describe_median_commit(status)) else {
        return String::new();
    };
    let mut text = format!("\nThe median commit took {medians}.");
    if let Some((encode, store)) = times.encode_us.p99.zip(times.store_us.p99) {
        let [encode, store] = [encode, store].map(rounded_micros);
        text += &format!("\nThe 99th percentiles were {encode} and {store}.");
    }
    if times.has_simulated_delays {
        text += "\nThe time to store includes simulated delays.";
    }
    text
}

/// A warning on a new line if a renewal had no margin. Otherwise empty.
fn describe_lowest_margin(status: &Status) -> String {
    let Some(margin @ ..=0) = status.lowest_margin_ms else {
        return String::new();
    };
    let delay = short_duration(Duration::from_millis(margin.unsigned_abs()));
    format!("\nThe margin was not safe: a renewal was stored {delay} too late.")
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
    let mut text = table.text(false) + &paragraph(&table.describe_deltas());
    let marks = explain_marks(&text).unwrap_or_default();
    notes.insert(0, format!("{} {marks}", table.describe_method(false)));
    for note in notes.iter().filter(|note| !note.trim().is_empty()) {
        text += &paragraph(note.trim());
    }
    format!("\n\n{}", text.trim_end())
}

#[cfg(test)]
mod tests {
    use leasehold_daemon::status::{
        CommitTimes, FormatMeasurement, FormatSample, Percentiles, UnservedPeriod,
    };
    use leasehold_daemon::warnings::warnings;
    use leasehold_format::codec::Format;

    use super::*;
    use crate::commands::service::status_line::detail_lines;
    use crate::output;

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
