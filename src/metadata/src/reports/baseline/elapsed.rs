//! Formats elapsed times, which count from the first batch of a run.

use std::ops::Range;
use std::time::Duration;

use leasehold_text::numbers::decimal;

/// A period of elapsed time, such as `0s to 1h`.
pub fn describe_period(period: &Range<Duration>) -> String {
    format!(
        "{} to {}",
        elapsed_text(period.start),
        elapsed_text(period.end)
    )
}

/// An elapsed time in whole seconds, such as `1d 12h 30s`.
pub fn elapsed_text(elapsed: Duration) -> String {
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

/// The change from `old` to `new` in percent, with its sign.
pub fn change(old: Option<u64>, new: Option<u64>) -> String {
    match old.zip(new) {
        Some((old, new)) if old == new => "none".to_owned(),
        Some((old @ 1.., new)) => {
            let sign = if new > old { '+' } else { '-' };
            let percent = 100.0 * new.abs_diff(old) as f64 / old as f64;
            format!(
                "{sign}{} %",
                decimal(percent, if percent < 100.0 { 2 } else { 0 })
            )
        }
        _ => "-".to_owned(),
    }
}
