//! A *frame* is the encoded form of one delta, as the store holds it. This file writes and reads
//! its bytes, as a [`DeltaFrame`]. That needs no knowledge of the leases that the delta applies to.

use thiserror::Error;

use crate::codec::bits::{BitReader, BitWriter, unzigzag, zigzag};
use crate::codec::delta::columns::{self, DeltaLease, MAX_CHANGES};
use crate::codec::delta::dictionary;
use crate::codec::format::{DecodeError, DecodeErrorKind};
use crate::codec::groups;
use crate::codec::reader::{self, Reader, decode_error, invalid, out_of_range};
use crate::model::dictionary::DictionaryNode;
use crate::model::digest::Digest;
use crate::model::hlc::MAX_PHYSICAL;
use crate::model::ids::{GroupId, NodeName};

/// The first 4 bytes of a frame. No batch and no other record starts with them.
pub const MAGIC: [u8; 4] = *b"\x89LHD";

/// The version of the layout.
const VERSION: u8 = 1;

/// Offset of the checksum: after magic and version.
const CHECKSUM_OFFSET: usize = 5;

/// Number of bytes up to the end of the checksum.
const PREFIX_SIZE: usize = CHECKSUM_OFFSET + 4;

// Flag of a frame: the new common expiration has a logical part.
const LOGICAL: u8 = 0x01;
// Flag of a frame: it has new dictionary entries. The next three flags are for removed, replaced
// and added leases.
const ENTRIES: u8 = 0x02;
const REMOVED: u8 = 0x04;
const REPLACED: u8 = 0x08;
const ADDED: u8 = 0x10;
/// The frame has a body if at least one of these flags is set.
const BODY: u8 = ENTRIES | REMOVED | REPLACED | ADDED;

/// Whether bytes start like a delta frame.
pub fn is_delta(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC)
}

/// The contents of a delta frame.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DeltaFrame {
    /// Revision of the snapshot at which the log starts.
    pub snapshot_revision: u64,
    /// Number of this delta in the log, from 1.
    pub delta_index: u64,
    /// Change of the common expiration's physical part in milliseconds.
    pub common_change: i64,
    /// Logical part of the new common expiration.
    pub common_logical: u16,
    /// Digest of the state after the delta.
    pub digest: Digest,
    /// Names that are appended to the log's dictionary.
    pub new_names: Vec<NodeName>,
    /// Nodes that are appended to the log's dictionary.
    pub new_nodes: Vec<DictionaryNode>,
    /// Positions of the removed leases in the state before the delta, ascending.
    pub removed: Vec<u32>,
    /// The replaced leases with their positions in the state before the delta, ascending. None of
    /// them is removed.
    pub replaced: Vec<(u32, DeltaLease)>,
    /// The added leases, ascending by group.
    pub added: Vec<(GroupId, DeltaLease)>,
    pub(crate) offsets: Offsets,
}

/// Byte offsets of the parts of a frame, for errors that are found when the frame is applied.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Offsets {
    pub(crate) common: usize,
    pub(crate) entries: usize,
    pub(crate) removed: usize,
    pub(crate) replaced: usize,
    pub(crate) added: usize,
    pub(crate) leases: usize,
}

impl DeltaFrame {
    /// Reads a frame. Nothing may follow it.
    pub fn read(bytes: &[u8]) -> Result<Self, DeltaError> {
        Header::read(bytes)?.read_body(bytes, MAX_CHANGES)
    }

    /// Whether only the common expiration changes.
    pub fn is_renewal_only(&self) -> bool {
        self.flags() & BODY == 0
    }

    fn flags(&self) -> u8 {
        let flag = |flag, is_set| if is_set { flag } else { 0 };
        let has_entries = !(self.new_names.is_empty() && self.new_nodes.is_empty());
        flag(LOGICAL, self.common_logical != 0)
            | flag(ENTRIES, has_entries)
            | flag(REMOVED, !self.removed.is_empty())
            | flag(REPLACED, !self.replaced.is_empty())
            | flag(ADDED, !self.added.is_empty())
    }

    /// Encodes the frame.
    pub(crate) fn write(&self) -> Vec<u8> {
        let flags = self.flags();
        let mut out = Vec::with_capacity(48);
        out.extend_from_slice(&MAGIC);
        out.push(VERSION);
        out.extend_from_slice(&[0; PREFIX_SIZE - CHECKSUM_OFFSET]);
        put_unsigned(&mut out, self.snapshot_revision);
        put_unsigned(&mut out, self.delta_index);
        out.push(flags);
        put_unsigned(&mut out, zigzag(self.common_change));
        if flags & LOGICAL != 0 {
            put_unsigned(&mut out, self.common_logical.into());
        }
        out.extend_from_slice(&self.digest.bits().to_le_bytes());
        if flags & BODY != 0 {
            let mut bits = BitWriter::append_to(out);
            self.write_body(&mut bits, flags);
            out = bits.finish();
        }
        update_checksum(&mut out);
        out
    }

    fn write_body(&self, bits: &mut BitWriter, flags: u8) {
        if flags & ENTRIES != 0 {
            dictionary::write(bits, &self.new_names, &self.new_nodes);
        }
        if flags & REMOVED != 0 {
            columns::write_positions(bits, &self.removed);
        }
        if flags & REPLACED != 0 {
            let positions = self.replaced.iter().map(|(position, _)| *position);
            columns::write_positions(bits, &positions.collect::<Vec<u32>>());
        }
        if flags & ADDED != 0 {
            groups::write(bits, self.added.iter().map(|(group, _)| *group));
        }
        let replaced = self.replaced.iter().map(|(_, lease)| lease);
        let added = self.added.iter().map(|(_, lease)| lease);
        let leases: Vec<&DeltaLease> = replaced.chain(added).collect();
        if !leases.is_empty() {
            columns::write_leases(bits, &leases);
        }
    }

    fn read_body(
        &mut self,
        flags: u8,
        bits: &mut BitReader<'_>,
        max_positions: usize,
    ) -> Result<(), DecodeError> {
        self.offsets.entries = bits.offset();
        if flags & ENTRIES != 0 {
            (self.new_names, self.new_nodes) = dictionary::read(bits)?;
        }
        self.offsets.removed = bits.offset();
        if flags & REMOVED != 0 {
            let count_field = "removed count";
            let field = "removed position";
            self.removed = columns::read_positions(bits, max_positions, count_field, field)?;
        }
        self.offsets.replaced = bits.offset();
        let mut replaced = Vec::new();
        if flags & REPLACED != 0 {
            let count_field = "replaced count";
            let field = "replaced position";
            replaced = columns::read_positions(bits, max_positions, count_field, field)?;
            if let Some(position) = first_common(&self.removed, &replaced) {
                let what = format!("position {position} is removed as well");
                return Err(invalid(self.offsets.replaced, field, what));
            }
        }
        self.offsets.added = bits.offset();
        let mut added = Vec::new();
        if flags & ADDED != 0 {
            added = groups::read(bits, MAX_CHANGES)?;
            if !added.is_sorted_by(|a, b| a < b) {
                let what = "the groups do not ascend";
                return Err(invalid(self.offsets.added, "added group", what));
            }
        }
        self.offsets.leases = bits.offset();
        let count = replaced.len() + added.len();
        if count > 0 {
            let mut leases = columns::read_leases(bits, count)?;
            self.replaced = replaced.into_iter().zip(&mut leases).collect();
            self.added = added.into_iter().zip(leases).collect();
        }
        Ok(())
    }
}

/// The first position that two ascending lists have in common.
fn first_common(a: &[u32], b: &[u32]) -> Option<u32> {
    let mut b = b.iter().peekable();
    let found = a.iter().find(|position| {
        while b.next_if(|other| other < position).is_some() {}
        b.peek() == Some(position)
    });
    found.copied()
}

/// A frame whose body has not been read yet.
pub(super) struct Header {
    pub(crate) delta: DeltaFrame,
    flags: u8,
    body_offset: usize,
}

impl Header {
    /// Verifies the checksum and reads everything before the body.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, DeltaError> {
        let mut reader = read_prefix(bytes)?;
        let snapshot_revision = read_unsigned(&mut reader, "base")?;
        let offset = reader.offset();
        let delta_index = read_unsigned(&mut reader, "step")?;
        if delta_index == 0 {
            let what = "0, but the first delta after a snapshot has step 1";
            return Err(invalid(offset, "step", what).into());
        }
        let offset = reader.offset();
        let flags = reader.u8("flags")?;
        if flags & !(LOGICAL | BODY) != 0 {
            let what = format!("{flags:02x} has unknown flags");
            return Err(invalid(offset, "flags", what).into());
        }
        let common_offset = reader.offset();
        let common_change = unzigzag(read_unsigned(&mut reader, "common expiration")?);
        let range = -(MAX_PHYSICAL as i64)..=MAX_PHYSICAL as i64;
        if !range.contains(&common_change) {
            let error = out_of_range(common_offset, "common expiration", common_change, range);
            return Err(error.into());
        }
        let common_logical = match flags & LOGICAL {
            0 => 0,
            _ => read_logical(&mut reader)?,
        };
        let digest = Digest::from_bits(reader.u64("digest")?);
        let delta = DeltaFrame {
            snapshot_revision,
            delta_index,
            common_change,
            common_logical,
            digest,
            new_names: Vec::new(),
            new_nodes: Vec::new(),
            removed: Vec::new(),
            replaced: Vec::new(),
            added: Vec::new(),
            offsets: Offsets {
                common: common_offset,
                ..Offsets::default()
            },
        };
        Ok(Self {
            delta,
            flags,
            body_offset: reader.offset(),
        })
    }

    /// Reads the body. `max_positions` limits the number of removed leases and that of replaced
    /// leases.
    pub(crate) fn read_body(
        self,
        bytes: &[u8],
        max_positions: usize,
    ) -> Result<DeltaFrame, DeltaError> {
        let mut delta = self.delta;
        if self.flags & BODY == 0 {
            Reader::at(bytes, self.body_offset).finish("end")?;
        } else {
            let mut bits = BitReader::at(bytes, self.body_offset);
            delta.read_body(self.flags, &mut bits, max_positions.min(MAX_CHANGES))?;
            bits.finish()?;
        }
        Ok(delta)
    }
}

/// Verifies magic, version and checksum. Returns a reader at the next field.
fn read_prefix(bytes: &[u8]) -> Result<Reader<'_>, DeltaError> {
    let mut magic = bytes.iter().zip(&MAGIC);
    if magic.any(|(found, magic)| found != magic) {
        return Err(DeltaError::NotADelta);
    }
    let mut reader = Reader::new(bytes);
    reader.take(MAGIC.len(), "magic")?;
    let version = reader.u8("version")?;
    let stored = u32::from_le_bytes(reader.array("checksum")?);
    let computed = checksum(bytes);
    if stored != computed {
        return Err(DeltaError::Checksum { stored, computed });
    }
    // The version is checked after the checksum, which all versions have in the same place. So a
    // damaged version byte is reported as damage, not as a frame of another release.
    if version != VERSION {
        return Err(DeltaError::UnknownVersion(version));
    }
    Ok(reader)
}

/// Writes the checksum of a frame into it. Tests call it after they have changed a frame.
#[doc(hidden)]
pub fn update_checksum(frame: &mut [u8]) {
    let crc = checksum(frame).to_le_bytes();
    if let Some(stored) = frame.get_mut(CHECKSUM_OFFSET..PREFIX_SIZE) {
        stored.copy_from_slice(&crc);
    }
}

/// The CRC-32 of all bytes except the stored checksum.
fn checksum(frame: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(frame.get(..CHECKSUM_OFFSET).unwrap_or_default());
    hasher.update(frame.get(PREFIX_SIZE..).unwrap_or_default());
    hasher.finalize()
}

fn read_logical(reader: &mut Reader<'_>) -> Result<u16, DecodeError> {
    const FIELD: &str = "common expiration logical";
    let offset = reader.offset();
    let value = read_unsigned(reader, FIELD)?;
    match u16::try_from(value) {
        Ok(logical) if logical > 0 => Ok(logical),
        _ => {
            let kind = DecodeErrorKind::OutOfRange {
                value: value.into(),
                low: 1,
                high: u16::MAX.into(),
            };
            Err(decode_error(offset, FIELD, kind))
        }
    }
}

/// Reads an unsigned LEB128 number. Unlike the variable-length integer of [`reader`], it is stored
/// without adding 1.
fn read_unsigned(reader: &mut Reader<'_>, field: &'static str) -> Result<u64, DecodeError> {
    let value = reader.varint(field)?;
    Ok(value.wrapping_add(1) as u64)
}

fn put_unsigned(out: &mut Vec<u8>, value: u64) {
    reader::put(out, (value as i64).wrapping_sub(1));
}

/// Why a delta frame could not be read or applied. The state is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DeltaError {
    /// The magic is missing.
    #[error("byte 0: not a delta frame, which starts with 89 4c 48 44")]
    NotADelta,
    /// A newer release wrote the frame.
    #[error("byte 4: version {0} of the delta frame is not supported: a newer release wrote it")]
    UnknownVersion(u8),
    /// The frame is damaged.
    #[error("byte 5: checksum {stored:08x} does not match the content ({computed:08x})")]
    Checksum {
        /// The checksum in the frame.
        stored: u32,
        /// The checksum of the content.
        computed: u32,
    },
    /// The contents are invalid, or do not fit the state.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The frame belongs to another snapshot.
    #[error(
        "the delta belongs to the snapshot of revision {found}, but the state to that of \
         revision {expected}: read again from the snapshot"
    )]
    WrongSnapshot {
        /// Revision of the state's snapshot.
        expected: u64,
        /// Revision of the frame's snapshot.
        found: u64,
    },
    /// The frame is not the next delta of the log.
    #[error(
        "delta {found} does not follow the state, whose next delta is {expected}: {}",
        if found < expected {
            "it has been applied already; skip it, or read again from the snapshot"
        } else {
            "a delta is missing; read again from the snapshot"
        }
    )]
    WrongDeltaIndex {
        /// Index of the next delta.
        expected: u64,
        /// Index of the frame.
        found: u64,
    },
    /// The resulting state differs from that of the writer.
    #[error(
        "the delta results in digest {computed}, but its writer computed {expected}: the states \
         differ; read again from the snapshot"
    )]
    DigestMismatch {
        /// Digest of the writer's state.
        expected: Digest,
        /// Digest of the state that results from the delta.
        computed: Digest,
    },
}
