//! [`SplitMix64`]: random numbers that are the same on all machines and in all releases.

use crate::model::digest::mix;

/// The splitmix64 generator (Steele, Lea, Flood 2014).
#[derive(Clone, Debug)]
pub struct SplitMix64(u64);

impl SplitMix64 {
    /// Starts with a state.
    pub const fn new(state: u64) -> Self {
        Self(state)
    }

    /// Returns the next 64 bits.
    pub const fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        mix(self.0)
    }

    /// Mixes a name into a seed. Must be the same in every release: it decides where replicas and
    /// leases go.
    pub fn hash(seed: u64, name: &str) -> u64 {
        name.bytes()
            .fold(seed, |state, byte| Self(state ^ u64::from(byte)).next())
    }

    /// Returns a number below `bound`: the high half of a 128-bit product.
    pub const fn below(&mut self, bound: u64) -> u64 {
        ((self.next() as u128 * bound as u128) >> 64) as u64
    }
}
