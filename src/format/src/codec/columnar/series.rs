//! [`Series`] holds the decoded keys of a column, or their running sums. The reader uses it for
//! values such as the first group of each run. These are often evenly spaced, and then need no
//! memory.

use std::ops::Range;

use crate::codec::columnar::column::Column;
use crate::codec::format::DecodeError;

/// A list of numbers, without allocation if they are evenly spaced.
#[derive(Clone, Debug)]
pub(crate) enum Series {
    Arithmetic { first: u64, step: u64, len: usize },
    Explicit(Vec<u64>),
}

impl Series {
    /// The keys of a column in a range.
    pub(crate) fn of(column: &Column<'_>, range: Range<usize>) -> Result<Self, DecodeError> {
        let len = range.len();
        if let Some(first) = column.constant() {
            let step = 0;
            return Ok(Self::Arithmetic { first, step, len });
        }
        let mut entries = Vec::with_capacity(len);
        column
            .keys(range.start)?
            .for_each(len, |key| entries.push(key))?;
        Ok(Self::Explicit(entries))
    }

    /// The entries in `range` of this series: entry 0 is `first`, each later entry is the previous
    /// one plus `step` of the next key.
    pub(crate) fn prefix_sums(
        first: u64,
        column: &Column<'_>,
        range: Range<usize>,
        step: fn(u64) -> u64,
    ) -> Result<Self, DecodeError> {
        let len = range.len();
        if let Some(key) = column.constant() {
            let step = step(key);
            let first = first.wrapping_add(step.wrapping_mul(range.start as u64));
            return Ok(Self::Arithmetic { first, step, len });
        }
        let mut entries = Vec::with_capacity(len);
        let mut sum = first;
        let mut keys = column.keys(0)?;
        keys.for_each(range.start, |key| sum = sum.wrapping_add(step(key)))?;
        entries.push(sum);
        keys.for_each(len.saturating_sub(1), |key| {
            sum = sum.wrapping_add(step(key));
            entries.push(sum);
        })?;
        Ok(Self::Explicit(entries))
    }

    #[inline]
    pub(crate) fn get(&self, index: usize) -> u64 {
        match self {
            Self::Arithmetic { first, step, .. } => {
                first.wrapping_add(step.wrapping_mul(index as u64))
            }
            Self::Explicit(entries) => entries.get(index).copied().unwrap_or_default(),
        }
    }

    /// Whether each entry is larger than the previous one.
    pub(crate) fn is_ascending(&self) -> bool {
        match self {
            Self::Arithmetic { first, step, len } => {
                let distance = step.checked_mul(len.saturating_sub(1) as u64);
                let last = distance.and_then(|distance| first.checked_add(distance));
                *len < 2 || *step > 0 && last.is_some()
            }
            Self::Explicit(entries) => entries.is_sorted_by(|a, b| a < b),
        }
    }

    /// The number of entries below `limit`. The entries must ascend.
    pub(crate) fn count_below(&self, limit: u64) -> usize {
        match self {
            Self::Arithmetic { first, step, len } => {
                let below = limit.saturating_sub(*first).div_ceil((*step).max(1));
                below.min(*len as u64) as usize
            }
            Self::Explicit(entries) => entries.partition_point(|number| *number < limit),
        }
    }
}
