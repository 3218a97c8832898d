//! Applies stricter limits to a fault that happens alone in a healthy cluster.
//!
//! The budgets in `fault_table.rs` cover the worst case of each kind of fault. For example, they
//! let any pause of the driver interrupt all partitions, however short it is. [`SingleFaultCheck`]
//! demands more in two cases:
//!
//! | fault | limit |
//! |---|---|
//! | a small one, within the [`Tolerances`] of the current timings | no interruption, no takeover, and no node counts as down |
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

/// Checks that a single small fault in a healthy cluster does no harm, and that an election in the
/// model `ignite-3` ends in time. All times are on the simulator's exact clock.
#[derive(Debug, Default)]
pub(crate) struct SingleFaultCheck {
    /// The last fault, if it happened alone and has a stricter limit than its usual budget. It is
    /// reset to `None` as soon as anything else happens.
    fault: Option<SingleFault>,
    /// The time of the last large or overlapping fault, or of the last change of the nodes or the
    /// settings. A small fault only gets the stricter limit if it comes at least two lease
    /// intervals later.
    changed_at: ClusterTime,
}

#[derive(Debug)]
struct SingleFault {
    operation: Operation,
    from: ClusterTime,
    /// After this time, the fault can have no more effect, and `limit` is not checked.
    until: ClusterTime,
    limit: Limit,
}

/// What the cluster must achieve after a single fault.
#[derive(Clone, Copy, Debug)]
enum Limit {
    /// The fault is small, so it must cause no interruption and no takeover. `nodes` is the number
    /// of nodes that were running when the fault began, and no driver may consider fewer nodes to
    /// be up.
    NoInterruption { nodes: usize },
    /// A process has crashed in the model `ignite-3`, in which the store runs on the nodes. If the
    /// crash has hit the store's leader, `leader` is the index of the leader's node. The store must
    /// then elect a new leader, and the other nodes must serve again by `over_at`.
    Election {
        leader: Option<usize>,
        over_at: ClusterTime,
    },
}

impl SingleFaultCheck {
    /// Checks an event against the limit of the current fault. Call it before `fault_model` has
    /// seen the event, because the check needs to know whether the cluster was healthy before a new
    /// fault.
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
            // If a process starts or stops, the current fault is not alone any more, so its
            // stricter limit is dropped. The exception is a crash whose election is being checked,
            // because the crash itself causes these events.
            ClusterEvent::NodeUp(_) | ClusterEvent::NodeDown(_) | ClusterEvent::DriverUp(_)
                if !self.is_checking_election() =>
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

    fn is_checking_election(&self) -> bool {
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
        // Unlike `first_scenario()`, this has the current timings, which `scale-timings` may have
        // changed.
        let scenario = cluster.scenario();
        let lease = scenario.timings.lease_interval;
        // The new fault is alone if the cluster is healthy. After a previous small fault, the
        // cluster is healthy as soon as that fault has no more effect. After a previous crash, it
        // does not count as healthy yet.
        let is_alone = match &self.fault {
            Some(previous) => now > previous.until && !self.is_checking_election(),
            None => self.is_healthy(cluster, fault_model),
        };
        let has_crash = matches!(
            operation.action,
            Action::CrashDriver | Action::RestartDriver | Action::CrashNode | Action::RestartNode
        );
        let (until, limit) = if is_alone && Tolerances::of(scenario).cover(operation, scenario) {
            let running = cluster.nodes().iter().filter(|node| node.id().is_some());
            let nodes = running.count();
            let until = now + operation.duration() + lease;
            (until, Limit::NoInterruption { nodes })
        } else if let Some(budget) = election_budget(scenario).filter(|_| is_alone && has_crash) {
            let limit = Limit::Election {
                leader: None,
                over_at: now + budget,
            };
            (now + fault_model.budgets.slow_recovery, limit)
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

    /// Whether the cluster has its full margin for a new fault: all processes work and use the same
    /// timings, and earlier faults have no effect any more. This is never true in a scenario with
    /// faults of clocks, because a wrong clock can use up the margin.
    fn is_healthy(&self, cluster: &Cluster, fault_model: &FaultModel) -> bool {
        let now = cluster.now();
        let faults = &fault_model.faults;
        let mut nodes = faults.nodes.iter().zip(cluster.nodes());
        now >= self.changed_at + 2 * fault_model.timings.lease_interval
            && fault_model.is_quiet(now)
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
            && !cluster.has_any(&[Action::StepClock, Action::DriftClock, Action::WrongClock])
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

    /// Checks an outage that ends now against the limit of this fault. Planned moves and outages
    /// that started before the fault are ignored.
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
            // The limit applies only if the crash has hit the store's leader, and only to the
            // partitions of the other nodes. Those of the crashed node have to wait until their
            // leases expire.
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
