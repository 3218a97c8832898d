//! Decides which replica leads each group, for the model `ignite-3`.
//!
//! In Ignite, the replicas of a partition elect a leader with Raft. That matters for an offer,
//! because a node that is not the leader declines it and names the leader. The simulator does not
//! run Raft. It only lets an election take time, and then draws the winner.

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::ids::{GroupId, NodeName};
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::Catalog;

use crate::cluster::context::Context;

/// The Raft leader of each group. A group without an entry is led by its first replica.
#[derive(Debug, Default)]
pub(super) struct Leaders(GroupMap<NodeName>);

impl Leaders {
    /// The leaders of a cluster that starts with existing leases: the holder of each lease leads
    /// its group, if it has a replica of that group.
    pub(crate) fn of_holders(catalog: &Catalog, leases: &LeaseBatch) -> Self {
        let mut leaders = Self::default();
        for row in leases.rows() {
            let (_, name) = leases.dictionary().node(row.holder());
            if catalog.has_replica_on(row.group(), name) {
                leaders.set(row.group(), name.clone());
            }
        }
        leaders
    }

    pub(crate) fn set(&mut self, group: GroupId, name: NodeName) {
        self.0.insert(group, name);
    }

    pub(crate) fn remove(&mut self, group: GroupId) {
        self.0.remove(&group);
    }

    /// Returns the node whose replica is the Raft leader of a group, or `None` during an election
    /// and if all replicas are away. A node is *away* if it is down or about to stop. `away_since`
    /// takes the name of a node, and returns the time since which that node is away, or `None` if
    /// it is not away.
    ///
    /// No event is scheduled for an election. Instead, if the leader has been away for as long as
    /// an election takes, this call draws the next leader from the replicas that are not away.
    pub(crate) fn get(
        &mut self,
        ctx: &Context,
        catalog: &Catalog,
        group: GroupId,
        away_since: impl Fn(&str) -> Option<ClusterTime>,
    ) -> Option<NodeName> {
        let replicas = catalog.assignment(group).stable;
        let leader = self.0.get(&group).unwrap_or(&replicas.first()?.name);
        let Some(since) = away_since(leader) else {
            return Some(leader.clone());
        };
        if ctx.now < since + ctx.scenario.failures.election {
            return None;
        }
        let mut up = replicas
            .iter()
            .filter(|replica| away_since(&replica.name).is_none());
        let drawn = SplitMix64::new(ctx.scenario.seed ^ group.packed() ^ since.micros())
            .below(up.clone().count() as u64);
        let next = up.nth(drawn as usize)?.name.clone();
        self.set(group, next.clone());
        Some(next)
    }
}
