//! [`RepeatedOutages`]: joins the outages of a group that follow each other closely.

use std::time::Duration;

use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::ClusterTime;

/// Successive outages of one group that count as one.
#[derive(Clone, Copy, Debug, Default)]
struct RepeatedOutage {
    /// The start of the first outage.
    from: ClusterTime,
    /// The end of the last outage so far.
    to: ClusterTime,
}

/// While a partial fault lasts, the outages of a group at successive renewals count as one.
#[derive(Debug, Default)]
pub(super) struct RepeatedOutages {
    groups: GroupMap<RepeatedOutage>,
}

impl RepeatedOutages {
    /// Joins an outage with the previous one of its group, if less than `max_gap` lies between
    /// them. Returns the start of the first one.
    pub(super) fn merge(
        &mut self,
        group: GroupId,
        since: ClusterTime,
        now: ClusterTime,
        max_gap: Duration,
    ) -> ClusterTime {
        let repeated = self.groups.get_or_default(group);
        if since >= repeated.to + max_gap {
            repeated.from = since;
        }
        repeated.to = now;
        repeated.from
    }

    /// The time from which an outage counts: its own start, unless it was merged with earlier
    /// outages.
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
        assert_eq!(
            outages.merge(group, at_us(100), at_us(110), us(10)),
            at_us(100)
        );
        assert_eq!(
            outages.merge(group, at_us(119), at_us(130), us(10)),
            at_us(100)
        );
        assert_eq!(outages.first_start(group, at_us(119)), at_us(100));
        assert_eq!(outages.first_start(group, at_us(140)), at_us(140));
        assert_eq!(
            outages.merge(group, at_us(140), at_us(150), us(10)),
            at_us(140)
        );
    }
}
