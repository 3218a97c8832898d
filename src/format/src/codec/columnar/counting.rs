//! Counts the distinct keys of a column, from which the encoder then chooses bins.
//!
//! Counting is slow if most keys are distinct. So it stops at a limit, which is called an
//! *overflow*, and can begin again with the low bits of the keys dropped.

use std::hash::BuildHasher;
use std::hint::select_unpredictable;

use foldhash::fast::RandomState;

use crate::codec::columnar::bins::{NUMBER_BITS, Rounding, number};

/// The number of distinct keys above which the encoder tries to drop low bits, for a column of
/// `keys` keys.
pub(crate) fn max_distinct(keys: usize) -> usize {
    match keys {
        200_000.. => 4000,
        _ => (keys / 8).clamp(512, 2000),
    }
}

/// The unit that is counted: two words, such as the assignment and the start of a lease. If there
/// are too many distinct pairs, the lowest bits of the second word are dropped.
type Pair = (u64, u64);

/// A new hash table has this many slots for each expected pair, because the branch after a
/// collision is often mispredicted. The table grows when it is half full.
const SLOTS_PER_PAIR: usize = 8;

/// Marks a slot of the hash table that has no pair.
const FREE: u32 = u32::MAX;

/// The distinct keys of a column and their counts.
pub(crate) struct KeyCounts {
    /// The distinct pairs with their numbers of occurrences, in order of first appearance.
    pub(crate) distinct: Vec<(Pair, u32)>,
    /// For each key of the column, the index of its pair in `distinct`.
    pub(crate) indexes: Vec<u32>,
    /// The bits that were dropped to get at most `limit` distinct pairs.
    pub(crate) rounding: Rounding,
    /// Number of keys that were added.
    added: usize,
    /// Number of keys that [`extend`](Self::extend) skips, because they were added before
    /// [`finish`](Self::finish).
    to_skip: usize,
    /// Maximum number of distinct pairs.
    limit: usize,
    /// An open-addressing hash table of indexes into `distinct`. Its length is a power of two.
    slots: Vec<u32>,
    /// The seed is random, so that a batch can't be made to collide. The result does not depend on
    /// it.
    hasher: RandomState,
}

impl KeyCounts {
    fn new(keys: usize, limit: usize) -> Self {
        let limit = limit.min(keys);
        Self {
            distinct: Vec::with_capacity(limit + 1),
            indexes: vec![0; keys],
            rounding: Rounding::EXACT,
            added: 0,
            to_skip: 0,
            limit,
            slots: vec![FREE; (SLOTS_PER_PAIR * (limit + 1)).next_power_of_two()],
            hasher: RandomState::default(),
        }
    }

    /// Counts a column of `keys` keys. The callback `add` must supply them by calling
    /// [`extend`](Self::extend).
    ///
    /// If far more than [`max_distinct`] keys are distinct, `round` is asked whether a number of
    /// low bits may be dropped, and `add` is called again to count the rounded keys. If that does
    /// not bring them below the limit, the result has [overflowed](Self::overflowed).
    pub(crate) fn of(
        keys: usize,
        add: impl Fn(&mut Self),
        round: impl Fn(u32) -> Option<Rounding>,
    ) -> Self {
        let mut counts = Self::new(keys, max_distinct(keys));
        loop {
            add(&mut counts);
            if !counts.overflowed() || (counts.rounding.is_exact() && !counts.expects_many_more()) {
                return counts;
            }
            match counts.next_dropped_bits().and_then(&round) {
                Some(coarser) => counts.restart(coarser),
                None => return counts,
            }
        }
    }

    fn restart(&mut self, rounding: Rounding) {
        self.rounding = rounding;
        self.added = 0;
        self.distinct.clear();
        self.slots.fill(FREE);
    }

    /// Counts the pair of each item, without dropping bits. The result has overflowed if more than
    /// `limit` are distinct.
    pub(crate) fn exact<T>(items: &[T], limit: usize, pair: impl Fn(&T) -> Pair + Copy) -> Self {
        let mut counts = Self::new(items.len(), limit);
        counts.extend(items, pair);
        counts
    }

    /// After an overflow, counts the remaining keys without a limit. `add` must add the same keys
    /// as before.
    pub(crate) fn finish(&mut self, add: impl Fn(&mut Self)) {
        if self.overflowed() {
            self.limit = self.indexes.len();
            self.to_skip = self.added;
            add(self);
        }
    }

    /// Whether there are more distinct pairs than the limit. If so, the remaining keys need not be
    /// added.
    pub(crate) fn overflowed(&self) -> bool {
        self.distinct.len() > self.limit
    }

    /// Adds the pair of each item, until the counts overflow.
    #[inline(always)]
    pub(crate) fn extend<T>(&mut self, items: &[T], pair: impl Fn(&T) -> Pair + Copy) {
        let (skipped, items) = items.split_at(self.to_skip.min(items.len()));
        self.to_skip -= skipped.len();
        let kept_bits = u64::MAX << self.rounding.bits;
        let exact_below = self.rounding.exact_below;
        // Most columns round all their keys. They get a loop of their own, which need not compare
        // each key with `exact_below`.
        if exact_below == 0 {
            self.extend_rounded(items, move |item| (pair(item).0, pair(item).1 & kept_bits));
        } else {
            self.extend_rounded(items, move |item| {
                let (first, second) = pair(item);
                let is_exact = number(second) < exact_below;
                (
                    first,
                    select_unpredictable(is_exact, second, second & kept_bits),
                )
            });
        }
    }

    #[inline(always)]
    fn extend_rounded<T>(&mut self, mut items: &[T], pair: impl Fn(&T) -> Pair + Copy) {
        while !items.is_empty() && !self.overflowed() {
            self.distinct.reserve(1);
            let max = self.limit.min(self.slots.len() / 2);
            let (slots, distinct) = (&mut self.slots, &mut self.distinct);
            let indexes = &mut self.indexes[self.added..];
            let added = count(items, pair, &self.hasher, slots, distinct, max, indexes);
            self.added += added;
            items = &items[added..];
            if 2 * self.distinct.len() > self.slots.len() {
                self.grow();
            }
        }
    }

    #[cold]
    fn grow(&mut self) {
        self.slots = vec![FREE; 4 * self.slots.len()];
        let mask = self.slots.len() - 1;
        for (index, (pair, _)) in (0..).zip(&self.distinct) {
            let mut at = self.hasher.hash_one(pair) as usize & mask;
            while self.slots[at] != FREE {
                at = (at + 1) & mask;
            }
            self.slots[at] = index;
        }
    }

    /// Whether the remaining keys will probably double the number of distinct pairs. The chance
    /// that a key is new is about the share of the keys that have occurred only once (Good, 1953).
    fn expects_many_more(&self) -> bool {
        let singles = self
            .distinct
            .iter()
            .filter(|(_, count)| *count == 1)
            .count();
        let remaining = self.indexes.len() - self.added;
        singles as u64 * remaining as u64 > self.distinct.len() as u64 * self.added as u64
    }

    /// The number of low bits to drop so that the number of distinct pairs becomes about half the
    /// limit. `None` if no number is enough.
    fn next_dropped_bits(&self) -> Option<u32> {
        let pairs = self
            .distinct
            .iter()
            .map(|((first, second), _)| u128::from(*first) << 64 | u128::from(*second));
        let mut pairs: Vec<u128> = pairs.collect();
        pairs.sort_unstable();
        // Two neighbours become equal when all bits in which they differ are dropped.
        let neighbours = pairs.iter().zip(pairs.iter().skip(1));
        let mut widths: Vec<u32> = neighbours
            .filter(|(a, _)| number(**a as u64) >= self.rounding.exact_below)
            .map(|(a, b)| u128::BITS - (a ^ b).leading_zeros())
            .collect();
        let merged = pairs.len().saturating_sub(self.limit / 2 + 1);
        if merged >= widths.len() {
            return None;
        }
        let (_, width, _) = widths.select_nth_unstable(merged);
        let dropped_bits = (*width).max(self.rounding.bits + 1);
        (dropped_bits <= NUMBER_BITS).then_some(dropped_bits)
    }
}

/// Counts items and returns their number. It stops at a new pair if `distinct` is full or has more
/// than `max` pairs. So the loop calls no function, and all its values stay in registers.
#[inline(never)]
fn count<T>(
    items: &[T],
    pair: impl Fn(&T) -> Pair,
    hasher: &RandomState,
    slots: &mut [u32],
    distinct: &mut Vec<(Pair, u32)>,
    max: usize,
    indexes: &mut [u32],
) -> usize {
    // With this assertion, the compiler can omit the bounds checks in the loop.
    assert!(!slots.is_empty());
    let mask = slots.len() - 1;
    for (done, (item, index)) in items.iter().zip(indexes).enumerate() {
        let pair = pair(item);
        let mut at = hasher.hash_one(pair) as usize & mask;
        loop {
            match distinct.get_mut(slots[at] as usize) {
                Some((known, count)) if *known == pair => break *count += 1,
                Some(_) => at = (at + 1) & mask,
                None => {
                    if distinct.len() > max || distinct.len() == distinct.capacity() {
                        return done;
                    }
                    slots[at] = distinct.len() as u32;
                    break distinct.push((pair, 1));
                }
            }
        }
        *index = slots[at];
    }
    items.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finish_counts_each_key_once_while_the_table_grows() {
        let keys: Vec<u64> = (0..210_000).map(|position| position % 70_000).collect();
        let add = |counts: &mut KeyCounts| {
            for run in keys.chunks(25) {
                counts.extend(run, |key| (0, *key));
            }
        };
        let mut counts = KeyCounts::of(keys.len(), add, |_| None);
        assert!(counts.overflowed());
        counts.finish(add);
        assert!(!counts.overflowed());
        assert!(
            counts
                .distinct
                .into_iter()
                .eq((0..70_000).map(|key| ((0, key), 3)))
        );
        assert!(counts.indexes.into_iter().map(u64::from).eq(keys));
    }
}
