//! [`SingleFaultCheck`]: a fault that is alone in a healthy cluster has tighter limits than those
//! of `fault_table.rs`.
//!
//! | fault | limit |
//! |---|---|
//! | a small one, within the [`Tolerances`] of the timings in force | no interruption, no takeover, and no node counts as down |
//! | the crash of the node that leads the store, in `ignite-3` | the partitions of the other nodes wait only for the election |

use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::time::ClusterTime;
use leasehold_scenario::{Action, Operation, Process, Tolerances};

use crate::check::budgets::election_budget;
use crate::check::fault_model::FaultModel;
use crate::check::faults::DriverFaults;
use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;
use crate::cluster::serving::ServingStart;
use crate::transcript::format_clock;

/// All times are true time.
#[derive(Debug, Default)]
pub(crate) struct SingleFaultCheck {
    /// The last fault, unless something else has happened since.
    fault: Option<SingleFault>,
    /// When something else has last happened: another operation, or a change of the nodes or the
    /// settings.
    changed_at: ClusterTime,
}

#[derive(Debug)]
struct SingleFault {
    operation: Operation,
    from: ClusterTime,
    /// From this time on, it has no effect.
    until: ClusterTime,
    limit: Limit,
}

#[derive(Clone, Copy, Debug)]
enum Limit {
    /// This number of nodes must stay up.
    NoInterruption { nodes: usize },
    /// If the crash has hit the leader of the store, `leader` is the index of its node.
    Election {
        leader: Option<usize>,
        over_at: ClusterTime,
    },
}

impl SingleFaultCheck {
    /// Call it before `fault_model` has seen the event.
    pub(crate) fn on_cluster_event(
        &mut self,
        cluster: &Cluster,
        event: &ClusterEvent,
        fault_model: &FaultModel,
        counts: &CheckCounts,
    ) -> CheckResult {
        let now = cluster.now();
        match event {
            ClusterEvent::OperationExecuted(operation)
                if operation.action != Action::TimedRequests =>
            {
                self.on_operation(cluster, operation, fault_model);
                if self.fault.is_some() {
                    counts.count(Invariant::ServedInTime);
                }
            }
            ClusterEvent::Healed
            | ClusterEvent::SettingsChanged(_)
            | ClusterEvent::MemberState(..) => self.on_change(now),
            ClusterEvent::NodeUp(_) | ClusterEvent::NodeDown(_) | ClusterEvent::DriverUp(_)
                if !self.is_crash() =>
            {
                self.on_change(now);
            }
            _ => {}
        }
        match self.fault.as_mut().filter(|fault| now <= fault.until) {
            Some(fault) => fault.check(cluster, event, fault_model.active),
            None => Ok(()),
        }
    }

    fn is_crash(&self) -> bool {
        self.fault
            .as_ref()
            .is_some_and(|fault| matches!(fault.limit, Limit::Election { .. }))
    }

    fn on_change(&mut self, now: ClusterTime) {
        self.fault = None;
        self.changed_at = now;
    }

    fn on_operation(&mut self, cluster: &Cluster, operation: &Operation, fault_model: &FaultModel) {
        let now = cluster.now();
        // It has the settings of the cluster record.
        let scenario = cluster.scenario();
        let lease = scenario.timings.lease_interval;
        let is_alone = match &self.fault {
            Some(previous) => now > previous.until && !self.is_crash(),
            None => self.is_healthy(cluster, fault_model),
        };
        let has_crash = matches!(
            operation.action,
            Action::CrashDriver | Action::RestartDriver | Action::CrashNode | Action::RestartNode
        );
        let (until, limit) = if is_alone && Tolerances::of(scenario).cover(operation, scenario) {
            let nodes = cluster
                .nodes()
                .iter()
                .filter(|node| node.id().is_some())
                .count();
            (
                now + operation.duration() + lease,
                Limit::NoInterruption { nodes },
            )
        } else if let Some(budget) = election_budget(scenario).filter(|_| is_alone && has_crash) {
            (
                now + fault_model.budgets.slow_recovery,
                Limit::Election {
                    leader: None,
                    over_at: now + budget,
                },
            )
        } else {
            return self.on_change(now);
        };
        self.fault = Some(SingleFault {
            operation: operation.clone(),
            from: now,
            until,
            limit,
        });
    }

    /// Whether all processes work with the same timings, and earlier faults have no effect any
    /// more.
    fn is_healthy(&self, cluster: &Cluster, fault_model: &FaultModel) -> bool {
        let now = cluster.now();
        let faults = &fault_model.faults;
        let mut nodes = faults.nodes.iter().zip(cluster.nodes());
        now >= self.changed_at + 2 * fault_model.timings.lease_interval
            && fault_model.quiet_since().is_some_and(|since| since < now)
            && fault_model.timings == cluster.scenario().timings
            && faults.store_delay + faults.link_delay == Duration::ZERO
            && faults
                .drivers
                .iter()
                .all(|driver| *driver == DriverFaults::default())
            && nodes.all(|(faults, node)| {
                faults.works_with(fault_model.active) || !cluster.is_member(node.index)
            })
            && !cluster.has_armed_faults()
            && !cluster.scenario().has_any(&[
                Action::StepClock,
                Action::DriftClock,
                Action::WrongClock,
            ])
    }
}

impl SingleFault {
    fn check(
        &mut self,
        cluster: &Cluster,
        event: &ClusterEvent,
        active_driver: usize,
    ) -> CheckResult {
        let consequence = match (&mut self.limit, event) {
            (_, ClusterEvent::ServingStarted(starts)) => {
                return starts
                    .iter()
                    .try_for_each(|start| self.check_outage(cluster.now(), start));
            }
            (Limit::Election { leader, .. }, ClusterEvent::DriverDown(driver))
                if *driver == active_driver =>
            {
                *leader = cluster.host_of_driver(*driver);
                return Ok(());
            }
            (Limit::NoInterruption { nodes }, ClusterEvent::Topology(driver, topology))
                if topology.len() < *nodes =>
            {
                format!("{} counts a node as down", Process::Driver(*driver))
            }
            (
                Limit::NoInterruption { .. },
                ClusterEvent::Driver(driver, DriverEvent::Active { .. }),
            ) => {
                format!("{} took over", Process::Driver(*driver))
            }
            _ => return Ok(()),
        };
        check_failed(Invariant::Quiet, None, self.describe(), consequence)
    }

    /// Checks an outage that ends now.
    fn check_outage(&self, now: ClusterTime, start: &ServingStart) -> CheckResult {
        let since = now - start.unserved_for;
        let Some(server) = start
            .last_server
            .filter(|server| !server.is_planned && since >= self.from && since < now)
        else {
            return Ok(());
        };
        let is_allowed = match self.limit {
            Limit::NoInterruption { .. } => false,
            Limit::Election { leader, over_at } => {
                now <= over_at || leader.is_none_or(|leader| leader == usize::from(server.node))
            }
        };
        if is_allowed {
            return Ok(());
        }
        let outage = format!(
            "no node has served {} from {} to {}",
            start.group,
            format_clock(since),
            format_clock(now)
        );
        check_failed(
            Invariant::ServedInTime,
            Some(start.group),
            self.describe(),
            outage,
        )
    }

    fn describe(&self) -> String {
        let fault = format!(
            "the only fault was `{}` at {}",
            self.operation,
            format_clock(self.from)
        );
        match self.limit {
            Limit::NoInterruption { .. } => format!("{fault}, which is within the margin"),
            Limit::Election { over_at, .. } => format!(
                "{fault}, and the election was to end by {}",
                format_clock(over_at)
            ),
        }
    }
}
