//! The checksum at the end of each stored value that has none in its own format.

/// Size of the checksum.
pub(crate) const CHECKSUM_BYTES: usize = 4;

/// Returns the content, followed by its CRC-32 in little-endian order.
pub fn with_checksum(content: &[u8]) -> Vec<u8> {
    [content, &crc32fast::hash(content).to_le_bytes()].concat()
}

/// Returns the content of a value; `None` if the checksum does not match.
///
/// No value is stored without content. Four zero bytes would be a valid checksum of none, but they
/// are what remains of a big-endian number that is cut short.
pub(crate) fn without_checksum(value: &[u8]) -> Option<&[u8]> {
    let (content, sum) = value.split_last_chunk::<CHECKSUM_BYTES>()?;
    let is_intact = !content.is_empty() && crc32fast::hash(content).to_le_bytes() == *sum;
    is_intact.then_some(content)
}
