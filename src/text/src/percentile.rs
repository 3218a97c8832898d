//! The rule for all medians and percentiles in reports.
//!
//! A percentile is the smallest value that is not exceeded by that share of the values, which is
//! known as the *nearest rank*. So it is always a value that has occurred, and the median of an
//! even number of values is the lower of the two in the middle.

/// No report shows a 99th percentile of fewer values, because it would be their maximum.
pub const MIN_SAMPLES_FOR_P99: usize = 100;

/// The position of a percentile among `count` sorted values, counted from 1.
fn rank(count: u64, percent: u8) -> u64 {
    let rank = (u128::from(count) * u128::from(percent.min(100))).div_ceil(100);
    (rank as u64).max(1)
}

/// A percentile of values in ascending order. `None` if there are no values.
pub fn percentile<T: Copy>(sorted: &[T], percent: u8) -> Option<T> {
    let index = rank(sorted.len() as u64, percent) - 1;
    sorted.get(index as usize).copied()
}

/// A percentile of values in ascending order, each with the number of times that it has occurred.
/// `None` if there are no values.
pub fn percentile_of_counts<T>(
    mut sorted: impl Iterator<Item = (T, u64)> + Clone,
    percent: u8,
) -> Option<T> {
    let counts = sorted.clone().map(|(_, count)| count);
    let mut left = rank(counts.fold(0, u64::saturating_add), percent);
    sorted.find_map(|(value, count)| {
        left = left.saturating_sub(count);
        (left == 0).then_some(value)
    })
}

/// The median of numbers in any order. `None` if there are none.
pub fn median(numbers: impl IntoIterator<Item = f64>) -> Option<f64> {
    let mut numbers: Vec<_> = numbers.into_iter().collect();
    numbers.sort_by(f64::total_cmp);
    percentile(&numbers, 50)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentile_is_the_value_of_the_nearest_rank() {
        assert_eq!(median([]), None);
        assert_eq!(median([4.0, 1.0, 3.0, 2.0]), Some(2.0));
        assert_eq!(median([3.0, 1.0, 2.0]), Some(2.0));
        let values: Vec<_> = (1..=200).collect();
        let percentiles = [0, 50, 99, 100].map(|percent| percentile(&values, percent).unwrap());
        assert_eq!(percentiles, [1, 100, 198, 200]);
    }

    #[test]
    fn counts_give_the_same_percentiles_as_single_values() {
        let counts = [(1, 3), (2, 0), (5, 1), (7, 95), (9, 2)];
        let repeat = |(value, count)| std::iter::repeat_n(value, count as usize);
        let values: Vec<_> = counts.into_iter().flat_map(repeat).collect();
        for percent in 0..=100 {
            let found = percentile_of_counts(counts.into_iter(), percent);
            assert_eq!(found, percentile(&values, percent), "{percent}");
        }
        assert_eq!(percentile_of_counts([(1, 0)].into_iter(), 50), None);
    }
}
