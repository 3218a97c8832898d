//! The parser of all durations that a user writes: in flags, files, operations and HTTP requests.

use std::time::Duration;

use humantime::DurationError;
use thiserror::Error;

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
}
