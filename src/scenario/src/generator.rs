//! [`Generator`]: random values for the schedules of a swarm.

use std::ops::RangeInclusive;
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

pub(crate) struct Generator {
    pub rng: ChaCha8Rng,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        let rng = ChaCha8Rng::seed_from_u64(seed);
        Self { rng }
    }

    pub(crate) fn is_one_in(&mut self, count: u32) -> bool {
        self.rng.random_range(0..count) == 0
    }

    pub(crate) fn one_of<T: Copy>(&mut self, choices: &[T]) -> Option<T> {
        let index = self.rng.random_range(0..choices.len().max(1));
        choices.get(index).copied()
    }

    pub(crate) fn count(&mut self, range: RangeInclusive<usize>) -> usize {
        self.rng.random_range(range)
    }

    pub(crate) fn millis(&mut self, range: RangeInclusive<u64>) -> Duration {
        Duration::from_millis(self.log_uniform(range))
    }

    /// Draws about uniformly on a logarithmic scale, in integers because floating point may differ between
    /// machines. The result has three significant digits.
    pub(crate) fn log_uniform(&mut self, range: RangeInclusive<u64>) -> u64 {
        let low = (*range.start()).max(1);
        let high = (*range.end()).max(1);
        let power = self.rng.random_range(low.ilog2()..=high.ilog2());
        let min = low.max(1 << power);
        let max = high.min((2 << power) - 1);
        let value = self.rng.random_range(min..=max);
        let unit = 10_u64.pow(value.ilog10().saturating_sub(2));
        (value / unit * unit).max(low)
    }
}
