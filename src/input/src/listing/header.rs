//! Recognises the header of a listing, or else the first row of a CSV that has no header.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hash, Hasher};

use foldhash::fast::FixedState;
use leasehold_text::encoding::NotText;

use crate::layout::{DELIMITERS, Fields, Layout, MAX_TITLE_LINES, is_same_name};
use crate::listing::columns::{Column, ColumnNames, MIN_FIELDS, Positions, words};
use crate::listing::error::ListingError;
use crate::listing::lines::{Line, Lines, UNCLOSED_QUOTE};
use crate::listing::row::{is_null, is_number, starts_with_digit};

/// The most columns of a header. The time for a row grows with their number.
const MAX_COLUMNS: usize = 1_000;

const NO_HEADER: &str = "this looks like a row, so the file seems to have no header: let your tool \
                         print one (Elasticsearch needs `?v`), or add a line that names the columns, \
                         among them partition and holder";

/// The columns whose ids count through the whole cluster.
const CLUSTER_WIDE_IDS: [&str; 2] = ["range_id", "region_id"];

/// The column in which TiDB writes 0 for a region without a leader.
const HOLDERS_FROM_ONE: [&str; 1] = ["leader_store_id"];

/// The columns with the database or the schema of a table, which become part of its name.
const TABLE_QUALIFIERS: [&str; 8] = [
    "keyspace",
    "namespace",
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
    /// The named fields that are no [`Column`].
    unused: Vec<usize>,
    /// The name of each field. All are empty if the file has no header.
    names: Vec<String>,
    /// The number of fields that a row must have. Delimiters at the end of a line don't count.
    pub width: usize,
}

impl Header {
    fn new(mut layout: Layout, positions: Positions, mut names: Vec<String>) -> Self {
        let is_unused = |index: &usize| {
            let mut columns = Column::ALL.into_iter();
            columns.all(|column| positions.of(column) != Some(*index))
        };
        let is_qualifier = |index: &usize| {
            let mut known = TABLE_QUALIFIERS.iter();
            is_unused(index) && known.any(|known| is_same_name(known, &names[*index]))
        };
        let qualifiers: Vec<_> = (0..names.len()).filter(is_qualifier).collect();
        // Most of a row of Kafka comes after the labels that are used, and need not be read. One
        // more label is enough to show that the used values are not cut off.
        if let Layout::Labelled { labels } = &mut layout {
            let used = Column::ALL
                .into_iter()
                .filter_map(|column| positions.of(column));
            let last_used = used.chain(qualifiers.last().copied()).max();
            names.truncate(last_used.map_or(0, |last| last + 2));
            labels.truncate(names.len());
        }
        let named = (0..names.len()).filter(|index| !names[*index].is_empty());
        let unused = named.filter(is_unused).collect();
        let last_named = names.iter().rposition(|name| !name.is_empty());
        let width = last_named.map_or(names.len(), |last| last + 1);
        Self {
            layout,
            positions,
            qualifiers,
            unused,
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

    /// The text that a row with these fields has in a column.
    pub(super) fn value<'a>(&self, fields: &'a Fields, column: Column) -> &'a str {
        let position = self.positions.of(column);
        position.map_or("", |index| fields.get(index))
    }

    /// Whether a row ends before the last column, so that its holder may be incomplete. In a
    /// delimited row, the number of fields shows that.
    pub(super) fn is_cut_off(&self, line: &Line, fields: &Fields) -> bool {
        let last = self.len().saturating_sub(1);
        fields.get(last).is_empty()
            && match &self.layout {
                Layout::Labelled { labels } => labels
                    .last()
                    .is_some_and(|label| !line.text.contains(label)),
                Layout::Aligned { .. } => {
                    !line.has_end && self.positions.of(Column::Holder) != Some(last)
                }
                Layout::Delimited { .. } | Layout::Drawn { .. } => false,
            }
    }

    /// A hash of the fields of a row that have no meaning for us.
    pub(super) fn hash_unused(&self, fields: &Fields) -> u32 {
        let mut hasher = FixedState::default().build_hasher();
        let values = self.unused.iter().map(|index| fields.get(*index));
        for value in values.filter(|value| !value.is_empty()) {
            value.hash(&mut hasher);
        }
        hasher.finish() as u32
    }

    /// Whether the ids of the partitions count through the whole cluster.
    pub(super) fn has_cluster_wide_ids(&self) -> bool {
        self.calls(Column::Partition, &CLUSTER_WIDE_IDS)
    }

    /// Whether a value in the column of the holder names a node, and not the lack of one.
    pub(super) fn is_holder(&self, value: &str) -> bool {
        match value {
            "-1" | "-1.0" => false,
            "0" => !self.calls(Column::Holder, &HOLDERS_FROM_ONE),
            _ => !is_null(value),
        }
    }

    /// Whether the header has one of these names for a column.
    fn calls(&self, column: Column, names: &[&str]) -> bool {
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
    /// The names that the column of the holder can have. Each header has one of them.
    holder_names: Vec<&'a str>,
    fields: Fields,
}

impl<'a> HeaderParser<'a> {
    pub(super) fn new(columns: &'a ColumnNames) -> Self {
        Self {
            columns,
            holder_names: columns.candidates(Column::Holder).collect(),
            fields: Fields::default(),
        }
    }

    /// Whether a field has a name that the column of the holder can have.
    pub(super) fn is_holder_name(&self, field: &str) -> bool {
        let mut names = self.holder_names.iter();
        names.any(|name| is_same_name(name, field))
    }

    /// Reads up to the first row. Returns its header, and the titles above that.
    pub(super) fn read_first(
        &mut self,
        lines: &mut Lines<'_>,
    ) -> Result<(Header, Vec<Line>), ListingError> {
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
        let first_unread = if header.is_labelled() {
            // The line above the first row can say how many rows follow.
            0
        } else if header.name(Column::Holder).is_none() {
            index
        } else {
            index + 1
        };
        lines.unread(seen.split_off(first_unread));
        if let Some(line) = seen.iter().find(|line| line.joins_rows(MIN_FIELDS)) {
            return Err(line.error(UNCLOSED_QUOTE));
        }
        seen.truncate(index);
        seen.retain(|line| !line.is_empty());
        Ok((header, seen))
    }

    /// The header that a line is. `None` unless it names the partition and the holder.
    pub(super) fn parse(&mut self, line: &Line) -> Result<Option<Header>, ListingError> {
        // This test is much faster than cutting the line in each layout, and few rows pass it.
        let is_in_line = |word: &str| words(&line.text).any(|own| own.eq_ignore_ascii_case(word));
        let mut names = self.holder_names.iter();
        if !names.any(|name| words(name).all(is_in_line)) {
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
            let has_number = values.iter().any(|value| starts_with_digit(value));
            let positions = Positions::in_order(values.len()).filter(|_| has_number)?;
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
        let is_at_limit = lines.len() == MAX_TITLE_LINES;
        let lines = lines.iter().filter(|line| !line.is_rule());
        let attempts = lines.flat_map(|line| {
            let readings: Vec<_> = self.fields.readings(&line.text).collect();
            readings.into_iter().map(move |reading| (line, reading))
        });
        let attempts = attempts.map(|(line, (layout, names))| {
            let known = names.iter().filter(|name| self.columns.is_known(name));
            let filled = names.iter().filter(|name| !name.is_empty()).count();
            let has_columns = match layout {
                Layout::Delimited { .. } | Layout::Drawn { .. } => true,
                Layout::Aligned { is_padded, .. } => is_padded,
                Layout::Labelled { .. } => false,
            };
            let is_table = filled > 1 && has_columns;
            let likeness = (is_table, known.count(), filled.min(MIN_FIELDS));
            (likeness, line, names)
        });
        let attempts = attempts.filter(|(_, _, names)| names.iter().any(|name| !name.is_empty()));
        let best = attempts.min_by_key(|(likeness, ..)| Reverse(*likeness));
        let why = match best {
            Some(((_, known, _), line, values))
                if values.iter().any(|value| is_number(value))
                    || (known == 0 && values.iter().any(|value| starts_with_digit(value))) =>
            {
                Some((line.number, NO_HEADER.to_owned()))
            }
            Some((_, line, names)) => {
                let why = self.columns.describe_missing(&names);
                why.map(|why| (line.number, why))
            }
            None => None,
        };
        match why {
            Some((number, mut why)) => {
                if is_at_limit {
                    why += &format!(
                        "\nIf the header comes later, there are {}",
                        ListingError::TooManyTitles
                    );
                }
                ListingError::Line { number, why }
            }
            None if is_at_limit => ListingError::TooManyTitles,
            None => ListingError::NoLeases,
        }
    }
}
