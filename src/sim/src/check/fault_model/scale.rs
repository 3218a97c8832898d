//! [`Scale`]: the timings that may be in force after `scale-timings`.

use leasehold_format::model::time::Micros;

use crate::cluster::Cluster;

/// The timings that `scale-timings` has set, as a percentage of those at the start.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scale {
    percent: u32,
    changed_at: Micros,
    /// The highest percentage under which leases or waits may still last.
    highest: u32,
}

impl Scale {
    pub(super) fn new(now: Micros, percent: u32) -> Self {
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

    /// The highest percentage that may be in force, if it makes the timings longer than at the start.
    pub(super) fn longer_percent(self) -> Option<u32> {
        (self.highest > 100).then_some(self.highest)
    }

    pub(super) fn set(&mut self, now: Micros, percent: u32) {
        self.percent = percent;
        self.changed_at = now;
        self.highest = self.highest.max(percent);
    }

    /// Forgets longer timings after a recovery without faults, because their leases and waits have ended by then.
    pub(super) fn settle(&mut self, now: Micros, quiet_since: Micros, recovery: Micros) {
        if now.saturating_sub(quiet_since.max(self.changed_at)) > recovery {
            self.highest = self.percent;
        }
    }
}

/// The longest lease interval in the record of any driver, as a percentage of the interval at the start.
pub(super) fn recorded_percent(cluster: &Cluster) -> u32 {
    let drivers = cluster
        .drivers()
        .iter()
        .filter_map(|process| process.running.as_ref());
    let intervals = drivers.map(|driver| driver.catalog().settings().timings.lease_interval_ms);
    // Until a driver of a new generation is active, the scenario still has the timings of the earlier one.
    let scenario = if cluster.is_catalog_outdated() {
        cluster.first_scenario()
    } else {
        cluster.scenario()
    };
    let longest = intervals.fold(scenario.timings.lease_interval_ms, u64::max);
    (100 * longest).div_ceil(cluster.first_scenario().timings.lease_interval_ms) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_timings_count_until_a_recovery_after_the_change_and_the_last_fault() {
        let mut scale = Scale::new(0, 400);
        scale.set(10, 100);
        scale.settle(15, 0, 5);
        scale.settle(25, 20, 5);
        assert_eq!(scale.longer_percent(), Some(400));
        assert!(scale.is_shrinking());
        scale.settle(26, 20, 5);
        assert_eq!(scale.longer_percent(), None);
    }
}
