//! Checks the number of served partitions that the active driver shows in its status.
//!
//! The driver adds this number up from the reports of the nodes, so it is always a little out of
//! date. The checker periodically compares it with the number of partitions that the simulated
//! nodes really serve, and allows for that delay, which is about 7 s with the default timings.

use std::time::Duration;

use leasehold_format::model::time::ClusterTime;
use leasehold_scenario::Process;

use crate::check::fault_model::FaultModel;
use crate::check::faults::Health;
use crate::check::violation::{CheckCounts, CheckResult, Invariant, check_failed};
use crate::cluster::Cluster;
use crate::cluster::event::ClusterEvent;
use crate::transcript::format_clock;

/// Checks the invariant `served-counted`. All times are on the simulator's own clock.
#[derive(Debug, Default)]
pub(crate) struct ServedCountCheck {
    /// The number of partitions that were really served at the last check.
    served: u64,
    /// When a node last began or ceased to serve a partition.
    changed_at: ClusterTime,
    /// When a node last started or stopped, or a driver last started.
    restarted_at: ClusterTime,
    /// When the number of served partitions that the driver reports was last found acceptable, or
    /// was exempt from the check. A wrong number is a violation only if it stays wrong for longer
    /// than `Budgets::observation` after this.
    agreed_at: ClusterTime,
    /// For how long the machine of the active driver had been frozen in total, at the last check.
    frozen_for: Duration,
    /// When the check last saw `frozen_for` change, which is about when the last freeze ended.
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

    /// Compares the number of served partitions that the active driver reports with the real
    /// number. Without faults, the two must be equal once the nodes' reports have arrived. With
    /// faults, a number that is too low is accepted. A number that is too high is accepted only
    /// until the leases that the nodes last reported have expired.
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
        let is_working = fault_model.faults.driver(fault_model.active).health == Health::Working;
        let Some(driver) = process.running.as_ref().filter(|_| is_working) else {
            return Ok(());
        };
        // If the scenario stops a paused node, the node runs for a moment to send a last report,
        // which announces its stop. The driver then counts the leases in that report as served,
        // although the node is paused again. So the driver gets as much time to correct its number
        // as if the node had just ceased to serve.
        let paused = cluster.nodes().iter().filter(|node| node.is_paused());
        let announcements = paused.filter_map(|node| node.leaving_since);
        self.changed_at = announcements.fold(self.changed_at, ClusterTime::max);
        let must_be_exact = fault_model.undisturbed_since().is_some_and(|since| {
            now > since.max(self.changed_at).max(self.restarted_at) + budgets.detection
        });
        // After its machine was frozen, a driver does not know that time has passed, so the nodes'
        // reports from before the freeze still look recent to it. The checker lets it count the
        // partitions in these reports for as long as it takes to detect that a node is down. See
        // the scenario `node-crashes-as-freeze-ends`.
        let may_have_old_reports = self
            .frozen_at
            .is_some_and(|at| now <= at + budgets.detection);
        if !must_be_exact && (now <= self.changed_at + budgets.last_expiry || may_have_old_reports)
        {
            return Ok(());
        }
        counts.count(Invariant::ServedCounted);
        let time = driver.cluster_time(process.clocks(now).wall_clock);
        let reported = driver.served_count(time.floor_millis());
        if reported == served
            || (reported < served && !must_be_exact)
            || (reported > served && has_leases_of_dropped_tables(cluster))
        {
            return Ok(());
        }
        // The driver's number of served partitions is wrong. That is normal for a short time, for
        // example because a lease can expire on the driver's clock a little earlier than on its
        // holder's. The test `late_renewal_of_one_node_ends_its_outage` reaches this.
        self.agreed_at = agreed_at;
        if now <= agreed_at + budgets.observation {
            return Ok(());
        }
        let first = format!(
            "{served} partitions have been served since {}",
            format_clock(self.changed_at)
        );
        let second = format!("{} reports {reported}", Process::Driver(fault_model.active));
        check_failed(Invariant::ServedCounted, None, first, second)
    }
}

/// Whether any node still has a lease of a dropped table. Nodes don't know which tables exist, so
/// they report such a lease as served until it expires. The driver then rightly reports more served
/// partitions than the checker counts.
fn has_leases_of_dropped_tables(cluster: &Cluster) -> bool {
    let mut rows = cluster.node_batches().flat_map(|batch| batch.rows());
    rows.any(|row| !cluster.catalog().contains(row.group()))
}
