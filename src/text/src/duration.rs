//! Parses and formats durations.
//!
//! [`parse`] reads all durations that a user writes: in flags, files, operations and HTTP requests.
//! It also reads the results of [`duration_text`], [`short_duration`] and [`elapsed_text`]. The
//! other functions print measured times, which have a space before their unit.

use std::time::Duration;

use humantime::DurationError;
use leasehold_format::model::time::{DurationExt, SignedDuration};
use thiserror::Error;

use crate::numbers::decimal;

/// Why a text is not a duration. The message does not quote the text.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum InvalidDuration {
    /// The text is not a list of numbers with units.
    #[error("expected a duration, for example 500ms, 90s or 1h")]
    Malformed,
    /// A number or the sum overflows, or a fraction is too fine for its unit.
    #[error("the duration is too long, or has too many decimals")]
    OutOfRange,
}

/// Parses a duration such as `2500ms`, `1.5h` or `1m 30s`.
///
/// # Errors
/// If the text is not a duration, or is too long for a [`Duration`].
#[allow(clippy::disallowed_methods, reason = "this is the one parser")]
pub fn parse(text: &str) -> Result<Duration, InvalidDuration> {
    // humantime 2.4 can panic if the sum of several terms overflows. So it gets one term at a time.
    let mut sum = Duration::ZERO;
    let mut rest = text;
    loop {
        let (term, following) = split_first_term(rest);
        // humantime would read `10M` as ten months, although it is more likely a slip for minutes.
        if term.trim_matches(|c: char| !c.is_alphabetic()) == "M" {
            return Err(InvalidDuration::Malformed);
        }
        let time = humantime::parse_duration(term).map_err(|error| match error {
            DurationError::NumberOverflow => InvalidDuration::OutOfRange,
            _ => InvalidDuration::Malformed,
        })?;
        sum = sum.checked_add(time).ok_or(InvalidDuration::OutOfRange)?;
        if following.is_empty() {
            return Ok(sum);
        }
        rest = following;
    }
}

/// Splits a text before the first digit that follows a unit.
fn split_first_term(text: &str) -> (&str, &str) {
    let from_unit = text.trim_start_matches(|c: char| !c.is_alphabetic());
    let following = from_unit.trim_start_matches(|c: char| !c.is_ascii_digit());
    text.split_at(text.len() - following.len())
}

/// The exact duration as one word, in the largest unit that divides it.
pub fn duration_text(time: Duration) -> String {
    const SECOND: u128 = 1_000_000_000;
    let units = [
        ("d", 86_400 * SECOND),
        ("h", 3_600 * SECOND),
        ("m", 60 * SECOND),
        ("s", SECOND),
        ("ms", 1_000_000),
        ("us", 1_000),
    ];
    let nanos = time.as_nanos();
    match units.iter().find(|(_, size)| nanos.is_multiple_of(*size)) {
        _ if nanos == 0 => "0s".to_owned(),
        Some((unit, size)) => format!("{}{unit}", nanos / size),
        None => format!("{nanos}ns"),
    }
}

/// A duration in its two largest units: `7d 1h`, `4h 35m`, `2m 5s`. Below a minute it has one unit:
/// `32.1s`, `850ms`.
pub fn short_duration(time: Duration) -> String {
    match time.millis() {
        millis @ 1..1_000 => format!("{millis}ms"),
        millis @ ..60_000 => format!("{}s", millis as f64 / 1e3),
        _ => in_units(time, 2),
    }
}

/// A duration in whole seconds, such as `1d 12h 30s`.
pub fn elapsed_text(time: Duration) -> String {
    match time.as_secs() {
        0 => "0s".to_owned(),
        _ => in_units(time, usize::MAX),
    }
}

/// Writes the first `max_units` of the days, hours, minutes and seconds, from the first that is not
/// 0.
fn in_units(time: Duration, max_units: usize) -> String {
    let seconds = time.as_secs();
    let units = [
        (seconds / 86_400, 'd'),
        (seconds / 3_600 % 24, 'h'),
        (seconds / 60 % 60, 'm'),
        (seconds % 60, 's'),
    ];
    let units = units.iter().skip_while(|(number, _)| *number == 0);
    let used = units.take(max_units).filter(|(number, _)| *number > 0);
    let parts: Vec<_> = used
        .map(|(number, unit)| format!("{number}{unit}"))
        .collect();
    parts.join(" ")
}

/// The number of seconds, for printing. `as_secs_f64` rounds twice, so 1.14 s would be printed as
/// 1.1400000000000001.
pub fn in_seconds(time: impl Into<SignedDuration>) -> f64 {
    time.into().micros() as f64 / 1e6
}

/// Seconds with `digits` decimal places, for a column of times: `6.512 s`.
pub fn seconds(time: impl Into<SignedDuration>, digits: usize) -> String {
    format!("{:.digits$} s", in_seconds(time))
}

/// The length of an outage or a wait: `350 ms`, `6.7 s`, `2m 7s`.
pub fn rounded_duration(time: Duration) -> String {
    match time.millis() {
        millis @ ..1_000 => format!("{millis} ms"),
        1_000..60_000 => seconds(time, 1),
        _ => short_duration(time),
    }
}

/// A simulated time, with its milliseconds: `850 µs`, `1.5 ms`, `6.512 s`.
pub fn precise_duration(time: Duration) -> String {
    let micros = time.micros();
    match micros {
        0..1_000 => format!("{micros} µs"),
        1_000..1_000_000 => format!("{} ms", decimal(micros as f64 / 1e3, 1)),
        _ => format!("{} s", decimal(micros as f64 / 1e6, 3)),
    }
}

/// Formats seconds with two or three digits and a unit, in at most six columns: `160 µs`, `1.5 ms`.
pub fn rounded_time(seconds: f64) -> String {
    let (number, unit) = if seconds < 999.5e-9 {
        (seconds * 1e9, "ns")
    } else if seconds < 999.5e-6 {
        (seconds * 1e6, "µs")
    } else if seconds < 999.5e-3 {
        (seconds * 1e3, "ms")
    } else {
        (seconds, "s")
    };
    let digits = if number < 9.95 { 1 } else { 0 };
    format!("{} {unit}", decimal(number, digits))
}

/// Formats a time in microseconds like [`rounded_time`], which takes seconds.
pub fn rounded_micros(micros: f64) -> String {
    rounded_time(micros / 1e6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_are_added() {
        for (text, micros) in [
            ("0", 0),
            ("200µs", 200),
            (" 2500 ms ", 2_500_000),
            ("1m30s", 90_000_000),
            ("1.5h", 5_400_000_000),
            ("1day 1s 500ms 500ms", 86_402_000_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_micros(micros)), "{text}");
        }
        for text in ["", "5", "s", "-1s", "1m30", "1m,30s", "1m.5s", "1é2s"] {
            assert_eq!(parse(text), Err(InvalidDuration::Malformed), "{text}");
        }
    }

    #[test]
    fn capital_m_is_neither_months_nor_minutes() {
        for text in ["10M", "10 M ", "1.5M", "1h 5M", "5M30s"] {
            assert_eq!(parse(text), Err(InvalidDuration::Malformed), "{text}");
        }
        assert_eq!(parse("1month"), Ok(Duration::from_secs(2_630_016)));
    }

    #[test]
    fn overflow_is_an_error() {
        for text in [
            "18446744073709551616s",
            "18446744073709551615s1000ms",
            "18446744073709551615.5s 500ms",
            "1000ms 18446744073709551615s",
        ] {
            assert_eq!(parse(text), Err(InvalidDuration::OutOfRange), "{text}");
        }
    }

    #[test]
    fn short_duration_has_at_most_two_units() {
        for (milliseconds, text) in [
            (0, "0s"),
            (850, "850ms"),
            (32_000, "32s"),
            (32_100, "32.1s"),
            (3_600_000, "1h"),
            (16_557_000, "4h 35m"),
            (86_400_000, "1d"),
            (17_377_200_000, "201d 3h"),
        ] {
            assert_eq!(short_duration(Duration::from_millis(milliseconds)), text);
        }
    }

    #[test]
    fn each_form_has_its_own_precision() {
        for (micros, elapsed, rounded, precise) in [
            (850, "0s", "0 ms", "850 µs"),
            (350_400, "0s", "350 ms", "350.4 ms"),
            (6_712_000, "6s", "6.7 s", "6.712 s"),
            (86_527_000_000, "1d 2m 7s", "1d", "86,527.000 s"),
        ] {
            let time = Duration::from_micros(micros);
            assert_eq!(elapsed_text(time), elapsed);
            assert_eq!(rounded_duration(time), rounded);
            assert_eq!(precise_duration(time), precise);
        }
    }
}
