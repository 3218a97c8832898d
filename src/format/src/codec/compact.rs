//! `compact-v1`, the format of Ignite 3, and `compact-v2`, a proposed fix of it: leases grouped by
//! table and zone, with a dictionary of nodes and differences instead of complete timestamps.
//! docs/FORMATS.md has the byte tables.

use std::ops::RangeInclusive;

use bytes::BufMut;
use leasehold_injected_bugs::{Bug, bug_enabled};

use crate::codec::dictionary;
use crate::codec::format::{
    DecodeError, Decoded, EncodeError, Format, MAX_PACKED, is_ambiguous_in_v1,
};
use crate::codec::reader::{
    Reader, invalid, out_of_range, put, {self},
};
use crate::model::batch::{LeaseBatch, most_frequent};
use crate::model::dictionary::{Dictionary, UsedEntries};
use crate::model::hlc::{HybridTimestamp, MAX_PHYSICAL};
use crate::model::ids::{GroupId, GroupKind};
use crate::model::row::Row;

/// Bytes 1 to 3 of a batch. Byte 0 is the version.
pub(crate) const MAGIC: [u8; 3] = [0xEF, 0xBE, 0x43];

// Flag of an element: the holder has accepted the lease. This flag and `PROLONGABLE` have the same bits as in
// `Row::raw_fields`, so they are copied from there.
pub(crate) const ACCEPTED: u8 = 0x01;
pub(crate) const PROLONGABLE: u8 = 0x02;
/// Flag of an element: the index of a candidate follows.
pub(crate) const HAS_CANDIDATE: u8 = 0x04;
/// Flag of an element: the expiration differs from the common one, and follows.
pub(crate) const OWN_EXPIRATION: u8 = 0x08;
/// Flag of an element: the expiration has a logical part. That part follows only if the lease has an own expiration.
pub(crate) const LOGICAL: u8 = 0x10;
/// Flag of an element: there is no lease for this partition. Nothing follows.
pub(crate) const HOLE: u8 = 0x20;

/// If the indexes of holder and candidate share one number: the position of the candidate's index in it, in bits.
pub(crate) const PACKED_SHIFT: u32 = 3;

/// Maximum number of leases and holes in an encoded batch. Without it, one lease at the highest
/// partition would take 2 GiB of holes.
const MAX_ELEMENTS: u64 = 1 << 28;

const MIN_OBJECT_SIZE: usize = 3;
const MIN_ELEMENT_SIZE: usize = 1;
const MIN_LEASE_SIZE: usize = 4;
/// Maximum size of an encoded lease: flags, two indexes, two times of which one can be negative, and two logical
/// parts.
const MAX_LEASE_SIZE: usize = 1 + 2 * 5 + 2 * reader::MAX_LEN + 2 * 3;
/// Approximate size of an encoded lease, for reserving memory.
const TYPICAL_LEASE_SIZE: usize = 8;

const PHYSICAL_RANGE: RangeInclusive<i64> = 0..=MAX_PHYSICAL as i64;
const LOGICAL_RANGE: RangeInclusive<i64> = 0..=u16::MAX as i64;

/// Appends a batch in a variant of the compact format: the header, the dictionary of nodes, the tables, and the zones.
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
    if is_ambiguous && !bug_enabled(Bug::TooManyIdsPacked) {
        return Err(EncodeError::TooManyIdsForV1 { names, ids });
    }
    let [tables, zones] = [tables, zones].map(split_objects);
    let objects = tables.iter().chain(&zones);
    let elements: u64 = objects.map(|rows| u64::from(partition_count(rows))).sum();
    if elements > MAX_ELEMENTS {
        return Err(EncodeError::TooLarge {
            what: "a number of leases and holes",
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
    /// The index of each node as a holder.
    holders: Vec<i64>,
    /// The index of each name as a candidate, shifted if it shares a number with the holder's. The last entry is 0
    /// and stands for no candidate.
    candidates: Vec<i64>,
    packed: bool,
    short: ShortLeaseEncoder,
}

impl LeaseEncoder {
    /// An encoder for the leases of a batch. `used` are the dictionary entries that its rows use.
    fn new(batch: &LeaseBatch, header: Header, used: &UsedEntries<'_>, packed: bool) -> Self {
        let dictionary = batch.dictionary();
        let common = header.common;
        let shift = if packed { PACKED_SHIFT } else { 0 };
        let candidates =
            (0..dictionary.names().len() as u32).map(|name| i64::from(used.name(name)) << shift);
        let holders = (0..dictionary.nodes().len() as u32).map(|node| i64::from(used.node(node)));
        let mut short = ShortLeaseEncoder::default();
        if common == batch.common_expiration() {
            let flags = LOGICAL * u8::from(common.logical() != 0);
            let limit = if packed { MAX_PACKED as i64 } else { 0x7F };
            let holder = |index: i64| {
                u16::from(index < limit) * u16::from_le_bytes([flags, (index + 1) as u8])
            };
            let candidate = |index: i64| u16::from_le_bytes([HAS_CANDIDATE, index as u8]);
            let candidates = candidates.clone().filter(|_| packed).map(candidate);
            short = ShortLeaseEncoder {
                common: common.physical(),
                holders: holders.clone().map(holder).collect(),
                candidates: [0].into_iter().chain(candidates).collect(),
            };
        }
        Self {
            header,
            batch_common: batch.common_expiration(),
            holders: holders.collect(),
            candidates: candidates.chain([0]).collect(),
            packed,
            short,
        }
    }

    /// Writes all tables or all zones.
    fn write_section(&self, objects: &[&[Row]], out: &mut Vec<u8>) {
        put(out, objects.len() as i64);
        let mut previous = 0i32;
        for object in objects {
            let id = object.first().map_or(0, |row| row.group().object());
            put(out, id.wrapping_sub(previous).into());
            put(out, partition_count(object).into());
            previous = id;
            // Writing to a slice is much faster than appending to a vector.
            let start = out.len();
            let holes = partition_count(object) as usize - object.len();
            out.resize(start + holes + MAX_LEASE_SIZE * object.len(), 0);
            let room = out.get_mut(start..).unwrap_or_default();
            let size = self.write_object(object, room);
            out.truncate(start + size);
        }
    }

    /// Writes the elements of a table or zone. Returns their size.
    fn write_object(&self, mut rows: &[Row], out: &mut [u8]) -> usize {
        let (mut size, mut partition) = (0, 0);
        loop {
            let mut room = out.get_mut(size..).unwrap_or_default();
            let (count, short_size) = self.short.write(rows, partition, room);
            let Some((row, rest)) = rows.get(count..).and_then(<[Row]>::split_first) else {
                return size + short_size;
            };
            room = room.get_mut(short_size..).unwrap_or_default();
            let before = room.len();
            room.put_bytes(HOLE, (row.group().partition() - partition) as usize - count);
            self.write_lease(row, &mut room);
            size += short_size + before - room.len();
            rows = rest;
            partition = row.group().partition() + 1;
        }
    }

    fn write_lease(&self, row: &Row, out: &mut impl BufMut) {
        let expiration = row.expiration(self.batch_common);
        let has_own_expiration = expiration != self.header.common;
        let (holder, candidate, accepted_and_prolongable) = row.raw_fields();
        let has_candidate = candidate != Row::NO_CANDIDATE;
        let candidate = self.candidates[(candidate as usize).min(self.candidates.len() - 1)];
        let flag = |flag: u8, is_set: bool| flag * u8::from(is_set);
        out.put_u8(
            accepted_and_prolongable
                | flag(HAS_CANDIDATE, has_candidate)
                | flag(OWN_EXPIRATION, has_own_expiration)
                | flag(LOGICAL, expiration.logical() != 0),
        );
        let holder = self.holders[holder as usize];
        if self.packed {
            put(out, holder | candidate);
        } else {
            put(out, holder);
            if has_candidate {
                put(out, candidate);
            }
        }
        let expiration_ms = expiration.physical() as i64;
        if has_own_expiration {
            put(out, expiration_ms - self.header.minimum);
            if expiration.logical() != 0 {
                put(out, expiration.logical().into());
            }
        }
        put(out, expiration_ms - row.physical_start() as i64);
        put(out, row.logical_start().into());
    }
}

/// The fast path of the encoder, for **short** leases: those with the common expiration that take at most 8 bytes. It
/// writes each with one store instruction. Nearly all leases are short.
#[derive(Default)]
struct ShortLeaseEncoder {
    /// The physical part of the common expiration.
    common: u64,
    /// Flags and index of each holder as two bytes, for a lease without a candidate; 0 if the index takes more than one.
    holders: Vec<u16>,
    /// What a candidate adds to the two bytes of `holders`, by the candidate's index plus 1. The first entry is for no
    /// candidate. It is the only entry if candidates take a number of their own.
    candidates: Vec<u16>,
}

impl ShortLeaseEncoder {
    /// Writes the first rows, until one is not short or does not have the next partition. Returns their number and size.
    #[inline(never)]
    fn write(&self, rows: &[Row], first_partition: u32, out: &mut [u8]) -> (usize, usize) {
        const LOGICAL_0: u64 = 1;
        let holders = &self.holders[..];
        let candidates = &self.candidates[..];
        let (mut count, mut size) = (0, 0);
        for row in rows {
            let (holder, candidate, flags) = row.raw_fields();
            // A variable-length integer stores its value plus 1.
            let period = (self.common + 1).wrapping_sub(row.physical_start());
            let is_next = row.group().partition() == first_partition + count;
            let (true, 0, Some(holder @ 1..), Some(candidate), Some(bytes)) = (
                is_next,
                row.special_bits() | period >> 35,
                holders.get(holder as usize),
                candidates.get(candidate.wrapping_add(1) as usize),
                out.get_mut(size..).and_then(|rest| rest.first_chunk_mut()),
            ) else {
                break;
            };
            let (times, len) = reader::to_short_varint(period, LOGICAL_0);
            *bytes = (u64::from(holder + candidate + u16::from(flags)) | times << 16).to_le_bytes();
            count += 1;
            size = size + 3 + len;
        }
        (count as usize, size)
    }
}

/// Decodes a batch of either version.
pub(crate) fn decode(bytes: &[u8]) -> Result<Decoded, DecodeError> {
    let mut reader = Reader::new(bytes);
    let header = Header::read(&mut reader)?;
    let names = dictionary::read_names(&mut reader)?;
    let dictionary = dictionary::read_nodes(&mut reader, names)?;
    let mut leases = LeaseDecoder::new(header, &dictionary);
    reader = leases.read_section(reader, GroupKind::Table)?;
    // Ignite 3.0 writes version 1 without the section for zones.
    let has_zones_section = leases.header.version != 1 || !reader.rest().is_empty();
    if has_zones_section {
        reader = leases.read_section(reader, GroupKind::Zone)?;
    }
    reader.finish("end")?;
    Ok(Decoded {
        format: match (leases.header.version, has_zones_section) {
            (1, false) => Format::CompactV1TablesOnly,
            (1, true) => Format::CompactV1,
            _ => Format::CompactV2,
        },
        has_zones_section,
        ambiguous_leases: leases.count_ambiguous(),
        batch: LeaseBatch::from_checked(leases.header.common, dictionary, leases.rows),
    })
}

struct LeaseDecoder {
    header: Header,
    /// Number of names and of nodes in the dictionary.
    names: i64,
    nodes: i64,
    packed: bool,
    /// A table of what [`read_nodes`](Self::read_nodes) returns for each number of one byte: 128 entries for leases without
    /// a candidate, then 128 for leases with one.
    one_byte_nodes: [Option<(u32, u32)>; 256],
    rows: Vec<Row>,
}

impl LeaseDecoder {
    fn new(header: Header, dictionary: &Dictionary) -> Self {
        let names = dictionary.names().len();
        let nodes = dictionary.nodes().len();
        let mut decoder = Self {
            names: names as i64,
            nodes: nodes as i64,
            packed: is_packed(header.version, names, nodes),
            one_byte_nodes: [None; 256],
            rows: Vec::new(),
            header,
        };
        decoder.one_byte_nodes = std::array::from_fn(|index| {
            let byte = [index as u8 & 0x7F];
            let nodes = decoder.read_nodes(&mut Reader::new(&byte), index > 0x7F);
            let (holder, candidate) = nodes.ok()?;
            Some((holder, candidate.unwrap_or(Row::NO_CANDIDATE)))
        });
        decoder
    }

    /// Reads a section and returns the reader at its end.
    fn read_section<'a>(
        &mut self,
        mut reader: Reader<'a>,
        kind: GroupKind,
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
            if self.rows.capacity() - self.rows.len() < partitions {
                // Reserves memory for the other tables, which probably have as many leases as this one.
                let max = reader.rest().len() / MIN_LEASE_SIZE;
                self.rows.reserve(partitions.saturating_mul(left).min(max));
            }
            for partition in 0..partitions as u32 {
                let group = first.with_partition(partition);
                if let Some(bytes) = reader.rest().first_chunk()
                    && let Some((row, len)) = self.read_short_lease(bytes, group)
                {
                    self.rows.push(row);
                    reader.seek(reader.offset() + len);
                } else {
                    let (row, next) = self.read_element(reader, group)?;
                    self.rows.extend(row);
                    reader = next;
                }
            }
        }
        Ok(reader)
    }

    /// Reads a lease with the common expiration that takes at most 8 bytes. Returns it with its length, or `None` for
    /// any other element, which [`read_element`](Self::read_element) must read.
    ///
    /// Nearly all leases are short, and this is the fast way to read them: the number of remaining bytes is checked only
    /// once, and there is no branch on whether there is a candidate, which is often random.
    #[inline]
    fn read_short_lease(&self, bytes: &[u8; 8], group: GroupId) -> Option<(Row, usize)> {
        const FLAGS: u8 = ACCEPTED | PROLONGABLE | HAS_CANDIDATE | LOGICAL;
        const LOGICAL_0: u8 = 1;
        let [flags, nodes, times @ ..] = bytes;
        let (period, len) = reader::read(times).ok()?;
        if flags & !FLAGS != 0 || *nodes > 0x7F || times.get(len) != Some(&LOGICAL_0) {
            return None;
        }
        let has_candidate = (flags & HAS_CANDIDATE) << 5;
        let (holder, candidate) = self.one_byte_nodes[usize::from(nodes | has_candidate)]?;
        let start = (self.header.common.physical() as i64).checked_sub(period)?;
        let start = HybridTimestamp::new(u64::try_from(start).ok()?, 0).ok()?;
        let flags = flags & (ACCEPTED | PROLONGABLE);
        let assignment = Row::pack_assignment((holder, candidate, flags));
        let row = Row::from_assignment(group, start.packed(), assignment);
        Some((row, 3 + len))
    }

    /// Reads the element of a group. Returns it with the reader at the next one. `None` is a hole.
    #[inline(never)]
    fn read_element<'a>(
        &self,
        mut reader: Reader<'a>,
        group: GroupId,
    ) -> Result<(Option<Row>, Reader<'a>), DecodeError> {
        let offset = reader.offset();
        let flags = reader.u8("flags")?;
        if flags == HOLE {
            return Ok((None, reader));
        }
        if flags & !(ACCEPTED | PROLONGABLE | HAS_CANDIDATE | OWN_EXPIRATION | LOGICAL) != 0 {
            let what = match flags & HOLE {
                0 => format!("{flags:#04x} has unknown bits"),
                _ => format!("{flags:#04x} is a hole (0x20) with other bits"),
            };
            return Err(invalid(offset, "flags", what));
        }
        let (holder, candidate) = self.read_nodes(&mut reader, flags & HAS_CANDIDATE != 0)?;
        let expiration = self.read_expiration(&mut reader, flags)?;
        let offset = reader.offset();
        let period = reader.varint("period")?;
        let physical = (expiration.physical() as i64).saturating_sub(period);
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
        Ok((Some(row), reader))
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
        // Without a candidate, the number is the holder's index, whether or not the format packs the two indexes.
        if !has_candidate || !self.packed {
            let holder = reader.ranged("holder index", 0..=self.nodes - 1)?;
            if !has_candidate {
                return Ok((holder as u32, None));
            }
            let candidate = reader.ranged("candidate index", 0..=self.names - 1)?;
            return Ok((holder as u32, Some(candidate as u32)));
        }
        let max = (MAX_PACKED * MAX_PACKED - 1) as i64;
        let number = reader.ranged("packed nodes", 0..=max)?;
        let holder = number & (MAX_PACKED as i64 - 1);
        let candidate = number >> PACKED_SHIFT;
        for (field, index, count) in [
            ("holder index", holder, self.nodes),
            ("candidate index", candidate, self.names),
        ] {
            if index >= count {
                return Err(out_of_range(offset, field, index, 0..=count - 1));
            }
        }
        Ok((holder as u32, Some(candidate as u32)))
    }

    /// Number of leases whose packed number can be read as more than one pair of holder and candidate.
    fn count_ambiguous(&self) -> usize {
        let ambiguous = ambiguous_numbers(self.names as usize, self.nodes as usize);
        if !self.packed || ambiguous == 0 {
            return 0;
        }
        let is_ambiguous = |row: &&Row| {
            let number = |candidate| row.holder() | candidate << PACKED_SHIFT;
            let number = row.candidate().map(number);
            number.is_some_and(|number| ambiguous >> number & 1 == 1)
        };
        self.rows.iter().filter(is_ambiguous).count()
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

/// The numbers that stand for more than one pair of holder and candidate, as a set of bits. Only
/// version 1 with more than 8 ids has such numbers.
fn ambiguous_numbers(names: usize, nodes: usize) -> u64 {
    let (mut used, mut ambiguous) = (0u64, 0u64);
    for candidate in 0..names.min(MAX_PACKED) {
        for holder in 0..nodes.min(MAX_PACKED * MAX_PACKED) {
            let number = 1 << (holder | candidate << PACKED_SHIFT);
            ambiguous |= used & number;
            used |= number;
        }
    }
    ambiguous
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
    /// The header of a batch. Its common expiration is the most frequent one. If most leases have own expirations, that can
    /// differ from `common`, the common expiration of the batch.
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
    use crate::model::workload::{SplitMix64, WorkloadConfig};

    #[test]
    fn short_leases_are_equal_to_those_of_the_general_decoder() {
        const BYTES: [u8; 8] = [0x00, 0x01, 0x14, 0x03, 0x07, 0x7F, 0x80, 0xFF];
        let mut random = SplitMix64::new(1);
        let group = GroupId::first_of(GroupKind::Table, 1);
        for (nodes, physical) in [(3, 1_774_000_000_000), (3, 100), (12, 1_774_000_000_000)] {
            let config = WorkloadConfig {
                nodes,
                ..WorkloadConfig::new(1)
            };
            let header = Header {
                version: 2,
                minimum: 0,
                common: HybridTimestamp::new(physical, 0).unwrap(),
            };
            let decoder = LeaseDecoder::new(header, config.generate().dictionary());
            let mut short = 0;
            for _ in 0..50_000 {
                let bytes = [(); 8].map(|()| BYTES[random.below(8) as usize]);
                if let Some((row, len)) = decoder.read_short_lease(&bytes, group) {
                    let (expected, next) =
                        decoder.read_element(Reader::new(&bytes), group).unwrap();
                    assert_eq!((Some(row), len), (expected, next.offset()), "{bytes:x?}");
                    short += 1;
                }
            }
            assert!(short > 500, "{nodes} nodes: {short}");
        }
    }

    #[test]
    fn numbers_are_ambiguous_from_the_ninth_id_on() {
        assert_eq!(ambiguous_numbers(8, 8), 0);
        // 8 stands for the pairs (0, 1) and (8, 0), and (8, 1).
        assert_eq!(ambiguous_numbers(2, 9), 1 << 8);
        assert_eq!(ambiguous_numbers(1, 20), 0);
        assert_eq!(ambiguous_numbers(0, 0), 0);
    }
}
