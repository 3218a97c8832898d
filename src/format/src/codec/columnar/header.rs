//! The header of a `columnar` batch: magic, version, length and checksum. The other formats need
//! the header of the [stored record](crate::codec::record) for that; a `columnar` batch is stored
//! without it.

use crate::codec::format::{DecodeError, DecodeErrorKind};
use crate::codec::header::{RecordFormatError, checksum, verify_header};
use crate::codec::reader::{decode_error, invalid};

/// The first 4 bytes.
pub(crate) const MAGIC: [u8; 4] = *b"\x89LHC";

/// The only version that is written and read.
pub const VERSION: u8 = 3;

/// Magic (4 bytes), version (1), length of the whole batch (4), CRC-32 of all other bytes (4).
pub(crate) const HEADER_SIZE: usize = 13;

/// Writes the header of the batch that begins at `start` and has [`HEADER_SIZE`] bytes reserved for
/// it. Returns `None` if the batch has 4 GiB or more.
pub(crate) fn write(out: &mut [u8], start: usize) -> Option<()> {
    let batch = out.get_mut(start..)?;
    let len = u32::try_from(batch.len()).ok()?.to_le_bytes();
    let (header, columns) = batch.split_first_chunk_mut::<HEADER_SIZE>()?;
    let (checked, crc) = header.split_at_mut(HEADER_SIZE - 4);
    checked.copy_from_slice([&MAGIC[..], &[VERSION], &len].concat().as_slice());
    crc.copy_from_slice(&checksum(checked, columns).to_le_bytes());
    Some(())
}

/// Verifies magic, version, length and checksum.
pub(crate) fn verify(bytes: &[u8]) -> Result<(), RecordFormatError> {
    verify_header::<5>(bytes, MAGIC, VERSION, 0).map(|_| ())
}

impl From<RecordFormatError> for DecodeError {
    fn from(error: RecordFormatError) -> Self {
        match error {
            RecordFormatError::NotARecord => {
                let what = "not a columnar batch, which starts with 89 4c 48 43";
                invalid(0, "magic", what)
            }
            RecordFormatError::Length { expected, found } if expected > found as u64 => {
                let missing = usize::try_from(expected - found as u64).unwrap_or(usize::MAX);
                decode_error(found, "length", DecodeErrorKind::Truncated { missing })
            }
            RecordFormatError::Length { expected, found } => {
                let what = format!("{expected}, but the batch has {found} bytes");
                invalid(5, "length", what)
            }
            RecordFormatError::Checksum { stored, computed } => {
                let what = format!("{stored:08x} does not match the content ({computed:08x})");
                invalid(9, "checksum", what)
            }
            RecordFormatError::UnknownVersion(version) => {
                let what = format!("{version} is not supported: another release wrote it");
                invalid(4, "version", what)
            }
            other => invalid(4, "version", other.to_string()),
        }
    }
}
