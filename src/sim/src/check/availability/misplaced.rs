//! [`MisplacedLeases`]: a lease may end without a fault if its holder has lost its replica.

use std::mem;
use std::time::Duration;

use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::ClusterTime;

use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;

/// The leases whose holder has no replica of their group.
#[derive(Debug, Default)]
pub(super) struct MisplacedLeases {
    /// The start of each lease whose holder had no replica at the last search. Such a lease can be
    /// renewed until its wave begins.
    starts: GroupMap<HybridTimestamp>,
    /// The groups whose holder has lost its replica, and when their lease ends at the latest. The
    /// replica may return too late.
    ends: GroupMap<ClusterTime>,
    have_replicas_moved: bool,
    /// Whether the current event may have changed the replicas of a group.
    is_search_due: bool,
}

impl MisplacedLeases {
    /// Whether the loss of a replica explains an outage that starts at this time.
    pub(super) fn explains(&self, group: GroupId, since: ClusterTime) -> bool {
        self.ends.get(&group).is_some_and(|end| since <= *end)
    }

    /// Notes whether an event can misplace a lease. `may_be_delayed` is true while faults may delay
    /// the leases of all groups.
    pub(super) fn on_cluster_event(&mut self, event: &ClusterEvent, may_be_delayed: bool) {
        self.have_replicas_moved |= matches!(event, ClusterEvent::ReplicasMoved);
        self.is_search_due |= match event {
            // A pending replica holds a lease only while no stable one is up.
            ClusterEvent::NodeUp(_) | ClusterEvent::NodeDown(_) | ClusterEvent::DriverUp(_) => {
                self.have_replicas_moved
            }
            ClusterEvent::MemberState(..) | ClusterEvent::ReplicasMoved | ClusterEvent::Healed => {
                true
            }
            // If the store loses the command, the tables come back, but their leases have been
            // denied.
            ClusterEvent::TablesDropped(_) => true,
            // A holder can lose its replica while its lease is on the way.
            ClusterEvent::ServingStarted(_) => may_be_delayed && self.have_replicas_moved,
            _ => false,
        };
    }

    /// Records the groups whose server has no replica of them any more, or has had none until now.
    pub(super) fn update(&mut self, cluster: &Cluster, last_expiry: Duration) {
        if !mem::take(&mut self.is_search_due) {
            return;
        }
        let now = cluster.now();
        let were_misplaced = mem::take(&mut self.starts);
        for node in cluster.nodes() {
            let Some((replica, time)) = node.replica(now) else {
                continue;
            };
            for row in replica.served_rows(time) {
                let is_misplaced = !cluster.catalog().contains(row.group())
                    || !replicas_of(cluster, row.group()).contains(&node.index);
                if is_misplaced {
                    self.starts.insert(row.group(), row.start());
                }
                if is_misplaced || were_misplaced.get(&row.group()) == Some(&row.start()) {
                    self.ends.insert(row.group(), now + last_expiry);
                }
            }
        }
    }
}

/// Indexes of the nodes that may hold the lease of a group.
pub(crate) fn replicas_of(cluster: &Cluster, group: GroupId) -> Vec<usize> {
    let replicas = cluster.catalog().assignment(group).stable;
    let voters = replicas.iter().filter(|replica| replica.is_voter);
    voters
        .filter_map(|replica| Some(cluster.node(&replica.name)?.index))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_of_a_process_needs_a_search_only_after_replicas_have_moved() {
        let mut leases = MisplacedLeases::default();
        for (event, is_due) in [
            (ClusterEvent::DriverUp(0), false),
            (ClusterEvent::ReplicasMoved, true),
            (ClusterEvent::DriverUp(0), true),
        ] {
            leases.on_cluster_event(&event, false);
            assert_eq!(mem::take(&mut leases.is_search_due), is_due);
        }
    }
}
