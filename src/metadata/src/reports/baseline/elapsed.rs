//! The words for a change, and for elapsed times, which count from the first batch of a run.

use std::ops::Range;
use std::time::Duration;

use leasehold_text::duration::elapsed_text;
use leasehold_text::numbers::growth;

/// A period of elapsed time, such as `0s to 1h`.
pub fn describe_period(period: &Range<Duration>) -> String {
    format!(
        "{} to {}",
        elapsed_text(period.start),
        elapsed_text(period.end)
    )
}

/// The [`growth`] from `old` to `new`, or a dash if one of them is unknown.
pub fn change(old: Option<u64>, new: Option<u64>) -> String {
    old.zip(new)
        .map_or("-".to_owned(), |(old, new)| growth(old as f64, new as f64))
}
