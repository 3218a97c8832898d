//! Helpers for text from outside. They convert input files from UTF-16, find the line number for an
//! error, and escape the characters that must not reach a terminal.

use std::borrow::Cow;

/// Converts text in UTF-16, as Excel and PowerShell write it. Returns all other bytes unchanged.
///
/// The text must begin with a byte order mark, which is kept, or with an ASCII character.
pub fn to_utf8(bytes: &[u8]) -> Cow<'_, [u8]> {
    let (pairs, rest) = bytes.as_chunks();
    let from_bytes = match (pairs.first(), rest) {
        (Some([0xff, 0xfe] | [1..0x80, 0]), []) => u16::from_le_bytes,
        (Some([0xfe, 0xff] | [0, 1..0x80]), []) => u16::from_be_bytes,
        _ => return Cow::Borrowed(bytes),
    };
    let units = pairs.iter().copied().map(from_bytes);
    // A batch in `naive` begins with its number of leases, which can look like the start of UTF-16
    // text. But unlike text, such a batch contains zero units.
    if units.clone().any(|unit| unit == 0) {
        return Cow::Borrowed(bytes);
    }
    match char::decode_utf16(units).collect::<Result<String, _>>() {
        Ok(text) => Cow::Owned(text.into_bytes()),
        Err(_) => Cow::Borrowed(bytes),
    }
}

/// The number of the line that has this byte, from 1. A line ends with LF, CR or both.
pub fn line_at(text: &[u8], offset: usize) -> usize {
    let ends_line = |index: &usize| match text.get(*index) {
        Some(b'\r') => text.get(index + 1) != Some(&b'\n'),
        byte => byte == Some(&b'\n'),
    };
    1 + (0..offset).filter(ends_line).count()
}

/// Escapes the characters that a terminal would execute, except for those in `kept`. This is needed
/// because stored names and the names of files can contain any character.
///
/// It can be applied to JSON too: the raw control characters that JSON allows in a string become
/// JSON's own `\u` escapes.
pub fn escape_control<'a>(text: &'a str, kept: &[char]) -> Cow<'a, str> {
    let is_escaped = |c: char| (c.is_control() || changes_direction(c)) && !kept.contains(&c);
    if !text.contains(is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::new();
    for c in text.chars() {
        if !is_escaped(c) {
            escaped.push(c);
        } else if c < ' ' {
            escaped.extend(c.escape_default());
        } else {
            // JSON allows these characters unescaped in a string. We use JSON's notation for them,
            // so that JSON output stays valid.
            escaped.push_str(&format!("\\u{:04x}", u32::from(c)));
        }
    }
    Cow::Owned(escaped)
}

/// Whether a character changes the direction in which a terminal shows the text after it (Unicode's
/// `Bidi_Control`).
fn changes_direction(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
