//! Formats and parses durations and points in time, for the commands and the HTTP API. All printed
//! times are in UTC.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use leasehold_format::duration;
use leasehold_format::model::hlc::MAX_PHYSICAL;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::dates::parse_date;

/// The years 2000 to 2099, in Unix milliseconds.
const PLAUSIBLE_MILLIS: Range<u64> = 946_684_800_000..4_102_444_800_000;

/// A duration in its two largest units: `7d 1h`, `4h 35m`, `2m 5s`. Below a minute it has one unit:
/// `32.1s`, `850ms`.
pub fn short_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    if (1..60).contains(&seconds) {
        return format!("{}s", duration.as_millis() as f64 / 1e3);
    }
    let units = [
        ("d", seconds / 86_400),
        ("h", seconds / 3_600 % 24),
        ("m", seconds / 60 % 60),
        ("s", seconds % 60),
        ("ms", duration.subsec_millis().into()),
    ];
    let first = units.iter().position(|(_, value)| *value > 0);
    let first = first.unwrap_or(units.len() - 1);
    let parts = units.iter().enumerate().skip(first).take(2);
    let parts = parts.filter(|(index, (_, value))| *index == first || *value > 0);
    let parts: Vec<_> = parts
        .map(|(_, (unit, value))| format!("{value}{unit}"))
        .collect();
    parts.join(" ")
}

/// A time as UTC: `2026-03-20 09:46:40.123`.
pub fn utc(time: ClusterTime) -> String {
    let millis = time.millis();
    if millis > MAX_PHYSICAL {
        return format!("{millis} ms");
    }
    let time = UNIX_EPOCH + Duration::from_millis(millis);
    let text = humantime::format_rfc3339_millis(time).to_string();
    text.trim_end_matches('Z').replace('T', " ")
}

/// A time as UTC without fractions of a second: `2026-03-20 09:46:40`.
pub fn utc_seconds(time: ClusterTime) -> String {
    let text = utc(time);
    text.split('.').next().unwrap_or(&text).to_owned()
}

/// A time as RFC 3339: `2026-03-20T09:46:40.123Z`. A later time than a cluster can have
/// is shown as the latest one.
pub fn rfc3339(time: ClusterTime) -> impl fmt::Display {
    let millis = time.millis().min(MAX_PHYSICAL);
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(millis))
}

/// A time relative to `now`: `in 3s`, `12m 5s ago`.
pub fn relative_time(time: ClusterTime, now: ClusterTime) -> String {
    let mut distance = time.abs_diff(now);
    if distance.as_secs() > 0 {
        distance = Duration::from_secs(distance.as_secs());
    }
    let distance = short_duration(distance);
    if time > now {
        format!("in {distance}")
    } else {
        format!("{distance} ago")
    }
}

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
#[derive(Clone, Copy, PartialEq, Eq, Debug, JsonSchema)]
#[schemars(inline, with = "String")]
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
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InvalidTime;

impl fmt::Display for InvalidTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "expected a duration like 10m, a time in UTC like 2026-03-20 or \"2026-03-20 09:46\", or \
             Unix milliseconds in the years 2000 to 2099",
        )
    }
}

impl std::error::Error for InvalidTime {}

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
    fn short_duration_has_at_most_two_units() {
        for (milliseconds, text) in [
            (0, "0ms"),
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
    fn utc_formats_extreme_values() {
        assert_eq!(
            utc(ClusterTime::from_millis(1_774_000_000_123)),
            "2026-03-20 09:46:40.123"
        );
        assert_eq!(
            utc(ClusterTime::from_millis(MAX_PHYSICAL)).len(),
            "6429-10-17 02:45:55.327".len()
        );
        assert_eq!(utc(ClusterTime::MAX), "18446744073709551 ms");
        assert_eq!(
            utc_seconds(ClusterTime::from_millis(1_774_000_000_123)),
            "2026-03-20 09:46:40"
        );
    }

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
            let time = ClusterTime::from_millis(time);
            assert_eq!(text.parse(), Ok(PastTime::At(time)), "{text}");
            // A command sends the printed form of a time to the HTTP API, so that form must parse
            // to the same time.
            assert_eq!(
                PastTime::At(time).to_string().parse(),
                Ok(PastTime::At(time))
            );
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

    #[test]
    fn times_are_relative_to_the_given_clock() {
        for (time, text) in [
            (1_000_000, "0ms ago"),
            (1_000_850, "in 850ms"),
            (1_003_850, "in 3s"),
            (274_100, "12m 5s ago"),
        ] {
            let [time, now] = [time, 1_000_000].map(ClusterTime::from_millis);
            assert_eq!(relative_time(time, now), text);
        }
    }
}
