//! [`Budgets`]: for how long a partition may be unserved. They follow from the settings alone.

use std::time::Duration;

use leasehold_format::model::time::{DurationExt, scaled};
use leasehold_scenario::{Action, ROUNDING, Scenario};

use crate::cluster::process::report_interval;

/// Number of heartbeat intervals after which a silent connection must be replaced.
const IDLE_HEARTBEATS: u32 = 20;

/// Time without a message after which a node must count as unreachable, unless a lease interval is
/// longer.
const UNREACHABLE: Duration = Duration::from_secs(5);

/// The budgets of a cluster. docs/SIMULATION.md has their default values.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Budgets {
    /// A round trip to the store.
    pub request: Duration,
    /// From the expiration of a lease that ends as planned until its successor serves.
    pub handover: Duration,
    /// The time to grant a lease that has to be offered: that of a new table, or one without a
    /// prepared successor.
    pub grant: Duration,
    /// The budget after a node has started or left as planned. A lease that was being offered may
    /// have to be offered again.
    pub membership_change: Duration,
    /// For how long a node may stop serving after a step of its wall clock.
    pub clock_step: Duration,
    /// From the end of a link's fault until a connection that it has broken is replaced, and the
    /// standbys know that.
    pub reconnect: Duration,
    /// From the end of a fault until the last lease has expired whose renewal it has prevented.
    pub last_expiry: Duration,
    /// For how long a partition may be unserved after the crash of its server: until the crash is
    /// detected, the lease has expired on every clock, and the successor serves.
    pub crash: Duration,
    /// The wait for leases that the store may have lost.
    pub lost_leases: Duration,
    /// The budget after a fault that stops a driver or the store or makes the store lose writes,
    /// and after the pause of a node.
    pub recovery: Duration,
    /// The budget after a fault that only time-outs show, such as that of a link, and after faults
    /// that overlap.
    pub slow_recovery: Duration,
    /// From the start or the crash of a node until a driver knows of it.
    pub detection: Duration,
    /// The time without a report after which a driver must take a node that is still connected for
    /// unreachable.
    pub silence: Duration,
    /// By how much the times that a driver derives from reports and from replies of the store can
    /// differ from true time.
    pub observation: Duration,
    /// Whether the store and the network are fast enough to renew leases before they expire.
    pub can_renew: bool,
    /// Whether the store and the network are fast enough to renew leases in time although a
    /// takeover happens in between.
    pub can_renew_in_takeover: bool,
    /// Whether the latency of the store and the network varies so little that heartbeats are never
    /// missed.
    pub is_latency_steady: bool,
}

/// The time from the crash of the store's leader until the other nodes serve again. `None` unless
/// the store runs on the nodes, and the leases can still be prolonged after its election.
pub(crate) fn election_budget(scenario: &Scenario) -> Option<Duration> {
    let timings = &scenario.timings;
    let network = &scenario.network;
    // A standby acts at its ticks. Then it takes the epoch, reads the leases and renews them. The
    // messages are those of two watches.
    let budget = timings.takeover
        + timings.tick
        + 4 * network.max_request()
        + 2 * network.max_delay
        + ROUNDING;
    let left = timings.lease_interval - timings.renewal_interval() + timings.max_skew;
    let can_prolong = budget + scenario.clocks.max_offset <= left;
    (scenario.world_rules().store_runs_on_nodes && scenario.cluster.drivers > 1 && can_prolong)
        .then_some(budget)
}

impl Budgets {
    /// The budgets of a scenario at its start.
    pub fn of(scenario: &Scenario) -> Self {
        let groups = scenario
            .objects()
            .values()
            .map(|partitions| u64::from(*partitions))
            .sum();
        Self::new(scenario, groups, Duration::ZERO, Duration::ZERO)
    }

    /// For how long a partition may be unserved while a disturbance that costs no lease repeats
    /// with this period. A crash is followed by one wait for lost leases and by a grant. The start
    /// of that wait and each of the two writes of the grant may be delayed by a period.
    pub(crate) fn under_disturbance(&self, period: Duration) -> Duration {
        self.crash + self.lost_leases + self.grant + period.times(3)
    }

    /// The budgets while either the timings of `self` or the longer timings of `longer` may be in
    /// force.
    pub(crate) fn or_longer(self, longer: Self) -> Self {
        Self {
            handover: self.handover.max(longer.handover),
            crash: self.crash.max(longer.crash),
            can_renew: self.can_renew,
            can_renew_in_takeover: self.can_renew_in_takeover,
            is_latency_steady: self.is_latency_steady,
            ..longer
        }
    }

    /// The budgets for a number of groups, if faults add these delays to each request of the store
    /// and to each message.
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
        let world = scenario.world_rules();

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

        // A write may wait for the one before it. The messages are Done, the batch, and the error
        // of two clock estimates.
        let write = 2 * request + 4 * message + ROUNDING;
        // One round of offers: from the grant until the holder serves.
        let mut round = skew + 2 * tick + catch_up + 2 * flush + 2 * write;
        let mut rounds = groups
            .div_ceil(scenario.limits.offers_in_flight as u64)
            .max(1);
        let preparation = 2 * tick + catch_up + write;
        let mut membership = Duration::ZERO;
        if world.nodes_watch_store {
            // Nodes that watch the store also elect leaders, redirect offers, and have a membership
            // service.
            round += failures.election;
            rounds += 1;
            membership = failures.join;
        }
        let grant = round.times(rounds);
        let is_prepared = rules.hands_over_leases && preparation + skew <= lease / 2;
        let handover = if is_prepared { write } else { grant + skew };
        let crash = detection + heartbeat + lease + skew + tick + handover;

        // The worst restart: a request is repeated, and two drivers take over. The second one waits
        // for lost leases, and then repeats the offers of that time.
        let lost_leases = lease + 2 * skew;
        let restart = lease / 2 + 2 * (takeover + request) + lost_leases + round + grant;
        let recovery = restart.max(crash) + membership;
        let timeouts =
            (lease + lease.max(scaled(UNREACHABLE, lease))).max(IDLE_HEARTBEATS * heartbeat);
        let lost_offer = if rules.repeats_offers {
            Duration::ZERO
        } else {
            timings.acceptance_limit
        };

        let do_clocks_change = scenario.has_any(&[Action::StepClock, Action::DriftClock]);
        let clocks = if do_clocks_change {
            skew
        } else {
            scenario.clocks.max_offset
        };
        // A node can stop serving by this time before the expiration.
        let early_stop = clocks + rules.early_stop(timings);
        let left_at_renewal = lease.saturating_sub((lease / 2).next_multiple_of(tick));
        // If the driver's clock is set back, a renewal becomes due one tick later.
        let late_tick = if do_clocks_change {
            tick
        } else {
            Duration::ZERO
        };
        // The driver dies before a renewal, or after storing one that it has not sent. A standby
        // acts only at its ticks.
        let replacement =
            takeover + late_tick + (early_stop + 2 * write).max(tick + request + write);
        let report = if world.nodes_watch_store {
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
                && (message <= detection || world.nodes_watch_store),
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
        assert!(
            Budgets::new(
                &Scenario::default(),
                1,
                Duration::from_millis(1_500),
                Duration::ZERO
            )
            .can_renew
        );
    }
}
