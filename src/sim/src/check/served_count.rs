//! [`ServedCountCheck`]: the number of served partitions in a driver's status follows what the
//! nodes serve.

use std::time::Duration;

use leasehold_format::model::time::ClusterTime;
use leasehold_scenario::Process;

use crate::check::fault_model::FaultModel;
use crate::check::faults::Health;
use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;
use crate::transcript::format_clock;

/// Checks the invariant `served-counted`. All times are true time.
#[derive(Debug, Default)]
pub(crate) struct ServedCountCheck {
    served: u64,
    /// When a partition has last got or lost its server.
    changed_at: ClusterTime,
    /// When a process has last started or stopped.
    restarted_at: ClusterTime,
    /// When the count was last acceptable. A lease can expire on the clock of the driver a little
    /// earlier than on its holder's.
    agreed_at: ClusterTime,
    /// For how long the machine of the active driver had been frozen in total, at the last check.
    frozen_for: Duration,
    /// When that time has last changed.
    frozen_at: Option<ClusterTime>,
}

impl ServedCountCheck {
    pub(crate) fn on_cluster_event(&mut self, now: ClusterTime, event: &ClusterEvent) {
        match event {
            ClusterEvent::ServingStarted(_) => self.changed_at = now,
            ClusterEvent::NodeUp(_) | ClusterEvent::NodeDown(_) | ClusterEvent::DriverUp(_) => {
                self.restarted_at = now;
            }
            _ => {}
        }
    }

    /// Without faults, the count must be exact as soon as the reports have arrived. With faults it
    /// may be lower, but it must not be higher for longer than the reported leases last.
    pub(crate) fn check(
        &mut self,
        cluster: &Cluster,
        fault_model: &FaultModel,
        counts: &CheckCounts,
    ) -> CheckResult {
        let now = cluster.now();
        let agreed_at = std::mem::replace(&mut self.agreed_at, now);
        let served = cluster
            .group_count()
            .saturating_sub(cluster.unserved_count() as u64);
        if std::mem::replace(&mut self.served, served) != served {
            self.changed_at = now;
        }
        let process = &cluster.drivers()[fault_model.active];
        let frozen_for = process.monotonic.frozen_for(now);
        if frozen_for != self.frozen_for {
            self.frozen_for = frozen_for;
            self.frozen_at = Some(now);
        }
        let budgets = &fault_model.budgets;
        let Some(driver) = process
            .running
            .as_ref()
            .filter(|_| fault_model.faults.driver(fault_model.active).health == Health::Working)
        else {
            return Ok(());
        };
        // A paused node runs for a moment to announce its stop, and that report counts like any
        // other.
        let announced_at = cluster
            .nodes()
            .iter()
            .filter(|node| node.is_paused())
            .filter_map(|node| node.leaving_since)
            .max();
        self.changed_at = self
            .changed_at
            .max(announced_at.unwrap_or(ClusterTime::ZERO));
        let is_exact = fault_model.undisturbed_since().is_some_and(|since| {
            now > since.max(self.changed_at).max(self.restarted_at) + budgets.detection
        });
        // A driver can't tell a freeze from a step of its wall clock. So the reports from before a
        // freeze count until new ones arrive, or until the driver detects that their nodes are
        // down.
        let may_have_old_reports = self
            .frozen_at
            .is_some_and(|at| now <= at + budgets.detection);
        if !is_exact && (now <= self.changed_at + budgets.last_expiry || may_have_old_reports) {
            return Ok(());
        }
        counts.count(Invariant::ServedCounted);
        let time = driver.cluster_time(process.clocks(now).wall_clock);
        let reported = driver.served_count(time.floor_millis());
        if reported == served
            || (reported < served && !is_exact)
            || (reported > served && has_leases_of_dropped_tables(cluster))
        {
            return Ok(());
        }
        self.agreed_at = agreed_at;
        if now <= agreed_at + budgets.observation {
            return Ok(());
        }
        check_failed(
            Invariant::ServedCounted,
            None,
            format!(
                "{served} partitions have been served since {}",
                format_clock(self.changed_at)
            ),
            format!("{} reports {reported}", Process::Driver(fault_model.active)),
        )
    }
}

/// Whether a node has a lease of a dropped table. Nodes don't know the tables, so they count it
/// until it expires.
fn has_leases_of_dropped_tables(cluster: &Cluster) -> bool {
    let mut replicas = cluster
        .nodes()
        .iter()
        .filter_map(|node| node.replica(cluster.now()));
    replicas.any(|(replica, _)| {
        replica
            .batch()
            .rows()
            .iter()
            .any(|row| !cluster.catalog().contains(row.group()))
    })
}
