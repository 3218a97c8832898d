//! Key statistics stay within their memory limit, and keep the exact weight and the least key.

use leasehold_format::model::ids::ObjectId;
use leasehold_sketch::encoding::Encoding;
use leasehold_sketch::key::{MAX_KEY_LEN, RequestKey};
use leasehold_sketch::statistics::{
    KeyStatistics, MAX_TABLE_BYTES, StatisticsMode, TableStatistics,
};
use proptest::prelude::*;

use crate::samples::{encode, snapshot};

/// A series of keys: table, seed of the keys, key length, weight of each key, number of keys.
type KeySeries = (i32, u64, usize, u64, u64);

fn key_series() -> impl Strategy<Value = KeySeries> {
    let length = prop_oneof![0..40_usize, 0..5000_usize];
    let weight = prop_oneof![
        1..50_u64,
        1..=1_u64 << 60,
        (0..=60_u32).prop_map(|bit| 1 << bit)
    ];
    let table = prop_oneof![0..3_i32, 0..2000_i32];
    (table, any::<u64>(), length, weight, 1..400_u64)
}

fn keys(
    &(table, seed, length, weight, count): &KeySeries,
) -> impl Iterator<Item = (ObjectId, Vec<u8>, u64)> {
    (0..count).map(move |number| {
        let prefix = seed.wrapping_add(number.wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let mut key = prefix.to_be_bytes().to_vec();
        key.resize(length, b'*');
        (ObjectId::table(table), key, weight)
    })
}

fn limit() -> impl Strategy<Value = usize> {
    prop_oneof![0..5000_usize, 0..3_000_000_usize]
}

fn any_mode() -> impl Strategy<Value = StatisticsMode> {
    prop_oneof![Just(StatisticsMode::Weight), Just(StatisticsMode::Distinct)]
}

/// Size of the binary encoding without the parts that do not depend on keys.
fn encoded_size(statistics: &KeyStatistics) -> usize {
    let empty = snapshot(KeyStatistics::new(statistics.mode(), 0));
    let bytes = encode(&snapshot(statistics.clone()), Encoding::Binary);
    bytes.len() - encode(&empty, Encoding::Binary).len()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn memory_limit_holds_and_weight_is_exact(
        mode in any_mode(),
        limit in limit(),
        series in proptest::collection::vec(key_series(), 1..12),
    ) {
        let mut statistics = KeyStatistics::new(mode, limit);
        let mut weight = 0_u64;
        for (table, key, more) in series.iter().flat_map(keys) {
            statistics.add(table, &key, more);
            weight = weight.saturating_add(more);
            prop_assert!(statistics.memory_size() <= limit);
        }
        prop_assert!(encoded_size(&statistics) <= statistics.memory_size());
        for table in statistics.tables().values() {
            prop_assert!(table.memory_size() <= MAX_TABLE_BYTES);
        }
        if mode == StatisticsMode::Weight {
            prop_assert_eq!(statistics.weight(), weight);
        }
    }

    #[test]
    fn least_key_is_exact(series in proptest::collection::vec(key_series(), 1..6)) {
        let mut table = TableStatistics::new(StatisticsMode::Weight);
        let mut least: Option<Vec<u8>> = None;
        for (_, mut key, weight) in series.iter().flat_map(keys) {
            table.add(&key, weight);
            key.truncate(MAX_KEY_LEN);
            if least.as_ref().is_none_or(|least| key < *least) {
                least = Some(key);
            }
            if table.weight().is_multiple_of(7) {
                table.downsample();
            }
        }
        prop_assert_eq!(table.min_key().map(|key| key.as_bytes().to_vec()), least);
    }

    #[test]
    fn merged_weight_is_exact_in_any_order(
        limit in limit(),
        parts in proptest::collection::vec(proptest::collection::vec(key_series(), 1..5), 2..5),
    ) {
        let mut sum = 0_u64;
        let limits = [3_000_000, 200_000, 20_000].into_iter().cycle();
        let parts: Vec<_> = parts.iter().zip(limits).map(|(part, limit)| {
            let mut statistics = KeyStatistics::new(StatisticsMode::Weight, limit);
            for (table, key, weight) in part.iter().flat_map(keys) {
                statistics.add(table, &key, weight);
                sum = sum.saturating_add(weight);
            }
            statistics
        }).collect();
        let merge = |parts: &mut dyn Iterator<Item = &KeyStatistics>| {
            let mut all = KeyStatistics::new(StatisticsMode::Weight, limit);
            parts.for_each(|part| all.merge(part));
            all
        };
        for merged in [merge(&mut parts.iter()), merge(&mut parts.iter().rev())] {
            prop_assert_eq!(merged.weight(), sum);
            prop_assert!(merged.memory_size() <= limit);
            prop_assert!(encoded_size(&merged) <= merged.memory_size());
        }
    }

    #[test]
    fn distinct_keys_merge_in_any_order(
        parts in proptest::collection::vec(key_series(), 2..5),
        downsampled in 0..6_u32,
    ) {
        let mut parts: Vec<_> = parts.iter().map(|part| {
            let mut table = TableStatistics::new(StatisticsMode::Distinct);
            keys(part).for_each(|(_, key, weight)| table.add(&key, weight));
            table
        }).collect();
        for _ in 0..downsampled {
            parts[0].downsample();
        }
        let merge = |parts: &mut dyn Iterator<Item = &TableStatistics>| {
            let mut all = TableStatistics::new(StatisticsMode::Distinct);
            parts.for_each(|part| all.merge(part));
            all
        };
        let (one, other) = (merge(&mut parts.iter()), merge(&mut parts.iter().rev()));
        prop_assert_eq!(one.weight(), other.weight());
        prop_assert_eq!(one.min_key(), other.min_key());
    }
}

#[test]
fn truncated_keys_keep_their_order() {
    let mut table = TableStatistics::new(StatisticsMode::Weight);
    let long = [b"b".repeat(MAX_KEY_LEN), vec![b'c'; 10]].concat();
    table.add(&long, 1);
    table.add(b"c", 1);
    let TableStatistics::Quantiles(quantiles) = &table else {
        panic!("{table:?}");
    };
    let position = |key: &[u8]| quantiles.position(&RequestKey::new(key));
    assert_eq!(
        [position(b"b"), position(b"c"), position(b"d")],
        [0.0, 0.5, 1.0]
    );
}
