//! Parses the input of `leasehold replay`: a CSV in which each row is one client request, with the
//! columns `table,key,cost`. The input arrives in pieces that can end anywhere, so [`RowParser`]
//! keeps an unfinished row until the next piece.

use csv_core::ReadRecordResult;
use leasehold_exchange::partition_writer::{MAX_KEY_BYTES, RowError};
use leasehold_format::model::ids::ObjectId;

use crate::error::InputError;

const HEADER: [&str; 3] = ["table", "key", "cost"];

/// Bounds the memory for a file without line breaks, or with a quote that is not closed.
const MAX_ROW_BYTES: usize = 2 * MAX_KEY_BYTES;

/// An error shows at most this many characters of an invalid field.
const MAX_SHOWN_CHARS: usize = 40;

pub(crate) struct RowParser {
    csv: csv_core::Reader,
    /// The fields of the current row, without quotes and separators.
    text: Vec<u8>,
    text_len: usize,
    /// Where each field ends in `text`.
    ends: [usize; HEADER.len() + 1],
    fields: usize,
    /// The line on which the current row begins. `None` between rows.
    line: Option<u64>,
    is_first_row: bool,
}

impl RowParser {
    pub(crate) fn new() -> Self {
        Self {
            csv: csv_core::Reader::new(),
            text: vec![0; MAX_ROW_BYTES],
            text_len: 0,
            ends: Default::default(),
            fields: 0,
            line: None,
            is_first_row: true,
        }
    }

    /// Calls `push` for each row that ends in `input`. An empty input is the end of the file.
    pub(crate) fn parse(
        &mut self,
        mut input: &[u8],
        mut push: impl FnMut(ObjectId, &str, u64) -> Result<(), RowError>,
    ) -> Result<(), InputError> {
        let is_end = input.is_empty();
        loop {
            // The CSV reader would skip empty lines too, but then an error could not name the line
            // on which its row really begins.
            while let (None, [byte @ (b'\n' | b'\r'), rest @ ..]) = (self.line, input) {
                self.csv
                    .set_line(self.csv.line() + u64::from(*byte == b'\n'));
                input = rest;
            }
            if input.is_empty() && !is_end {
                return Ok(());
            }
            let line = *self.line.get_or_insert(self.csv.line());
            let text = &mut self.text[self.text_len..];
            let ends = &mut self.ends[self.fields..];
            let (result, read, written, fields) = self.csv.read_record(input, text, ends);
            input = &input[read..];
            self.text_len += written;
            self.fields += fields;
            let result = match result {
                ReadRecordResult::InputEmpty | ReadRecordResult::End => return Ok(()),
                ReadRecordResult::Record | ReadRecordResult::OutputEndsFull => {
                    self.finish_row(&mut push)
                }
                ReadRecordResult::OutputFull => Err(format!(
                    "the row has more than {MAX_ROW_BYTES} bytes: is a closing quote missing?"
                )),
            };
            result.map_err(|reason| InputError::InvalidRow { line, reason })?;
            self.text_len = 0;
            self.fields = 0;
            self.line = None;
            self.is_first_row = false;
        }
    }

    #[inline]
    fn finish_row(
        &self,
        push: impl FnOnce(ObjectId, &str, u64) -> Result<(), RowError>,
    ) -> Result<(), String> {
        let [table_end, key_end, end] = self.ends[..self.fields] else {
            let found = match self.fields {
                fields @ ..3 => format!("{fields}: is a comma or a closing quote missing?"),
                _ => "more: put a key with commas in double quotes".to_owned(),
            };
            return Err(format!(
                "expected the 3 fields table,key,cost, found {found}"
            ));
        };
        let split = || {
            let (rest, cost) = str::from_utf8(&self.text[..end])
                .ok()?
                .split_at_checked(key_end)?;
            let (table, key) = rest.split_at_checked(table_end)?;
            Some([table.trim_ascii(), key, cost.trim_ascii()])
        };
        let fields @ [table, key, cost] =
            split().ok_or("the row is not UTF-8: write binary keys in hexadecimal")?;
        if self.is_first_row && fields.map(|field| field.trim().to_lowercase()) == HEADER {
            return Ok(());
        }
        if spans_rows(key) {
            return Err("the key contains further rows: is a closing quote missing?".to_owned());
        }
        let table = parse_table(table).ok_or_else(|| {
            format!(
                "table `{table:.MAX_SHOWN_CHARS$}`: expected an id such as 7, table/7 or zone/1"
            )
        })?;
        let cost = cost.parse().map_err(|_| {
            format!("cost `{cost:.MAX_SHOWN_CHARS$}`: expected a whole number from 0 to 2^64 - 1")
        })?;
        push(table, key, cost).map_err(|error| error.to_string())
    }
}

fn parse_table(text: &str) -> Option<ObjectId> {
    text.parse()
        .map(ObjectId::table)
        .or_else(|_| text.parse())
        .ok()
}

/// Whether a key contains a line that looks like another row of the CSV. That happens if two stray
/// quotes enclose several rows, which would then be lost silently.
fn spans_rows(key: &str) -> bool {
    let mut further_lines = key.split(['\n', '\r']).skip(1);
    further_lines.any(|line| {
        line.split_once(',')
            .is_some_and(|(table, _)| parse_table(table.trim_ascii()).is_some())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the parsed rows as texts, followed by the error if there is one. Also asserts that
    /// the result is the same however the input is cut into pieces.
    fn parse(text: &[u8]) -> Vec<String> {
        let [whole, others @ ..] = [usize::MAX, 4, 5, 7].map(|size| {
            let mut parser = RowParser::new();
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
        let text = "\u{feff}Table, key,cost\r\n7,é,1\r\n\r\nzone/1,\"a,\"\"\nb\", 0\ntable/2,,3";
        assert_eq!(
            parse(text.as_bytes()),
            ["table/7 é 1", "zone/1 a,\"\nb 0", "table/2  3"]
        );
        assert_eq!(parse(b"1,a,1\r\n\n"), ["table/1 a 1"]);
        assert!(parse(b"").is_empty());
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
                b"1,a,1,,,,,\n",
                "expected the 3 fields table,key,cost, found more",
            ),
            (b"table,key,cost\n", "table `table`: expected an id"),
            (b"1,\"a\nb\",-1\n", "cost `-1`: expected a whole number"),
            (b"1,\"a,1\n1,\"b,1\n", "the key contains further rows"),
            (b"1,\xff,1\n", "the row is not UTF-8"),
            (b"1,\xc3,\xa9\n", "the row is not UTF-8"),
            (unclosed.as_bytes(), "the row has more than 131072 bytes"),
        ] {
            let rows = parse(&[b"1,\"a\nb\",1\r\n\r\n\n", row].concat());
            assert!(
                rows[1].starts_with(&format!("line 5: {expected}")),
                "{rows:?}"
            );
        }
    }
}
