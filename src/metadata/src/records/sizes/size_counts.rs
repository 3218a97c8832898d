//! [`SizeCounts`]: how many batches had each size, for the median and the 99th percentile.

use std::collections::BTreeMap;

use leasehold_format::codec::DecodeError;
use leasehold_format::codec::reader::{self, Reader};
use leasehold_text::percentile::percentile_of_counts;

/// A stored bucket keeps up to this many different sizes exactly. Most have only a few, because
/// successive renewals have the same size.
const MAX_EXACT_SIZES: usize = 32;

/// A rounded size keeps this many of its highest bits, so it is off by less than 1 %.
const SIGNIFICANT_BITS: u32 = 7;

/// The number of batches for each size in bytes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct SizeCounts {
    counts: BTreeMap<u64, u64>,
    /// Whether some sizes are rounded or estimated.
    pub is_estimate: bool,
}

impl SizeCounts {
    pub(super) fn add(&mut self, bytes: u64, batches: u64) {
        if batches > 0 {
            let count = self.counts.entry(bytes).or_default();
            *count = count.saturating_add(batches);
        }
    }

    pub(super) fn append(&mut self, other: &Self) {
        self.is_estimate |= other.is_estimate;
        for (bytes, batches) in &other.counts {
            self.add(*bytes, *batches);
        }
    }

    pub(crate) fn percentile(&self, percent: u8) -> Option<u64> {
        let counts = self.counts.iter().map(|(bytes, count)| (*bytes, *count));
        percentile_of_counts(counts, percent)
    }

    /// Rounds the sizes if there are too many different ones to store.
    pub(super) fn round_if_many(&mut self) {
        if self.counts.len() <= MAX_EXACT_SIZES {
            return;
        }
        for (bytes, batches) in std::mem::take(&mut self.counts) {
            let rounded = round(bytes);
            self.is_estimate |= rounded != bytes;
            self.add(rounded, batches);
        }
    }

    /// Appends the number of sizes, and then the distance of each from the previous size, and its
    /// count. The caller stores `is_estimate`.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        reader::put(out, self.counts.len() as i64);
        let mut previous = 0;
        for (bytes, batches) in &self.counts {
            reader::put(out, (bytes - previous) as i64);
            reader::put(out, *batches as i64);
            previous = *bytes;
        }
    }

    /// The inverse of [`encode`](Self::encode).
    pub(super) fn decode(reader: &mut Reader<'_>, is_estimate: bool) -> Result<Self, DecodeError> {
        let mut sizes = Self {
            counts: BTreeMap::new(),
            is_estimate,
        };
        let mut bytes = 0_u64;
        for _ in 0..reader.count("sizes", 0..=i64::MAX, 2)? {
            bytes = bytes.saturating_add(reader.varint("size")? as u64);
            sizes.add(bytes, reader.varint("batches of a size")? as u64);
        }
        Ok(sizes)
    }
}

/// The middle of all numbers that share the [`SIGNIFICANT_BITS`] of `bytes`. Rounding that again
/// does not change it.
fn round(bytes: u64) -> u64 {
    let dropped = (u64::BITS - bytes.leading_zeros()).saturating_sub(SIGNIFICANT_BITS);
    (bytes >> dropped << dropped) | (1 << dropped >> 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounding_is_off_by_less_than_one_percent_and_only_once() {
        for bytes in (0..70_000).chain([u64::MAX / 3, u64::MAX]) {
            let rounded = round(bytes);
            assert!(rounded.abs_diff(bytes) <= bytes / 100, "{bytes}");
            assert_eq!(round(rounded), rounded);
        }
    }

    #[test]
    fn only_many_sizes_are_rounded() {
        let mut sizes = SizeCounts::default();
        for bytes in 100_001..=100_032 {
            sizes.add(bytes, 1);
        }
        sizes.round_if_many();
        assert_eq!(
            (sizes.percentile(50), sizes.is_estimate),
            (Some(100_016), false)
        );
        sizes.add(100_033, 1);
        sizes.round_if_many();
        assert_eq!(
            (sizes.percentile(50), sizes.is_estimate),
            (Some(99_840), true)
        );
    }
}
