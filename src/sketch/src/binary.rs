//! The binary encoding in which a node sends its key statistics (a [`KeySnapshot`]) to a driver.
//! [`BinaryWriter`] and [`BinaryReader`] both work piece by piece, and docs/FORMATS.md specifies
//! the bytes.
//!
//! The JSON encoding also uses [`encode_table`] for the statistics of each table, and wraps the
//! result in base64.

use std::collections::BTreeMap;

use leasehold_format::codec::format::{DecodeError, DecodeErrorKind};
use leasehold_format::codec::reader::{Reader, decode_error, invalid};
use leasehold_format::model::ids::{GroupId, GroupKind, Incarnation, NodeId, ObjectId};
use leasehold_format::model::lease::LoadReport;
use serde::{Deserialize, Serialize};

use crate::chunks::{Selection, SnapshotWriter};
use crate::distinct::DistinctSample;
use crate::key::{MAX_KEY_LEN, RequestKey};
use crate::quantiles::Quantiles;
use crate::statistics::{
    KeySnapshot, KeyStatistics, MAX_TABLE_BYTES, MinKey, StatisticsMode, TableStatistics,
};

/// The only version that is written and read.
const VERSION: u8 = 1;

/// Writes a [`KeySnapshot`] in the binary encoding. Its only state is the running checksum of the
/// chunks that are already complete.
#[derive(Debug, Default)]
pub(crate) struct BinaryWriter(crc32fast::Hasher);

impl SnapshotWriter for BinaryWriter {
    fn write_header(&mut self, selection: &Selection, out: &mut Vec<u8>) {
        let KeySnapshot { load, keys } = &*selection.snapshot;
        // The length field has 16 bits. No name is actually cut here, because a node's
        // configuration only accepts much shorter ones.
        let name = load.node.name.as_bytes();
        let name = name.get(..usize::from(u16::MAX)).unwrap_or(name);
        let mode = match keys.mode() {
            StatisticsMode::Weight => 0,
            StatisticsMode::Distinct => 1,
        };
        out.extend_from_slice(&[VERSION, mode]);
        out.extend_from_slice(&(name.len() as u16).to_be_bytes());
        out.extend_from_slice(name);
        let (high, low) = load.node.id.halves();
        for number in [high, low, load.window, load.sequence, selection.untracked()] {
            out.extend_from_slice(&number.to_be_bytes());
        }
        out.extend_from_slice(&(selection.group_count() as u32).to_be_bytes());
    }

    fn write_cost(&mut self, group: GroupId, cost: u64, out: &mut Vec<u8>) {
        out.extend_from_slice(&group.packed().to_be_bytes());
        out.extend_from_slice(&cost.to_be_bytes());
    }

    fn write_separator(&mut self, selection: &Selection, out: &mut Vec<u8>) {
        out.extend_from_slice(&(selection.table_count() as u32).to_be_bytes());
    }

    fn write_table(&mut self, id: ObjectId, keys: &TableStatistics, out: &mut Vec<u8>) {
        let object_kind = match id.kind {
            GroupKind::Table => 0,
            GroupKind::Zone => 1,
        };
        let body = encode_table(keys);
        out.push(object_kind);
        out.extend_from_slice(&id.id.to_be_bytes());
        out.push(TableStatisticsKind::of(keys) as u8);
        out.extend_from_slice(&(body.len() as u32).to_be_bytes());
        out.extend_from_slice(&body);
    }

    fn write_trailer(&mut self, out: &mut Vec<u8>) {
        self.0.update(out);
        let checksum = self.0.clone().finalize();
        out.extend_from_slice(&checksum.to_be_bytes());
    }

    fn on_chunk(&mut self, chunk: &[u8]) {
        self.0.update(chunk);
    }
}

/// Decodes a snapshot that arrives in chunks of any size. Each section is decoded as soon as it is
/// complete.
#[derive(Debug, Default)]
pub(crate) struct BinaryReader {
    next: Section,
    /// Offset of the next section.
    offset: usize,
    /// The first bytes of the next section, if it is incomplete.
    partial: Vec<u8>,
    checksum: crc32fast::Hasher,
    mode: StatisticsMode,
    node: Option<Incarnation>,
    window: u64,
    sequence: u64,
    untracked: u64,
    costs: Vec<(GroupId, u64)>,
    tables: BTreeMap<ObjectId, TableStatistics>,
}

/// The part of the encoded statistics that the reader expects next. Its length is known in advance,
/// so the reader can wait until all its bytes have arrived. `remaining` is the number of cost
/// entries or tables that are still to be read.
#[derive(Clone, Copy, Debug, Default)]
enum Section {
    /// Version, mode and the length of the node's name.
    #[default]
    Prefix,
    /// The name and id of the node, the window, the sequence number, the untracked weight, and the
    /// number of cost entries.
    Header {
        name_length: usize,
    },
    Cost {
        remaining: u32,
    },
    TableCount,
    /// Id, type and length of a table's statistics.
    Table {
        remaining: u32,
    },
    TableBody {
        table: ObjectId,
        kind: TableStatisticsKind,
        length: usize,
        remaining: u32,
    },
    Checksum,
    End,
}

impl Section {
    const fn length(self) -> usize {
        match self {
            Self::Prefix | Self::TableCount | Self::Checksum => 4,
            Self::Header { name_length } => name_length + 5 * 8 + 4,
            Self::Cost { .. } => 16,
            Self::Table { .. } => 10,
            Self::TableBody { length, .. } => length,
            Self::End => 0,
        }
    }

    /// The name in error messages and in docs/FORMATS.md.
    const fn name(self) -> &'static str {
        match self {
            Self::Prefix => "version",
            Self::Header { .. } => "node",
            Self::Cost { .. } => "cost of a partition",
            Self::TableCount => "number of tables",
            Self::Table { .. } => "table",
            Self::TableBody { .. } => "keys of a table",
            Self::Checksum => "checksum",
            Self::End => "end",
        }
    }

    const fn cost_or_table_count(remaining: u32) -> Self {
        match remaining {
            0 => Self::TableCount,
            _ => Self::Cost { remaining },
        }
    }

    const fn table_or_checksum(remaining: u32) -> Self {
        match remaining {
            0 => Self::Checksum,
            _ => Self::Table { remaining },
        }
    }
}

impl BinaryReader {
    /// Adds the next bytes.
    pub(crate) fn push(&mut self, mut bytes: &[u8]) -> Result<(), DecodeError> {
        while !matches!(self.next, Section::End) {
            let missing = self.next.length() - self.partial.len();
            let Some((section, rest)) = bytes.split_at_checked(missing) else {
                self.partial.reserve_exact(missing);
                self.partial.extend_from_slice(bytes);
                return Ok(());
            };
            bytes = rest;
            if self.partial.is_empty() {
                self.read_section(section)?;
            } else {
                let mut whole = std::mem::take(&mut self.partial);
                whole.extend_from_slice(section);
                self.read_section(&whole)?;
            }
        }
        match bytes.len() {
            0 => Ok(()),
            trailing => {
                let what = format!("{trailing} trailing byte(s) after the end");
                Err(invalid(self.offset, "end", what))
            }
        }
    }

    /// Returns the decoded statistics, or an error if bytes are missing. `limit` becomes their
    /// memory limit in bytes, for keys that are added or merged later.
    pub(crate) fn finish(self, limit: usize) -> Result<KeySnapshot, DecodeError> {
        let (Section::End, Some(node)) = (self.next, self.node) else {
            let missing = self.next.length() - self.partial.len();
            let offset = self.offset + self.partial.len();
            let kind = DecodeErrorKind::Truncated { missing };
            return Err(decode_error(offset, self.next.name(), kind));
        };
        Ok(KeySnapshot {
            load: LoadReport {
                node,
                window: self.window,
                sequence: self.sequence,
                costs: self.costs.into(),
            },
            keys: KeyStatistics::from_tables(self.mode, limit, self.tables, self.untracked),
        })
    }

    /// Decodes the next section, which is complete.
    fn read_section(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        let next = self.parse(bytes).map_err(|error| DecodeError {
            offset: self.offset + error.offset,
            ..error
        })?;
        self.checksum.update(bytes);
        self.offset += bytes.len();
        self.next = next;
        Ok(())
    }

    /// Decodes the next section and returns the one after it. Errors contain offsets in the
    /// section.
    fn parse(&mut self, bytes: &[u8]) -> Result<Section, DecodeError> {
        let field = self.next.name();
        let reader = &mut Reader::new(bytes);
        match self.next {
            Section::Prefix => {
                let version = reader.u8(field)?;
                if version != VERSION {
                    let what =
                        format!("{version} is not supported: upgrade this side to a newer release");
                    return Err(invalid(0, field, what));
                }
                self.mode = match reader.u8(field)? {
                    0 => StatisticsMode::Weight,
                    1 => StatisticsMode::Distinct,
                    code => return Err(unknown_code(1, field, code)),
                };
                let name_length = u16::from_be_bytes(reader.array(field)?).into();
                Ok(Section::Header { name_length })
            }
            Section::Header { name_length } => {
                let name = std::str::from_utf8(reader.take(name_length, field)?);
                let name = name.map_err(|error| invalid(0, field, error.to_string()))?;
                self.node = Some(Incarnation {
                    name: name.into(),
                    id: NodeId::from_halves(read_u64(reader, field)?, read_u64(reader, field)?),
                });
                self.window = read_u64(reader, field)?;
                self.sequence = read_u64(reader, field)?;
                self.untracked = read_u64(reader, field)?;
                read_u32(reader, field).map(Section::cost_or_table_count)
            }
            Section::Cost { remaining } => {
                let group = GroupId::from_packed(read_u64(reader, field)?)
                    .ok_or_else(|| invalid(0, field, "invalid group id"))?;
                if self.costs.last().is_some_and(|(last, _)| *last >= group) {
                    return Err(invalid(0, field, "the partitions do not ascend"));
                }
                self.costs.push((group, read_u64(reader, field)?));
                Ok(Section::cost_or_table_count(remaining - 1))
            }
            Section::TableCount => read_u32(reader, field).map(Section::table_or_checksum),
            Section::Table { remaining } => {
                let kind = match reader.u8(field)? {
                    0 => GroupKind::Table,
                    1 => GroupKind::Zone,
                    code => return Err(unknown_code(0, field, code)),
                };
                let id = read_u32(reader, field)? as i32;
                let table = ObjectId { kind, id };
                let last = self.tables.last_key_value();
                if last.is_some_and(|(last, _)| *last >= table) {
                    return Err(invalid(1, field, "the tables do not ascend"));
                }
                let code = reader.u8(field)?;
                let kind = TableStatisticsKind::from_code(code)
                    .ok_or_else(|| unknown_code(5, field, code))?;
                Ok(Section::TableBody {
                    table,
                    kind,
                    length: read_length(reader, field, MAX_TABLE_BYTES)?,
                    remaining: remaining - 1,
                })
            }
            Section::TableBody {
                table,
                kind,
                remaining,
                ..
            } => {
                let statistics = decode_table(kind, self.mode, bytes)?;
                self.tables.insert(table, statistics);
                Ok(Section::table_or_checksum(remaining))
            }
            Section::Checksum => {
                let stored = read_u32(reader, field)?;
                let computed = self.checksum.clone().finalize();
                if stored != computed {
                    let what = format!("{stored:08x} does not match the content ({computed:08x})");
                    return Err(invalid(0, field, what));
                }
                Ok(Section::End)
            }
            Section::End => Ok(Section::End),
        }
    }
}

/// The type of the statistics of a table. The numbers and the JSON names are part of the encodings.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TableStatisticsKind {
    Quantiles = 0,
    Distinct = 1,
    #[serde(rename = "least")]
    MinKey = 2,
}

impl TableStatisticsKind {
    pub(crate) fn of(statistics: &TableStatistics) -> Self {
        match statistics {
            TableStatistics::Quantiles(_) => Self::Quantiles,
            TableStatistics::Distinct(_) => Self::Distinct,
            TableStatistics::MinKey(_) => Self::MinKey,
        }
    }

    fn from_code(code: u8) -> Option<Self> {
        let all = [Self::Quantiles, Self::Distinct, Self::MinKey];
        all.into_iter().find(|kind| *kind as u8 == code)
    }
}

pub(crate) fn encode_table(statistics: &TableStatistics) -> Vec<u8> {
    match statistics {
        TableStatistics::Quantiles(quantiles) => quantiles.serialize(),
        TableStatistics::Distinct(sample) => {
            let sizes = sample.keys().map(|(key, _)| 4 + key.as_bytes().len() + 8);
            let mut out = Vec::with_capacity(1 + sizes.sum::<usize>());
            out.push(sample.level() as u8);
            for (key, weight) in sample.keys() {
                let key = key.as_bytes();
                out.extend_from_slice(&(key.len() as u32).to_be_bytes());
                out.extend_from_slice(key);
                out.extend_from_slice(&weight.to_be_bytes());
            }
            out
        }
        TableStatistics::MinKey(MinKey { key, weight }) => {
            [&weight.to_be_bytes(), key.as_bytes()].concat()
        }
    }
}

/// Decodes the statistics of a table from a snapshot of the given mode.
pub(crate) fn decode_table(
    kind: TableStatisticsKind,
    mode: StatisticsMode,
    bytes: &[u8],
) -> Result<TableStatistics, DecodeError> {
    const FIELD: &str = "keys of a table";
    let reader = &mut Reader::new(bytes);
    match (kind, mode) {
        (TableStatisticsKind::Quantiles, StatisticsMode::Weight) => {
            let quantiles = Quantiles::deserialize(bytes);
            let quantiles = quantiles.map_err(|what| invalid(0, FIELD, what))?;
            Ok(TableStatistics::Quantiles(quantiles))
        }
        (TableStatisticsKind::Distinct, StatisticsMode::Distinct) => {
            let level = reader.u8(FIELD)?;
            let mut keys: Vec<(RequestKey, u64)> = Vec::new();
            while !reader.rest().is_empty() {
                let length = read_length(reader, FIELD, MAX_KEY_LEN)?;
                let offset = reader.offset();
                let key = RequestKey::new(reader.take(length, FIELD)?);
                if keys.last().is_some_and(|(last, _)| *last >= key) {
                    return Err(invalid(offset, FIELD, "the keys do not ascend"));
                }
                keys.push((key, read_weight(reader, FIELD)?));
            }
            let sample = DistinctSample::from_keys(level.into(), keys);
            let sample = sample.map_err(|what| invalid(0, FIELD, what))?;
            Ok(TableStatistics::Distinct(sample))
        }
        (TableStatisticsKind::MinKey, _) => {
            let weight = read_weight(reader, FIELD)?;
            let key = reader.rest();
            check_length(reader.offset(), FIELD, key.len(), MAX_KEY_LEN)?;
            let key = RequestKey::new(key);
            Ok(TableStatistics::MinKey(MinKey { key, weight }))
        }
        _ => {
            let what = format!("a sketch of type {kind:?} in key statistics of mode {mode:?}");
            Err(invalid(0, FIELD, what))
        }
    }
}

fn read_u32(reader: &mut Reader<'_>, field: &'static str) -> Result<u32, DecodeError> {
    reader.array(field).map(u32::from_be_bytes)
}

fn read_u64(reader: &mut Reader<'_>, field: &'static str) -> Result<u64, DecodeError> {
    reader.array(field).map(u64::from_be_bytes)
}

fn read_weight(reader: &mut Reader<'_>, field: &'static str) -> Result<u64, DecodeError> {
    let offset = reader.offset();
    match read_u64(reader, field)? {
        0 => Err(invalid(offset, field, "a key with the weight 0")),
        weight => Ok(weight),
    }
}

fn read_length(
    reader: &mut Reader<'_>,
    field: &'static str,
    max: usize,
) -> Result<usize, DecodeError> {
    let offset = reader.offset();
    let length = read_u32(reader, field)? as usize;
    check_length(offset, field, length, max)
}

fn check_length(
    offset: usize,
    field: &'static str,
    length: usize,
    max: usize,
) -> Result<usize, DecodeError> {
    if length > max {
        let what = format!("a length of {length} bytes, but the maximum is {max}");
        return Err(invalid(offset, field, what));
    }
    Ok(length)
}

fn unknown_code(offset: usize, field: &'static str, code: u8) -> DecodeError {
    invalid(offset, field, format!("the code {code} is unknown"))
}
