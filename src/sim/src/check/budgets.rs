//! [`Budgets`]: for how long a partition may be unserved. They follow from the settings alone.

use leasehold_format::model::time::{MICROS_PER_MILLI, Micros};
use leasehold_scenario::{Action, ROUNDING, Scenario};

use crate::cluster::process::report_interval;

/// Number of heartbeat intervals after which a silent connection must be replaced.
const IDLE_HEARTBEATS: u64 = 20;

/// Time without a message after which a node must count as unreachable, unless a lease interval is longer.
const UNREACHABLE: Micros = 5_000_000;

/// The budgets of a cluster, in microseconds. docs/SIMULATION.md has their default values.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Budgets {
    /// A round trip to the store.
    pub request: Micros,
    /// From the expiration of a lease that ends as planned until its successor serves.
    pub handover: Micros,
    /// The time to grant a lease that has to be offered: that of a new table, or one without a prepared successor.
    pub grant: Micros,
    /// The budget after a node has started or left as planned. A lease that was being offered may have to be offered again.
    pub membership_change: Micros,
    /// For how long a node may stop serving after a step of its wall clock.
    pub clock_step: Micros,
    /// From the end of a link's fault until a connection that it has broken is replaced, and the standbys know that.
    pub reconnect: Micros,
    /// From the end of a fault until the last lease has expired whose renewal it has prevented.
    pub last_expiry: Micros,
    /// For how long a partition may be unserved after the crash of its server: until the crash is detected, the lease has
    /// expired on every clock, and the successor serves.
    pub crash: Micros,
    /// The wait for leases that the store may have lost.
    pub lost_leases: Micros,
    /// The budget after a fault that stops a driver or the store or makes the store lose writes, and after the pause of a
    /// node.
    pub recovery: Micros,
    /// The budget after a fault that only time-outs show, such as that of a link, and after faults that overlap.
    pub slow_recovery: Micros,
    /// From the start or the crash of a node until a driver knows of it.
    pub detection: Micros,
    /// The time without a report after which a driver must take a node that is still connected for unreachable.
    pub silence: Micros,
    /// By how much the times that a driver derives from reports and from replies of the store can differ from true time.
    pub observation: Micros,
    /// Whether the store and the network are fast enough to renew leases before they expire.
    pub can_renew: bool,
    /// Whether the store and the network are fast enough to renew leases in time although a takeover happens in between.
    pub can_renew_in_takeover: bool,
    /// Whether the latency of the store and the network varies so little that heartbeats are never missed.
    pub is_latency_steady: bool,
}

/// The time from the crash of the store's leader until the other nodes serve again. `None` unless the store runs on the nodes,
/// and the leases can still be prolonged after its election.
pub(crate) fn election_budget(scenario: &Scenario) -> Option<Micros> {
    let timings = &scenario.timings;
    let network = &scenario.network;
    // A standby acts at its ticks. Then it takes the epoch, reads the leases and renews them. The messages are those of two watches.
    let budget = (timings.takeover_ms + timings.tick_ms) * MICROS_PER_MILLI
        + 4 * network.max_request_us()
        + 2 * network.max_us
        + ROUNDING;
    let left_ms = timings.lease_interval_ms - timings.renewal_interval_ms() + timings.max_skew_ms;
    let can_prolong =
        budget + scenario.clocks.max_offset_ms * MICROS_PER_MILLI <= left_ms * MICROS_PER_MILLI;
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
        Self::new(scenario, groups, 0, 0)
    }

    /// For how long a partition may be unserved while a disturbance that costs no lease repeats with this period. A crash is
    /// followed by one wait for lost leases and by a grant. The start of that wait and each of the two writes of the grant may
    /// be delayed by a period.
    pub(crate) fn under_disturbance(&self, period: Micros) -> Micros {
        self.crash + self.lost_leases + self.grant + 3 * period
    }

    /// The budgets while either the timings of `self` or the longer timings of `longer` may be in force.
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

    /// The budgets for a number of groups, if faults add these delays to each request of the store and to each message.
    pub(crate) fn new(
        scenario: &Scenario,
        groups: u64,
        store_delay: Micros,
        link_delay: Micros,
    ) -> Self {
        let timings = &scenario.timings;
        let failures = &scenario.failures;
        let network = &scenario.network;
        let rules = scenario.rules();
        let world = scenario.world_rules();

        let micros = |millis: u64| millis * MICROS_PER_MILLI;
        let lease = micros(timings.lease_interval_ms);
        let tick = micros(timings.tick_ms);
        let skew = micros(timings.max_skew_ms);
        let takeover = micros(timings.takeover_ms);
        let detection = micros(failures.detection_ms);
        let catch_up = micros(failures.catch_up_ms);
        let heartbeat = micros(scenario.cluster_settings().connection_heartbeat_ms());
        let flush = micros(scenario.exchange.flush_ms);
        let message = network.max_us + link_delay;
        let request = 2 * message + network.store_max_us() + store_delay;

        // A write may wait for the one before it. The messages are Done, the batch, and the error of two clock estimates.
        let write = 2 * request + 4 * message + ROUNDING;
        // One round of offers: from the grant until the holder serves.
        let mut round = skew + 2 * tick + catch_up + 2 * flush + 2 * write;
        let mut rounds = groups
            .div_ceil(scenario.limits.offers_in_flight as u64)
            .max(1);
        let preparation = 2 * tick + catch_up + write;
        let mut membership = 0;
        if world.nodes_watch_store {
            // Nodes that watch the store also elect leaders, redirect offers, and have a membership service.
            round += failures.election_ms * MICROS_PER_MILLI;
            rounds += 1;
            membership = failures.join_ms * MICROS_PER_MILLI;
        }
        let grant = rounds * round;
        let is_prepared = rules.hands_over_leases && preparation + skew <= lease / 2;
        let handover = if is_prepared { write } else { grant + skew };
        let crash = detection + heartbeat + lease + skew + tick + handover;

        // The worst restart: a request is repeated, and two drivers take over. The second one waits for lost leases, and
        // then repeats the offers of that time.
        let lost_leases = lease + 2 * skew;
        let restart = lease / 2 + 2 * (takeover + request) + lost_leases + round + grant;
        let recovery = restart.max(crash) + membership;
        let timeouts =
            (lease + lease.max(timings.scaled(UNREACHABLE))).max(IDLE_HEARTBEATS * heartbeat);
        let lost_offer = if rules.repeats_offers {
            0
        } else {
            micros(timings.acceptance_limit_ms)
        };

        let do_clocks_change = scenario.has_any(&[Action::StepClock, Action::DriftClock]);
        let clocks = if do_clocks_change {
            skew
        } else {
            scenario.clocks.max_offset_ms * MICROS_PER_MILLI
        };
        // A node can stop serving by this time before the expiration.
        let early_stop = clocks + micros(rules.early_stop_ms(timings));
        let left_at_renewal = lease.saturating_sub((lease / 2).next_multiple_of(tick));
        // If the driver's clock is set back, a renewal becomes due one tick later.
        let late_tick = if do_clocks_change { tick } else { 0 };
        // The driver dies before a renewal, or after storing one that it has not sent. A standby acts only at its ticks.
        let replacement =
            takeover + late_tick + (early_stop + 2 * write).max(tick + request + write);
        let report = if world.nodes_watch_store {
            report_interval(scenario)
        } else {
            heartbeat
        };
        let jitter = network.store_max_us() - network.store_us + 2 * (message - network.min_us);
        Self {
            request,
            handover,
            grant,
            membership_change: 2 * grant + failures.join_ms * MICROS_PER_MILLI,
            reconnect: IDLE_HEARTBEATS * heartbeat + tick + takeover + 2 * request,
            clock_step: heartbeat
                + 2 * message
                + timings.safe_time_ms * MICROS_PER_MILLI
                + ROUNDING,
            last_expiry: lease + detection.max(takeover) + write,
            crash,
            lost_leases,
            recovery,
            detection: detection
                + 2 * heartbeat
                + tick
                + 6 * message
                + micros(failures.join_ms)
                + ROUNDING,
            silence: lease.max(timings.scaled(UNREACHABLE)),
            observation: report
                + clocks
                + request
                + 2 * message
                + micros(timings.safe_time_ms)
                + ROUNDING,
            slow_recovery: recovery + timeouts + lost_offer,
            can_renew: request + 2 * message + tick + early_stop.max(skew / 2) <= left_at_renewal
                && (message <= detection || world.nodes_watch_store),
            can_renew_in_takeover: !rules.store_elects_driver && replacement <= left_at_renewal,
            is_latency_steady: scenario.cluster.drivers == 1
                || jitter + tick + timings.heartbeat_ms * MICROS_PER_MILLI < takeover,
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
            times.map(|micros| micros / 1_000),
            [28, 514, 1_586, 7_278, 14_682, 24_682]
        );
        assert!(budgets.can_renew_in_takeover);
        assert!(Budgets::new(&Scenario::default(), 1, 1_500_000, 0).can_renew);
    }
}
