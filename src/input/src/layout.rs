//! Finds the [`Layout`] of a table, such as the delimiter of a CSV, and cuts a line into its
//! [`Fields`]. Listings and the requests of `replay` both recognise their header with
//! [`Fields::readings`].

use std::ops::Range;

use csv_core::{ReadRecordResult, ReaderBuilder};
use memchr::{memchr, memchr_iter};

/// The header must be among this many lines.
pub const MAX_TITLE_LINES: usize = 100;

/// The characters that can separate fields. The first one wins if several fit equally well.
pub(crate) const DELIMITERS: [u8; 4] = [b',', b';', b'\t', b'|'];

/// The way in which a line is divided into fields.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Layout {
    /// A CSV, whose fields can be in quotes.
    Delimited {
        /// The character between the fields.
        delimiter: u8,
    },
    /// A table that an SQL shell has drawn with `|`. It pads its values, and does not quote them.
    Drawn {
        /// The width of each field of the header that a `|` follows, in characters.
        widths: Vec<usize>,
    },
    /// Each value stands below the name of its column.
    Aligned {
        /// Where the header has its names, in characters.
        names: Vec<Range<usize>>,
        /// Whether the header has several spaces between two names.
        is_padded: bool,
    },
    /// There is no header, and each value follows a label, as in `Partition: 0`.
    Labelled {
        /// The labels whose values are read.
        labels: Vec<String>,
    },
}

impl Layout {
    /// The layouts that a table with this header can have.
    fn candidates(header: &str) -> impl Iterator<Item = Self> {
        let labels: Vec<_> = labelled_values(header)
            .map(|(label, _)| label.to_owned())
            .collect();
        let labelled = (!labels.is_empty()).then_some(Self::Labelled { labels });
        let delimiters = DELIMITERS.into_iter();
        let delimiters = delimiters.filter(|delimiter| header.as_bytes().contains(delimiter));
        let delimited = delimiters.map(|delimiter| {
            let is_drawn = header.contains(" | ") || header.starts_with('|');
            if delimiter != b'|' || !is_drawn || header.contains('"') {
                return Self::Delimited { delimiter };
            }
            let mut widths: Vec<_> = header.split('|').map(|name| name.chars().count()).collect();
            widths.pop();
            Self::Drawn { widths }
        });
        // The words of a sentence, or of a row with a delimiter, can be names by chance.
        let has_delimiter = header.bytes().any(|byte| DELIMITERS.contains(&byte));
        let aligned = (!has_delimiter && !header.contains(": ")).then(|| Self::Aligned {
            names: words(header).map(|word| word.chars).collect(),
            is_padded: is_padded(header),
        });
        delimited.chain(labelled).chain(aligned)
    }

    /// The delimiter, if the layout has one.
    pub fn delimiters(&self) -> &[u8] {
        match self {
            Self::Drawn { .. } => b"|",
            _ => self.quoting_delimiters(),
        }
    }

    /// The delimiter, if a quote after it begins a quoted field.
    pub(crate) fn quoting_delimiters(&self) -> &[u8] {
        match self {
            Self::Delimited { delimiter } => std::slice::from_ref(delimiter),
            Self::Drawn { .. } | Self::Aligned { .. } | Self::Labelled { .. } => &[],
        }
    }
}

/// Why a line has no field for each column.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CutError {
    UnclosedQuote,
    /// The line looks like a row, but its values are not below the names of the header.
    Misaligned,
    /// The line is running text.
    Sentence,
}

/// The fields of one line at a time. The buffers are used again for the next line.
pub struct Fields {
    text: String,
    ranges: Vec<Range<usize>>,
    /// A parser for each of the [`DELIMITERS`]. Building one takes far longer than parsing a line.
    parsers: [csv_core::Reader; DELIMITERS.len()],
    unquoted: Vec<u8>,
    ends: Vec<usize>,
}

impl Default for Fields {
    fn default() -> Self {
        Self {
            text: String::new(),
            ranges: Vec::new(),
            parsers: DELIMITERS.map(|delimiter| ReaderBuilder::new().delimiter(delimiter).build()),
            unquoted: Vec::new(),
            ends: Vec::new(),
        }
    }
}

impl Fields {
    pub(crate) fn len(&self) -> usize {
        self.ranges.len()
    }

    /// A field without the spaces around it. It is empty if the line has no such field.
    pub(crate) fn get(&self, index: usize) -> &str {
        let range = self.ranges.get(index).cloned().unwrap_or_default();
        self.text.get(range).unwrap_or_default().trim()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        (0..self.len()).map(|index| self.get(index))
    }

    /// The ways to read a line as the first one of a table: each layout that it can have, with the
    /// names or values that it then has. Those are missing if a quote is not closed.
    pub fn readings(&mut self, line: &str) -> impl Iterator<Item = (Layout, Vec<String>)> {
        Layout::candidates(line).map(move |layout| {
            let names = match &layout {
                Layout::Labelled { labels } => labels.clone(),
                _ if self.cut(line, &layout).is_ok() => self.iter().map(str::to_owned).collect(),
                _ => Vec::new(),
            };
            (layout, names)
        })
    }

    /// Replaces the fields by those of `line`. With a delimiter, there can be any number of them.
    pub(crate) fn cut(&mut self, line: &str, layout: &Layout) -> Result<(), CutError> {
        self.text.clear();
        self.ranges.clear();
        match layout {
            Layout::Delimited { delimiter } => self.cut_delimited(line, *delimiter)?,
            Layout::Drawn { widths } => {
                self.split(line, b'|');
                if self.len() > widths.len() + 1
                    && let Some(ranges) = cut_at_widths(line, widths)
                {
                    self.ranges = ranges;
                }
            }
            Layout::Aligned { names, is_padded } => self.cut_aligned(line, names, *is_padded)?,
            Layout::Labelled { labels } => self.cut_labelled(line, labels),
        }
        Ok(())
    }

    /// Replaces the fields by those of a line of a CSV.
    pub(crate) fn cut_delimited(&mut self, line: &str, delimiter: u8) -> Result<(), CutError> {
        self.text.clear();
        self.ranges.clear();
        if memchr(b'"', line.as_bytes()).is_none() {
            self.split(line, delimiter);
            return Ok(());
        }
        let index = DELIMITERS.iter().position(|known| *known == delimiter);
        let parser = &mut self.parsers[index.unwrap_or_default()];
        if self.unquoted.len() <= line.len() {
            self.unquoted.resize(line.len() + 1, 0);
            self.ends.resize(line.len() + 1, 0);
        }
        parser.reset();
        let (mut bytes, mut fields) = (0, 0);
        let mut result = ReadRecordResult::InputEmpty;
        for part in [line, "\n"] {
            if result != ReadRecordResult::InputEmpty {
                return Err(CutError::UnclosedQuote);
            }
            let (output, ends) = (&mut self.unquoted[bytes..], &mut self.ends[fields..]);
            let (new_result, _, new_bytes, new_fields) =
                parser.read_record(part.as_bytes(), output, ends);
            result = new_result;
            bytes += new_bytes;
            fields += new_fields;
        }
        if result != ReadRecordResult::Record {
            return Err(CutError::UnclosedQuote);
        }
        // The parser removes only ASCII characters, so the text is still UTF-8.
        self.text
            .push_str(str::from_utf8(&self.unquoted[..bytes]).unwrap_or_default());
        let mut start = 0;
        for end in &self.ends[..fields] {
            self.ranges.push(start..*end);
            start = *end;
        }
        Ok(())
    }

    /// Cuts a line at each `delimiter`.
    fn split(&mut self, line: &str, delimiter: u8) {
        self.text.push_str(line);
        let mut start = 0;
        for end in memchr_iter(delimiter, line.as_bytes()).chain([line.len()]) {
            self.ranges.push(start..end);
            start = end + 1;
        }
    }

    fn cut_aligned(
        &mut self,
        line: &str,
        names: &[Range<usize>],
        is_header_padded: bool,
    ) -> Result<(), CutError> {
        self.text.push_str(line);
        self.ranges.resize(names.len(), 0..0);
        let is_aligned = align(line, names, &mut self.ranges).is_some();
        // A row without padding has no empty value, and only luck would align a sentence so.
        let is_line_padded = is_padded(line);
        if is_aligned && (is_line_padded || self.ranges.iter().all(|value| !value.is_empty())) {
            return Ok(());
        }
        self.ranges.clear();
        self.ranges.extend(words(line).map(|word| word.bytes));
        let is_like_sentence = is_header_padded && !is_line_padded;
        match (self.len() == names.len(), is_like_sentence) {
            (true, false) => Ok(()),
            (false, true) => Err(CutError::Sentence),
            _ => Err(CutError::Misaligned),
        }
    }

    fn cut_labelled(&mut self, line: &str, labels: &[String]) {
        self.ranges.resize(labels.len(), 0..0);
        for (label, value) in labelled_values(line) {
            if let Some(index) = labels.iter().position(|known| is_same_name(known, label)) {
                self.ranges[index] = self.text.len()..self.text.len() + value.len();
                self.text.push_str(value);
            }
            if self.ranges.iter().all(|value| !value.is_empty()) {
                break;
            }
        }
    }
}

/// Letter case does not matter in a name, nor whether a space or a dash stands for an underscore.
pub fn is_same_name(a: &str, b: &str) -> bool {
    let normal = |byte: u8| match byte {
        b' ' | b'-' => b'_',
        _ => byte.to_ascii_lowercase(),
    };
    a.len() == b.len() && a.bytes().map(normal).eq(b.bytes().map(normal))
}

/// The fields of a drawn row that has a `|` within a value. `None` unless the row has another `|`
/// at the end of each of the `widths`.
///
/// A shell pads a value to its width on the screen, where a character outside of ASCII takes up to
/// two columns. After such a character, only a `|` that follows a space can end the field.
fn cut_at_widths(line: &str, widths: &[usize]) -> Option<Vec<Range<usize>>> {
    let mut ranges = Vec::new();
    let mut start = 0;
    for width in widths {
        let (mut least, mut most) = (0, 0);
        let rest = &line[start..];
        let (length, _) = rest.char_indices().find(|&(offset, c)| {
            let has_width = (least..=most).contains(width);
            let is_end = c == '|' && has_width && (least == most || rest[..offset].ends_with(' '));
            if c.is_ascii() {
                least += 1;
                most += 1;
            } else {
                most += 2;
            }
            is_end
        })?;
        ranges.push(start..start + length);
        start += length + 1;
    }
    ranges.push(start..line.len());
    Some(ranges)
}

/// Assigns the words of a line to the columns, and sets the bytes of their `values`. `None` unless
/// each value starts or ends where the name of its column does, stays clear of other names, and
/// has no padding within it.
fn align(line: &str, names: &[Range<usize>], values: &mut [Range<usize>]) -> Option<()> {
    let mut column = 0;
    for word in words(line) {
        while names
            .get(column + 1)
            .is_some_and(|next| next.start < word.chars.end)
        {
            column += 1;
        }
        let (name, value) = (names.get(column)?, values.get_mut(column)?);
        if column > 0 && word.chars.start < names[column - 1].end {
            return None;
        }
        let is_first = value.end == 0;
        if !is_first && word.bytes.start == value.end + 1 {
            value.end = word.bytes.end;
        } else if is_first && (word.chars.start == name.start || word.chars.end == name.end) {
            *value = word.bytes;
        } else {
            return None;
        }
    }
    Some(())
}

fn is_padded(line: &str) -> bool {
    line.trim_start().contains("  ")
}

/// The position of a word in its line.
struct Word {
    chars: Range<usize>,
    bytes: Range<usize>,
}

fn words(line: &str) -> impl Iterator<Item = Word> {
    let is_space = |byte: &u8| matches!(byte, b' ' | b'\t');
    let (bytes, is_ascii) = (line.as_bytes(), line.is_ascii());
    let (mut position, mut offset) = (0, 0);
    std::iter::from_fn(move || {
        let spaces = bytes[offset..].iter().position(|byte| !is_space(byte))?;
        let start = offset + spaces;
        let length = bytes[start..].iter().position(is_space);
        offset = length.map_or(bytes.len(), |length| start + length);
        let chars = if is_ascii {
            offset - start
        } else {
            line[start..offset].chars().count()
        };
        position += spaces + chars;
        Some(Word {
            chars: position - chars..position,
            bytes: start..offset,
        })
    })
}

/// The pairs of a line such as `Topic: orders Partition:0`. A value is one word.
fn labelled_values(line: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut words = line.split_ascii_whitespace().peekable();
    std::iter::from_fn(move || {
        let (label, value) = words.find_map(|word| {
            // For a short word, this is twice as fast as `split_once`.
            let colon = word.bytes().position(|byte| byte == b':')?;
            Some((&word[..colon], &word[colon + 1..]))
        })?;
        if !value.is_empty() {
            return Some((label, value));
        }
        let value = words.next_if(|word| !word.ends_with(':'));
        Some((label, value.unwrap_or_default()))
    })
}
