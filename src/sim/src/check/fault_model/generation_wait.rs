//! Follows the wait with which a new generation of the cluster begins.
//!
//! After the operation `recreate-cluster`, nodes may still hold leases of the earlier generation,
//! and those can be longer than the new leases. The driver grants nothing until the earlier leases
//! have expired. It regularly stores the remaining time of this wait in the cluster record, so that
//! a driver that takes over need not start the wait again.
//!
//! [`GenerationWait`] counts down the same wait for `FaultModel`, which accepts unserved partitions
//! until the wait is over.

use std::time::Duration;

use leasehold_format::model::time::ClusterTime;

/// Counts down the time for which the drivers of a new generation are allowed to grant nothing,
/// because leases of the earlier generation can still be valid. The countdown is one lease interval
/// shorter than that wait, because the budgets already allow one lease interval at the start of
/// each term.
#[derive(Clone, Copy, Debug)]
pub(super) struct GenerationWait {
    total: Duration,
    /// How much longer the drivers are allowed to wait for the earlier generation's leases to
    /// expire. It only decreases while a driver is active.
    left: Duration,
    /// The value of `left` at the last moment when the active driver could store its progress.
    /// After a takeover, the next driver continues from there.
    stored_left: Duration,
    /// Since when the active driver has been able to use the store without interruption, and so to
    /// store for how long it has already waited for the earlier generation's leases.
    pub storable_since: ClusterTime,
}

impl GenerationWait {
    pub(super) fn new(now: ClusterTime, total: Duration) -> Self {
        Self {
            total,
            left: total,
            stored_left: total,
            storable_since: now,
        }
    }

    pub(super) fn is_over(self) -> bool {
        self.left.is_zero()
    }

    /// Counts `elapsed` as time that the drivers have waited for the earlier generation's leases.
    /// Call it only for time in which a driver was active.
    pub(super) fn advance(&mut self, elapsed: Duration) {
        self.left = self.left.saturating_sub(elapsed);
    }

    pub(super) fn store_progress(&mut self) {
        self.stored_left = self.left;
    }

    pub(super) fn on_store_unreachable(&mut self, now: ClusterTime) {
        self.storable_since = now;
    }

    /// Sets the countdown back to the last value that a driver could store. A driver that becomes
    /// active continues from that value, because it can't know how much longer its predecessor has
    /// waited.
    pub(super) fn on_driver_active(&mut self, now: ClusterTime) {
        self.left = self.stored_left;
        self.storable_since = now;
    }

    /// Starts the countdown from the beginning. Call it when the store may have lost the value that
    /// says for how long the drivers have already waited.
    pub(super) fn restart(&mut self, now: ClusterTime) {
        *self = Self::new(now, self.total);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_driver_continues_from_the_progress_that_the_store_has_kept() {
        let at_us = ClusterTime::from_micros;
        let us = Duration::from_micros;
        let mut wait = GenerationWait::new(at_us(0), us(10));
        wait.advance(us(4));
        wait.store_progress();
        wait.advance(us(7));
        assert!(wait.is_over());
        wait.on_driver_active(at_us(20));
        assert_eq!(wait.left, us(6));
        assert_eq!(wait.storable_since, at_us(20));
        wait.restart(at_us(30));
        wait.on_driver_active(at_us(40));
        assert_eq!(wait.left, us(10));
    }
}
