//! Helpers that all reports of `compare` share: the progress bar, the formatting of measured times,
//! and the warnings that the times may be unreliable. A measurement repeats its work many times,
//! and each repetition is a *round*.

use indicatif::ProgressBar;
use leasehold_compare::codec::CodecTimes;
use leasehold_compare::formats::FormatVariant;
use leasehold_compare::rounds::Rounds;
use leasehold_compare::timing::{Measurement, OnProgress, Timing};
use leasehold_text::duration::rounded_time;
use leasehold_text::percentile::MIN_SAMPLES_FOR_P99;

use crate::output::{CommandError, Table, print, warn};

/// Shows a progress bar while `measure` runs.
pub(super) fn with_progress<T>(measure: impl FnOnce(OnProgress<'_>) -> T) -> T {
    let bar = ProgressBar::new(100);
    let result = measure(&mut |done| bar.set_position((done * 100.0) as u64));
    bar.finish_and_clear();
    result
}

/// The number of rounds of several measurements: `301 rounds`, or `5 to 301 rounds`.
pub(super) fn describe_rounds(rounds: &[Rounds]) -> String {
    let counts = rounds.iter().map(|rounds| rounds.count);
    let fewest = counts.clone().min().unwrap_or_default();
    let most = counts.max().unwrap_or_default();
    if fewest == most {
        format!("{most} rounds")
    } else {
        format!("{fewest} to {most} rounds")
    }
}

/// The warning if any of the measurements includes page faults.
pub(super) fn page_fault_warning(rounds: &[Rounds]) -> Option<&'static str> {
    rounds.iter().find_map(|rounds| rounds.page_fault_warning())
}

/// Warns if the measured times are unreliable. The warning about page faults goes into a text
/// report itself, because running the command again would not help. All other warnings go to
/// standard error.
pub(super) fn print_warnings(rounds: &[Rounds], is_text: bool) -> Result<(), CommandError> {
    match page_fault_warning(rounds) {
        Some(warning) if is_text => print(&format!("\nWarning: {warning}\n"))?,
        Some(warning) => warn(warning),
        None => {}
    }
    if let Some(warning) = rounds.iter().find_map(|rounds| rounds.busy_warning()) {
        warn(warning);
    }
    Ok(())
}

/// The 99th percentile in a table. A dash if there were too few rounds.
pub(super) fn p99_text(timing: Timing) -> String {
    timing.p99.map_or("-".to_owned(), rounded_time)
}

/// A table with the shortest time, the median and the 99th percentile of each named measurement.
/// `heading` is the title of the names.
pub(super) fn time_table(heading: &str, rows: &[(String, Measurement)]) -> String {
    let has_p99 = rows.iter().any(|(_, entry)| entry.encode.p99.is_some());
    Table::of(rows)
        .left(&format!("\n{heading}"), |(name, _)| name.clone())
        .right("encode\nmin", |(_, entry)| rounded_time(entry.encode.min))
        .right("\nmedian", |(_, entry)| rounded_time(entry.encode.median))
        .right("\np99", |(_, entry)| p99_text(entry.encode))
        .only_if(has_p99)
        .right("decode\nmin", |(_, entry)| rounded_time(entry.decode.min))
        .right("\nmedian", |(_, entry)| rounded_time(entry.decode.median))
        .right("\np99", |(_, entry)| p99_text(entry.decode))
        .only_if(has_p99)
        .text()
}

/// The [`time_table`] that `--rounds` adds to a report which otherwise shows only medians. It
/// begins with an empty line, and is left out if `rounds`, the value of that flag, is too low for a
/// 99th percentile.
pub(super) fn percentiles_text(
    rounds: Option<u32>,
    heading: &str,
    rows: &[(String, Measurement)],
) -> String {
    if rounds.is_some_and(|rounds| rounds as usize >= MIN_SAMPLES_FOR_P99) {
        format!("\n{}", time_table(heading, rows))
    } else {
        String::new()
    }
}

/// The name and the figures of each codec that could be measured.
pub(super) fn measurements(times: &CodecTimes) -> Vec<(String, Measurement)> {
    let results = times.results.iter();
    results
        .filter_map(|codec| Some((codec.name.clone(), *codec.result.as_ref().ok()?)))
        .collect()
}

/// The results of the formats in the default table.
pub(super) fn main_formats(times: &CodecTimes) -> CodecTimes {
    let names = FormatVariant::COMPARED.map(FormatVariant::name);
    let mut times = times.clone();
    times.results.retain(|codec| names.contains(&codec.name));
    times
}
