//! A 64-bit digest of a batch, for detecting that a delta does not fit a state.

use std::fmt;

use crate::model::batch::LeaseBatch;
use crate::model::dictionary::{Dictionary, DictionaryNode};
use crate::model::hlc::HybridTimestamp;
use crate::model::row::Row;
use crate::model::rows::RowPair;

/// The wrapping sum of a hash for each row and one for the common expiration.
///
/// As a sum it does not depend on the order of rows and dictionary, and a change costs only the
/// rows that it touches. Moving the common expiration of a million leases replaces one term. The
/// digest detects mistakes, not attacks. Each delta frame contains a digest, so its definition
/// changes only with a new version of that format.
///
/// A row whose own expiration equals the common one has another hash than a row without an own
/// expiration, although both are the same lease. Decoded batches and [`LeaseBatch::apply`] have
/// only rows of the second kind.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Digest(u64);

impl Digest {
    /// Computes the digest from all rows.
    pub fn of(batch: &LeaseBatch) -> Self {
        Self::from_hashes(&EntryHashes::of(batch.dictionary()), batch)
    }

    /// Like [`of`](Self::of), with the hashes of the batch's dictionary.
    pub(crate) fn from_hashes(hashes: &EntryHashes, batch: &LeaseBatch) -> Self {
        let rows = batch.rows().iter().map(|row| hashes.hash_row(row));
        let sum = rows.fold(0, u64::wrapping_add);
        Self(sum.wrapping_add(hash_common_expiration(batch.common_expiration())))
    }

    /// The digest of a new batch. `self` is the digest of an old batch, and `rows` are the rows in
    /// which the two differ.
    #[must_use]
    pub(crate) fn after<'a>(
        self,
        old: &LeaseBatch,
        new: &LeaseBatch,
        rows: impl Iterator<Item = RowPair<'a>>,
    ) -> Self {
        let [old_hashes, new_hashes] = [old, new].map(|batch| EntryHashes::of(batch.dictionary()));
        let digest =
            self.replace_common_expiration(old.common_expiration(), new.common_expiration());
        rows.fold(digest, |digest, (old, new)| {
            digest.replace_term(
                old.map_or(0, |row| old_hashes.hash_row(row)),
                new.map_or(0, |row| new_hashes.hash_row(row)),
            )
        })
    }

    /// The inverse of [`bits`](Self::bits).
    pub(crate) const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    /// The digest as a number.
    pub const fn bits(self) -> u64 {
        self.0
    }

    /// Replaces a term of the sum, or the sum of several terms.
    #[must_use]
    pub(crate) const fn replace_term(self, old: u64, new: u64) -> Self {
        Self(self.0.wrapping_sub(old).wrapping_add(new))
    }

    /// Replaces the term of the common expiration.
    #[must_use]
    pub(crate) fn replace_common_expiration(
        self,
        old: HybridTimestamp,
        new: HybridTimestamp,
    ) -> Self {
        self.replace_term(hash_common_expiration(old), hash_common_expiration(new))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

// Each kind of data is hashed with its own seed, so that equal bytes of different kinds get
// different hashes.
const ROW_SEED: u64 = 0x9E37_79B9_7F4A_7C15;
const NAME_SEED: u64 = 0xD1B5_4A32_D192_ED03;
const NODE_SEED: u64 = 0x8CB9_2BA7_2F3D_8DD7;
const COMMON_SEED: u64 = 0xAEF1_7502_108E_F2D9;

/// The finalizer of splitmix64 (Steele, Lea, Flood 2014), a bijection.
#[inline]
pub(crate) const fn mix(mut z: u64) -> u64 {
    z = (z ^ z >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ z >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ z >> 31
}

fn hash_common_expiration(expiration: HybridTimestamp) -> u64 {
    mix(COMMON_SEED ^ expiration.packed())
}

fn hash_name(name: &str) -> u64 {
    let mut hash = mix(NAME_SEED ^ name.len() as u64);
    for chunk in name.as_bytes().chunks(8) {
        // Little-endian, padded with zeros.
        let word = chunk
            .iter()
            .rev()
            .fold(0, |word, byte| word << 8 | u64::from(*byte));
        hash = mix(hash ^ word);
    }
    hash
}

/// The hashes of a dictionary's names and nodes. With them, hashing a row does not depend on the
/// length of names.
#[derive(Clone, Debug, Default)]
pub(crate) struct EntryHashes {
    names: Vec<u64>,
    nodes: Vec<u64>,
}

impl EntryHashes {
    pub(crate) fn of(dictionary: &Dictionary) -> Self {
        let names: Vec<_> = dictionary
            .names()
            .iter()
            .map(|name| hash_name(name))
            .collect();
        let hash_node = |node: &DictionaryNode| {
            let (high, low) = node.id.halves();
            mix(mix(mix(NODE_SEED ^ high) ^ low) ^ names[node.name as usize])
        };
        let nodes = dictionary.nodes().iter().map(hash_node).collect();
        Self { names, nodes }
    }

    /// Hash of a row that refers to this dictionary.
    #[inline]
    pub(crate) fn hash_row(&self, row: &Row) -> u64 {
        let (holder, candidate, flags) = row.raw_fields();
        let expiration = row.own_expiration().map_or(0, HybridTimestamp::packed);
        let candidate = match candidate {
            Row::NO_CANDIDATE => 0,
            index => self.names[index as usize],
        };
        let mut hash = mix(ROW_SEED ^ row.group().packed());
        hash = mix(hash ^ row.packed_start());
        hash = mix(hash ^ expiration);
        hash = mix(hash ^ self.nodes[holder as usize]);
        mix(hash ^ (candidate << 2 | u64::from(flags)))
    }
}
