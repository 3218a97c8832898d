//! [`Leaders`]: stands in for the elections of the replication groups.

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::ids::{GroupId, NodeName};
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::Catalog;

use crate::cluster::context::Context;

/// The leaders of the groups that are not led by their first replica.
#[derive(Debug, Default)]
pub(super) struct Leaders(GroupMap<NodeName>);

impl Leaders {
    /// Each holder that has a replica leads its group.
    pub(crate) fn of_holders(catalog: &Catalog, leases: &LeaseBatch) -> Self {
        let holders = leases.rows().iter().map(|row| {
            (
                row.group(),
                leases.dictionary().node(row.holder()).1.clone(),
            )
        });
        Self(
            holders
                .filter(|(group, name)| catalog.has_replica_on(*group, name))
                .collect(),
        )
    }

    pub(crate) fn set(&mut self, group: GroupId, name: NodeName) {
        self.0.insert(group, name);
    }

    pub(crate) fn remove(&mut self, group: GroupId) {
        self.0.remove(&group);
    }

    /// The leader of a group; `None` during an election and if all replicas are away.
    ///
    /// A leader stays until it is away or another node takes the leadership. Any replica that is up
    /// can win the election. `away_since` returns since when a node is down or about to stop;
    /// `None` if it is up.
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
