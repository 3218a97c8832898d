//! The random numbers from which a swarm draws the settings and faults of a seed.
//!
//! A seed should keep its faults when the swarm learns to draw something new. So each topic has its
//! own [`Generator`], which is seeded from the seed and a [`Stream`].

use std::ops::RangeInclusive;
use std::time::Duration;

use leasehold_format::model::time::DurationExt;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

/// An independent sequence of random numbers. A new draw from one stream does not change the draws
/// from the others, so give a new kind of draw its own stream.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stream {
    Main,
    Timings,
    Exchange,
    Store,
    Balance,
    BalanceLatency,
    Replacement,
    Limits,
    CompactVariant,
    Join,
    AvailabilityZones,
    LoneIncident,
    RacingCommands,
    OperatorWork,
    RareIncident,
    Sidecar,
    TimingChanges,
    DamageKey,
    FailService,
}

impl Stream {
    /// The bytes that are mixed into the seed. They only have to be distinct, but a change gives
    /// each seed another schedule.
    const fn salt(self) -> &'static [u8; 8] {
        match self {
            Self::Main => b"Swarm\0\0\0",
            Self::Timings => b"Timings\0",
            Self::Exchange => b"Packets\0",
            Self::Store => b"SlowSto\0",
            Self::Balance => b"Balance\0",
            Self::BalanceLatency => b"Latency\0",
            Self::Replacement => b"Replace\0",
            Self::Limits => b"Limits\0\0",
            Self::CompactVariant => b"Variant\0",
            Self::Join => b"Joins\0\0\0",
            Self::AvailabilityZones => b"Zones\0\0\0",
            Self::LoneIncident => b"Alone\0\0\0",
            Self::RacingCommands => b"Record\0\0",
            Self::OperatorWork => b"Operator",
            Self::RareIncident => b"Rare\0\0\0\0",
            Self::Sidecar => b"Sidecar\0",
            Self::TimingChanges => b"Scale\0\0\0",
            Self::DamageKey => b"Damage\0\0",
            Self::FailService => b"Service\0",
        }
    }
}

pub(crate) struct Generator {
    pub rng: ChaCha8Rng,
}

impl Generator {
    pub(crate) fn new(seed: u64, stream: Stream) -> Self {
        let rng = ChaCha8Rng::seed_from_u64(seed ^ u64::from_be_bytes(*stream.salt()));
        Self { rng }
    }

    pub(crate) fn is_one_in(&mut self, count: u32) -> bool {
        self.rng.random_range(0..count) == 0
    }

    pub(crate) fn choose<T: Copy, const N: usize>(&mut self, choices: [T; N]) -> T {
        const { assert!(N > 0) };
        choices[self.rng.random_range(0..N)]
    }

    /// Draws an element of a list. `None` if the list is empty.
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

    pub(crate) fn micros(&mut self, range: RangeInclusive<u64>) -> Duration {
        Duration::from_micros(self.log_uniform(range))
    }

    /// Draws whole milliseconds on a logarithmic scale. The limits are rounded down.
    pub(crate) fn time(&mut self, range: RangeInclusive<Duration>) -> Duration {
        self.millis(range.start().millis()..=range.end().millis())
    }

    /// Draws whole milliseconds uniformly. The limits are rounded down.
    pub(crate) fn uniform_time(&mut self, range: RangeInclusive<Duration>) -> Duration {
        let (min, max) = range.into_inner();
        Duration::from_millis(self.rng.random_range(min.millis()..=max.millis()))
    }

    /// Draws about uniformly on a logarithmic scale, in integers because floating point may differ
    /// between machines. The result has three significant digits.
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
