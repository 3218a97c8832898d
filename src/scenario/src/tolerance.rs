//! [`Tolerances`]: the largest faults that must interrupt no partition. They follow from the settings alone.

use leasehold_format::model::time::{MICROS_PER_MILLI, Micros, micros};

use crate::operation::{Action, Operation};
use crate::process::{ProcessSelector, STANDBY};
use crate::scenario::Scenario;
use crate::sections::RETRANSMIT_DELAY;

/// Number of heartbeat intervals for which a connection must outlast a silence.
const SILENT_HEARTBEATS: u64 = 15;

/// Allowance for timers and clocks that count in whole milliseconds, in microseconds.
pub const ROUNDING: Micros = 10_000;

/// The limits of a **small fault**, in microseconds: alone, it costs no lease and causes no takeover. 0 tolerates nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Tolerances {
    /// A pause of the active driver, or a stall of the store.
    pub stall: Micros,
    /// A pause of a standby.
    pub standby_pause: Micros,
    /// A time in which the packets between nodes and drivers are held back.
    pub clog: Micros,
    /// A delay of each packet from and to a node.
    pub delay: Micros,
}

impl Tolerances {
    /// The tolerances of a cluster with the settings of a scenario. With a slow store or network there are none.
    pub fn of(scenario: &Scenario) -> Self {
        let timings = &scenario.timings;
        let [lease, tick, takeover, heartbeat, detection, node_heartbeat] = [
            timings.lease_interval_ms,
            timings.tick_ms,
            timings.takeover_ms,
            timings.heartbeat_ms,
            scenario.failures.detection_ms,
            scenario.cluster_settings().connection_heartbeat_ms(),
        ]
        .map(|millis| millis * MICROS_PER_MILLI);
        let message = scenario.network.max_us;
        let request = scenario.network.max_request_us();
        if scenario.world_rules().nodes_watch_store || 2 * request > tick || 4 * message > detection
        {
            return Self::default();
        }
        let drift = 2 * lease * scenario.clocks.drift_ppm / 1_000_000;
        // A renewal may wait for the write before it. The messages are the batch, and the error of the node's clock.
        let renewal = 2 * request + 3 * message + drift + ROUNDING;
        let left_at_renewal = lease - timings.renewal_interval_ms() * MICROS_PER_MILLI;
        let silence = SILENT_HEARTBEATS * node_heartbeat;
        let margin = left_at_renewal.saturating_sub(renewal).min(silence);
        let until_takeover = takeover.saturating_sub(heartbeat + tick + 2 * request + ROUNDING);
        let until_detection = detection.saturating_sub(2 * message + ROUNDING);
        Self {
            stall: if scenario.cluster.drivers > 1 {
                margin.min(until_takeover)
            } else {
                margin
            },
            standby_pause: silence,
            clog: margin.min(until_detection).saturating_sub(RETRANSMIT_DELAY),
            // The delay counts for the batch, and in both directions for the node's clock.
            delay: (margin / 3).min(until_detection),
        }
    }

    /// Whether an operation of a scenario is a small fault.
    pub fn cover(&self, operation: &Operation, scenario: &Scenario) -> bool {
        let duration = micros(operation.duration());
        let is_node = |name: &Option<String>| {
            scenario
                .all_process_names()
                .select_or_all(name.as_deref())
                .kind()
                == ProcessSelector::Nodes
        };
        match operation.action {
            Action::PauseDriver if operation.target.as_deref() == Some(STANDBY) => {
                duration <= self.standby_pause
            }
            Action::PauseDriver | Action::StallStore => duration <= self.stall,
            Action::Clog => {
                duration <= self.clog && (is_node(&operation.from) || is_node(&operation.to))
            }
            Action::SlowNode => micros(operation.delay()) <= self.delay,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_cluster_tolerates_almost_half_a_lease_interval_unless_a_standby_would_take_over() {
        let stall_ms = |text| Tolerances::of(&Scenario::parse(text).unwrap()).stall / 1_000;
        assert_eq!(stall_ms(""), 2_474);
        assert_eq!(stall_ms("drivers = 2"), 480);
        assert_eq!(stall_ms("store-latency = '1s'"), 0);
    }

    /// `docs/SIMULATION.md` has these limits.
    #[test]
    fn default_cluster_has_the_documented_limits() {
        let tolerances = Tolerances::of(&Scenario::default());
        let tenths = [tolerances.standby_pause, tolerances.clog, tolerances.delay]
            .map(|limit| limit / 100_000);
        assert_eq!(tenths, [37, 7, 8]);
    }
}
