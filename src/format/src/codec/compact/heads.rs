//! The *head* of a lease in `compact` is its flags and the indexes of its holder and candidate. The
//! encoder prepares these bytes for each entry of the dictionary, and then only looks them up.

use crate::codec::compact::HAS_CANDIDATE;
use crate::codec::format::PACKED_SHIFT;
use crate::codec::varint_words::Code;
use crate::model::dictionary::{Dictionary, UsedEntries};
use crate::model::row::Row;

/// Maximum number of names or nodes whose indexes all take one byte.
const MAX_ONE_BYTE_ENTRIES: usize = 127;

/// The heads of the leases of one batch.
pub(super) trait Heads {
    /// Writes the head that a lease has if its expiration is the common one. Returns its size.
    fn write(&self, row: &Row, out: &mut [u8]) -> usize;
}

/// The heads of any batch.
pub(super) struct GeneralHeads {
    /// The flags that all leases with the common expiration have.
    flags: u8,
    is_packed: bool,
    /// The new index of each holder and its code, by its old index.
    holders: Vec<(u32, Code)>,
    /// The new index of each candidate and its code, by its old index plus 1. The first entry is
    /// for no candidate.
    candidates: Vec<(u32, Code)>,
}

impl GeneralHeads {
    /// `used` are the entries of the dictionary that the rows use.
    pub(super) fn new(
        dictionary: &Dictionary,
        used: &UsedEntries<'_>,
        flags: u8,
        is_packed: bool,
    ) -> Self {
        let entry = |index: u32| (index, Code::of(index.into()));
        let holders = (0..dictionary.nodes().len() as u32).map(|node| entry(used.node(node)));
        let names = (0..dictionary.names().len() as u32).map(|name| entry(used.name(name)));
        Self {
            flags,
            is_packed,
            holders: holders.collect(),
            candidates: [Default::default()].into_iter().chain(names).collect(),
        }
    }

    /// The faster form of these heads, if the dictionary is small enough for it.
    pub(super) fn to_short(&self) -> Option<ShortHeads> {
        let names = &self.candidates[1..];
        if self.holders.len().max(names.len()) > MAX_ONE_BYTE_ENTRIES {
            return None;
        }
        let mut short = ShortHeads {
            holders: [0; 256],
            candidates: [0; 256],
        };
        // A variable-length integer stores its value plus 1. Unused entries are never looked up.
        for (head, (index, _)) in short.holders.iter_mut().zip(&self.holders) {
            *head = u32::from_le_bytes([self.flags, (*index as u8).wrapping_add(1), 0, 2]);
        }
        for (head, (index, _)) in short.candidates.iter_mut().zip(names) {
            *head = u32::from_le_bytes(if self.is_packed {
                [HAS_CANDIDATE, (index << PACKED_SHIFT) as u8, 0, 0]
            } else {
                [HAS_CANDIDATE, 0, (*index as u8).wrapping_add(1), 1]
            });
        }
        Some(short)
    }
}

impl Heads for GeneralHeads {
    #[inline(always)]
    fn write(&self, row: &Row, out: &mut [u8]) -> usize {
        let (holder, candidate, accepted_and_prolongable) = row.raw_fields();
        let has_candidate = u8::from(row.candidate().is_some());
        out[0] = self.flags | accepted_and_prolongable | (HAS_CANDIDATE * has_candidate);
        let (holder, holder_code) = self.holders[holder as usize];
        let (candidate, candidate_code) = self.candidates[candidate.wrapping_add(1) as usize];
        if self.is_packed {
            return Code::of((holder | candidate << PACKED_SHIFT).into()).write(out, 1);
        }
        let size = holder_code.write(out, 1);
        candidate_code.write(out, size)
    }
}

/// The heads of a batch whose indexes take at most one byte each. A head is the sum of its holder's
/// and its candidate's entry. It has up to three bytes, and their number in the fourth.
pub(super) struct ShortHeads {
    /// By the old index of the holder.
    holders: [u32; 256],
    /// By the old index of the candidate. The last entry is for no candidate.
    candidates: [u32; 256],
}

impl Heads for ShortHeads {
    #[inline(always)]
    fn write(&self, row: &Row, out: &mut [u8]) -> usize {
        let (holder, candidate, accepted_and_prolongable) = row.raw_fields();
        let head = self.holders[usize::from(holder as u8)]
            + self.candidates[usize::from(candidate as u8)]
            + u32::from(accepted_and_prolongable);
        out[..4].copy_from_slice(&head.to_le_bytes());
        (head >> 24) as usize
    }
}
