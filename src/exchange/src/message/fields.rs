//! Helpers that write and read the fields of messages, such as names, ids and timestamps.
//!
//! A message about many leases has one *row* for each. Protocol version 0 writes the rows one after
//! another, and this file calls such an encoded row a *record*. In it, numbers are little-endian,
//! and a text follows its 16-bit length. Later versions write one column for each field.

use std::collections::BTreeMap;

use leasehold_format::codec::bits::{BitReader, BitWriter};
use leasehold_format::codec::integers::{self, Int};
use leasehold_format::codec::reader::{Reader, invalid};
use leasehold_format::codec::{DecodeError, groups};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, NodeId, NodeName};
use leasehold_format::quoting::changes_direction;

/// Maximum number of rows of a message. More rows are sent in several messages.
pub const MAX_ROWS_PER_PACKET: usize = 1 << 16;

/// Length that marks a missing text.
const NO_TEXT: u16 = u16::MAX;

/// Maximum length of a name in a column, bytes.
const MAX_NAME: u64 = u16::MAX as u64;

/// The rules of [`is_name`] for error messages.
pub const NAME_RULES: &str =
    "a name must have 1 to 255 bytes, no control characters and no space at its ends";

/// Whether a text is a valid name of a node, a machine or an availability zone.
pub fn is_name(text: &str) -> bool {
    (1..=255).contains(&text.len())
        && text.trim() == text
        && !text.chars().any(|c| c.is_control() || changes_direction(c))
}

#[inline]
pub(crate) fn put_u64(out: &mut Vec<u8>, number: u64) {
    out.extend_from_slice(&number.to_le_bytes());
}

pub(crate) fn put_id(out: &mut Vec<u8>, id: NodeId) {
    let (high, low) = id.halves();
    put_u64(out, high);
    put_u64(out, low);
}

/// Appends a text, truncated to 65,534 bytes. Only reasons in `Close` messages can be longer.
pub(crate) fn put_text(out: &mut Vec<u8>, text: &str) {
    let mut len = text.len().min(usize::from(NO_TEXT) - 1);
    while !text.is_char_boundary(len) {
        len -= 1;
    }
    out.extend_from_slice(&(len as u16).to_le_bytes());
    out.extend_from_slice(text.as_bytes().get(..len).unwrap_or_default());
}

pub(crate) fn put_name(out: &mut Vec<u8>, name: Option<&NodeName>) {
    match name {
        Some(name) => put_text(out, name),
        None => out.extend_from_slice(&NO_TEXT.to_le_bytes()),
    }
}

/// Appends a timestamp, or 0 for `None`.
pub(crate) fn put_optional_timestamp(out: &mut Vec<u8>, time: Option<HybridTimestamp>) {
    put_u64(out, time.map_or(0, HybridTimestamp::packed));
}

pub(crate) fn read_id(reader: &mut Reader<'_>) -> Result<NodeId, DecodeError> {
    let high = reader.u64("node id")?;
    Ok(NodeId::from_halves(high, reader.u64("node id")?))
}

pub(crate) fn read_text<'a>(
    reader: &mut Reader<'a>,
    field: &'static str,
) -> Result<&'a str, DecodeError> {
    let offset = reader.offset();
    read_optional_text(reader, field)?.ok_or_else(|| invalid(offset, field, "missing"))
}

/// Reads a name that may appear in logs and reports, see [`is_name`].
pub(crate) fn read_plain_name<'a>(
    reader: &mut Reader<'a>,
    field: &'static str,
) -> Result<&'a str, DecodeError> {
    let offset = reader.offset();
    let name = read_text(reader, field)?;
    if is_name(name) {
        Ok(name)
    } else {
        Err(invalid(offset, field, NAME_RULES))
    }
}

pub(crate) fn read_name(
    reader: &mut Reader<'_>,
    field: &'static str,
) -> Result<Option<NodeName>, DecodeError> {
    Ok(read_optional_text(reader, field)?.map(Into::into))
}

fn read_optional_text<'a>(
    reader: &mut Reader<'a>,
    field: &'static str,
) -> Result<Option<&'a str>, DecodeError> {
    let len = u16::from_le_bytes(reader.array(field)?);
    if len == NO_TEXT {
        return Ok(None);
    }
    let offset = reader.offset();
    let text = std::str::from_utf8(reader.take(len.into(), field)?);
    text.map(Some)
        .map_err(|error| invalid(offset + error.valid_up_to(), field, "not UTF-8"))
}

pub(crate) fn read_group(reader: &mut Reader<'_>) -> Result<GroupId, DecodeError> {
    let offset = reader.offset();
    let group = GroupId::from_packed(reader.u64("group")?);
    group.ok_or_else(|| invalid(offset, "group", "the partition number is too large"))
}

pub(crate) fn read_timestamp(
    reader: &mut Reader<'_>,
    field: &'static str,
) -> Result<HybridTimestamp, DecodeError> {
    let offset = reader.offset();
    unpack_timestamp(reader.u64(field)?, offset, field)
}

/// Reads a timestamp; 0 means `None`.
#[inline]
pub(crate) fn read_optional_timestamp(
    reader: &mut Reader<'_>,
    field: &'static str,
) -> Result<Option<HybridTimestamp>, DecodeError> {
    let offset = reader.offset();
    match reader.u64(field)? {
        0 => Ok(None),
        packed => unpack_timestamp(packed, offset, field).map(Some),
    }
}

#[inline]
fn unpack_timestamp(
    packed: u64,
    offset: usize,
    field: &'static str,
) -> Result<HybridTimestamp, DecodeError> {
    HybridTimestamp::from_packed(packed).map_err(|error| invalid(offset, field, error.to_string()))
}

/// Reads flags, of which only `known` ones may be set.
pub(crate) fn read_flags(reader: &mut Reader<'_>, known: u8) -> Result<u8, DecodeError> {
    let offset = reader.offset();
    check_flags(reader.u8("flags")?, known, offset)
}

fn check_flags(flags: u8, known: u8, offset: usize) -> Result<u8, DecodeError> {
    match flags & !known {
        0 => Ok(flags),
        unknown => Err(invalid(
            offset,
            "flags",
            format!("unknown flags {unknown:#04x}"),
        )),
    }
}

/// Reads the rows of a message of protocol version 0, by calling `read_record` until no bytes are
/// left.
pub(crate) fn read_records<T>(
    bytes: &[u8],
    mut read_record: impl FnMut(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let reader = &mut Reader::new(bytes);
    let mut records = Vec::new();
    while !reader.rest().is_empty() {
        records.push(read_record(reader)?);
    }
    Ok(records)
}

/// Writes rows as columns to one bit stream. The first column has the groups, which also give the
/// number of rows. No bytes are written if there are no rows.
pub(crate) struct ColumnWriter {
    bits: BitWriter,
    /// The physical part of the first timestamp in the previous column of timestamps, or 0. The
    /// next such column stores its differences from this time, which are small.
    base_time: i64,
}

impl ColumnWriter {
    /// Begins at the end of `out`, and writes the groups.
    pub(crate) fn new(out: &mut Vec<u8>, groups: impl ExactSizeIterator<Item = GroupId>) -> Self {
        let mut bits = BitWriter::append_to(std::mem::take(out));
        if groups.len() > 0 {
            groups::write(&mut bits, groups);
        }
        Self { bits, base_time: 0 }
    }

    fn write<T: Int>(&mut self, values: impl Iterator<Item = T>) {
        integers::write_from(&mut self.bits, values);
    }

    pub(crate) fn flags(mut self, values: impl Iterator<Item = u8>) -> Self {
        self.write(values);
        self
    }

    /// Writes timestamps as two columns: their physical parts relative to `base_time`, then their
    /// logical parts.
    pub(crate) fn times(self, values: impl Iterator<Item = HybridTimestamp>) -> Self {
        self.write_times(&values.collect::<Vec<_>>())
    }

    fn write_times(mut self, values: &[HybridTimestamp]) -> Self {
        let base_time = self.base_time;
        self.write(values.iter().map(|time| physical(time) - base_time));
        self.write(values.iter().map(|time| time.logical()));
        self.base_time = values.first().map_or(base_time, physical);
        self
    }

    /// Writes a column that has 1 for each `None` and 0 otherwise, followed by the timestamps that
    /// are present.
    pub(crate) fn optional_times(
        mut self,
        values: impl ExactSizeIterator<Item = Option<HybridTimestamp>>,
    ) -> Self {
        let mut present = Vec::with_capacity(values.len());
        self.write(values.map(|time| {
            if let Some(time) = time {
                present.push(time);
            }
            u8::from(time.is_none())
        }));
        self.write_times(&present)
    }

    /// Writes a column with the number of each name, from 1, or 0 for `None`; then the distinct
    /// names.
    pub(crate) fn names<'a>(mut self, values: impl Iterator<Item = Option<&'a NodeName>>) -> Self {
        let mut names = Vec::new();
        let mut numbers = BTreeMap::new();
        let mut number = |name: &'a NodeName| {
            *numbers.entry(name).or_insert_with(|| {
                names.push(name);
                names.len() as u32
            })
        };
        self.write(values.map(|name| name.map_or(0, &mut number)));
        for name in names.iter() {
            self.bits.write_text(name);
        }
        self
    }

    /// Ends the bit stream and moves all bytes to `out`, which must be the buffer that
    /// [`new`](Self::new) has taken them from.
    pub(crate) fn finish(self, out: &mut Vec<u8>) {
        *out = self.bits.finish();
    }
}

fn physical(time: &HybridTimestamp) -> i64 {
    time.physical() as i64
}

/// Reads the columns of a [`ColumnWriter`], in the same order.
pub(crate) struct ColumnReader<'a> {
    bits: BitReader<'a>,
    rows: usize,
    base_time: i64,
}

impl<'a> ColumnReader<'a> {
    /// Begins at `offset`, and reads the groups.
    pub(crate) fn new(bytes: &'a [u8], offset: usize) -> Result<(Self, Vec<GroupId>), DecodeError> {
        let mut bits = BitReader::at(bytes, offset);
        let groups = if offset < bytes.len() {
            groups::read(&mut bits, MAX_ROWS_PER_PACKET)?
        } else {
            Vec::new()
        };
        let reader = Self {
            bits,
            rows: groups.len(),
            base_time: 0,
        };
        Ok((reader, groups))
    }

    /// Reads flags, of which only `known` ones may be set.
    pub(crate) fn flags(&mut self, known: u8) -> Result<Vec<u8>, DecodeError> {
        let offset = self.bits.offset();
        let flags: Vec<u8> = integers::read(&mut self.bits, self.rows, "flags")?;
        check_flags(
            flags.iter().fold(0, |all, flags| all | flags),
            known,
            offset,
        )?;
        Ok(flags)
    }

    pub(crate) fn times(
        &mut self,
        field: &'static str,
    ) -> Result<Vec<HybridTimestamp>, DecodeError> {
        self.read_times(self.rows, field)
    }

    fn read_times(
        &mut self,
        count: usize,
        field: &'static str,
    ) -> Result<Vec<HybridTimestamp>, DecodeError> {
        let offset = self.bits.offset();
        let physicals: Vec<i64> = integers::read(&mut self.bits, count, field)?;
        let logicals: Vec<u16> = integers::read(&mut self.bits, count, field)?;
        let mut times = Vec::with_capacity(count);
        for (physical, logical) in physicals.into_iter().zip(logicals) {
            let physical = self.base_time.saturating_add(physical);
            let physical = u64::try_from(physical).unwrap_or(u64::MAX);
            let time = HybridTimestamp::new(physical, logical);
            times.push(time.map_err(|error| invalid(offset, field, error.to_string()))?);
        }
        self.base_time = times.first().map_or(self.base_time, physical);
        Ok(times)
    }

    pub(crate) fn optional_times(
        &mut self,
        field: &'static str,
    ) -> Result<Vec<Option<HybridTimestamp>>, DecodeError> {
        let missing: Vec<u8> = integers::read(&mut self.bits, self.rows, field)?;
        let count = missing.iter().filter(|missing| **missing == 0).count();
        let mut times = vec![None; self.rows];
        let slots = times
            .iter_mut()
            .zip(missing)
            .filter(|(_, missing)| *missing == 0);
        for (time, (slot, _)) in self.read_times(count, field)?.into_iter().zip(slots) {
            *slot = Some(time);
        }
        Ok(times)
    }

    pub(crate) fn names(
        &mut self,
        field: &'static str,
    ) -> Result<Vec<Option<NodeName>>, DecodeError> {
        let offset = self.bits.offset();
        let numbers: Vec<u32> = integers::read(&mut self.bits, self.rows, field)?;
        let count = numbers.iter().copied().max().unwrap_or(0);
        self.bits.check_count(offset, field, count.into(), 1)?;
        let name = |_| self.bits.text(MAX_NAME, field).map(NodeName::from);
        let names: Vec<NodeName> = (0..count).map(name).collect::<Result<_, _>>()?;
        let name = |number: u32| names.get((number as usize).checked_sub(1)?).cloned();
        Ok(numbers.into_iter().map(name).collect())
    }

    /// Checks that nothing follows the last column.
    pub(crate) fn finish(self) -> Result<(), DecodeError> {
        self.bits.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_a_table_would_show_wrongly_are_invalid() {
        for name in ["a", "eu west 1", "東京"] {
            assert!(is_name(name), "{name:?}");
        }
        for name in ["", " ", "east ", "\u{a0}east", "a\nb", "a\u{202e}b"] {
            assert!(!is_name(name), "{name:?}");
        }
    }
}
