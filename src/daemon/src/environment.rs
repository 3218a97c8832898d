//! Gives the code that creates, starts and restores a cluster the real clock, real random numbers
//! and real sleeps. That code is in the crate `metadata`, which may not use them directly.

use std::time::Duration;

use leasehold_embed::{clock, random_seed};
use leasehold_format::model::time::WallTime;
use leasehold_metadata::start::Environment;

/// The [`Environment`] of a real process.
#[derive(Clone, Copy, Debug)]
pub struct SystemEnvironment;

impl Environment for SystemEnvironment {
    fn wall_clock(&self) -> WallTime {
        clock::wall_clock().floor_millis()
    }

    fn random(&self) -> u64 {
        random_seed()
    }

    #[allow(clippy::disallowed_methods, reason = "it waits for real processes")]
    fn sleep(&self, time: Duration) {
        std::thread::sleep(time);
    }
}
