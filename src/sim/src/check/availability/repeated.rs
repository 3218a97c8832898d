//! Joins the outages of a partition that follow each other closely.
//!
//! If a slow link makes each renewal a little too late, the partition is interrupted briefly at
//! every renewal. Each of these outages would be within its budget, although the driver ought to
//! move the lease to another node. So `AvailabilityCheck` counts them as one long outage.

use std::time::Duration;

use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::ClusterTime;

/// A series of outages of one partition that follow each other so closely that they share one
/// budget.
#[derive(Clone, Copy, Debug, Default)]
struct RepeatedOutage {
    /// The start of the first outage.
    from: ClusterTime,
    /// The end of the last outage so far.
    to: ClusterTime,
}

/// The latest series of outages of each partition. While a fault such as a slow link lasts,
/// interruptions at successive renewals count as one outage.
#[derive(Debug, Default)]
pub(super) struct RepeatedOutages {
    groups: GroupMap<RepeatedOutage>,
}

impl RepeatedOutages {
    /// Adds the outage from `since` until `now` to the partition's series, and returns the start of
    /// that series. A new series begins if the partition was served for at least `min_served`
    /// before this outage.
    pub(super) fn merge(
        &mut self,
        group: GroupId,
        since: ClusterTime,
        now: ClusterTime,
        min_served: Duration,
    ) -> ClusterTime {
        let repeated = self.groups.get_or_default(group);
        if since >= repeated.to + min_served {
            repeated.from = since;
        }
        repeated.to = now;
        repeated.from
    }

    /// The time from which the budget of an outage counts. This is its own start, `since`, unless
    /// `merge` has joined it with earlier outages.
    pub(super) fn first_start(&self, group: GroupId, since: ClusterTime) -> ClusterTime {
        match self.groups.get(&group) {
            Some(repeated) if repeated.to >= since => repeated.from,
            _ => since,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_close_outages_count_as_one() {
        let at_us = ClusterTime::from_micros;
        let us = Duration::from_micros;
        let group = "table/1/0".parse().unwrap();
        let mut outages = RepeatedOutages::default();
        let merge = |outages: &mut RepeatedOutages, since, now| {
            outages.merge(group, at_us(since), at_us(now), us(10))
        };
        assert_eq!(merge(&mut outages, 100, 110), at_us(100));
        assert_eq!(merge(&mut outages, 119, 130), at_us(100));
        assert_eq!(outages.first_start(group, at_us(119)), at_us(100));
        assert_eq!(outages.first_start(group, at_us(140)), at_us(140));
        assert_eq!(merge(&mut outages, 140, 150), at_us(140));
    }
}
