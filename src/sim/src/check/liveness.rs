//! Checks that the cluster makes progress while a small fault keeps repeating.
//!
//! Suppose that the store stalls for a moment every two seconds. No lease lapses, but a failover
//! might never finish. The availability check would not notice, because `FaultModel` gives each
//! stall a new budget. This file calls such a repeating fault a *disturbance*, and ignores its
//! repetitions. As long as the leases are renewed in time, a failover, a drain and a new table must
//! finish within one budget.
//!
//! The idea comes from the liveness mode of TigerBeetle's simulator.
//!
//! With several drivers, repeated crashes of the store are not covered, because a driver must take
//! each of them for a possible restore.
//!
//! With the default timings, the budget is 14.9 s plus three periods of the disturbance. A drain
//! has this budget for each wave of moves, and once more. A takeover starts the budget again,
//! because its wait is needed. But if only the store is disturbed, the check allows for just one
//! takeover.

use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_scenario::{Action, Operation, Parameter};

use crate::check::availability::GroupOutage;
use crate::check::fault_model::FaultModel;
use crate::check::faults::NodeFaults;
use crate::check::quiet::{has_successor, max_waves, movable_lease};
use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;
use crate::transcript::format_clock;

/// Checks that outages and drains end while a small fault, such as a short stall of the store,
/// keeps repeating. All times are on the simulator's exact clock.
#[derive(Debug, Default)]
pub(crate) struct LivenessCheck {
    /// The time between two repetitions of the fault, or the longest such time if several faults
    /// repeat. `None` if no fault repeats, which turns the check off.
    period: Option<Duration>,
    /// Outages and drains must end within one budget after this time. It is the last time at which
    /// a lease lapsed, or anything other than the repeating faults happened.
    budget_start: ClusterTime,
    /// Whether a repeating fault hits a driver or its link to the store. A correct cluster can
    /// then need any number of takeovers, so each takeover moves `budget_start`.
    are_drivers_disturbed: bool,
    /// Whether `budget_start` was last moved by a takeover. If so, a further takeover does not
    /// move it again, unless `are_drivers_disturbed` is set.
    has_had_takeover: bool,
    /// The faults of the nodes at the last check. When they change, `budget_start` moves to the
    /// present time.
    nodes: Vec<NodeFaults>,
}

/// Whether an operation of the scenario repeats, and each time briefly keeps a driver from using
/// the store. A repeated crash of a driver or a repeated restore does not count, because such a
/// fault is too large to demand progress. With several drivers, neither does a crash of the store,
/// because a driver can't tell it from a restore that has erased a takeover.
fn is_repeated_disturbance(cluster: &Cluster, operation: &Operation) -> bool {
    let is_store = |end: &Option<String>| end.as_deref() == Some("store");
    let disturbs_store = match operation.action {
        Action::CrashStore => cluster.drivers().len() == 1,
        Action::StallStore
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
            ClusterEvent::OperationExecuted(operation)
                if is_repeated_disturbance(cluster, operation) =>
            {
                self.are_drivers_disturbed |= matches!(
                    operation.action,
                    Action::PauseDriver | Action::Clog | Action::Cut | Action::Partition
                );
                // Ignite's driver does not repeat a lost offer, so it can't be expected to make
                // progress within the budget. The check stays off in the model `ignite-3`.
                if cluster.scenario().rules().repeats_offers {
                    self.period = self.period.max(operation.every);
                }
            }
            // Any other operation gives the cluster new work, so the budget starts again when that
            // operation ends. Only the requests of clients change nothing in the cluster.
            ClusterEvent::OperationExecuted(operation)
                if operation.action != Action::TimedRequests =>
            {
                let length = operation
                    .action
                    .takes(Parameter::For)
                    .then(|| operation.duration());
                self.restart_budget_at(now + length.unwrap_or_default());
            }
            // A driver that becomes active must first wait until any leases that the store may have
            // lost have expired, so the budget starts again. But if only the store has faults,
            // another driver would do no better, and repeated takeovers would be a bug. So in that
            // case only the first takeover restarts the budget.
            ClusterEvent::Driver(_, DriverEvent::Active { .. })
                if self.are_drivers_disturbed || !self.has_had_takeover =>
            {
                self.restart_budget_at(now);
                self.has_had_takeover = true;
            }
            ClusterEvent::MemberState(..) | ClusterEvent::ReplicasMoved => {
                self.restart_budget_at(now);
            }
            ClusterEvent::ServingStarted(starts) if self.period.is_some() => {
                for start in starts.iter() {
                    self.on_outage(GroupOutage::ended_by(start, now));
                }
            }
            ClusterEvent::Healed => self.period = None,
            _ => {}
        }
    }

    fn restart_budget_at(&mut self, time: ClusterTime) {
        if time > self.budget_start {
            self.budget_start = time;
            self.has_had_takeover = false;
        }
    }

    /// Restarts the budget if this outage is not planned, but began with the failure of the holder
    /// or with a lapse. The checker demands progress only while the holders work and their leases
    /// are renewed in time.
    fn on_outage(&mut self, outage: GroupOutage) {
        if outage.is_interruption() {
            self.restart_budget_at(outage.since);
        }
    }

    /// Checks that no outage and no drain has exceeded its budget, if a fault is repeating. Call it
    /// at each periodic `Event::SafeTime`.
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
        // Progress is only demanded while the repeating fault is small and is the only fault. So
        // the budget starts again if no partition is served, which suggests that the fault prevents
        // all renewals, or if a node or one of its links has a fault too.
        if !is_any_served
            || fault_model.are_reports_disturbed()
            || self.nodes != fault_model.faults.nodes
        {
            self.nodes.clone_from(&fault_model.faults.nodes);
            self.restart_budget_at(now);
        }
        for outage in GroupOutage::lasting(cluster) {
            self.on_outage(outage);
        }
        let budget = fault_model.budgets.under_disturbance(period);
        if now <= self.budget_start + budget {
            return Ok(());
        }

        counts.count(Invariant::ServedInTime);
        for GroupOutage { group, since, .. } in GroupOutage::lasting(cluster) {
            if now > since + budget && has_successor(cluster, fault_model, group) {
                let outage = format!("no node has served {group} since {}", format_clock(since));
                return self.fail(Invariant::ServedInTime, group, outage);
            }
        }

        // A drain may take one budget for each of its waves.
        if now <= self.budget_start + budget.times(max_waves(cluster)) {
            return Ok(());
        }
        for name in cluster.member_states().draining() {
            counts.count(Invariant::DrainsEnd);
            if let Some(group) = movable_lease(cluster, fault_model, &name) {
                let kept = format!("the draining {name} still serves {group}");
                return self.fail(Invariant::DrainsEnd, group, kept);
            }
        }
        Ok(())
    }

    fn fail(&self, invariant: Invariant, group: GroupId, what: String) -> CheckResult {
        let steady = format!(
            "despite a repeated disturbance, the leases have been renewed in time since {}",
            format_clock(self.budget_start)
        );
        check_failed(invariant, Some(group), steady, what)
    }
}
