//! Failure detection: which nodes are up, as one driver sees them on its own connections.
//!
//! A node is up from its first heartbeat with a timestamp, which shows that it has measured the
//! driver's clock and can serve. It is down when its next heartbeat is overdue by the detection
//! time, when it announces that it is stopping, or when another process sends heartbeats under its
//! name.
//!
//! This is the first step of a failover. The `Driver` builds the topology from the nodes that are
//! up, and the leases of a node that has left the topology are not renewed. The top of `renewal.rs`
//! describes the further steps. Each driver, active or not, keeps this state in memory. The stored
//! list of members is changed in `member_changes.rs`.

use std::time::Duration;

use indexmap::IndexMap;
use leasehold_exchange::message::HeartbeatStatus;
use leasehold_format::model::ids::{Incarnation, NodeId, NodeName};
use leasehold_format::model::time::{ClusterTime, LocalTime};
use leasehold_injected_bugs::inject;
use rustc_hash::FxBuildHasher;

/// What a driver knows about the node process that has most recently connected under a name.
#[derive(Clone, Copy, Debug)]
pub struct Member {
    /// The id of this incarnation of the node. It changes when the node restarts.
    pub id: NodeId,
    /// Whether the node's heartbeats arrive and it is not stopping. Only a node that is up gets
    /// leases.
    pub is_up: bool,
    /// Whether the node has announced that it is stopping. It then counts as down, but serves
    /// until its leases expire.
    pub is_leaving: bool,
    /// The id that the node had before its last restart, if that restart was an announced stop.
    /// Stored leases can still name that id.
    stopped_predecessor: Option<NodeId>,
    /// The status in the node's last heartbeat. `None` before the first one, and when the node has
    /// been silent for the detection time.
    pub status: Option<HeartbeatStatus>,
    /// When the node's last heartbeat with a timestamp arrived. A pause of the driver moves this
    /// time forward, so that the pause does not count as silence of the node.
    pub heard_at: LocalTime,
    /// Whether the driver's clock was set to another time after `status` arrived. The node
    /// measured the old clock for that status, so it can't show whether the new time is right.
    pub(crate) is_status_outdated: bool,
}

impl Member {
    /// The number of groups that the node serves according to its last status, or 0 if the leases
    /// in that status have expired at `time`.
    ///
    /// The leases also count as expired one `lease_interval` after the time of the node's last
    /// batch. The reported expiration alone is not enough: if most leases of that batch are offers,
    /// it is the expiration of the offers, which is minutes ahead.
    pub fn served_count(&self, time: ClusterTime, lease_interval: Duration) -> u64 {
        inject!(
            LeavingNodeNotCounted,
            if self.is_leaving {
                return 0;
            }
        );
        let is_valid = |status: &HeartbeatStatus| {
            let leases = &status.leases;
            leases
                .expiration
                .is_some_and(|expiration| expiration.time() > time)
                && leases
                    .batch_time
                    .is_none_or(|batch| batch.time() + lease_interval > time)
        };
        self.status
            .filter(is_valid)
            .map_or(0, |status| status.served)
    }

    /// Whether the incarnation `id` has announced its stop, as opposed to having failed. Only the
    /// current incarnation and the one before it are remembered.
    pub fn has_left(&self, id: NodeId) -> bool {
        (self.id == id && self.is_leaving) || self.stopped_predecessor == Some(id)
    }
}

/// The members that a driver knows, sorted by name. Each heartbeat looks one of them up, so this is
/// a hash map that keeps its order.
pub type Members = IndexMap<NodeName, Member, FxBuildHasher>;

/// The failure detector of a driver. It knows all nodes that have connected, and which of them are
/// up.
#[derive(Debug, Default)]
pub(crate) struct Membership {
    members: Members,
    /// The nodes that have come up (`true`) or gone down (`false`) since the last call of
    /// [`take_changes`](Self::take_changes).
    changes: Vec<(Incarnation, bool)>,
    /// For how long a node may be silent: the detection time plus one heartbeat interval. When an
    /// operator lowers the detection time, this keeps its old value for that long once more, so
    /// that the nodes can learn to send heartbeats more often.
    timeout: Duration,
    /// When `timeout` last agreed with the configured detection time. If the setting is lowered,
    /// the old value applies for one more `timeout` from here.
    timeout_given_at: LocalTime,
}

impl Membership {
    pub(crate) fn members(&self) -> &Members {
        &self.members
    }

    pub(crate) fn take_changes(&mut self) -> Vec<(Incarnation, bool)> {
        std::mem::take(&mut self.changes)
    }

    /// Records a heartbeat. Returns whether the node has announced that it is stopping.
    pub(crate) fn record_heartbeat(
        &mut self,
        now: LocalTime,
        node: &Incarnation,
        status: HeartbeatStatus,
    ) -> bool {
        self.update(now, node, |member| {
            // A heartbeat has no timestamp if the round trip is too long for the node to know the
            // driver's time. Such a node can't serve, so it must go down like a silent one, and
            // leave its leases to others. See the test
            // `far_node_serves_or_leaves_its_groups_to_others`.
            if status.sent.is_some() {
                member.heard_at = now;
                member.status = Some(status);
                member.is_status_outdated = false;
                member.is_up = !member.is_leaving;
            }
        })
    }

    /// Records that a node has announced that it is stopping. It counts as down at once, so that
    /// its leases are handed over.
    pub(crate) fn record_leaving(&mut self, now: LocalTime, node: &Incarnation) {
        self.update(now, node, |member| {
            member.is_leaving = true;
            member.is_up = false;
        });
    }

    /// Applies `change` to the member with this node's name, which is added if it is new, and notes
    /// if it has come up or gone down. Returns whether the node has announced that it is stopping.
    fn update(
        &mut self,
        now: LocalTime,
        node: &Incarnation,
        change: impl FnOnce(&mut Member),
    ) -> bool {
        let new = Member {
            id: node.id,
            is_up: false,
            is_leaving: false,
            stopped_predecessor: None,
            status: None,
            heard_at: now,
            is_status_outdated: false,
        };
        let member = match self.members.get_mut(&node.name) {
            Some(member) => member,
            None => {
                let (index, _) = self.members.insert_sorted(node.name.clone(), new);
                &mut self.members[index]
            }
        };
        // The node has restarted. If that took less than the detection time, its old incarnation
        // still counts as up, and must go down here so that its leases end. See the test
        // `restarted_node_has_a_new_id_and_no_leases_of_the_old_one`.
        if member.id != node.id {
            let Member {
                id,
                is_up,
                is_leaving,
                ..
            } = std::mem::replace(member, new);
            if is_leaving {
                member.stopped_predecessor = Some(id);
            }
            if is_up {
                let name = node.name.clone();
                self.changes.push((Incarnation { name, id }, false));
            }
        }
        let was_up = member.is_up;
        change(member);
        if member.is_up != was_up {
            self.changes.push((node.clone(), member.is_up));
        }
        member.has_left(node.id)
    }

    /// Forgets a node that has been taken out of the cluster. If the node is still up, it is only
    /// marked as leaving, so that its exit is not taken for a failure. A later call then forgets
    /// it.
    pub(crate) fn remove(&mut self, now: LocalTime, name: &NodeName) {
        match self.members.get(name).filter(|member| member.is_up) {
            Some(&Member { id, .. }) => {
                let name = name.clone();
                self.record_leaving(now, &Incarnation { name, id });
            }
            None => {
                self.members.shift_remove(name);
            }
        }
    }

    /// Marks each node as down whose last heartbeat is older than `timeout`. The driver calls this
    /// at each tick, and so detects crashes.
    pub(crate) fn expire(&mut self, now: LocalTime, timeout: Duration) {
        // If an operator lowers the detection time, the old value stays in use for one more
        // detection time. The nodes must first learn to send their heartbeats more often, or
        // healthy ones would count as down.
        if timeout >= self.timeout || now >= self.timeout_given_at + self.timeout {
            self.timeout = timeout;
            self.timeout_given_at = now;
        }
        let since = now - self.timeout;
        for (name, member) in self
            .members
            .iter_mut()
            .filter(|(_, member)| member.heard_at < since)
        {
            member.status = None;
            if std::mem::take(&mut member.is_up) {
                self.changes.push((
                    Incarnation {
                        name: name.clone(),
                        id: member.id,
                    },
                    false,
                ));
            }
        }
    }

    /// Marks the last heartbeat status of each node as outdated. Call it when the driver's clock
    /// has been set to another time, because the nodes measured the old clock for those statuses.
    /// The scenario `single-driver-sets-clock-back` reaches this.
    pub(crate) fn on_clock_set(&mut self) {
        for member in self.members.values_mut() {
            member.is_status_outdated = true;
        }
    }

    /// Whether more than half of the reporting nodes have sent a status since the driver's clock
    /// was last set. Only then can their statuses show whether the new clock is right.
    pub(crate) fn are_most_statuses_current(&self) -> bool {
        let reporting = self
            .members
            .values()
            .filter(|member| member.status.is_some());
        let current = reporting
            .clone()
            .filter(|member| !member.is_status_outdated);
        2 * current.count() > reporting.count()
    }

    /// Keeps a `pause` of the driver's process from counting as silence of the nodes. The driver
    /// could receive no heartbeats meanwhile, and would otherwise take all nodes for down. See the
    /// scenario `pause-below-a-tick`.
    pub(crate) fn discount_pause(&mut self, pause: Duration) {
        for member in self.members.values_mut() {
            member.heard_at += pause;
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::hlc::HybridTimestamp;
    use leasehold_format::model::time::MILLISECOND;

    use super::*;

    /// If the detection time is long, a silent node still counts as up after its leases have
    /// expired. The groups in its last status must then not count as served.
    #[test]
    fn reported_groups_count_as_served_until_their_leases_expire() {
        let expiration = HybridTimestamp::MIN.plus_millis(5_000);
        let mut status = HeartbeatStatus {
            served: 7,
            ..HeartbeatStatus::default()
        };
        status.leases.batch_time = Some(HybridTimestamp::MIN);
        status.leases.expiration = Some(expiration);
        let member = Member {
            id: NodeId::from_halves(0, 1),
            is_up: true,
            is_leaving: false,
            stopped_predecessor: None,
            status: Some(status),
            heard_at: LocalTime::ZERO,
            is_status_outdated: false,
        };
        let end = expiration.time();
        let [short, long] = [1, 9].map(Duration::from_secs);
        assert_eq!(member.served_count(end - MILLISECOND, long), 7);
        assert_eq!(member.served_count(end, long), 0);
        // The reported expiration is 5 s after the batch, but with a lease interval of 1 s only
        // offers last that long. The accepted leases have expired, so no group counts as served.
        assert_eq!(member.served_count(end - MILLISECOND, short), 0);
    }
}
