//! Verifies the header that protects a batch in the store: magic, version, length and CRC-32. It is
//! shared by `columnar` batches and by the [stored record](crate::codec::record), which wraps a
//! batch of any other format.

use thiserror::Error;

/// The first four bytes of a stored record; see [`record`](crate::codec::record). No format starts
/// with them.
pub(crate) const RECORD_MAGIC: [u8; 4] = *b"\x89LHR";

/// Verifies a header: N bytes that begin with magic and version, the length (u32), and the CRC-32
/// of all other bytes. The stored length excludes `uncounted` bytes. Returns the N bytes and the
/// payload.
pub(crate) fn verify_header<const N: usize>(
    bytes: &[u8],
    magic: [u8; 4],
    version: u8,
    uncounted: u64,
) -> Result<(&[u8; N], &[u8]), RecordFormatError> {
    let mut pairs = bytes.iter().zip(&magic);
    if pairs.any(|(found, magic)| found != magic) {
        return Err(RecordFormatError::NotARecord);
    }
    let length_error = |expected| RecordFormatError::Length {
        expected,
        found: bytes.len(),
    };
    let parts = bytes.split_first_chunk::<N>().and_then(|(first, rest)| {
        let (len, rest) = rest.split_first_chunk::<4>()?;
        let (crc, payload) = rest.split_first_chunk::<4>()?;
        Some((first, len, crc, payload))
    });
    let (first, len, crc, payload) = parts.ok_or_else(|| length_error(N as u64 + 8))?;
    let expected = u64::from(u32::from_le_bytes(*len)) + uncounted;
    if expected != bytes.len() as u64 {
        return Err(length_error(expected));
    }
    let stored = u32::from_le_bytes(*crc);
    let computed = checksum(bytes.get(..N + 4).unwrap_or_default(), payload);
    if stored != computed {
        return Err(RecordFormatError::Checksum { stored, computed });
    }
    // The version is checked after the checksum, which all versions have in the same place. So a
    // damaged version byte is reported as damage, not as data of another release.
    if let Some(found) = bytes.get(4).filter(|found| **found != version) {
        return Err(RecordFormatError::UnknownVersion(*found));
    }
    Ok((first, payload))
}

/// The CRC-32 of the bytes before and after the checksum.
pub(crate) fn checksum(header: &[u8], payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(header);
    hasher.update(payload);
    hasher.finalize()
}

/// Why bytes are not a valid stored record.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RecordFormatError {
    /// The magic is missing.
    #[error(
        "byte 0: not a stored record: expected the magic 89 4c 48 52, or 89 4c 48 43 of columnar"
    )]
    NotARecord,
    /// Another release wrote the record.
    #[error("byte 4: version {0} is not supported: another release wrote it")]
    UnknownVersion(u8),
    /// The record is intact, but a newer release wrote its payload.
    #[error("byte 5: format code {0} is not supported: a newer release wrote it")]
    UnknownFormat(u8),
    /// The number of bytes differs from the length in the header.
    #[error(
        "byte {at}: the length in the header is {expected} bytes, but there are {found}: {why}",
        at = (*found as u64).min(*expected),
        why = if (*found as u64) < *expected { "truncated" } else { "trailing bytes" }
    )]
    Length {
        /// Number of bytes according to the header, or the size of the smallest record.
        expected: u64,
        /// Number of bytes.
        found: usize,
    },
    /// The record is damaged.
    #[error(
        "the checksum {stored:08x} in the header does not match the content ({computed:08x}): the record \
         is damaged"
    )]
    Checksum {
        /// Checksum in the header.
        stored: u32,
        /// Checksum of the content.
        computed: u32,
    },
    /// The payload does not fit the length field.
    #[error("a payload of {0} bytes is above the stored record's limit of 2^32 - 1")]
    PayloadTooLarge(usize),
}
