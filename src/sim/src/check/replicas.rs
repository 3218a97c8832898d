//! [`ReplicaCheck`]: without faults, the replicas are on the nodes that run.
//!
//! The check of availability takes the replicas from the record. This one checks the record against the processes.

use leasehold_driver::catalog::members::MemberState;
use leasehold_format::model::time::{MICROS_PER_MILLI, Micros, micros};
use leasehold_scenario::Operation;

use crate::check::Invariant;
use crate::check::availability::{AvailabilityCheck, replicas_of};
use crate::check::faults::{DriverFaults, Faults};
use crate::check::violation::{CheckCounts, CheckResult, check_failed, format_true_time};
use crate::cluster::Cluster;
use crate::cluster::process::NodeProcess;

#[derive(Debug, Default)]
pub(crate) struct ReplicaCheck {
    /// Since when no operation has run, and no fault has begun, lasted or ended.
    unchanged_since: Micros,
    faults: Faults,
    /// The last start of a driver, or the end of the last fault. A driver may not know of an earlier stop of a node.
    connected_since: Micros,
    checked_at: Micros,
}

impl ReplicaCheck {
    pub(crate) fn on_operation(&mut self, now: Micros, operation: &Operation) {
        self.unchanged_since = now;
        if operation.action.is_fault() && operation.action.settings().contains(&"for") {
            self.connected_since = self.connected_since.max(now + micros(operation.duration()));
        }
    }

    pub(crate) fn on_driver_up(&mut self, now: Micros) {
        self.connected_since = self.connected_since.max(now);
    }

    pub(crate) fn check(
        &mut self,
        cluster: &Cluster,
        availability: &AvailabilityCheck,
        counts: &CheckCounts,
    ) -> CheckResult {
        let now = cluster.now();
        let faults = &availability.faults;
        let budgets = &availability.budgets;
        if now < self.checked_at + availability.timings.tick_ms * MICROS_PER_MILLI {
            return Ok(());
        }
        self.checked_at = now;
        let is_impaired = availability.quiet_since().is_none()
            || faults.is_store_down
            || !budgets.can_renew
            || faults.driver(availability.active) != DriverFaults::default();
        if is_impaired || self.faults != *faults {
            self.unchanged_since = now;
            self.faults = faults.clone();
        }
        let since = self.unchanged_since;
        let states = cluster.member_states();
        let works = |node: &NodeProcess| {
            faults
                .nodes
                .get(node.index)
                .is_some_and(|faults| faults.works_with(availability.active))
                && states.of(&node.name) != MemberState::Removing
        };
        let Some(quiet_for) = now
            .checked_sub(since + budgets.slow_recovery)
            .filter(|_| cluster.nodes().iter().any(works))
        else {
            return Ok(());
        };
        counts.count(Invariant::ReplicasKept);
        let is_overdue = cluster
            .scenario()
            .failures
            .replace_after_ms
            .is_some_and(|millis| quiet_for > millis * MICROS_PER_MILLI);
        for node in cluster.nodes() {
            let is_last_replica = || {
                cluster.serving().unserved().any(|(group, _)| {
                    let replicas = replicas_of(cluster, group);
                    replicas.contains(&node.index)
                        && replicas
                            .iter()
                            .all(|index| cluster.nodes()[*index].id().is_none())
                })
            };
            let is_stop_known = node
                .leaving_since
                .is_some_and(|at| at > self.connected_since + budgets.slow_recovery);
            let what = match cluster.catalog().nodes().binary_search(&node.name).is_ok() {
                false if works(node) => "runs, and has no replicas",
                true if node.id().is_none() && is_overdue => {
                    "is down for longer than replace-after, and has replicas"
                }
                true if is_stop_known && is_last_replica() => {
                    "has stopped, and is the last replica of a partition"
                }
                _ => continue,
            };
            return check_failed(
                Invariant::ReplicasKept,
                None,
                format!("there has been no fault since {}", format_true_time(since)),
                format!("{} {what}", node.name),
            );
        }
        Ok(())
    }
}
