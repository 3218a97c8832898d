//! [`Environment`]: the clock and the random numbers of a start.

use std::time::Duration;

use leasehold_format::model::identity::ClusterId;
use leasehold_format::model::time::WallTime;

/// What the rules of a start need from the machine. The daemon has the real one, and tests have
/// their own.
pub trait Environment {
    /// The machine's present time. It numbers a new generation, and starts the time of a new
    /// cluster.
    fn wall_clock(&self) -> WallTime;

    /// A random number that no other process draws.
    fn random(&self) -> u64;

    /// Blocks for this time.
    fn sleep(&self, time: Duration);

    /// An id that no other cluster has.
    fn new_cluster_id(&self) -> ClusterId {
        ClusterId::from_halves(self.random(), self.random())
    }
}
