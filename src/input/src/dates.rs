//! Parses dates as databases, spreadsheets and people write them.
//!
//! A date such as `03/04/2026` depends on the [`DateOrder`] of its writer. So the caller names an
//! order, and can try each of them to find out whether a text is ambiguous.

use std::time::Duration;

use jiff::civil::{Date, Time};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::Offset;
use leasehold_format::model::time::ClusterTime;

/// The order of the day, the month and the year in a date that has only numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DateOrder {
    /// As in `20/03/2026`.
    DayFirst,
    /// As in `3/20/2026`.
    MonthFirst,
    /// As in `26/03/20`.
    YearFirst,
}

impl DateOrder {
    /// All orders.
    pub const ALL: [Self; 3] = [Self::DayFirst, Self::MonthFirst, Self::YearFirst];

    const fn formats(self) -> &'static [&'static str] {
        match self {
            Self::DayFirst => &["%d/%m/%Y", "%d-%m-%Y", "%d/%m/%y", "%d-%m-%y", "%d.%m.%y"],
            Self::MonthFirst => &["%m/%d/%Y", "%m-%d-%Y", "%m/%d/%y", "%m-%d-%y"],
            Self::YearFirst => &["%y/%m/%d", "%y-%m-%d", "%y.%m.%d"],
        }
    }
}

/// The dates that mean the same day in each order. Dots are used only with the day before the
/// month, or with the year first.
const UNAMBIGUOUS_DATES: &[&str] = &[
    "%Y-%m-%d",
    "%Y/%m/%d",
    "%d.%m.%Y",
    "%Y.%m.%d",
    "%d %b %Y",
    "%d %B %Y",
    "%d-%b-%Y",
    "%d-%b-%y",
    "%b %d, %Y",
    "%B %d, %Y",
    "%b %d %Y",
    "%B %d %Y",
    "%a, %d %b %Y",
    "%A, %d %B %Y",
    "%A, %B %d, %Y",
];

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);

/// A parsed date, with its time of day if it has one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DateTime {
    /// The time, rounded down to a millisecond.
    pub time: ClusterTime,
    /// A day if the text has no time of day, a minute if it has no seconds, and otherwise zero.
    pub precision: Duration,
}

/// Parses a date that means the same day to each reader, such as `2026-03-20` or `20 Mar 2026`. A
/// time of day and an offset can follow. Without an offset, the time is in UTC.
pub fn parse_date(text: &str) -> Option<DateTime> {
    parse_with(UNAMBIGUOUS_DATES, text).or_else(|| parse_with_year_last(text))
}

/// Parses `Fri Mar 20 09:30:15 UTC 2026`, as the command `date` and Java print it.
fn parse_with_year_last(text: &str) -> Option<DateTime> {
    let words: Vec<_> = text.split_ascii_whitespace().collect();
    let [weekday, month, day, time @ .., year] = words.as_slice() else {
        return None;
    };
    let reordered = format!("{weekday}, {day} {month} {year} {}", time.join(" "));
    parse_with(UNAMBIGUOUS_DATES, &reordered)
}

/// Parses a date that [`parse_date`] refuses, because its meaning can depend on the order.
pub fn parse_ordered_date(text: &str, order: DateOrder) -> Option<DateTime> {
    // A day or a month can have a single digit, but a year can't.
    if order == DateOrder::YearFirst && !text.as_bytes().get(1)?.is_ascii_digit() {
        return None;
    }
    parse_with(order.formats(), text)
}

/// Parses digits without separators: a year, a month and a day, optionally followed by the hour,
/// the minute and the second.
pub fn parse_digits(text: &str) -> Option<DateTime> {
    let (format, precision) = match text.len() {
        8 => ("%Y%m%d", DAY),
        12 => ("%Y%m%d%H%M", MINUTE),
        14 => ("%Y%m%d%H%M%S", Duration::ZERO),
        _ => return None,
    };
    let parsed = BrokenDownTime::parse(format, text).ok()?;
    let time = to_cluster_time(parsed.to_date().ok()?, parsed.to_time().ok()?, Offset::UTC)?;
    Some(DateTime { time, precision })
}

fn parse_with(formats: &[&str], text: &str) -> Option<DateTime> {
    // A failed attempt is slow, so only the formats with the right separator are tried.
    let separator = text.chars().find(|c| !c.is_ascii_alphanumeric())?;
    let mut formats = formats.iter().filter(|format| format.contains(separator));
    formats.find_map(|format| {
        let (date, rest) = parse_prefix(format, text)?;
        let (time, precision, zone) = match rest.strip_prefix([' ', 'T', 't', ',']) {
            Some(time) => parse_time_of_day(time.trim_start())?,
            None if rest.is_empty() => (Time::midnight(), DAY, ""),
            None => return None,
        };
        let time = to_cluster_time(date.to_date().ok()?, time, parse_zone(zone.trim_start())?)?;
        Some(DateTime { time, precision })
    })
}

/// Returns the time, its precision, and the rest of the text.
fn parse_time_of_day(text: &str) -> Option<(Time, Duration, &str)> {
    let mut parts = text.split(':');
    let has_seconds =
        parts.nth(1).is_some_and(|minute| minute.len() == 2) && parts.next().is_some();
    let has_meridiem = matches!(
        text.as_bytes(),
        [.., b'a' | b'A' | b'p' | b'P', b'm' | b'M']
    ) || text.contains("M ");
    let format = match (has_seconds, has_meridiem) {
        (true, false) => "%H:%M:%S%.f",
        (true, true) => "%I:%M:%S%.f %p",
        (false, false) => "%H:%M",
        (false, true) => "%I:%M %p",
    };
    let (time, rest) = parse_prefix(format, text)?;
    let precision = if has_seconds { Duration::ZERO } else { MINUTE };
    Some((time.to_time().ok()?, precision, rest))
}

/// The name of a zone other than UTC needs an offset before it, as Go and Java write it, because
/// names such as `CST` stand for several zones.
fn parse_zone(text: &str) -> Option<Offset> {
    const UTC: [&str; 6] = ["", "Z", "UTC", "GMT", "[UTC]", "Z[UTC]"];
    if UTC.iter().any(|name| text.eq_ignore_ascii_case(name)) {
        return Some(Offset::UTC);
    }
    let offset = text.split([' ', '[']).next()?;
    let format = if offset.len() == "+0100".len() {
        "%z"
    } else {
        "%:::z"
    };
    let offset = BrokenDownTime::parse(format, offset).ok()?.offset()?;
    (u64::from(offset.seconds().unsigned_abs()) < DAY.as_secs()).then_some(offset)
}

fn parse_prefix<'a>(format: &str, text: &'a str) -> Option<(BrokenDownTime, &'a str)> {
    let (parsed, length) = BrokenDownTime::parse_prefix(format, text).ok()?;
    Some((parsed, text.get(length..)?))
}

/// `None` before 1970, which also refuses a year of two digits where the format expects four.
fn to_cluster_time(date: Date, time: Time, offset: Offset) -> Option<ClusterTime> {
    let timestamp = offset.to_timestamp(date.to_datetime(time)).ok()?;
    let millis = u64::try_from(timestamp.as_millisecond()).ok()?;
    Some(ClusterTime::from_millis(millis))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2023-11-14T22:13:20.250Z.
    const TIME: u64 = 1_700_000_000_250;

    #[test]
    fn spellings_of_a_time_agree() {
        for text in [
            "2023-11-14T22:13:20.250Z",
            "2023-11-14 22:13:20.250",
            "2023-11-14t22:13:20.25z",
            "2023-11-14T23:13:20.25+01:00",
            "2023-11-14 20:13:20.250999-02",
            "2023-11-14T23:13:20.25+0100",
            "2023-11-14 18:43:20.250 -03:30",
            "2023-11-14 23:13:20.25 +0100 CET",
            "2023-11-14T23:13:20.25+01:00[Europe/Paris]",
            "2023-11-14T22:13:20.25Z[UTC]",
            "2023/11/14 22:13:20.25 UTC",
            "14.11.2023, 22:13:20.25",
            "14 Nov 2023 10:13:20.25 pm",
            "14 november 2023 22:13:20.25",
            "14-Nov-23 22:13:20.25",
            "Nov 14, 2023, 11:13:20.25 PM +01:00",
            "Tue, 14 Nov 2023 22:13:20.25 GMT",
            "Tue Nov 14 22:13:20.25 UTC 2023",
            "Tuesday, November 14, 2023 10:13:20.25 PM",
        ] {
            let parsed = parse_date(text).unwrap_or_else(|| panic!("{text}"));
            assert_eq!(parsed.time.millis(), TIME, "{text}");
            assert_eq!(parsed.precision, Duration::ZERO, "{text}");
        }
    }

    #[test]
    fn precision_is_that_of_the_last_part() {
        let minute = TIME - 20_250;
        let day = minute - (22 * 60 + 13) * 60_000;
        for (parsed, millis, precision) in [
            (parse_date("2023-11-14 22:13"), minute, MINUTE),
            (parse_date("2023-11-14 23:13+01:00"), minute, MINUTE),
            (parse_date("2023-11-14 10:13PM"), minute, MINUTE),
            (parse_date("2023-11-14"), day, DAY),
            (parse_digits("20231114221320"), TIME - 250, Duration::ZERO),
            (parse_digits("202311142213"), minute, MINUTE),
            (parse_digits("20231114"), day, DAY),
        ] {
            let time = ClusterTime::from_millis(millis);
            assert_eq!(parsed, Some(DateTime { time, precision }));
        }
    }

    #[test]
    fn order_decides_between_day_month_and_year() {
        for (text, expected) in [
            ("03/04/2026", ["2026-04-03", "2026-03-04", ""]),
            ("20-03-2026", ["2026-03-20", "", ""]),
            ("3/4/26", ["2026-04-03", "2026-03-04", ""]),
            ("3/20/26", ["", "2026-03-20", ""]),
            ("20.03.26", ["2026-03-20", "", "2020-03-26"]),
        ] {
            assert_eq!(parse_date(text), None, "{text}");
            let dates = DateOrder::ALL.map(|order| parse_ordered_date(text, order));
            assert_eq!(dates, expected.map(parse_date), "{text}");
        }
    }

    #[test]
    fn invalid_dates_are_refused() {
        for text in [
            "",
            "2023-02-30",
            "1969-12-31",
            "2023-11-145",
            "2023-11-14 22",
            "2023-11-14 25:13",
            "2023-11-14 22:13 PM",
            "2023-11-14 22:13:20 CET",
            "2023-11-14 22:13+010",
            "2023-11-14 22:13+2500",
            "2023-11-14 2é:13",
            "Mon, 14 Nov 2023",
        ] {
            assert_eq!(parse_date(text), None, "{text}");
        }
    }
}
