//! `compact-v1`, the format of Ignite 3, and `compact-v2`, a proposed fix of it. Leases are grouped
//! by table and zone, with a dictionary of nodes, and with differences instead of complete
//! timestamps.
//!
//! An *object* is a table or a zone. It has one *element* for each partition, which is either a
//! lease or a gap. With few nodes, the indexes of holder and candidate are *packed* into one
//! number.

use std::ops::RangeInclusive;

use bytes::BufMut;

use crate::codec::dictionary;
use crate::codec::doubts::{self, readings};
use crate::codec::format::{
    DecodeError, DecodeErrorKind, Decoded, EncodeError, Format, MAX_PACKED, PACKED_SHIFT,
    is_ambiguous_in_v1,
};
use crate::codec::reader::{self, Reader, decode_error, invalid, out_of_range, put, put_at};
use crate::codec::varint_words::{Code, read_pair, read_times};
use crate::injected::inject;
use crate::model::batch::{LeaseBatch, most_frequent};
use crate::model::dictionary::{Dictionary, UsedEntries};
use crate::model::hlc::{HybridTimestamp, MAX_PHYSICAL};
use crate::model::ids::{GroupId, GroupKind};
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
/// All flags that a lease can have.
const LEASE_FLAGS: u8 = ACCEPTED | PROLONGABLE | HAS_CANDIDATE | OWN_EXPIRATION | LOGICAL;

/// Maximum number of nodes whose indexes all take one byte.
const MAX_ONE_BYTE_NODES: usize = 127;

/// Maximum number of leases and gaps in an encoded batch. Without it, one lease at the highest
/// partition would take 2 GiB of gaps.
const MAX_ELEMENTS: u64 = 1 << 28;

const MIN_OBJECT_SIZE: usize = 3;
const MIN_ELEMENT_SIZE: usize = 1;
const MIN_LEASE_SIZE: usize = 4;
/// Maximum size of an encoded lease: flags, two indexes, two times of which one can be negative,
/// and two logical parts.
const MAX_LEASE_SIZE: usize = 1 + 2 * 5 + 2 * reader::MAX_LEN + 2 * 3;
/// Number of bytes that must be available to write a lease. It is more than the sum of six lengths
/// of the type `u8`, so the compiler needs no other bounds check.
const WRITE_WINDOW: usize = 2048;
/// Number of bytes that must be available to read a lease in words: the flags, and three words.
const READ_WINDOW: usize = 1 + 3 * 8;
/// Number of bytes by which the encoder extends its output in advance.
const GROWTH: usize = 4096;
/// Approximate size of an encoded lease, for reserving memory.
const TYPICAL_LEASE_SIZE: usize = 8;

const PHYSICAL_RANGE: RangeInclusive<i64> = 0..=MAX_PHYSICAL as i64;
const LOGICAL_RANGE: RangeInclusive<i64> = 0..=u16::MAX as i64;

/// Appends a batch in a variant of the compact format: the header, the dictionary of nodes, the
/// tables, and the zones.
pub(crate) fn encode(
    batch: &LeaseBatch,
    format: Format,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let version = match format {
        Format::CompactV2 => 2,
        _ => 1,
    };
    let rows = &*batch.rows().contiguous();
    let first_zone = rows.partition_point(|row| row.group().kind() == GroupKind::Table);
    let (tables, zones) = rows.split_at(first_zone);
    if let (Format::CompactV1TablesOnly, Some(zone)) = (format, zones.first()) {
        let group = zone.group();
        return Err(EncodeError::ZonesNotSupported { format, group });
    }
    let used = batch.used_entries().in_dictionary_order();
    dictionary::check_unique_ids(batch, used.nodes().collect())?;
    let dictionary = used.build_dictionary();
    let names = dictionary.names().len();
    let ids = dictionary.nodes().len();
    let is_ambiguous = version == 1 && is_ambiguous_in_v1(names, ids);
    inject!(TooManyIdsPacked, let is_ambiguous = false);
    if is_ambiguous {
        return Err(EncodeError::TooManyIdsForV1 { names, ids });
    }
    let [tables, zones] = [tables, zones].map(split_objects);
    let objects = tables.iter().chain(&zones);
    let elements: u64 = objects.map(|rows| u64::from(partition_count(rows))).sum();
    if elements > MAX_ELEMENTS {
        return Err(EncodeError::TooLarge {
            what: "a number of leases and gaps",
            size: elements,
            limit: MAX_ELEMENTS,
        });
    }
    out.reserve(TYPICAL_LEASE_SIZE * rows.len());
    let header = Header::of(rows, batch.common_expiration(), version);
    header.write(out);
    dictionary::write(&dictionary, out)?;
    let encoder = LeaseEncoder::new(batch, header, &used, is_packed(version, names, ids));
    encoder.write_section(&tables, out);
    if format != Format::CompactV1TablesOnly {
        encoder.write_section(&zones, out);
    }
    Ok(())
}

/// The rows of each table or zone.
fn split_objects(mut rows: &[Row]) -> Vec<&[Row]> {
    let mut objects: Vec<&[Row]> = Vec::new();
    while let Some(first) = rows.first() {
        let is_same = |index| {
            rows.get(index)
                .is_some_and(|row: &Row| row.group().same_object(first.group()))
        };
        // Most tables have as many leases as the previous one.
        let len = match objects.last().map(|object| object.len()) {
            Some(len) if is_same(len - 1) && !is_same(len) => len,
            _ => (1..).take_while(|index| is_same(*index)).count() + 1,
        };
        objects.extend(rows.split_off(..len));
    }
    objects
}

/// The number of elements of a table or zone: its highest partition with a lease, plus one.
fn partition_count(object: &[Row]) -> u32 {
    object.last().map_or(0, |row| row.group().partition() + 1)
}

struct LeaseEncoder {
    header: Header,
    /// The batch's common expiration, which may differ from the header's.
    batch_common: HybridTimestamp,
    /// The new index of each node as a holder.
    holders: Indexes,
    /// The new index of each name as a candidate, at its old index plus 1. The first entry is for
    /// no candidate.
    candidates: Indexes,
    /// The first entries of `candidates.heads`, for the candidates whose index fits into one byte
    /// together with the holder's.
    one_byte_candidates: Vec<u16>,
}

/// The precomputed bytes of each holder's or each candidate's index, so that encoding a lease only
/// has to look them up.
#[derive(Default)]
struct Indexes {
    /// For each index, its bits in the first two bytes of an encoded lease: the flags in the low
    /// byte, and the number that packs holder and candidate in the high byte.
    heads: Vec<u16>,
    /// The index as a number of its own, for a batch without packed nodes.
    codes: Vec<Code>,
}

impl Indexes {
    /// Adds the entry for one holder or candidate. `shift` is the bit position of its index in the
    /// number that packs both.
    fn push(&mut self, flags: u8, index: u32, shift: u32) {
        self.heads
            .push(u16::from_le_bytes([flags, (index << shift) as u8]));
        self.codes.push(Code::of(index.into()));
    }
}

impl LeaseEncoder {
    /// An encoder for the leases of a batch. `used` are the dictionary entries that its rows use.
    fn new(batch: &LeaseBatch, header: Header, used: &UsedEntries<'_>, packed: bool) -> Self {
        let dictionary = batch.dictionary();
        let common_flags = LOGICAL * u8::from(header.common.logical() != 0);
        let mut holders = Indexes::default();
        for node in 0..dictionary.nodes().len() as u32 {
            holders.push(common_flags, used.node(node), 0);
        }
        let mut candidates = Indexes {
            heads: vec![0],
            codes: vec![Code::default()],
        };
        for name in 0..dictionary.names().len() as u32 {
            candidates.push(HAS_CANDIDATE, used.name(name), PACKED_SHIFT);
        }
        let one_byte_candidates = if packed {
            candidates.heads.clone()
        } else if used.nodes().count() <= MAX_ONE_BYTE_NODES {
            vec![0]
        } else {
            Vec::new()
        };
        Self {
            header,
            batch_common: batch.common_expiration(),
            holders,
            candidates,
            one_byte_candidates,
        }
    }

    /// Writes all tables or all zones.
    fn write_section(&self, objects: &[&[Row]], out: &mut Vec<u8>) {
        put(out, objects.len() as i64);
        // Writing to a slice is much faster than appending to a vector. So `out` is kept longer
        // than its content.
        let mut size = out.len();
        let mut previous = 0i32;
        for object in objects {
            let id = object.first().map_or(0, |row| row.group().object());
            let partitions = partition_count(object);
            let gaps = partitions as usize - object.len();
            let max_size =
                size + 2 * reader::MAX_LEN + gaps + MAX_LEASE_SIZE * object.len() + WRITE_WINDOW;
            if out.len() < max_size {
                out.resize(max_size + GROWTH, 0);
            }
            size = put_at(out, size, id.wrapping_sub(previous).into());
            size = put_at(out, size, partitions.into());
            let unused = self.write_object(object, &mut out[size..]);
            size = out.len() - unused;
            previous = id;
        }
        out.truncate(size);
    }

    /// Writes the elements of a table or zone. Returns the number of unused bytes at the end of
    /// `out`, which must have a byte for each gap, [`MAX_LEASE_SIZE`] for each lease, and
    /// [`WRITE_WINDOW`].
    fn write_object(&self, rows: &[Row], mut out: &mut [u8]) -> usize {
        if partition_count(rows) as usize == rows.len() {
            return self.write_leases(rows, out).len();
        }
        let mut next = 0;
        for run in rows.chunk_by(|a, b| a.group().packed() + 1 == b.group().packed()) {
            let first = run[0].group().partition() as usize;
            out.put_bytes(GAP, first - next);
            out = self.write_leases(run, out);
            next = first + run.len();
        }
        out.len()
    }

    /// Writes leases to the start of `out`. Returns the rest of it.
    #[inline(never)]
    fn write_leases<'a>(&self, rows: &[Row], mut out: &'a mut [u8]) -> &'a mut [u8] {
        let common = self.header.common;
        let mut logical_bits = 0;
        for row in rows {
            let window = &mut out[..WRITE_WINDOW];
            let mut size = self.write_nodes(row, window);
            if row.expiration(self.batch_common) == common
                && let Some(duration) =
                    Code::short(common.physical().wrapping_sub(row.physical_start()))
            {
                size = duration.write(window, size);
                // The fast path for a logical part of 0 is used only until the first lease with
                // another one. A branch that depended on each single lease would often be
                // mispredicted.
                logical_bits |= row.logical_start();
                size = if logical_bits == 0 {
                    Code::of(0).write(window, size)
                } else {
                    Code::of_logical(row.logical_start()).write(window, size)
                };
            } else {
                size = self.write_any_times(row, window, size);
            }
            out = &mut out[size..];
        }
        out
    }

    /// Writes the flags, the holder and the candidate of a lease with the common expiration.
    /// Returns their size.
    #[inline(always)]
    fn write_nodes(&self, row: &Row, out: &mut [u8]) -> usize {
        let (holder, candidate, accepted_and_prolongable) = row.raw_fields();
        let holder = holder as usize;
        let candidate = candidate.wrapping_add(1) as usize;
        let holder_head = self.holders.heads[holder];
        if let Some(candidate_head) = self.one_byte_candidates.get(candidate) {
            // A variable-length integer stores its value plus 1.
            let added = u16::from_le_bytes([accepted_and_prolongable, 1]);
            let head = (holder_head | candidate_head).wrapping_add(added);
            out[..2].copy_from_slice(&head.to_le_bytes());
            return 2;
        }
        out[0] = (holder_head | self.candidates.heads[candidate]) as u8 | accepted_and_prolongable;
        let size = self.holders.codes[holder].write(out, 1);
        self.candidates.codes[candidate].write(out, size)
    }

    /// Writes the times of any lease after its first `size` bytes, and corrects its flags. Returns
    /// the size of the lease.
    #[inline(never)]
    fn write_any_times(&self, row: &Row, out: &mut [u8], mut size: usize) -> usize {
        let expiration = row.expiration(self.batch_common);
        if expiration != self.header.common {
            out[0] = out[0] & !LOGICAL | OWN_EXPIRATION;
            size = Code::of(expiration.physical() - self.header.minimum as u64).write(out, size);
            if expiration.logical() != 0 {
                out[0] |= LOGICAL;
                size = Code::of_logical(expiration.logical()).write(out, size);
            }
        }
        let duration = expiration.physical() as i64 - row.physical_start() as i64;
        if let Ok(duration) = u64::try_from(duration) {
            size = Code::of(duration).write(out, size);
        } else {
            size = put_at(out, size, duration);
        }
        Code::of_logical(row.logical_start()).write(out, size)
    }
}

/// Decodes a batch of either version. What the bytes leave open is in [`Decoded::doubt`].
pub(crate) fn decode(bytes: &[u8]) -> Result<Decoded, DecodeError> {
    let mut reader = Reader::new(bytes);
    let header = Header::read(&mut reader)?;
    let names = dictionary::read_names(&mut reader)?;
    let dictionary = dictionary::read_nodes(&mut reader, names)?;
    let leases = LeaseDecoder::new(header, &dictionary);
    let leases_offset = reader.offset();
    let mut rows = Vec::new();
    reader = leases.read_section(reader, GroupKind::Table, &mut rows)?;
    // Ignite 3.0 writes version 1 without the section for zones.
    let has_zones_section = leases.header.version != 1 || !reader.rest().is_empty();
    if has_zones_section {
        reader = leases.read_section(reader, GroupKind::Zone, &mut rows)?;
    }
    reader.finish("end")?;
    let ambiguous = if leases.packed {
        doubts::find_ambiguous(&dictionary, &rows)
    } else {
        Vec::new()
    };
    let doubt = if let Some(&first) = ambiguous.first() {
        let kind = DecodeErrorKind::Ambiguous {
            leases: ambiguous.len(),
            first,
        };
        Some(decode_error(leases_offset, "packed nodes", kind))
    } else if !has_zones_section
        && doubts::lacks_leases(
            leases.header.minimum,
            leases.header.common,
            &dictionary,
            &rows,
        )
    {
        Some(decode_error(
            bytes.len(),
            "zone count",
            DecodeErrorKind::MissingZones,
        ))
    } else {
        None
    };
    Ok(Decoded {
        format: match (leases.header.version, has_zones_section) {
            (1, false) => Format::CompactV1TablesOnly,
            (1, true) => Format::CompactV1,
            _ => Format::CompactV2,
        },
        has_zones_section,
        ambiguous_leases: ambiguous.len(),
        doubt,
        batch: LeaseBatch::from_checked(leases.header.common, dictionary, rows),
    })
}

struct LeaseDecoder {
    header: Header,
    /// Number of names and of nodes in the dictionary.
    names: i64,
    nodes: i64,
    packed: bool,
    /// Lookup tables for leases whose holder and candidate take a single byte. They map that byte
    /// to what [`read_nodes`](Self::read_nodes) would return, packed like a row's assignment
    /// without flags. The first table is for leases without a candidate, and the second for leases
    /// with one.
    one_byte_nodes: [[Option<u64>; 256]; 2],
}

impl LeaseDecoder {
    fn new(header: Header, dictionary: &Dictionary) -> Self {
        let names = dictionary.names().len();
        let nodes = dictionary.nodes().len();
        let mut decoder = Self {
            names: names as i64,
            nodes: nodes as i64,
            packed: is_packed(header.version, names, nodes),
            one_byte_nodes: [[None; 256]; 2],
            header,
        };
        for has_candidate in [false, true] {
            for byte in 1..0x80 {
                let nodes = decoder.read_nodes(&mut Reader::new(&[byte]), has_candidate);
                if let Ok((holder, candidate)) = nodes {
                    let fields = (holder, candidate.unwrap_or(Row::NO_CANDIDATE), 0);
                    decoder.one_byte_nodes[usize::from(has_candidate)][usize::from(byte)] =
                        Some(Row::pack_assignment(fields));
                }
            }
        }
        decoder
    }

    /// Reads a section and returns the reader at its end.
    fn read_section<'a>(
        &self,
        mut reader: Reader<'a>,
        kind: GroupKind,
        rows: &mut Vec<Row>,
    ) -> Result<Reader<'a>, DecodeError> {
        let field = match kind {
            GroupKind::Table => "table count",
            GroupKind::Zone => "zone count",
        };
        let objects = reader.count(field, 0..=i32::MAX.into(), MIN_OBJECT_SIZE)?;
        let mut previous = None;
        for left in (1..=objects).rev() {
            let offset = reader.offset();
            let step = reader.ranged("object id", i32::MIN.into()..=i32::MAX.into())?;
            let id = previous.unwrap_or(0i32).wrapping_add(step as i32);
            if let Some(previous) = previous.filter(|previous| *previous >= id) {
                let what = format!("{id} is not above the previous id, {previous}");
                return Err(invalid(offset, "object id", what));
            }
            previous = Some(id);
            let range = 1..=i32::MAX.into();
            let partitions = reader.count("partition count", range, MIN_ELEMENT_SIZE)?;
            let first = GroupId::first_of(kind, id);
            if rows.capacity() - rows.len() < partitions {
                // Reserves memory for the other tables, which probably have as many leases as this
                // one.
                let max = reader.rest().len() / MIN_LEASE_SIZE;
                rows.reserve(partitions.saturating_mul(left).min(max));
            }
            let mut next = first;
            let end = first.plus_partitions(partitions as u64);
            while next != end {
                let size = self.read_usual_elements(reader.rest(), &mut next, end, rows);
                reader.seek(reader.offset() + size);
                if next != end {
                    rows.extend(self.read_element(&mut reader, next)?);
                    next = next.plus_partitions(1);
                }
            }
        }
        Ok(reader)
    }

    /// The decoder's fast path: reads gaps and [usual leases](Self::read_usual_lease), beginning at
    /// the group `next`. It stops at any other element, at the group `end`, or when `rows` has no
    /// capacity left. Advances `next`, and returns the number of bytes read.
    ///
    /// The loop calls no function, so that its values stay in registers.
    #[inline(never)]
    fn read_usual_elements(
        &self,
        bytes: &[u8],
        next: &mut GroupId,
        end: GroupId,
        rows: &mut Vec<Row>,
    ) -> usize {
        let mut rest = bytes;
        let mut group = *next;
        while group != end
            && let Some(window) = rest.first_chunk()
        {
            if let Some((row, len)) = self.read_usual_lease(window, group)
                && rows.len() != rows.capacity()
            {
                rows.push(row);
                rest = &rest[len..];
            } else if window[0] == GAP {
                rest = &rest[1..];
            } else {
                break;
            }
            group = group.plus_partitions(1);
        }
        *next = group;
        bytes.len() - rest.len()
    }

    /// Reads a lease from words of 8 bytes, and returns it with its length. Returns `None` for a
    /// gap, for invalid bytes, and for rare numbers such as a negative duration.
    /// [`read_element`](Self::read_element) reads those, or gives the error.
    #[inline(always)]
    fn read_usual_lease(&self, bytes: &[u8; READ_WINDOW], group: GroupId) -> Option<(Row, usize)> {
        let pair_at =
            |offset: usize, has_second| read_pair(*bytes.get(offset..)?.first_chunk()?, has_second);
        let [flags, nodes, ..] = *bytes;
        if flags & !LEASE_FLAGS != 0 {
            return None;
        }
        let has_candidate = flags & HAS_CANDIDATE != 0;
        let mut len = 2;
        let nodes = match self.one_byte_nodes[usize::from(has_candidate)][usize::from(nodes)] {
            Some(nodes) => nodes,
            None if self.packed => return None,
            None => {
                let nodes = pair_at(1, has_candidate)?;
                if nodes.first >= self.nodes || nodes.second >= self.names {
                    return None;
                }
                len = 1 + nodes.len;
                Row::pack_assignment((nodes.first as u32, nodes.second as u32, 0))
            }
        };
        let mut expiration = self.header.common;
        let mut own = None;
        if flags & OWN_EXPIRATION != 0 {
            let parts = pair_at(len, flags & LOGICAL != 0)?;
            let logical = u16::try_from(parts.second.max(0)).ok()?;
            expiration =
                HybridTimestamp::new((self.header.minimum + parts.first) as u64, logical).ok()?;
            own = (expiration != self.header.common).then_some(expiration);
            len += parts.len;
        }
        let times = read_times(*bytes.get(len..)?.first_chunk()?)?;
        let physical = expiration.physical() as i64 - times.first;
        if physical <= 0 {
            return None;
        }
        let start = (physical as u64) << 16 | u64::from(u16::try_from(times.second).ok()?);
        let assignment = nodes | Row::pack_assignment((0, 0, flags & (ACCEPTED | PROLONGABLE)));
        let mut row = Row::from_assignment(group, start, assignment);
        row.set_own_expiration(own);
        Some((row, len + times.len))
    }

    /// Reads any element, field by field. `None` is a gap.
    #[cold]
    fn read_element(
        &self,
        reader: &mut Reader<'_>,
        group: GroupId,
    ) -> Result<Option<Row>, DecodeError> {
        let offset = reader.offset();
        let flags = reader.u8("flags")?;
        if flags == GAP {
            return Ok(None);
        }
        if flags & !LEASE_FLAGS != 0 {
            let what = match flags & GAP {
                0 => format!("{flags:#04x} has unknown bits"),
                _ => format!("{flags:#04x} is a gap (0x20) with other bits"),
            };
            return Err(invalid(offset, "flags", what));
        }
        let (holder, candidate) = self.read_nodes(reader, flags & HAS_CANDIDATE != 0)?;
        let expiration = self.read_expiration(reader, flags)?;
        let offset = reader.offset();
        let duration = reader.varint("duration")?;
        let physical = (expiration.physical() as i64).saturating_sub(duration);
        if !PHYSICAL_RANGE.contains(&physical) {
            return Err(out_of_range(offset, "start", physical, PHYSICAL_RANGE));
        }
        let logical = reader.ranged("start logical", LOGICAL_RANGE)?;
        let row = Row::new(
            group,
            timestamp(offset, "start", physical, logical)?,
            (expiration != self.header.common).then_some(expiration),
            holder,
            candidate,
            flags & ACCEPTED != 0,
            flags & PROLONGABLE != 0,
        );
        Ok(Some(row))
    }

    /// Reads the indexes of holder and candidate.
    fn read_nodes(
        &self,
        reader: &mut Reader<'_>,
        has_candidate: bool,
    ) -> Result<(u32, Option<u32>), DecodeError> {
        let offset = reader.offset();
        if self.nodes == 0 {
            let what = "the lease has no holder: the dictionary has no nodes";
            return Err(invalid(offset, "holder index", what));
        }
        // Without a candidate, the number is the holder's index, whether or not the format packs
        // the two indexes.
        if !has_candidate || !self.packed {
            let holder = reader.ranged("holder index", 0..=self.nodes - 1)?;
            if !has_candidate {
                return Ok((holder as u32, None));
            }
            let candidate = reader.ranged("candidate index", 0..=self.names - 1)?;
            return Ok((holder as u32, Some(candidate as u32)));
        }
        // A holder's index above 63 makes the number larger than its two fields of 3 bits.
        let max = (MAX_PACKED * MAX_PACKED - 1) as i64 | (self.nodes - 1);
        let number = reader.ranged("packed nodes", 0..=max)?;
        let holder = number & (MAX_PACKED as i64 - 1);
        let candidate = number >> PACKED_SHIFT;
        if holder < self.nodes && candidate < self.names {
            return Ok((holder as u32, Some(candidate as u32)));
        }
        // Ignite can't read this number, but its writer can have made it from a large holder index.
        if self.nodes > MAX_PACKED as i64
            && let Some((holder, candidate)) =
                readings(number as u32, self.names as usize, self.nodes as usize).next()
        {
            return Ok((holder, Some(candidate)));
        }
        Err(if holder >= self.nodes {
            out_of_range(offset, "holder index", holder, 0..=self.nodes - 1)
        } else {
            out_of_range(offset, "candidate index", candidate, 0..=self.names - 1)
        })
    }

    fn read_expiration(
        &self,
        reader: &mut Reader<'_>,
        flags: u8,
    ) -> Result<HybridTimestamp, DecodeError> {
        if flags & OWN_EXPIRATION == 0 {
            return Ok(self.header.common);
        }
        let offset = reader.offset();
        let physical = read_physical(reader, "expiration", self.header.minimum)?;
        let logical = match flags & LOGICAL {
            0 => 0,
            _ => reader.ranged("expiration logical", LOGICAL_RANGE)?,
        };
        timestamp(offset, "expiration", physical, logical)
    }
}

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
    /// own expirations, that can differ from `common`, the common expiration of the batch.
    pub(crate) fn of(rows: &[Row], mut common: HybridTimestamp, version: u8) -> Self {
        let (mut own_expirations, mut minimum) = (0, MAX_PHYSICAL);
        for own in rows.iter().filter_map(Row::own_expiration) {
            own_expirations += 1;
            minimum = minimum.min(own.physical());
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::random::SplitMix64;
    use crate::model::workload::WorkloadConfig;

    #[test]
    fn usual_leases_are_equal_to_those_of_the_general_decoder() {
        const FLAGS: [u8; 8] = [0x00, 0x03, 0x07, 0x0B, 0x14, 0x1D, 0x20, 0x41];
        const BYTES: [u8; 10] = [0x00, 0x01, 0x01, 0x02, 0x04, 0x14, 0x7F, 0x80, 0x81, 0xFF];
        let mut random = SplitMix64::new(1);
        let group = GroupId::first_of(GroupKind::Table, 1);
        for nodes in [3, 12, 200] {
            let config = WorkloadConfig {
                nodes,
                ..WorkloadConfig::new(1)
            };
            let batch = config.generate();
            for physical in [100, 1_774_000_000_000, MAX_PHYSICAL] {
                let header = Header {
                    version: 2,
                    minimum: physical as i64 - 1,
                    common: HybridTimestamp::new(physical, 0).unwrap(),
                };
                let decoder = LeaseDecoder::new(header, batch.dictionary());
                let mut usual = 0;
                for _ in 0..50_000 {
                    let mut bytes = std::array::from_fn(|_| BYTES[random.below(10) as usize]);
                    bytes[0] = FLAGS[random.below(8) as usize];
                    if let Some((row, len)) = decoder.read_usual_lease(&bytes, group) {
                        let mut reader = Reader::new(&bytes);
                        let expected = decoder.read_element(&mut reader, group).unwrap();
                        assert_eq!((Some(row), len), (expected, reader.offset()), "{bytes:x?}");
                        usual += 1;
                    }
                }
                assert!(usual > 500, "{nodes} nodes at {physical}: {usual}");
            }
        }
    }
}
