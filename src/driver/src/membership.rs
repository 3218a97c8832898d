//! Which nodes are up, as one driver sees them on its own connections.
//!
//! A node is up from its first heartbeat that shows that it has the driver's time. It is down when
//! there was no such heartbeat for the detection time, when it announces its end, or when another
//! process connects under its name.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_exchange::message::HeartbeatStatus;
use leasehold_format::model::ids::{Incarnation, NodeId, NodeName};
use leasehold_format::model::time::{ClusterTime, LocalTime};
use leasehold_injected_bugs::inject;

/// The latest incarnation of a node that has connected.
#[derive(Clone, Copy, Debug)]
pub struct Member {
    /// Its id.
    pub id: NodeId,
    /// Whether it may hold leases.
    pub is_up: bool,
    /// Whether it has announced its end. It serves until its leases expire.
    pub is_leaving: bool,
    /// The previous incarnation, if that has announced its end.
    predecessor: Option<NodeId>,
    /// Its last status; `None` if it has been silent for the detection time.
    pub status: Option<HeartbeatStatus>,
    /// When its last heartbeat arrived.
    pub heard_at: LocalTime,
    /// Whether `status` is from before the driver's clock was last set.
    pub(crate) is_status_outdated: bool,
}

impl Member {
    /// Number of groups that it serves by its last report; 0 if the renewal in that report has
    /// expired.
    ///
    /// The reported expiration can be that of offers, which is minutes ahead. So a batch counts for
    /// at most `lease_interval`.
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

    /// Whether this incarnation or the previous one has this id and has announced its end.
    pub fn has_left(&self, id: NodeId) -> bool {
        (self.id == id && self.is_leaving) || self.predecessor == Some(id)
    }
}

/// The nodes that have connected to a driver.
#[derive(Debug, Default)]
pub(crate) struct Membership {
    members: BTreeMap<NodeName, Member>,
    /// Nodes that have come up (true) or gone down since [`take_changes`](Self::take_changes).
    changes: Vec<(Incarnation, bool)>,
    /// The time-out in use.
    timeout: Duration,
    /// When that time-out was last passed to [`expire`](Self::expire).
    timeout_given_at: LocalTime,
}

impl Membership {
    pub(crate) fn members(&self) -> &BTreeMap<NodeName, Member> {
        &self.members
    }

    pub(crate) fn take_changes(&mut self) -> Vec<(Incarnation, bool)> {
        std::mem::take(&mut self.changes)
    }

    /// Records a heartbeat. Returns whether the node has announced its end.
    ///
    /// If the round trip is too long, the heartbeat has no time. Such a node can't serve, so it
    /// does not count as heard.
    pub(crate) fn record_heartbeat(
        &mut self,
        now: LocalTime,
        node: &Incarnation,
        status: HeartbeatStatus,
    ) -> bool {
        self.update(now, node, |member| {
            if status.sent.is_some() {
                member.heard_at = now;
                member.status = Some(status);
                member.is_status_outdated = false;
                member.is_up = !member.is_leaving;
            }
        })
    }

    pub(crate) fn record_leaving(&mut self, now: LocalTime, node: &Incarnation) {
        self.update(now, node, |member| {
            member.is_leaving = true;
            member.is_up = false;
        });
    }

    /// Changes a member, which is added if it is new. Returns whether the node has announced its
    /// end.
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
            predecessor: None,
            status: None,
            heard_at: now,
            is_status_outdated: false,
        };
        // `entry` alone would clone the name for each heartbeat.
        let member = match self.members.get_mut(&node.name) {
            Some(member) => member,
            None => self.members.entry(node.name.clone()).or_insert(new),
        };
        if member.id != node.id {
            let Member {
                id,
                is_up,
                is_leaving,
                ..
            } = std::mem::replace(member, new);
            if is_leaving {
                member.predecessor = Some(id);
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

    /// Forgets a node that is no longer in the cluster. One that is up first counts as leaving,
    /// because it has not failed.
    pub(crate) fn remove(&mut self, now: LocalTime, name: &NodeName) {
        match self.members.get(name).filter(|member| member.is_up) {
            Some(&Member { id, .. }) => {
                let name = name.clone();
                self.record_leaving(now, &Incarnation { name, id });
            }
            None => {
                self.members.remove(name);
            }
        }
    }

    /// Marks the nodes as down that have not been heard for `timeout`. A shorter time-out applies
    /// only after the previous one has passed, because nodes must first learn to send heartbeats
    /// more often.
    pub(crate) fn expire(&mut self, now: LocalTime, timeout: Duration) {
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

    /// Marks the statuses so far as outdated, because the driver's clock was set.
    pub(crate) fn on_clock_set(&mut self) {
        for member in self.members.values_mut() {
            member.is_status_outdated = true;
        }
    }

    /// Whether more than half of the statuses are from after the driver's clock was last set.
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

    /// The driver was paused for this time and could not hear any node.
    pub(crate) fn skip(&mut self, pause: Duration) {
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

    /// The status of a silent node outlasts its leases if the detection time is long.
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
            predecessor: None,
            status: Some(status),
            heard_at: LocalTime::ZERO,
            is_status_outdated: false,
        };
        let end = expiration.time();
        let [short, long] = [1, 9].map(Duration::from_secs);
        assert_eq!(member.served_count(end - MILLISECOND, long), 7);
        assert_eq!(member.served_count(end, long), 0);
        // With a shorter lease interval, only offers can have this expiration.
        assert_eq!(member.served_count(end - MILLISECOND, short), 0);
    }
}
