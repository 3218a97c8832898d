//! `compact-v1`, the format of Ignite 3, and `compact-v2`, a fix that Ignite has not released yet.
//! Leases are grouped by table and zone, with a dictionary of nodes, and with differences instead
//! of complete timestamps.
//!
//! An *object* is a table or a zone. It has one *element* for each partition, which is either a
//! lease or a gap. With few nodes, the indexes of holder and candidate are *packed* into one
//! number.

mod decode;
mod encode;
mod heads;

use std::ops::RangeInclusive;

pub(crate) use crate::codec::compact::decode::decode;
pub(crate) use crate::codec::compact::encode::encode;
use crate::codec::format::{DecodeError, MAX_PACKED};
use crate::codec::reader::{Reader, invalid, out_of_range, put};
use crate::model::batch::{LeaseBatch, most_frequent};
use crate::model::hlc::{HybridTimestamp, MAX_PHYSICAL};
use crate::model::row::Row;

/// Bytes 1 to 3 of a batch. Byte 0 is the version.
pub(crate) const MAGIC: [u8; 3] = [0xEF, 0xBE, 0x43];

// Flag of an element: the holder has accepted the lease. This flag and `PROLONGABLE` have the same
// bits as in `Row::raw_fields`, so they are copied from there.
pub(crate) const ACCEPTED: u8 = 0x01;
pub(crate) const PROLONGABLE: u8 = 0x02;
/// Flag of an element: the index of a candidate follows.
pub(crate) const HAS_CANDIDATE: u8 = 0x04;
/// Flag of an element: the expiration differs from the common one, and follows.
pub(crate) const OWN_EXPIRATION: u8 = 0x08;
/// Flag of an element: the expiration has a logical part. That part follows only if the lease has
/// an own expiration.
pub(crate) const LOGICAL: u8 = 0x10;
/// Flag of an element: there is no lease for this partition. Nothing follows.
pub(crate) const GAP: u8 = 0x20;

const PHYSICAL_RANGE: RangeInclusive<i64> = 0..=MAX_PHYSICAL as i64;
const LOGICAL_RANGE: RangeInclusive<i64> = 0..=u16::MAX as i64;

/// Whether the indexes of holder and candidate share one number. Version 1 does not check the
/// number of ids, so with more than 8 ids some of these numbers are ambiguous.
pub(crate) fn is_packed(version: u8, names: usize, ids: usize) -> bool {
    names <= MAX_PACKED && (version == 1 || ids <= MAX_PACKED)
}

/// The fields before the dictionary.
pub(super) struct Header {
    pub version: u8,
    /// Earliest expiration, physical part. Expirations are stored as differences to it.
    pub minimum: i64,
    /// The expiration of all leases that do not store one of their own.
    pub common: HybridTimestamp,
}

impl Header {
    /// The header of a batch. Its common expiration is the most frequent one. If most leases have
    /// own expirations, that can differ from the common expiration of the batch.
    pub(crate) fn of(batch: &LeaseBatch, version: u8) -> Self {
        let rows = batch.rows();
        let mut common = batch.common_expiration();
        let (mut own_expirations, mut minimum) = (0, MAX_PHYSICAL);
        for chunk in rows.chunks() {
            for own in chunk.iter().filter_map(Row::own_expiration) {
                own_expirations += 1;
                minimum = minimum.min(own.physical());
            }
        }
        if own_expirations < rows.len() {
            minimum = minimum.min(common.physical());
        }
        if 2 * own_expirations >= rows.len() {
            let expirations = rows.iter().map(|row| row.expiration(common));
            common = most_frequent(expirations).map_or(HybridTimestamp::MIN, |(common, _)| common);
        }
        Self {
            version,
            minimum: minimum as i64,
            common,
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.push(self.version);
        out.extend_from_slice(&MAGIC);
        put(out, self.minimum);
        put(out, self.common.physical() as i64 - self.minimum);
        put(out, self.common.logical().into());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let [version, magic @ ..] = reader.array::<4>("magic")?;
        if magic != MAGIC {
            let [first, second, third] = magic;
            let what =
                format!("bytes 1 to 3 are {first:02x}{second:02x}{third:02x}, expected efbe43");
            return Err(invalid(0, "magic", what));
        }
        if !(1..=2).contains(&version) {
            let what = format!("{version} is not supported, expected 1 or 2");
            return Err(invalid(0, "version", what));
        }
        let minimum = reader.ranged("minimum expiration", PHYSICAL_RANGE)?;
        let offset = reader.offset();
        let physical = read_physical(reader, "common expiration", minimum)?;
        let logical = reader.ranged("common expiration logical", LOGICAL_RANGE)?;
        Ok(Self {
            version,
            minimum,
            common: timestamp(offset, "common expiration", physical, logical)?,
        })
    }
}

/// Reads the physical part of a timestamp, which is stored as the difference to `base`.
fn read_physical(
    reader: &mut Reader<'_>,
    field: &'static str,
    base: i64,
) -> Result<i64, DecodeError> {
    let offset = reader.offset();
    let physical = base.saturating_add(reader.varint(field)?);
    if PHYSICAL_RANGE.contains(&physical) {
        Ok(physical)
    } else {
        Err(out_of_range(offset, field, physical, PHYSICAL_RANGE))
    }
}

/// A timestamp of two parts that are in range. Fails if both are 0.
#[inline]
fn timestamp(
    offset: usize,
    field: &'static str,
    physical: i64,
    logical: i64,
) -> Result<HybridTimestamp, DecodeError> {
    HybridTimestamp::new(physical as u64, logical as u16)
        .map_err(|error| invalid(offset, field, error.to_string()))
}
