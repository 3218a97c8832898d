//! Goes through the lines of a listing, keeps the leases, and counts the other lines.

use std::io::BufRead;

use leasehold_format::model::ids::shorten;
use leasehold_text::numbers::{count, counted};

use crate::layout::{CutError, Fields};
use crate::listing::columns::{Column, ColumnNames};
use crate::listing::error::ListingError;
use crate::listing::header::{Header, HeaderParser};
use crate::listing::lines::{Line, Lines, UNCLOSED_QUOTE, could_be_row};
use crate::listing::row::is_null;
use crate::listing::rows::{Rows, Values};
use crate::listing::summary::LeftOut;

/// The values that mark a follower in the column [`Column::Role`].
const FOLLOWERS: [&str; 10] = [
    "0",
    "false",
    "f",
    "no",
    "r",
    "replica",
    "follower",
    "learner",
    "secondary",
    "standby",
];

/// The last word of the label of a row of totals.
const TOTALS: [&str; 4] = ["total", "totals", "subtotal", "sum"];

/// The columns whose ids count through the whole cluster.
const CLUSTER_WIDE_IDS: [&str; 2] = ["range_id", "region_id"];

/// The column in which TiDB writes 0 for a region without a leader.
const HOLDERS_FROM_ONE: [&str; 1] = ["leader_store_id"];

pub(super) struct Scanner<'a> {
    parser: HeaderParser<'a>,
    fields: Fields,
    header: Header,
    pub first_header: Header,
    pub rows: Rows,
    pub left_out: LeftOut,
    pub warnings: Vec<String>,
    /// The table of the current row, with its database and schema. Empty if the row has none.
    table: String,
    /// The number of rows since the last line with a row count.
    uncounted_rows: u64,
    /// The error for a line that does not fit the header. It is dropped if another header comes
    /// before the next row, because the line is then the title of another listing.
    misfit: Option<ListingError>,
    /// The error for a line that can be a footer. It counts only if a row follows.
    fragment: Option<ListingError>,
    /// A row such as `Total,30,3`. It is a lease of a table with that name if another row follows.
    possible_total: Option<Line>,
}

/// What a line below a header is.
enum Kind {
    Empty,
    /// A rule, a title or a total.
    Remark,
    /// A line that says how many rows are above it.
    RowCount(u64),
    /// A line that is either a footer or a damaged row.
    Fragment(String),
    Misfit(String),
    Row,
}

impl<'a> Scanner<'a> {
    pub(super) fn read(
        input: &mut dyn BufRead,
        columns: &'a ColumnNames,
    ) -> Result<Self, ListingError> {
        let mut lines = Lines::new(input);
        let mut parser = HeaderParser::new(columns);
        let (header, titles) = parser.read_first(&mut lines)?;
        let mut rows = Rows::default();
        rows.has_cluster_wide_ids = header.calls(Column::Partition, &CLUSTER_WIDE_IDS);
        let mut scanner = Self {
            parser,
            fields: Fields::default(),
            rows,
            first_header: header.clone(),
            header,
            left_out: LeftOut {
                other_lines: titles,
                ..LeftOut::default()
            },
            warnings: Vec::new(),
            table: String::new(),
            uncounted_rows: 0,
            misfit: None,
            fragment: None,
            possible_total: None,
        };
        let mut line = Line::default();
        while lines.next(&mut line, scanner.header.layout.delimiters())? {
            scanner.add_line(&line)?;
        }
        if let Some(error) = scanner.misfit.take() {
            return Err(error);
        }
        scanner.drop_total();
        Ok(scanner)
    }

    fn add_line(&mut self, line: &Line) -> Result<(), ListingError> {
        let mut kind = self.classify(line);
        let is_surely_row = matches!(kind, Kind::Row)
            && (self.header.is_labelled() || is_number(self.value(Column::Partition)));
        if !is_surely_row
            && let Some(header) = self.parser.parse(line)?
            && (!header.may_be_title() || self.header.layout.delimiters().is_empty())
        {
            self.begin_listing(header);
            kind = if self.header.is_labelled() {
                self.classify(line)
            } else {
                Kind::Remark
            };
        }
        match kind {
            Kind::Empty => return Ok(()),
            Kind::Row => return self.add_row(line),
            Kind::Remark => {}
            Kind::RowCount(stated) => self.check_row_count(line, stated),
            Kind::Fragment(why) => _ = self.fragment.get_or_insert_with(|| line.error(why)),
            Kind::Misfit(why) => _ = self.misfit.get_or_insert_with(|| line.error(why)),
        }
        self.left_out.other_lines += 1;
        Ok(())
    }

    /// Continues with another header. The lines above it that did not fit were its title.
    fn begin_listing(&mut self, header: Header) {
        self.rows.has_cluster_wide_ids &= header.calls(Column::Partition, &CLUSTER_WIDE_IDS);
        self.header = header;
        self.misfit = None;
        self.fragment = None;
        self.drop_total();
    }

    fn check_row_count(&mut self, line: &Line, stated: u64) {
        let found = std::mem::take(&mut self.uncounted_rows);
        if found < stated && self.warnings.is_empty() {
            self.warnings.push(format!(
                "line {} says that there are {}, but the file has only {} above it",
                line.number,
                counted(stated, "row"),
                count(found)
            ));
        }
    }

    /// Cuts a line into its fields, and says what it is.
    fn classify(&mut self, line: &Line) -> Kind {
        let text = line.text.as_str();
        if line.is_empty() {
            return Kind::Empty;
        }
        if line.is_rule() {
            return Kind::Remark;
        }
        if let Some(stated) = line.row_count() {
            return Kind::RowCount(stated);
        }
        let width = self.header.width;
        match self.fields.cut(text, &self.header.layout) {
            Ok(()) => {}
            Err(CutError::Sentence) => return Kind::Remark,
            Err(CutError::Misaligned) if text.split_whitespace().next().is_some_and(is_total) => {
                return Kind::Remark;
            }
            Err(CutError::Misaligned) => {
                let why = "its values are not below the names of the header: align them, or remove the line";
                return Kind::Misfit(why.to_owned());
            }
            Err(CutError::UnclosedQuote) => return Kind::Misfit(UNCLOSED_QUOTE.to_owned()),
        }
        if self.fields.iter().all(str::is_empty) {
            return if self.header.is_labelled() {
                Kind::Remark
            } else {
                Kind::Empty
            };
        }
        if line.joins_rows(width) {
            return Kind::Misfit(UNCLOSED_QUOTE.to_owned());
        }
        let found = self.fields.len();
        let has_extra_value =
            (self.header.len()..found).any(|index| !self.fields.get(index).is_empty());
        let partition = self.value(Column::Partition);
        if found >= width && !has_extra_value {
            let is_remark = match (is_null(partition), is_null(self.value(Column::Holder))) {
                (true, true) => true,
                (false, false) => false,
                (false, true) if self.lacks_label(Column::Holder, text) => {
                    let why = "it is cut off before the holder: export the listing again";
                    return Kind::Misfit(why.to_owned());
                }
                _ => self.has_total_label(),
            };
            return if is_remark { Kind::Remark } else { Kind::Row };
        }
        if self.has_total_label() {
            return Kind::Remark;
        }
        let why = format!(
            "expected {width} fields, found {found} in `{}`: mend the line, or remove it",
            shorten(text)
        );
        // A title or a footer can contain a delimiter too, but has far fewer than a row.
        if found > width.div_ceil(2) || is_number(partition) || could_be_row(text, width) {
            Kind::Misfit(why)
        } else if self.is_sentence(text) {
            Kind::Remark
        } else {
            Kind::Fragment(why)
        }
    }

    /// Whether a line with too few fields is running text. In a sentence, a delimiter is a comma
    /// before a space, and the words are not the values of a row.
    fn is_sentence(&self, text: &str) -> bool {
        let words: Vec<_> = text.split_whitespace().collect();
        let partition = self.header.positions.of(Column::Partition);
        let partition = partition.and_then(|index| words.get(index));
        let has_values =
            words.len() == self.header.width && partition.is_some_and(|word| is_number(word));
        let filled = self.fields.iter().filter(|field| !field.is_empty()).count();
        !has_values && (filled == 1 || text.contains(", "))
    }

    fn lacks_label(&self, column: Column, text: &str) -> bool {
        let label = self.header.name(column).unwrap_or_default();
        self.header.is_labelled() && !text.contains(label)
    }

    fn add_row(&mut self, line: &Line) -> Result<(), ListingError> {
        self.uncounted_rows += 1;
        let holder = self.value(Column::Holder);
        let role = self.value(Column::Role);
        if FOLLOWERS.iter().any(|name| role.eq_ignore_ascii_case(name)) {
            self.left_out.followers += 1;
            return Ok(());
        }
        if is_null(holder)
            || holder == "-1"
            || (holder == "0" && self.header.calls(Column::Holder, &HOLDERS_FROM_ONE))
        {
            self.left_out.without_holder += 1;
            return Ok(());
        }
        if let Some(error) = self.misfit.take().or_else(|| self.fragment.take()) {
            return Err(error);
        }
        if let Some(earlier) = self.possible_total.take() {
            self.classify(&earlier);
            self.read_table();
            self.add_lease(&earlier)?;
            self.classify(line);
        }
        self.read_table();
        let holder = self.value(Column::Holder);
        let is_count = is_number(holder) && self.has_only_named_holders();
        let has_label = self.has_total_label();
        let may_be_total = (is_count || has_label)
            && self.value(Column::Partition) != "0"
            && !self.rows.tables.contains(&self.table)
            && (is_number(holder) || !self.rows.holders.contains(holder));
        if !may_be_total {
            self.add_lease(line)?;
        } else if has_label && (is_count || self.is_subtotal()) {
            self.left_out.other_lines += 1;
        } else {
            self.possible_total = Some(line.clone());
        }
        Ok(())
    }

    /// Sets [`table`](Self::table) from the fields that were cut last.
    fn read_table(&mut self) {
        self.table.clear();
        let table = value(&self.header, &self.fields, Column::Table);
        if is_null(table) {
            return;
        }
        for index in &self.header.qualifiers {
            if self.header.positions.of(Column::Table) != Some(*index) {
                self.table.push_str(self.fields.get(*index));
                self.table.push('.');
            }
        }
        self.table.push_str(table);
    }

    /// Whether the holders so far have names, so that a number in their column is a count.
    fn has_only_named_holders(&self) -> bool {
        let first = self.rows.holders.iter().next();
        first.is_some_and(|first| !is_number(first))
            && !self.rows.holders.contains(self.value(Column::Holder))
    }

    /// Whether the table of the current row is like `orders Total`, as Excel labels a subtotal.
    fn is_subtotal(&self) -> bool {
        let parts = self.table.rsplit_once(' ');
        parts.is_some_and(|(table, _)| self.rows.tables.contains(table))
    }

    /// Adds the lease whose fields were cut last.
    fn add_lease(&mut self, line: &Line) -> Result<(), ListingError> {
        let value = |column| value(&self.header, &self.fields, column);
        let holder = value(Column::Holder);
        let values = Values {
            table: &self.table,
            partition: value(Column::Partition),
            // A partition that is moving has the form `source -> target`.
            holder: holder
                .split_once(" -> ")
                .map_or(holder, |(source, _)| source),
            start: value(Column::Start),
            expiration: value(Column::Expiration),
        };
        self.rows
            .add(line.number, &values)
            .map_err(|why| line.error(why))
    }

    fn drop_total(&mut self) {
        if self.possible_total.take().is_some() {
            self.left_out.other_lines += 1;
        }
    }

    fn value(&self, column: Column) -> &str {
        value(&self.header, &self.fields, column)
    }

    fn has_total_label(&self) -> bool {
        let first = self.fields.iter().find(|field| !field.is_empty());
        first.is_some_and(is_total)
    }
}

fn value<'a>(header: &Header, fields: &'a Fields, column: Column) -> &'a str {
    let position = header.positions.of(column);
    position.map_or("", |index| fields.get(index))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_total(field: &str) -> bool {
    let label = field.split(':').next().unwrap_or_default();
    let last_word = label.rsplit(' ').next().unwrap_or_default();
    TOTALS
        .iter()
        .any(|total| last_word.eq_ignore_ascii_case(total))
}
