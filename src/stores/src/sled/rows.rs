//! How the store's history is encoded in sled. A *row* is a key-value pair of sled, and consists of
//! a *row key* and a *record*. Each *version* of one of our keys has a row, and so does each
//! *event*, the list of keys that a revision has changed. [`Rows`] reads them as a history for the
//! functions in `mvcc`.
//!
//! The record of each row, except for chunks and spacers, ends with a CRC-32 of the row key and the
//! content. So a damaged or misplaced row is detected.
//!
//! All rows are in sled's default tree. Numbers are big-endian in row keys, and little-endian in
//! records. Four rows describe the store as a whole, each with a u64:
//!
//! | row key | record |
//! |---|---|
//! | `mformat` | the version of this encoding, which must be 2 |
//! | `mcompacted` | the revision up to which history has been deleted |
//! | `mbytes` | the size of all keys and values in sled, plus 64 bytes for each version of a key |
//! | `mroom` | the amount of data that is known to fit into sled's file |
//!
//! The row `mroom` exists only if history was deleted on a full disk. It holds the value that
//! `mbytes` had before that deletion.
//!
//! The other rows hold the data:
//!
//! | type of row | row key | record |
//! |---|---|---|
//! | version | `k`, key, revision (u64) | kind (u8), revision that created the key (u64), version number (u64), content |
//! | event | `e`, revision (u64), part (u32) | number of parts (u32), then the changed keys, each with its length (u32) |
//! | chunk or spacer | `c`, revision (u64), slot (u32), row number (u32) | a part of a large value, or nothing for a spacer |
//!
//! A **version** holds the value of a key at one revision. Its content depends on its kind:
//!
//! * Kind 0 is a tombstone, and has no content.
//! * Kind 1 contains the value itself.
//! * Kind 2 refers to chunks. It contains the slot (u32), the length (u32) and the CRC-32 of the
//!   value. The *slot* is the position of the write in its transaction.
//!
//! In the row key of a version, each zero byte of the key is written as the two bytes `0 255`, and
//! the bytes `0 1` end the key. This makes the rows sort in the same order as the keys.
//!
//! The current revision of the store is that of the last event, or the value of `mcompacted` if
//! there are no events. The rows of a large value begin with 9 spacers, and each chunk is followed
//! by 18 more.
//!
//! A second tree, `scratch`, has a single row without a meaning. Each time that sled writes the
//! page of this row again, it also moves another page out of a mostly empty part of its file. The
//! store overwrites the row to keep the file small, because it runs without sled's flusher. It need
//! not do so while it writes large values, whose many rows have the same effect.

use std::iter;
use std::ops::RangeInclusive;
use std::sync::Arc;

use ::sled::IVec;
use leasehold_metastorage::mvcc::{History, KeyVersion, Version};
use leasehold_metastorage::store::{Bytes, Range, Reason, ReasonKind, Revision, StoreError};

use crate::sled::chunks::ChunkedValue;
use crate::sled::error::{REPAIR_ADVICE, read_error};
use crate::sled::guarded::Row;
use crate::sled::overlay::{Overlay, Tree};

/// The version of the encoding in this file. A store with another version is refused.
pub(crate) const FORMAT: u64 = 2;

/// The key in sled under which a store keeps its [`FORMAT`].
pub(crate) const FORMAT_ROW: &[u8] = b"mformat";
/// The key in sled under which a store keeps its compacted revision.
pub(crate) const COMPACTED_ROW: &[u8] = b"mcompacted";
/// The key in sled under which a store keeps the sum of the [`version_bytes`] of all versions in
/// sled.
pub(crate) const BYTES_ROW: &[u8] = b"mbytes";
/// The key in sled for the value that [`BYTES_ROW`] had before history was deleted on a full disk.
/// sled's file is known to have room for that much data without growing.
pub(crate) const ROOM_ROW: &[u8] = b"mroom";

/// The largest value that is stored in the row of its version instead of in chunks, in bytes. A
/// revision's list of changed keys is split into parts of this size too. A page of sled has up to
/// 19 rows, and must stay below 128 KiB.
pub(crate) const MAX_INLINE_BYTES: usize = 6 << 10;

/// Approximate bytes that a version takes in sled in addition to its key and value. This includes
/// its entry in the revision's list of changed keys.
const VERSION_OVERHEAD_BYTES: usize = 64;

/// A scan reads up to this many versions of a key one by one. If the key has more, the scan looks
/// up the version that it needs and jumps to the next key.
const MAX_SCANNED_VERSIONS: usize = 4;

const EVENT_PREFIX: u8 = b'e';
const VERSION_PREFIX: u8 = b'k';

const TOMBSTONE: u8 = 0;
const INLINE: u8 = 1;
const CHUNKED: u8 = 2;

/// The bytes that precede the value in the row of a version: the kind, the revision that created
/// the key, and the version number.
const VERSION_HEADER_BYTES: usize = 17;
const CHECKSUM_BYTES: usize = 4;
/// Approximate size of the list of keys that a renewal changes, for reserving memory.
const TYPICAL_EVENT_BYTES: usize = 80;

/// Reads versions, events and numbers from the rows of sled and the overlay, and verifies their
/// checksums.
#[derive(Clone, Copy)]
pub(crate) struct Rows<'a>(pub Tree<'a>);

impl Rows<'_> {
    /// Reads one of the numbers that describe the whole store, such as [`COMPACTED_ROW`]. `None` if
    /// it was never written.
    pub(crate) fn read_number(&self, row: &[u8]) -> Result<Option<u64>, StoreError> {
        let record = self.0.get(row)?;
        record.map(|record| decode_number(row, &record)).transpose()
    }

    /// The oldest revision whose list of changed keys is still stored, or with `reverse` the newest
    /// one.
    pub(crate) fn first_event(&self, reverse: bool) -> Result<Option<Revision>, StoreError> {
        let (start, end) = event_row_range(0..=Revision::MAX).into_inner();
        let mut rows = self.0.range(&start, &end, reverse);
        let first = rows.next().transpose()?;
        first.map(|(row, _)| event_revision(&row)).transpose()
    }

    /// The highest key that has a version, or else the empty key.
    pub(crate) fn highest_key(&self) -> Result<Bytes, StoreError> {
        for row in self.0.range(&version_prefix(&[]), &versions_end(), true) {
            let (row, _) = row?;
            // An invalid row must not keep the store from opening. A read of its range reports it.
            if let Ok(key) = split_version_row(&row).and_then(|(prefix, _)| decode_key(prefix)) {
                return Ok(key);
            }
        }
        Ok(Bytes::default())
    }

    /// The rows with the list of keys that a revision has changed. They are either all in the
    /// overlay or all in sled.
    pub(crate) fn event_rows(&self, revision: Revision) -> Result<Vec<Row>, StoreError> {
        let (start, end) = event_row_range(revision..=revision).into_inner();
        let rows: Vec<_> = self.0.unwritten(&start, &end).collect();
        if rows.is_empty() {
            self.0.written(&start, &end, false).collect()
        } else {
            Ok(rows)
        }
    }

    /// Returns each key in a range together with its newest version at or below `at`, or with
    /// `None` if all its versions are newer. The range must start below its end, and `range.at` and
    /// `range.limit` are ignored. The time for a key does not depend on the number of its versions.
    pub(crate) fn keys(
        self,
        range: &Range,
        at: Revision,
    ) -> impl Iterator<Item = Result<(Bytes, Option<Version<StoredValue>>), StoreError>> {
        let start = version_prefix(&range.start);
        let end = range.end.as_deref();
        let end = end.map_or_else(versions_end, version_prefix);
        let reverse = range.reverse;
        let mut rows = self.0.range(&start, &end, reverse).peekable();
        let mut next_key = move || {
            let Some(first) = rows.next().transpose()? else {
                return Ok(None);
            };
            let prefix = IVec::from(split_version_row(&first.0)?.0);
            let key = decode_key(&prefix)?;
            let mut versions = vec![first];
            while let Some(Ok(row)) = rows.next_if(|row| is_version_of(row, &prefix)) {
                if versions.len() == MAX_SCANNED_VERSIONS {
                    let rest = if reverse {
                        self.0.range(&start, &prefix, reverse)
                    } else {
                        let next = version_row(&key, Revision::MAX);
                        self.0.range(&next, &end, reverse)
                    };
                    rows = rest.peekable();
                    let newest = self.newest(&key, at)?;
                    return Ok(Some((key, newest)));
                }
                versions.push(row);
            }
            let last_readable = version_row(&key, at);
            let readable = versions.iter().filter(|(row, _)| **row <= *last_readable);
            let newest = readable.max_by_key(|(row, _)| row);
            let newest = newest.map(|(row, record)| decode_version(row, record));
            Ok(Some((key, newest.transpose()?)))
        };
        iter::from_fn(move || next_key().transpose())
    }

    fn read_chunks(&self, chunked: ChunkedValue) -> Result<Bytes, StoreError> {
        let mut chunks = Vec::new();
        let found = chunked.read(self.0.sled).map_err(read_error)?;
        for (chunk, row) in found.into_iter().zip(chunked.chunk_rows()) {
            chunks.push(chunk.ok_or_else(|| damaged(&row, "a chunk of a value is missing"))?);
        }
        let value = chunks.concat();
        if value.len() != chunked.len as usize || crc32fast::hash(&value) != chunked.checksum {
            let first = chunked.chunk_rows().next().unwrap_or_default();
            let reason = "the checksum of the value that starts here does not match";
            return Err(damaged(&first, reason));
        }
        Ok(value.into())
    }
}

impl History for Rows<'_> {
    type Value = StoredValue;

    fn newest(&self, key: &[u8], at: Revision) -> Result<Option<Version<StoredValue>>, StoreError> {
        let end = version_row(key, at.saturating_add(1));
        let (prefix, _) = split_version_row(&end)?;
        let newest = self.0.last_before(prefix, &end)?;
        newest
            .map(|(row, record)| decode_version(&row, &record))
            .transpose()
    }

    fn load_value(&self, value: &StoredValue) -> Result<Bytes, StoreError> {
        match value {
            StoredValue::Inline(value) => Ok(value.clone()),
            StoredValue::Chunked(chunked) => self.read_chunks(*chunked),
        }
    }

    fn scan(
        &self,
        range: &Range,
        at: Revision,
    ) -> impl Iterator<Item = Result<KeyVersion<StoredValue>, StoreError>> {
        self.keys(range, at).filter_map(|key| match key {
            Ok((key, version)) => Some(Ok((key, version?))),
            Err(error) => Some(Err(error)),
        })
    }

    fn changed_keys(&self, revision: Revision) -> Result<Arc<[Bytes]>, StoreError> {
        let mut keys = Vec::new();
        let (mut found, mut expected) = (0, 1);
        for (row, record) in self.event_rows(revision)? {
            let (parts, mut part) = decode_event(&row, &record)?;
            keys.append(&mut part);
            expected = parts;
            found += 1;
        }
        if found != expected {
            let reason = "a part of the revision's list of keys is missing";
            return Err(damaged(&event_row(revision, 0), reason));
        }
        Ok(keys.into())
    }
}

/// A value or the location of its chunks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum StoredValue {
    /// A small value, which is stored in the row of its version.
    Inline(Bytes),
    /// A large value, which is split into chunks that each have their own row of sled.
    Chunked(ChunkedValue),
}

/// Approximate size of a version on disk, bytes. The sum of these sizes shows how much of sled's
/// file is in use.
pub(crate) fn version_bytes(key: &[u8], version: &Version<StoredValue>) -> u64 {
    let value_bytes = match &version.value {
        None => 0,
        Some(StoredValue::Inline(value)) => value.len(),
        Some(StoredValue::Chunked(chunked)) => chunked.len as usize,
    };
    (VERSION_OVERHEAD_BYTES + key.len() + value_bytes) as u64
}

/// The sum of the [`version_bytes`] of the versions that an overlay inserts.
pub(crate) fn inserted_version_bytes(overlay: &Overlay) -> Result<u64, StoreError> {
    let mut bytes = 0;
    for (row, record) in overlay.inserted() {
        if row.first() == Some(&VERSION_PREFIX) {
            let key = decode_key(split_version_row(row)?.0)?;
            bytes += version_bytes(&key, &decode_version(row, record)?);
        }
    }
    Ok(bytes)
}

/// Row key of a part of an event, the list of keys that a revision changed.
fn event_row(revision: Revision, part: u32) -> [u8; 13] {
    let mut row = [EVENT_PREFIX; 13];
    row[1..9].copy_from_slice(&revision.to_be_bytes());
    row[9..].copy_from_slice(&part.to_be_bytes());
    row
}

/// Row keys of the events of a range of revisions.
pub(crate) fn event_row_range(revisions: RangeInclusive<Revision>) -> RangeInclusive<[u8; 13]> {
    event_row(*revisions.start(), 0)..=event_row(*revisions.end(), u32::MAX)
}

fn event_revision(row: &[u8]) -> Result<Revision, StoreError> {
    let revision = row.get(1..9).and_then(|bytes| bytes.try_into().ok());
    let revision = revision.ok_or_else(|| damaged(row, "the row key has no revision"))?;
    Ok(Revision::from_be_bytes(revision))
}

/// The prefix with which the row keys of all versions of a key begin. These prefixes sort in the
/// same order as the keys, because a zero byte in the key is written as the bytes `0 255`, and the
/// bytes `0 1` end the key.
pub(crate) fn version_prefix(key: &[u8]) -> Vec<u8> {
    let mut row = Vec::with_capacity(key.len() + 11);
    row.push(VERSION_PREFIX);
    // Few keys have a byte 0, and searching for it is faster than splitting.
    if key.contains(&0) {
        for part in key.split_inclusive(|byte| *byte == 0) {
            row.extend_from_slice(part);
            if part.ends_with(&[0]) {
                row.push(0xFF);
            }
        }
    } else {
        row.extend_from_slice(key);
    }
    row.extend([0, 1]);
    row
}

/// Exclusive end of the row keys of all versions.
pub(crate) fn versions_end() -> Vec<u8> {
    vec![VERSION_PREFIX + 1]
}

pub(crate) fn version_row(key: &[u8], revision: Revision) -> Vec<u8> {
    let mut row = version_prefix(key);
    row.extend(revision.to_be_bytes());
    row
}

/// Splits the row key of a version into its prefix and its revision.
pub(crate) fn split_version_row(row: &[u8]) -> Result<(&[u8], Revision), StoreError> {
    let split = row.split_last_chunk::<8>();
    let (prefix, revision) = split.ok_or_else(|| damaged(row, "the row key is too short"))?;
    Ok((prefix, Revision::from_be_bytes(*revision)))
}

/// Whether a read from sled has succeeded, and has returned a version of the key with this
/// [`version_prefix`].
fn is_version_of(row: &Result<Row, StoreError>, prefix: &[u8]) -> bool {
    row.as_ref().is_ok_and(|(row, _)| row.starts_with(prefix))
}

/// The inverse of [`version_prefix`].
fn decode_key(prefix: &[u8]) -> Result<Bytes, StoreError> {
    let invalid = || damaged(prefix, "the row key is not that of a version");
    let escaped = prefix.strip_prefix(&[VERSION_PREFIX]).ok_or_else(invalid)?;
    let escaped = escaped.strip_suffix(&[0, 1]).ok_or_else(invalid)?;
    let mut key = Vec::with_capacity(escaped.len());
    let mut bytes = escaped.iter();
    while let Some(&byte) = bytes.next() {
        key.push(byte);
        if byte == 0 && bytes.next() != Some(&0xFF) {
            return Err(invalid());
        }
    }
    Ok(key.into())
}

/// Encodes a version as the value of a row of sled. `row` is the row key, which goes into the
/// checksum.
pub(crate) fn encode_version(row: &[u8], version: &Version<StoredValue>) -> Vec<u8> {
    let (kind, inline): (u8, &[u8]) = match &version.value {
        None => (TOMBSTONE, &[]),
        Some(StoredValue::Inline(value)) => (INLINE, value),
        Some(StoredValue::Chunked(_)) => (CHUNKED, &[]),
    };
    let mut record = Vec::with_capacity(VERSION_HEADER_BYTES + inline.len() + 24);
    record.push(kind);
    record.extend(version.create_revision.to_le_bytes());
    record.extend(version.version.to_le_bytes());
    record.extend(inline);
    if let Some(StoredValue::Chunked(chunked)) = &version.value {
        record.extend(chunked.slot.to_le_bytes());
        record.extend(chunked.len.to_le_bytes());
        record.extend(chunked.checksum.to_le_bytes());
    }
    append_checksum(row, record)
}

fn decode_version(row: &[u8], record: &[u8]) -> Result<Version<StoredValue>, StoreError> {
    let mut content = verify_checksum(row, record)?;
    let invalid = || damaged(row, "the record is not that of a version");
    let (_, mod_revision) = split_version_row(row)?;
    let kind = *take::<1>(&mut content).ok_or_else(invalid)?;
    let create_revision = take(&mut content).ok_or_else(invalid)?;
    let version = take(&mut content).ok_or_else(invalid)?;
    let value = match kind {
        [TOMBSTONE] => None,
        [INLINE] => Some(StoredValue::Inline(content.into())),
        [CHUNKED] => Some(StoredValue::Chunked(ChunkedValue {
            revision: mod_revision,
            slot: u32::from_le_bytes(*take(&mut content).ok_or_else(invalid)?),
            len: u32::from_le_bytes(*take(&mut content).ok_or_else(invalid)?),
            checksum: u32::from_le_bytes(*take(&mut content).ok_or_else(invalid)?),
        })),
        _ => return Err(invalid()),
    };
    Ok(Version {
        create_revision: u64::from_le_bytes(*create_revision),
        mod_revision,
        version: u64::from_le_bytes(*version),
        value,
    })
}

/// Encodes the list of keys that a revision has changed as rows of sled. A long list is split into
/// rows of about `part_bytes`.
pub(crate) fn encode_event<'a>(
    revision: Revision,
    keys: impl Iterator<Item = &'a Bytes>,
    part_bytes: usize,
) -> Vec<([u8; 13], Vec<u8>)> {
    let mut parts = vec![Vec::with_capacity(TYPICAL_EVENT_BYTES)];
    for key in keys {
        if parts.last().is_some_and(|part| part.len() >= part_bytes) {
            parts.push(Vec::new());
        }
        if let Some(part) = parts.last_mut() {
            part.extend((key.len() as u32).to_le_bytes());
            part.extend(&**key);
        }
    }
    let count = (parts.len() as u32).to_le_bytes();
    let rows = parts.into_iter().zip(0..).map(|(part, index)| {
        let row = event_row(revision, index);
        let mut record = Vec::with_capacity(count.len() + part.len() + CHECKSUM_BYTES);
        record.extend(count);
        record.extend(part);
        (row, append_checksum(&row, record))
    });
    rows.collect()
}

/// Decodes one row of a revision's list of changed keys. Returns how many rows the whole list has,
/// and the keys in this row.
fn decode_event(row: &[u8], record: &[u8]) -> Result<(u32, Vec<Bytes>), StoreError> {
    let mut content = verify_checksum(row, record)?;
    let invalid = || damaged(row, "the record is not that of an event");
    let parts = u32::from_le_bytes(*take(&mut content).ok_or_else(invalid)?);
    let mut keys = Vec::new();
    while let Some(len) = take(&mut content) {
        let len = u32::from_le_bytes(*len) as usize;
        let (key, rest) = content.split_at_checked(len).ok_or_else(invalid)?;
        keys.push(key.into());
        content = rest;
    }
    Ok((parts, keys))
}

/// Encodes a number as the value of a row of sled. `row` is the row key, which goes into the
/// checksum.
pub(crate) fn encode_number(row: &[u8], number: u64) -> Vec<u8> {
    append_checksum(row, number.to_le_bytes().to_vec())
}

/// The inverse of [`encode_number`].
pub(crate) fn decode_number(row: &[u8], record: &[u8]) -> Result<u64, StoreError> {
    let number = verify_checksum(row, record)?.try_into();
    let number = number.map_err(|_| damaged(row, "the record is not a number"))?;
    Ok(u64::from_le_bytes(number))
}

fn damaged(row: &[u8], reason: &str) -> StoreError {
    let message = format!("row `{}`: {reason}", row.escape_ascii());
    StoreError::Damaged(Reason::new(ReasonKind::InvalidData, message).with_advice(REPAIR_ADVICE))
}

pub(crate) fn append_checksum(row: &[u8], mut content: Vec<u8>) -> Vec<u8> {
    content.extend(checksum(row, &content).to_le_bytes());
    content
}

/// Checks the CRC-32 at the end of a stored value, which also covers the row key `row`. Returns the
/// value without the checksum.
pub(crate) fn verify_checksum<'a>(row: &[u8], record: &'a [u8]) -> Result<&'a [u8], StoreError> {
    match record.split_last_chunk::<CHECKSUM_BYTES>() {
        Some((content, sum)) if checksum(row, content) == u32::from_le_bytes(*sum) => Ok(content),
        _ => Err(damaged(row, "the checksum does not match")),
    }
}

fn checksum(row: &[u8], content: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(row);
    hasher.update(content);
    hasher.finalize()
}

fn take<'a, const N: usize>(content: &mut &'a [u8]) -> Option<&'a [u8; N]> {
    let (taken, rest) = content.split_first_chunk()?;
    *content = rest;
    Some(taken)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Vec<u8>> {
        // Mostly the bytes 0, 1 and 255, which are special when a key is escaped in a row key.
        vec(prop_oneof![Just(0), Just(1), Just(0xFF), any::<u8>()], 0..6)
    }

    fn version() -> impl Strategy<Value = Version<StoredValue>> {
        any::<(u64, u64, u64)>().prop_flat_map(|(create_revision, mod_revision, version)| {
            let chunked = any::<(u32, u32, u32)>().prop_map(move |(slot, len, checksum)| {
                StoredValue::Chunked(ChunkedValue {
                    revision: mod_revision,
                    slot,
                    len,
                    checksum,
                })
            });
            let inline =
                vec(any::<u8>(), 0..40).prop_map(|value| StoredValue::Inline(value.into()));
            let value = prop_oneof![inline.prop_map(Some), chunked.prop_map(Some), Just(None)];
            value.prop_map(move |value| Version {
                create_revision,
                mod_revision,
                version,
                value,
            })
        })
    }

    proptest! {
        #[test]
        fn version_rows_sort_by_key_and_revision(
            one in (key(), any::<u64>()),
            other in (key(), any::<u64>()),
        ) {
            let rows = [&one, &other].map(|(key, revision)| version_row(key, *revision));
            prop_assert_eq!(one.cmp(&other), rows[0].cmp(&rows[1]));
        }

        #[test]
        fn row_keys_round_trip(key in key(), revision: u64) {
            let row = version_row(&key, revision);
            let (prefix, decoded) = split_version_row(&row).unwrap();
            prop_assert_eq!(&*decode_key(prefix).unwrap(), &*key);
            prop_assert_eq!(decoded, revision);
            prop_assert_eq!(event_revision(&event_row(revision, 3)).unwrap(), revision);
        }

        #[test]
        fn versions_round_trip_only_in_their_row(key in key(), version in version()) {
            let row = version_row(&key, version.mod_revision);
            let record = encode_version(&row, &version);
            prop_assert_eq!(decode_version(&row, &record).unwrap(), version.clone());
            let other = version_row(&key, version.mod_revision.wrapping_add(1));
            prop_assert!(decode_version(&other, &record).is_err());
        }

        #[test]
        fn events_round_trip(keys in vec(key(), 0..40), part_bytes in 1usize..100) {
            let keys: Vec<Bytes> = keys.into_iter().map(Bytes::from).collect();
            let parts = encode_event(7, keys.iter(), part_bytes);
            let mut decoded = Vec::new();
            for (row, record) in &parts {
                let (count, mut keys) = decode_event(row, record).unwrap();
                prop_assert_eq!(count as usize, parts.len());
                decoded.append(&mut keys);
            }
            prop_assert_eq!(decoded, keys);
        }

        #[test]
        fn malformed_rows_do_not_panic(
            row in vec(any::<u8>(), 0..30),
            content in vec(any::<u8>(), 0..60),
        ) {
            // The content is tried with a valid checksum too, because otherwise the decoders would
            // stop at the checksum.
            for record in [content.clone(), append_checksum(&row, content)] {
                let _ = decode_event(&row, &record);
                let _ = decode_number(&row, &record);
                let _ = decode_version(&row, &record);
            }
            let _ = split_version_row(&row);
            let _ = decode_key(&row);
            let _ = event_revision(&row);
        }
    }
}
