//! Checks that each outage has a reason, and ends in time. This is the invariant `served-in-time`.
//!
//! A partition may lose its server only because of an injected fault, or as planned. It must then
//! be served again within the budget, unless the faults leave it without a working driver, store or
//! replica. The [`FaultModel`] supplies the *allowances*, which are the deadlines until which the
//! faults permit outages to start and to last.
//!
//! The `Checker` calls [`AvailabilityCheck`] after each event for the outages that have just ended,
//! and periodically for those that go on.
//!
//! A driver works if it runs with a correct clock, has working links to the store and to the
//! replica, and has no fault of its writes or its watch. A replica works if its node runs with a
//! correct clock and a healthy service, and is not leaving the cluster.
//!
//! If the active driver can't reach any replica of a partition, a standby may be able to help. But
//! the standby only takes over if it reaches more nodes in total. Otherwise, the checker allows the
//! partition to stay unserved.
//!
//! If the link between the driver and a holder stays faulty but another replica works, the cluster
//! must recover without that link. The link may cause several outages, each with its own budget,
//! but outages that are less than half a lease interval apart count as one. The model `ignite-3`
//! does not have to recover until the fault has ended.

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

/// Shows how strictly a run has tested availability. If faults permit outages nearly all the time,
/// `demanded` is much less than `total`, and passing the check means little. Both times are summed
/// over all partitions, from the first fault until `heal` or the end of the run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct PartitionTime {
    /// The time from the first fault until `heal` or the end of the run, multiplied by the number
    /// of partitions.
    #[serde(rename = "total_ms", with = "as_millis")]
    pub total: Duration,
    /// The part of `total` in which a partition was served, and no fault would have explained an
    /// interruption.
    #[serde(rename = "demanded_ms", with = "as_millis")]
    pub demanded: Duration,
}

/// For how long an outage may last, given the faults so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OutageBudget {
    /// The outage should not have started, because no fault explains it.
    Unexplained,
    /// The outage must end by this time. A further fault can move the deadline.
    Until(ClusterTime),
    /// The deadline has passed, but the outage may go on, because the partition lacks a working
    /// driver, store or replica.
    Suspended,
}

/// Checks the invariant `served-in-time`: an injected fault must explain each interruption, and
/// each outage must end within its budget.
#[derive(Debug, Default)]
pub(crate) struct AvailabilityCheck {
    pub partition_time: PartitionTime,
    misplaced: MisplacedLeases,
    repeated: RepeatedOutages,
    /// The outages that the current event has ended.
    ended: Vec<GroupOutage>,
    has_timed_requests: bool,
    /// The highest rate at which the fault `drift-clock` has made a wall clock run fast, in parts
    /// per million. A node with such a clock must assume that its machine is often frozen for a
    /// moment. The node adds the length of these supposed freezes to its estimate of the driver's
    /// clock, and so stops serving a little before its lease expires.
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

    /// Checks the outages of the partitions that are still unserved. Call it at each periodic
    /// `Event::SafeTime`, because it also adds the interval between two such events to
    /// `partition_time`.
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
        // A fault such as a slow link can interrupt a partition briefly at each renewal. The budget
        // then counts from the first of these outages. Otherwise each one would be short enough,
        // and a driver that never moves the lease to a better node would pass the check.
        let first = if outage.is_interruption() && has_partial_faults {
            self.repeated
                .merge(group, since, now, model.lease_interval() / 2)
        } else {
            since
        };
        // This early return only saves time. `budget` would accept the outage too, but it has to
        // look up the partition's replicas, which is slow. Faults of the replicas can only extend
        // the deadline, and most outages end before even the unextended deadline.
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

    /// Decides for how long an outage may last. The outage must still be going on, or must have
    /// ended with the current event.
    pub(crate) fn budget(
        &self,
        cluster: &Cluster,
        model: &FaultModel,
        outage: GroupOutage,
    ) -> OutageBudget {
        let replicas = replicas_of(cluster, outage.group);
        // If the last server has no replica of the partition any more, the driver had to end its
        // lease, so the interruption needs no fault.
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

    /// Whether an outage was allowed to start. That is the case for a planned move, for a partition
    /// that waits for its first lease, if the holder had lost its replica, and if a fault of the
    /// holder or of the whole cluster permitted interruptions at that time.
    fn is_explained(&self, model: &FaultModel, outage: GroupOutage) -> bool {
        let of_server = outage.server().map_or(ClusterTime::ZERO, |node| {
            model.allowances.of_node(node).interrupts_until
        });
        !outage.is_interruption()
            || self.misplaced.explains(outage.group, outage.since)
            || outage.since <= of_server.max(model.allowances.cluster.interrupts_until)
    }

    /// The time by which an outage must end. `first` is its start, or the start of the series of
    /// outages to which it belongs. Faults of the cluster, of the last server, and of the nodes in
    /// `replicas` extend the deadline, because each of them can delay the next lease.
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
            .fold(own, ClusterTime::max)
            .max(model.allowances.cluster.delays_until)
    }

    /// For how long an outage may last even if no fault has set a later deadline. Normally this is
    /// the time for a handover, or for a grant if the partition is new.
    fn own_budget(
        &self,
        model: &FaultModel,
        outage: GroupOutage,
        has_partial_faults: bool,
    ) -> Duration {
        if has_partial_faults || !model.budgets.is_latency_steady {
            // With a lossy link or a widely varying latency, any message can be late and a takeover
            // can happen at any moment, even in the middle of a handover.
            model.budgets.slow_recovery
        } else if outage.last_server.is_none() {
            model.budgets.grant
        } else {
            // If the old holder's wall clock runs fast, it stops serving a little early, so the
            // partition is unserved for longer. The clock's error builds up until the node corrects
            // its time from the driver's, and `drifting` is the longest time for that. See the
            // scenario `fast-wall-clock`.
            let mut drifting = 2 * model.budgets.clock_step;
            // With the operation `timed-requests`, clients get guards whose deadlines are up to a
            // lease interval ahead, and the next holder must wait for these deadlines. So the error
            // of a fast clock can build up for one more lease interval.
            // The test `timed_requests_hardly_delay_a_handover` reaches this.
            if self.has_timed_requests {
                drifting += model.lease_interval();
            }
            let drift = Duration::from_micros(drifting.micros() * self.drift_ppm / 1_000_000);
            model.budgets.handover + drift
        }
    }
}

/// The number of partitions that are being served, and that no fault is allowed to interrupt now.
fn demanded_groups(cluster: &Cluster, model: &FaultModel) -> u64 {
    let now = cluster.now();
    if now <= model.allowances.cluster.interrupts_until {
        return 0;
    }
    let mut exempt = cluster.unserved_count();
    for (allowance, node) in model.allowances.nodes.iter().zip(cluster.nodes()) {
        if now <= allowance.interrupts_until
            && !node.is_paused()
            && let Some((replica, time)) = node.replica(now)
        {
            exempt += replica.served_rows(time).count();
        }
    }
    cluster.group_count().saturating_sub(exempt as u64)
}

/// Whether the cluster must be able to serve a partition whose replicas are on these nodes, in
/// spite of the faults that are in effect.
fn can_serve(cluster: &Cluster, model: &FaultModel, replicas: &[usize]) -> bool {
    // Ignite's driver offers leases to any node that is up, even to one that it can't reach. So in
    // the model `ignite-3`, the cluster need not recover while a fault such as a cut link lasts.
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
        let deadline = |replicas| check.deadline(&model, outage, at_us(100), false, replicas);
        assert_eq!(deadline(&[0]), at_us(110));
        assert_eq!(deadline(&[0, 1]), at_us(500));
    }
}
