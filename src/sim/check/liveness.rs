//! Checks that the cluster recovers within a bound after the end of all faults.

use crate::cluster::Cluster;
use crate::cluster::context::{MICROS_PER_MILLI, Micros};
use crate::cluster::scenario::Scenario;
use crate::model::batch::LeaseBatch;
use crate::model::diff::LeaseUpdate;
use crate::model::group_map::GroupSet;
use crate::model::ids::GroupId;
use crate::placement::balance::BalancePolicy;
use crate::placement::negotiation::candidates;
use crate::sim::check::violation::{
    CheckCounts, CheckResult, Invariant, check_failed, describe_lease,
};
use crate::sim::transcript::format_clock;

/// Time from the end of all faults until each group with a live candidate has an accepted lease,
/// microseconds.
///
/// The bound of the protocol is lease interval + skew + takeover + 2 × (negotiation + 2 ticks + 2
/// store latencies), from the time when all processes have the current topology. To this time, the
/// function adds a detection or a join, the next safe time of the store, and the time-out of a
/// pending request. The bound does not cover an offer that was lost and is not repeated.
pub fn liveness_bound(scenario: &Scenario) -> Micros {
    recovery_time(scenario, 0)
}

/// [`liveness_bound`] for a store whose requests take `store_delay` microseconds longer.
pub(crate) fn recovery_time(scenario: &Scenario, store_delay: Micros) -> Micros {
    let (timings, network) = (&scenario.timings, &scenario.network);
    let failures = &scenario.failures;
    let message_us = network.max_us;
    let topology_ms =
        failures.detection_ms.max(failures.join_ms) + timings.safe_time_ms + network.timeout_ms;
    // Offer, catch-up of the replica, wait for the previous lease, election, and answer.
    let negotiation_ms = failures.catch_up_ms + failures.election_ms + timings.max_skew_ms;
    let round = MICROS_PER_MILLI * (negotiation_ms + 2 * timings.tick_ms)
        + 2 * message_us
        + 2 * (network.max_request_us() + store_delay);
    // A driver that takes over waits twice the skew for leases that the store may have lost.
    let skews = 1 + u64::from(scenario.rules().waits_for_lost_leases);
    let lease_ms = timings.lease_interval_ms + skews * timings.max_skew_ms + timings.takeover_ms;
    MICROS_PER_MILLI * (topology_ms + lease_ms) + message_us + 2 * round
}

/// Time from the end of all faults until the last check of [`Invariant::Liveness`], microseconds.
pub fn max_recovery_time(scenario: &Scenario) -> Micros {
    let may_move = scenario.rules().hands_over_leases || scenario.balance.by != BalancePolicy::Off;
    first_check_time(scenario) + u64::from(may_move) * liveness_bound(scenario)
}

/// [`liveness_bound`] after faults that can lose an offer.
fn first_check_time(scenario: &Scenario) -> Micros {
    let lost_offer_ms = match scenario.rules().repeats_offers {
        true => 0,
        false => scenario.timings.acceptance_limit_ms,
    };
    liveness_bound(scenario).saturating_add(lost_offer_ms.saturating_mul(MICROS_PER_MILLI))
}

#[derive(Debug, Default)]
pub(crate) struct LivenessCheck {
    is_bound_reached: bool,
    /// Groups that have had no accepted lease since the bound was reached.
    unheld: GroupSet,
    /// Groups whose lease was denied after the end of all faults. They may be between two holders at the bound, and get the
    /// same time again.
    moved: GroupSet,
}

impl LivenessCheck {
    pub fn on_stored(&mut self, cluster: &Cluster, update: &LeaseUpdate) {
        if cluster.healed_at().is_some() {
            let leases = update.changes.iter().filter_map(|it| it.new.as_ref());
            (self.moved).extend(leases.filter(|it| !it.prolongable).map(|it| it.group));
        }
    }

    pub fn check(
        &mut self,
        cluster: &Cluster,
        batch: &LeaseBatch,
        counts: &CheckCounts,
    ) -> CheckResult {
        let Some(healed_at) = cluster.healed_at() else {
            return Ok(());
        };
        let (now, scenario) = (cluster.now(), cluster.scenario());
        if !self.is_bound_reached && now >= healed_at + first_check_time(scenario) {
            self.is_bound_reached = true;
            counts.count(Invariant::Liveness);
            self.unheld = cluster.catalog().groups().collect();
        }
        if self.unheld.is_empty() {
            return Ok(());
        }
        (self.unheld).retain(|group| needs_lease(cluster, batch, *group));
        let is_late = now >= healed_at + max_recovery_time(scenario);
        let Some(group) = self
            .unheld
            .iter()
            .find(|it| is_late || !self.moved.contains(it))
        else {
            return Ok(());
        };
        let lease = batch.get(*group).map(|row| batch.lease(row));
        check_failed(
            Invariant::Liveness,
            Some(*group),
            format!(
                "all faults ended at {}",
                format_clock(healed_at / MICROS_PER_MILLI)
            ),
            format!(
                "at {} the store contained {}",
                format_clock(now / MICROS_PER_MILLI),
                describe_lease(lease.as_ref())
            ),
        )
    }
}

/// Whether a group has a live candidate but no valid, accepted lease.
fn needs_lease(cluster: &Cluster, batch: &LeaseBatch, group: GroupId) -> bool {
    let assignment = cluster.catalog().assignment(group);
    if !cluster.catalog().contains(group)
        || candidates(&assignment, cluster.topology()).next().is_none()
    {
        return false;
    }
    batch.get(group).is_none_or(|row| {
        let (holder, _) = batch.dictionary().node(row.holder());
        !row.is_accepted()
            || row.expiration(batch.common_expiration()).physical()
                <= cluster.now() / MICROS_PER_MILLI
            || !cluster.topology().is_alive(holder)
    })
}
