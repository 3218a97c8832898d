//! Splits a stream into lines, which can end with LF, CR or both.

use std::io::{self, BufRead};

use memchr::memchr2;
use thiserror::Error;

/// The longest line, bytes.
pub const MAX_LINE_BYTES: usize = 1 << 20;

/// Why the next line can't be read.
#[derive(Debug, Error)]
pub enum LineError {
    /// The line has more than [`MAX_LINE_BYTES`].
    #[error("it is longer than 1 MiB")]
    TooLong,
    /// The input has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A reader that holds only one line in memory.
pub struct LineReader<'a> {
    input: &'a mut dyn BufRead,
    line: Vec<u8>,
    /// Whether the previous line has ended with CR, so that an LF after it belongs to that line.
    is_after_cr: bool,
    is_at_end: bool,
}

impl<'a> LineReader<'a> {
    /// Starts at the current position of `input`.
    pub fn new(input: &'a mut dyn BufRead) -> Self {
        Self {
            input,
            line: Vec::new(),
            is_after_cr: false,
            is_at_end: false,
        }
    }

    /// Whether the last line was ended by the end of the input, and not by a line break.
    pub(crate) const fn is_at_end(&self) -> bool {
        self.is_at_end
    }

    /// The next line without its end, or `None` at the end of the input.
    ///
    /// # Errors
    /// If the input fails, or as soon as the line is too long.
    pub fn next_line(&mut self) -> Result<Option<&[u8]>, LineError> {
        if self.is_after_cr && self.input.fill_buf()?.starts_with(b"\n") {
            self.input.consume(1);
        }
        self.line.clear();
        loop {
            let buffer = self.input.fill_buf()?;
            if buffer.is_empty() {
                self.is_at_end = true;
                return Ok(Some(self.line.as_slice()).filter(|line| !line.is_empty()));
            }
            let end = memchr2(b'\n', b'\r', buffer);
            let (part, rest) = buffer.split_at(end.unwrap_or(buffer.len()));
            self.line.extend_from_slice(part);
            if self.line.len() > MAX_LINE_BYTES {
                return Err(LineError::TooLong);
            }
            self.is_after_cr = rest.starts_with(b"\r");
            let consumed = end.map_or(buffer.len(), |end| end + 1);
            self.input.consume(consumed);
            if end.is_some() {
                return Ok(Some(&self.line));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    #[test]
    fn line_ends_can_span_two_reads() {
        for capacity in [1, 2, 3, 64] {
            let mut input = BufReader::with_capacity(capacity, &b"a\r\n\r\nbc\r\rd\n\ne"[..]);
            let mut reader = LineReader::new(&mut input);
            let mut lines = Vec::new();
            while let Some(line) = reader.next_line().unwrap() {
                lines.push(str::from_utf8(line).unwrap().to_owned());
            }
            assert_eq!(lines, ["a", "", "bc", "", "d", "", "e"]);
        }
    }

    #[test]
    fn endless_line_is_refused() {
        let mut input = BufReader::new(io::repeat(b'a'));
        let mut reader = LineReader::new(&mut input);
        assert!(matches!(reader.next_line(), Err(LineError::TooLong)));
    }
}
