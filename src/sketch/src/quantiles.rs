//! [`Quantiles`] estimates how the cost of a table's requests is spread over its ordered keys,
//! which shows hot keys and split points. It wraps a KLL sketch (Karnin, Lang, Liberty 2016) of the
//! crate `datasketches`, and adds an account of its memory.
//!
//! The *resolution* is the sketch's parameter k. A larger k keeps more keys and is more precise.

use std::fmt;

use datasketches::common::SearchCriteria;
use datasketches::kll::{KllSketch, SortedView};

use crate::key::{KEY_OVERHEAD, RequestKey};

/// The highest resolution. The error of a rank is below 0.3 % of the total weight in 99 % of all
/// cases.
const MAX_K: u16 = 1024;

/// The lowest resolution. The error of a rank is below 10 % of the total weight in about 60 % of
/// all cases.
const MIN_K: u16 = 8;

/// Maximum total weight of a sketch. With more than twice this weight, a sketch could get more
/// levels than its encoding supports. Other languages also read weights as signed numbers.
pub const MAX_WEIGHT: u64 = 1 << 62;

/// Quantiles of the keys of one table.
#[derive(Clone)]
pub struct Quantiles {
    sketch: KllSketch<RequestKey>,
    /// An upper bound for the memory size of all keys except the smallest and the greatest. It is
    /// not exact, because the sketch does not report which keys it drops.
    memory_size: usize,
}

impl Default for Quantiles {
    fn default() -> Self {
        Self::with_k(MAX_K)
    }
}

impl Quantiles {
    #[allow(
        clippy::expect_used,
        reason = "k is between MIN_K and MAX_K, which the crate supports"
    )]
    fn with_k(k: u16) -> Self {
        Self {
            sketch: KllSketch::new(k).expect("a valid k"),
            memory_size: 0,
        }
    }

    /// Encodes the sketch like a DataSketches sketch of strings, which other languages can read.
    pub(crate) fn serialize(&self) -> Vec<u8> {
        self.sketch.serialize()
    }

    /// Decodes a sketch.
    ///
    /// # Errors
    /// If the data is invalid. The text says what is wrong.
    pub(crate) fn deserialize(bytes: &[u8]) -> Result<Self, String> {
        // The sketch's parameter k (bytes 4 and 5) limits how many keys it can have, so k is
        // checked before the library allocates memory for them.
        if let Some(&[low, high]) = bytes.get(4..6) {
            let k = u16::from_le_bytes([low, high]);
            if !(MIN_K..=MAX_K).contains(&k) {
                return Err(format!("k = {k} is outside {MIN_K}..={MAX_K}"));
            }
        }
        let sketch = KllSketch::deserialize(bytes).map_err(|error| error.to_string())?;
        let weight = sketch.total_weight();
        if weight > MAX_WEIGHT {
            return Err(format!(
                "a weight of {weight}, but the maximum is {MAX_WEIGHT}"
            ));
        }
        let mut quantiles = Self {
            sketch,
            memory_size: 0,
        };
        quantiles.update_memory_size(bytes.len());
        Ok(quantiles)
    }

    /// Weight of all keys.
    pub(crate) fn weight(&self) -> u64 {
        self.sketch.total_weight()
    }

    /// An upper bound for the memory size in bytes. [`recount`](Self::recount) makes it exact.
    pub(crate) fn memory_size(&self) -> usize {
        self.memory_size
            + self
                .min_and_max()
                .map(RequestKey::memory_size)
                .sum::<usize>()
    }

    /// Makes [`memory_size`](Self::memory_size) exact.
    pub(crate) fn recount(&mut self) {
        self.update_memory_size(self.serialize().len());
    }

    /// Computes `memory_size` from the length of the encoded sketch, because the sketch does not
    /// report the size of its keys. The encoding has each key with 4 bytes for its length. If there
    /// are several keys, it repeats the smallest and the greatest, and these copies are subtracted.
    fn update_memory_size(&mut self, encoded_size: usize) {
        let min_and_max = match self.weight() {
            0 | 1 => 0,
            _ => self.min_and_max().map(|key| key.as_bytes().len() + 4).sum(),
        };
        self.memory_size =
            encoded_size - min_and_max + self.sketch.num_retained() * (KEY_OVERHEAD - 4);
    }

    fn min_and_max(&self) -> impl Iterator<Item = &RequestKey> {
        self.sketch
            .min_item()
            .into_iter()
            .chain(self.sketch.max_item())
    }

    pub(crate) fn min_key(&self) -> Option<&RequestKey> {
        self.sketch.min_item()
    }

    /// Adds a key. Returns false without a change if the total weight would exceed [`MAX_WEIGHT`].
    pub(crate) fn add(&mut self, key: RequestKey, weight: u64) -> bool {
        if !self.has_room(weight) {
            return false;
        }
        let key_size = key.memory_size();
        let old_count = self.sketch.num_retained();
        self.sketch.update_with_weight(key, weight);
        // The sketch stores a light key `weight` times, and a heavy key once for each 1 bit of the
        // weight.
        let copies = match self.sketch.num_retained().checked_sub(old_count) {
            Some(added) if added as u64 == weight => added,
            _ => weight.count_ones() as usize,
        };
        self.memory_size += key_size * copies;
        true
    }

    /// Adds another sketch. The result has the lower resolution of both. Returns false without a
    /// change if the total weight would exceed [`MAX_WEIGHT`].
    pub(crate) fn merge(&mut self, other: &Self) -> bool {
        if !self.has_room(other.weight()) {
            return false;
        }
        if other.sketch.k() < self.sketch.k() {
            self.coarsen(other.sketch.k());
        }
        if self.sketch.is_empty() && self.sketch.k() == other.sketch.k() {
            *self = other.clone();
        } else {
            self.sketch.merge(&other.sketch);
            self.memory_size += other.memory_size;
        }
        true
    }

    fn has_room(&self, weight: u64) -> bool {
        let sum = self.weight().checked_add(weight);
        sum.is_some_and(|sum| sum <= MAX_WEIGHT)
    }

    /// Halves the resolution. Returns false if it is the lowest already.
    pub(crate) fn downsample(&mut self) -> bool {
        let k = self.sketch.k() / 2;
        if k < MIN_K {
            return false;
        }
        self.coarsen(k);
        true
    }

    fn coarsen(&mut self, k: u16) {
        let mut coarser = Self::with_k(k);
        coarser.sketch.merge(&self.sketch);
        coarser.recount();
        *self = coarser;
    }

    /// The fraction of the total weight that belongs to keys smaller than `key`, from 0 to 1.
    pub fn position(&self, key: &RequestKey) -> f64 {
        let rank = self.sketch.rank(key, SearchCriteria::Exclusive);
        rank.unwrap_or(0.0)
    }

    /// The keys in order. Use this to compute many positions.
    pub(crate) fn sorted(&self) -> SortedView<RequestKey> {
        self.sketch.sorted_view()
    }

    /// A bound for the error of a single key's estimated weight, as a fraction of the total weight.
    /// It holds in 99 % of all cases, and is 0 while the sketch is still exact.
    pub(crate) fn resolution(&self) -> f64 {
        if self.sketch.is_estimation_mode() {
            self.sketch.normalized_pmf_error()
        } else {
            0.0
        }
    }
}

impl fmt::Debug for Quantiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Quantiles")
            .field("k", &self.sketch.k())
            .field("weight", &self.weight())
            .field("keys", &self.sketch.num_retained())
            .finish()
    }
}
