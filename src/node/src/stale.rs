//! [`StaleLeases`]: stored leases that a node must not serve, because they may have had a
//! successor.
//!
//! This is the node's part of the rule in the driver's `ledger/lost.rs`.

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::LeaseId;
use leasehold_format::model::row::Row;
use leasehold_format::model::time::ClusterTime;
use leasehold_injected_bugs::inject;

use crate::right::Right;

/// The accepted leases that the node was not serving when the term changed.
#[derive(Debug, Default)]
pub(crate) struct StaleLeases {
    /// The start of the stale lease of each group.
    starts: GroupMap<HybridTimestamp>,
}

impl StaleLeases {
    /// Finds the stale leases in the first batch of a term, before the node applies that batch.
    /// `time` is the node's estimate of cluster time. Without a time, the node serves nothing.
    pub(crate) fn find(batch: &LeaseBatch, right: &Right, time: Option<ClusterTime>) -> Self {
        inject!(StaleLeaseServed, return Self::default());
        let is_served = |row: &Row| {
            let served = time.and_then(|time| right.served_row(row.group(), time));
            served.is_some_and(|served| served.start() == row.start())
        };
        let stale = batch
            .rows()
            .iter()
            .filter(|row| row.is_accepted() && !is_served(row));
        let starts = stale.map(|row| (row.group(), row.start())).collect();
        Self { starts }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    pub(crate) fn contains(&self, group: GroupId) -> bool {
        self.starts.get(&group).is_some()
    }

    /// Removes the stale leases from a batch that was written at `time`, and forgets those that the
    /// batch no longer has. Returns the removed leases that the driver would prolong.
    pub(crate) fn remove_from(
        &mut self,
        batch: &mut LeaseBatch,
        time: HybridTimestamp,
    ) -> Vec<LeaseId> {
        self.starts
            .retain(|group, start| batch.get(*group).is_some_and(|row| row.start() == *start));
        let rows = self.starts.keys().filter_map(|group| batch.get(*group));
        let prolongable = rows
            .filter(|row| row.is_prolongable() && row.expiration(batch.common_expiration()) > time)
            .map(Row::id)
            .collect();
        let removals: GroupMap<_> = self.starts.keys().map(|group| (*group, None)).collect();
        batch.edit(removals.iter());
        prolongable
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use leasehold_format::model::diff::LeaseUpdate;
    use leasehold_format::{Incarnation, Lease, NodeId};

    use super::*;

    fn at(millis: u64) -> HybridTimestamp {
        HybridTimestamp::new(millis, 0).unwrap()
    }

    fn apply(right: &mut Right, millis: u64, batch: &LeaseBatch) {
        right.compare_next_update();
        right.apply(&LeaseUpdate {
            revision: millis,
            previous_revision: 0,
            time: at(millis),
            batch: batch.clone(),
            changes: Default::default(),
        });
    }

    #[test]
    fn request_under_a_stale_lease_delays_done() {
        let node = Incarnation {
            name: "a".into(),
            id: NodeId::from_halves(1, 2),
        };
        let in_use = Lease::new("table/1/0".parse().unwrap(), &node, at(1), at(5_000));
        let other = Lease::new("table/1/1".parse().unwrap(), &node, at(1), at(5_200));
        let mut batch = LeaseBatch::from_leases([&in_use, &other]).unwrap();
        let mut right = Right::new(node.id, Duration::from_millis(500));
        apply(&mut right, 2, &batch);
        right.begin_request(in_use.group, at(4_900).time()).unwrap();

        // The term changes between the two expirations.
        let mut stale = StaleLeases::find(&batch, &right, Some(at(5_100).time()));
        stale.remove_from(&mut batch, at(5_100));
        apply(&mut right, 5_100, &batch);

        let finish = |right: &mut Right| {
            right.finish_expired(at(5_200).time(), |group| stale.contains(group))
        };
        assert_eq!(finish(&mut right), None);
        assert!(right.end_request(in_use.group));
        assert_eq!(finish(&mut right), Some(other.expiration));
    }
}
