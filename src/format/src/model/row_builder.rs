//! [`RowBuilder`]: turns many complete leases into rows and their dictionary.

use std::ptr;

use crate::model::dictionary::{Dictionary, DictionaryBuilder};
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::NodeId;
use crate::model::lease::LeaseRef;
use crate::model::row::Row;

/// Number of entries of each cache. It is a prime, because addresses are multiples of a power of
/// two.
const CACHE_SLOTS: usize = 509;

/// Does what [`Row::of`] does, with caches in front of the dictionary.
///
/// Leases usually share their names, so most names are recognized by their address, without hashing
/// or comparing their bytes. That is correct because all names stay borrowed for `'a`, so no
/// address is used again for another name.
pub(crate) struct RowBuilder<'a> {
    dictionary: DictionaryBuilder,
    /// Recent holders with their node indexes, each at its id modulo [`CACHE_SLOTS`].
    holders: Vec<Option<(NodeId, &'a str, u32)>>,
    /// Recent candidates with their name indexes, each at its address modulo [`CACHE_SLOTS`].
    candidates: Vec<Option<(&'a str, u32)>>,
}

impl<'a> RowBuilder<'a> {
    pub(crate) fn new() -> Self {
        Self {
            dictionary: DictionaryBuilder::default(),
            holders: vec![None; CACHE_SLOTS],
            candidates: vec![None; CACHE_SLOTS],
        }
    }

    /// The row of a lease in a batch with this common expiration.
    #[inline(always)]
    pub(crate) fn build(&mut self, lease: LeaseRef<'a>, common: HybridTimestamp) -> Row {
        Row::new(
            lease.group,
            lease.start,
            (lease.expiration != common).then_some(lease.expiration),
            self.intern_holder(lease.holder_id, lease.holder_name),
            lease
                .proposed_candidate
                .map(|name| self.intern_candidate(name)),
            lease.accepted,
            lease.prolongable,
        )
    }

    /// The dictionary of all rows that were built.
    pub(crate) fn finish(self) -> Dictionary {
        self.dictionary.finish()
    }

    #[inline(always)]
    fn intern_holder(&mut self, id: NodeId, name: &'a str) -> u32 {
        let (high, low) = id.halves();
        let slot = &mut self.holders[(high ^ low) as usize % CACHE_SLOTS];
        if let Some((known_id, known_name, index)) = *slot
            && known_id == id
            && (ptr::eq(known_name, name) || known_name == name)
        {
            return index;
        }
        let index = self.dictionary.intern_node(id, name);
        *slot = Some((id, name, index));
        index
    }

    #[inline(always)]
    fn intern_candidate(&mut self, name: &'a str) -> u32 {
        let slot = &mut self.candidates[name.as_ptr().addr() % CACHE_SLOTS];
        if let Some((known, index)) = *slot
            && ptr::eq(known, name)
        {
            return index;
        }
        let index = self.dictionary.intern_name(name);
        *slot = Some((name, index));
        index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_equal_by_their_bytes_whatever_their_address() {
        let text = "node10 node1";
        let names = [&text[..6], &text[..5], &text[7..], &text[..6]];
        let id = NodeId::from_halves(1, 2);
        let mut builder = RowBuilder::new();
        assert_eq!(
            names.map(|name| builder.intern_candidate(name)),
            [0, 1, 1, 0]
        );
        assert_eq!(
            names.map(|name| builder.intern_holder(id, name)),
            [0, 1, 1, 0]
        );
    }

    #[test]
    fn ids_with_the_same_slot_are_different_holders() {
        let ids = [0, CACHE_SLOTS as u64, 0].map(|low| NodeId::from_halves(0, low));
        let mut builder = RowBuilder::new();
        assert_eq!(ids.map(|id| builder.intern_holder(id, "node")), [0, 1, 0]);
    }
}
