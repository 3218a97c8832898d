//! Reads the leases of other systems from a CSV.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::iter;

use csv::{ByteRecord, ReaderBuilder, Trim};
use leasehold_format::bom::strip_bom;
use leasehold_format::model::batch::{LeaseBatch, most_frequent};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, GroupKind, Incarnation, NodeId, shorten};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::random::SplitMix64;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_text::characters;
use leasehold_text::time::{parse_date, plausible_time};
use thiserror::Error;

const COLUMNS: [&str; 5] = ["table", "partition", "holder", "start", "expiration"];

/// The characters that can separate fields. The last one wins if several fit equally well.
const DELIMITERS: [u8; 4] = [b'|', b'\t', b';', b','];

/// How databases export a missing value.
const NULLS: [&[u8]; 3] = [b"", b"NULL", b"\\N"];

const UNCLOSED_QUOTE: &str = "a quote is not closed on this line: close it or remove it";

/// Why a CSV is not a batch of leases. The message names the line and the column.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{0}")]
pub struct CsvError(String);

/// Reads accepted, prolongable leases from the columns `table,partition,holder,start,expiration`.
///
/// A header can have these columns in any order, and others. Each holder gets an id. Unless all
/// tables are numbers, they are numbered in the order of their first lines. A lease without an
/// expiration gets the common one. Commas, semicolons, tabs or `|` can separate the fields.
pub fn parse(bytes: &[u8]) -> Result<LeaseBatch, CsvError> {
    let bytes = strip_bom(bytes);
    let delimiter = detect_delimiter(bytes);
    let mut parser = Parser::default();
    let mut header = None;
    for record in records(bytes, delimiter) {
        let Record {
            fields: record,
            offset,
            text,
        } = record.map_err(|error| CsvError(error.to_string()))?;
        let at = |why| CsvError(format!("line {}, {why}", line_at(bytes, offset)));
        let (positions, len) = header.unwrap_or(([0, 1, 2, 3, 4], COLUMNS.len()));
        check_text(text, delimiter, len).map_err(at)?;
        if header.is_none() && parser.offsets.is_empty() {
            header = parse_header(&record)
                .map_err(at)?
                .map(|positions| (positions, record.len()));
            if header.is_some() {
                continue;
            }
        }
        if record.len() != len {
            return Err(at(layout_error(format_args!(
                "expected {len} fields, found {}",
                record.len()
            ))));
        }
        let group = parser
            .add(positions.map(|position| record.get(position).unwrap_or_default()))
            .map_err(at)?;
        if let Some(first) = parser.offsets.insert(group, offset) {
            let first = line_at(bytes, first);
            return Err(at(format!(
                "partition: it has a lease on line {first} already: remove one"
            )));
        }
    }
    parser.finish().map_err(CsvError)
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

/// Finds the damage that the reader of CSV accepts. `text` is one record, which should have this
/// number of fields.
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
    // A field in quotes can have several lines. After a stray quote, those lines are further
    // records.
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
            first.len() == COLUMNS.len(),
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
fn parse_header(record: &ByteRecord) -> Result<Option<[usize; 5]>, String> {
    let has_number = record
        .iter()
        .any(|field| field.first().is_some_and(u8::is_ascii_digit));
    // In a lease, only the table and the holder could have the name of a column.
    if has_number && count_column_names(record) <= 2 {
        return Ok(None);
    }
    let mut positions = [0; 5];
    for (name, position) in COLUMNS.iter().zip(&mut positions) {
        let is_name = |field: &[u8]| field.eq_ignore_ascii_case(name.as_bytes());
        let found = record.iter().position(is_name);
        *position = found.ok_or_else(|| layout_error(format_args!("no column `{name}`")))?;
        if record.iter().skip(*position + 1).any(is_name) {
            return Err(format!("two columns are named `{name}`: rename one"));
        }
    }
    Ok(Some(positions))
}

fn layout_error(what: impl Display) -> String {
    format!("{what}: write a CSV of {}", COLUMNS.join(","))
}

/// The line of a record. Its offset is before the empty lines that precede it.
fn line_at(bytes: &[u8], offset: usize) -> usize {
    let rest = bytes.get(offset..).unwrap_or_default().trim_ascii_start();
    characters::line_at(bytes, bytes.len() - rest.len())
}

#[derive(Default)]
struct Parser {
    /// Numbers from 0, in order of first appearance.
    tables: BTreeMap<String, i32>,
    holders: BTreeMap<String, Incarnation>,
    /// The offset of each group's record.
    offsets: BTreeMap<GroupId, usize>,
    leases: Vec<Lease>,
    /// Leases without an expiration, such as epoch leases. Their expiration is set at the end.
    without_expiration: Vec<Lease>,
    /// Whether any start can't be a date without separators.
    has_unambiguous_start: bool,
}

impl Parser {
    /// Adds the lease with these values of the [`COLUMNS`].
    fn add(
        &mut self,
        [table, partition, holder, start, expiration]: [&[u8]; 5],
    ) -> Result<GroupId, String> {
        const NAME: &str = "a name or a number, in UTF-8";
        const TIME: &str = "a time like\n\
            2026-03-20T09:30:00Z, or all digits of a Unix time in seconds or milliseconds,\n\
            in the years 2000 to 2099";
        for (column, value) in [("table", table), ("holder", holder)] {
            if is_null(value) {
                return Err(format!(
                    "{column}: it is empty or NULL: fill it in, or remove the line"
                ));
            }
            if value.iter().any(is_line_break) {
                return Err(format!("{column}: {UNCLOSED_QUOTE}"));
            }
        }
        let name = |text: &str| Some(text.to_owned());
        let next = self.tables.len() as i32;
        let table = field("table", table, NAME, name)?;
        let table = *self.tables.entry(table).or_insert(next);
        let group = field(
            "partition",
            partition,
            "a number from 0 to 2^31 - 2",
            |text| GroupId::new(GroupKind::Table, table, text.parse().ok()?).ok(),
        )?;
        let mut random = SplitMix64::new(self.holders.len() as u64);
        let holder = self.holders.entry(field("holder", holder, NAME, name)?);
        let holder = holder.or_insert_with_key(|name| Incarnation {
            name: name.as_str().into(),
            id: NodeId::from_halves(random.next(), random.next()),
        });
        self.has_unambiguous_start = self.has_unambiguous_start || !may_be_date(start);
        let start = field("start", start, TIME, parse_timestamp)?;
        if is_null(expiration) {
            let lease = Lease::new(group, holder, start, start);
            self.without_expiration.push(lease);
            return Ok(group);
        }
        let expiration = field("expiration", expiration, TIME, parse_timestamp)?;
        if expiration < start {
            return Err(
                "expiration: it is before the start: check the order of the columns".to_owned(),
            );
        }
        self.leases
            .push(Lease::new(group, holder, start, expiration));
        Ok(group)
    }

    /// Gives the leases without an expiration the most frequent one of the others. If there is
    /// none, or if it is before one of their starts, they expire a default lease interval after
    /// their latest start.
    fn add_leases_without_expiration(&mut self) {
        let starts = self.without_expiration.iter().map(|lease| lease.start);
        let Some(latest_start) = starts.max() else {
            return;
        };
        let common = match most_frequent(self.leases.iter().map(|lease| lease.expiration)) {
            Some((common, _)) if common >= latest_start => common,
            _ => latest_start.plus(Timings::default().lease_interval),
        };
        for mut lease in self.without_expiration.drain(..) {
            lease.expiration = common;
            self.leases.push(lease);
        }
    }

    fn finish(mut self) -> Result<LeaseBatch, String> {
        self.add_leases_without_expiration();
        if self.leases.is_empty() {
            return Err(layout_error("no leases"));
        }
        if !self.has_unambiguous_start {
            let why = "start: all values look like dates without separators:\n\
                       write them like 2026-03-20T09:30:00Z";
            return Err(why.to_owned());
        }
        // `07` is a name, because `7` can be another table.
        let id = |name: &str| name.parse().ok().filter(|id: &i32| id.to_string() == name);
        let ids = self
            .tables
            .iter()
            .map(|(name, number)| Some((*number, id(name)?)));
        let ids = ids.collect::<Option<BTreeMap<_, _>>>().unwrap_or_default();
        for Lease { group, .. } in &mut self.leases {
            if let Some(id) = ids.get(&group.object()) {
                *group = GroupId::first_of(GroupKind::Table, *id).with_partition(group.partition());
            }
        }
        LeaseBatch::from_leases(&self.leases).map_err(|error| error.to_string())
    }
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
    // A number with an exponent, as spreadsheets write it, has lost its last digits.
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

/// Whether a field can be YYYYMMDDhh or YYMMDDhhmm. As Unix seconds, such numbers are plausible
/// times after 2033.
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
        super::parse(&parts.join(&b"17000000"[..]))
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
            // A quote opens a field only at its start.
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
                b"1,0,a,@01,@02\r\n\r\n1,-1,a,@01,@02",
                "line 3, partition: found `-1`",
            ),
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
