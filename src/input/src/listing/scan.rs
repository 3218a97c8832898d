//! Goes through the lines of a listing. Each line is a lease, is left out for a reason that does
//! not depend on its place in the file, or is an error.

use std::fmt::Write;
use std::io::BufRead;

use leasehold_format::model::ids::shorten;

use crate::layout::{CutError, DELIMITERS, Fields};
use crate::listing::columns::{Column, ColumnNames};
use crate::listing::error::ListingError;
use crate::listing::header::{Header, HeaderParser};
use crate::listing::lines::{Line, Lines, UNCLOSED_QUOTE, could_be_row};
use crate::listing::row::{Values, is_null, is_number};
use crate::listing::row_counts::{MissingRows, RowCounts};
use crate::listing::rows::{Rows, check_limit};
use crate::listing::summary::LeftOut;
use crate::listing::totals::{self, PossibleTotal};

/// What the lines of a listing have given.
pub(super) struct Scanned {
    pub first_header: Header,
    pub rows: Rows,
    pub left_out: LeftOut,
    pub missing_rows: Option<MissingRows>,
}

pub(super) fn scan(
    input: &mut dyn BufRead,
    columns: &ColumnNames,
) -> Result<Scanned, ListingError> {
    let mut lines = Lines::new(input);
    let mut parser = HeaderParser::new(columns);
    let (first_header, titles) = parser.read_first(&mut lines)?;
    let mut scanner = Scanner {
        parser,
        fields: Fields::default(),
        header: first_header.clone(),
        headers: 1,
        table: String::new(),
        rows: Rows::new(first_header.has_cluster_wide_ids()),
        possible_totals: Vec::new(),
        counts: RowCounts::default(),
        left_out: LeftOut::default(),
    };
    let mut line = Line::default();
    while lines.next(&mut line, scanner.header.layout.quoting_delimiters())? {
        scanner.add_line(&line)?;
    }
    let totals = totals::resolve(&scanner.possible_totals, &mut scanner.rows)?;
    scanner.check_titles(&titles, &first_header)?;
    scanner.left_out.other_lines += titles.len() as u64 + totals;
    Ok(Scanned {
        first_header,
        rows: scanner.rows,
        left_out: scanner.left_out,
        missing_rows: scanner.counts.finish(),
    })
}

struct Scanner<'a> {
    parser: HeaderParser<'a>,
    /// The fields of the current line.
    fields: Fields,
    header: Header,
    /// The number of headers so far.
    headers: u32,
    /// The table of the current row, with its database and schema.
    table: String,
    rows: Rows,
    possible_totals: Vec<PossibleTotal>,
    counts: RowCounts,
    left_out: LeftOut,
}

/// How a line fits the header above it.
enum Fit {
    Row,
    /// The line has no fields, as a sentence has none.
    Text,
    /// The line is a damaged row for this reason, unless it turns out to be something else.
    Misfit(String),
}

impl Scanner<'_> {
    fn add_line(&mut self, line: &Line) -> Result<(), ListingError> {
        if line.is_empty() {
            return Ok(());
        }
        if line.is_rule() || self.counts.add_footer(line) {
            self.left_out.other_lines += 1;
            return Ok(());
        }
        let mut fit = self.cut(line)?;
        if self.may_be_header(&fit)
            && let Some(header) = self.parser.parse(line)?
            && (!header.may_be_title() || self.header.layout.delimiters().is_empty())
        {
            fit = self.begin_listing(header, line)?;
        }
        if matches!(fit, Fit::Row) {
            return self.add_row(line);
        }
        let begins_topic = self.counts.add_topic(line);
        if let Fit::Misfit(why) = fit
            && !(begins_topic || line.is_comment_or_command() || begins_with_total(line))
        {
            return Err(line.error(why));
        }
        self.left_out.other_lines += 1;
        Ok(())
    }

    /// Whether to look for a header in the current line, which is too slow for each row.
    fn may_be_header(&self, fit: &Fit) -> bool {
        match fit {
            Fit::Text => true,
            // A row that has lost its last labels would pass for the first of another listing.
            Fit::Misfit(_) => !self.header.is_labelled(),
            Fit::Row => {
                let mut fields = self.fields.iter();
                self.value(Column::Holder).is_empty()
                    || (!is_number(self.value(Column::Partition))
                        && fields.any(|field| self.parser.is_holder_name(field)))
            }
        }
    }

    /// Continues with the header that `line` has. With labels, that line is also the first row.
    fn begin_listing(&mut self, header: Header, line: &Line) -> Result<Fit, ListingError> {
        self.rows.has_cluster_wide_ids &= header.has_cluster_wide_ids();
        self.header = header;
        self.headers = self.headers.saturating_add(1);
        if self.header.is_labelled() {
            return self.cut(line);
        }
        self.counts.end_topic();
        Ok(Fit::Text)
    }

    /// Cuts a line into its fields. Fails if a stray quote could hide rows.
    fn cut(&mut self, line: &Line) -> Result<Fit, ListingError> {
        let (text, width) = (line.text.as_str(), self.header.width);
        match self.fields.cut(text, &self.header.layout) {
            Ok(()) if !line.joins_rows(width) => {}
            Ok(()) | Err(CutError::UnclosedQuote) => return Err(line.error(UNCLOSED_QUOTE)),
            Err(CutError::Sentence) => return Ok(Fit::Text),
            Err(CutError::Misaligned) => {
                let why = "its values are not below the names of the header: align them, or remove the line";
                return Ok(Fit::Misfit(why.to_owned()));
            }
        }
        let is_empty = |column| self.value(column).is_empty();
        if self.header.is_labelled() && is_empty(Column::Partition) && is_empty(Column::Holder) {
            return Ok(Fit::Text);
        }
        if self.header.is_cut_off(line, &self.fields) {
            let why = "it is cut off before its last value: export the listing again";
            return Ok(Fit::Misfit(why.to_owned()));
        }
        let found = self.fields.len();
        let mut extra = self.header.len()..found;
        Ok(
            if found >= width && extra.all(|index| self.fields.get(index).is_empty()) {
                Fit::Row
            } else if self.is_sentence(text) {
                Fit::Text
            } else {
                Fit::Misfit(format!(
                    "expected {width} fields, found {found} in `{}`: correct the line, or remove it",
                    shorten(text)
                ))
            },
        )
    }

    /// Whether a line with the wrong number of fields is running text. Its only delimiter is then a
    /// comma before a space, and no other delimiter would make it a row.
    fn is_sentence(&self, text: &str) -> bool {
        let width = self.header.width;
        let words: Vec<_> = text.split_whitespace().collect();
        let partition = self.header.positions.of(Column::Partition);
        let partition = partition.and_then(|index| words.get(index));
        let has_values = is_number(self.value(Column::Partition))
            || could_be_row(text, width)
            || (words.len() == width && partition.is_some_and(|word| is_number(word)));
        let filled = self.fields.iter().filter(|field| !field.is_empty()).count();
        let is_comma_separated = self.header.layout.delimiters() == b",";
        !has_values && (filled <= 1 || (is_comma_separated && text.contains(", ")))
    }

    fn add_row(&mut self, line: &Line) -> Result<(), ListingError> {
        let mut values = Values(Column::ALL.map(|column| self.header.value(&self.fields, column)));
        if values.are_types() {
            self.left_out.other_lines += 1;
            return Ok(());
        }
        self.counts.add_row();
        if values[Column::Table].is_empty() {
            // Some tools print the listing of one table without its name.
            self.table.clear();
            _ = write!(self.table, "(listing {})", self.headers);
            values.0[Column::Table as usize] = &self.table;
        } else if !self.header.qualifiers.is_empty() {
            self.table.clear();
            for index in &self.header.qualifiers {
                self.table.extend([self.fields.get(*index), "."]);
            }
            self.table.push_str(&values[Column::Table]);
            values.0[Column::Table as usize] = &self.table;
        }
        let first = self.fields.iter().find(|field| !field.is_empty());
        let total_label =
            first.filter(|field| !self.header.is_labelled() && totals::is_label(field));
        if values.is_leader() == Some(false) {
            self.left_out.followers += 1;
        } else if !self.header.is_holder(&values[Column::Holder]) {
            if total_label.is_some() || is_null(&values[Column::Partition]) {
                self.left_out.other_lines += 1;
            } else {
                self.left_out.without_holder += 1;
                self.rows.add_vacant(values);
            }
        } else if let Some(label) = total_label
            && let Some(total) = PossibleTotal::new(line.number, label, values)
        {
            check_limit(self.possible_totals.len()).map_err(|why| line.error(why))?;
            self.possible_totals.push(total);
        } else {
            let unused = self.header.hash_unused(&self.fields);
            let added = self.rows.add(line.number, values, unused);
            added.map_err(|why| line.error(why))?;
        }
        Ok(())
    }

    /// Fails if a line above the first header has one of the holders, as after sorting a file.
    fn check_titles(&mut self, titles: &[Line], header: &Header) -> Result<(), ListingError> {
        for line in titles {
            if self.fields.cut(&line.text, &header.layout).is_ok()
                && self
                    .rows
                    .holders
                    .contains(header.value(&self.fields, Column::Holder))
            {
                return Err(line.error("this row is above the header: move the header to the top"));
            }
        }
        Ok(())
    }

    fn value(&self, column: Column) -> &str {
        self.header.value(&self.fields, column)
    }
}

fn begins_with_total(line: &Line) -> bool {
    let mut parts = line.text.split(DELIMITERS.map(char::from));
    let first = parts.find(|part| !part.trim().is_empty());
    first.is_some_and(|part| totals::is_label(part.trim_matches('"')))
}
