//! [`LogDictionary`]: the dictionary of a delta log, and the entries that deltas append to it.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::codec::bits::{BitReader, BitWriter};
use crate::codec::delta::columns::{DeltaLease, MAX_CHANGES};
use crate::codec::format::DecodeError;
use crate::codec::integers;
use crate::codec::reader::invalid;
use crate::model::batch::LeaseBatch;
use crate::model::dictionary::{Dictionary, DictionaryBuilder, DictionaryNode};
use crate::model::digest::EntryHashes;
use crate::model::ids::{NodeId, NodeName};
use crate::model::row::Row;

/// Maximum length of a node name in bytes.
pub(crate) const MAX_NAME_SIZE: usize = i32::MAX as usize;

/// Number of bits of a node id.
const NODE_ID_BITS: usize = 128;

/// The dictionary of a delta log with the hashes of its entries. Deltas append to it; the indexes
/// of existing entries never change.
#[derive(Clone, Debug)]
pub(crate) struct LogDictionary {
    pub(crate) entries: Arc<Dictionary>,
    pub(crate) hashes: EntryHashes,
}

impl LogDictionary {
    pub(crate) fn new(entries: Arc<Dictionary>) -> Self {
        Self {
            hashes: EntryHashes::of(&entries),
            entries,
        }
    }

    /// Whether the indexes of a lease are valid.
    pub(crate) fn has_entries_of(&self, lease: &DeltaLease) -> bool {
        let nodes = self.entries.nodes().len();
        let names = self.entries.names().len();
        lease
            .grant
            .is_none_or(|grant| (grant.holder as usize) < nodes)
            && lease.candidate.is_none_or(|name| (name as usize) < names)
    }

    /// Sum of the hashes of some rows, for the digest of a state.
    pub(crate) fn hash_rows<'a>(&self, rows: impl Iterator<Item = &'a Row>) -> u64 {
        let hashes = rows.map(|row| self.hashes.hash_row(row));
        hashes.fold(0, u64::wrapping_add)
    }

    /// A batch of this log, with the indexes of this dictionary. It shares the rows, unless the
    /// batch comes from a writer and has another dictionary.
    pub(crate) fn adopt(&self, batch: &LeaseBatch) -> LeaseBatch {
        if *batch.shared_dictionary() == self.entries {
            return batch.clone();
        }
        let mut entries = DictionaryBuilder::from_dictionary(Dictionary::clone(&self.entries));
        let mut indexes = Reindexer::new(batch.dictionary());
        let rows = batch.rows().iter();
        let rows = rows.map(|row| indexes.reindex(row, &mut entries)).collect();
        LeaseBatch::from_checked(batch.common_expiration(), entries.finish(), rows)
    }

    /// Appends entries, which must be new. The name indexes of the nodes can refer to the new
    /// names.
    pub(crate) fn extended(
        self: &Arc<Self>,
        names: &[NodeName],
        nodes: &[DictionaryNode],
    ) -> Arc<Self> {
        if names.is_empty() && nodes.is_empty() {
            return Arc::clone(self);
        }
        let names = [self.entries.names(), names].concat();
        let nodes = [self.entries.nodes(), nodes].concat();
        Arc::new(Self::new(Arc::new(Dictionary::from_parts(names, nodes))))
    }
}

/// Converts the rows of a batch to the indexes of a log's dictionary. The two dictionaries can
/// differ, because a writer may reorder its own or drop unused entries.
pub(crate) struct Reindexer<'a> {
    from: &'a Dictionary,
    /// The log's index of each node of `from`, once a row has used the node.
    nodes: Vec<Option<u32>>,
}

impl<'a> Reindexer<'a> {
    pub(crate) fn new(from: &'a Dictionary) -> Self {
        let nodes = vec![None; from.nodes().len()];
        Self { from, nodes }
    }

    /// Converts a row to the indexes of `entries`, and adds the entries that are missing.
    pub(crate) fn reindex(&mut self, row: &Row, entries: &mut DictionaryBuilder) -> Row {
        let holder = *self.nodes[row.holder() as usize].get_or_insert_with(|| {
            let (id, name) = self.from.node(row.holder());
            entries.intern_node(id, name)
        });
        let candidate = row.candidate();
        let candidate = candidate.map(|index| entries.intern_name(self.from.name(index)));
        row.reindexed(holder, candidate.unwrap_or(Row::NO_CANDIDATE))
    }
}

/// Writes the entries that a delta appends.
pub(crate) fn write(bits: &mut BitWriter, names: &[NodeName], nodes: &[DictionaryNode]) {
    bits.write_number(names.len() as u64);
    for name in names.iter() {
        bits.write_text(name);
    }
    bits.write_number(nodes.len() as u64);
    for node in nodes {
        let (high, low) = node.id.halves();
        bits.write_bits(high, 64);
        bits.write_bits(low, 64);
    }
    integers::write_from(bits, nodes.iter().map(|node| node.name));
}

/// Reads the entries that a delta appends. The caller must check the name indexes of the nodes.
pub(crate) fn read(
    bits: &mut BitReader<'_>,
) -> Result<(Vec<NodeName>, Vec<DictionaryNode>), DecodeError> {
    let names_offset = bits.offset();
    let count = read_count(bits, "new name count", 1)?;
    let read_name = |_| {
        let name = bits.text(MAX_NAME_SIZE as u64, "new name")?;
        Ok(NodeName::from(name))
    };
    let names: Vec<NodeName> = (0..count)
        .map(read_name)
        .collect::<Result<_, DecodeError>>()?;
    if let Some(name) = find_duplicate(names.iter()) {
        let what = format!("`{name}` occurs twice");
        return Err(invalid(names_offset, "new name", what));
    }
    let nodes_offset = bits.offset();
    let count = read_count(bits, "new node count", NODE_ID_BITS)?;
    let read_id = |_| {
        let high = bits.bits(64, "node id")?;
        Ok(NodeId::from_halves(high, bits.bits(64, "node id")?))
    };
    let ids: Vec<NodeId> = (0..count)
        .map(read_id)
        .collect::<Result<_, DecodeError>>()?;
    let name_indexes = integers::read(bits, count, "name index of a node")?;
    let nodes = ids.into_iter().zip(name_indexes);
    let nodes: Vec<DictionaryNode> = nodes
        .map(|(id, name)| DictionaryNode { id, name })
        .collect();
    if let Some(node) = find_duplicate(nodes.iter()) {
        let what = format!("{} occurs twice with the same name", node.id);
        return Err(invalid(nodes_offset, "node id", what));
    }
    if names.is_empty() && nodes.is_empty() {
        let what = "no new entries, although the flags announce them";
        return Err(invalid(names_offset, "new name count", what));
    }
    Ok((names, nodes))
}

/// Reads a count of new entries of at least `entry_bits` bits each.
fn read_count(
    bits: &mut BitReader<'_>,
    field: &'static str,
    entry_bits: usize,
) -> Result<usize, DecodeError> {
    let offset = bits.offset();
    let count = bits.ranged(MAX_CHANGES as u64, field)?;
    bits.check_count(offset, field, count, entry_bits)
}

/// Returns an entry that occurs more than once, if there is one.
pub(crate) fn find_duplicate<T: Ord>(mut entries: impl Iterator<Item = T>) -> Option<T> {
    let mut known = BTreeSet::new();
    entries.find_map(|entry| known.replace(entry))
}
