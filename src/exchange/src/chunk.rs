//! Chunks: client requests for one node, as the body of one HTTP request. Each *row* of a chunk is
//! one request, with its group, key and cost. The [`partition_writer`](crate::partition_writer)
//! fills and encodes chunks, and the node's HTTP server decodes them.
//!
//! In protocol version 0 a chunk is JSON. From version 1 on it is a packet with columns, modelled
//! on the exchange of TiFlash: the compression method, the names and types of the columns, then the
//! rows in *parts* of up to 1,024. docs/FORMATS.md specifies the bytes.

use std::borrow::Cow;
use std::ops::Range;

use leasehold_format::codec::bits::{BitReader, BitWriter};
use leasehold_format::codec::reader::{self, Reader, invalid};
use leasehold_format::codec::{DecodeError, integers};
use leasehold_format::model::ids::{GroupId, GroupKind, IdError};
use leasehold_format::model::lease::Request;
use leasehold_text::encoding::decode_text;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::compression::Compression;
use crate::message::{Body, Encoded, MAX_ROWS_PER_PACKET, PacketEncoding};
use crate::packet::{HEADER_SIZE, MAGIC, PacketError, PacketKind, PacketReader, VersionRange};
use crate::stats::PacketStats;

/// Maximum size of a chunk in bytes, both as sent and after decompression.
pub const MAX_CHUNK_BYTES: usize = 1 << 20;

/// Rows that the writer puts into a part. Each part chooses its integer encodings, so one large
/// value widens only that part.
const ROWS_PER_PART: usize = 1024;

/// The type code of a column of integers, as written after the column's name.
const INTEGER: u8 = 1;
/// The type code of a column of UTF-8 texts, as written after the column's name.
const TEXT: u8 = 2;

/// The name and type code of each column, in the order in which they are written. The decoder
/// refuses a chunk with any other columns.
const COLUMNS: [(&str, u8); 5] = [
    ("zone", INTEGER),
    ("object", INTEGER),
    ("partition", INTEGER),
    ("cost", INTEGER),
    ("key", TEXT),
];

/// Client requests in columns.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Chunk {
    groups: Vec<GroupId>,
    costs: Vec<u64>,
    /// Where the key of each row ends in `keys`.
    key_ends: Vec<usize>,
    keys: String,
}

/// Why bytes are not a chunk.
#[derive(Debug, Error)]
pub enum ChunkError {
    /// The JSON is not a list of requests.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The JSON row with this number, from 0, has an invalid group.
    #[error("row {0}: {1}")]
    Group(usize, IdError),
    /// The packet is invalid.
    #[error(transparent)]
    Packet(#[from] PacketError),
    /// The packet is incomplete, or other bytes follow it.
    #[error("its {0} bytes are not exactly one packet")]
    Length(usize),
}

/// One client request in a chunk of protocol version 0, which is a JSON list of these objects.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonRow<'a> {
    /// The group id as text, such as `table/7/3`.
    #[serde(borrow)]
    group: Cow<'a, str>,
    #[serde(borrow)]
    key: Cow<'a, str>,
    #[serde(default = "default_cost")]
    cost: u64,
}

const fn default_cost() -> u64 {
    1
}

/// A node's reply to a chunk.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct ChunkReply {
    /// Number of rows that the node has counted.
    pub served: usize,
    /// Number of rows whose partition it may not serve.
    pub unserved: usize,
    /// The numbers of those rows, from 0, ascending.
    pub refused: Vec<usize>,
}

impl ChunkReply {
    /// Builds the reply to a chunk of `rows` rows. `refused` has the ascending numbers of the rows
    /// that the node may not serve, and all other rows count as served.
    pub fn new(rows: usize, refused: Vec<usize>) -> Self {
        Self {
            served: rows - refused.len(),
            unserved: refused.len(),
            refused,
        }
    }

    /// Whether the reply is consistent for a chunk of `rows` rows: each row must be either served
    /// or refused, exactly once.
    pub(crate) fn covers(&self, rows: usize) -> bool {
        self.refused.is_sorted_by(|a, b| a < b)
            && self.refused.last() < Some(&rows)
            && self.served == rows - self.refused.len()
    }
}

impl Chunk {
    fn with_capacity(rows: usize, key_bytes: usize) -> Self {
        Self {
            groups: Vec::with_capacity(rows),
            costs: Vec::with_capacity(rows),
            key_ends: Vec::with_capacity(rows),
            keys: String::with_capacity(key_bytes),
        }
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        self.groups.len()
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Size of the rows in memory, bytes.
    pub(crate) fn memory_size(&self) -> usize {
        self.len() * size_of::<(GroupId, u64, usize)>() + self.keys.len()
    }

    #[inline]
    pub(crate) fn push(&mut self, row: Request<&str>) {
        self.groups.push(row.group);
        self.costs.push(row.cost);
        self.keys.push_str(row.key);
        self.key_ends.push(self.keys.len());
    }

    /// The rows in their order.
    pub fn rows(&self) -> impl ExactSizeIterator<Item = Request<&str>> {
        (0..self.len()).map(|row| self.row(row))
    }

    /// Returns the request at index `row`. Panics unless the index is below [`len`](Self::len).
    #[inline(always)]
    pub fn row(&self, row: usize) -> Request<&str> {
        Request {
            group: self.groups[row],
            key: self.keys_of(row..row + 1),
            cost: self.costs[row],
        }
    }

    /// Divides the rows into runs of one group with at most `max_rows` rows each.
    pub fn runs(&self, max_rows: usize) -> impl Iterator<Item = (GroupId, Range<usize>)> {
        let runs = self
            .groups
            .chunk_by(GroupId::eq)
            .flat_map(move |run| run.chunks(max_rows));
        runs.scan(0, |end, run| {
            *end += run.len();
            Some((*run.first()?, *end - run.len()..*end))
        })
    }

    /// Returns a copy of this chunk with its rows ordered by group. Sorted rows take fewer bytes,
    /// and the node finds their leases faster.
    pub(crate) fn sorted(&self) -> Self {
        let mut order: Vec<_> = self.groups.iter().copied().zip(0..).collect();
        order.sort_by_key(|(group, _)| group.packed());
        let mut sorted = Self::with_capacity(self.len(), self.keys.len());
        for (_, row) in order.into_iter() {
            sorted.push(self.row(row));
        }
        sorted
    }

    /// The keys of some rows, without separators.
    #[inline]
    fn keys_of(&self, rows: Range<usize>) -> &str {
        let start = |row: usize| row.checked_sub(1).map_or(0, |row| self.key_ends[row]);
        &self.keys[start(rows.start)..start(rows.end)]
    }

    /// Encodes the chunk. `None` if it exceeds [`MAX_CHUNK_BYTES`] or [`MAX_ROWS_PER_PACKET`].
    pub fn encode(&self, encoding: PacketEncoding) -> Option<Encoded> {
        let encoded = match encoding.version {
            0 => self.to_json()?,
            _ => encoding.packet(PacketKind::Chunk, self.to_columns()).ok()?,
        };
        let size = encoded.bytes.len().max(encoded.stats.raw_bytes as usize);
        (size <= MAX_CHUNK_BYTES && self.len() <= MAX_ROWS_PER_PACKET).then_some(encoded)
    }

    fn to_json(&self) -> Option<Encoded> {
        let runs: Vec<_> = self
            .runs(usize::MAX)
            .map(|(group, rows)| (group.to_string(), rows))
            .collect();
        let rows = runs.iter().flat_map(|(group, rows)| {
            rows.clone().map(move |row| {
                let Request { key, cost, .. } = self.row(row);
                JsonRow {
                    group: group.into(),
                    key: key.into(),
                    cost,
                }
            })
        });
        let mut bytes = Vec::new();
        serde::Serializer::collect_seq(&mut serde_json::Serializer::new(&mut bytes), rows).ok()?;
        Some(Encoded {
            compression: Compression::None,
            stats: PacketStats::one(bytes.len(), bytes.len()),
            bytes,
        })
    }

    fn to_columns(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.memory_size());
        reader::put(&mut out, COLUMNS.len() as i64);
        reader::put(&mut out, self.len() as i64);
        for (name, kind) in COLUMNS {
            out.push(name.len() as u8);
            out.extend_from_slice(name.as_bytes());
            out.push(kind);
        }
        for first in (0..self.len()).step_by(ROWS_PER_PART) {
            let rows = first..self.len().min(first + ROWS_PER_PART);
            reader::put(&mut out, rows.len() as i64);
            let groups = || self.groups[rows.clone()].iter();
            let mut bits = BitWriter::append_to(out);
            integers::write_from(
                &mut bits,
                groups().map(|group| u8::from(group.kind() == GroupKind::Zone)),
            );
            integers::write_from(&mut bits, groups().map(|group| group.object()));
            integers::write_from(&mut bits, groups().map(|group| group.partition()));
            integers::write_from(
                &mut bits,
                self.costs[rows.clone()]
                    .iter()
                    .map(|cost| cost.cast_signed()),
            );
            integers::write_from(
                &mut bits,
                rows.clone()
                    .map(|row| self.keys_of(row..row + 1).len() as u32),
            );
            out = bits.finish();
            out.extend_from_slice(self.keys_of(rows).as_bytes());
        }
        out
    }

    /// Decodes JSON, or a packet of one of `versions`. Also returns the sizes before and after
    /// compression.
    ///
    /// # Errors
    /// If the bytes are not exactly one valid chunk.
    pub fn decode(bytes: &[u8], versions: VersionRange) -> Result<(Self, PacketStats), ChunkError> {
        if !bytes.starts_with(&MAGIC) {
            let text = decode_text(bytes).map_err(serde_json::Error::io)?;
            return Ok((
                Self::from_json(text.as_bytes())?,
                PacketStats::one(bytes.len(), bytes.len()),
            ));
        }
        let mut reader = PacketReader::new(versions);
        reader.feed(bytes);
        let packet = reader
            .next_packet()?
            .filter(|packet| HEADER_SIZE + packet.body.len() == bytes.len())
            .ok_or(ChunkError::Length(bytes.len()))?;
        if packet.kind != PacketKind::Chunk || packet.version == 0 {
            return Err(PacketError::Unexpected(packet.kind).into());
        }
        let body = Body::decode(&packet, MAX_CHUNK_BYTES)?;
        let chunk = Self::from_columns(&body.bytes).map_err(|error| body.error(error))?;
        Ok((chunk, PacketStats::one(body.bytes.len(), bytes.len())))
    }

    fn from_json(bytes: &[u8]) -> Result<Self, ChunkError> {
        let rows: Vec<JsonRow<'_>> = serde_json::from_slice(bytes)?;
        let rows = rows.iter().enumerate().map(|(number, row)| {
            Ok(Request {
                group: row
                    .group
                    .parse()
                    .map_err(|error| ChunkError::Group(number, error))?,
                key: &*row.key,
                cost: row.cost,
            })
        });
        rows.collect()
    }

    fn from_columns(bytes: &[u8]) -> Result<Self, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let columns = COLUMNS.len() as i64;
        reader.ranged("number of columns", columns..=columns)?;
        let mut left = reader.ranged("number of rows", 0..=MAX_ROWS_PER_PACKET as i64)?;
        for (name, kind) in COLUMNS {
            let offset = reader.offset();
            let length = reader.u8("column name")?;
            let found = (
                reader.take(length.into(), "column name")?,
                reader.u8("column type")?,
            );
            if found != (name.as_bytes(), kind) {
                let other = found.0.escape_ascii();
                let other_kind = found.1;
                let what = format!(
                    "expected `{name}` of type {kind}, found `{other}` of type {other_kind}"
                );
                return Err(invalid(offset, "column", what));
            }
        }
        let mut chunk = Self::with_capacity(left as usize, bytes.len());
        while left > 0 {
            let rows = reader.ranged("rows of a part", 1..=left)?;
            chunk.read_part(reader, rows as usize)?;
            left -= rows;
        }
        reader.finish("end")?;
        Ok(chunk)
    }

    fn read_part(&mut self, reader: &mut Reader<'_>, rows: usize) -> Result<(), DecodeError> {
        let offset = reader.offset();
        let mut bits = BitReader::at(reader.all_bytes(), offset);
        let mut column = |field| integers::read::<i64>(&mut bits, rows, field);
        let zones = column("zone")?;
        let objects = column("object")?;
        let partitions = column("partition")?;
        let costs = column("cost")?;
        let lengths = column("key length")?;
        reader.seek(bits.finish_byte("key length")?);

        for ((zone, object), partition) in zones.into_iter().zip(objects).zip(partitions) {
            let group = match (zone, i32::try_from(object)) {
                (0, Ok(id)) => GroupId::new(GroupKind::Table, id, partition).ok(),
                (1, Ok(id)) => GroupId::new(GroupKind::Zone, id, partition).ok(),
                _ => None,
            };
            self.groups.push(group.ok_or_else(|| {
                let what = format!(
                    "zone {zone}, object {object} or partition {partition} is out of range"
                );
                invalid(offset, "group", what)
            })?);
        }
        self.costs.extend(costs.into_iter().map(i64::cast_unsigned));

        let offset = reader.offset();
        let lengths = lengths
            .iter()
            .map(|length| usize::try_from(*length).unwrap_or(usize::MAX));
        let keys = reader.take(lengths.clone().fold(0, usize::saturating_add), "key")?;
        let not_utf8 = |at| invalid(offset + at, "key", "not UTF-8");
        let keys = str::from_utf8(keys).map_err(|error| not_utf8(error.valid_up_to()))?;
        let mut end = 0;
        for length in lengths {
            end += length;
            if !keys.is_char_boundary(end) {
                return Err(not_utf8(end));
            }
            self.key_ends.push(self.keys.len() + end);
        }
        self.keys.push_str(keys);
        Ok(())
    }
}

impl<'a> FromIterator<Request<&'a str>> for Chunk {
    fn from_iter<I: IntoIterator<Item = Request<&'a str>>>(rows: I) -> Self {
        let mut chunk = Self::default();
        rows.into_iter().for_each(|row| chunk.push(row));
        chunk
    }
}
