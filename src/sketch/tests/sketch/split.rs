//! Proposed splits and hot keys, compared with exact counts.

use std::collections::BTreeMap;

use leasehold_format::model::random::SplitMix64;
use leasehold_sketch::split::{SplitProposal, WeightDistribution, hot_keys, split};
use leasehold_sketch::statistics::{StatisticsMode, TableStatistics};
use proptest::prelude::*;
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use rand_distr::{Distribution, Zipf};

const KEYS: u64 = 1_000_000;
const PARTS: usize = 16;

/// Maximum error of a boundary's position, as a share of the total weight.
const TOLERANCE: f64 = 0.01;

fn key(number: u64) -> String {
    format!("user{number:07}")
}

/// Requests for the keys of one table, with exact counts.
struct Requests {
    /// The requested keys, in order of time.
    keys: Vec<u64>,
    /// For each key the number of requests for smaller keys.
    before: Vec<u64>,
}

impl Requests {
    fn new(keys: Vec<u64>) -> Self {
        let mut before = vec![0; KEYS as usize + 1];
        for key in &keys {
            before[*key as usize + 1] += 1;
        }
        for key in 1..before.len() {
            before[key] += before[key - 1];
        }
        Self { keys, before }
    }

    /// Each key once, in random order.
    fn uniform() -> Self {
        let mut keys: Vec<u64> = (0..KEYS).collect();
        let mut random = SplitMix64::new(7);
        for last in (1..KEYS).rev() {
            keys.swap(last as usize, random.below(last + 1) as usize);
        }
        Self::new(keys)
    }

    fn ascending() -> Self {
        Self::new((0..KEYS).collect())
    }

    /// Requests with a Zipf distribution, whose hot keys are at random places in the order of keys.
    fn skewed() -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(7);
        let zipf = Zipf::new(KEYS as f64, 1.1).unwrap();
        let ranks = zipf.sample_iter(&mut random).take(KEYS as usize);
        Self::new(
            ranks
                .map(|rank| SplitMix64::new(rank as u64).below(KEYS))
                .collect(),
        )
    }

    fn weight(&self, key: u64) -> u64 {
        self.before[key as usize + 1] - self.before[key as usize]
    }

    fn share(&self, weight: u64) -> f64 {
        weight as f64 / self.keys.len() as f64
    }

    /// The exact fraction of the requests that are for keys smaller than `key`.
    fn position(&self, key: &[u8]) -> f64 {
        let text = std::str::from_utf8(key).unwrap();
        let number: usize = text.trim_end_matches('\0')[4..].parse().unwrap();
        let number = number + usize::from(text.ends_with('\0'));
        self.share(self.before[number])
    }

    /// The share of the key at a position.
    fn share_at(&self, position: f64) -> f64 {
        let weight = (position * self.keys.len() as f64) as u64;
        let next = self.before.partition_point(|before| *before <= weight);
        self.share(self.weight(next as u64 - 1))
    }

    /// The merged statistics of several nodes that count one of `sampling_interval` requests.
    fn distribution(&self, nodes: usize, sampling_interval: u64) -> WeightDistribution {
        let mut statistics = vec![TableStatistics::new(StatisticsMode::Weight); nodes];
        let mut random = SplitMix64::new(sampling_interval);
        for (index, number) in self.keys.iter().enumerate() {
            if random.below(sampling_interval) == 0 {
                statistics[index % nodes].add(key(*number).as_bytes(), sampling_interval);
            }
        }
        WeightDistribution::of(&statistics, sampling_interval)
    }

    /// Compares positions, shares and imbalance with the exact counts.
    fn check_split(&self, split: &SplitProposal) {
        assert_eq!(split.boundaries.len(), PARTS - 1);
        let mut positions = vec![0.0];
        for boundary in &split.boundaries {
            let exact = self.position(boundary.key.as_bytes());
            assert!(
                (exact - boundary.position).abs() < TOLERANCE,
                "{exact} {boundary:?}"
            );
            positions.push(exact);
        }
        positions.push(1.0);
        let parts = positions.windows(2).map(|part| part[1] - part[0]);
        let imbalance = parts.fold(0.0, f64::max) * PARTS as f64;
        assert!(
            (imbalance - split.imbalance).abs() < 2.0 * TOLERANCE * PARTS as f64,
            "{imbalance}"
        );

        // An unsplittable key has a part of its own. The parts between two such keys are equally
        // heavy.
        let mut fixed = vec![0, PARTS];
        for heavy in &split.unsplittable {
            let begin = self.position(heavy.key.as_bytes());
            let part = positions.iter().position(|position| *position == begin);
            let part = part.unwrap();
            fixed.extend([part, part + 1]);
            let share = self.share_at(begin);
            assert!((share - heavy.share).abs() < TOLERANCE);
            assert_eq!(positions[part + 1], begin + share, "not a part of its own");
        }
        fixed.sort_unstable();
        for range in fixed.windows(2) {
            let (from, to) = (positions[range[0]], positions[range[1]]);
            let parts = (range[1] - range[0]) as f64;
            for (index, position) in positions[range[0]..range[1]].iter().enumerate() {
                let expected = from + (to - from) * index as f64 / parts;
                let error = (position - expected).abs();
                assert!(
                    error < TOLERANCE + self.share_at(expected),
                    "{index}: {position}, not {expected}"
                );
            }
        }
    }

    /// Checks splits for one node, several nodes, and several nodes that sample.
    fn check_splits(&self) {
        for (nodes, sampling_interval) in [(1, 1), (5, 1), (5, 10)] {
            let distribution = self.distribution(nodes, sampling_interval);
            self.check_split(&split(&distribution, PARTS));
        }
    }
}

#[test]
fn uniform_load_is_split_evenly() {
    let requests = Requests::uniform();
    requests.check_splits();
    let distribution = requests.distribution(1, 1);
    assert_eq!(hot_keys(&distribution), []);
    let split = split(&distribution, PARTS);
    assert_eq!(split.unsplittable, []);
    assert!(split.imbalance < 1.1, "{}", split.imbalance);
}

#[test]
fn ascending_requests_are_split_evenly() {
    Requests::ascending().check_splits();
}

#[test]
fn hot_keys_get_parts_of_their_own() {
    let requests = Requests::skewed();
    requests.check_splits();
    let distribution = requests.distribution(5, 10);
    let (split, hot) = (split(&distribution, PARTS), hot_keys(&distribution));
    assert!(!split.unsplittable.is_empty());
    assert!(hot.starts_with(&split.unsplittable));
    // Keys with less than 2% of the weight may or may not be reported.
    let surely_hot = (0..KEYS).filter(|number| requests.weight(*number) > KEYS / 50);
    for number in surely_hot {
        let name = key(number);
        let found = hot.iter().find(|hot| hot.key.as_bytes() == name.as_bytes());
        let error = found.unwrap().share - requests.share(requests.weight(number));
        assert!(error.abs() < TOLERANCE / 2.0, "{found:?}");
    }
    assert!(hot.len() < 12, "{hot:?}");
}

fn distribution(keys: &[(&str, u64)]) -> WeightDistribution {
    let mut statistics = TableStatistics::new(StatisticsMode::Weight);
    for (key, weight) in keys {
        statistics.add(key.as_bytes(), *weight);
    }
    WeightDistribution::of([&statistics], 1)
}

fn boundary_keys(split: &SplitProposal) -> Vec<String> {
    let keys = split
        .boundaries
        .iter()
        .map(|boundary| boundary.key.as_bytes());
    keys.map(|key| key.escape_ascii().to_string()).collect()
}

#[test]
fn table_with_few_keys_is_split_between_keys() {
    let equal = [("a", 5), ("b", 5), ("c", 5), ("d", 5)];
    for (parts, expected, imbalance) in [
        (1, &[][..], 1.0),
        (2, &["c"], 1.0),
        (4, &["b", "c", "d"], 1.0),
        // A key cannot be split, so there are only four parts.
        (8, &["b", "c", "d"], 2.0),
    ] {
        let split = split(&distribution(&equal), parts);
        assert_eq!(boundary_keys(&split), expected);
        assert!((split.imbalance - imbalance).abs() < 1e-9, "{split:?}");
        assert_eq!(split.unsplittable.len(), if parts == 8 { 4 } else { 0 });
    }

    let heavy = [("a", 10), ("b", 10), ("k", 60), ("x", 10), ("y", 10)];
    let split_in = |parts| split(&distribution(&heavy), parts);
    assert_eq!(boundary_keys(&split_in(5)), ["b", "k", "k\\x00", "y"]);
    assert_eq!(boundary_keys(&split_in(3)), ["k", "k\\x00"]);
    // With two parts the heavy key cannot have one of its own.
    let two = split_in(2);
    assert_eq!(boundary_keys(&two).len(), 1);
    assert!((two.imbalance - 1.6).abs() < 1e-9, "{two:?}");
    assert_eq!(two.unsplittable[0].key.as_bytes(), b"k");
}

#[test]
fn statistics_without_quantiles_are_ignored() {
    let mut statistics = [(); 2].map(|()| TableStatistics::new(StatisticsMode::Weight));
    for key in 0..1_000 {
        statistics[0].add(format!("{key:04}").as_bytes(), 3);
        statistics[1].add(format!("{key:04}").as_bytes(), 1);
    }
    while statistics[1].downsample() {}
    assert!(matches!(statistics[1], TableStatistics::MinKey(_)));
    let distribution = WeightDistribution::of(&statistics, 1);
    assert_eq!(distribution.known_share(), 0.75);
    assert_eq!(split(&distribution, 4).boundaries.len(), 3);
    let unknown = WeightDistribution::of(&statistics[1..], 1);
    assert_eq!((unknown.known_share(), unknown.points()), (0.0, &[][..]));
    assert_eq!(split(&unknown, 4).boundaries, []);
}

#[test]
fn too_few_samples_give_neither_hot_keys_nor_splits() {
    let mut statistics = TableStatistics::new(StatisticsMode::Weight);
    (0..8).for_each(|key| statistics.add(&[key], 10));
    let few = WeightDistribution::of([&statistics], 10);
    assert_eq!(hot_keys(&few), []);
    assert_eq!(split(&few, 4).boundaries, []);
    assert_eq!(split(&few, 4).unsplittable, []);
    // With 40 more sampled requests, the key's share can't be chance, and it is reported as hot.
    (0..40).for_each(|_| statistics.add(&[3], 10));
    let hot = hot_keys(&WeightDistribution::of([&statistics], 10));
    assert_eq!(hot.len(), 1);
    assert_eq!(hot[0].key.as_bytes(), [3]);
}

/// Statistics of up to three nodes.
fn any_statistics() -> impl Strategy<Value = Vec<TableStatistics>> {
    let letters = prop::collection::vec(prop::sample::select(vec![0, b'a', b'b', 255]), 0..4);
    // Some keys are longer than `MAX_KEY_LEN`.
    let key = (letters, prop::sample::select(vec![0, 0, 0, 1_022, 1_030]));
    let key = key.prop_map(|(suffix, prefix_len)| [vec![255; prefix_len], suffix].concat());
    let weight = prop_oneof![1..10_u64, Just(1_000), Just(u64::MAX / 3)];
    let keys = prop::collection::vec((key, weight), 0..60);
    let mode = prop::sample::select(vec![StatisticsMode::Weight, StatisticsMode::Distinct]);
    let statistics = (keys, mode, 0..10_usize).prop_map(|(keys, mode, downsampled)| {
        let mut statistics = TableStatistics::new(mode);
        for (key, weight) in keys {
            statistics.add(&key, weight);
        }
        for _ in 0..downsampled {
            statistics.downsample();
        }
        statistics
    });
    prop::collection::vec(statistics, 0..4)
}

/// Asserts what holds for the split and the hot keys of any distribution.
fn assert_consistent(distribution: &WeightDistribution, parts: usize) {
    let split = split(distribution, parts);
    let (boundaries, parts) = (&split.boundaries, parts.max(1));
    let ascend = boundaries.is_sorted_by(|a, b| a.key < b.key && a.position < b.position);
    let are_inside = boundaries
        .iter()
        .all(|boundary| boundary.position > 0.0 && boundary.position < 1.0);
    assert!(
        boundaries.len() < parts && ascend && are_inside,
        "{split:?}"
    );
    assert!(
        (0.999..parts as f64 + 1e-6).contains(&split.imbalance),
        "{split:?}"
    );
    let hot = hot_keys(distribution)
        .into_iter()
        .map(|hot_key| (hot_key.key, hot_key.share));
    let shares: BTreeMap<_, _> = hot.collect();
    assert!(shares.values().sum::<f64>() < 1.0 + 1e-6, "{shares:?}");
}

/// Random keys rarely include a hot key together with its successor, so this test tries all
/// combinations.
#[test]
fn all_samples_of_adjacent_keys_are_split_consistently() {
    let keys: [&[u8]; 7] = [b"", b"\0", b"a", b"b", b"b\0", b"b\0\0", b"ba"];
    for combination in 0..4_usize.pow(keys.len() as u32) {
        let mut statistics = TableStatistics::new(StatisticsMode::Distinct);
        for (index, key) in keys.into_iter().enumerate() {
            match [0, 1, 1_000, u64::MAX / 3][(combination >> (2 * index)) & 3] {
                0 => {}
                weight => statistics.add(key, weight),
            }
        }
        for _level in 0..3 {
            let distribution = WeightDistribution::of([&statistics], 1);
            (2..7).for_each(|parts| assert_consistent(&distribution, parts));
            statistics.downsample();
        }
    }
}

proptest! {
    #[test]
    fn boundaries_ascend_and_number_less_than_the_parts(
        statistics in any_statistics(),
        sampling_interval in prop::sample::select(vec![1, 10]),
        parts in 0..40_usize,
    ) {
        assert_consistent(&WeightDistribution::of(&statistics, sampling_interval), parts);
    }
}
