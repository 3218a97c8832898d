//! [`AvailabilityCheck`]: a partition may be unserved only while the injected faults leave no
//! working driver, store and replica for it, plus the budget of those faults.
//!
//! The check compares each time without a server with the allowances of the [`FaultModel`].

mod group_outage;
mod misplaced;
mod repeated;

use std::mem;
use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, DurationExt, as_millis};
use leasehold_scenario::Action;
use serde::Serialize;

pub(crate) use crate::check::availability::group_outage::GroupOutage;
use crate::check::availability::misplaced::MisplacedLeases;
pub(crate) use crate::check::availability::misplaced::replicas_of;
use crate::check::availability::repeated::RepeatedOutages;
use crate::check::fault_model::FaultModel;
use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;
use crate::transcript::format_clock;

/// Time of all partitions between the first fault and the end of all faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct PartitionTime {
    /// The whole time.
    #[serde(rename = "total_ms", with = "as_millis")]
    pub total: Duration,
    /// The part in which an interruption would have been a violation.
    #[serde(rename = "demanded_ms", with = "as_millis")]
    pub demanded: Duration,
}

/// What the faults so far allow for an outage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OutageBudget {
    /// No fault explains its start.
    Unexplained,
    /// It must end by this time.
    Until(ClusterTime),
    /// Its deadline has passed, but the faults leave no working driver, store and replica.
    Suspended,
}

/// Checks the invariant `served-in-time`.
#[derive(Debug, Default)]
pub(crate) struct AvailabilityCheck {
    pub partition_time: PartitionTime,
    misplaced: MisplacedLeases,
    repeated: RepeatedOutages,
    /// The outages that the current event has ended.
    ended: Vec<GroupOutage>,
    has_timed_requests: bool,
    /// The highest rate at which a wall clock has run fast. A node can't distinguish that from
    /// many short freezes.
    drift_ppm: u64,
}

impl AvailabilityCheck {
    pub(crate) fn on_cluster_event(
        &mut self,
        now: ClusterTime,
        event: &ClusterEvent,
        model: &FaultModel,
    ) {
        let may_be_delayed = now < model.allowances.cluster.delays_until;
        self.misplaced.on_cluster_event(event, may_be_delayed);
        match event {
            ClusterEvent::OperationExecuted(operation) => match operation.action {
                Action::TimedRequests => self.has_timed_requests = true,
                Action::DriftClock => {
                    let ppm = operation.ppm().max(0).unsigned_abs();
                    self.drift_ppm = self.drift_ppm.max(ppm);
                }
                _ => {}
            },
            ClusterEvent::ServingStarted(starts) => {
                self.ended
                    .extend(starts.iter().map(|start| GroupOutage::ended_by(start, now)));
            }
            _ => {}
        }
    }

    /// Checks the outages that the current event has ended.
    pub(crate) fn check_ended(&mut self, cluster: &Cluster, model: &FaultModel) -> CheckResult {
        self.misplaced.update(cluster, model.budgets.last_expiry);
        if self.ended.is_empty() {
            return Ok(());
        }
        let ended = mem::take(&mut self.ended);
        self.check_outages(cluster, model, ended.into_iter())
    }

    /// Checks the outages that still last. Call it at the periodic event.
    pub(crate) fn check_lasting(
        &mut self,
        cluster: &Cluster,
        model: &FaultModel,
        counts: &CheckCounts,
    ) -> CheckResult {
        let demanded = demanded_groups(cluster, model);
        if demanded > 0 {
            counts.count(Invariant::ServedInTime);
        }
        if model.has_faults && cluster.healed_at().is_none() {
            let interval = cluster.first_scenario().timings.safe_time;
            self.partition_time.total += interval.times(cluster.group_count());
            self.partition_time.demanded += interval.times(demanded);
        }
        self.check_outages(cluster, model, GroupOutage::lasting(cluster))
    }

    fn check_outages(
        &mut self,
        cluster: &Cluster,
        model: &FaultModel,
        outages: impl Iterator<Item = GroupOutage>,
    ) -> CheckResult {
        let has_partial_faults = model.faults.has_partial_faults();
        for outage in outages {
            self.check_outage(cluster, model, outage, has_partial_faults)?;
        }
        Ok(())
    }

    /// An outage is a violation if nothing explains its start, or if it lasts beyond its deadline
    /// although a driver, the store and a replica work.
    fn check_outage(
        &mut self,
        cluster: &Cluster,
        model: &FaultModel,
        outage: GroupOutage,
        has_partial_faults: bool,
    ) -> CheckResult {
        let GroupOutage { group, since, .. } = outage;
        let now = cluster.now();
        let first = if outage.is_interruption() && has_partial_faults {
            self.repeated
                .merge(group, since, now, model.lease_interval() / 2)
        } else {
            since
        };
        // Finding the replicas is slow, and most outages are within their budget without the faults
        // of those.
        if self.is_explained(model, outage)
            && now <= self.deadline(model, outage, first, has_partial_faults, &[])
        {
            return Ok(());
        }
        let why = match self.budget(cluster, model, outage) {
            OutageBudget::Unexplained => {
                "no injected fault explains an interruption at that time".to_owned()
            }
            OutageBudget::Until(deadline) if now > deadline => format!(
                "a driver, the store and a replica were working, and the time allowed for recovery ended at {}",
                format_clock(deadline)
            ),
            _ => return Ok(()),
        };
        let from = format_clock(first);
        let to = format_clock(now);
        let what = if first < since {
            format!("{group} was interrupted at each renewal from {from} to {to}")
        } else {
            format!("no node has served {group} from {from} to {to}")
        };
        check_failed(Invariant::ServedInTime, Some(group), what, why)
    }

    /// The budget of an outage that lasts, or has just ended.
    pub(crate) fn budget(
        &self,
        cluster: &Cluster,
        model: &FaultModel,
        outage: GroupOutage,
    ) -> OutageBudget {
        let replicas = replicas_of(cluster, outage.group);
        if !self.is_explained(model, outage)
            && outage.server().is_some_and(|node| replicas.contains(&node))
        {
            return OutageBudget::Unexplained;
        }
        let has_partial_faults = model.faults.has_partial_faults();
        let first = if outage.is_interruption() && has_partial_faults {
            self.repeated.first_start(outage.group, outage.since)
        } else {
            outage.since
        };
        let deadline = self.deadline(model, outage, first, has_partial_faults, &replicas);
        if cluster.now() <= deadline || can_serve(cluster, model, &replicas) {
            OutageBudget::Until(deadline)
        } else {
            OutageBudget::Suspended
        }
    }

    fn is_explained(&self, model: &FaultModel, outage: GroupOutage) -> bool {
        let of_server = outage.server().map_or(ClusterTime::ZERO, |node| {
            model.allowances.of_node(node).interrupts_until
        });
        !outage.is_interruption()
            || self.misplaced.explains(outage.group, outage.since)
            || outage.since <= of_server.max(model.allowances.cluster.interrupts_until)
    }

    /// The end of the budget of an outage that counts from `first`. The fault of any of `replicas`
    /// may delay the next lease.
    fn deadline(
        &self,
        model: &FaultModel,
        outage: GroupOutage,
        first: ClusterTime,
        has_partial_faults: bool,
        replicas: &[usize],
    ) -> ClusterTime {
        let own = first + self.own_budget(model, outage, has_partial_faults);
        let nodes = replicas.iter().copied().chain(outage.server());
        nodes
            .map(|node| model.allowances.of_node(node).delays_until)
            .fold(
                own.max(model.allowances.cluster.delays_until),
                ClusterTime::max,
            )
    }

    /// For how long an outage may last without any allowance.
    fn own_budget(
        &self,
        model: &FaultModel,
        outage: GroupOutage,
        has_partial_faults: bool,
    ) -> Duration {
        if has_partial_faults || !model.budgets.is_latency_steady {
            model.budgets.slow_recovery
        } else if outage.last_server.is_none() {
            model.budgets.grant
        } else {
            // A node whose wall clock runs fast stops serving a little earlier.
            let mut drifting = 2 * model.budgets.clock_step;
            // The deadline of a timed request does not follow a cluster time that runs fast.
            if self.has_timed_requests {
                drifting += model.lease_interval();
            }
            let drift = Duration::from_micros(drifting.micros() * self.drift_ppm / 1_000_000);
            model.budgets.handover + drift
        }
    }
}

/// Number of groups that are served, and that no fault may interrupt now.
fn demanded_groups(cluster: &Cluster, model: &FaultModel) -> u64 {
    let now = cluster.now();
    if now <= model.allowances.cluster.interrupts_until {
        return 0;
    }
    let mut excused = cluster.unserved_count();
    for (allowance, node) in model.allowances.nodes.iter().zip(cluster.nodes()) {
        if now <= allowance.interrupts_until
            && !node.is_paused()
            && let Some((replica, time)) = node.replica(now)
        {
            excused += replica.served_rows(time).count();
        }
    }
    cluster.group_count().saturating_sub(excused as u64)
}

/// Whether the faults leave a working driver, store and replica for a group with these replicas.
fn can_serve(cluster: &Cluster, model: &FaultModel, replicas: &[usize]) -> bool {
    // Ignite's driver offers leases to any node in the topology, also to one that it does not
    // reach.
    let avoids_faulty_nodes = cluster.scenario().rules().tracks_node_health;
    (avoids_faulty_nodes || !model.faults.has_partial_faults())
        && !model.faults.driver(model.active).is_watch_late
        && model.faults.can_serve(replicas)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_fault_of_a_replica_extends_the_deadline() {
        let at_us = ClusterTime::from_micros;
        let us = Duration::from_micros;
        let mut model = FaultModel::default();
        model.budgets.is_latency_steady = true;
        model.budgets.grant = us(10);
        model.allowances.nodes = vec![Default::default(); 2];
        model.allowances.nodes[1].delays_until = at_us(500);
        let outage = GroupOutage {
            group: "table/1/0".parse().unwrap(),
            since: at_us(100),
            last_server: None,
        };
        let check = AvailabilityCheck::default();
        assert_eq!(
            check.deadline(&model, outage, at_us(100), false, &[0]),
            at_us(110)
        );
        assert_eq!(
            check.deadline(&model, outage, at_us(100), false, &[0, 1]),
            at_us(500)
        );
    }
}
