//! [`Chunks`] encodes a node's key statistics piece by piece while they are sent, so that the
//! encoded form is never in memory as a whole. It walks over the statistics, and a
//! [`SnapshotWriter`] produces the binary or JSON bytes.
//!
//! A *chunk* here is about 64 KiB of those bytes. It has nothing to do with a chunk of client
//! requests.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use leasehold_format::model::ids::{GroupId, ObjectId};

use crate::statistics::{KeySnapshot, TableStatistics};

/// A chunk ends as soon as it has at least this many bytes. An entry is never split, so a chunk can
/// be larger.
const TARGET_CHUNK_SIZE: usize = 64 * 1024;

/// The key statistics to encode, optionally restricted to some tables.
#[derive(Debug)]
pub(crate) struct Selection {
    pub(crate) snapshot: Arc<KeySnapshot>,
    /// The tables to encode. `None` selects all of them.
    pub(crate) tables: Option<BTreeSet<ObjectId>>,
}

impl Selection {
    fn includes(&self, table: ObjectId) -> bool {
        let tables = self.tables.as_ref();
        tables.is_none_or(|tables| tables.contains(&table))
    }

    /// The weight of the keys for which the node had no memory to keep statistics. It is not known
    /// which tables they belong to, so this is 0 if only some tables are selected.
    pub(crate) fn untracked(&self) -> u64 {
        match self.tables {
            Some(_) => 0,
            None => self.snapshot.keys.untracked(),
        }
    }

    /// Number of selected groups with costs.
    pub(crate) fn group_count(&self) -> usize {
        let groups = self.snapshot.load.costs.iter().map(|(group, _)| *group);
        groups
            .filter(|group| self.includes((*group).into()))
            .count()
    }

    /// Number of selected tables with statistics of keys.
    pub(crate) fn table_count(&self) -> usize {
        let tables = self.snapshot.keys.tables().keys();
        tables.filter(|table| self.includes(**table)).count()
    }
}

/// Encodes the sections of a snapshot: header, costs, tables. Each method appends to `out`.
pub(crate) trait SnapshotWriter: Debug + Send {
    /// Writes everything before the costs.
    fn write_header(&mut self, selection: &Selection, out: &mut Vec<u8>);
    fn write_cost(&mut self, group: GroupId, cost: u64, out: &mut Vec<u8>);
    /// Writes what is between costs and tables.
    fn write_separator(&mut self, selection: &Selection, out: &mut Vec<u8>);
    fn write_table(&mut self, id: ObjectId, keys: &TableStatistics, out: &mut Vec<u8>);
    /// Writes everything after the tables. `out` contains the beginning of the last chunk.
    fn write_trailer(&mut self, out: &mut Vec<u8>);
    /// Called with each complete chunk but the last one.
    fn on_chunk(&mut self, _chunk: &[u8]) {}
}

/// The chunks of an encoded snapshot.
#[derive(Debug)]
pub(crate) struct Chunks {
    selection: Selection,
    writer: Box<dyn SnapshotWriter>,
    /// `None` after the last chunk.
    next: Option<NextEntry>,
}

#[derive(Clone, Copy, Debug)]
enum NextEntry {
    Header,
    /// The entry at this index in the list of costs by group.
    Cost(usize),
    /// The first table with a greater id than this one, or the very first table for `None`.
    TableAfter(Option<ObjectId>),
}

impl Chunks {
    pub(crate) fn new(selection: Selection, writer: Box<dyn SnapshotWriter>) -> Self {
        Self {
            selection,
            writer,
            next: Some(NextEntry::Header),
        }
    }

    /// Approximate size of the encoded snapshot.
    fn estimated_size(&self) -> usize {
        let KeySnapshot { load, keys } = &*self.selection.snapshot;
        256 + 32 * load.costs.len() + 16 * keys.tables().len() + keys.memory_size()
    }

    fn write_costs(&mut self, first: usize, out: &mut Vec<u8>) -> NextEntry {
        let costs = self.selection.snapshot.load.costs.iter();
        for (position, (group, cost)) in costs.enumerate().skip(first) {
            if out.len() >= TARGET_CHUNK_SIZE {
                return NextEntry::Cost(position);
            }
            if self.selection.includes((*group).into()) {
                self.writer.write_cost(*group, *cost, out);
            }
        }
        self.writer.write_separator(&self.selection, out);
        NextEntry::TableAfter(None)
    }

    fn write_tables(&mut self, after: Option<ObjectId>, out: &mut Vec<u8>) -> Option<NextEntry> {
        let after = after.map_or(Bound::Unbounded, Bound::Excluded);
        let tables = self.selection.snapshot.keys.tables();
        for (table, statistics) in tables.range((after, Bound::Unbounded)) {
            if !self.selection.includes(*table) {
                continue;
            }
            self.writer.write_table(*table, statistics, out);
            if out.len() >= TARGET_CHUNK_SIZE {
                return Some(NextEntry::TableAfter(Some(*table)));
            }
        }
        self.writer.write_trailer(out);
        None
    }
}

impl Iterator for Chunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        self.next?;
        let max_capacity = TARGET_CHUNK_SIZE + TARGET_CHUNK_SIZE / 4;
        let mut out = Vec::with_capacity(self.estimated_size().min(max_capacity));
        while let Some(next) = self.next
            && out.len() < TARGET_CHUNK_SIZE
        {
            self.next = match next {
                NextEntry::Header => {
                    self.writer.write_header(&self.selection, &mut out);
                    Some(NextEntry::Cost(0))
                }
                NextEntry::Cost(first) => Some(self.write_costs(first, &mut out)),
                NextEntry::TableAfter(after) => self.write_tables(after, &mut out),
            };
        }
        if self.next.is_some() {
            self.writer.on_chunk(&out);
        }
        Some(out.into())
    }
}
