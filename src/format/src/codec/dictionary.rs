//! The encoded dictionary of names and incarnations in `compact` and `columnar` batches.

use std::collections::HashSet;
use std::ops::RangeInclusive;

use crate::codec::format::{DecodeError, EncodeError};
use crate::codec::mutf8;
use crate::codec::reader::{Reader, invalid, put};
use crate::model::batch::LeaseBatch;
use crate::model::dictionary::{Dictionary, DictionaryNode};
use crate::model::ids::{GroupId, GroupKind, NodeId, NodeName};
use crate::model::row::Row;

const COUNT_RANGE: RangeInclusive<i64> = 0..=Row::INDEX_LIMIT as i64;
const MIN_NAME_SIZE: usize = 1;
const MIN_NODE_SIZE: usize = 17;

/// Reads the first part of a dictionary: the names of the nodes.
pub(crate) fn read_names(reader: &mut Reader<'_>) -> Result<Vec<NodeName>, DecodeError> {
    let count = reader.count("name count", COUNT_RANGE, MIN_NAME_SIZE)?;
    let mut names = Vec::new();
    let mut known = HashSet::new();
    for _ in 0..count {
        let offset = reader.offset();
        let len = reader.count("name length", 0..=i32::MAX.into(), 1)?;
        let start = reader.offset();
        let name: NodeName = mutf8::decode(reader.take(len, "name")?)
            .map_err(|(position, what)| invalid(start + position, "name", what))?
            .into();
        if !known.insert(name.clone()) {
            let what = format!("`{name}` occurs twice");
            return Err(invalid(offset, "name", what));
        }
        names.push(name);
    }
    Ok(names)
}

/// Reads the second part of a dictionary: the id of each incarnation, with the index of its name.
pub(crate) fn read_nodes(
    reader: &mut Reader<'_>,
    names: Vec<NodeName>,
) -> Result<Dictionary, DecodeError> {
    let count = reader.count("node count", COUNT_RANGE, MIN_NODE_SIZE)?;
    let mut nodes = Vec::new();
    let mut known = HashSet::new();
    for _ in 0..count {
        let offset = reader.offset();
        let id = NodeId::from_halves(reader.u64("node id")?, reader.u64("node id")?);
        if !known.insert(id) {
            let what = format!("{id} occurs twice");
            return Err(invalid(offset, "node id", what));
        }
        let name = reader.ranged("name index of a node", 0..=names.len() as i64 - 1)?;
        let name = name as u32;
        nodes.push(DictionaryNode { id, name });
    }
    Ok(Dictionary::from_parts(names, nodes))
}

/// Appends the dictionary of nodes: all names, then the id of each incarnation with the index of
/// its name.
pub(crate) fn write(dictionary: &Dictionary, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    put(out, dictionary.names().len() as i64);
    for name in dictionary.names() {
        let size = mutf8::len(name);
        if size > i32::MAX as usize {
            return Err(EncodeError::TooLarge {
                what: "a node name",
                size: size as u64,
                limit: i32::MAX as u64,
            });
        }
        put(out, size as i64);
        mutf8::encode(name, out);
    }
    put(out, dictionary.nodes().len() as i64);
    for node in dictionary.nodes() {
        let (high, low) = node.id.halves();
        out.extend_from_slice(&high.to_le_bytes());
        out.extend_from_slice(&low.to_le_bytes());
        put(out, node.name.into());
    }
    Ok(())
}

/// Fails if an id has two names. `nodes` are the indexes of the nodes that will be encoded.
pub(crate) fn check_unique_ids(batch: &LeaseBatch, mut nodes: Vec<u32>) -> Result<(), EncodeError> {
    let dictionary = batch.dictionary();
    let id = |index: &u32| dictionary.node(*index).0;
    nodes.sort_by_key(id);
    let mut pairs = nodes.iter().zip(nodes.iter().skip(1));
    let Some((first, second)) = pairs.find(|(first, second)| id(first) == id(second)) else {
        return Ok(());
    };
    let mut rows = batch.rows_in_arrival_order();
    let row = rows.find(|row| row.holder() == *second);
    let row = row.or(batch.rows().get(0));
    Err(EncodeError::IdWithTwoNames {
        group: row.map_or(GroupId::first_of(GroupKind::Table, 0), Row::group),
        id: id(first),
        first: dictionary.node(*first).1.clone(),
        second: dictionary.node(*second).1.clone(),
    })
}
