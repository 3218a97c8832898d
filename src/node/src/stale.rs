//! Stale leases: leases that are in the store, but that their holder must not serve.
//!
//! A store that was restored from a backup can bring back a lease, or accept a late renewal of it,
//! although the lease has long expired and another node has served the group since. A driver begins
//! a new term whenever that may have happened. So when the term changes, a node keeps only the
//! leases that it is serving at that moment, because these can't have had a successor. All other
//! accepted leases in the first batch of the term are *stale*. The node removes them from each
//! batch before it applies the batch, and asks the driver to replace them.
//!
//! This is the node's part of the rules in the driver's `ledger/lost.rs`.

use std::collections::BTreeSet;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::LeaseId;
use leasehold_format::model::row::Row;
use leasehold_format::model::time::ClusterTime;
use leasehold_injected_bugs::inject;

use crate::right::Right;

/// The leases that the first batch of a term lists as accepted, but that the node was not serving
/// when it got that batch. The node never serves them, because another node could have had a later
/// lease of the same group, which the store has lost.
#[derive(Debug, Default)]
pub(crate) struct StaleLeases {
    /// The start of each group's stale lease. A later lease of the group has another start, so the
    /// node can see that it is not stale.
    starts: GroupMap<HybridTimestamp>,
}

impl StaleLeases {
    /// Finds the accepted leases in the first `batch` of a term that the node is not serving. Call
    /// it before the node applies that batch.
    ///
    /// `time` is the node's estimate of cluster time. If it is `None`, the node serves nothing, so
    /// all accepted leases are stale.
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

    /// When the stale leases in a driver's `batch` expire.
    pub(crate) fn expirations(&self, batch: &LeaseBatch) -> BTreeSet<HybridTimestamp> {
        self.starts
            .iter()
            .filter_map(|(group, start)| batch.get(*group).filter(|row| row.start() == *start))
            .map(|row| row.expiration(batch.common_expiration()))
            .collect()
    }

    /// Removes the stale leases from a batch that was written at `time`, and forgets those that the
    /// driver has replaced or removed.
    ///
    /// Returns the stale leases that are neither denied nor expired. The node must ask the driver
    /// to stop prolonging them, or their groups would stay unserved.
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
    fn node_with_only_stale_leases_is_done_when_they_expire() {
        let node = Incarnation {
            name: "a".into(),
            id: NodeId::from_halves(1, 2),
        };
        let lease = Lease::new("table/1/0".parse().unwrap(), &node, at(1), at(5_000));
        let mut batch = LeaseBatch::from_leases([&lease]).unwrap();
        let mut right = Right::new(node.id, Duration::from_millis(500));
        let mut stale = StaleLeases::find(&batch, &right, Some(at(2).time()));
        right.stale_expirations = stale.expirations(&batch);
        stale.remove_from(&mut batch, at(2));
        apply(&mut right, 2, &batch);

        assert!(right.served_row(lease.group, at(3).time()).is_none());
        assert_eq!(right.next_expiration(), Some(lease.expiration));
        let mut finish =
            |millis| right.finish_expired(at(millis).time(), |group| stale.contains(group));
        assert_eq!(finish(4_999), None);
        assert_eq!(finish(5_000), Some(lease.expiration));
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

        // The term changes at 5.1 s. The lease with the running request has expired by then, so it
        // becomes stale, whereas the other one is still served.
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
