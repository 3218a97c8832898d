//! [`GenerationWait`]: for how long a restored cluster may still wait for the leases of its earlier
//! generation.

use std::time::Duration;

use leasehold_format::model::time::ClusterTime;

/// The part of the wait for an earlier generation that exceeds the usual wait for lost leases.
#[derive(Clone, Copy, Debug)]
pub(super) struct GenerationWait {
    total: Duration,
    /// The time that is left. It decreases while a driver is active.
    left: Duration,
    /// The time that was left when the active driver could last store its progress. The next
    /// driver continues from there.
    stored_left: Duration,
    /// Since when the same driver has been able to store its progress.
    storable_since: ClusterTime,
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

    pub(super) fn storable_since(self) -> ClusterTime {
        self.storable_since
    }

    /// Counts time in which a driver was active.
    pub(super) fn advance(&mut self, elapsed: Duration) {
        self.left = self.left.saturating_sub(elapsed);
    }

    pub(super) fn store_progress(&mut self) {
        self.stored_left = self.left;
    }

    pub(super) fn on_store_unreachable(&mut self, now: ClusterTime) {
        self.storable_since = now;
    }

    /// Continues from the stored progress, as a driver does when it becomes active.
    pub(super) fn on_driver_active(&mut self, now: ClusterTime) {
        self.left = self.stored_left;
        self.storable_since = now;
    }

    /// Discards all progress, including the stored one.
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
        assert_eq!(wait.storable_since(), at_us(20));
        wait.restart(at_us(30));
        wait.on_driver_active(at_us(40));
        assert_eq!(wait.left, us(10));
    }
}
