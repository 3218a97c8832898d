//! Remembers the delays that faults add to the store and to the network.
//!
//! The budgets grow with these delays. They must not shrink at the moment when the fault ends,
//! because requests that were sent during the fault still arrive late.

use std::time::Duration;

use leasehold_format::model::time::ClusterTime;

use crate::check::faults::Faults;

/// The delays that faults add to each request to the store, and to each message on a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Delays {
    pub store: Duration,
    pub link: Duration,
}

/// The longest delays that faults have recently added. Delayed requests can still be on their way
/// after the fault.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecentDelays {
    longest: Delays,
    /// Until this time, the budgets must include the delays in `longest`.
    until: ClusterTime,
}

impl RecentDelays {
    /// Records the delays that the present faults add. They stay in effect for `2 * request` from
    /// now, so that delayed requests have time to arrive. `request` is the time of a round trip to
    /// the store under these faults.
    pub(super) fn update(&mut self, now: ClusterTime, faults: &Faults, request: Duration) {
        if now > self.until {
            self.longest = Delays::default();
        }
        if faults.store_delay + faults.link_delay > Duration::ZERO {
            self.longest.store = self.longest.store.max(faults.store_delay);
            self.longest.link = self.longest.link.max(faults.link_delay);
            // A shorter delay can replace a longer one while requests with the longer one are still
            // on their way. See the scenario `short-delay-after-a-long-one`.
            self.until = self.until.max(now + 2 * request);
        }
    }

    /// The longest delays of the requests that may still be on their way. `None` if all delayed
    /// requests must have arrived.
    pub(super) fn at(&self, now: ClusterTime) -> Option<Delays> {
        (now <= self.until).then_some(self.longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_delay_outlasts_its_fault_by_two_requests() {
        let at_us = ClusterTime::from_micros;
        let us = Duration::from_micros;
        let slow_store = |store_delay| Faults {
            store_delay,
            ..Faults::default()
        };
        let mut delays = RecentDelays::default();
        delays.update(at_us(100), &slow_store(us(8)), us(10));
        delays.update(at_us(110), &slow_store(us(3)), us(5));
        let link = Duration::ZERO;
        assert_eq!(delays.at(at_us(120)), Some(Delays { store: us(8), link }));
        assert_eq!(delays.at(at_us(121)), None);
        delays.update(at_us(121), &slow_store(us(3)), us(5));
        assert_eq!(delays.at(at_us(121)), Some(Delays { store: us(3), link }));
    }
}
