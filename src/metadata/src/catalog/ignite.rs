//! [`IgniteCluster`]: what an import knows of a cluster of Apache Ignite 3 besides its leases, replicas and settings.

use std::collections::BTreeMap;

use leasehold_format::model::ids::NodeName;
use serde::{Deserialize, Serialize};

/// A Raft follower begins an election if its timer expires after this time without a leader, milliseconds. This and the
/// next two are defaults of `NodeOptions` and `RaftOptions`, which Ignite's configuration can't change.
const ELECTION_TIMEOUT_MS: u64 = 1_200;

/// The timer repeats after a random time from the election time-out up to this one.
const MAX_ELECTION_TIMER_MS: u64 = ELECTION_TIMEOUT_MS + 1_000;

const RAFT_HEARTBEAT_MS: u64 = ELECTION_TIMEOUT_MS / 10;

/// Median time of an election with three voters, milliseconds.
pub(super) const MEDIAN_ELECTION_MS: u64 = 1_500;

/// The longest `detection` of a simulation, milliseconds.
const MAX_SIMULATED_MS: u64 = 600_000;

/// What Ignite's REST API shows of a cluster. The default stands for a cluster of which this is not known.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct IgniteCluster {
    /// The name of each zone, by its id.
    pub zone_names: BTreeMap<i32, String>,
    /// The voters of the metastorage, sorted. Their leader is the driver.
    pub voters: Vec<NodeName>,
    /// Whether the leaseholders are a guess, because the API does not show them.
    pub has_assumed_holders: bool,
    /// The timers that are no settings of a simulation.
    pub timers: IgniteTimers,
}

impl IgniteCluster {
    pub(super) fn is_unknown(&self) -> bool {
        *self == Self::default()
    }
}

/// Timers of Ignite's configuration, in milliseconds. The defaults are those of Ignite 3.1.0.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct IgniteTimers {
    /// `network.membership.failurePingIntervalMillis`.
    pub ping_interval_ms: u32,
    /// `network.membership.scaleCube.membershipSuspicionMultiplier`, a number of ping intervals.
    pub suspicion_multiplier: u32,
    /// `raft.responseTimeoutMillis`.
    pub raft_response_timeout_ms: u32,
    /// `raft.retryDelayMillis`.
    pub raft_retry_delay_ms: u32,
    /// `replication.rpcTimeoutMillis`.
    pub rpc_timeout_ms: u64,
}

impl Default for IgniteTimers {
    fn default() -> Self {
        Self {
            ping_interval_ms: 2_000,
            suspicion_multiplier: 5,
            raft_response_timeout_ms: 3_000,
            raft_retry_delay_ms: 200,
            rpc_timeout_ms: 60_000,
        }
    }
}

impl IgniteTimers {
    /// The median time in which the membership protocol removes a dead node, milliseconds: the wait for the next ping,
    /// its time-out, and the time for which the node is suspected.
    pub fn detection_ms(&self, nodes: u32) -> u64 {
        u64::from(self.ping_interval_ms).saturating_mul(self.half_intervals(nodes)) / 2
    }

    /// The median time in which a dead node is removed, as a number of half ping intervals.
    fn half_intervals(&self, nodes: u32) -> u64 {
        let bits = u64::from(u32::BITS - nodes.leading_zeros());
        3 + 2 * u64::from(self.suspicion_multiplier) * bits
    }

    /// The shortest and the longest time from a crash until the node has left the topology, milliseconds. A median that
    /// differs from [`detection_ms`](Self::detection_ms) stands for another ping interval.
    ///
    /// In each interval each node pings one other node, in a shuffled order (ScaleCube's `FailureDetectorImpl`). The
    /// longest time has the wait for the first ping that 95 % of crashes do not exceed.
    pub fn detection_range_ms(&self, nodes: u32, median_ms: u64) -> [u64; 2] {
        let ping_ms = 2 * median_ms / self.half_intervals(nodes);
        let pings = match nodes {
            ..=2 => 1,
            3..=4 => 2,
            _ => 3,
        };
        let shortest = median_ms - ping_ms / 2;
        [
            shortest,
            (shortest + pings * ping_ms).max(self.stop_range_ms()[1]),
        ]
    }

    /// The shortest and the longest time from a planned stop until the node has left the topology, milliseconds. If the
    /// node leads the membership group, an election timer must expire, and a request to the old leader must time out and be
    /// repeated.
    pub fn stop_range_ms(&self) -> [u64; 2] {
        let retry_ms =
            u64::from(self.raft_response_timeout_ms) + u64::from(self.raft_retry_delay_ms);
        [0, (MAX_ELECTION_TIMER_MS + retry_ms).min(MAX_SIMULATED_MS)]
    }

    /// The longest time from the end of a pause until the node answers, milliseconds: a heartbeat names the new leader of
    /// its group, and a request is repeated.
    pub fn resume_ms(&self) -> u64 {
        (RAFT_HEARTBEAT_MS + u64::from(self.raft_retry_delay_ms)).min(MAX_SIMULATED_MS)
    }
}

/// The shortest and the longest time of an election with this median, milliseconds. The leader fails just before a
/// heartbeat, or the timers of all followers expire just before the time-out. A split vote is not included.
pub fn election_range_ms(median_ms: u64) -> [u64; 2] {
    [
        ELECTION_TIMEOUT_MS - RAFT_HEARTBEAT_MS,
        ELECTION_TIMEOUT_MS + MAX_ELECTION_TIMER_MS,
    ]
    .map(|millis| millis * median_ms / MEDIAN_ELECTION_MS)
}

#[cfg(test)]
mod tests {
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Time from a crash until one node pings the crashed one, in ping intervals.
    fn draw_wait(others: u32, rng: &mut ChaCha8Rng) -> f64 {
        let crash = rng.random_range(0.0..f64::from(others));
        let [first, second] =
            [0, others].map(|round| f64::from(round + rng.random_range(0..others)));
        (if first >= crash { first } else { second }) - crash
    }

    #[test]
    fn detection_range_has_19_of_20_crashes() {
        let timers = IgniteTimers::default();
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for nodes in [2, 3, 4, 5, 12, 100] {
            let [shortest, longest] = timers.detection_range_ms(nodes, timers.detection_ms(nodes));
            let intervals = (longest - shortest) as f64 / f64::from(timers.ping_interval_ms);
            let late = (0..10_000)
                .filter(|_| (1..nodes).all(|_| draw_wait(nodes - 1, &mut rng) > intervals));
            assert!(late.count() < 550, "{nodes} nodes");
        }
        assert_eq!(timers.detection_range_ms(3, 23_000), [22_000, 26_000]);
    }
}
