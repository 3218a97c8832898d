//! Packs: successive size records in one value, without loss.
//!
//! A store needs much more time and space for 240 keys than for one value that has all their
//! content.
//!
//! A pack begins with the byte 1 and the number of its records. Each record then has four varints,
//! followed by its value. The varints are:
//!
//! 1. The milliseconds since the previous record.
//! 2. The logical part of the timestamp.
//! 3. The number of revisions since the previous record.
//! 4. The length of the value. A length of 0 means that the record has the same value as the
//!    previous record.

use leasehold_format::codec::DecodeError;
use leasehold_format::codec::reader::{self, Reader, invalid};
use leasehold_format::model::hlc::{HybridTimestamp, MAX_PHYSICAL};
use leasehold_metastorage::store::{Bytes, Entry, Revision};

use crate::records::checksum::without_checksum;
use crate::records::keys::{RecordError, SIZE_PREFIX, checked, size_key, timestamp_in_key};
use crate::records::sizes::layout::LayoutError;

/// First byte of a pack.
const VERSION: u8 = 1;

const MAX_RECORDS_PER_PACK: usize = 2_000;

/// Replaces a size record whose checksum is wrong, because that can be empty or have any length. It
/// has no checksum, so readers still find the damage.
const DAMAGED_SIZE_RECORD: &[u8] = &[0];

/// A size record in a pack.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PackedSizeRecord {
    /// The time in the key of the size record.
    pub time: HybridTimestamp,
    /// The revision that stored the size record and its batch.
    pub revision: Revision,
    /// The value of the size record, with its checksum. It is not empty.
    pub value: Bytes,
}

impl PackedSizeRecord {
    /// Returns `None` if the key is not that of a size record. The value is not decoded, so
    /// packing keeps the versions and fields of newer releases.
    pub(super) fn from_entry(entry: &Entry) -> Option<Self> {
        let value = if without_checksum(&entry.value).is_some() {
            entry.value.clone()
        } else {
            DAMAGED_SIZE_RECORD.into()
        };
        Some(Self {
            time: timestamp_in_key(SIZE_PREFIX, &entry.key)?,
            revision: entry.mod_revision,
            value,
        })
    }

    fn into_entry(self) -> Entry {
        Entry {
            key: size_key(self.time),
            value: self.value,
            create_revision: self.revision,
            mod_revision: self.revision,
            version: 1,
        }
    }
}

/// Encodes 1 to 2,000 size records, in ascending order of time. The result has no checksum yet.
pub fn encode(size_records: &[PackedSizeRecord]) -> Vec<u8> {
    let mut out = vec![VERSION];
    reader::put(&mut out, size_records.len() as i64);
    let mut previous: Option<&PackedSizeRecord> = None;
    for size_record in size_records {
        let time = previous.map_or(0, |previous| previous.time.physical());
        let revision = previous.map_or(0, |previous| previous.revision);
        reader::put(
            &mut out,
            size_record.time.physical().wrapping_sub(time) as i64,
        );
        reader::put(&mut out, size_record.time.logical().into());
        reader::put(&mut out, size_record.revision.wrapping_sub(revision) as i64);
        if previous.is_some_and(|previous| previous.value == size_record.value) {
            reader::put(&mut out, 0);
        } else {
            reader::put(&mut out, size_record.value.len() as i64);
            out.extend_from_slice(&size_record.value);
        }
        previous = Some(size_record);
    }
    out
}

/// Decodes a pack, without its checksum, into the size records that [`encode`] was given.
///
/// # Errors
/// If the bytes are not a pack, or one of a newer release.
pub fn decode(bytes: &[u8]) -> Result<Vec<PackedSizeRecord>, LayoutError> {
    let mut reader = Reader::new(bytes);
    match reader.u8("version")? {
        VERSION => {}
        version => return Err(LayoutError::Unknown("version", version)),
    }
    let count = reader.count("rows", 1..=MAX_RECORDS_PER_PACK as i64, 4)?;
    let mut size_records = Vec::with_capacity(count);
    for _ in 0..count {
        size_records.push(decode_size_record(&mut reader, size_records.last())?);
    }
    reader.finish("pack")?;
    Ok(size_records)
}

fn decode_size_record(
    reader: &mut Reader<'_>,
    previous: Option<&PackedSizeRecord>,
) -> Result<PackedSizeRecord, DecodeError> {
    let offset = reader.offset();
    let elapsed = reader.ranged("time", 0..=MAX_PHYSICAL as i64)? as u64;
    let logical = reader.ranged("logical time", 0..=u16::MAX.into())? as u16;
    let physical = previous.map_or(0, |previous| previous.time.physical()) + elapsed;
    let time = HybridTimestamp::new(physical, logical)
        .map_err(|error| invalid(offset, "time", error.to_string()))?;
    let revision = previous.map_or(0, |previous| previous.revision);
    let revision = revision.wrapping_add(reader.varint("revision")? as u64);
    let value = match (reader.count("length", 0..=i64::MAX, 1)?, previous) {
        (0, Some(previous)) => previous.value.clone(),
        (0, None) => {
            return Err(invalid(
                offset,
                "length",
                "the first size record has no value",
            ));
        }
        (length, _) => reader.take(length, "size record")?.into(),
    };
    Ok(PackedSizeRecord {
        time,
        revision,
        value,
    })
}

/// Turns a stored pack back into the entries that its size records were before packing, with their
/// keys and revisions.
pub(crate) fn unpack(pack: &Entry) -> Result<Vec<Entry>, RecordError> {
    const WHAT: &str = "packed size records";
    let size_records = decode(checked(WHAT, pack)?).map_err(|error| error.in_entry(WHAT, pack))?;
    Ok(size_records
        .into_iter()
        .map(PackedSizeRecord::into_entry)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pack_has_known_bytes() {
        let size_record = |physical, logical, revision, value: &[u8]| PackedSizeRecord {
            time: HybridTimestamp::new(physical, logical).unwrap(),
            revision,
            value: value.into(),
        };
        let size_records = [
            size_record(100, 0, 7, b"ab"),
            size_record(2_600, 0, 8, b"ab"),
            size_record(2_600, 1, 13, b"c"),
        ];
        let bytes = b"\x01\x04\x65\x01\x08\x03ab\xc5\x13\x01\x02\x01\x01\x02\x06\x02c";
        assert_eq!(encode(&size_records), bytes);
        assert_eq!(decode(bytes).unwrap(), size_records);
    }
}
