//! Makes a value from outside safe to quote in an error: short, and unable to forge a line or to
//! send commands to a terminal.

use std::borrow::Cow;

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
pub fn changes_direction(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
