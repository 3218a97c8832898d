//! `naive`, the first format of Ignite 3: one self-contained record per lease, with the group as a
//! Java-serialized object.
//!
//! It supports tables only. It keeps the order in which leases were given, and is the only format
//! that supports one node id under two names.

use std::ops::RangeInclusive;

use foldhash::HashMap;

use crate::codec::format::{DecodeError, Decoded, EncodeError, Format};
use crate::codec::reader::{Reader, invalid, out_of_range};
use crate::model::batch::{BatchError, LeaseBatch};
use crate::model::dictionary::DictionaryBuilder;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupId, GroupKind, IdError, NodeId};
use crate::model::row::Row;

/// A Java serialization stream of Ignite's class for a table's partition, up to its two numbers.
pub(crate) const GROUP_PREFIX: &[u8; 94] =
    b"\xac\xed\x00\x05sr\x00\x36org.apache.ignite.internal.replicator\
    .TablePartitionIdN\xdfD\xd4\x1f\xc2\x80\x9a\x02\x00\x02I\x00\x06partIdI\x00\x07tableIdxp";

/// Bytes of a group: prefix, partition and table.
pub(crate) const GROUP_SIZE: usize = GROUP_PREFIX.len() + 8;

/// Bytes of a node id as text.
const ID_SIZE: usize = 36;

/// The size of one encoded lease in bytes, without the names of holder and candidate.
const MIN_RECORD_SIZE: usize = 2 + 2 * 8 + 4 + (4 + ID_SIZE) + 4 + (4 + GROUP_SIZE);

/// The size of the lease count with which a batch begins, in bytes.
const COUNT_SIZE: usize = 4;

/// Maximum size of an encoded batch, bytes. That is enough for 6,000,000 leases with short names.
const MAX_BATCH_SIZE: u64 = 1 << 30;

/// Stored in place of a text's length if there is no text.
const NO_TEXT: [u8; 4] = (-1i32).to_le_bytes();

/// Size of one lease, given the lengths of the holder's and the candidate's name in bytes.
#[doc(hidden)]
pub const fn naive_row_size(holder_name: usize, candidate: Option<usize>) -> usize {
    MIN_RECORD_SIZE
        + holder_name
        + match candidate {
            Some(len) => len,
            None => 0,
        }
}

/// Size of a batch in this format. Zones, which the format does not support, count like tables.
pub fn naive_size(batch: &LeaseBatch) -> usize {
    let dictionary = batch.dictionary();
    let name_len = |name: u32| dictionary.name(name).len();
    let rows = batch.rows().iter().map(|row| {
        let (_, holder) = dictionary.node(row.holder());
        naive_row_size(holder.len(), row.candidate().map(name_len))
    });
    COUNT_SIZE + rows.sum::<usize>()
}

/// Returns the [`naive_size`], unless it is too large to be encoded. Each record repeats its names,
/// so a batch that is small in another format can need any amount of memory.
pub(crate) fn checked_size(batch: &LeaseBatch) -> Result<usize, EncodeError> {
    let size = naive_size(batch);
    // The encoder also copies the name of each node, even if that node has no lease.
    let dictionary = batch.dictionary();
    let names = dictionary
        .nodes()
        .iter()
        .map(|node| dictionary.name(node.name).len());
    let needed = size.max(names.sum()) as u64;
    if needed > MAX_BATCH_SIZE {
        return Err(EncodeError::TooLarge {
            what: "a size in bytes",
            size: needed,
            limit: MAX_BATCH_SIZE,
        });
    }
    Ok(size)
}

/// Appends a batch.
pub(crate) fn encode(batch: &LeaseBatch, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    if let Some(zone) = batch.first_zone() {
        return Err(EncodeError::ZonesNotSupported {
            format: Format::Naive,
            group: zone.group(),
        });
    }
    out.reserve(checked_size(batch)?);
    let dictionary = batch.dictionary();
    let names = dictionary.names().iter().map(|name| encode_text(name));
    let names = names.collect::<Result<Vec<_>, _>>()?;
    let before_group = [&(GROUP_SIZE as i32).to_le_bytes(), &GROUP_PREFIX[..]].concat();
    // The middle of an encoded lease, from after its expiration up to the numbers of its group,
    // depends only on the holder if there is no candidate. So those bytes are prepared once for
    // each holder.
    let middles = dictionary.nodes().iter().map(|node| {
        let id = encode_text(&node.id.to_string())?;
        Ok([&names[node.name as usize][..], &id, &NO_TEXT, &before_group].concat())
    });
    let middles = middles.collect::<Result<Vec<_>, _>>()?;
    out.extend_from_slice(&encode_len("a number of leases", batch.len())?);
    batch.rows_in_arrival_order().for_each(|row| {
        let expiration = row.expiration(batch.common_expiration());
        // Each append checks the capacity, so fields of a fixed size are joined first.
        let mut head = [0; 18];
        head[..2].copy_from_slice(&[row.is_accepted().into(), row.is_prolongable().into()]);
        head[2..10].copy_from_slice(&row.packed_start().to_le_bytes());
        head[10..].copy_from_slice(&expiration.packed().to_le_bytes());
        out.extend_from_slice(&head);
        out.extend_from_slice(&middles[row.holder() as usize]);
        if let Some(candidate) = row.candidate() {
            out.truncate(out.len() - NO_TEXT.len() - before_group.len());
            out.extend_from_slice(&names[candidate as usize]);
            out.extend_from_slice(&before_group);
        }
        let partition = row.group().partition();
        let table = row.group().object();
        out.extend_from_slice([partition.to_be_bytes(), table.to_be_bytes()].as_flattened());
    });
    Ok(())
}

/// Encodes a text: its length, then its bytes.
fn encode_text(text: &str) -> Result<Vec<u8>, EncodeError> {
    let len = encode_len("a node name", text.len())?;
    Ok([&len, text.as_bytes()].concat())
}

fn encode_len(what: &'static str, len: usize) -> Result<[u8; 4], EncodeError> {
    match i32::try_from(len) {
        Ok(len) => Ok(len.to_le_bytes()),
        Err(_) => Err(EncodeError::TooLarge {
            what,
            size: len as u64,
            limit: i32::MAX as u64,
        }),
    }
}

/// Whether the bytes start with a number of leases that they can hold and with the flags of a
/// lease.
pub(crate) fn is_plausible(bytes: &[u8]) -> bool {
    let mut reader = Reader::new(bytes);
    match (read_count(&mut reader), reader.rest()) {
        (Ok(0), rest) => rest.is_empty(),
        (Ok(_), [0 | 1, 0 | 1, ..]) => true,
        _ => false,
    }
}

/// Decodes a batch.
pub(crate) fn decode(bytes: &[u8]) -> Result<Decoded, DecodeError> {
    let mut reader = Reader::new(bytes);
    let count = read_count(&mut reader)?;
    let mut nodes = NodeInterner::default();
    let mut rows = Vec::with_capacity(count);
    let mut first_expiration = None;
    for _ in 0..count {
        let row = read_record(&mut reader, &mut nodes)?;
        let expiration = row.expiration(HybridTimestamp::MIN);
        rows.push(row.with_expiration(expiration, *first_expiration.get_or_insert(expiration)));
    }
    let common = first_expiration.unwrap_or(HybridTimestamp::MIN);
    reader.finish("end")?;
    let batch = LeaseBatch::from_unsorted_rows(common, nodes.dictionary.finish(), rows);
    Ok(Decoded {
        batch: batch.map_err(|BatchError::DuplicateGroup(group)| duplicate_error(bytes, group))?,
        format: Format::Naive,
        has_zones_section: false,
        ambiguous_leases: 0,
        doubt: None,
    })
}

fn read_count(reader: &mut Reader<'_>) -> Result<usize, DecodeError> {
    let count = reader.i32("lease count")?;
    if count < 0 {
        let range = 0..=i32::MAX.into();
        return Err(out_of_range(0, "lease count", count.into(), range));
    }
    // An encoded lease without a holder is shorter, because it has no id either. It must pass this
    // check, so that `read_holder` can report the real error.
    reader.check_count(0, "lease count", count as u64, MIN_RECORD_SIZE - ID_SIZE)
}

fn read_record<'a>(
    reader: &mut Reader<'a>,
    nodes: &mut NodeInterner<'a>,
) -> Result<Row, DecodeError> {
    let accepted = read_bool(reader, "accepted")?;
    let prolongable = read_bool(reader, "prolongable")?;
    let start = read_timestamp(reader, "start")?;
    let expiration = read_timestamp(reader, "expiration")?;
    let holder = nodes.read_holder(reader)?;
    let candidate = nodes.read_candidate(reader)?;
    Ok(Row::new(
        read_group(reader)?,
        start,
        Some(expiration),
        holder,
        candidate,
        accepted,
        prolongable,
    ))
}

fn read_bool(reader: &mut Reader<'_>, field: &'static str) -> Result<bool, DecodeError> {
    let offset = reader.offset();
    match reader.u8(field)? {
        0 => Ok(false),
        1 => Ok(true),
        other => Err(out_of_range(offset, field, other.into(), 0..=1)),
    }
}

fn read_timestamp(
    reader: &mut Reader<'_>,
    field: &'static str,
) -> Result<HybridTimestamp, DecodeError> {
    let offset = reader.offset();
    HybridTimestamp::from_packed(reader.u64(field)?)
        .map_err(|error| invalid(offset, field, error.to_string()))
}

/// Reads a length within a range, and that number of bytes.
fn read_bytes<'a>(
    reader: &mut Reader<'a>,
    field: &'static str,
    lengths: RangeInclusive<i64>,
) -> Result<&'a [u8], DecodeError> {
    let offset = reader.offset();
    let len = i64::from(reader.i32(field)?);
    if !lengths.contains(&len) {
        return Err(out_of_range(offset, field, len, lengths));
    }
    reader.take(len as usize, field)
}

fn read_group(reader: &mut Reader<'_>) -> Result<GroupId, DecodeError> {
    let size = GROUP_SIZE as i64;
    let bytes = read_bytes(reader, "group id", size..=size)?;
    let offset = reader.offset() - GROUP_SIZE;
    let mut fields = Reader::new(bytes);
    let prefix: [u8; GROUP_PREFIX.len()] = fields.array("group id")?;
    if prefix != *GROUP_PREFIX {
        let equal = prefix.iter().zip(GROUP_PREFIX).take_while(|(a, b)| a == b);
        let what = "not the serialized form of a table's partition";
        return Err(invalid(offset + equal.count(), "group id", what));
    }
    let partition = i32::from_be_bytes(fields.array("group id")?);
    let table = i32::from_be_bytes(fields.array("group id")?);
    GroupId::new(GroupKind::Table, table, partition.into())
        .map_err(|error| invalid(offset + prefix.len(), "group id", error.to_string()))
}

/// The error for a valid batch with two leases of one group, at the offset of the second one.
fn duplicate_error(bytes: &[u8], group: GroupId) -> DecodeError {
    let mut reader = Reader::new(bytes);
    let mut nodes = NodeInterner::default();
    let mut offsets = Vec::new();
    for _ in 0..read_count(&mut reader).unwrap_or(0) {
        let offset = reader.offset();
        if read_record(&mut reader, &mut nodes).is_ok_and(|row| row.group() == group) {
            offsets.push(offset);
        }
    }
    let offset = offsets.get(1).copied().unwrap_or_default();
    invalid(offset, "lease", format!("a second lease of {group}"))
}

/// Collects the dictionary. Finds names and ids that occurred before by their bytes, without
/// parsing them again. The hashes have a random seed, so that a file can't be made to collide.
#[derive(Default)]
struct NodeInterner<'a> {
    dictionary: DictionaryBuilder,
    /// The index of each holder, by the encoded bytes of its name and its id.
    holders: HashMap<&'a [u8], u32>,
    candidates: HashMap<&'a [u8], u32>,
}

impl<'a> NodeInterner<'a> {
    fn read_holder(&mut self, reader: &mut Reader<'a>) -> Result<u32, DecodeError> {
        let name_offset = reader.offset();
        let rest = reader.rest();
        if rest.starts_with(&NO_TEXT) {
            let what = "the lease has no holder";
            return Err(invalid(name_offset, "holder name", what));
        }
        let name = read_bytes(reader, "holder name", 0..=i32::MAX.into())?;
        let id_offset = reader.offset();
        let size = ID_SIZE as i64;
        let id = read_bytes(reader, "holder id", size..=size)?;
        let holder = rest.get(..reader.offset() - name_offset).unwrap_or(rest);
        if let Some(index) = self.holders.get(holder) {
            return Ok(*index);
        }
        let parsed_name = parse_text(name, name_offset + 4, "holder name")?;
        let parsed_id: NodeId = parse_text(id, id_offset + 4, "holder id")?
            .parse()
            .map_err(|error: IdError| invalid(id_offset + 4, "holder id", error.to_string()))?;
        let index = self.dictionary.intern_node(parsed_id, parsed_name);
        self.holders.insert(holder, index);
        Ok(index)
    }

    fn read_candidate(&mut self, reader: &mut Reader<'a>) -> Result<Option<u32>, DecodeError> {
        let offset = reader.offset();
        if reader.rest().starts_with(&NO_TEXT) {
            reader.take(NO_TEXT.len(), "candidate")?;
            return Ok(None);
        }
        let name = read_bytes(reader, "candidate", -1..=i32::MAX.into())?;
        if let Some(index) = self.candidates.get(name) {
            return Ok(Some(*index));
        }
        let parsed_name = parse_text(name, offset + 4, "candidate")?;
        let index = self.dictionary.intern_name(parsed_name);
        self.candidates.insert(name, index);
        Ok(Some(index))
    }
}

fn parse_text<'a>(
    bytes: &'a [u8],
    offset: usize,
    field: &'static str,
) -> Result<&'a str, DecodeError> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(text),
        Err(error) => {
            let offset = offset + error.valid_up_to();
            Err(invalid(offset, field, "malformed UTF-8"))
        }
    }
}
