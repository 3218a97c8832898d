//! Stores a large value, such as a snapshot of the leases, as **chunks** that each have a row of
//! sled to themselves. The rows are arranged so that sled writes each chunk to disk only once.
//!
//! sled writes a whole page again when the page splits or merges, and after every tenth change.
//! With chunks in consecutive rows, it would write a value more than five times. So empty rows, the
//! **spacers**, lie between the chunks. The spacers are inserted before their chunk and removed
//! after it, so that pages split and merge only while they have no chunk.

use std::ops::RangeInclusive;

use ::sled::IVec;
use leasehold_metastorage::store::Revision;

use crate::sled::guarded::{GuardedDb, SledError};

/// First byte of the row keys of chunks and spacers.
pub(crate) const CHUNK_PREFIX: u8 = b'c';

/// Size of each chunk of a value except the last, in bytes. sled would put a page of more than 128
/// KiB (a quarter of one of its segments) into a separate file, which it never deletes.
const CHUNK_BYTES: usize = 120 << 10;

/// Number of empty rows before the first chunk of a value. A page of sled has 8 or 9 rows after a
/// split, so this keeps the rows of the previous value out of the chunk's page. That value is
/// deleted earlier, which would make sled write the page again.
const LEADING_SPACERS: u32 = 9;

/// Number of empty rows after each chunk. A page of sled has at most 19 rows (16 of its own and 3
/// from a merged page), so it never holds two chunks.
const SPACERS_PER_CHUNK: u32 = 18;

/// The key of a chunk or spacer: the prefix, the revision u64, the slot u32, and the number of the
/// row u32.
pub(crate) type ChunkRow = [u8; 17];

/// Where the chunks of a large value are in sled. The row of the key's version stores this in place
/// of the value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ChunkedValue {
    /// The revision that has written the value.
    pub revision: Revision,
    /// Tells apart the values of one revision. It is the index of the write in its transaction, or
    /// of the entry in a restored backup.
    pub slot: u32,
    /// Length of the value in bytes.
    pub len: u32,
    /// CRC-32 of the value.
    pub checksum: u32,
}

impl ChunkedValue {
    /// Describes where a value will be stored. The value must be within the store's size limit, so
    /// that its length fits into a u32. `slot` must differ between the values of a revision.
    pub(crate) fn new(revision: Revision, slot: u32, value: &[u8]) -> Self {
        Self {
            revision,
            slot,
            len: value.len() as u32,
            checksum: crc32fast::hash(value),
        }
    }

    /// Number of chunks and spacers.
    pub(crate) fn row_count(self) -> u32 {
        LEADING_SPACERS + self.len.div_ceil(CHUNK_BYTES as u32) * (1 + SPACERS_PER_CHUNK)
    }

    /// Row keys of the chunks, ascending.
    pub(crate) fn chunk_rows(self) -> impl Iterator<Item = ChunkRow> {
        self.chunk_numbers().map(move |number| self.row(number))
    }

    fn chunk_numbers(self) -> impl Iterator<Item = u32> {
        (LEADING_SPACERS..self.row_count()).step_by(1 + SPACERS_PER_CHUNK as usize)
    }

    fn row(self, number: u32) -> ChunkRow {
        chunk_row(self.revision, self.slot, number)
    }

    /// Inserts the rows of the value. This is not atomic, so no version may refer to them yet.
    pub(crate) fn insert(self, tree: &GuardedDb, value: &[u8]) -> Result<(), SledError> {
        for spacer in 0..LEADING_SPACERS {
            tree.insert(&self.row(spacer), &[])?;
        }
        // Each chunk is inserted right after its own spacers, and not after all spacers, so that
        // every segment of sled's file gets some chunks. A segment with only spacers would be
        // mostly free, and sled would move all its pages elsewhere.
        for (number, chunk) in self.chunk_numbers().zip(value.chunks(CHUNK_BYTES)) {
            for spacer in number + 1..=number + SPACERS_PER_CHUNK {
                tree.insert(&self.row(spacer), &[])?;
            }
            tree.insert(&self.row(number), chunk)?;
        }
        Ok(())
    }

    /// Reads the chunks, ascending. The list ends with `None` if one is missing.
    pub(crate) fn read(self, tree: &GuardedDb) -> Result<Vec<Option<IVec>>, SledError> {
        let mut chunks = Vec::new();
        for number in self.chunk_numbers() {
            let chunk = tree.get(&self.row(number))?;
            let is_missing = chunk.is_none();
            chunks.push(chunk);
            if is_missing {
                break;
            }
            // The spacers are read only to keep sled's cache small. It evicts pages only after
            // about 16,000 accesses, so with one access for each chunk it would grow to 2 GB.
            for spacer in number + 1..=number + SPACERS_PER_CHUNK {
                tree.get(&self.row(spacer))?;
            }
        }
        Ok(chunks)
    }

    /// Removes the rows of the value, as far as they exist.
    pub(crate) fn remove(self, tree: &GuardedDb) -> Result<(), SledError> {
        for chunk in self.chunk_rows() {
            tree.remove(&chunk)?;
        }
        for number in 0..self.row_count() {
            tree.remove(&self.row(number))?;
        }
        Ok(())
    }
}

/// Removes the rows of all values of `revision` or later.
pub(crate) fn remove_from(tree: &GuardedDb, revision: Revision) -> Result<(), SledError> {
    for row in tree.range(rows_from(revision)) {
        let (key, record) = row?;
        if !record.is_empty() {
            tree.remove(&key)?;
        }
    }
    for row in tree.range(rows_from(revision)) {
        let (spacer, _) = row?;
        tree.remove(&spacer)?;
    }
    Ok(())
}

fn rows_from(revision: Revision) -> RangeInclusive<ChunkRow> {
    chunk_row(revision, 0, 0)..=chunk_row(Revision::MAX, u32::MAX, u32::MAX)
}

fn chunk_row(revision: Revision, slot: u32, number: u32) -> ChunkRow {
    let mut row = [CHUNK_PREFIX; 17];
    row[1..9].copy_from_slice(&revision.to_be_bytes());
    row[9..13].copy_from_slice(&slot.to_be_bytes());
    row[13..].copy_from_slice(&number.to_be_bytes());
    row
}
