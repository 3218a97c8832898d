//! [`StaleLeases`]: stored leases that a node must not serve, because they may have had a successor.
//!
//! This is the node's part of the rule in the driver's `ledger/lost.rs`.

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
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
    /// Finds the stale leases in the first batch of a term, before the node applies that batch. `time` is the node's estimate of
    /// cluster time. Without a time, the node serves nothing.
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

    /// Removes the stale leases from a batch that was written at `time`, and forgets those that the batch no longer has. Returns
    /// the removed leases that the driver would prolong.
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
