//! Formats elapsed times, which count from the first batch of a run.

use std::ops::Range;
use std::time::Duration;

pub(super) fn describe_period(period: &Range<Duration>) -> String {
    format!(
        "{} to {}",
        elapsed_text(period.start),
        elapsed_text(period.end)
    )
}

/// An elapsed time in whole seconds, such as `1d 12h 30s`.
pub(super) fn elapsed_text(elapsed: Duration) -> String {
    let seconds = elapsed.as_secs();
    let units = [
        (seconds / 86_400, "d"),
        (seconds / 3_600 % 24, "h"),
        (seconds / 60 % 60, "m"),
        (seconds % 60, "s"),
    ];
    let used = units.into_iter().filter(|(number, _)| *number > 0);
    let parts: Vec<_> = used
        .map(|(number, unit)| format!("{number}{unit}"))
        .collect();
    if parts.is_empty() {
        "0s".to_owned()
    } else {
        parts.join(" ")
    }
}
