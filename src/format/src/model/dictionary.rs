//! The dictionary of a batch lists each node name and each incarnation (one run of a node, with its
//! id) once. The rows of the batch refer to them by index, which keeps a lease small in memory and
//! in the formats.

use foldhash::HashMap;

use crate::model::ids::{NodeId, NodeName};

/// An incarnation of a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct DictionaryNode {
    /// Id of the incarnation.
    pub id: NodeId,
    /// Index of its name.
    pub name: u32,
}

/// Names and incarnations, in the order in which a format writes them.
///
/// Names are unique, and so are the pairs of id and name. Only `naive` batches have one id under
/// two names.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Dictionary {
    names: Vec<NodeName>,
    nodes: Vec<DictionaryNode>,
}

impl Dictionary {
    /// The caller guarantees that names and nodes are unique and that all name indexes are in
    /// range.
    pub(crate) fn from_parts(names: Vec<NodeName>, nodes: Vec<DictionaryNode>) -> Self {
        debug_assert!(nodes.iter().all(|node| (node.name as usize) < names.len()));
        Self { names, nodes }
    }

    /// All names.
    pub fn names(&self) -> &[NodeName] {
        &self.names
    }

    /// All incarnations.
    pub fn nodes(&self) -> &[DictionaryNode] {
        &self.nodes
    }

    /// The name at an index, which must come from a row of the same batch.
    #[inline]
    pub fn name(&self, index: u32) -> &NodeName {
        &self.names[index as usize]
    }

    /// Id and name at an index, which must come from a row of the same batch.
    #[inline]
    pub fn node(&self, index: u32) -> (NodeId, &NodeName) {
        let node = self.nodes[index as usize];
        (node.id, self.name(node.name))
    }
}

/// Collects names and incarnations, with indexes in order of first use.
#[derive(Debug, Default)]
pub(crate) struct DictionaryBuilder {
    dictionary: Dictionary,
    names: HashMap<NodeName, u32>,
    nodes: HashMap<DictionaryNode, u32>,
}

impl DictionaryBuilder {
    /// Starts with all entries of a dictionary.
    pub(crate) fn from_dictionary(dictionary: Dictionary) -> Self {
        Self {
            names: dictionary.names.iter().cloned().zip(0..).collect(),
            nodes: dictionary.nodes.iter().copied().zip(0..).collect(),
            dictionary,
        }
    }

    /// Returns the index of a name, and adds it if it is new.
    pub(crate) fn intern_name(&mut self, name: &str) -> u32 {
        if let Some(index) = self.names.get(name) {
            return *index;
        }
        let name = NodeName::from(name);
        let index = self.dictionary.names.len() as u32;
        self.dictionary.names.push(name.clone());
        self.names.insert(name, index);
        index
    }

    /// Returns the index of an incarnation, and adds it if it is new.
    pub(crate) fn intern_node(&mut self, id: NodeId, name: &str) -> u32 {
        let node = DictionaryNode {
            id,
            name: self.intern_name(name),
        };
        if let Some(index) = self.nodes.get(&node) {
            return *index;
        }
        let index = self.dictionary.nodes.len() as u32;
        self.dictionary.nodes.push(node);
        self.nodes.insert(node, index);
        index
    }

    pub(crate) fn finish(self) -> Dictionary {
        self.dictionary
    }
}

/// The entries of a dictionary that leases actually use, and the new indexes that they get when the
/// unused entries are removed.
#[derive(Debug)]
pub(crate) struct UsedEntries<'a> {
    dictionary: &'a Dictionary,
    names: Reindex,
    nodes: Reindex,
}

impl<'a> UsedEntries<'a> {
    /// Finds the entries of a dictionary that some leases use. For each lease, the caller passes
    /// the node index of its holder and the name index of its candidate. The used entries get new
    /// indexes in the order of their first use.
    pub(crate) fn new(
        dictionary: &'a Dictionary,
        leases: impl Iterator<Item = (u32, Option<u32>)>,
    ) -> Self {
        let mut names = Reindex::new(dictionary.names.len());
        let mut nodes = Reindex::new(dictionary.nodes.len());
        for (holder, candidate) in leases {
            if nodes.add(holder) {
                names.add(dictionary.nodes[holder as usize].name);
            }
            if let Some(candidate) = candidate {
                names.add(candidate);
            }
            // In most batches, the first few leases use all entries.
            if nodes.is_complete() && names.is_complete() {
                break;
            }
        }
        Self {
            dictionary,
            names,
            nodes,
        }
    }

    /// These entries, with new indexes that follow the order of the dictionary.
    pub(crate) fn in_dictionary_order(mut self) -> Self {
        self.names.sort();
        self.nodes.sort();
        self
    }

    /// Whether the dictionary has these entries, in this order, and no others.
    pub(crate) fn is_whole_dictionary(&self) -> bool {
        self.names.is_identity() && self.nodes.is_identity()
    }

    /// New index of a used name.
    #[inline]
    pub(crate) fn name(&self, old: u32) -> u32 {
        self.names.new[old as usize]
    }

    /// New index of a used node.
    #[inline]
    pub(crate) fn node(&self, old: u32) -> u32 {
        self.nodes.new[old as usize]
    }

    /// Old indexes of the used nodes, in the new order.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = u32> + '_ {
        self.nodes.old.iter().copied()
    }

    /// A dictionary of the used entries.
    pub(crate) fn build_dictionary(&self) -> Dictionary {
        let names = self.names.old.iter().map(|old| self.dictionary.name(*old));
        let nodes = self.nodes.old.iter().map(|old| {
            let node = self.dictionary.nodes[*old as usize];
            let name = self.name(node.name);
            DictionaryNode { name, ..node }
        });
        Dictionary::from_parts(names.cloned().collect(), nodes.collect())
    }
}

/// A selection of indexes with new consecutive numbers.
#[derive(Debug)]
struct Reindex {
    /// Old index by new index.
    old: Vec<u32>,
    /// New index by old index, or [`UNUSED`](Self::UNUSED).
    new: Vec<u32>,
}

impl Reindex {
    const UNUSED: u32 = u32::MAX;

    fn new(len: usize) -> Self {
        Self {
            old: Vec::new(),
            new: vec![Self::UNUSED; len],
        }
    }

    /// Selects an index. Returns whether it was not selected before.
    fn add(&mut self, old: u32) -> bool {
        let new = &mut self.new[old as usize];
        let is_first = *new == Self::UNUSED;
        if is_first {
            *new = self.old.len() as u32;
            self.old.push(old);
        }
        is_first
    }

    fn sort(&mut self) {
        self.old.sort_unstable();
        for (new, old) in (0..).zip(&self.old) {
            self.new[*old as usize] = new;
        }
    }

    fn is_complete(&self) -> bool {
        self.old.len() == self.new.len()
    }

    fn is_identity(&self) -> bool {
        self.is_complete() && self.old.is_sorted()
    }
}
