//! The status lines that `run` and `driver` redraw on a terminal. A *commit* here is the encoding
//! and storing of one batch.

use std::time::Duration;

use leasehold_daemon::status::{FormatMeasurement, Status};
use leasehold_daemon::warnings::{Warning, warnings};
use leasehold_format::model::time::MILLISECOND;
use leasehold_metadata::catalog::settings::Layout;
use leasehold_text::duration::{rounded_micros, short_duration};

use crate::commands::run::continuation::Position;
use crate::output::{against_naive, bytes, count, counted, factor};

/// Maximum width of a status line, characters.
const LINE_WIDTH: usize = 80;

/// Width of the progress bar, characters.
const BAR_WIDTH: usize = 20;

/// The first status line: the elapsed time, the number of batches and the served partitions, within
/// 80 columns. If there is an error, it takes the place of the time and the batches.
pub(super) fn lease_line(status: &Status) -> String {
    let outage = status.outage.filter(|outage| outage.to.is_none());
    let outage = outage.map(|outage| {
        let length = Duration::from_secs(status.time.saturating_sub(outage.from) / 1000);
        format!("outage for {}", short_duration(length))
    });
    let groups = count(status.groups);
    let mut served = format!("{} of {groups} served", count(status.served));
    if status.unknown > 0 {
        served += &format!(", {} unknown", count(status.unknown));
    }
    let batches = counted(status.batches, "batch");
    match (&status.error, outage) {
        (Some(error), Some(outage)) => format!("{served} · {outage} · {error}"),
        (Some(error), None) => format!("{served} · {error}"),
        (None, Some(outage)) => format!("{} · {served} · {outage}", elapsed(status)),
        (None, None) => format!("{} · {batches} · {served}", elapsed(status)),
    }
}

/// The lines below the [`lease_line`], each of at most 80 columns: the warnings, what is
/// stored, the times of a batch, and the progress of a run that ends after `run_for` of cluster
/// time.
pub(super) fn detail_lines(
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
        let omitted = counted(omitted_warnings, "repeated warning");
        lines.push(format!("{omitted} not shown"));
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
pub(super) fn describe_median_commit(status: &Status) -> Option<String> {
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
        Some([format.encode_us?, format.decode_us?].map(rounded_micros))
    };
    // The names of the variants of `compact` begin with `compact`.
    let stored = formats
        .iter()
        .find(|format| status.format.starts_with(&format.format))?;
    let [encode, decode] = times(stored)?;
    let subject = if status.layout == Layout::Delta.name() {
        "a snapshot"
    } else {
        "codec alone"
    };
    let mut line = format!("{subject}: encode {encode}, decode {decode}");
    let [naive, ..] = formats;
    if stored != naive
        && let Some([encode, decode]) = times(naive)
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
    let total = short_duration(total);
    let mut line = format!("{filled:░<BAR_WIDTH$} {percent} % of {total}");
    // Cluster time can stand still during an error, for example while the disk is full.
    if status.error.is_none() && status.elapsed_ms > 0 && status.real_us > 0 {
        let speed = elapsed.div_duration_f64(Duration::from_micros(status.real_us));
        let left = Duration::from_secs(((run_for - elapsed).as_secs_f64() / speed).ceil() as u64);
        let left = short_duration(left);
        line += &format!(" · {} real time · {left} left", factor(speed));
    }
    line
}

pub(super) fn elapsed(status: &Status) -> String {
    short_duration(Duration::from_secs(status.elapsed_ms / 1_000))
}

#[cfg(test)]
mod tests {
    use leasehold_daemon::status::UnservedPeriod;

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
}
