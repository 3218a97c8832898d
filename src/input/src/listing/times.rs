//! Reads the starts and the expirations of a listing.
//!
//! Some spellings can be understood only with the rest of the file: a single `20/03/2026` shows
//! that `03/04/2026` is in April.

use std::borrow::Cow;
use std::time::Duration;

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::shorten;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_text::time::utc_seconds;

use crate::dates::{DateOrder, DateTime, parse_date, parse_digits, parse_ordered_date};
use crate::listing::columns::Column;
use crate::listing::error::ListingError;
use crate::listing::row::{Row, is_null};
use crate::time::plausible_time;

/// The units to which a program may have cut the starts, largest first.
const UNITS: [Duration; 4] = [
    Duration::from_secs(86_400),
    Duration::from_secs(3_600),
    Duration::from_secs(60),
    Duration::from_secs(1),
];

/// With fewer starts, a round time can have been typed by hand.
const MIN_STARTS_TO_INFER_UNIT: usize = 20;

/// The number that spreadsheets have for the first day of 1970.
const SPREADSHEET_DAY_OF_1970: f64 = 25_569.0;

/// The digits of a Unix time in seconds. A number with an exponent needs as many.
const DIGITS_OF_SECONDS: usize = 10;

const EXPECTED: &str =
    "expected a time like 2026-03-20T09:30:00Z, or a Unix time in the years 2000 to 2099";

/// The time that a date has in each [`DateOrder`], if it is valid in that order.
type Readings = [Option<HybridTimestamp>; DateOrder::ALL.len()];

/// A date that has several readings as long as the order of the file is not known.
#[derive(Debug)]
struct UndecidedDate {
    row: u32,
    column: Column,
    readings: Readings,
}

#[derive(Debug, Default)]
pub(super) struct TimeReader {
    /// For each [`DateOrder`], whether a date of the file is invalid in it.
    is_excluded: [bool; DateOrder::ALL.len()],
    undecided: Vec<UndecidedDate>,
    starts: Spelling,
    expirations: Spelling,
}

/// How the times of one column are written so far.
#[derive(Debug, Default)]
struct Spelling {
    /// The precision of the most exact time. `None` if the column has no time yet.
    precision: Option<Duration>,
    /// Whether a time is anything else than ten digits that could be a date.
    has_clear_time: bool,
}

impl TimeReader {
    /// Reads the time of the row with the index `row`. The result is provisional until
    /// [`finish`](Self::finish).
    pub(super) fn read(
        &mut self,
        column: Column,
        text: &str,
        row: usize,
    ) -> Result<Option<HybridTimestamp>, String> {
        if is_null(text) {
            return Ok(None);
        }
        let text = &*with_decimal_point(text);
        let date = match parse_number(text).or_else(|| parse_date(text)) {
            Some(date) => Ok(date),
            None => self.read_ordered(column, text, row),
        };
        let time = date.and_then(|date| {
            let spelling = if column == Column::Start {
                &mut self.starts
            } else {
                &mut self.expirations
            };
            let finest = spelling.precision.get_or_insert(date.precision);
            *finest = date.precision.min(*finest);
            spelling.has_clear_time = spelling.has_clear_time || !may_be_date(text);
            to_timestamp(date).ok_or(EXPECTED)
        });
        time.map(Some).map_err(|why| {
            let (column, text) = (column.name(), shorten(text));
            format!(
                "{column}: found `{text}`, {why}. To ignore the column, add `--columns {column}=`"
            )
        })
    }

    fn read_ordered(
        &mut self,
        column: Column,
        text: &str,
        row: usize,
    ) -> Result<DateTime, &'static str> {
        let mut dates = [None; DateOrder::ALL.len()];
        for (index, order) in DateOrder::ALL.into_iter().enumerate() {
            if !self.is_excluded[index] {
                dates[index] = parse_ordered_date(text, order);
            }
        }
        let Some(first) = dates.into_iter().flatten().next() else {
            let is_date = DateOrder::ALL
                .into_iter()
                .any(|order| parse_ordered_date(text, order).is_some());
            return Err(if is_date {
                "but an earlier date has the day and the month in another order: write all like 2026-03-20"
            } else if text.to_ascii_uppercase().contains("E+") {
                "which has lost digits in a spreadsheet: export the times again, with all digits or as dates"
            } else {
                EXPECTED
            });
        };
        self.is_excluded = dates.map(|date| date.is_none());
        if dates.iter().flatten().any(|date| *date != first) {
            let readings = dates.map(|date| to_timestamp(date?));
            self.undecided.push(UndecidedDate {
                row: row as u32,
                column,
                readings,
            });
        }
        Ok(first)
    }

    /// Corrects the dates whose order was not known when they were read, and checks the times.
    pub(super) fn finish(&mut self, rows: &mut [Row]) -> Result<(), ListingError> {
        for date in std::mem::take(&mut self.undecided) {
            let row = &mut rows[date.row as usize];
            let readings = date.readings.into_iter().zip(self.is_excluded);
            let mut readings =
                readings.filter_map(|(time, is_excluded)| time.filter(|_| !is_excluded));
            let time = readings.next();
            if let Some((first, second)) = time.zip(readings.find(|other| Some(*other) != time)) {
                let [first, second] = [first, second].map(|time| utc_seconds(time.time()));
                let why = format!(
                    "{}: the date is ambiguous: it can be {first} or {second}, and no other date shows which \
                     number is the day. Write the dates like 2026-03-20",
                    date.column.name()
                );
                let number = row.line;
                return Err(ListingError::Line { number, why });
            }
            if date.column == Column::Start {
                row.start = time;
            } else {
                row.expiration = time;
            }
        }
        // The expirations are often all the same, so they could look like a date by chance. They
        // are only judged if the file has no starts.
        let columns = [
            (Column::Start, &self.starts),
            (Column::Expiration, &self.expirations),
        ];
        if let Some((column, spelling)) = columns
            .into_iter()
            .find(|(_, spelling)| spelling.precision.is_some())
            && !spelling.has_clear_time
        {
            return Err(ListingError::DatesOrSeconds(column.name()));
        }
        let is_reversed = |row: &&Row| row.expiration.is_some() && row.expiration < row.start;
        match rows.iter().find(is_reversed) {
            Some(row) => Err(ListingError::Line {
                number: row.line,
                why: "expiration: it is before the start: check the order of the columns"
                    .to_owned(),
            }),
            None => Ok(()),
        }
    }

    /// The unit to which the starts were cut, if that is a second or more. Either they are written
    /// without seconds, or too many of them are round for that to be chance.
    pub(super) fn unit_of_starts(&self, rows: &[Row]) -> Option<Duration> {
        let starts = || rows.iter().filter_map(|row| Some(row.start?.physical()));
        let first = starts().next()?;
        let is_conclusive = starts().nth(MIN_STARTS_TO_INFER_UNIT - 1).is_some()
            && starts().any(|start| start != first);
        UNITS.into_iter().find(|unit| {
            Some(*unit) == self.starts.precision
                || (is_conclusive && starts().all(|start| start % unit.millis() == 0))
        })
    }
}

/// Replaces the decimal comma that exports in many languages have. A comma before a space is part
/// of a date.
fn with_decimal_point(text: &str) -> Cow<'_, str> {
    match text.rsplit_once(',') {
        Some((whole, fraction)) if !fraction.starts_with(' ') => {
            format!("{whole}.{fraction}").into()
        }
        _ => text.into(),
    }
}

fn to_timestamp(date: DateTime) -> Option<HybridTimestamp> {
    HybridTimestamp::new(date.time.millis(), 0).ok()
}

/// Parses a Unix time in any usual unit, a spreadsheet's number of days, or a date without
/// separators. In the years 2000 to 2099, their ranges don't overlap, except as [`may_be_date`]
/// describes.
fn parse_number(text: &str) -> Option<DateTime> {
    let (mantissa, exponent) = text.split_at(text.find(['E', 'e']).unwrap_or(text.len()));
    let is_decimal = |byte: u8| byte.is_ascii_digit() || byte == b'.';
    let has_lost_digits = !exponent.is_empty() && mantissa.len() <= DIGITS_OF_SECONDS;
    if !mantissa.bytes().all(is_decimal) || has_lost_digits {
        return None;
    }
    let number: f64 = text.parse().ok()?;
    let unix_time = [1.0, 1e3, 1e-3, 1e-6]
        .into_iter()
        .find_map(|to_millis| round(number * to_millis));
    if let Some(time) = unix_time {
        let precision = Duration::ZERO;
        return Some(DateTime { time, precision });
    }
    let [day, ..] = UNITS;
    if let Some(time) = round((number - SPREADSHEET_DAY_OF_1970) * day.millis() as f64) {
        let precision = if text.contains('.') {
            Duration::ZERO
        } else {
            day
        };
        return Some(DateTime { time, precision });
    }
    parse_digits(text).filter(|date| plausible_time(date.time.millis()).is_some())
}

fn round(unix_millis: f64) -> Option<ClusterTime> {
    plausible_time(unix_millis.round() as u64)
}

/// Whether a text could be a date of the form YYYYMMDDhh or YYMMDDhhmm. Such a text is ambiguous,
/// because its ten digits are also a plausible time after 2033 in Unix seconds.
fn may_be_date(text: &str) -> bool {
    text.len() == DIGITS_OF_SECONDS
        && text.starts_with(['2', '3'])
        && [format!("{text}00"), format!("20{text}")]
            .iter()
            .any(|digits| parse_digits(digits).is_some())
}
