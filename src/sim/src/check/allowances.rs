//! Keeps track of the outages that the injected faults explain.
//!
//! An *allowance* is the permission for outages that a fault gives to the cluster. It has two
//! deadlines: until when a served partition may lose its server, and until when an unserved
//! partition may stay unserved. `FaultModel` extends the allowances whenever a fault starts or
//! ends, and `AvailabilityCheck` compares each outage with them.
//!
//! All times are on the simulator's exact clock.

use std::time::Duration;

use leasehold_format::model::time::ClusterTime;

use crate::check::budgets::Budgets;
use crate::check::fault_table::{Effect, Tolerance};

/// The deadlines until which injected faults permit outages. Each node has one such pair of
/// deadlines, and the whole cluster has another.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Allowance {
    /// Until this time, the checker accepts that a served partition becomes unserved.
    pub interrupts_until: ClusterTime,
    /// Until this time, the checker accepts that an unserved partition stays unserved.
    pub delays_until: ClusterTime,
}

impl Allowance {
    /// Lets outages last until `until`, and with [`Effect::Interrupts`] also lets new ones start
    /// until then. A later deadline from another fault is kept.
    pub(crate) fn extend(&mut self, until: ClusterTime, effect: Effect) {
        self.delays_until = self.delays_until.max(until);
        if effect == Effect::Interrupts {
            self.interrupts_until = self.interrupts_until.max(until);
        }
    }
}

/// The deadlines until which the faults so far permit outages, for the whole cluster and for each
/// node.
#[derive(Debug, Default)]
pub(crate) struct Allowances {
    /// The outages that are permitted for all partitions, for example after a fault of the store.
    pub cluster: Allowance,
    /// The outages that each node's own faults permit, by the index of the node. Such a fault is
    /// allowed to interrupt the partitions that the node serves, and to delay the next lease of
    /// any partition of which the node has a replica.
    pub nodes: Vec<Allowance>,
    /// The time by which the cluster must have recovered from the faults so far. If another
    /// process fails before this time, the two faults overlap, and the second one gets a larger
    /// budget.
    pub recovering_until: ClusterTime,
    /// If the cluster is recovering from the faults of a single node, the index of that node.
    /// `None` if the faults hit several nodes, a driver or the store.
    recovering_node: Option<usize>,
    /// Until this time, renewals may have no margin left, because the driver is granting the first
    /// leases, is being replaced, or has to repeat a write. If a further fault happens before this
    /// time, the checker accepts lapses even if that fault is normally harmless.
    pub margin_used_until: ClusterTime,
}

impl Allowances {
    /// Gives a cluster that starts now the time to grant its first leases.
    pub(crate) fn at_start(now: ClusterTime, node_count: usize, budgets: &Budgets) -> Self {
        let mut cluster = Allowance::default();
        cluster.extend(now + budgets.recovery, Effect::Delays);
        let first_grants_end = now + 2 * budgets.grant;
        Self {
            cluster,
            nodes: vec![Allowance::default(); node_count],
            recovering_until: first_grants_end,
            recovering_node: None,
            margin_used_until: first_grants_end,
        }
    }

    /// The outages that the faults of one node permit. An unknown index permits none.
    pub(crate) fn of_node(&self, index: usize) -> Allowance {
        self.nodes.get(index).copied().unwrap_or_default()
    }

    /// The latest deadline of the cluster or of any node. After this time, the faults so far
    /// explain no outage.
    pub(crate) fn end(&self) -> ClusterTime {
        let all = self.nodes.iter().chain([&self.cluster]);
        all.map(|allowance| allowance.delays_until.max(allowance.interrupts_until))
            .max()
            .unwrap_or(ClusterTime::ZERO)
    }

    /// Permits the outages that a fault may cause when it starts or ends. `node` is the node that
    /// has the fault, or `None` for a driver or the store.
    ///
    /// A single fault gets the budget in `tolerance`. Faults that overlap get the larger
    /// [`Budgets::slow_recovery`]. They overlap in two cases:
    ///
    /// * `has_partial_faults` is true, which means that some process runs but is disturbed, for
    ///   example by a lossy link.
    /// * The cluster is still recovering from a fault elsewhere, for example of another node. For
    ///   this purpose, the drivers and the store count as one place.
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

        // The renewals may be late already, for example because a standby is just taking over. Any
        // further delay can then make all leases lapse, whichever process has this fault.
        if now < self.margin_used_until {
            self.cluster
                .extend(now + budgets.last_expiry, Effect::Interrupts);
            self.cluster.extend(now + budgets.recovery, Effect::Delays);
        }

        let of_node = node.and_then(|index| self.nodes.get_mut(index));
        let allowance = of_node.unwrap_or(&mut self.cluster);
        // A fault interrupts a partition by preventing the renewal of its lease, and such a lease
        // expires within `last_expiry`. So new outages are only permitted to start within that
        // time, although they are permitted to last longer.
        allowance.extend(
            now + tolerance.budget.min(budgets.last_expiry),
            tolerance.effect,
        );
        allowance.extend(until, Effect::Delays);
    }

    /// Extends the deadlines that have not passed yet. Call it when the timings of the cluster have
    /// changed. If the lease interval has grown, for example, a recovery that is in progress takes
    /// longer than its old budget, so it gets the new `budgets`.
    pub(crate) fn prolong(&mut self, now: ClusterTime, budgets: &Budgets) {
        for allowance in self.nodes.iter_mut().chain([&mut self.cluster]) {
            prolong_if_open(&mut allowance.interrupts_until, now, budgets.last_expiry);
            prolong_if_open(&mut allowance.delays_until, now, budgets.slow_recovery);
        }
        prolong_if_open(&mut self.recovering_until, now, budgets.slow_recovery);
    }
}

/// Moves a deadline to at least `budget` from now, unless the deadline has already passed.
pub(crate) fn prolong_if_open(deadline: &mut ClusterTime, now: ClusterTime, budget: Duration) {
    if *deadline >= now {
        *deadline = (now + budget).max(*deadline);
    }
}
