//! Decodes a `compact` batch.

use crate::codec::compact::{
    ACCEPTED, GAP, HAS_CANDIDATE, Header, LOGICAL, LOGICAL_RANGE, OWN_EXPIRATION, PHYSICAL_RANGE,
    PROLONGABLE, is_packed, read_physical, timestamp,
};
use crate::codec::dictionary;
use crate::codec::doubts::{self, readings};
use crate::codec::format::{
    DecodeError, DecodeErrorKind, Decoded, Format, MAX_PACKED, PACKED_SHIFT,
};
use crate::codec::reader::{Reader, decode_error, invalid, out_of_range};
use crate::codec::varint_words::{read_pair, read_times};
use crate::model::batch::LeaseBatch;
use crate::model::dictionary::Dictionary;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, GroupKind};
use crate::model::row::Row;

/// All flags that a lease can have.
const LEASE_FLAGS: u8 = ACCEPTED | PROLONGABLE | HAS_CANDIDATE | OWN_EXPIRATION | LOGICAL;

const MIN_OBJECT_SIZE: usize = 3;
const MIN_ELEMENT_SIZE: usize = 1;
const MIN_LEASE_SIZE: usize = 4;
/// Number of bytes that must be available to read a lease in words: the flags, and three words.
const READ_WINDOW: usize = 1 + 3 * 8;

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::hlc::MAX_PHYSICAL;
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
