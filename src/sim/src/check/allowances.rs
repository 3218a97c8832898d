//! [`Allowances`]: until when the faults so far explain an outage. All times are true time.

use std::time::Duration;

use leasehold_format::model::time::ClusterTime;

use crate::check::budgets::Budgets;
use crate::check::fault_table::{Effect, Tolerance};

/// The outages that the faults of one node, or those of the whole cluster, explain.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Allowance {
    /// An outage may start until this time.
    pub interrupts_until: ClusterTime,
    /// An outage may last until this time.
    pub delays_until: ClusterTime,
}

impl Allowance {
    /// Allows outages until a time. It never shortens the allowance.
    pub(crate) fn extend(&mut self, until: ClusterTime, effect: Effect) {
        self.delays_until = self.delays_until.max(until);
        if effect == Effect::Interrupts {
            self.interrupts_until = self.interrupts_until.max(until);
        }
    }
}

/// The allowances of the cluster and of each node.
#[derive(Debug, Default)]
pub(crate) struct Allowances {
    /// Applies to all partitions.
    pub cluster: Allowance,
    /// By the index of a node. Each applies to the partitions that the node serves or has a
    /// replica of.
    pub nodes: Vec<Allowance>,
    /// Until this time, the cluster may be recovering from a fault. A further fault then overlaps
    /// with it.
    pub recovering_until: ClusterTime,
    /// If all faults of that recovery hit one node, the index of that node. Otherwise `None`.
    recovering_node: Option<usize>,
    /// Until this time, the first grants, a takeover or a repeated write may be using up the time
    /// that is left between a renewal and the expiration. Any further fault may then interrupt
    /// partitions.
    pub takeover_until: ClusterTime,
}

impl Allowances {
    /// The allowances of a cluster that starts now and has to grant its first leases.
    pub(crate) fn at_start(now: ClusterTime, node_count: usize, budgets: &Budgets) -> Self {
        let mut cluster = Allowance::default();
        cluster.extend(now + budgets.recovery, Effect::Delays);
        let first_grants_end = now + 2 * budgets.grant;
        Self {
            cluster,
            nodes: vec![Allowance::default(); node_count],
            recovering_until: first_grants_end,
            recovering_node: None,
            takeover_until: first_grants_end,
        }
    }

    /// The allowance of a node. It is empty if there is no such node.
    pub(crate) fn of_node(&self, index: usize) -> Allowance {
        self.nodes.get(index).copied().unwrap_or_default()
    }

    /// The time at which the last allowance ends.
    pub(crate) fn end(&self) -> ClusterTime {
        let all = self.nodes.iter().chain([&self.cluster]);
        all.map(|allowance| allowance.delays_until.max(allowance.interrupts_until))
            .max()
            .unwrap_or(ClusterTime::ZERO)
    }

    /// Opens the allowance for a fault of a node, or of the cluster if `node` is `None`.
    ///
    /// If faults overlap, the outage may last for the budget of a slow recovery. They overlap while
    /// a partial fault lasts: one that does more than keep a process down. They also overlap if the
    /// cluster is still recovering, and `node` differs from the node of that recovery. All faults
    /// of drivers and of the store count as those of one node, `None`.
    pub(crate) fn open(
        &mut self,
        now: ClusterTime,
        node: Option<usize>,
        tolerance: Tolerance,
        budgets: &Budgets,
        has_partial_faults: bool,
    ) {
        let is_recovering_from_other = now < self.recovering_until && self.recovering_node != node;
        let until = if has_partial_faults || is_recovering_from_other {
            self.recovering_node = None;
            now + budgets.slow_recovery
        } else {
            self.recovering_node = node;
            now + tolerance.budget
        };
        self.recovering_until = self.recovering_until.max(until);

        if now < self.takeover_until {
            self.cluster
                .extend(now + budgets.last_expiry, Effect::Interrupts);
            self.cluster.extend(now + budgets.recovery, Effect::Delays);
        }

        let of_node = node.and_then(|index| self.nodes.get_mut(index));
        let allowance = of_node.unwrap_or(&mut self.cluster);
        // An outage can start only until the last lease has expired whose renewal the fault has
        // prevented.
        allowance.extend(
            now + tolerance.budget.min(budgets.last_expiry),
            tolerance.effect,
        );
        allowance.extend(until, Effect::Delays);
    }

    /// Prolongs the allowances that are still open, because longer timings may be in force from now
    /// on.
    pub(crate) fn prolong(&mut self, now: ClusterTime, budgets: &Budgets) {
        for allowance in self.nodes.iter_mut().chain([&mut self.cluster]) {
            prolong_if_open(&mut allowance.interrupts_until, now, budgets.last_expiry);
            prolong_if_open(&mut allowance.delays_until, now, budgets.slow_recovery);
        }
        prolong_if_open(&mut self.recovering_until, now, budgets.slow_recovery);
    }
}

/// Moves a deadline that has not passed to at least `budget` from now.
pub(crate) fn prolong_if_open(deadline: &mut ClusterTime, now: ClusterTime, budget: Duration) {
    if *deadline >= now {
        *deadline = (now + budget).max(*deadline);
    }
}
