//! Counting the distinct keys of a column, from which the encoder chooses bins.

use crate::codec::columnar::bins::NUMBER_BITS;
use crate::model::digest::mix;

/// Maximum number of distinct keys that are counted for a column of `keys` keys. A column must not have more
/// classes. Group distances have the most, up to 362: their classes are distinct and their sum is below 2^16.
pub(crate) fn max_distinct(keys: usize) -> usize {
    match keys {
        200_000.. => 4000,
        _ => (keys / 8).clamp(512, 2000),
    }
}

/// The unit that is counted: two words, such as the assignment and the start of a lease. If there are too many distinct
/// pairs, the lowest bits of the second word are dropped.
type Pair = (u64, u64);

/// Size of the hash table. It is a constant, so that indexing needs no bounds check.
const SLOTS: usize = 1 << 13;

/// Number of keys that [`KeyCounts::is_too_coarse`] looks at.
const SAMPLE_SIZE: usize = 512;

/// The distinct keys of a column and their counts.
pub(crate) struct KeyCounts {
    /// The distinct pairs with their numbers of occurrences, in order of first appearance.
    pub(crate) distinct: Vec<(Pair, u32)>,
    /// For each key of the column, the index of its pair in `distinct`.
    pub(crate) indexes: Vec<u16>,
    /// Number of low bits that were dropped to get at most `limit` distinct pairs.
    pub(crate) dropped_bits: u32,
    /// Number of keys that were added.
    added: usize,
    /// Maximum number of distinct pairs.
    limit: usize,
    /// An open-addressing hash table of indexes; `u16::MAX` marks a free slot.
    slots: Vec<u16>,
}

impl KeyCounts {
    /// Counts `keys` keys, which `add` adds with [`extend`](Self::extend). If more than `limit` (at most
    /// half of [`SLOTS`]) of them are distinct, low bits are dropped and `add` is called again. The result
    /// has overflowed if that was not enough.
    pub(crate) fn of(keys: usize, limit: usize, add: impl Fn(&mut Self)) -> Self {
        let limit = limit.min(keys);
        let mut dropped_bits = 0;
        loop {
            let mut counts = Self {
                distinct: Vec::with_capacity(limit + 1),
                indexes: vec![0; keys],
                added: 0,
                dropped_bits,
                limit,
                slots: vec![u16::MAX; SLOTS],
            };
            add(&mut counts);
            if !counts.overflowed() || dropped_bits == NUMBER_BITS {
                return counts;
            }
            dropped_bits = counts.next_dropped_bits();
        }
    }

    /// Whether there are more distinct pairs than the limit. If so, the remaining keys need not be added.
    pub(crate) fn overflowed(&self) -> bool {
        self.distinct.len() > self.limit
    }

    /// Whether the dropped bits are worth compressing: in a sample of the column's `numbers`, they are equal
    /// more often than random bits.
    pub(crate) fn is_too_coarse<'a>(&self, numbers: impl FnOnce() -> &'a [u64]) -> bool {
        if self.dropped_bits == 0 {
            return false;
        }
        let numbers = numbers();
        let mask = (1 << self.dropped_bits) - 1;
        // The sample does not use a fixed stride, which could select the same partition of each table.
        let parts = numbers.chunks(numbers.len().div_ceil(SAMPLE_SIZE)).zip(0..);
        let sample = parts.map(|(part, seed)| part[mix(seed) as u32 as usize % part.len()] & mask);
        let mut sample: Vec<u64> = sample.collect();
        sample.sort_unstable();
        let pairs = |all: &[u64]| (all.len() * (all.len() - 1) / 2) as u64;
        let equal: u64 = sample.chunk_by(u64::eq).map(pairs).sum();
        let expected = pairs(&sample) >> self.dropped_bits;
        // With a quarter more equal pairs than expected, up to a third of a bit per key is lost. The other terms allow for
        // chance.
        equal > expected + expected / 4 + 8
    }

    /// Adds the pair of each item, until the counts overflow.
    #[inline(always)]
    pub(crate) fn extend<T>(&mut self, mut items: &[T], pair: impl Fn(&T) -> Pair + Copy) {
        let kept_bits = u64::MAX << self.dropped_bits;
        let pair = move |item: &T| (pair(item).0, pair(item).1 & kept_bits);
        while !self.overflowed() {
            let indexes = &mut self.indexes[self.added..];
            let (known, free) = count_known(items, pair, &self.slots, &mut self.distinct, indexes);
            self.added += known;
            items = &items[known..];
            let Some(new) = items.first() else { return };
            self.slots[free] = self.distinct.len() as u16;
            self.distinct.push((pair(new), 0));
        }
    }

    /// The number of low bits to drop so that the number of distinct pairs becomes about half the limit.
    fn next_dropped_bits(&self) -> u32 {
        let pairs = self
            .distinct
            .iter()
            .map(|((first, second), _)| u128::from(*first) << 64 | u128::from(*second));
        let mut pairs: Vec<u128> = pairs.collect();
        pairs.sort_unstable();
        // Two neighbours become equal when all bits in which they differ are dropped.
        let neighbours = pairs.iter().zip(pairs.iter().skip(1));
        let mut widths: Vec<u32> = neighbours
            .map(|(a, b)| u128::BITS - (a ^ b).leading_zeros())
            .collect();
        widths.sort_unstable();
        let merged = pairs.len().saturating_sub(self.limit / 2 + 1);
        let dropped_bits = widths.get(merged).copied().unwrap_or_default();
        dropped_bits.clamp(self.dropped_bits + 1, NUMBER_BITS)
    }
}

/// Counts items until one has a new pair. Returns their number, and the slot for that pair. The loop calls no
/// function, so that all its values stay in registers.
#[inline(never)]
fn count_known<T>(
    items: &[T],
    pair: impl Fn(&T) -> Pair,
    slots: &[u16],
    distinct: &mut [(Pair, u32)],
    indexes: &mut [u16],
) -> (usize, usize) {
    let slots = &slots[..SLOTS];
    for (done, (item, index)) in items.iter().zip(indexes).enumerate() {
        let pair = pair(item);
        // Rotates the low bits of starts to where assignments have few bits set. This avoids most collisions.
        let mixed = pair.0 ^ pair.1.rotate_left(17);
        let mut at = (mixed.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (64 - SLOTS.ilog2())) as usize;
        loop {
            match distinct.get_mut(slots[at] as usize) {
                Some((known, count)) if *known == pair => break *count += 1,
                Some(_) => at = (at + 1) % SLOTS,
                None => return (done, at),
            }
        }
        *index = slots[at];
    }
    (items.len(), 0)
}
