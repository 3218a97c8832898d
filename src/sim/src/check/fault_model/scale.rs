//! Follows the changes of the timings by the operation `scale-timings`.
//!
//! Longer timings need larger budgets. When the timings become shorter again, leases and waits that
//! began under the longer ones go on for a while, so `FaultModel` keeps the larger budgets until
//! these must have ended.

use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, DurationExt};

use crate::cluster::Cluster;

/// The timings that `scale-timings` has set, as a percentage of those at the start.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scale {
    pub percent: u32,
    changed_at: ClusterTime,
    /// The highest recent value of `percent`. The budgets follow this value, because leases and
    /// time-outs that began under the longer timings can still be running.
    highest: u32,
    /// The highest value of `percent` so far.
    highest_ever: u32,
    /// When longer timings were last forgotten. A backup from before then can still have them.
    forgotten_at: Option<ClusterTime>,
}

impl Scale {
    pub(super) fn new(now: ClusterTime, percent: u32) -> Self {
        Self {
            percent,
            changed_at: now,
            highest: percent,
            highest_ever: percent,
            forgotten_at: None,
        }
    }

    /// Whether the timings were shortened so recently that leases or time-outs which began under
    /// the longer timings can still be running.
    pub(super) fn is_shrinking(self) -> bool {
        self.percent < self.highest
    }

    /// The longest timings that the cluster may still be using, as a percentage of the timings at
    /// the start of the run. `None` if that is 100% or less.
    pub(super) fn longer_percent(self) -> Option<u32> {
        (self.highest > 100).then_some(self.highest)
    }

    pub(super) fn set(&mut self, now: ClusterTime, percent: u32) {
        self.percent = percent;
        self.changed_at = now;
        self.highest = self.highest.max(percent);
        self.highest_ever = self.highest_ever.max(percent);
    }

    /// Handles the restore of a backup that was taken at `backup_time`. If it is from a time with
    /// longer timings, a driver finds their waits in the store, and must keep to them. See the
    /// scenario `restore-brings-back-longer-waits`.
    pub(super) fn on_restore(&mut self, now: ClusterTime, backup_time: ClusterTime) {
        if self.forgotten_at.is_some_and(|at| backup_time <= at) {
            self.changed_at = now;
            self.highest = self.highest_ever;
        }
    }

    /// Forgets earlier, longer timings once the cluster has run for the duration `recovery` without
    /// a fault and without a change of the timings. All leases and time-outs that began under the
    /// longer timings have ended by then. `quiet_since` is the time at which the effect of the last
    /// fault ended.
    pub(super) fn forget_expired_timings(
        &mut self,
        now: ClusterTime,
        quiet_since: ClusterTime,
        recovery: Duration,
    ) {
        if self.is_shrinking() && now - quiet_since.max(self.changed_at) > recovery {
            self.highest = self.percent;
            self.forgotten_at = Some(now);
        }
    }
}

/// The longest lease interval in the current settings or in any running driver's copy of the
/// cluster record, as a percentage of the interval at the start.
pub(super) fn recorded_percent(cluster: &Cluster) -> u32 {
    let drivers = cluster.running_drivers();
    let intervals = drivers.map(|driver| driver.catalog().settings().timings.lease_interval);
    // A new generation begins with the initial timings, but `cluster.scenario()` has those of the
    // earlier generation until a new driver is active. See the scenario
    // `generation-before-reports`.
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
        scale.forget_expired_timings(at_us(15), at_us(0), us(5));
        scale.forget_expired_timings(at_us(25), at_us(20), us(5));
        assert_eq!(scale.longer_percent(), Some(400));
        assert!(scale.is_shrinking());
        scale.forget_expired_timings(at_us(26), at_us(20), us(5));
        assert_eq!(scale.longer_percent(), None);
        scale.on_restore(at_us(40), at_us(27));
        assert_eq!(scale.longer_percent(), None);
        scale.on_restore(at_us(40), at_us(26));
        assert_eq!(scale.longer_percent(), Some(400));
    }
}
