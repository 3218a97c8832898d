//! Reads the lines of a listing one at a time, so that the text is never in memory as a whole.

use std::collections::VecDeque;
use std::io::BufRead;

use memchr::{memchr, memchr_iter};

use crate::layout::DELIMITERS;
use crate::line_reader::{LineError, LineReader, MAX_LINE_BYTES};
use crate::listing::error::ListingError;

pub(super) const UNCLOSED_QUOTE: &str = "a quote is not closed on this line: close it or remove it";

/// A line without its end. It has line breaks only within quotes.
#[derive(Clone, Debug, Default)]
pub(super) struct Line {
    /// The number of the line, from 1.
    pub number: u32,
    /// Bytes that are not UTF-8 are replaced, because they matter only in a column that is used.
    pub text: String,
    /// Whether a line break follows, as it does in each file that a tool has written to its end.
    pub has_end: bool,
}

impl Line {
    /// Whether the line has nothing but spaces and delimiters.
    pub(super) fn is_empty(&self) -> bool {
        self.text
            .bytes()
            .all(|byte| byte == b' ' || DELIMITERS.contains(&byte))
    }

    /// Whether the line is drawn between rows, such as `+---+---+` or `|:--|--:|`.
    pub(super) fn is_rule(&self) -> bool {
        self.text.bytes().all(|byte| b"-=+|:,; \t".contains(&byte))
    }

    /// Whether the line stands for rows that a tool has omitted, as a row of dots does.
    pub(super) fn is_ellipsis(&self) -> bool {
        self.text.chars().all(|c| ".…·⋮|,; \t".contains(c))
            || self.text.starts_with("only showing top ")
    }

    /// Whether the line starts with `#`, or with a prompt such as `mysql>` or `[me ~]$`.
    pub(super) fn is_comment_or_command(&self) -> bool {
        let mut first_words = self.text.split(' ').take(2);
        self.text.starts_with('#') || first_words.any(|word| word.ends_with(['$', '#', '%', '>']))
    }

    /// The number in a line such as `(6 rows)`, `1 row in set` or `| 1,200 rows (40 shown) |`.
    pub(super) fn row_count(&self) -> Option<u64> {
        let text = self.text.trim_start_matches(['(', '[', '|', ' ']);
        let rest = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == ',');
        let noun = rest.strip_prefix(' ')?.split([' ', ')']).next()?;
        let number = text.strip_suffix(rest)?;
        matches!(noun, "row" | "rows").then(|| number.replace(',', "").parse().ok())?
    }

    /// The number in a line such as `Topic: orders PartitionCount: 6`.
    pub(super) fn partition_count(&self) -> Option<u64> {
        let (_, rest) = self.text.split_once("PartitionCount:")?;
        rest.split_ascii_whitespace().next()?.parse().ok()
    }

    /// Whether the line begins a record of an SQL shell that prints one value on each line.
    pub(super) fn begins_record(&self) -> bool {
        self.text.starts_with("-[ RECORD ") || self.text.contains("* 1. row *")
    }

    /// Whether a stray quote has joined several rows with `width` fields, and would hide them.
    pub(super) fn joins_rows(&self, width: usize) -> bool {
        let is_row = |part: &&str| could_be_row(part, width);
        self.text.contains('\n') && self.text.lines().filter(is_row).count() > 1
    }

    pub(super) fn error(&self, why: impl Into<String>) -> ListingError {
        ListingError::Line {
            number: self.number,
            why: why.into(),
        }
    }
}

/// Whether a text has at least `width` fields with any of the delimiters.
pub(super) fn could_be_row(text: &str, width: usize) -> bool {
    let count = |delimiter| memchr_iter(delimiter, text.as_bytes()).count();
    DELIMITERS
        .into_iter()
        .any(|delimiter| count(delimiter) + 1 >= width)
}

pub(super) struct Lines<'a> {
    input: LineReader<'a>,
    /// The lines that were put back.
    unread: VecDeque<Line>,
    count: u32,
}

impl<'a> Lines<'a> {
    pub(super) fn new(input: &'a mut dyn BufRead) -> Self {
        Self {
            input: LineReader::new(input),
            unread: VecDeque::new(),
            count: 0,
        }
    }

    /// Puts lines back, so that they are read again.
    pub(super) fn unread(&mut self, lines: Vec<Line>) {
        self.unread = lines.into();
    }

    /// Reads the next line into `line`. Returns false at the end of the input.
    ///
    /// If a field in quotes is open at the end of the line, the following lines are appended until
    /// it is closed. Such a field starts the line or follows one of the `delimiters`.
    pub(super) fn next(
        &mut self,
        line: &mut Line,
        delimiters: &[u8],
    ) -> Result<bool, ListingError> {
        if let Some(unread) = self.unread.pop_front() {
            *line = unread;
            return Ok(true);
        }
        if !self.read(line)? {
            return Ok(false);
        }
        let has_odd_quotes = |text: &str| memchr_iter(b'"', text.as_bytes()).count() % 2 == 1;
        let has_quoted_field = |text: &str| {
            let mut fields = text.as_bytes().split(|byte| delimiters.contains(byte));
            !delimiters.is_empty() && fields.any(|field| field.starts_with(b"\""))
        };
        let mut is_open = has_odd_quotes(&line.text) && has_quoted_field(&line.text);
        let mut more = Line::default();
        while is_open {
            if line.text.len() > MAX_LINE_BYTES || !self.read(&mut more)? {
                return Err(line.error(UNCLOSED_QUOTE));
            }
            line.text.push('\n');
            line.text.push_str(&more.text);
            is_open = !has_odd_quotes(&more.text);
        }
        Ok(true)
    }

    /// Reads up to the next line break, even within quotes.
    fn read(&mut self, line: &mut Line) -> Result<bool, ListingError> {
        let Some(bytes) = self.input.next_line().transpose() else {
            return Ok(false);
        };
        self.count = self.count.saturating_add(1);
        line.number = self.count;
        let bytes = bytes.map_err(|error| match error {
            LineError::TooLong => line.error(format!("{error}: write one lease on each line")),
            LineError::Io(error) => error.into(),
        })?;
        if memchr(0, bytes).is_some() {
            return Err(line.error("a zero byte: the file is damaged, so export it again"));
        }
        line.text.clear();
        match str::from_utf8(bytes) {
            Ok(text) if text.is_ascii() => line.text.push_str(text),
            _ => {
                // Each of several files that were joined can have a byte order mark.
                let text = String::from_utf8_lossy(bytes);
                let chars = text.trim_start_matches('\u{feff}').chars();
                line.text.extend(chars.map(drawing_to_ascii));
            }
        }
        line.has_end = !self.input.is_at_end();
        Ok(true)
    }
}

/// Replaces a character with which a table is drawn or padded by the one that ASCII has for it.
const fn drawing_to_ascii(c: char) -> char {
    match c {
        '\u{a0}' => ' ',
        '│' | '┃' | '┆' | '║' => '|',
        '\u{2500}'..='\u{257f}' => '-',
        _ => c,
    }
}
