//! Turns the bytes of a user's text into UTF-8. Every reader of such text calls [`to_utf8`],
//! either directly or through [`read_text`].

use std::io::{self, Read};

use encoding_rs_io::DecodeReaderBytesBuilder;
use thiserror::Error;

/// Reads text without its byte order mark, and converts it if that mark stands for UTF-16, as Excel
/// and PowerShell write it. All other bytes are unchanged, so the caller still has to validate
/// them.
pub fn to_utf8(text: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new()
        .utf8_passthru(true)
        .strip_bom(true)
        .build(text)
}

/// Why bytes that have passed [`to_utf8`] are not text.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum NotText {
    /// The bytes are probably in a legacy encoding, such as Windows-1252.
    #[error("the text is not UTF-8: save it as UTF-8")]
    NotUtf8,
    /// The bytes have a zero.
    #[error(
        "a zero byte, as in binary data or in UTF-16 without a byte order mark: save the text as UTF-8"
    )]
    ZeroByte,
}

/// Checks a line, or another part of a text that has passed [`to_utf8`].
///
/// # Errors
/// If the bytes are not UTF-8, or have a zero.
pub fn validate(bytes: &[u8]) -> Result<&str, NotText> {
    if bytes.contains(&0) {
        return Err(NotText::ZeroByte);
    }
    str::from_utf8(bytes).map_err(|_| NotText::NotUtf8)
}

/// Reads a whole text. The input can be an endless pipe or device.
///
/// # Errors
/// If the input can't be read, has more than `max_bytes`, or is [not text](NotText). In the last
/// case the error names the line.
pub fn read_text(input: impl Read, max_bytes: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    to_utf8(Limited::new(input, max_bytes)).read_to_end(&mut bytes)?;
    match String::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => Ok(text),
        Ok(text) => Err(first_invalid_line(text.as_bytes())),
        Err(error) => Err(first_invalid_line(error.as_bytes())),
    }
}

/// Converts a text that is in memory already, such as the body of a request.
///
/// # Errors
/// If the bytes are [not text](NotText). The error names the line.
pub fn decode_text(bytes: &[u8]) -> io::Result<String> {
    read_text(bytes, bytes.len() as u64)
}

/// Reads all bytes of an input, without converting them.
///
/// # Errors
/// If the input can't be read, or has more than `max_bytes`.
pub fn read_limited(input: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    Limited::new(input, max_bytes).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// A reader that fails above a size, where [`Read::take`] would pretend that the input has ended.
#[derive(Debug)]
pub struct Limited<R> {
    input: io::Take<R>,
    max_bytes: u64,
}

impl<R: Read> Limited<R> {
    /// Reads at most one byte more than `max_bytes` from `input`.
    pub fn new(input: R, max_bytes: u64) -> Self {
        Self {
            input: input.take(max_bytes.saturating_add(1)),
            max_bytes,
        }
    }
}

impl<R: Read> Read for Limited<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        if self.input.limit() == 0 {
            return Err(too_large(self.max_bytes));
        }
        Ok(length)
    }
}

/// The error for an input that has more than `max_bytes`.
pub fn too_large(max_bytes: u64) -> io::Error {
    io::Error::other(format!(
        "more than {max_bytes} bytes, the limit of this command"
    ))
}

fn first_invalid_line(bytes: &[u8]) -> io::Error {
    let mut lines = bytes.split(|byte| *byte == b'\n').zip(1_u64..);
    let invalid = lines.find_map(|(line, number)| Some((validate(line).err()?, number)));
    let (cause, number) = invalid.unwrap_or((NotText::NotUtf8, 1));
    io::Error::other(format!("line {number}: {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        for bytes in [
            &b"Z\xc3\xab\n"[..],
            b"\xef\xbb\xbfZ\xc3\xab\n",
            b"\xff\xfeZ\0\xeb\0\n\0",
            b"\xfe\xff\0Z\0\xeb\0\n",
        ] {
            assert_eq!(decode_text(bytes).unwrap(), "Zë\n");
        }
    }

    #[test]
    fn other_encodings_are_refused_with_their_line() {
        for (bytes, line, cause) in [
            (&b"a\nZo\xeb\n"[..], 2, NotText::NotUtf8),
            (b"a\0\n\0", 1, NotText::ZeroByte),
            (b"\xeb\0\n\0", 1, NotText::ZeroByte),
            (b"\xff\xfe\0\0a\0\0\0", 1, NotText::ZeroByte),
        ] {
            let error = decode_text(bytes).unwrap_err();
            assert_eq!(error.to_string(), format!("line {line}: {cause}"));
        }
    }

    #[test]
    fn endless_input_ends_at_the_limit() {
        assert_eq!(read_text(&b"abcd"[..], 4).unwrap(), "abcd");
        let error = read_text(io::repeat(b'a'), 4).unwrap_err();
        assert!(error.to_string().starts_with("more than 4 bytes"));
        assert_eq!(read_limited(&b"abcd"[..], 4).unwrap(), b"abcd");
        assert!(read_limited(&b"abcde"[..], 4).is_err());
    }
}
