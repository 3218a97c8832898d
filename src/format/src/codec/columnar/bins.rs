//! Bins: how a column maps its keys to the symbols of the entropy coder.
//!
//! A *key* is one 64-bit value of a column. Its high 16 bits are its *class*, such as the index of
//! a lease's assignment, and the others are its *number*, such as the lease's start.
//!
//! A *bin* is a range of keys with one symbol. A key is stored as the symbol of its bin, plus its
//! offset in the bin as uncompressed *raw bits*. Costs are estimated in units of 1/256 bit, in
//! integer arithmetic, so that the encoded bytes are the same on every machine.

use crate::codec::bits::{BitReader, BitWriter, bit_length, check_max, index_width};
use crate::codec::format::DecodeError;
use crate::codec::reader::invalid;

/// The largest `scale` of a column. The frequencies of a column's bins add up to 2^scale.
pub(crate) const MAX_SCALE: u32 = 13;

/// Number of low bits of a key that contain its number. The bits above are its class.
pub(crate) const NUMBER_BITS: u32 = 48;

/// Maximum number of bins of a column, and of assignments of a batch.
pub(crate) const MAX_BINS: usize = 4095;

/// The estimated size of one entry in a column's table of bins, in units of 1/256 bit.
pub(crate) const BIN_COST: u64 = 23 << 8;

/// For a column with at most this many distinct keys, the fixed [`BIN_COST`] is precise enough.
/// With more keys, [`exact_bin_cost`] looks at their distances.
const MAX_FEW_KEYS: usize = 512;

/// The cost of one uncompressed (raw) bit in units of 1/256 bit: its size, plus a penalty of 10 %
/// for the time to read it.
const RAW_BIT_COST: u64 = 256 + 26;

/// Size of the coder states of a block. They are stored only if there is more than one bin.
const CODER_STATE_COST: u64 = 72 << 8;

/// Penalty per key if some bins have raw bits, for the time to read them.
const RAW_BITS_KEY_PENALTY: u64 = 12;

/// Penalty per entry of the decoder's table, for the time to build it.
const TABLE_ENTRY_PENALTY: u64 = 64;

/// Combines a class and a number to a key.
#[inline]
pub(crate) const fn key(class: usize, number: u64) -> u64 {
    (class as u64) << NUMBER_BITS | number
}

/// The high 16 bits of a key. Keys of different classes never share a bin.
#[inline]
pub(crate) const fn class(key: u64) -> usize {
    (key >> NUMBER_BITS) as usize
}

/// The low [`NUMBER_BITS`] bits of a key, which is the key without its class.
#[inline]
pub(crate) const fn number(key: u64) -> u64 {
    key & ((1 << NUMBER_BITS) - 1)
}

/// Which low bits of numbers are dropped, so that fewer of them are distinct.
#[derive(Clone, Copy)]
pub(crate) struct Rounding {
    /// Number of dropped bits.
    pub(crate) bits: u32,
    /// Numbers below this one keep all their bits. It is 0 or a multiple of 2^`bits`.
    pub(crate) exact_below: u64,
}

impl Rounding {
    /// Drops no bits.
    pub(crate) const EXACT: Self = Self {
        bits: 0,
        exact_below: 0,
    };

    pub(crate) fn is_exact(self) -> bool {
        self.bits == 0
    }

    /// Number of bits that are dropped from a key.
    pub(crate) fn dropped_bits(self, key: u64) -> u32 {
        if number(key) < self.exact_below {
            0
        } else {
            self.bits
        }
    }
}

/// A distinct key of a column.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct DistinctKey {
    pub(crate) key: u64,
    /// Number of occurrences.
    pub(crate) count: u32,
    /// Where the caller has counted this key, so that it can map the key to its bin afterwards.
    /// The choice of bins ignores it.
    pub(crate) index: u32,
}

/// The keys of one class whose numbers differ only in the lowest `width` bits.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Bin {
    /// The smallest key.
    pub(crate) first: u64,
    /// Number of raw bits.
    pub(crate) width: u32,
    /// The bin's share of all keys, multiplied by 2^scale. At least 1.
    pub(crate) frequency: u16,
}

impl Bin {
    /// The largest key.
    pub(crate) const fn last(&self) -> u64 {
        self.first + ((1 << self.width) - 1)
    }

    const fn class(&self) -> u64 {
        self.first >> NUMBER_BITS
    }

    const fn number(&self) -> u64 {
        self.first & ((1 << NUMBER_BITS) - 1)
    }

    /// The exclusive end of the bin's range, without the class bits.
    const fn end(&self) -> u64 {
        self.number() + (1 << self.width)
    }
}

/// The bins of a column, ascending by number, width and class. The sum of their frequencies is
/// 2^`scale`.
#[derive(Clone, Default, Debug)]
pub(crate) struct Bins {
    pub(crate) scale: u32,
    pub(crate) all: Vec<Bin>,
}

impl Bins {
    /// Chooses the bins with the lowest cost for some keys, which must ascend. No bin has fewer raw
    /// bits than `rounding` has dropped from its keys. The keys have at most [`MAX_BINS`] classes.
    ///
    /// Also returns the symbols of the bins, in the order of their keys.
    pub(crate) fn of(keys: &[DistinctKey], rounding: Rounding) -> (Self, Vec<u16>) {
        let total = count_all(keys);
        let mut costs = CostModel {
            bin_cost: if rounding.is_exact() {
                exact_bin_cost(keys)
            } else {
                BIN_COST
            },
            rounding,
            log2_total: log2(total),
        };
        let mut bins = costs.choose(keys, total);
        while bins.len() > MAX_BINS {
            costs.bin_cost += costs.bin_cost / 2;
            bins = costs.choose(keys, total);
        }
        // The bins ascend by key, so a stable sort only has to merge the classes.
        let ranges = bins
            .iter()
            .map(|(bin, ..)| bin.number() << 8 | u64::from(bin.width));
        let mut order: Vec<(u64, usize)> = ranges.zip(0..).collect();
        order.sort_by_key(|(range, _)| *range);
        let mut symbols = vec![0; bins.len()];
        for (symbol, (_, rank)) in (0..).zip(&order) {
            symbols[*rank] = symbol;
        }
        let bins = order.iter().map(|(_, rank)| bins[*rank]);
        let counts: Vec<u32> = bins.clone().map(|(_, count, _)| count).collect();
        let min_scale = index_width(bins.len() as u64);
        let scales = (min_scale..=MAX_SCALE.min(min_scale + 4))
            .map(|scale| (scale, scale_frequencies(&counts, scale)));
        let best =
            scales.min_by_key(|(scale, frequencies)| coding_cost(&counts, frequencies, *scale));
        let (scale, frequencies) = best.unwrap_or_default();
        let bins = bins.zip(frequencies);
        let all = bins.map(|((bin, ..), frequency)| Bin { frequency, ..bin });
        let all = all.collect();
        (Self { scale, all }, symbols)
    }

    /// The largest number of raw bits of a key.
    pub(crate) fn max_width(&self) -> u32 {
        self.all.iter().map(|bin| bin.width).max().unwrap_or(0)
    }

    /// Appends the table of bins.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let mut bits = BitWriter::append_to(std::mem::take(out));
        bits.write_number(self.all.len() as u64 - 1);
        if self.all.len() > 1 {
            bits.write_bits(self.scale.into(), 4);
        }
        let mut previous = Bin::default();
        for (index, bin) in self.all.iter().enumerate() {
            let same_range = (previous.number(), previous.width) == (bin.number(), bin.width);
            if index > 0 {
                bits.write_bit(same_range);
            }
            if index > 0 && same_range {
                bits.write_number(bin.class() - previous.class() - 1);
            } else {
                bits.write_number(bin.class());
                bits.write_bit(bin.number() == previous.end());
                if bin.number() != previous.end() {
                    bits.write_number(bin.number() - previous.number());
                }
                bits.write_bit(bin.width == previous.width);
                if bin.width != previous.width {
                    bits.write_bits(bin.width.into(), 6);
                }
            }
            if self.all.len() > 1 {
                bits.write_number(u64::from(bin.frequency) - 1);
            }
            previous = *bin;
        }
        *out = bits.finish();
    }

    /// Reads a table of bins.
    pub(crate) fn read(bits: &mut BitReader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let offset = bits.offset();
        let len = bits.ranged(MAX_BINS as u64 - 1, field)? as usize + 1;
        let mut scale = 0;
        if len > 1 {
            scale = check_max(offset, field, bits.bits(4, field)?, MAX_SCALE.into())? as u32;
            // Each bin takes at least 3 bits.
            bits.check_count(offset, field, len as u64, 3)?;
        }
        let mut unassigned = 1 << scale;
        let mut all = Vec::with_capacity(len);
        let mut previous = Bin::default();
        for index in 0..len {
            let (class, number, width) = if index > 0 && bits.bit(field)? {
                let class = previous
                    .class()
                    .saturating_add(bits.number(field)?.saturating_add(1));
                (class, previous.number(), previous.width)
            } else {
                let class = bits.number(field)?;
                let number = if bits.bit(field)? {
                    previous.end()
                } else {
                    previous.number().saturating_add(bits.number(field)?)
                };
                let width = if bits.bit(field)? {
                    previous.width
                } else {
                    bits.bits(6, field)? as u32
                };
                (class, number, width)
            };
            let end = number.saturating_add(1 << width);
            if class > 0xFFFF || end > 1 << NUMBER_BITS || number & ((1 << width) - 1) != 0 {
                let what = format!("no valid range: class {class}, {width} raw bits from {number}");
                return Err(invalid(bits.offset(), field, what));
            }
            let frequency = match len {
                1 => 1,
                _ => bits.number(field)?.saturating_add(1),
            };
            if frequency > unassigned {
                break;
            }
            unassigned -= frequency;
            previous = Bin {
                first: class << NUMBER_BITS | number,
                width,
                frequency: frequency as u16,
            };
            all.push(previous);
        }
        if unassigned > 0 || all.len() < len {
            let what = format!("the frequencies of {len} bins do not add up to 2^{scale}");
            return Err(invalid(offset, field, what));
        }
        Ok(Self { scale, all })
    }
}

/// Estimates the size of one entry in the table of bins, if each key gets a bin of its own. An
/// entry stores the distance to the previous bin, so with hundreds of scattered keys it is larger
/// than [`BIN_COST`].
fn exact_bin_cost(keys: &[DistinctKey]) -> u64 {
    /// The size of an entry in bits, without its distance to the previous bin.
    const FIXED_BITS: u32 = 14;
    if keys.len() <= MAX_FEW_KEYS {
        return BIN_COST;
    }
    let neighbours = keys
        .windows(2)
        .filter(|pair| (pair[0].key ^ pair[1].key) >> NUMBER_BITS == 0);
    let distance_bits: u64 = neighbours
        .map(|pair| u64::from(bit_length(pair[1].key - pair[0].key)))
        .sum();
    let mean = (distance_bits << 8) / keys.len() as u64;
    BIN_COST.max(mean + u64::from(FIXED_BITS << 8))
}

/// A bin, the number of its keys, and their cost.
type CostedBin = (Bin, u32, u64);

/// Estimates the cost of bins in a column.
struct CostModel {
    /// The estimated size of a bin in the table, or more if that gives too many bins.
    bin_cost: u64,
    rounding: Rounding,
    /// [`log2`] of the number of keys.
    log2_total: u32,
}

impl CostModel {
    /// The bins with the lowest cost for a column of `total` keys.
    fn choose(&self, keys: &[DistinctKey], total: u32) -> Vec<CostedBin> {
        let class = |key: &DistinctKey| key.key >> NUMBER_BITS;
        // Candidates: ranges of keys, one bin per distinct key, and one bin for all keys.
        let mut ranges = Vec::with_capacity(keys.len());
        let classes = keys.chunk_by(|a, b| class(a) == class(b));
        let range_costs = classes.map(|class| self.merge_ranges(class, &mut ranges));
        let range_cost =
            range_costs.sum::<u64>() + u64::from(total) * RAW_BITS_KEY_PENALTY + CODER_STATE_COST;
        let single = |key: &DistinctKey| self.one_bin(key.key, key.key, key.count);
        let singles = keys.iter().map(single);
        let single_cost =
            || singles.clone().map(|(_, _, cost)| cost).sum::<u64>() + CODER_STATE_COST;
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else {
            return ranges;
        };
        let whole = self.one_bin(first.key, last.key, total);
        if whole.0.width <= NUMBER_BITS && whole.2 <= range_cost && whole.2 <= single_cost() {
            vec![whole]
        } else if self.rounding.is_exact() && single_cost() <= range_cost {
            singles.collect()
        } else {
            ranges
        }
    }

    /// Creates one bin for `count` keys, of which `first` is the smallest and `last` the largest.
    #[inline]
    fn one_bin(&self, first: u64, last: u64, count: u32) -> CostedBin {
        let width = bit_length(first ^ last).max(self.rounding.dropped_bits(last));
        let entropy = u64::from(self.log2_total - log2(count));
        let bin = Bin {
            first: first & u64::MAX.checked_shl(width).unwrap_or_default(),
            width,
            frequency: 0,
        };
        let cost = self.bin_cost + u64::from(count) * (RAW_BIT_COST * u64::from(width) + entropy);
        (bin, count, cost)
    }

    /// Appends the bins with the lowest cost for some keys of one class, which must ascend. Returns
    /// that cost.
    ///
    /// The possible bins form a binary tree over the bits of the keys. Starting from the leaves,
    /// the bins of two subtrees are replaced by one if that costs no more.
    fn merge_ranges(&self, keys: &[DistinctKey], bins: &mut Vec<CostedBin>) -> u64 {
        // The subtrees whose right sibling is not complete yet.
        let mut open: Vec<Subtree> = Vec::new();
        for (position, key) in keys.iter().enumerate() {
            let leaf = self.one_bin(key.key, key.key, key.count);
            let (_, count, cost) = leaf;
            let mut tree = Subtree {
                first_key: key.key,
                first_bin: bins.len(),
                count,
                cost,
            };
            bins.push(leaf);
            let to_next = keys
                .get(position + 1)
                .map_or(u64::MAX, |next| key.key ^ next.key);
            while let Some(left) = open.pop_if(|left| left.first_key ^ key.key < to_next) {
                let whole = self.one_bin(left.first_key, key.key, left.count + tree.count);
                let (_, count, whole_cost) = whole;
                let cost = whole_cost.min(left.cost + tree.cost);
                if cost == whole_cost {
                    bins.truncate(left.first_bin);
                    bins.push(whole);
                }
                tree = Subtree {
                    count,
                    cost,
                    ..left
                };
            }
            open.push(tree);
        }
        open.pop().map_or(0, |root| root.cost)
    }
}

/// The keys that have the same high bits, and the best bins for them.
struct Subtree {
    first_key: u64,
    /// The position of its first bin among all chosen bins.
    first_bin: usize,
    /// The sum of the counts of its keys.
    count: u32,
    cost: u64,
}

fn count_all(keys: &[DistinctKey]) -> u32 {
    keys.iter().map(|key| key.count).sum()
}

/// Scales counts to frequencies of at least 1 with the sum 2^`scale`.
fn scale_frequencies(counts: &[u32], scale: u32) -> Vec<u16> {
    let size = 1u64 << scale;
    let total: u64 = counts.iter().map(|count| u64::from(*count)).sum();
    let (mut counted, mut assigned) = (0, 0);
    let scaled = counts.iter().map(|count| {
        // Rounds the running sum, so that rounding errors do not add up.
        counted += u64::from(*count);
        let target = (counted * size + total / 2) / total;
        let frequency = target.saturating_sub(assigned).max(1);
        assigned += frequency;
        frequency as u16
    });
    let mut scaled: Vec<u16> = scaled.collect();
    // Raising frequencies to 1 can exceed the sum. Larger frequencies are reduced by the excess.
    let mut large: Vec<_> = scaled
        .iter_mut()
        .filter(|frequency| **frequency > 1)
        .collect();
    while assigned > size {
        for frequency in large.iter_mut().filter(|frequency| ***frequency > 1) {
            if assigned > size {
                **frequency -= 1;
                assigned -= 1;
            }
        }
    }
    scaled
}

/// Cost of all keys and of the table with the given frequencies.
fn coding_cost(counts: &[u32], frequencies: &[u16], scale: u32) -> u64 {
    let bins = counts.iter().zip(frequencies).map(|(count, frequency)| {
        let bits = log2((*frequency).into());
        u64::from(*count) * u64::from((scale << 8) - bits) + u64::from(bits)
    });
    bins.sum::<u64>() + (TABLE_ENTRY_PENALTY << scale)
}

/// Binary logarithm of a number above 0 in units of 1/256, rounded down.
#[inline]
pub(crate) fn log2(number: u32) -> u32 {
    /// Logarithms of small numbers, which are needed most often.
    static SMALL: [u16; 256] = {
        let mut table = [0; 256];
        let mut number = 1;
        while number < table.len() {
            table[number] = compute_log2(number as u32) as u16;
            number += 1;
        }
        table
    };
    match SMALL.get(number as usize) {
        Some(logarithm) => (*logarithm).into(),
        None => compute_log2(number),
    }
}

const fn compute_log2(number: u32) -> u32 {
    let whole = number.ilog2();
    // Squaring a number doubles its logarithm. The next bit is 1 if the square is at least 2.
    let mut fraction = (number as u64) << (31 - whole);
    let (mut bits, mut remaining) = (0, 8);
    while remaining > 0 {
        fraction = (fraction * fraction) >> 31;
        let bit = fraction >> 32;
        bits = bits << 1 | bit as u32;
        fraction >>= bit;
        remaining -= 1;
    }
    whole << 8 | bits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logarithms_are_rounded_down() {
        for number in (1..5000).chain([1 << 20, u32::MAX]) {
            let exact = f64::from(number).log2() * 256.0;
            let computed = f64::from(log2(number));
            assert!(
                (exact - 1.5..=exact + 0.01).contains(&computed),
                "{number}: {computed}"
            );
        }
    }

    #[test]
    fn bins_are_merged_to_their_limit() {
        let key = |index: u32| DistinctKey {
            key: u64::from(index) << 20,
            count: 100,
            index,
        };
        let keys: Vec<_> = (0..5000).map(key).collect();
        assert_eq!(
            Bins::of(&keys[..MAX_BINS], Rounding::EXACT).0.all.len(),
            MAX_BINS
        );
        assert!(Bins::of(&keys, Rounding::EXACT).0.all.len() <= MAX_BINS);
    }

    #[test]
    fn class_above_64_bits_is_refused() {
        let mut bits = BitWriter::default();
        // Two bins with the scale 1.
        bits.write_number(1);
        bits.write_bits(1, 4);
        // The first bin: class 0, directly after the default bin that the reader starts from, with
        // no raw bits and frequency 1.
        bits.write_number(0);
        bits.write_bits(0b11, 2);
        bits.write_number(0);
        // The same range with a class that overflows.
        bits.write_bit(true);
        bits.write_number(u64::MAX);
        bits.write_number(0);
        let bytes = bits.finish();
        assert!(Bins::read(&mut BitReader::at(&bytes, 0), "leases").is_err());
    }

    #[test]
    fn frequencies_are_positive_and_add_up() {
        for counts in [
            vec![1; 4095],
            vec![1, 1, 1, 1_000_000],
            vec![1_000_000, 1, 1, 1, 1, 1, 1, 1],
        ] {
            for scale in bit_length(counts.len() as u64 - 1)..=MAX_SCALE {
                let scaled = scale_frequencies(&counts, scale);
                assert!(scaled.iter().all(|frequency| *frequency > 0));
                assert_eq!(
                    scaled.iter().copied().map(u64::from).sum::<u64>(),
                    1 << scale
                );
            }
        }
    }
}
