//! Counting the distinct keys of a column, from which the encoder chooses bins.

use std::hint::select_unpredictable;

use crate::codec::columnar::bins::{NUMBER_BITS, Rounding, number};

/// Maximum number of distinct keys that are counted for a column of `keys` keys.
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

/// The distinct keys of a column and their counts.
pub(crate) struct KeyCounts {
    /// The distinct pairs with their numbers of occurrences, in order of first appearance.
    pub(crate) distinct: Vec<(Pair, u32)>,
    /// For each key of the column, the index of its pair in `distinct`.
    pub(crate) indexes: Vec<u16>,
    /// The bits that were dropped to get at most `limit` distinct pairs.
    pub(crate) rounding: Rounding,
    /// Number of keys that were added.
    added: usize,
    /// Maximum number of distinct pairs.
    limit: usize,
    /// An open-addressing hash table of indexes; `u16::MAX` marks a free slot.
    slots: Vec<u16>,
}

impl KeyCounts {
    /// Counts `keys` keys, which `add` adds with [`extend`](Self::extend). If more than `limit` (at most
    /// half of [`SLOTS`]) of them are distinct, `round` is asked how to drop some number of low bits, and `add` is
    /// called again. The result has overflowed if `round` refused, or if dropping bits is not enough.
    pub(crate) fn of(
        keys: usize,
        limit: usize,
        add: impl Fn(&mut Self),
        round: impl Fn(u32) -> Option<Rounding>,
    ) -> Self {
        let limit = limit.min(keys);
        let mut rounding = Rounding::EXACT;
        loop {
            let mut counts = Self {
                distinct: Vec::with_capacity(limit + 1),
                indexes: vec![0; keys],
                added: 0,
                rounding,
                limit,
                slots: vec![u16::MAX; SLOTS],
            };
            add(&mut counts);
            if !counts.overflowed() {
                return counts;
            }
            match counts.next_dropped_bits().and_then(&round) {
                Some(coarser) => rounding = coarser,
                None => return counts,
            }
        }
    }

    /// Whether there are more distinct pairs than the limit. If so, the remaining keys need not be added.
    pub(crate) fn overflowed(&self) -> bool {
        self.distinct.len() > self.limit
    }

    /// Adds the pair of each item, until the counts overflow.
    #[inline(always)]
    pub(crate) fn extend<T>(&mut self, items: &[T], pair: impl Fn(&T) -> Pair + Copy) {
        let kept_bits = u64::MAX << self.rounding.bits;
        let exact_below = self.rounding.exact_below;
        // Most columns are spared the comparison.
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

    /// The number of low bits to drop so that the number of distinct pairs becomes about half the limit. `None` if
    /// no number is enough.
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
