//! The stored record: the value of a key in the store, a payload in any format behind a header.
//!
//! The header has the payload's format, its length and a checksum, so that damage is found before
//! the payload is decoded. This also finds a `compact-v1` batch that is cut exactly before its
//! section for zones, which can be a valid batch without zones.
//!
//! A `columnar` batch has such a header already and is stored without another one.

use crate::codec::format::{DecodeError, DecodeLimits, Decoded, Format};
pub use crate::codec::header::RecordFormatError;
use crate::codec::header::{RECORD_MAGIC, checksum, verify_header};
use crate::codec::{columnar, decode_lenient};

/// The first four bytes of a stored record. No format of a batch starts with them, so a record can
/// be distinguished from a bare batch.
pub const MAGIC: [u8; 4] = RECORD_MAGIC;

/// Version of the header.
const VERSION: u8 = 1;

/// Bytes before the payload: magic, version, format, payload length, CRC-32.
const HEADER_SIZE: usize = 14;

/// A batch as it is stored under a key, after its header and checksum have been verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record<'a> {
    /// Format of the payload.
    pub format: Format,
    /// The encoded batch.
    pub payload: &'a [u8],
}

impl Record<'_> {
    /// Decodes the payload, as [`decode_as`](crate::codec::decode_as) does.
    pub fn decode(&self) -> Result<Decoded, DecodeError> {
        self.decode_lenient()?.without_doubt()
    }

    /// Decodes the payload, as [`decode_lenient`] does.
    pub fn decode_lenient(&self) -> Result<Decoded, DecodeError> {
        match self.format {
            // `decode_record` has verified the checksum.
            Format::Columnar => {
                columnar::decode_verified(self.payload, DecodeLimits::default().max_leases)
            }
            format => decode_lenient(Some(format), self.payload),
        }
    }
}

/// Bytes before the payload in a record of this format.
#[doc(hidden)]
pub const fn header_size(format: Format) -> usize {
    match format {
        Format::Columnar => 0,
        _ => HEADER_SIZE,
    }
}

/// Whether bytes start with the magic of a record.
pub fn is_record(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC) || bytes.starts_with(&columnar::MAGIC)
}

/// Puts a header before a payload of less than 4 GiB. Returns a `columnar` payload unchanged.
///
/// For [`Format::Compact`] the payload is decoded to find its variant. A caller that has the batch
/// saves this time with [`Format::variant_for`].
pub fn encode_record(format: Format, payload: &[u8]) -> Result<Vec<u8>, RecordFormatError> {
    if format == Format::Compact {
        let decoded =
            decode_lenient(Some(format), payload).map_err(|_| RecordFormatError::NotARecord)?;
        return encode_record(decoded.format, payload);
    }
    if format == Format::Columnar {
        return if payload.starts_with(&columnar::MAGIC) {
            Ok(payload.to_vec())
        } else {
            Err(RecordFormatError::NotARecord)
        };
    }
    let Ok(len) = u32::try_from(payload.len()) else {
        return Err(RecordFormatError::PayloadTooLarge(payload.len()));
    };
    let mut record = Vec::with_capacity(HEADER_SIZE + payload.len());
    record.extend_from_slice(&MAGIC);
    record.extend_from_slice(&[VERSION, format_code(format)]);
    record.extend_from_slice(&len.to_le_bytes());
    let crc = checksum(&record, payload);
    record.extend_from_slice(&crc.to_le_bytes());
    record.extend_from_slice(payload);
    Ok(record)
}

/// Verifies a record. Fails if other bytes follow it.
pub fn decode_record(bytes: &[u8]) -> Result<Record<'_>, RecordFormatError> {
    if bytes.starts_with(&columnar::MAGIC) {
        columnar::header::verify(bytes)?;
        return Ok(Record {
            format: Format::Columnar,
            payload: bytes,
        });
    }
    let ([.., code], payload) = verify_header::<6>(bytes, MAGIC, VERSION, HEADER_SIZE as u64)?;
    // Checked after the checksum: a flipped bit in this byte is damage, not an unknown format.
    let format = Format::ALL
        .into_iter()
        .find(|format| *format != Format::Columnar && format_code(*format) == *code)
        .ok_or(RecordFormatError::UnknownFormat(*code))?;
    Ok(Record { format, payload })
}

/// The code of a format in the header. Codes are never reused.
#[doc(hidden)]
pub const fn format_code(format: Format) -> u8 {
    match format {
        Format::Naive => 1,
        Format::CompactV1TablesOnly => 2,
        Format::CompactV1 => 3,
        Format::CompactV2 => 4,
        // Reserved: a columnar batch has no record header.
        Format::Columnar => 5,
        // Reserved: a record has the code of the variant.
        Format::Compact => 6,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::batch::LeaseBatch;

    #[test]
    fn records_round_trip() {
        let columnar = crate::codec::encode(Format::Columnar, &LeaseBatch::default()).unwrap();
        for format in Format::ALL {
            let payload = match format {
                Format::Columnar => columnar.as_slice(),
                _ => b"payload",
            };
            let record = encode_record(format, payload).unwrap();
            assert_eq!(decode_record(&record), Ok(Record { format, payload }));
        }
    }

    #[test]
    fn unknown_format_or_version_is_reported_after_the_checksum() {
        let mut record = encode_record(Format::Naive, b"payload").unwrap();
        record[5] = 77;
        assert!(matches!(
            decode_record(&record),
            Err(RecordFormatError::Checksum { .. })
        ));
        let crc = checksum(&record[..HEADER_SIZE - 4], b"payload");
        record[HEADER_SIZE - 4..HEADER_SIZE].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(
            decode_record(&record),
            Err(RecordFormatError::UnknownFormat(77))
        );
        record[4] = 9;
        assert!(matches!(
            decode_record(&record),
            Err(RecordFormatError::Checksum { .. })
        ));
        let crc = checksum(&record[..HEADER_SIZE - 4], b"payload");
        record[HEADER_SIZE - 4..HEADER_SIZE].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(
            decode_record(&record),
            Err(RecordFormatError::UnknownVersion(9))
        );
        assert_eq!(
            decode_record(b"\x01\xef\xbe\x43"),
            Err(RecordFormatError::NotARecord)
        );
    }
}
