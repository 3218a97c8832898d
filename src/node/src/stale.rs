//! [`StaleLeases`]: stored leases that a node must not serve, because they may have had a successor.
//!
//! This is the node's part of the rule in the driver's `ledger/lost.rs`.

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::lease::LeaseId;
use leasehold_injected_bugs::{Bug, bug_enabled};

use crate::right::Right;

/// The accepted leases that the node was not serving when the term changed.
#[derive(Debug, Default)]
pub(crate) struct StaleLeases {
    starts: GroupMap<HybridTimestamp>,
}

impl StaleLeases {
    /// Those in the first batch of a term. The node has not applied it yet; `time` is its clock, milliseconds.
    pub(crate) fn find(batch: &LeaseBatch, right: &Right, time: u64) -> Self {
        let stale = batch.rows().iter().filter(|row| {
            let served = right.served_row(row.group(), time);
            let is_served = served.is_some_and(|it| it.start() == row.start());
            row.is_accepted() && !is_served && !bug_enabled(Bug::StaleLeaseServed)
        });
        let starts = stale.map(|row| (row.group(), row.start())).collect();
        Self { starts }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    /// Removes them from a batch of this time. Returns those that its driver would prolong.
    pub(crate) fn remove_from(
        &mut self,
        batch: &mut LeaseBatch,
        time: HybridTimestamp,
    ) -> Vec<LeaseId> {
        let mut prolongable = Vec::new();
        self.starts.retain(|group, start| {
            let row = batch.get(*group).filter(|row| row.start() == *start);
            let valid = row.filter(|row| {
                row.is_prolongable() && row.expiration(batch.common_expiration()) > time
            });
            prolongable.extend(valid.map(|row| row.id()));
            row.is_some()
        });
        let removals: GroupMap<_> = self.starts.keys().map(|group| (*group, None)).collect();
        batch.edit(removals.iter());
        prolongable
    }
}
