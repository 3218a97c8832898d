//! The byte order mark, which some editors and shells write at the start of a UTF-8 file.

/// The text without its byte order mark. Every reader of text from a user must call this.
pub fn strip_bom(text: &[u8]) -> &[u8] {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)
}
