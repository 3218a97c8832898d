//! The checksum at the end of each stored value that has none in its own format.

use crate::metastorage::store::Entry;
use crate::records::keys::RecordError;

/// Size of the checksum.
pub const CHECKSUM_BYTES: usize = 4;

/// Returns the content, followed by its CRC-32 in little-endian order.
pub fn with_checksum(content: &[u8]) -> Vec<u8> {
    [content, &crc32fast::hash(content).to_le_bytes()].concat()
}

/// Returns the content of a value.
///
/// # Errors
/// If the checksum does not match. The error calls the value `what`.
pub fn checked<'a>(what: &'static str, entry: &'a Entry) -> Result<&'a [u8], RecordError> {
    match entry.value.split_last_chunk::<CHECKSUM_BYTES>() {
        Some((content, sum)) if crc32fast::hash(content).to_le_bytes() == *sum => Ok(content),
        _ => {
            let reason = format!(
                "the checksum of `{}` does not match",
                entry.key.escape_ascii()
            );
            Err(RecordError::invalid(what, entry.mod_revision, reason))
        }
    }
}
