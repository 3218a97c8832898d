//! [`RepeatedOutages`]: joins the outages of a group that follow each other closely.

use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::Micros;

/// Successive outages of one group that count as one.
#[derive(Clone, Copy, Debug, Default)]
struct RepeatedOutage {
    /// The start of the first outage.
    from: Micros,
    /// The end of the last outage so far.
    to: Micros,
}

/// While a partial fault lasts, the outages of a group at successive renewals count as one.
#[derive(Debug, Default)]
pub(super) struct RepeatedOutages {
    groups: GroupMap<RepeatedOutage>,
}

impl RepeatedOutages {
    /// Joins an outage with the previous one of its group, if less than `max_gap` lies between them. Returns the start of
    /// the first one.
    pub(super) fn merge(
        &mut self,
        group: GroupId,
        since: Micros,
        now: Micros,
        max_gap: Micros,
    ) -> Micros {
        let repeated = self.groups.get_or_default(group);
        if since >= repeated.to + max_gap {
            repeated.from = since;
        }
        repeated.to = now;
        repeated.from
    }

    /// The time from which an outage counts: its own start, unless it was merged with earlier outages.
    pub(super) fn first_start(&self, group: GroupId, since: Micros) -> Micros {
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
        let group = "table/1/0".parse().unwrap();
        let mut outages = RepeatedOutages::default();
        assert_eq!(outages.merge(group, 100, 110, 10), 100);
        assert_eq!(outages.merge(group, 119, 130, 10), 100);
        assert_eq!(outages.first_start(group, 119), 100);
        assert_eq!(outages.first_start(group, 140), 140);
        assert_eq!(outages.merge(group, 140, 150, 10), 140);
    }
}
