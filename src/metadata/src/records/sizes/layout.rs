//! What the stored layouts of size records, packs and buckets have in common.
//!
//! Each value begins with a byte for its *version*, which says how to read its *fixed part*. In a
//! size record or a bucket, any number of [`AddedFields`] can follow that part. So a new figure
//! needs a new field number, but no new version.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::codec::reader::{self, Reader, invalid};
use leasehold_format::codec::{DecodeError, Format};
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metastorage::store::Entry;
use thiserror::Error;

use crate::records::keys::RecordError;

/// The formats whose figures are in the fixed parts, in their stored order. The figures of any
/// further format belong in an added field.
pub(super) const STORED_FORMATS: [Format; 3] = [Format::Naive, Format::Compact, Format::Columnar];

/// Why a size record, a pack or a bucket can't be decoded, although its checksum is right.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum LayoutError {
    /// A version, a code or a flag has a value that only a newer release knows.
    #[error("unknown {0} {1}")]
    Unknown(&'static str, u8),
    /// No release writes such bytes.
    #[error(transparent)]
    Invalid(#[from] DecodeError),
}

impl LayoutError {
    /// The error of a stored value, which the message calls `what`.
    pub(super) fn in_entry(self, what: &'static str, entry: &Entry) -> RecordError {
        match self {
            Self::Unknown(..) => RecordError::unsupported(what, entry.mod_revision, self),
            Self::Invalid(_) => RecordError::invalid(what, entry.mod_revision, self),
        }
    }
}

/// The fields after the fixed part of a size record or a bucket, by their numbers.
///
/// Each field is stored as its number and its length, both varints, and then its content. The
/// numbers ascend. A reader skips the fields that it does not know, but no merge may drop them.
///
/// A field whose content can't be decoded counts as unknown too, so a later release can extend it.
/// Release 0.1.0 takes a value with any field for damaged, which is why each cluster record
/// [`needs`](crate::catalog::record::ClusterRecord::needs) a later one.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct AddedFields(BTreeMap<i64, Box<[u8]>>);

impl AddedFields {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a field, unless it has no content or a newer release has written one with this number.
    pub(super) fn add(&mut self, number: i64, content: Vec<u8>) {
        if !content.is_empty() {
            self.0.entry(number).or_insert_with(|| content.into());
        }
    }

    /// Removes and returns a field, if `decode` can read all of its content.
    pub(super) fn take<T>(
        &mut self,
        number: i64,
        decode: impl FnOnce(&mut Reader<'_>) -> Result<T, DecodeError>,
    ) -> Option<T> {
        let content = self.0.get(&number).filter(|content| !content.is_empty())?;
        let mut reader = Reader::new(content);
        let field = decode(&mut reader).ok()?;
        reader.finish("field").ok()?;
        self.0.remove(&number);
        Some(field)
    }

    pub(super) fn encode(&self, value: &mut Vec<u8>) {
        for (number, content) in &self.0 {
            reader::put(value, *number);
            reader::put(value, content.len() as i64);
            value.extend_from_slice(content);
        }
    }

    /// Reads all remaining bytes.
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut fields = BTreeMap::new();
        let mut previous = 0;
        while !reader.rest().is_empty() {
            let offset = reader.offset();
            let number = reader.varint("field number")?;
            if number <= previous {
                let why = format!("{number} is not above {previous}");
                return Err(invalid(offset, "field number", why));
            }
            let length = reader.count("field length", 0..=i64::MAX, 1)?;
            fields.insert(number, reader.take(length, "field")?.into());
            previous = number;
        }
        Ok(Self(fields))
    }
}

/// Appends a time as the milliseconds since `base`, the start of its stored bucket.
pub(super) fn put_time(value: &mut Vec<u8>, time: ClusterTime, base: ClusterTime) {
    reader::put(value, (time - base).millis() as i64);
}

/// The inverse of [`put_time`].
pub(super) fn read_time(
    reader: &mut Reader<'_>,
    base: ClusterTime,
) -> Result<ClusterTime, DecodeError> {
    let millis = reader.ranged("time", 0..=u32::MAX.into())?;
    Ok(base + Duration::from_millis(millis as u64))
}
