//! [`Scale`]: the timings that may be in force after `scale-timings`.

use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, DurationExt};

use crate::cluster::Cluster;

/// The timings that `scale-timings` has set, as a percentage of those at the start.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scale {
    percent: u32,
    changed_at: ClusterTime,
    /// The highest percentage under which leases or waits may still last.
    highest: u32,
}

impl Scale {
    pub(super) fn new(now: ClusterTime, percent: u32) -> Self {
        Self {
            percent,
            changed_at: now,
            highest: percent,
        }
    }

    pub(super) fn percent(self) -> u32 {
        self.percent
    }

    /// Whether leases or waits of earlier, longer timings may still last.
    pub(super) fn is_shrinking(self) -> bool {
        self.percent < self.highest
    }

    /// The highest percentage that may be in force, if it makes the timings longer than at the
    /// start.
    pub(super) fn longer_percent(self) -> Option<u32> {
        (self.highest > 100).then_some(self.highest)
    }

    pub(super) fn set(&mut self, now: ClusterTime, percent: u32) {
        self.percent = percent;
        self.changed_at = now;
        self.highest = self.highest.max(percent);
    }

    /// Forgets longer timings after a recovery without faults, because their leases and waits have
    /// ended by then.
    pub(super) fn settle(
        &mut self,
        now: ClusterTime,
        quiet_since: ClusterTime,
        recovery: Duration,
    ) {
        if now - quiet_since.max(self.changed_at) > recovery {
            self.highest = self.percent;
        }
    }
}

/// The longest lease interval in the record of any driver, as a percentage of the interval at the
/// start.
pub(super) fn recorded_percent(cluster: &Cluster) -> u32 {
    let drivers = cluster
        .drivers()
        .iter()
        .filter_map(|process| process.running.as_ref());
    let intervals = drivers.map(|driver| driver.catalog().settings().timings.lease_interval);
    // Until a driver of a new generation is active, the scenario still has the timings of the
    // earlier one.
    let scenario = if cluster.is_catalog_outdated() {
        cluster.first_scenario()
    } else {
        cluster.scenario()
    };
    let longest = intervals.fold(scenario.timings.lease_interval, Duration::max);
    let first = cluster.first_scenario().timings.lease_interval;
    (100 * longest.millis()).div_ceil(first.millis()) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_timings_count_until_a_recovery_after_the_change_and_the_last_fault() {
        let at_us = ClusterTime::from_micros;
        let us = Duration::from_micros;
        let mut scale = Scale::new(at_us(0), 400);
        scale.set(at_us(10), 100);
        scale.settle(at_us(15), at_us(0), us(5));
        scale.settle(at_us(25), at_us(20), us(5));
        assert_eq!(scale.longer_percent(), Some(400));
        assert!(scale.is_shrinking());
        scale.settle(at_us(26), at_us(20), us(5));
        assert_eq!(scale.longer_percent(), None);
    }
}
