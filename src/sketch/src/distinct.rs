//! [`DistinctSample`] is the sketch of one table in the mode that counts each key once, however
//! often it is requested. It keeps only keys whose hash begins with enough zero bits, so all nodes
//! choose the same keys and their samples can be merged.

use std::collections::BTreeMap;

use leasehold_format::model::random::SplitMix64;

use crate::key::{RequestKey, truncate_key};

/// A sample of the distinct keys of one table. At level n it contains the keys whose hash begins
/// with at least n zero bits, which is one of 2^n keys on average. Samples of the same keys at the
/// same level are equal on all nodes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DistinctSample {
    level: u32,
    /// Each key with the greatest weight that was added for it.
    keys: BTreeMap<RequestKey, u64>,
    memory_size: usize,
}

impl DistinctSample {
    /// Creates a sample of a level from its keys and their weights.
    ///
    /// # Errors
    /// If the level is invalid or a key does not belong to it. The text says which.
    pub(crate) fn from_keys(level: u32, keys: Vec<(RequestKey, u64)>) -> Result<Self, String> {
        if level >= u64::BITS {
            return Err(format!("level {level} is above {}", u64::BITS - 1));
        }
        if let Some((key, _)) = keys
            .iter()
            .find(|(key, _)| !is_sampled(key.as_bytes(), level))
        {
            return Err(format!("{key:?} does not belong to level {level}"));
        }
        Ok(Self {
            level,
            memory_size: keys.iter().map(|(key, _)| key.memory_size()).sum(),
            keys: keys.into_iter().collect(),
        })
    }

    /// The number of zero bits with which the hash of each key begins.
    pub(crate) fn level(&self) -> u32 {
        self.level
    }

    /// The keys of the sample, ascending, each with the greatest weight that was added for it.
    pub(crate) fn keys(&self) -> impl ExactSizeIterator<Item = (&RequestKey, u64)> {
        self.keys.iter().map(|(key, weight)| (key, *weight))
    }

    /// Estimated weight of all distinct keys of the table.
    pub(crate) fn weight(&self) -> u64 {
        self.extrapolate(self.keys.values().copied().fold(0, u64::saturating_add))
    }

    /// Estimates the weight of all keys from the weight of those in the sample.
    pub(crate) fn extrapolate(&self, weight: u64) -> u64 {
        weight.saturating_mul(1_u64.checked_shl(self.level).unwrap_or(u64::MAX))
    }

    /// Estimated memory size in bytes.
    pub(crate) fn memory_size(&self) -> usize {
        self.memory_size
    }

    /// The smallest key of the sample.
    pub(crate) fn min_key(&self) -> Option<&RequestKey> {
        self.keys.keys().next()
    }

    /// Adds a key. If it is in the sample already, the greater weight remains.
    pub(crate) fn add(&mut self, key: &[u8], weight: u64) {
        let key = truncate_key(key);
        if let Some(old) = self.keys.get_mut(key) {
            *old = weight.max(*old);
        } else if is_sampled(key, self.level) {
            self.insert(RequestKey::new(key), weight);
        }
    }

    fn insert(&mut self, key: RequestKey, weight: u64) {
        self.memory_size += key.memory_size();
        self.keys.insert(key, weight);
    }

    /// Adds another sample. The result has the higher level of both.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.raise_level(other.level);
        for (key, weight) in &other.keys {
            if let Some(old) = self.keys.get_mut(key) {
                *old = *weight.max(old);
            } else if is_sampled(key.as_bytes(), self.level) {
                self.insert(key.clone(), *weight);
            }
        }
    }

    /// Drops about half of the keys. Returns false without a change if none would remain.
    pub(crate) fn downsample(&mut self) -> bool {
        let level = self.level + 1;
        let remains = level < u64::BITS
            && self
                .keys
                .keys()
                .any(|key| is_sampled(key.as_bytes(), level));
        if remains {
            self.raise_level(level);
        }
        remains
    }

    fn raise_level(&mut self, level: u32) {
        if level <= self.level {
            return;
        }
        self.level = level;
        self.keys.retain(|key, _| is_sampled(key.as_bytes(), level));
        self.memory_size = self.keys.keys().map(RequestKey::memory_size).sum();
    }
}

/// Whether a sample of this level contains a key.
fn is_sampled(key: &[u8], level: u32) -> bool {
    level == 0 || hash(key).leading_zeros() >= level
}

/// The hash that decides whether a key is in a sample. It must never change, because samples from
/// nodes of different releases are merged.
fn hash(key: &[u8]) -> u64 {
    let mut state = key.len() as u64;
    for chunk in key.chunks(8) {
        let mut word = [0; 8];
        for (to, from) in word.iter_mut().zip(chunk) {
            *to = *from;
        }
        state = SplitMix64::new(state ^ u64::from_le_bytes(word)).next();
    }
    state
}
