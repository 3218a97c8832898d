//! Computes from the settings of a scenario how large a fault can be without interrupting any
//! partition. A fault within these [`Tolerances`] is a *small fault*. The swarm draws faults just
//! below these limits, and the checker verifies that they do no harm.
//!
//! That check is skipped in the model `ignite-3`, with faults of clocks, and if the store or the
//! network is slow. With the default timings, the limits are:
//!
//! | fault | small up to |
//! |---|---:|
//! | The active driver pauses or the store stalls, in a cluster with one driver. | 2.4 s |
//! | The active driver pauses or the store stalls, in a cluster with a standby. | 0.4 s |
//! | A standby pauses. | 3.7 s |
//! | The packets of a node are held back. | 0.7 s |
//! | Each packet from and to a node is delayed. | 0.8 s |

use std::time::Duration;

use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::timings::Timings;

use crate::operation::{Action, Operation};
use crate::process::{ProcessSelector, STANDBY};
use crate::scenario::Scenario;
use crate::sections::RETRANSMIT_DELAY;

/// A small fault may silence a connection for at most this many heartbeat intervals. The exchange
/// closes a connection after 20.
const SILENT_HEARTBEATS: u32 = 15;

/// Extra time that the limits leave for rounding, because timers and clocks count in whole
/// milliseconds.
pub const ROUNDING: Duration = Duration::from_millis(10);

/// The largest size of each kind of **small fault**, which is a fault that by itself must neither
/// end a lease nor cause a takeover. A limit of zero means that no fault of that kind counts as
/// small.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Tolerances {
    /// A pause of the active driver, or a stall of the store.
    pub stall: Duration,
    /// A pause of a standby.
    pub standby_pause: Duration,
    /// A time in which the packets between nodes and drivers are held back.
    pub clog: Duration,
    /// A delay of each packet from and to a node.
    pub delay: Duration,
}

impl Tolerances {
    /// The tolerances of a cluster with the settings of a scenario. With a slow store or network
    /// there are none.
    pub fn of(scenario: &Scenario) -> Self {
        let timings = &scenario.timings;
        let Timings {
            lease_interval: lease,
            tick,
            takeover,
            heartbeat,
            ..
        } = *timings;
        let detection = scenario.failures.detection;
        let node_heartbeat = scenario.cluster_settings().connection_heartbeat();
        let message = scenario.network.max_delay;
        let request = scenario.network.max_request();
        if scenario.rules().nodes_watch_store || 2 * request > tick || 4 * message > detection {
            return Self::default();
        }
        let drift = (2 * lease.times(scenario.clocks.drift_ppm) / 1_000_000).floor_micros();
        // The longest time from the decision to renew until the holder can rely on the renewal. It
        // has two store requests, because the renewal may have to wait for the previous write. One
        // message carries the batch to the node, and two more are the round trip by which the
        // node's estimate of the driver's clock can be off.
        let renewal = 2 * request + 3 * message + drift + ROUNDING;
        let left_at_renewal = lease - timings.renewal_interval();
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
            // The delay counts three times: once for the message with the batch, and twice for the
            // round trip with which the node estimates the driver's clock.
            delay: (margin / 3).floor_micros().min(until_detection),
        }
    }

    /// Whether an operation of a scenario is a small fault.
    pub fn cover(&self, operation: &Operation, scenario: &Scenario) -> bool {
        let duration = operation.duration().floor_micros();
        let is_node = |name: &Option<String>| {
            let selected = scenario.all_process_names().select_or_all(name.as_deref());
            selected.kind() == ProcessSelector::Nodes
        };
        match operation.action {
            Action::PauseDriver if operation.target.as_deref() == Some(STANDBY) => {
                duration <= self.standby_pause
            }
            Action::PauseDriver | Action::StallStore => duration <= self.stall,
            Action::Clog => {
                duration <= self.clog && (is_node(&operation.from) || is_node(&operation.to))
            }
            Action::SlowNode => operation.delay().floor_micros() <= self.delay,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_cluster_tolerates_almost_half_a_lease_interval_unless_a_standby_would_take_over() {
        let stall_ms = |text| {
            Tolerances::of(&Scenario::parse(text).unwrap())
                .stall
                .millis()
        };
        assert_eq!(stall_ms(""), 2_474);
        assert_eq!(stall_ms("drivers = 2"), 480);
        assert_eq!(stall_ms("store-latency = '1s'"), 0);
    }

    /// The comment at the top of this file has these limits.
    #[test]
    fn default_cluster_has_the_documented_limits() {
        let tolerances = Tolerances::of(&Scenario::default());
        let tenths = [tolerances.standby_pause, tolerances.clog, tolerances.delay]
            .map(|limit| limit.millis() / 100);
        assert_eq!(tenths, [37, 7, 8]);
    }
}
