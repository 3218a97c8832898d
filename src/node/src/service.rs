//! `Service`: the program that serves requests under the leases of a node.

use std::collections::BTreeSet;

use leasehold_exchange::message::MAX_ROWS_PER_PACKET;
use leasehold_format::model::group_map::GroupMap;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::LeaseId;
use leasehold_format::model::time::LocalTime;

use crate::replica::{Input, Output};

/// Number of successive failed checks after which the service counts as down.
const MAX_FAILED_CHECKS: u32 = 2;

/// When a node is ready for a new lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Readiness {
    /// At once.
    #[default]
    Immediate,
    /// When the owner calls [`Node::on_ready`](super::Node::on_ready).
    Confirmed,
    /// After a random time, as a simulated replica that catches up.
    Simulated,
}

/// Settings of the service of a node.
#[derive(Clone, Debug, Default)]
pub struct ServiceConfig {
    /// Where its clients reach it. Drivers pass it on unchanged.
    pub address: Option<String>,
    /// Whether it counts as down until a check has succeeded.
    pub is_checked: bool,
    /// When it is ready for a new lease.
    pub readiness: Readiness,
}

/// What a node knows of its service.
#[derive(Debug, Default)]
pub(crate) struct Service {
    failed_checks: u32,
    /// The starts of the offered leases that the service is not ready for.
    offered: GroupMap<HybridTimestamp>,
    /// The starts of the leases that the node is to succeed, while the service is not ready for
    /// them.
    preceding: GroupMap<HybridTimestamp>,
    /// The end of each group's request that ends by itself.
    request_ends: GroupMap<LocalTime>,
    /// The requests that end by themselves, ordered by their end.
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

    /// Returns whether the check changes [`is_down`](Self::is_down).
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

    /// Removes the outputs that wait for the service. Returns their groups, without those of
    /// repeated outputs.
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
                    .for_each(|lease| add(&mut self.preceding, lease.group, lease.start)),
                _ => return true,
            }
            false
        });
        groups.sort_unstable();
        groups
    }

    /// The service is ready for these groups. Returns the inputs for the replica.
    pub(crate) fn release(&mut self, groups: &[GroupId]) -> Vec<Input> {
        let (mut inputs, mut leases) = (Vec::new(), Vec::new());
        for &group in groups {
            inputs.extend(
                self.offered
                    .remove(&group)
                    .map(|start| Input::CaughtUp(group, start)),
            );
            leases.extend(
                self.preceding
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

    /// Lets the request of a group last at least until `end`. Returns whether the group had one
    /// already.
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

    /// Removes a request that has ended, and returns its group.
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
