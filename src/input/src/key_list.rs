//! Reads the file of `leasehold hot --file`: one key per line, optionally followed by a tab and a
//! weight. The file can have any size, because only one line is in memory.

use std::io::{BufReader, Read};

use leasehold_format::model::ids::shorten;
use leasehold_text::encoding::{self, to_utf8};
use leasehold_text::numbers::count;
use thiserror::Error;

use crate::layout::Fields;
use crate::line_reader::{LineError, LineReader};
use crate::whole_number;

/// Bytes that are read at once.
const READ_BYTES: usize = 64 << 10;

/// Why a list of keys can't be read.
#[derive(Debug, Error)]
#[error("line {line}: {reason}")]
pub struct KeyListError {
    line: u64,
    reason: String,
}

/// Counts the kinds of lines in a list of keys.
#[derive(Debug, Default)]
pub struct LineCounts {
    /// All lines with a key.
    pub keys: u64,
    weighted: u64,
}

impl LineCounts {
    /// A warning if the file is valid, but may have been meant in another way.
    pub fn warning(&self) -> Option<String> {
        let unweighted = self.keys - self.weighted;
        (self.weighted > 0 && unweighted > 0).then(|| {
            format!(
                "no weight in {} of {} lines: each of them counts as a key of weight 1",
                count(unweighted),
                count(self.keys)
            )
        })
    }
}

/// Calls `add` with each key and its weight, which is 1 by default. Skips blank lines, and spaces
/// around keys and weights.
///
/// # Errors
/// If the input can't be read, a line is invalid, or `add` fails. Also if half of the lines are
/// like `a,100`, because that can be a key or a key with its weight.
pub fn read(
    input: &mut dyn Read,
    add: &mut dyn FnMut(&str, u64) -> Result<(), String>,
) -> Result<LineCounts, KeyListError> {
    let mut input = BufReader::with_capacity(READ_BYTES, to_utf8(input));
    let mut lines = LineReader::new(&mut input);
    let mut counts = LineCounts::default();
    let mut fields = Fields::default();
    let mut like_csv = 0;
    let mut first_like_csv = None;
    for line in 1.. {
        let failed = |reason| KeyListError { line, reason };
        let text = match lines.next_line() {
            Ok(Some(bytes)) => encoding::validate(bytes).map_err(|cause| cause.to_string()),
            Ok(None) => break,
            Err(error @ LineError::TooLong) => Err(format!("{error}: write one key on each line")),
            Err(error) => Err(error.to_string()),
        };
        let text = text.map_err(failed)?;
        if text.trim_ascii().is_empty() {
            continue;
        }
        let (key, weight) = parse_line(text, &mut fields).map_err(failed)?;
        counts.keys += 1;
        if weight.is_some() {
            counts.weighted += 1;
        } else if ends_like_csv(key) {
            like_csv += 1;
            first_like_csv.get_or_insert_with(|| failed(describe_ambiguous(key)));
        }
        add(key, weight.unwrap_or(1)).map_err(failed)?;
    }
    match first_like_csv {
        Some(error) if 2 * like_csv >= counts.keys => Err(error),
        _ => Ok(counts),
    }
}

fn describe_ambiguous(line: &str) -> String {
    format!(
        "`{}` can be a key, or a key and its weight. If the number is a weight, put a tab before \
         it. If it is part of the key, end each line with a tab and 1",
        shorten(line)
    )
}

/// Splits a line into key and weight.
fn parse_line<'a>(line: &'a str, fields: &'a mut Fields) -> Result<(&'a str, Option<u64>), String> {
    if line.starts_with('\u{feff}') {
        return Err("a byte order mark within the file: remove it".to_owned());
    }
    // Split at the last tab, because a key may itself contain tabs if a weight follows it. Empty
    // columns after a weight don't count.
    let split = line.trim_ascii_end().rsplit_once('\t');
    let Some((key, weight)) = split.or_else(|| line.rsplit_once('\t')) else {
        return Ok((line.trim_ascii(), None));
    };
    let (mut key, mut weight) = (key.trim_ascii(), weight.trim_ascii());
    // Quotes may be part of a key, unless the weight shows that all fields have them.
    if key.starts_with('"')
        && weight.starts_with('"')
        && fields
            .cut_delimited(&format!("{key}\t{weight}"), b'\t')
            .is_ok()
        && fields.len() == 2
    {
        key = fields.get(0);
        weight = fields.get(1);
    }
    match whole_number::parse(weight) {
        Some(weight) => Ok((key, Some(weight))),
        None => Err(format!(
            "`{}` is not a weight: expected a whole number without separators after the tab",
            shorten(weight)
        )),
    }
}

/// Whether a line ends with a comma or a semicolon and a number, which can be in quotes.
fn ends_like_csv(line: &str) -> bool {
    let rest =
        line.trim_end_matches(|c| matches!(c, '0'..='9' | '.' | 'E' | 'e' | '+' | '"' | ' '));
    let last = line[rest.len()..].trim_matches(['"', ' ']);
    rest.ends_with([',', ';']) && whole_number::parse(last).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys with their weights, followed by the warning or the error.
    fn parse(mut text: &[u8]) -> Vec<String> {
        let mut found = Vec::new();
        let result = read(&mut text, &mut |key, weight| {
            found.push(format!("{key}={weight}"));
            Ok(())
        });
        match result {
            Ok(counts) => found.extend(counts.warning()),
            Err(error) => found.push(error.to_string()),
        }
        found
    }

    #[test]
    fn forms_of_the_same_list_give_the_same_keys() {
        for text in [
            "a b\t3\né\t1200",
            "a b\t3\ré\t1200\r",
            "\u{feff} a b \t 3\r\n  \r\né\t1.2e3\t\r\n\t\t\r\n",
            "\"a b\"\t\"3\"\n\"é\"\t\"1200.0\"\n",
        ] {
            assert_eq!(parse(text.as_bytes()), ["a b=3", "é=1200"], "{text:?}");
        }
    }

    #[test]
    fn doubts_and_errors_are_reported() {
        for (text, expected) in [
            (&b"a,3\nb;4\n"[..], "line 1: `a,3` can be a key, or"),
            (b"key,weight\n\"a\", \"3\"", "line 2: `\"a\", \"3\"` can be"),
            (b"a,3\t1\n", "a,3=1"),
            (b"Title\na\t3\n", "no weight in 1 of 2 lines"),
            (b"a,3\nb\nc,d", "c,d=1"),
            (b"\"a \"\"b\"\"\"\t\"3\"\n", "a \"b\"=3"),
            (b"a\r\n\rZo\xeb\n", "line 3: the text is not UTF-8"),
            (b"a\0\n\0", "line 1: a zero byte"),
            (b"a\n\xef\xbb\xbfa\n", "line 2: a byte order mark"),
            (b"a\t\n", "line 1: `` is not a weight"),
        ] {
            let found = parse(text);
            assert!(found.last().unwrap().starts_with(expected), "{found:?}");
        }
    }
}
