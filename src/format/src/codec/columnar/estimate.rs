//! Estimates from samples, with which the encoder chooses a layout without writing all of them.
//!
//! A wrong estimate makes a batch larger, never invalid. That happens above all with hundreds of
//! different candidates. All arithmetic is in integers, so that the choices are the same on every
//! machine.

use crate::codec::bits::bit_length;
use crate::codec::columnar::MAX_START_OFFSET;
use crate::codec::columnar::bins::{BIN_COST, Rounding, log2, number};
use crate::codec::columnar::rans::BLOCK_SIZE;
use crate::model::digest::mix;
use crate::model::random::SplitMix64;
use crate::model::row::Row;

/// Maximum number of keys in a sample.
const SAMPLE_SIZE: usize = 512;

/// Maximum number of leases that [`depends_on_holder`] looks at.
const MAX_COMPARED_LEASES: usize = 4096;

/// The positions of a sample of `len` keys, ascending. They have no fixed stride, which could
/// select the same partition of each table.
pub(crate) fn sample_positions(len: usize) -> impl Iterator<Item = usize> {
    let stride = len.div_ceil(SAMPLE_SIZE).max(1);
    let parts = (0..len).step_by(stride).zip(0..);
    parts.map(move |(start, seed)| start + mix(seed) as u32 as usize % stride.min(len - start))
}

/// A sample of some keys.
pub(crate) fn sample<K: Copy + Into<u64>>(keys: &[K]) -> Vec<u64> {
    sample_positions(keys.len())
        .map(|position| keys[position].into())
        .collect()
}

/// Estimates the size of a column of `len` keys from a sample of them, in units of 1/256 bit.
///
/// A key that is repeated in the sample costs what its frequency says. Any other key costs what the
/// density around it says, which follows from the distance to its nearest neighbour (Kozachenko and
/// Leonenko, 1987).
pub(crate) fn estimate_cost(mut sample: Vec<u64>, len: usize) -> u64 {
    /// The constant term of the nearest-neighbour estimate, in units of 1/256 bit. It is 1 + γ / ln
    /// 2 bits, where γ is Euler's constant.
    const NEIGHBOUR_BIAS: u64 = 469;
    if sample.is_empty() {
        return 0;
    }
    sample.sort_unstable();
    let log2_size = log2(sample.len() as u32);
    let mut keys_cost = 0;
    let mut bins_cost = 0;
    let mut previous = None;
    let mut groups = sample.chunk_by(u64::eq).peekable();
    while let Some(equal) = groups.next() {
        let key = equal[0];
        if equal.len() > 1 {
            keys_cost += equal.len() as u64 * u64::from(log2_size - log2(equal.len() as u32 - 1));
            bins_cost += BIN_COST;
        } else {
            let below = previous.map(|previous| key - previous);
            let above = groups.peek().map(|next| next[0] - key);
            let distance = below.into_iter().chain(above).min().unwrap_or(1);
            let shift = bit_length(distance).saturating_sub(8);
            let log2_distance = log2((distance >> shift) as u32) + (shift << 8);
            keys_cost += u64::from(log2_size + log2_distance) + NEIGHBOUR_BIAS;
        }
        previous = Some(key);
    }
    keys_cost * len as u64 / sample.len() as u64 + bins_cost
}

/// Returns the rounding that drops the lowest `bits` bits of all keys for counting. `None` if a
/// sample shows that these bits are not random, and are worth compressing.
pub(crate) fn round_all<K: Copy + Into<u64>>(keys: &[K], bits: u32) -> Option<Rounding> {
    let rounding = Rounding {
        bits,
        exact_below: 0,
    };
    are_low_bits_random(sample(keys), bits).then_some(rounding)
}

/// Tries [`round_all`], and if that fails, tries to drop the low bits of large numbers only. The
/// second way suits the starts of a table in which some leases have moved: most starts are 0
/// relative to the base, and the others are scattered.
pub(crate) fn round_all_or_large(keys: &[u64], bits: u32) -> Option<Rounding> {
    if let Some(rounding) = round_all(keys, bits) {
        return Some(rounding);
    }
    // Counting a few keys exactly takes little time.
    if keys.len() < BLOCK_SIZE {
        return None;
    }
    let exact_below = MAX_START_OFFSET.max(1 << bits);
    let mut large = sample(keys);
    large.retain(|key| number(*key) >= exact_below);
    are_low_bits_random(large, bits).then_some(Rounding { bits, exact_below })
}

/// Whether the lowest `bits` bits of some keys are not worth compressing: in their sample, these
/// bits are not equal more often than random bits. That must hold among all keys, and among those
/// whose other bits are equal.
fn are_low_bits_random(mut sample: Vec<u64>, bits: u32) -> bool {
    sample.sort_unstable();
    let neighbours = count_equal_pairs(&sample, bits);
    // Keys can also cluster without being equal, so the test is repeated without their very lowest
    // bits.
    for ignored_bits in [0, bits.saturating_sub(4), bits.saturating_sub(2)] {
        let expected = neighbours >> (bits - ignored_bits);
        if !is_near_expected(count_equal_pairs(&sample, ignored_bits), expected) {
            return false;
        }
    }
    for key in &mut sample {
        *key &= (1 << bits) - 1;
    }
    sample.sort_unstable();
    is_near_expected(count_equal_pairs(&sample, 0), count_pairs(&sample) >> bits)
}

/// Whether a sample has few enough pairs of equal values to count as random, given the number that
/// random values would have. It allows a quarter more, which wastes at most a third of a bit for
/// each key, and a few more for chance.
fn is_near_expected(equal_pairs: u64, expected: u64) -> bool {
    equal_pairs <= expected + expected / 4 + (2 + 3 * expected.isqrt()).min(8)
}

/// Number of pairs of sorted numbers that are equal except for their lowest `ignored_bits` bits.
fn count_equal_pairs(sorted: &[u64], ignored_bits: u32) -> u64 {
    let groups = sorted.chunk_by(|a, b| (a ^ b) >> ignored_bits == 0);
    groups.map(count_pairs).sum()
}

fn count_pairs(numbers: &[u64]) -> u64 {
    (numbers.len() * numbers.len().saturating_sub(1) / 2) as u64
}

/// Whether a `field` of a lease depends on its holder, as the start does after the restart of a
/// node.
///
/// Each lease is compared with the previous lease of its holder. It is also compared with the lease
/// that would be the previous one if holders were shuffled. There is a dependence if the first
/// comparison finds fewer differing bits, by more than chance explains.
pub(crate) fn depends_on_holder(rows: &[Row], nodes: usize, field: impl Fn(&Row) -> u64) -> bool {
    let skipped = rows.len().saturating_sub(MAX_COMPARED_LEASES + nodes) / 2;
    let rows = &rows[skipped..rows.len() - skipped];
    let mut random = SplitMix64::new(0);
    let mut latest = vec![None; nodes];
    let mut latest_if_shuffled = vec![None; nodes];
    let mut sum = 0;
    let mut squares = 0;
    for row in rows {
        let value = field(row);
        let random_holder = rows[random.below(rows.len() as u64) as usize].holder();
        let same = latest[row.holder() as usize].replace(value);
        let any = latest_if_shuffled[random_holder as usize].replace(value);
        if let (Some(same), Some(any)) = (same, any) {
            let saved_bits =
                i64::from(bit_length(value ^ any)) - i64::from(bit_length(value ^ same));
            sum += saved_bits;
            squares += saved_bits * saved_bits;
        }
    }
    // The difference is significant if it exceeds three standard deviations.
    sum > 0 && sum * sum > 9 * squares
}
