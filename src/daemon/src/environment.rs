//! [`SystemEnvironment`]: the clock and the random numbers of this machine.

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
