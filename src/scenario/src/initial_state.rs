//! [`InitialState`]: the tables, replicas and leases of an existing cluster, from which a
//! simulation continues.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{NodeId, NodeName};
use leasehold_format::model::lease::LeaseId;
use leasehold_metadata::catalog::Catalog;

/// The state of an existing cluster. All its nodes are up.
#[derive(Clone, PartialEq, Debug)]
pub struct InitialState {
    /// The cluster record, for its tables, members and replicas. Its settings are not used,
    /// because those of the scenario replace them.
    pub catalog: Arc<Catalog>,
    /// The newest stored batch of the cluster.
    pub leases: LeaseBatch,
    /// Time of this state on the cluster's clocks.
    pub time: HybridTimestamp,
}

impl InitialState {
    /// Shifts the leases in time, so that at `now` they are as old as they were at
    /// [`time`](Self::time). The leases that the driver would still renew get the expiration
    /// `renewed_until`.
    pub fn leases_at(&self, now: HybridTimestamp, renewed_until: HybridTimestamp) -> LeaseBatch {
        let shift = |time: HybridTimestamp| {
            let physical = (time.physical() + now.physical()).saturating_sub(self.time.physical());
            // An imported time can be so large that the shifted value is no valid timestamp. It
            // then stays as it is, which does no harm, because it is far from `now` either way.
            HybridTimestamp::new(physical, time.logical()).unwrap_or(time)
        };
        let rows = self.leases.rows().iter().map(|row| {
            let expiration = row.expiration(self.leases.common_expiration());
            let is_renewed = row.is_accepted() && row.is_prolongable() && expiration > self.time;
            let expiration = if is_renewed {
                renewed_until
            } else {
                shift(expiration)
            };
            let start = shift(row.start());
            row.with_id(LeaseId { start, ..row.id() })
                .with_expiration(expiration, renewed_until)
        });
        LeaseBatch::from_checked(
            renewed_until,
            self.leases.dictionary().clone(),
            rows.collect(),
        )
    }
}

/// The node id of each holder, by name. If a node has leases under several ids because it has
/// restarted, the id of its newest lease counts.
pub fn holder_ids(leases: &LeaseBatch) -> BTreeMap<&NodeName, NodeId> {
    let mut newest = BTreeMap::new();
    for row in leases.rows() {
        let start = newest.entry(row.holder()).or_insert(row.start());
        *start = row.start().max(*start);
    }
    let mut holders: Vec<_> = newest
        .into_iter()
        .map(|(holder, start)| (start, leases.dictionary().node(holder)))
        .collect();
    holders.sort_unstable();
    holders
        .into_iter()
        .map(|(_, (id, name))| (name, id))
        .collect()
}
