//! Byte formats of lease batches.
//!
//! [`encode`] and [`decode`] convert a whole batch in any [`Format`], [`delta`] the changes between
//! two batches. [`record`] adds the header that batches have in a store.

#[doc(hidden)]
pub mod bits;
#[cfg(feature = "measure")]
pub mod breakdown;
#[doc(hidden)]
pub mod columnar;
mod compact;
pub mod delta;
mod dictionary;
mod doubts;
#[doc(hidden)]
pub mod format;
#[doc(hidden)]
pub mod groups;
mod header;
#[doc(hidden)]
pub mod integers;
#[doc(hidden)]
pub mod mutf8;
mod naive;
#[doc(hidden)]
pub mod reader;
pub mod record;
#[cfg(feature = "measure")]
pub mod samples;
#[cfg(feature = "measure")]
pub mod steps;
mod varint_words;

pub use crate::codec::columnar::LeaseBatchView;
pub use crate::codec::delta::{DeltaError, DeltaFrame, DeltaLog, is_delta};
pub use crate::codec::format::{
    DecodeError, DecodeErrorKind, DecodeLimits, Decoded, EncodeError, Format, MAX_PACKED,
    UnknownFormat,
};
pub use crate::codec::naive::{naive_row_size, naive_size};
use crate::codec::reader::{decode_error, invalid};
use crate::model::batch::LeaseBatch;

/// Encodes a batch.
///
/// # Errors
/// If the format can't represent the batch. [`Format::Compact`] fails for a batch that needs
/// `compact-v2`, because no release of Ignite could read the result.
pub fn encode(format: Format, batch: &LeaseBatch) -> Result<Vec<u8>, EncodeError> {
    let mut out = Vec::new();
    match format {
        Format::Naive => naive::encode(batch, &mut out)?,
        Format::Columnar => columnar::encode(batch, &mut out)?,
        Format::Compact if batch.first_zone().is_none() => {
            compact::encode(batch, Format::CompactV1TablesOnly, &mut out)?;
        }
        Format::Compact => compact::encode(batch, Format::CompactV1, &mut out)?,
        variant => compact::encode(batch, variant, &mut out)?,
    }
    Ok(out)
}

/// Decodes a batch in any format.
///
/// # Errors
/// If the bytes are not a valid batch, or are ambiguous (see [`decode_lenient`]). The error names
/// the offset and the field:
///
/// ```
/// let error = leasehold_format::decode(b"\x02\xef\xbe\x43").unwrap_err();
/// assert_eq!((error.offset, error.field), (4, "minimum expiration"));
/// ```
pub fn decode(bytes: &[u8]) -> Result<Decoded, DecodeError> {
    decode_with(bytes, DecodeLimits::default())
}

/// Like [`decode`], with other limits.
pub fn decode_with(bytes: &[u8], limits: DecodeLimits) -> Result<Decoded, DecodeError> {
    decode_any(bytes, limits)?.without_doubt()
}

/// Like [`decode_as`], or like [`decode`] without a `format`, but also accepts `compact-v1` bytes
/// that are ambiguous. [`Decoded::doubt`] then says what is uncertain:
///
/// * With more than 8 node ids under at most 8 names, a lease with a candidate can have several
///   readings. It gets the holder and the candidate that Ignite reads, which can be wrong.
/// * A batch that is cut off before its distribution zones has only its tables.
pub fn decode_lenient(format: Option<Format>, bytes: &[u8]) -> Result<Decoded, DecodeError> {
    match format {
        Some(format) => decode_expected(format, bytes),
        None => decode_any(bytes, DecodeLimits::default()),
    }
}

fn decode_any(bytes: &[u8], limits: DecodeLimits) -> Result<Decoded, DecodeError> {
    match detect_format(bytes) {
        Some(format) => decode_detected(format, bytes, limits),
        None if bytes.len() < 4 => {
            let missing = 4 - bytes.len();
            let kind = DecodeErrorKind::Truncated { missing };
            Err(decode_error(bytes.len(), "magic", kind))
        }
        None => {
            let what = "not a lease batch, or a naive one that is cut off: neither the magic of \
                        columnar (894c4843) nor of compact (bytes 1 to 3 efbe43), nor a valid \
                        number of naive records";
            Err(invalid(0, "magic", what))
        }
    }
}

/// Decodes a batch and fails if it is in another format. Accepts a `compact-v1` batch without a
/// section for zones as [`Format::CompactV1`], but not the other way round. Accepts each variant as
/// [`Format::Compact`].
pub fn decode_as(format: Format, bytes: &[u8]) -> Result<Decoded, DecodeError> {
    decode_expected(format, bytes)?.without_doubt()
}

fn decode_expected(format: Format, bytes: &[u8]) -> Result<Decoded, DecodeError> {
    let mismatch = |found: &str| {
        Err(invalid(
            0,
            "format",
            format!("this is {found}, not {format}"),
        ))
    };
    if is_delta(bytes) {
        return mismatch("a delta frame");
    }
    if bytes.starts_with(&header::RECORD_MAGIC) {
        return mismatch("a stored record");
    }
    let detected = detect_format(bytes).unwrap_or(format);
    let decoded = decode_detected(detected, bytes, DecodeLimits::default())?;
    match (format, decoded.format) {
        (Format::CompactV1, Format::CompactV1TablesOnly) => Ok(decoded),
        (Format::Compact, found) if found.is_compact() => Ok(decoded),
        (expected, found) if expected == found => Ok(decoded),
        (_, found) => mismatch(found.name()),
    }
}

/// Detects the format by its magic, or `naive` by a plausible number of leases. Returns
/// [`Format::CompactV2`] for all compact formats.
fn detect_format(bytes: &[u8]) -> Option<Format> {
    if bytes.get(1..4) == Some(&compact::MAGIC) {
        Some(Format::CompactV2)
    } else if bytes.starts_with(&columnar::MAGIC) {
        Some(Format::Columnar)
    } else {
        naive::is_plausible(bytes).then_some(Format::Naive)
    }
}

fn decode_detected(
    format: Format,
    bytes: &[u8],
    limits: DecodeLimits,
) -> Result<Decoded, DecodeError> {
    match format {
        Format::Naive => naive::decode(bytes),
        Format::Columnar => columnar::decode(bytes, limits.max_leases),
        _ => compact::decode(bytes),
    }
}
