//! Finds the line of a byte in a text, for an error.

/// The number of the line that has this byte, from 1. A line ends with LF, CR or both.
pub fn line_at(text: &[u8], offset: usize) -> usize {
    let ends_line = |index: &usize| match text.get(*index) {
        Some(b'\r') => text.get(index + 1) != Some(&b'\n'),
        byte => byte == Some(&b'\n'),
    };
    1 + (0..offset).filter(ends_line).count()
}
