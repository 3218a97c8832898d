//! Parses the input of `leasehold replay`: a CSV in which each row is one client request, with the
//! columns `table,key,cost`. A header can give them another order, and add further columns.

use leasehold_exchange::partition_writer::RowError;
use leasehold_format::model::ids::{ObjectId, shorten};
use leasehold_input::layout::{Fields, MAX_TITLE_LINES, is_same_name};
use leasehold_input::whole_number;

use crate::error::InputError;
use crate::records::{MAX_ROW_BYTES, Record, RecordReader};

const HEADER: [&str; 3] = ["table", "key", "cost"];

/// Parses a file that arrives in pieces, which can end anywhere.
#[derive(Default)]
pub(crate) struct RowParser {
    /// The start of the file, until it shows where the table begins.
    start: Vec<u8>,
    /// The reader and its delimiter. `None` until that is known.
    records: Option<(RecordReader, u8)>,
    /// `None` before the header or the first request.
    columns: Option<Columns>,
}

/// The indexes of the fields of a request.
#[derive(Clone, Copy)]
struct Columns {
    table: usize,
    key: usize,
    cost: usize,
    /// The number of all columns. Further fields of a row must be empty.
    count: usize,
}

impl RowParser {
    /// Calls `push` for each row that ends in `input`. An empty input is the end of the file.
    pub(crate) fn parse(
        &mut self,
        input: &[u8],
        mut push: impl FnMut(ObjectId, &str, u64) -> Result<(), RowError>,
    ) -> Result<(), InputError> {
        if self.records.is_some() {
            return self.parse_records(input, &mut push);
        }
        self.start.extend_from_slice(input);
        let is_complete = input.is_empty() || self.start.len() > MAX_ROW_BYTES;
        let Some((title_len, delimiter)) = find_table(&self.start, is_complete) else {
            return Ok(());
        };
        let mut start = std::mem::take(&mut self.start);
        // Blank out the title, so that its lines are still counted.
        for byte in start.iter_mut().take(title_len) {
            if !is_line_break(byte) {
                *byte = b' ';
            }
        }
        self.records = Some((RecordReader::new(delimiter), delimiter));
        self.parse_records(&start, &mut push)?;
        if input.is_empty() {
            self.parse_records(input, &mut push)?;
        }
        Ok(())
    }

    fn parse_records(
        &mut self,
        input: &[u8],
        push: &mut impl FnMut(ObjectId, &str, u64) -> Result<(), RowError>,
    ) -> Result<(), InputError> {
        let Some((records, delimiter)) = &mut self.records else {
            return Ok(());
        };
        records.read(input, |record| {
            let columns = self.columns.unwrap_or(Columns::WITHOUT_HEADER);
            let reason = match columns.parse(record, *delimiter) {
                Ok((table, key, cost)) => {
                    self.columns = Some(columns);
                    return push(table, key, cost).map_err(|error| error.to_string());
                }
                Err(reason) => reason,
            };
            // A header is accepted on any line, because several files may have been joined.
            if let Some(columns) = Columns::of_header(record)? {
                self.columns = Some(columns);
                return Ok(());
            }
            let is_blank = record.fields().all(|field| field.trim_ascii().is_empty());
            match self.columns {
                _ if is_blank => Ok(()),
                // A file that is copied from Markdown has code fences.
                _ if record.len() == 1 && record.field(0).starts_with("```") => Ok(()),
                Some(_) => Err(reason),
                // This line tells Excel the delimiter.
                None if record.field(0) == "sep=" => Ok(()),
                None if parse_table(record.field(0)).is_some() => Err(reason),
                None => Err(format!(
                    "{reason}. The file must begin with a request, or have a header with the \
                     columns table, key and cost"
                )),
            }
        })
    }
}

/// The number of bytes above the header, and the delimiter. The number is 0 if there is no header
/// before the first request. `None` if the start of the file is too short to tell, unless it
/// `is_complete`.
fn find_table(start: &[u8], is_complete: bool) -> Option<(usize, u8)> {
    let mut fields = Fields::default();
    let mut length = 0;
    // An error about the first row of a file without a table should still have the right fields.
    let mut first_delimiter = None;
    for (line, number) in start.split_inclusive(is_line_break).zip(1..) {
        if !is_complete && !line.last().is_some_and(is_line_break) {
            return None;
        }
        // No table id or column name has a quote, and that of a key may be closed on a later line.
        let text = String::from_utf8_lossy(line).replace(['"', '\r', '\n'], "");
        for (layout, names) in fields.readings(&text) {
            let &[delimiter] = layout.delimiters() else {
                continue;
            };
            let has_column = |column: &&str| names.iter().any(|name| is_same_name(name, column));
            if HEADER.iter().all(has_column) {
                return Some((length, delimiter));
            }
            if names.first().and_then(|table| parse_table(table)).is_some() {
                return Some((0, delimiter));
            }
            first_delimiter.get_or_insert(delimiter);
        }
        length += line.len();
        if number == MAX_TITLE_LINES {
            return Some((0, first_delimiter.unwrap_or(b',')));
        }
    }
    is_complete.then(|| (0, first_delimiter.unwrap_or(b',')))
}

const fn is_line_break(byte: &u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

impl Columns {
    const WITHOUT_HEADER: Self = Self {
        table: 0,
        key: 1,
        cost: 2,
        count: HEADER.len(),
    };

    /// The columns that a header names. `None` if the record is not a header.
    fn of_header(record: &Record<'_>) -> Result<Option<Self>, String> {
        let indexes_of = |name: &str| -> Vec<usize> {
            let is_named = |index: &usize| is_same_name(record.field(*index).trim(), name);
            (0..record.len()).filter(is_named).collect()
        };
        match HEADER.map(indexes_of).each_ref().map(Vec::as_slice) {
            [&[table], &[key], &[cost]] => Ok(Some(Self {
                table,
                key,
                cost,
                count: (0..record.len())
                    .rfind(|index| !record.field(*index).is_empty())
                    .map_or(0, |last| last + 1),
            })),
            [[_, ..], [_, ..], [_, ..]] => {
                Err("the header has table, key or cost twice: rename one column".to_owned())
            }
            _ => Ok(None),
        }
    }

    #[inline]
    fn parse<'a>(
        self,
        record: &Record<'a>,
        delimiter: u8,
    ) -> Result<(ObjectId, &'a str, u64), String> {
        if record.len() != self.count {
            self.check_field_count(record)?;
        }
        let key = record.field(self.key);
        if self.spans_rows(key, delimiter) {
            return Err("the key contains further rows: is a closing quote missing?".to_owned());
        }
        let table = record.field(self.table).trim_ascii();
        let table = parse_table(table).ok_or_else(|| {
            if table.starts_with('\u{feff}') {
                return "a byte order mark within the file: remove it".to_owned();
            }
            let table = shorten(table);
            format!("table `{table}`: expected an id such as 7, table/7 or zone/1")
        })?;
        let cost = record.field(self.cost).trim_ascii();
        let cost = whole_number::parse(cost).ok_or_else(|| {
            let cost = shorten(cost);
            format!("cost `{cost}`: expected a whole number from 0 to 2^64 - 1, without separators")
        })?;
        Ok((table, key, cost))
    }

    fn check_field_count(self, record: &Record<'_>) -> Result<(), String> {
        let found = if record.len() < self.count {
            let count = record.len();
            format!("{count}: is a separator or a closing quote missing?")
        } else if record.fields().skip(self.count).all(str::is_empty) {
            return Ok(());
        } else {
            "more: put a key with a separator in double quotes".to_owned()
        };
        let names = if self.count == HEADER.len() {
            "table,key,cost"
        } else {
            "of the header"
        };
        Err(format!(
            "expected the {} fields {names}, found {found}",
            self.count
        ))
    }

    /// Whether a key contains a line that looks like another row of the CSV. That happens if two
    /// stray quotes enclose several rows, which would then be lost silently.
    fn spans_rows(self, key: &str, delimiter: u8) -> bool {
        let delimiter = char::from(delimiter);
        let mut lines = key.split(['\n', '\r']);
        // The first line has only the rest of the row in which the key begins.
        let first = lines.next().unwrap_or_default();
        let has_table = |line: &str, index| {
            let table = line.split(delimiter).nth(index);
            line.contains(delimiter) && table.and_then(parse_table).is_some()
        };
        lines.any(|line| match self.table.checked_sub(self.key) {
            Some(index) => has_table(first, index),
            None => has_table(line, self.table),
        })
    }
}

fn parse_table(text: &str) -> Option<ObjectId> {
    let text = text.trim_ascii();
    let id = text.parse().map(ObjectId::table).or_else(|_| text.parse());
    id.ok().or_else(|| {
        let number = whole_number::parse(text)?;
        Some(ObjectId::table(number.try_into().ok()?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the parsed rows as texts, followed by the error if there is one. Also asserts that
    /// the result is the same however the input is cut into pieces.
    fn parse(text: &[u8]) -> Vec<String> {
        let [whole, others @ ..] = [usize::MAX, 1, 4, 5, 7].map(|size| {
            let mut parser = RowParser::default();
            let mut rows = Vec::new();
            let result = text.chunks(size).chain([&[][..]]).try_for_each(|piece| {
                parser.parse(piece, |table, key, cost| {
                    rows.push(format!("{table} {key} {cost}"));
                    Ok(())
                })
            });
            rows.extend(result.err().map(|error| error.to_string()));
            rows
        });
        for other in others.iter() {
            assert_eq!(*other, whole);
        }
        whole
    }

    #[test]
    fn header_quotes_and_line_ends_are_read() {
        let text = "Table, key,cost\r\n7,é,1\r\n\r\nzone/1,\"a,\"\"\nb\", 0\ntable/2,,3";
        assert_eq!(
            parse(text.as_bytes()),
            ["table/7 é 1", "zone/1 a,\"\nb 0", "table/2  3"]
        );
        assert_eq!(parse(b"1,a,1\r\n\n"), ["table/1 a 1"]);
        assert_eq!(parse(b"1;a,b,c,d;3"), ["table/1 a,b,c,d 3"]);
        assert!(parse(b"").is_empty());
    }

    #[test]
    fn forms_of_the_same_table_give_the_same_rows() {
        for text in [
            "1,a b,3\r2,\" c,;\",1200\r",
            "1, a b , 3\n  \n2, \" c,;\", 1200",
            "sep=;\ntable;key;cost;\n1;a b;3;\n2;\" c,;\";1200;\n;;;\n",
            "\n1.0\ta b\t3.0\n2\t\" c,;\"\t1.2E+03\n",
            "Requests, by table\n;;\n\"Table\";key;cost\n1;a b;3\n2;\" c,;\";1200\n",
            "1;a b;3\n2;\" c,;\";1200",
            "```csv\n1,a b,3\n2,\" c,;\",1200\n```\n",
            "Cost|note|key|table\n3||a b|1\n1200|x|\" c,;\"|2\n",
            "table,key,cost\n1,a b,3\nkey,table,cost\n\" c,;\",2,1200\n",
        ] {
            let expected = ["table/1 a b 3", "table/2  c,; 1200"];
            assert_eq!(parse(text.as_bytes()), expected, "{text:?}");
        }
    }

    #[test]
    fn errors_fit_the_form_of_the_file() {
        for (text, expected) in [
            ("Requests\n1,a,1\n", "or have a header"),
            (
                "\"Requests\r\n\r\ntable,key,cost\r\n1,a,x",
                "line 4: cost `x`",
            ),
            ("1,a,x\ntable,key,cost\n", "line 1: cost `x`"),
            ("1,a,1\r\r \r1,a,x\r", "line 4: cost `x`"),
            (
                "key;table;cost\n\"a;1;1\n\"b;1;1\n",
                "contains further rows",
            ),
            ("table,key,cost,note\n1,a,1\n", "4 fields of the header"),
        ] {
            let rows = parse(text.as_bytes());
            assert!(rows.last().unwrap().contains(expected), "{rows:?}");
        }
    }

    #[test]
    fn error_names_the_line_on_which_its_row_begins() {
        let unclosed = format!("1,\"a,1\n{}", "1,a,1\n".repeat(30_000));
        for (row, expected) in [
            (&b"1,a"[..], "expected the 3 fields table,key,cost, found 2"),
            (
                b"1,a,b,1\n",
                "expected the 3 fields table,key,cost, found more",
            ),
            (
                b"1,a,1,,,,,b\n",
                "expected the 3 fields table,key,cost, found more",
            ),
            (b"Total,,3\n", "table `Total`: expected an id"),
            (
                b"table,key,key,cost\n",
                "the header has table, key or cost twice",
            ),
            (b"1,a,1.000\n", "cost `1.000`: expected a whole number"),
            (b"1,a\0,1\n", "a zero byte"),
            (&[b','; 2_000], "the row has more than 1000 fields"),
            (b"1,\"a\nb\",-1\n", "cost `-1`: expected a whole number"),
            (b"1,\"a,1\n1,\"b,1\n", "the key contains further rows"),
            (b"1,\xff,1\n", "the text is not UTF-8"),
            (b"1,\xc3,\xa9\n", "the text is not UTF-8"),
            (unclosed.as_bytes(), "the row has more than 131072 bytes"),
        ] {
            let rows = parse(&[b"1,\"a\nb\",1\r\n\r\n\n", row].concat());
            let expected = format!("line 5: {expected}");
            assert!(rows[1].starts_with(&expected), "{rows:?}");
        }
    }
}
