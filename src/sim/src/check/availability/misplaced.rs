//! Finds the leases that may end without a fault, because their holder has lost its replica.
//!
//! Such a lease is *misplaced*. The driver has to end it, and may already have stopped renewing it
//! when the replica comes back. The partition's outage then looks like a lapse, so
//! `AvailabilityCheck` asks [`MisplacedLeases`] before it reports an interruption as unexplained.

use std::mem;
use std::time::Duration;

use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::ClusterTime;

use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;

/// The leases whose holder has no replica of their partition, or has recently had none. The driver
/// has to end such a *misplaced* lease, so the checker accepts the resulting outage although there
/// was no fault.
#[derive(Debug, Default)]
pub(super) struct MisplacedLeases {
    /// The leases that the last search has found misplaced, each identified by its partition and
    /// its start time. The next search needs them, because the driver ends misplaced leases in
    /// waves, and so can still be renewing one when its holder gets the replica back.
    starts: GroupMap<HybridTimestamp>,
    /// For each partition whose holder has lost its replica, the time until which the checker
    /// accepts the start of an outage. The entry stays if the holder gets the replica back,
    /// because the driver may already have stopped renewing the lease.
    ends: GroupMap<ClusterTime>,
    have_replicas_moved: bool,
    /// Whether the current event may have changed which nodes can hold a lease, so that `update`
    /// has to search all leases.
    is_search_due: bool,
}

impl MisplacedLeases {
    /// Whether an outage of `group` that started at `since` is explained by its holder having lost
    /// the replica.
    pub(super) fn explains(&self, group: GroupId, since: ClusterTime) -> bool {
        self.ends.get(&group).is_some_and(|end| since <= *end)
    }

    /// Schedules a search of all leases if an event can leave a holder without its replica.
    /// `may_be_delayed` is true while a fault may be delaying the new leases of all partitions.
    pub(super) fn on_cluster_event(&mut self, event: &ClusterEvent, may_be_delayed: bool) {
        self.have_replicas_moved |= matches!(event, ClusterEvent::ReplicasMoved);
        self.is_search_due |= match event {
            // While a partition's replicas are being moved, a node with a new replica is only
            // allowed to hold the lease if none of the old replicas is up. So if replicas have
            // moved in this run, the start or the stop of a process can change which nodes are
            // allowed to hold a lease.
            ClusterEvent::NodeUp(_) | ClusterEvent::NodeDown(_) | ClusterEvent::DriverUp(_) => {
                self.have_replicas_moved
            }
            ClusterEvent::MemberState(..) | ClusterEvent::ReplicasMoved | ClusterEvent::Healed => {
                true
            }
            // Dropped tables come back if the store loses the command that dropped them. The driver
            // has stopped renewing their leases by then, so these leases are treated as misplaced,
            // and their outages are accepted.
            ClusterEvent::TablesDropped(_) => true,
            // If a fault delays a new lease, the replica can move away from the node before the
            // node starts to serve. The search at the time of that move has missed the lease,
            // because it looks only at leases that are being served. See the scenario
            // `replica-moves-during-grant`.
            ClusterEvent::ServingStarted(_) => may_be_delayed && self.have_replicas_moved,
            _ => false,
        };
    }

    /// Searches for nodes that serve a partition of which they have no replica, if an event has
    /// made that necessary. The driver has to end such a lease, so the checker will accept an
    /// outage of that partition which starts within `last_expiry` from now.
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
                // The lease is also allowed to end if its holder has only just got the replica
                // back. The driver can have gone on renewing it since the last search, and have
                // stopped just before the replica returned. See the scenario
                // `replica-returns-before-expiration`.
                if is_misplaced || were_misplaced.get(&row.group()) == Some(&row.start()) {
                    self.ends.insert(row.group(), now + last_expiry);
                }
            }
        }
    }
}

/// The indexes of the nodes that are allowed to hold the lease of a partition. These are the nodes
/// with a voting replica, which is a full member of the partition's replication group. Nodes to
/// which a replica is still being moved are left out.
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
