//! What a node knows of its *service*, which is the program that answers requests under the node's
//! leases, such as a database.
//!
//! The service affects the leases in three ways. If it fails its health checks, the node reports
//! that, and its leases move to other nodes. It can ask for time to get ready before the node
//! accepts a lease (see [`Readiness`]). And a service in another process gets *timed requests*: the
//! node tells it until when it may serve, and counts a request as running until then.

use std::collections::BTreeSet;

use leasehold_exchange::message::MAX_ROWS_PER_PACKET;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::LeaseId;
use leasehold_format::model::time::LocalTime;

use crate::replica::{Input, Output};

/// The node's service counts as down when it has failed this many health checks in a row.
const MAX_FAILED_CHECKS: u32 = 2;

/// Determines how soon a node is ready for a new lease. Until it is ready, the node neither accepts
/// the offer nor answers the Prepare of a handover. The program that answers requests under the
/// node's leases (its *service*) may need that time, for example to load the group's data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Readiness {
    /// The node is ready at once, because its service needs no preparation.
    #[default]
    Immediate,
    /// The node is ready when the program that runs it calls
    /// [`Node::on_ready`](super::Node::on_ready) for the group.
    Confirmed,
    /// The node is ready after a random time, which simulates a replica that has to catch up with
    /// its group's data.
    Simulated,
}

/// Settings about the service of a node, which is the program that answers requests under the
/// node's leases.
#[derive(Clone, Debug, Default)]
pub struct ServiceConfig {
    /// The address at which clients reach the service. The node sends it to the drivers, which
    /// pass it on to clients unchanged.
    pub address: Option<String>,
    /// Whether the service has health checks. If so, it counts as down from the node's start until
    /// the first check has succeeded.
    pub is_checked: bool,
    /// Whether the node waits for the service to get ready before it takes a new lease.
    pub readiness: Readiness,
}

/// The state of the program that answers requests under the node's leases: whether it is healthy,
/// for which new leases it is still getting ready, and until when it has been allowed to serve.
#[derive(Debug, Default)]
pub(crate) struct Service {
    /// The number of health checks that have failed since the last success.
    failed_checks: u32,
    /// The offers that the node can't accept until the service is ready, each as the start of the
    /// offered lease.
    offered: GroupMap<HybridTimestamp>,
    /// The handovers to this node for which the service is not ready yet, each as the start of the
    /// present holder's lease.
    handovers: GroupMap<HybridTimestamp>,
    /// Until when the node has allowed the service to serve each group. The node counts one
    /// request of the group as running until then (a *timed request*).
    request_ends: GroupMap<LocalTime>,
    /// The entries of `request_ends`, ordered by time, so that the next one to end is the first.
    requests: BTreeSet<(LocalTime, GroupId)>,
}

impl Service {
    pub(crate) fn new(config: &ServiceConfig) -> Self {
        Self {
            failed_checks: u32::from(config.is_checked) * MAX_FAILED_CHECKS,
            ..Self::default()
        }
    }

    pub(crate) fn is_down(&self) -> bool {
        self.failed_checks >= MAX_FAILED_CHECKS
    }

    /// Records the result of a health check. Returns true if this result changes whether the
    /// service counts as down.
    #[inline]
    pub(crate) fn record_check(&mut self, is_healthy: bool) -> bool {
        let was_down = self.is_down();
        self.failed_checks = if is_healthy {
            0
        } else {
            self.failed_checks.saturating_add(1)
        };
        self.is_down() != was_down
    }

    /// Takes out of the replica's `outputs` those that ask for a group's data to be brought up to
    /// date, and remembers them until [`release`](Self::release).
    ///
    /// Returns the groups for which the service must get ready, in ascending order. A group is left
    /// out if the service is already getting ready for the same lease.
    pub(crate) fn hold_back(&mut self, outputs: &mut Vec<Output>) -> Vec<GroupId> {
        let mut groups = Vec::new();
        let mut add = |known: &mut GroupMap<_>, group, start| {
            if known.insert(group, start) != Some(start) {
                groups.push(group);
            }
        };
        outputs.retain(|output| {
            match output {
                Output::CatchUp(group, start) => add(&mut self.offered, *group, *start),
                Output::Prepare(leases) => leases
                    .iter()
                    .for_each(|lease| add(&mut self.handovers, lease.group, lease.start)),
                _ => return true,
            }
            false
        });
        groups.sort_unstable();
        groups
    }

    /// Records that the service is ready for these groups. Returns the inputs that let the replica
    /// continue with their offers and handovers, which [`hold_back`](Self::hold_back) has held up.
    pub(crate) fn release(&mut self, groups: &[GroupId]) -> Vec<Input> {
        let (mut inputs, mut leases) = (Vec::new(), Vec::new());
        for &group in groups {
            inputs.extend(
                self.offered
                    .remove(&group)
                    .map(|start| Input::CaughtUp(group, start)),
            );
            leases.extend(
                self.handovers
                    .remove(&group)
                    .map(|start| LeaseId { group, start }),
            );
        }
        leases.sort_unstable();
        inputs.extend(
            leases
                .chunks(MAX_ROWS_PER_PACKET)
                .map(|chunk| Input::Prepared(chunk.into())),
        );
        inputs
    }

    /// Records that the node has allowed the service to serve the group until `end`. The node
    /// counts this as one running request per group (a *timed request*). Returns true if the group
    /// already had one, which then lasts until the later of the two ends.
    pub(crate) fn extend_request(&mut self, group: GroupId, end: LocalTime) -> bool {
        let known = self.request_ends.get_or_default(group);
        let had_request = self.requests.remove(&(*known, group));
        *known = end.max(*known);
        self.requests.insert((*known, group));
        had_request
    }

    pub(crate) fn next_request_end(&self) -> Option<LocalTime> {
        self.requests.first().map(|(end, _)| *end)
    }

    /// Removes one timed request whose time is over, and returns its group. `None` if there is
    /// none.
    pub(crate) fn take_ended_request(&mut self, now: LocalTime) -> Option<GroupId> {
        self.next_request_end().filter(|end| *end <= now)?;
        let (_, group) = self.requests.pop_first()?;
        self.request_ends.remove(&group);
        Some(group)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn one_failed_check_is_tolerated_except_at_the_start() {
        let mut service = Service::new(&ServiceConfig {
            is_checked: true,
            ..ServiceConfig::default()
        });
        let is_down = [false, true, false, true, false, false, true].map(|is_healthy| {
            service.record_check(is_healthy);
            service.is_down()
        });
        assert_eq!(is_down, [true, false, false, false, false, true, false]);
    }

    #[test]
    fn timed_requests_of_a_group_end_once_at_the_latest_time() {
        let mut service = Service::default();
        let group = "table/1/0".parse().unwrap();
        assert_eq!(
            [5, 9, 7].map(|end| service.extend_request(group, LocalTime::from_millis(end))),
            [false, true, true]
        );
        assert_eq!(
            [8, 9, 9].map(|now| service.take_ended_request(LocalTime::from_millis(now))),
            [None, Some(group), None]
        );
    }
}
