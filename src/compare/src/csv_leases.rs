//! Reads the leases of another system from a CSV file, so that `leasehold compare FILE` can measure
//! the formats on them.
//!
//! Such files are exported from databases and spreadsheets, so the parser accepts many dialects,
//! and fills in what a lease needs but the file lacks, such as node ids and times. In this file, a
//! *record* is one line of the CSV (or several, within quotes), and a `Row` has its parsed values.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;
use std::{array, iter};

use csv::{ByteRecord, ReaderBuilder, Trim};
use leasehold_format::bom::strip_bom;
use leasehold_format::model::batch::{BatchError, LeaseBatch, most_frequent};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, GroupKind, Incarnation, NodeId, shorten};
use leasehold_format::model::lease::{Lease, LeaseRef};
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_text::characters;
use leasehold_text::time::{parse_date, plausible_time};
use thiserror::Error;

const COLUMNS: [&str; 5] = ["table", "partition", "holder", "start", "expiration"];

/// The first three [`COLUMNS`] are required. The two times are optional.
const REQUIRED_COLUMNS: usize = 3;

/// The position of each of the [`COLUMNS`] in a record, if the file has that column.
type Positions = [Option<usize>; COLUMNS.len()];

/// The latest start in a file without any time, milliseconds since 1970. It is fixed, so that the
/// sizes are the same on each day.
const ASSUMED_NOW_MS: u64 = 1_774_000_000_000;

/// The characters that can separate fields. The last one wins if several fit equally well.
const DELIMITERS: [u8; 4] = [b'|', b'\t', b';', b','];

/// How databases export a missing value.
const NULLS: [&[u8]; 3] = [b"", b"NULL", b"\\N"];

const UNCLOSED_QUOTE: &str = "a quote is not closed on this line: close it or remove it";

/// Why a CSV is not a batch of leases. The message names the line and the column.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{0}")]
pub struct CsvError(String);

/// The leases of a CSV.
#[derive(Clone, Debug)]
pub struct CsvLeases {
    entries: Vec<Entry>,
    /// Whether the file has start times, but no column for the expirations.
    pub lacks_expiration_column: bool,
}

#[derive(Clone, Debug)]
struct Entry {
    lease: Lease,
    /// Whether the file gives the start of this lease. If not, `lease` has the latest possible
    /// start, and `to_batch` moves it back by a random age.
    has_start: bool,
}

impl CsvLeases {
    /// The number of leases for which the file gives no start.
    pub fn count_without_start(&self) -> usize {
        self.entries.iter().filter(|entry| !entry.has_start).count()
    }

    /// The batch in which each lease without a start has a random age of up to `max_age`. These
    /// ages are the same in each call.
    pub fn to_batch(&self, max_age: Duration) -> Result<LeaseBatch, BatchError> {
        let mut random = SplitMix64::new(0);
        let mut leases = Vec::with_capacity(self.entries.len());
        for entry in &self.entries {
            let mut lease = LeaseRef::from(&entry.lease);
            if !entry.has_start {
                let age = random.below(max_age.millis().saturating_add(1));
                lease.start = earlier(lease.start, age);
            }
            leases.push(lease);
        }
        LeaseBatch::from_leases(&leases)
    }
}

/// Subtracts `millis` from a time, but stops at the smallest valid timestamp.
fn earlier(time: HybridTimestamp, millis: u64) -> HybridTimestamp {
    HybridTimestamp::new(time.physical().saturating_sub(millis).max(1), 0)
        .map_or(time, |earlier| earlier.min(time))
}

/// Reads accepted, prolongable leases from the columns `table,partition,holder,start,expiration`.
/// The last two columns can be missing or empty. Commas, semicolons, tabs or `|` can separate the
/// fields.
///
/// A file with a header can have these columns in any order, and further columns are ignored. Each
/// holder gets a made-up node id. If any table has a name instead of a number, all tables are
/// numbered in the order in which they first appear, and likewise the partitions of a table if any
/// of them has a name. A lease without an expiration gets the most frequent expiration of the file.
pub fn parse(bytes: &[u8]) -> Result<CsvLeases, CsvError> {
    let bytes = strip_bom(bytes);
    let delimiter = detect_delimiter(bytes);
    let mut parser = Parser::default();
    // Where in the file each partition was found, so that the error for a duplicate can name its
    // first line.
    let mut offsets = BTreeMap::new();
    let mut positions = None;
    let mut len = COLUMNS.len();
    for record in records(bytes, delimiter) {
        let Record {
            fields: record,
            offset,
            text,
        } = record.map_err(|error| CsvError(error.to_string()))?;
        let at = |why| CsvError(format!("line {}, {why}", line_at(bytes, offset)));
        check_text(text, delimiter, len).map_err(at)?;
        if positions.is_none() {
            positions = parse_header(&record).map_err(at)?;
            if positions.is_some() {
                len = record.len();
                continue;
            }
            if can_be_lease(&record) {
                len = record.len();
            }
        }
        let positions =
            positions.get_or_insert_with(|| array::from_fn(|index| (index < len).then_some(index)));
        if record.len() != len {
            return Err(at(layout_error(format_args!(
                "expected {len} fields, found {}",
                record.len()
            ))));
        }
        let values = positions.map(|position| record.get(position?));
        let key = parser
            .add(values.map(Option::unwrap_or_default))
            .map_err(at)?;
        if let Some(first) = offsets.insert(key, offset) {
            let first = line_at(bytes, first);
            return Err(at(format!(
                "partition: it has a lease on line {first} already: remove one"
            )));
        }
    }
    Ok(CsvLeases {
        entries: parser.finish().map_err(CsvError)?,
        lacks_expiration_column: matches!(positions, Some([.., Some(_), None])),
    })
}

/// Whether a record of a file without a header has a possible number of fields.
fn can_be_lease(record: &ByteRecord) -> bool {
    (REQUIRED_COLUMNS..=COLUMNS.len()).contains(&record.len())
}

struct Record<'a> {
    fields: ByteRecord,
    /// The offset of `text` in the file.
    offset: usize,
    /// The record as it is in the file, with the empty lines that precede it.
    text: &'a [u8],
}

/// The records of a CSV, without empty ones and without Excel's line `sep=;`.
fn records(bytes: &[u8], delimiter: u8) -> impl Iterator<Item = csv::Result<Record<'_>>> {
    let mut reader = ReaderBuilder::new()
        .delimiter(delimiter)
        .has_headers(false)
        .flexible(true)
        .trim(Trim::All)
        .from_reader(bytes);
    let all = iter::from_fn(move || {
        let offset = reader.position().byte() as usize;
        let mut fields = ByteRecord::new();
        let has_record = reader.read_byte_record(&mut fields);
        let text = bytes
            .get(offset..reader.position().byte() as usize)
            .unwrap_or_default();
        let record = Record {
            fields,
            offset,
            text,
        };
        has_record
            .map(|has_record| has_record.then_some(record))
            .transpose()
    });
    let is_skipped = |record: &Record<'_>| matches!(record.fields.as_slice(), b"" | b"sep=");
    all.filter(move |record| !record.as_ref().is_ok_and(is_skipped))
}

/// Refuses damage that the `csv` crate would silently accept: a zero byte, a byte order mark within
/// the file, or a stray quote. `text` is one CSV record as it is in the file, and `fields` is the
/// expected number of fields.
fn check_text(text: &[u8], delimiter: u8, fields: usize) -> Result<(), String> {
    let text = text.trim_ascii();
    if text.contains(&0) {
        return Err("a zero byte: the file is damaged, so export it again".to_owned());
    }
    if strip_bom(text) != text {
        return Err("a byte order mark within the file: remove it".to_owned());
    }
    if !text.iter().any(is_line_break) {
        return Ok(());
    }
    // A field in quotes may have line breaks. But a stray quote also joins lines, and would hide
    // their leases. We recognise it by an odd number of quotes, or by several lines that each have
    // enough fields for a lease. See the test `stray_quote_hides_no_lease`.
    let count = |text: &[u8], wanted: u8| text.iter().filter(|byte| **byte == wanted).count();
    let lines = text.split(is_line_break);
    let whole_records = lines.filter(|line| count(line, delimiter) + 1 >= fields);
    if count(text, b'"') % 2 == 1 || whole_records.count() > 1 {
        return Err(UNCLOSED_QUOTE.to_owned());
    }
    Ok(())
}

fn is_line_break(byte: &u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

/// The delimiter with which the first record looks most like a header, or else like a lease.
fn detect_delimiter(bytes: &[u8]) -> u8 {
    let fit = |delimiter: &u8| {
        let first = records(bytes, *delimiter).next()?.ok()?.fields;
        Some((
            count_column_names(&first),
            can_be_lease(&first),
            first.len(),
        ))
    };
    DELIMITERS.into_iter().max_by_key(fit).unwrap_or(b',')
}

/// The number of fields that have the name of one of the [`COLUMNS`].
fn count_column_names(record: &ByteRecord) -> usize {
    let is_name = |field: &&[u8]| {
        COLUMNS
            .iter()
            .any(|name| field.eq_ignore_ascii_case(name.as_bytes()))
    };
    record.iter().filter(is_name).count()
}

/// The positions of the [`COLUMNS`], or `None` if the record is no header.
fn parse_header(record: &ByteRecord) -> Result<Option<Positions>, String> {
    let has_number = record
        .iter()
        .any(|field| field.first().is_some_and(u8::is_ascii_digit));
    // A line with a number is a lease, unless it also has at least three column names. One name
    // would not prove a header, because a table could be called `holder`.
    if has_number && count_column_names(record) < REQUIRED_COLUMNS {
        return Ok(None);
    }
    let mut positions = Positions::default();
    for (index, (name, position)) in COLUMNS.iter().zip(&mut positions).enumerate() {
        let is_name = |field: &[u8]| field.eq_ignore_ascii_case(name.as_bytes());
        *position = record.iter().position(is_name);
        if position.is_none() && index < REQUIRED_COLUMNS {
            return Err(layout_error(format_args!(
                "no column `{name}` (a first line without a number must be a header)"
            )));
        }
        if record.iter().filter(|field| is_name(field)).count() > 1 {
            return Err(format!("two columns are named `{name}`: rename one"));
        }
    }
    Ok(Some(positions))
}

fn layout_error(what: impl Display) -> String {
    format!(
        "{what}:\nwrite a CSV of {}. The times are optional",
        COLUMNS.join(",")
    )
}

/// The number of the line on which the CSV record at `offset` begins. The offset can point at empty
/// lines before the record, so these are skipped.
fn line_at(bytes: &[u8], offset: usize) -> usize {
    let rest = bytes.get(offset..).unwrap_or_default().trim_ascii_start();
    characters::line_at(bytes, bytes.len() - rest.len())
}

/// How a file identifies a partition within its table.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Partition {
    Number(u32),
    /// Any text that is not the number of a partition, such as a 64-bit id.
    Name(String),
}

/// The parsed values of one line of the CSV, before missing times are filled in.
struct Row {
    table: i32,
    partition: Partition,
    holder: Incarnation,
    start: Option<HybridTimestamp>,
    /// `None` if the file gives none, for example because the other system ends its leases by an
    /// epoch instead of a time.
    expiration: Option<HybridTimestamp>,
}

#[derive(Default)]
struct Parser {
    /// A number for each table name of the file. The numbers count from 0, in order of first
    /// appearance.
    tables: BTreeMap<String, i32>,
    holders: BTreeMap<String, Incarnation>,
    rows: Vec<Row>,
    /// For `start` and `expiration`, whether all values so far look like dates without separators,
    /// such as 2026032009. Such a column is refused, because it would be misread as Unix seconds.
    may_be_dates: BTreeMap<&'static str, bool>,
}

impl Parser {
    /// Adds the lease with these values of the [`COLUMNS`]. Returns its table and its partition.
    fn add(
        &mut self,
        [table, partition, holder, start, expiration]: [&[u8]; 5],
    ) -> Result<(i32, Partition), String> {
        let table = parse_name("table", table)?;
        let next = self.tables.len() as i32;
        let table = *self.tables.entry(table).or_insert(next);
        let partition = parse_name("partition", partition)?;
        let number = partition.parse().ok();
        let group = number.and_then(|number| GroupId::new(GroupKind::Table, table, number).ok());
        let partition = match group {
            Some(group) => Partition::Number(group.partition()),
            None => Partition::Name(partition),
        };
        let start = self.parse_time("start", start)?;
        let expiration = self.parse_time("expiration", expiration)?;
        if expiration.is_some() && expiration < start {
            return Err(
                "expiration: it is before the start: check the order of the columns".to_owned(),
            );
        }
        let mut random = SplitMix64::new(self.holders.len() as u64);
        let holder = self.holders.entry(parse_name("holder", holder)?);
        let holder = holder.or_insert_with_key(|name| Incarnation {
            name: name.as_str().into(),
            id: NodeId::from_halves(random.next(), random.next()),
        });
        self.rows.push(Row {
            table,
            partition: partition.clone(),
            holder: holder.clone(),
            start,
            expiration,
        });
        Ok((table, partition))
    }

    fn parse_time(
        &mut self,
        column: &'static str,
        value: &[u8],
    ) -> Result<Option<HybridTimestamp>, String> {
        const TIME: &str = "a time like\n\
            2026-03-20T09:30:00Z, or all digits of a Unix time in seconds or milliseconds,\n\
            in the years 2000 to 2099";
        if is_null(value) {
            return Ok(None);
        }
        *self.may_be_dates.entry(column).or_insert(true) &= may_be_date(value);
        field(column, value, TIME, parse_timestamp).map(Some)
    }

    /// The group id of each entry of `rows`. The file's own numbers are kept if possible, and names
    /// are replaced by numbers.
    fn groups(&self) -> Vec<GroupId> {
        // A table keeps its number only if that is written in the normal way. Otherwise the tables
        // `07` and `7` would get the same id.
        let id = |name: &str| name.parse().ok().filter(|id: &i32| id.to_string() == name);
        let ids = self
            .tables
            .iter()
            .map(|(name, number)| Some((*number, id(name)?)));
        let ids = ids.collect::<Option<BTreeMap<_, _>>>().unwrap_or_default();

        // The next number for each table in which a partition has a name.
        let mut next_numbers = BTreeMap::new();
        for row in &self.rows {
            if matches!(row.partition, Partition::Name(_)) {
                next_numbers.insert(row.table, 0);
            }
        }
        let mut groups = Vec::with_capacity(self.rows.len());
        for row in &self.rows {
            let partition = match row.partition {
                Partition::Number(number) if !next_numbers.contains_key(&row.table) => number,
                _ => {
                    let next = next_numbers.entry(row.table).or_default();
                    *next += 1;
                    *next - 1
                }
            };
            let table = ids.get(&row.table).copied().unwrap_or(row.table);
            groups.push(GroupId::first_of(GroupKind::Table, table).with_partition(partition));
        }
        groups
    }

    /// Turns the parsed lines into leases, and fills in the times that the file does not give.
    ///
    /// A lease without a start is assumed to start one default lease interval before its
    /// expiration. If it has no expiration either, it gets the latest start of the other leases.
    ///
    /// The leases without an expiration all get the most frequent expiration of the file. If there
    /// is none, or if one of these leases would then expire before it starts, they expire one lease
    /// interval after the latest of their starts.
    fn finish(self) -> Result<Vec<Entry>, String> {
        if self.rows.is_empty() {
            return Err(layout_error("no leases"));
        }
        // Dates without separators would be misread as Unix seconds. We look for them in the
        // starts, or in the expirations if the file has no starts. See the test
        // `ten_digits_are_seconds_unless_all_look_like_dates`.
        let mut columns = ["start", "expiration"].into_iter();
        if let Some((column, true)) = columns.find_map(|name| self.may_be_dates.get_key_value(name))
        {
            return Err(format!(
                "{column}: all values look like dates without separators:\n\
                 write them like 2026-03-20T09:30:00Z"
            ));
        }

        let interval = Timings::default().lease_interval;
        let known_start = |row: &Row| {
            row.start
                .or_else(|| Some(earlier(row.expiration?, interval.millis())))
        };
        let now = match self.rows.iter().filter_map(known_start).max() {
            Some(latest) => latest,
            None => HybridTimestamp::new(ASSUMED_NOW_MS, 0).map_err(|error| error.to_string())?,
        };
        let start_of = |row: &Row| known_start(row).unwrap_or(now);

        let without_expiration = self.rows.iter().filter(|row| row.expiration.is_none());
        let latest_start = without_expiration.map(start_of).max().unwrap_or(now);
        let common = match most_frequent(self.rows.iter().filter_map(|row| row.expiration)) {
            Some((common, _)) if common >= latest_start => common,
            _ => latest_start.plus(interval),
        };
        let entries = self.rows.iter().zip(self.groups()).map(|(row, group)| {
            let expiration = row.expiration.unwrap_or(common);
            Entry {
                lease: Lease::new(group, &row.holder, start_of(row), expiration),
                has_start: row.start.is_some(),
            }
        });
        Ok(entries.collect())
    }
}

fn parse_name(column: &str, value: &[u8]) -> Result<String, String> {
    if is_null(value) {
        return Err(format!(
            "{column}: it is empty or NULL: fill it in, or remove the line"
        ));
    }
    if value.iter().any(is_line_break) {
        return Err(format!("{column}: {UNCLOSED_QUOTE}"));
    }
    field(column, value, "a name or a number, in UTF-8", |text| {
        Some(text.to_owned())
    })
}

fn is_null(field: &[u8]) -> bool {
    NULLS.iter().any(|null| field.eq_ignore_ascii_case(null))
}

fn field<T>(
    column: &str,
    bytes: &[u8],
    expected: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<T, String> {
    str::from_utf8(bytes).ok().and_then(parse).ok_or_else(|| {
        let found = shorten(&String::from_utf8_lossy(bytes));
        format!("{column}: found `{found}`, expected {expected}")
    })
}

fn parse_timestamp(text: &str) -> Option<HybridTimestamp> {
    // Exports in many languages have a decimal comma.
    let text = &text.replace(',', ".");
    // Only digits and a decimal point count as a number. Spreadsheets write large numbers like
    // 1.77399E+12, which is refused because the last digits are lost.
    let time = if text
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'.')
    {
        let number: f64 = text.parse().ok()?;
        plausible_time(number as u64).or(plausible_time((number * 1e3).round() as u64))?
    } else {
        parse_date(text)?
    };
    HybridTimestamp::new(time.millis(), 0).ok()
}

/// Whether a field could be a date of the form YYYYMMDDhh or YYMMDDhhmm. Such a field is ambiguous,
/// because its ten digits are also a plausible time after 2033 in Unix seconds.
fn may_be_date(field: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(field) else {
        return false;
    };
    let is_date = |digits: &str| {
        let part = |range| digits.get(range).unwrap_or_default();
        let [year, month, day, hour, minute] = [0..4, 4..6, 6..8, 8..10, 10..12].map(part);
        parse_date(&format!("{year}-{month}-{day} {hour}:{minute}")).is_some()
    };
    text.len() == 10
        && text.starts_with(['2', '3'])
        && (is_date(&format!("{text}00")) || is_date(&format!("20{text}")))
}

#[cfg(test)]
mod tests {
    use leasehold_text::characters::to_utf8;

    use super::*;

    /// Parses a CSV in which `@` stands for the first 8 digits of a time in seconds.
    fn parse(bytes: &[u8]) -> Result<LeaseBatch, CsvError> {
        let parts: Vec<_> = bytes.split(|byte| *byte == b'@').collect();
        let leases = super::parse(&parts.join(&b"17000000"[..]))?;
        Ok(leases.to_batch(Duration::from_secs(60)).unwrap())
    }

    fn groups(text: &str) -> Vec<String> {
        let batch = parse(text.as_bytes()).unwrap();
        let groups = batch.leases().map(|lease| lease.group.to_string());
        groups.collect()
    }

    #[test]
    fn times_have_several_forms() {
        for text in [
            "2023-11-14T22:13:20.250Z",
            "2023-11-14 22:13:20.250",
            "2023-11-14T23:13:20.25+01:00",
            "2023-11-14 20:13:20.250123-02",
            "2023-11-14T23:13:20.25+0100",
            "2023-11-14 18:43:20.250 -03:30",
            "2023-11-14 23:13:20.25 +0100 CET",
            "2023-11-14T23:13:20.25+01:00[Europe/Paris]",
            "2023-11-14t22:13:20,25z",
            "1700000000,25",
            "1700000000.25",
            "1700000000250",
        ] {
            assert_eq!(
                parse_timestamp(text).unwrap().physical(),
                1_700_000_000_250,
                "{text}"
            );
        }
        for text in [
            "",
            "0",
            "-5",
            "nan",
            "inf",
            "1e30",
            "46101.28240741",
            "20260320",
            "202603200930",
            "20260320093000",
            "1.77399E+12",
            "1,77399E+09",
            "1700000000250000",
            "2023-02-30",
            "9999-01-01",
            "2023-11-14 22:13:20 CET",
            "2023-11-14 10:13:20 PM",
            "2023-11-14 22:13+010",
            "2023-11-14 22:13+2500",
            "2023-11-14 2é:13",
        ] {
            assert_eq!(parse_timestamp(text), None, "{text}");
        }
    }

    #[test]
    fn header_is_optional_and_gives_the_order() {
        let exported = "\u{feff}Holder,note,table,partition,start,expiration\r\n\"a,b\",, 7 ,3,@01,@02\r\n \r\n";
        let batch = parse(exported.as_bytes()).unwrap();
        assert_eq!(batch, parse(b"7,3,\"a,b\",@01,@02").unwrap());
        let lease = batch.leases().next().unwrap();
        assert_eq!(lease.group.to_string(), "table/7/3");
        assert_eq!(
            (lease.holder_name, lease.expiration.physical()),
            ("a,b", 1_700_000_002_000)
        );
    }

    #[test]
    fn usual_exports_are_read() {
        let expected = parse(b"7,3,a,@01,@02").unwrap();
        for text in [
            "table,partition,holder,start,expiration,2nd_replica,2026\n7,3,a,@01,@02,b,c",
            ",table,partition,holder,start,expiration\r0,7,3,a,@01,@02\r",
            "sep=;\r\ntable;partition;holder;start;expiration;a,b,c,d,e,f,g\r\n7;3;a;@01,0;@02,0;",
            "table,partition,holder,start,expiration,note\n7,3,a,@01,@02,\"two\nlines, or \"\"three\"\"\"\n",
            "\n7\t3\ta\t@01\t@02",
            "\"7\"|3|\"a\"|@01|@02",
        ] {
            assert_eq!(parse(text.as_bytes()).as_ref(), Ok(&expected), "{text}");
        }
        for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            for text in ["\u{feff}7,3,a,@01,@02", "7,3,a,@01,@02"] {
                let bytes: Vec<_> = text.encode_utf16().flat_map(to_bytes).collect();
                assert_eq!(parse(&to_utf8(&bytes)).as_ref(), Ok(&expected));
            }
        }
    }

    #[test]
    fn missing_expiration_is_the_common_one() {
        let expirations = |text: &str| -> Vec<u64> {
            let batch = parse(text.as_bytes()).unwrap();
            let common = batch.common_expiration();
            let rows = batch.rows().iter();
            rows.map(|row| row.expiration(common).physical() / 1_000 % 100)
                .collect()
        };
        let mixed = "1,0,a,@01,NULL\n1,1,a,@01,@09\n1,2,a,@01,@09\n1,3,a,@01,@07\n1,4,a,@02,\n1,5,a,@02,\\N";
        assert_eq!(expirations(mixed), [9, 9, 9, 7, 9, 9]);
        assert_eq!(expirations("1,0,a,@01,null\n1,1,a,@20,"), [25, 25]);
        assert_eq!(expirations("1,0,a,@01,@09\n1,1,a,@20,"), [9, 25]);
    }

    #[test]
    fn named_tables_do_not_collide_with_numbers() {
        let batch = parse(b"orders,0,a,@01,@02\n0,0,b,@01,@02\norders,1,a,@01,@02").unwrap();
        let groups: Vec<_> = batch
            .leases()
            .map(|lease| lease.group.to_string())
            .collect();
        assert_eq!(groups, ["table/0/0", "table/1/0", "table/0/1"]);
        assert_eq!(batch.dictionary().nodes().len(), 2);
    }

    #[test]
    fn partitions_are_numbered_in_each_table_that_has_a_named_one() {
        assert_eq!(
            groups("1,5,a\n1,scheduler,a\n1,0,a\n2,7,a\n3,scheduler,a\n3,-1,a\n3,9000000000,a"),
            ["1/0", "1/1", "1/2", "2/7", "3/0", "3/1", "3/2"].map(|id| format!("table/{id}"))
        );
    }

    #[test]
    fn missing_start_is_within_the_age() {
        const GIVEN: u64 = 1_700_000_050_000;
        for (text, latest) in [
            ("holder;partition;table\na;0;1\nb;1;1", ASSUMED_NOW_MS),
            ("1\t0\ta\n1\t1\tb", ASSUMED_NOW_MS),
            ("1,0,a,,\n1,1,b,NULL,NULL", ASSUMED_NOW_MS),
            ("1,0,a,@50\n1,1,b,", GIVEN),
            ("1,0,a,@50,@55\n1,1,b,,", GIVEN),
            (
                "table,partition,holder,expiration\n1,0,a,@55\n1,1,b,",
                GIVEN,
            ),
        ] {
            let batch = parse(text.as_bytes()).unwrap();
            assert_eq!(parse(text.as_bytes()).as_ref(), Ok(&batch));
            let starts: Vec<_> = batch.leases().map(|lease| lease.start.physical()).collect();
            assert_ne!(starts[0], starts[1], "{text}");
            for lease in batch.leases() {
                assert!(latest - lease.start.physical() <= 60_000, "{text}");
                assert_eq!(lease.expiration.physical(), latest + 5_000, "{text}");
            }
        }
        let batch = parse(b"1,0,a,@50,@55\n1,1,b,,").unwrap();
        assert_eq!(batch.leases().next().unwrap().start.physical(), GIVEN);
        assert!(parse(b"1,0,a,,1970-01-01T00:00:01").is_ok());
    }

    #[test]
    fn stray_quote_hides_no_lease() {
        let header = "table,partition,holder,start,expiration,note";
        let rows = [
            header,
            "1,0,a,@01,@02,",
            "1,1,a,@01,@02,x",
            "1,2,a,@01,@02,y",
        ];
        for line_end in ["\n", "\r\n", "\r"] {
            let text = rows.join(line_end);
            // A quote is special only at the start of a field, so the first stray quote goes there.
            let separators = text.match_indices([',', '\n', '\r']);
            for first in separators.map(|(index, _)| index + 1) {
                for second in first..=text.len() {
                    let mut text = text.clone();
                    text.insert(second, '"');
                    if first < second {
                        text.insert(first, '"');
                    }
                    if let Ok(batch) = parse(text.as_bytes()) {
                        assert_eq!(batch.len(), 3, "{text}");
                    }
                }
            }
        }
    }

    #[test]
    fn ten_digits_are_seconds_unless_all_look_like_dates() {
        for start in ["2026032009", "2603200946"] {
            let row = format!("1,0,a,{start},\n");
            let error = parse(row.as_bytes()).unwrap_err().to_string();
            assert!(error.starts_with("start: all values"), "{error}");
            assert!(parse(format!("{row}1,1,a,2026039999,").as_bytes()).is_ok());
        }
    }

    #[test]
    fn errors_name_line_and_column() {
        for (text, expected) in [
            (&b"table,partition,node"[..], "line 1, no column `holder`"),
            (b"table,partition,holder,start,expiration", "no leases"),
            (b"1 0 a 1 2", "line 1, expected 5 fields, found 1"),
            (
                b"1,0,a,@01,@02\r\n\r\n1,,a,@01,@02",
                "line 3, partition: it is empty",
            ),
            (b"1,x,a\n1,x,b", "line 2, partition: it has a lease"),
            (b"1,0,a\n1,1,a,@01", "line 2, expected 3 fields"),
            (b"topic,shard,leader\n1,0,a", "line 1, no column `table`"),
            (b"1,0,a,,2026032009", "expiration: all values"),
            (b",0,a,@01,@02", "line 1, table: "),
            (b"1,0,\xff,@01,@02", "line 1, holder: "),
            (b"\\N,0,a,@01,@02", "line 1, table: it is empty or NULL"),
            (b"1,0,NULL,@01,@02", "line 1, holder: it is empty or NULL"),
            (b"table,partition,holder,start,start", "line 1, two columns"),
            (b"1,0,a,@01,\r1,1,a\0,@01,", "line 2, a zero byte"),
            (
                b"1,0,a,@01,\n\xef\xbb\xbf1,1,a,@01,",
                "line 2, a byte order",
            ),
            (b"1,0,a,@01,\n1,1,\"a,@01,\n1,2,a,@01,", "line 2, a quote"),
            (b"1,0,a,@01,\n1;1;a;@01;", "line 2, expected 5 fields"),
            (b"1,0,a,@01,\n# comment", "line 2, expected 5 fields"),
            (b"1,0,a,now,2", "line 1, start: found `now`"),
            (b"1,0,a,@02,@01", "line 1, expiration: it is before"),
            (
                b"\n1,0,a,@01,@02\n1,0,b,@01,@02",
                "line 3, partition: it has a lease on line 2",
            ),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
