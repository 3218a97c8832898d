//! [`LivenessCheck`]: a disturbance that repeats for ever, but costs no lease, must not block other
//! work.
//!
//! `FaultModel` gives each fault a new budget, so it demands nothing while a fault keeps returning.
//! This check ignores the repetitions. As long as the leases are renewed in time, a failover, a
//! drain and a new table must finish within one budget. The idea is that of the liveness mode of
//! TigerBeetle's simulator.

use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_scenario::{Action, Operation, Parameter};

use crate::check::availability::{GroupOutage, replicas_of};
use crate::check::fault_model::FaultModel;
use crate::check::faults::NodeFaults;
use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;
use crate::transcript::format_clock;

/// All times are true time.
#[derive(Debug, Default)]
pub(crate) struct LivenessCheck {
    /// The longest period of the disturbances that repeat. `None` if there are none.
    period: Option<Duration>,
    /// Since when the leases have been renewed in time, and nothing but the disturbance has
    /// happened.
    steady_since: ClusterTime,
    /// Whether a disturbance hits drivers or their links, so that any number of takeovers may be
    /// needed.
    are_drivers_disturbed: bool,
    /// Whether a driver has become active since the last event that can explain that.
    has_takeover: bool,
    /// The faults of the nodes at the last check.
    nodes: Vec<NodeFaults>,
}

/// Whether an operation keeps disturbing the work of the drivers with the store, without ending a
/// driver or losing a write.
fn is_repeated_disturbance(operation: &Operation) -> bool {
    let is_store = |end: &Option<String>| end.as_deref() == Some("store");
    let disturbs_store = match operation.action {
        Action::StallStore
        | Action::CrashStore
        | Action::FillStore
        | Action::SlowStore
        | Action::DropAck
        | Action::PauseDriver => true,
        Action::Clog | Action::Cut | Action::Partition => {
            is_store(&operation.from) || is_store(&operation.to)
        }
        _ => false,
    };
    disturbs_store && operation.every.is_some()
}

impl LivenessCheck {
    pub(crate) fn on_cluster_event(&mut self, cluster: &Cluster, event: &ClusterEvent) {
        let now = cluster.now();
        match event {
            ClusterEvent::OperationExecuted(operation) if is_repeated_disturbance(operation) => {
                self.are_drivers_disturbed |= matches!(
                    operation.action,
                    Action::PauseDriver | Action::Clog | Action::Cut | Action::Partition
                );
                // Ignite's driver repeats no offer, so it promises no such budget.
                if cluster.scenario().rules().repeats_offers {
                    self.period = self.period.max(operation.every);
                }
            }
            // Requests of clients change nothing in the cluster.
            ClusterEvent::OperationExecuted(operation)
                if operation.action != Action::TimedRequests =>
            {
                let is_lasting = operation.action.takes(Parameter::For);
                let length = if is_lasting {
                    operation.duration()
                } else {
                    Duration::ZERO
                };
                self.restart_at(now + length);
            }
            // A driver that becomes active must wait for lost leases. But a disturbance of the
            // store itself is no reason to replace the driver again and again.
            ClusterEvent::Driver(_, DriverEvent::Active { .. })
                if self.are_drivers_disturbed || !self.has_takeover =>
            {
                self.restart_at(now);
                self.has_takeover = true;
            }
            ClusterEvent::MemberState(..) | ClusterEvent::ReplicasMoved => self.restart_at(now),
            ClusterEvent::ServingStarted(starts) if self.period.is_some() => {
                for start in starts.iter() {
                    self.on_outage(GroupOutage::ended_by(start, now));
                }
            }
            ClusterEvent::Healed => self.period = None,
            _ => {}
        }
    }

    fn restart_at(&mut self, time: ClusterTime) {
        if time > self.steady_since {
            self.steady_since = time;
            self.has_takeover = false;
        }
    }

    /// An interruption shows that a node or a renewal has failed.
    fn on_outage(&mut self, outage: GroupOutage) {
        if outage.is_interruption() {
            self.restart_at(outage.since);
        }
    }

    /// Checks the outages and the drains. Call it at the periodic event.
    pub(crate) fn check(
        &mut self,
        cluster: &Cluster,
        fault_model: &FaultModel,
        counts: &CheckCounts,
    ) -> CheckResult {
        let Some(period) = self.period else {
            return Ok(());
        };
        let now = cluster.now();
        let is_any_served = (cluster.unserved_count() as u64) < cluster.group_count();
        if !is_any_served
            || fault_model.are_reports_disturbed()
            || self.nodes != fault_model.faults.nodes
        {
            self.nodes.clone_from(&fault_model.faults.nodes);
            self.restart_at(now);
        }
        for outage in GroupOutage::lasting(cluster) {
            self.on_outage(outage);
        }
        let budget = fault_model.budgets.under_disturbance(period);
        if now <= self.steady_since + budget {
            return Ok(());
        }

        counts.count(Invariant::ServedInTime);
        for GroupOutage { group, since, .. } in GroupOutage::lasting(cluster) {
            if now > since + budget && has_successor(cluster, fault_model, group) {
                let outage = format!("no node has served {group} since {}", format_clock(since));
                return self.fail(Invariant::ServedInTime, group, outage);
            }
        }

        // Another wave of moves may have begun just before the drain.
        let waves = 1 + cluster
            .group_count()
            .div_ceil(cluster.scenario().limits.wave_moves as u64);
        if now <= self.steady_since + budget.times(waves) {
            return Ok(());
        }
        for name in cluster.member_states().draining() {
            counts.count(Invariant::DrainsEnd);
            let running = cluster.node(&name).filter(|node| !node.is_paused());
            let Some((replica, time)) = running.and_then(|node| node.replica(now)) else {
                continue;
            };
            let mut served = replica.served_rows(time).map(|row| row.group());
            if let Some(group) = served.find(|group| has_successor(cluster, fault_model, *group)) {
                let kept = format!("the draining {name} still serves {group}");
                return self.fail(Invariant::DrainsEnd, group, kept);
            }
        }
        Ok(())
    }

    fn fail(&self, invariant: Invariant, group: GroupId, what: String) -> CheckResult {
        let steady = format!(
            "despite a repeated disturbance, the leases have been renewed in time since {}",
            format_clock(self.steady_since)
        );
        check_failed(invariant, Some(group), steady, what)
    }
}

/// Whether a working node that is not draining has a replica of a group.
fn has_successor(cluster: &Cluster, fault_model: &FaultModel, group: GroupId) -> bool {
    replicas_of(cluster, group)
        .into_iter()
        .any(|index| fault_model.can_take_leases(cluster, index))
}
