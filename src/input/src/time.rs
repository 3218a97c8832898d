//! Parses a point in time that a user gives in a flag, a URL or a file.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_text::duration;
use leasehold_text::time::rfc3339;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use thiserror::Error;

use crate::dates::parse_date;

/// The years 2000 to 2099, in Unix milliseconds.
const PLAUSIBLE_MILLIS: Range<u64> = 946_684_800_000..4_102_444_800_000;

/// Converts Unix milliseconds that a user has given in a flag, a URL or a file. `None` unless the
/// time is in the years 2000 to 2099.
///
/// Any other number probably has another unit, or is a date without separators such as
/// 202603200946.
pub fn plausible_time(unix_millis: u64) -> Option<ClusterTime> {
    PLAUSIBLE_MILLIS
        .contains(&unix_millis)
        .then(|| ClusterTime::from_millis(unix_millis))
}

/// A cluster time, as commands and the HTTP API take it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schemars", schemars(inline, with = "String"))]
pub enum PastTime {
    /// This long before the newest stored time.
    Ago(Duration),
    /// An absolute time.
    At(ClusterTime),
}

impl PastTime {
    /// The absolute time, given the newest stored one.
    pub fn resolve(self, newest: ClusterTime) -> ClusterTime {
        match self {
            Self::Ago(duration) => newest - duration,
            Self::At(time) => time,
        }
    }
}

/// A text that is no [`PastTime`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error(
    "expected a duration like 10m, a time in UTC like 2026-03-20 or \"2026-03-20 09:46\", or \
     Unix milliseconds in the years 2000 to 2099"
)]
pub struct InvalidTime;

impl FromStr for PastTime {
    type Err = InvalidTime;

    /// Parses milliseconds since the Unix epoch, a duration, or a date with an optional time of
    /// day. The number 0 is before all other times.
    fn from_str(text: &str) -> Result<Self, InvalidTime> {
        if text == "0" {
            Ok(Self::At(ClusterTime::ZERO))
        } else if let Ok(millis) = text.parse() {
            plausible_time(millis).map(Self::At).ok_or(InvalidTime)
        } else if let Ok(ago) = duration::parse(text) {
            Ok(Self::Ago(ago.floor_millis()))
        } else {
            let date = parse_date(text).ok_or(InvalidTime)?;
            Ok(Self::At(date.time))
        }
    }
}

impl fmt::Display for PastTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ago(duration) => write!(f, "{}ms", duration.millis()),
            Self::At(time) => rfc3339(*time).fmt(f),
        }
    }
}

impl Serialize for PastTime {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for PastTime {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = String::deserialize(from)?;
        text.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_parsed_in_all_notations() {
        const MIDNIGHT: u64 = 1_773_964_800_000;
        const MINUTE: u64 = MIDNIGHT + (9 * 60 + 46) * 60_000;
        for (text, time) in [
            ("0", 0),
            ("1970-01-02", 86_400_000),
            ("2026-03-20", MIDNIGHT),
            ("2026-03-20 09:46", MINUTE),
            ("2026-03-20T09:46:40Z", MINUTE + 40_000),
            ("2026-03-20 09:46:40.123 UTC", MINUTE + 40_123),
            ("2026-03-20T11:16:00+01:30", MINUTE),
            ("2026-03-20T04:46-05:00", MINUTE),
            ("1774000000123", MINUTE + 40_123),
        ] {
            let time = PastTime::At(ClusterTime::from_millis(time));
            assert_eq!(text.parse(), Ok(time), "{text}");
            // A command sends the printed form of a time to the HTTP API, so that form must parse
            // to the same time.
            assert_eq!(time.to_string().parse(), Ok(time));
        }
        assert_eq!("90s".parse(), Ok(PastTime::Ago(Duration::from_secs(90))));
        for text in [
            "",
            "10",
            "1774000000",
            "20260320",
            "202603200946",
            "20260320094640",
            "1774000000123000",
            "+1774000000",
            "1.774E+12",
            "2026-13-01",
            "2026-03-20 9",
            "ä+ä",
        ] {
            assert!(text.parse::<PastTime>().is_err(), "{text}");
        }
    }
}
