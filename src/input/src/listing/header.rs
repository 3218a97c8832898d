//! Recognises the header of a listing, or else the first row of a CSV that has no header.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use leasehold_text::encoding::NotText;

use crate::layout::{DELIMITERS, Fields, Layout, MAX_TITLE_LINES, is_same_name};
use crate::listing::columns::{Column, ColumnNames, MIN_FIELDS, Positions, words};
use crate::listing::error::ListingError;
use crate::listing::lines::{Line, Lines, UNCLOSED_QUOTE};

/// The most columns of a header. The time for a row grows with their number.
const MAX_COLUMNS: usize = 1_000;

/// The columns with the database or the schema of a table, which become part of its name.
const TABLE_QUALIFIERS: [&str; 6] = [
    "database",
    "database_name",
    "db_name",
    "schema",
    "schema_name",
    "table_schema",
];

/// Describes the rows that follow a header.
#[derive(Clone, Debug)]
pub(super) struct Header {
    pub layout: Layout,
    pub positions: Positions,
    /// The fields that name the database or the schema of a table.
    pub qualifiers: Vec<usize>,
    /// The name of each field. All are empty if the file has no header.
    names: Vec<String>,
    /// The number of fields that a row must have. Delimiters at the end of a line don't count.
    pub width: usize,
}

impl Header {
    fn new(layout: Layout, positions: Positions, names: Vec<String>) -> Self {
        let last_named = names.iter().rposition(|name| !name.is_empty());
        let width = last_named.map_or(names.len(), |last| last + 1);
        let is_qualifier = |index: &usize| {
            let mut known = TABLE_QUALIFIERS.iter();
            known.any(|known| is_same_name(known, &names[*index]))
        };
        let qualifiers = (0..names.len()).filter(is_qualifier);
        Self {
            layout,
            positions,
            qualifiers: qualifiers.collect(),
            names,
            width,
        }
    }

    /// The number of fields of the header, including those without a name.
    pub(super) fn len(&self) -> usize {
        self.names.len()
    }

    /// The name that the header has for a column.
    pub(super) fn name(&self, column: Column) -> Option<&str> {
        let name = self.names.get(self.positions.of(column)?)?;
        Some(name.as_str()).filter(|name| !name.is_empty())
    }

    /// Whether the header has one of these names for a column.
    pub(super) fn calls(&self, column: Column, names: &[&str]) -> bool {
        let name = self.name(column).unwrap_or_default();
        names.iter().any(|other| is_same_name(other, name))
    }

    /// Whether each row has its own labels, so that the line of the header is a row too.
    pub(super) const fn is_labelled(&self) -> bool {
        matches!(self.layout, Layout::Labelled { .. })
    }

    /// The header's name for each column that is used, by our name for it.
    pub(super) fn used_names(&self) -> BTreeMap<&'static str, String> {
        let columns = Column::ALL.into_iter();
        let names =
            columns.filter_map(|column| Some((column.name(), self.name(column)?.to_owned())));
        names.collect()
    }

    /// Whether the header could as well be a title, such as `Partition leader report`.
    pub(super) fn may_be_title(&self) -> bool {
        matches!(self.layout, Layout::Aligned { is_padded, .. } if !is_padded)
    }
}

pub(super) struct HeaderParser<'a> {
    columns: &'a ColumnNames,
    /// A header has one of the words of the partition, and one of the holder.
    required_words: [Vec<&'a str>; 2],
    fields: Fields,
}

impl<'a> HeaderParser<'a> {
    pub(super) fn new(columns: &'a ColumnNames) -> Self {
        Self {
            columns,
            required_words: [Column::Partition, Column::Holder]
                .map(|column| columns.first_words(column)),
            fields: Fields::default(),
        }
    }

    /// Reads up to the first row. Returns its header, and the number of titles above that.
    pub(super) fn read_first(
        &mut self,
        lines: &mut Lines<'_>,
    ) -> Result<(Header, u64), ListingError> {
        let mut seen: Vec<Line> = Vec::new();
        let mut found: Option<(Header, usize)> = None;
        let mut line = Line::default();
        while seen.len() < MAX_TITLE_LINES
            && found
                .as_ref()
                .is_none_or(|(header, _)| header.may_be_title())
            && lines.next(&mut line, &DELIMITERS)?
        {
            if let Some(header) = self.parse(&line)?
                && found
                    .as_ref()
                    .is_none_or(|(earlier, _)| earlier.used_names() != header.used_names())
            {
                found = Some((header, seen.len()));
            }
            seen.push(line.clone());
        }
        let (header, index) = found
            .or_else(|| self.find_first_row(&seen))
            .ok_or_else(|| self.missing_header(&seen))?;
        let is_row = header.name(Column::Holder).is_none() || header.is_labelled();
        lines.unread(seen.split_off(if is_row { index } else { index + 1 }));
        if let Some(line) = seen.iter().find(|line| line.joins_rows(MIN_FIELDS)) {
            return Err(line.error(UNCLOSED_QUOTE));
        }
        let titles = seen.iter().take(index).filter(|line| !line.is_empty());
        Ok((header, titles.count() as u64))
    }

    /// The header that a line is. `None` unless it names the partition and the holder.
    pub(super) fn parse(&mut self, line: &Line) -> Result<Option<Header>, ListingError> {
        // This test is much faster than cutting the line in each layout, and few rows pass it.
        let has_any = |required: &Vec<&str>| {
            let is_required =
                |word: &str| required.iter().any(|name| word.eq_ignore_ascii_case(name));
            words(&line.text).any(is_required)
        };
        if !self.required_words.iter().all(has_any) {
            return Ok(None);
        }
        for (layout, names) in self.fields.readings(&line.text) {
            let Some(positions) = self.columns.find(&names).map_err(|why| line.error(why))? else {
                continue;
            };
            if names.len() > MAX_COLUMNS {
                return Err(line.error("the header has more than 1,000 columns: export fewer"));
            }
            return Ok(Some(Header::new(layout, positions, names)));
        }
        Ok(None)
    }

    /// The columns of a CSV without a header, and the index of its first row. That row needs a
    /// number, because it could otherwise be a header with unknown names.
    fn find_first_row(&mut self, lines: &[Line]) -> Option<(Header, usize)> {
        let is_skipped = |line: &Line| {
            line.is_rule() || line.text.starts_with("sep=") || line.text.starts_with("```")
        };
        let index = lines.iter().position(|line| !is_skipped(line))?;
        let readings = self.fields.readings(&lines[index].text);
        let delimited = readings.filter(|(layout, _)| !layout.delimiters().is_empty());
        let headers = delimited.filter_map(|(layout, values)| {
            let is_number = |value: &String| value.starts_with(|c: char| c.is_ascii_digit());
            let positions =
                Positions::in_order(values.len()).filter(|_| values.iter().any(is_number))?;
            let names = vec![String::new(); values.len()];
            Some(Header::new(layout, positions, names))
        });
        let widest = headers.min_by_key(|header| Reverse(header.width))?;
        self.columns.is_empty().then_some((widest, index))
    }

    /// The error for a file in which no line is a header. It lists the fields of the line that
    /// looks most like one.
    fn missing_header(&mut self, lines: &[Line]) -> ListingError {
        if lines.iter().any(Line::begins_record) {
            return ListingError::Vertical;
        }
        let is_garbled = |line: &&Line| line.text.contains(char::REPLACEMENT_CHARACTER);
        if let Some(line) = lines.iter().find(is_garbled) {
            return line.error(NotText::NotUtf8.to_string());
        }
        let lines = lines.iter().filter(|line| !line.is_rule());
        let attempts = lines.flat_map(|line| {
            let readings: Vec<_> = self.fields.readings(&line.text).collect();
            readings.into_iter().map(move |reading| (line, reading))
        });
        let attempts = attempts.map(|(line, (layout, names))| {
            let known = names.iter().filter(|name| self.columns.is_known(name));
            let filled = names.iter().filter(|name| !name.is_empty()).count();
            let has_columns = match layout {
                Layout::Delimited { .. } => true,
                Layout::Aligned { is_padded, .. } => is_padded,
                Layout::Labelled { .. } => false,
            };
            let is_table = filled > 1 && has_columns;
            let likeness = (is_table, known.count(), filled.min(MIN_FIELDS));
            (likeness, line, names)
        });
        let attempts = attempts.filter(|(_, _, names)| names.iter().any(|name| !name.is_empty()));
        let best = attempts.min_by_key(|(likeness, ..)| Reverse(*likeness));
        best.and_then(|(_, line, names)| Some(line.error(self.columns.describe_missing(&names)?)))
            .unwrap_or(ListingError::NoLeases)
    }
}
