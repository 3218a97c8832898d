//! [`InitialState`]: the tables, replicas and leases of an existing cluster, from which a simulation continues.

use std::sync::Arc;

use crate::model::batch::LeaseBatch;
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::NodeId;
use crate::model::lease::LeaseId;
use crate::model::topology::Assignments;
use crate::sim::cluster::catalog::Objects;

/// The state of an existing cluster. All its nodes are up.
#[derive(Clone, PartialEq, Debug)]
pub struct InitialState {
    /// Ids of the nodes, in the order of their names in the scenario.
    pub node_ids: Vec<NodeId>,
    /// Tables and zones.
    pub objects: Objects,
    /// Id of the last table that was created.
    pub last_table: i32,
    /// Replicas of the groups. A group that is missing here gets replicas that include its leaseholder.
    pub assignments: Arc<Assignments>,
    /// The leases.
    pub leases: LeaseBatch,
    /// Time of this state on the cluster's clocks.
    pub time: HybridTimestamp,
}

impl InitialState {
    /// The leases with the same ages at another time. Those that may be prolonged last until `renewed_until`.
    pub(crate) fn leases_at(
        &self,
        now: HybridTimestamp,
        renewed_until: HybridTimestamp,
    ) -> LeaseBatch {
        let shift = |time: HybridTimestamp| {
            let physical = (time.physical() + now.physical()).saturating_sub(self.time.physical());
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
