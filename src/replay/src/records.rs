//! Splits a CSV into records and fields. The input arrives in pieces that can end anywhere, so
//! [`RecordReader`] keeps an unfinished record until the next piece.

use std::ops::Range;

use csv_core::{ReadFieldResult, ReaderBuilder};
use leasehold_exchange::partition_writer::MAX_KEY_BYTES;
use leasehold_text::encoding::{self, NotText};

use crate::error::InputError;

/// Bounds the memory for a file without line breaks, or with a quote that is not closed.
pub(crate) const MAX_ROW_BYTES: usize = 2 * MAX_KEY_BYTES;

/// Bounds the memory for a row of empty fields.
const MAX_FIELDS: usize = 1_000;

/// The fields of one record. Spaces around a field are not part of it, unless they are in quotes.
pub(crate) struct Record<'a> {
    text: &'a str,
    fields: &'a [Range<usize>],
}

impl<'a> Record<'a> {
    pub(crate) fn len(&self) -> usize {
        self.fields.len()
    }

    /// The field at an index, or an empty text if there is none.
    pub(crate) fn field(&self, index: usize) -> &'a str {
        let range = self.fields.get(index).cloned().unwrap_or_default();
        self.text.get(range).unwrap_or_default()
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = &'a str> {
        (0..self.len()).map(|index| self.field(index))
    }
}

pub(crate) struct RecordReader {
    csv: csv_core::Reader,
    /// The fields of the current record, without quotes and separators.
    text: Vec<u8>,
    text_len: usize,
    /// Where each complete field is in `text`.
    fields: Vec<Range<usize>>,
    /// The field that has begun, but is not complete.
    open_field: Option<OpenField>,
    /// The line on which the current record begins. `None` between records.
    line: Option<u64>,
    /// Whether the previous byte was a CR that has ended a line.
    is_after_return: bool,
}

#[derive(Clone, Copy)]
struct OpenField {
    start: usize,
    is_quoted: bool,
}

impl RecordReader {
    pub(crate) fn new(delimiter: u8) -> Self {
        Self {
            csv: ReaderBuilder::new().delimiter(delimiter).build(),
            text: vec![0; MAX_ROW_BYTES],
            text_len: 0,
            fields: Vec::new(),
            open_field: None,
            line: None,
            is_after_return: false,
        }
    }

    /// Calls `on_record` for each record that ends in `input`. An empty input is the end of the
    /// file.
    pub(crate) fn read(
        &mut self,
        mut input: &[u8],
        mut on_record: impl FnMut(&Record<'_>) -> Result<(), String>,
    ) -> Result<(), InputError> {
        let is_end = input.is_empty();
        loop {
            if self.line.is_none() {
                input = self.skip_line_breaks(input);
            }
            // The CSV reader only recognises a quote as the first byte of a field.
            while let (None, [b' ', rest @ ..]) = (self.open_field, input) {
                input = rest;
            }
            if input.is_empty() && !is_end {
                return Ok(());
            }
            if self.line.is_none() && matches!(input, [b'\n' | b'\r', ..]) {
                continue;
            }
            let line = *self.line.get_or_insert(self.csv.line());
            let invalid = |reason| InputError::InvalidRow { line, reason };
            let field = *self.open_field.get_or_insert(OpenField {
                start: self.text_len,
                is_quoted: input.starts_with(b"\""),
            });
            let (result, read, written) =
                self.csv.read_field(input, &mut self.text[self.text_len..]);
            let (consumed, rest) = input.split_at(read);
            input = rest;
            self.text_len += written;
            match result {
                ReadFieldResult::InputEmpty | ReadFieldResult::End => return Ok(()),
                ReadFieldResult::OutputFull => {
                    return Err(invalid(format!(
                        "the row has more than {MAX_ROW_BYTES} bytes: is a closing quote missing?"
                    )));
                }
                ReadFieldResult::Field { record_end } => {
                    self.finish_field(field).map_err(invalid)?;
                    if record_end {
                        on_record(&self.record().map_err(invalid)?).map_err(invalid)?;
                        self.text_len = 0;
                        self.fields.clear();
                        self.line = None;
                        self.is_after_return = consumed.ends_with(b"\r");
                    }
                }
            }
        }
    }

    /// Skips and counts the line breaks between records. The CSV reader would skip them too, but
    /// then an error could not name the line on which its record really begins.
    fn skip_line_breaks<'a>(&mut self, mut input: &'a [u8]) -> &'a [u8] {
        while let [byte, rest @ ..] = input {
            // A CR is counted at the next byte, because it may be the start of CRLF.
            if *byte == b'\n' || self.is_after_return {
                self.csv.set_line(self.csv.line() + 1);
            }
            self.is_after_return = *byte == b'\r';
            if !matches!(byte, b'\n' | b'\r') {
                break;
            }
            input = rest;
        }
        input
    }

    #[inline]
    fn finish_field(&mut self, OpenField { start, is_quoted }: OpenField) -> Result<(), String> {
        if self.fields.len() == MAX_FIELDS {
            return Err(format!("the row has more than {MAX_FIELDS} fields"));
        }
        while !is_quoted && self.text[start..self.text_len].ends_with(b" ") {
            self.text_len -= 1;
        }
        self.fields.push(start..self.text_len);
        self.open_field = None;
        Ok(())
    }

    #[inline]
    fn record(&self) -> Result<Record<'_>, String> {
        let describe = |cause| format!("{cause}, and write binary keys in hexadecimal");
        let text = encoding::validate(&self.text[..self.text_len]).map_err(describe)?;
        // Two invalid fields can be valid UTF-8 without the separator between them.
        let fields = &self.fields;
        if !fields.iter().all(|field| text.is_char_boundary(field.end)) {
            return Err(describe(NotText::NotUtf8));
        }
        Ok(Record { text, fields })
    }
}
