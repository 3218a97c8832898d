//! [`KeySampler`]: collects the keys of a window, at a cost that grows only with the logarithm of a
//! table's requests.
//!
//! Adding a key to a sketch takes longer than receiving and serving its request, and much longer
//! with a large weight. So the requests of a table are divided into stages, each as long as all
//! before it. The first stage is exact. A later one counts weights in a larger unit, rounded
//! randomly, so that they become small, or 0. Its sketch is scaled back when it ends.

use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::ids::ObjectId;
use leasehold_format::model::random::SplitMix64;

use crate::statistics::{KeyStatistics, StatisticsMode};

/// The memory limit in bytes for each of the two [`KeyStatistics`] in a [`KeySampler`].
const MAX_KEY_BYTES: usize = 16 * 1024 * 1024;

/// The number of requests of each table that are added with their exact weights, before sampling
/// begins. It must be a power of two.
const EXACT_REQUESTS: u64 = 128;

/// Once a table has many requests, each stage (a doubling of their number) samples between this
/// many keys and twice as many. The standard error of a rank is then at most 0.65 %.
const MIN_STAGE_SAMPLES: u64 = 2000;

/// Collects the key statistics of one time window on a node. It samples the requests of each table
/// in *stages*: each stage is as long as all before it, and counts weights in a larger unit, so
/// that most requests of a busy table round to 0 and cost nothing.
#[derive(Debug)]
pub struct KeySampler {
    /// The totals of each table, stored under the group id of its partition 0.
    tables: GroupMap<TableTotals>,
    /// The statistics in real weights: of the stages that have ended, and of requests that were
    /// added without sampling.
    keys: KeyStatistics,
    /// The statistics of each sampled table's current stage. Their weights are divided by that
    /// stage's unit, and are scaled back into `keys` when the stage ends.
    stages: KeyStatistics,
}

#[derive(Debug, Default)]
struct TableTotals {
    requests: u64,
    weight: u64,
    /// In the table's current sampling stage, weights are divided by 2 to this power. With 0 they
    /// are exact.
    exponent: u32,
}

impl Default for KeySampler {
    fn default() -> Self {
        let keys = KeyStatistics::new(StatisticsMode::Weight, MAX_KEY_BYTES);
        Self {
            tables: GroupMap::new(),
            stages: keys.clone(),
            keys,
        }
    }
}

impl KeySampler {
    /// Adds a request.
    #[inline]
    pub fn add(&mut self, table: ObjectId, key: &[u8], weight: u64, random: &mut SplitMix64) {
        let totals = self.tables.get_or_default(table.first_group());
        match totals.exponent {
            0 => self.keys.add(table, key, weight),
            exponent => self
                .stages
                .add(table, key, divide_randomly(weight, 1 << exponent, random)),
        }
        totals.requests += 1;
        totals.weight = totals.weight.saturating_add(weight);
        if totals.requests >= EXACT_REQUESTS && totals.requests.is_power_of_two() {
            self.keys
                .take_scaled(&mut self.stages, table, totals.exponent);
            let unit = totals.weight / (2 * totals.requests).min(MIN_STAGE_SAMPLES);
            totals.exponent = unit.max(1).ilog2();
        }
    }

    /// The statistics of all requests.
    pub fn finish(mut self) -> KeyStatistics {
        for (group, totals) in self.tables.iter() {
            self.keys
                .take_scaled(&mut self.stages, (*group).into(), totals.exponent);
        }
        self.keys
    }
}

/// Divides, and rounds up or down at random, so that the expected result is the exact quotient.
#[inline]
pub fn divide_randomly(number: u64, divisor: u64, random: &mut SplitMix64) -> u64 {
    match divisor {
        0 | 1 => number,
        _ => number.saturating_add(random.below(divisor)) / divisor,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::RequestKey;
    use crate::split::{WeightDistribution, hot_keys};
    use crate::statistics::TableStatistics;

    const TABLE: ObjectId = ObjectId::table(1);

    /// The keys ascend, so a stage with a wrong scale moves all ranks. Each 20th request has the
    /// largest key.
    fn sample(requests: u64, weight: impl Fn(u64) -> u64) -> TableStatistics {
        let mut sampler = KeySampler::default();
        let random = &mut SplitMix64::new(1);
        for request in 0..requests {
            let key = if request % 20 == 0 { u64::MAX } else { request };
            sampler.add(TABLE, &key.to_be_bytes(), weight(request), random);
        }
        sampler.finish().tables()[&TABLE].clone()
    }

    #[test]
    fn weight_ranks_and_hot_key_are_right_in_any_unit_of_cost() {
        for (requests, unit) in [(3_000, 1), (300, 777), (200_000, 1), (200_000, 1 << 40)] {
            let statistics = sample(requests, |request| unit * (1 + request % 3));
            let weight = statistics.weight() as f64 / (2 * unit * requests) as f64;
            assert!((weight - 1.0).abs() < 0.03, "{weight}");
            let hot = hot_keys(&WeightDistribution::of([&statistics], 1));
            assert!(
                hot.len() == 1 && (hot[0].share - 0.05).abs() < 0.015,
                "{hot:?}"
            );
            let TableStatistics::Quantiles(quantiles) = statistics else {
                panic!("{statistics:?}")
            };
            for tenth in 1..10 {
                let rank =
                    quantiles.position(&RequestKey::new(&(requests * tenth / 10).to_be_bytes()));
                assert!(
                    (rank - 0.095 * tenth as f64).abs() < 0.025,
                    "{tenth}: {rank}"
                );
            }
        }
    }

    #[test]
    fn first_stage_is_exact_and_large_weights_saturate() {
        assert_eq!(
            sample(EXACT_REQUESTS, |_| 777).weight(),
            777 * EXACT_REQUESTS
        );
        assert_eq!(sample(5_000, |_| u64::MAX).weight(), u64::MAX);
    }
}
