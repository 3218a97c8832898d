//! Calculates the budgets: for how long a partition may be unserved after each kind of fault.
//!
//! A budget is the sum of the steps that a correct cluster needs in the worst case, such as
//! detecting a crash, waiting for the lease to expire, and granting the next one. The budgets
//! follow from the settings and the injected delays, never from what the cluster really does, so a
//! slow driver can't enlarge its own budget. `fault_table.rs` says which fault gets which budget.

use std::time::Duration;

use leasehold_format::model::time::{DurationExt, scaled};
use leasehold_scenario::{Action, ROUNDING, Scenario};

use crate::cluster::process::report_interval;

/// A connection on which nothing arrives for this number of heartbeat intervals must time out and
/// be replaced.
const IDLE_HEARTBEATS: u32 = 20;

/// A driver must consider a node unreachable if the node has sent no message for this time, or for
/// a lease interval if that is longer. With very short lease intervals, this constant is shortened
/// in proportion.
const UNREACHABLE: Duration = Duration::from_secs(5);

/// The longest times that a correct cluster needs for each step of its work, and for the recovery
/// from each kind of fault. `fault_table.md` has their default values.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Budgets {
    /// The longest time from sending a request to the store until its reply arrives.
    pub request: Duration,
    /// For how long a partition may be unserved in a planned move: from the expiration of the old
    /// lease until the next holder serves.
    pub handover: Duration,
    /// The time from the decision to grant a lease until its holder serves, if the lease has to be
    /// offered first. This applies to new tables, and to moves without a prepared successor.
    pub grant: Duration,
    /// For how long a partition may wait for a new lease after a node has started, or has left as
    /// planned. This is the time for two grants, because the driver may have to repeat an offer
    /// that was in progress.
    pub membership_change: Duration,
    /// For how long a node is allowed to serve nothing after its wall clock has jumped.
    pub clock_step: Duration,
    /// The time from the end of a network fault until each node has replaced the connections that
    /// the fault has broken, and the standbys know that the active driver reaches the node again.
    pub reconnect: Duration,
    /// For how long leases can still lapse after a fault has ended. A lease that has missed its
    /// renewal during the fault expires within this time.
    pub last_expiry: Duration,
    /// For how long a partition may be unserved after its holder has crashed. The driver must
    /// detect the crash and wait until the lease has expired on every clock, and then the next
    /// holder must get its lease.
    pub crash: Duration,
    /// For how long a driver waits at the start of a term before it grants new leases. The store
    /// may have lost leases that nodes still serve, and these expire within this time.
    pub lost_leases: Duration,
    /// For how long a partition may be unserved after a failure of a driver or the store, after
    /// the store has lost writes, or after the pause of a node.
    pub recovery: Duration,
    /// For how long a partition may be unserved after faults that overlap, or after a fault that
    /// the cluster can only detect by a time-out, such as a cut link. This is the largest budget.
    pub slow_recovery: Duration,
    /// The time from the start or the crash of a node until the driver must have noticed it.
    pub detection: Duration,
    /// If a node is still connected but sends no report for this time, the driver must consider it
    /// unreachable.
    pub silence: Duration,
    /// By how much a time that a driver records, such as the start of an outage, may differ from
    /// the real time. A driver learns of events late, because it depends on the nodes' periodic
    /// reports and on the store's replies.
    pub observation: Duration,
    /// Whether the store and the network are fast enough to renew leases before they expire.
    pub can_renew: bool,
    /// Whether the store and the network are fast enough to renew leases in time although a
    /// takeover happens in between.
    pub can_renew_in_takeover: bool,
    /// Whether the latency varies so little that the standbys always see the active driver's
    /// heartbeats in time. Otherwise a takeover can happen at any moment, without a fault. Always
    /// true with a single driver.
    pub is_latency_steady: bool,
}

/// In the model `ignite-3`, the time from the crash of the store's leader until the surviving nodes
/// must serve again. `None` in the other model, with fewer than three voters, or if the leases
/// would expire during the election of the next leader.
pub(crate) fn election_budget(scenario: &Scenario) -> Option<Duration> {
    let timings = &scenario.timings;
    let network = &scenario.network;
    // A standby notices only at its next tick that the takeover time has passed. It must then take
    // the epoch, read the leases and renew them, for which the budget allows the time of four
    // requests to the store. The two message delays are for the notifications with which the
    // store's watch tells processes of a write, such as the renewal.
    let budget = timings.takeover
        + timings.tick
        + 4 * network.max_request()
        + 2 * network.max_delay
        + ROUNDING;
    let left = timings.lease_interval - timings.renewal_interval() + timings.max_skew;
    let can_prolong = budget + scenario.clocks.max_offset <= left;
    (scenario.world_rules().store_runs_on_nodes && scenario.can_replace_driver() && can_prolong)
        .then_some(budget)
}

impl Budgets {
    /// The budgets for the initial settings and tables of a scenario, without injected delays.
    pub fn of(scenario: &Scenario) -> Self {
        let groups = scenario.group_count();
        Self::new(scenario, groups, Duration::ZERO, Duration::ZERO)
    }

    /// For how long a partition may be unserved while a small fault, such as a short stall of the
    /// store, repeats once in each `period`.
    ///
    /// In the worst case, the holder crashes, the driver waits for the expiration of leases that
    /// the store may have lost, and then it grants the next lease. The three extra periods are for
    /// steps that the fault can delay: the start of the driver's wait, the write of the offer, and
    /// the write of the accepted lease.
    pub(crate) fn under_disturbance(&self, period: Duration) -> Duration {
        self.crash + self.lost_leases + self.grant + period.times(3)
    }

    /// Combines the budgets for the initial timings (`self`) with the budgets for `longer` timings.
    /// While the timings are being changed, a process can be using either, so each field gets the
    /// more tolerant of the two values.
    pub(crate) fn or_longer(self, longer: Self) -> Self {
        Self {
            // A handover can be slower with the shorter timings, if they leave no time to prepare
            // the successor.
            handover: self.handover.max(longer.handover),
            crash: self.crash.max(longer.crash),
            can_renew: self.can_renew,
            can_renew_in_takeover: self.can_renew_in_takeover,
            is_latency_steady: self.is_latency_steady,
            ..longer
        }
    }

    /// The budgets of a cluster with `groups` partitions, in which faults add `store_delay` to each
    /// request to the store, and `link_delay` to each message.
    pub(crate) fn new(
        scenario: &Scenario,
        groups: u64,
        store_delay: Duration,
        link_delay: Duration,
    ) -> Self {
        let timings = &scenario.timings;
        let failures = &scenario.failures;
        let network = &scenario.network;
        let rules = scenario.rules();

        let lease = timings.lease_interval;
        let tick = timings.tick;
        let skew = timings.max_skew;
        let takeover = timings.takeover;
        let detection = failures.detection;
        let catch_up = failures.catch_up;
        let heartbeat = scenario.cluster_settings().connection_heartbeat();
        let flush = scenario.exchange.flush;
        let message = network.max_delay + link_delay;
        let request = 2 * message + network.store_max() + store_delay;

        // `write` is the time from the driver's decision to change a lease until the change takes
        // effect on a node. It includes two requests to the store, because the write may have to
        // wait for the previous write. Of the four message delays, one is for the old holder's
        // Done, one for sending the batch to the nodes, and two for the errors in the nodes'
        // estimates of the driver's clock.
        let write = 2 * request + 4 * message + ROUNDING;
        // One round lasts from the grant of a lease until its holder serves. The driver limits the
        // number of open offers, so a large cluster needs several rounds.
        let mut round = skew + 2 * tick + catch_up + 2 * flush + 2 * write;
        let mut rounds = groups
            .div_ceil(scenario.limits.offers_in_flight as u64)
            .max(1);
        let preparation = 2 * tick + catch_up + write;
        let mut membership = Duration::ZERO;
        if rules.nodes_watch_store {
            // In the model `ignite-3`, the replicas must first elect a leader, and a second round
            // is needed if the offer has gone to another replica. A started node must also join the
            // cluster first.
            round += failures.election;
            rounds += 1;
            membership = failures.join;
        }
        let grant = round.times(rounds);
        // A handover is only quick if the successor can answer Prepare with Ready within half a
        // lease interval. Otherwise the driver waits until the old lease has been expired for the
        // maximum skew, and then offers the next lease like any new one.
        let is_prepared = rules.hands_over_leases && preparation + skew <= lease / 2;
        let handover = if is_prepared { write } else { grant + skew };
        let crash = detection + heartbeat + lease + skew + tick + handover;

        let lost_leases = lease + 2 * skew;
        // `restart` is the worst case after a failure of the store or of a driver. A request to the
        // store is lost, and repeated after half a lease interval. Then two takeovers follow each
        // other. The last driver waits until any leases that the store may have lost have expired,
        // and must then repeat its offers.
        let restart = lease / 2 + 2 * (takeover + request) + lost_leases + round + grant;
        let recovery = restart.max(crash) + membership;
        let timeouts =
            (lease + lease.max(scaled(UNREACHABLE, lease))).max(IDLE_HEARTBEATS * heartbeat);
        // Ignite's driver sends an offer only once. If that message is lost, the partition has to
        // wait until the offer expires.
        let lost_offer = if rules.repeats_offers {
            Duration::ZERO
        } else {
            timings.acceptance_limit
        };

        let do_clocks_change = scenario.has_any(&[Action::StepClock, Action::DriftClock]);
        // `clocks` is the largest difference between two clocks. If faults make clocks jump or
        // drift, it can grow to the maximum skew. See the test
        // `clock_drift_within_the_skew_costs_no_lease`.
        let clocks = if do_clocks_change {
            skew
        } else {
            scenario.clocks.max_offset
        };
        // A node can stop serving this long before its lease expires. Its clock can be ahead, and
        // in the model `ignite-3` a node always stops the maximum skew before the expiration.
        let early_stop = clocks + rules.early_stop(timings);
        let left_at_renewal = lease.saturating_sub((lease / 2).next_multiple_of(tick));
        // If the driver's clock is set back, a renewal becomes due one tick later.
        // The test `clock_steps_within_the_skew_cost_no_lease` reaches this.
        let late_tick = if do_clocks_change {
            tick
        } else {
            Duration::ZERO
        };
        // `replacement` is the time from the crash of the active driver until the nodes have a
        // renewal from the standby that takes over. There are two bad moments for the crash: just
        // before a renewal, and between storing a renewal and sending it to the nodes. In the
        // second case, the stored leases look fresh, so the standby renews them only at its next
        // tick. See the scenario `renewal-not-sent`.
        let replacement =
            takeover + late_tick + (early_stop + 2 * write).max(tick + request + write);
        let report = if rules.nodes_watch_store {
            report_interval(scenario)
        } else {
            heartbeat
        };
        let jitter =
            network.store_max() - network.store_latency + 2 * (message - network.min_delay);
        Self {
            request,
            handover,
            grant,
            membership_change: 2 * grant + failures.join,
            reconnect: IDLE_HEARTBEATS * heartbeat + tick + takeover + 2 * request,
            clock_step: heartbeat + 2 * message + timings.safe_time + ROUNDING,
            last_expiry: lease + detection.max(takeover) + write,
            crash,
            lost_leases,
            recovery,
            detection: detection + 2 * heartbeat + tick + 6 * message + failures.join + ROUNDING,
            silence: lease.max(scaled(UNREACHABLE, lease)),
            observation: report + clocks + request + 2 * message + timings.safe_time + ROUNDING,
            slow_recovery: recovery + timeouts + lost_offer,
            can_renew: request + 2 * message + tick + early_stop.max(skew / 2) <= left_at_renewal
                && (message <= detection || rules.nodes_watch_store),
            can_renew_in_takeover: !rules.store_elects_driver && replacement <= left_at_renewal,
            is_latency_steady: scenario.cluster.drivers == 1
                || jitter + tick + timings.heartbeat < takeover,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_budgets_are_those_of_the_documentation() {
        let budgets = Budgets::of(&Scenario::default());
        let times = [
            budgets.handover,
            budgets.clock_step,
            budgets.grant,
            budgets.crash,
            budgets.recovery,
            budgets.slow_recovery,
        ];
        assert_eq!(
            times.map(Duration::millis),
            [28, 514, 1_586, 7_278, 14_682, 24_682]
        );
        assert!(budgets.can_renew_in_takeover);
        let store_delay = Duration::from_millis(1_500);
        assert!(Budgets::new(&Scenario::default(), 1, store_delay, Duration::ZERO).can_renew);
    }
}
