//! [`IgniteCluster`]: what an import knows of a cluster of Apache Ignite 3 besides its leases,
//! replicas and settings.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::{DurationExt, as_millis};
use serde::{Deserialize, Serialize};

/// A Raft follower in Ignite begins an election if its timer expires after this time without a
/// leader. Like `MAX_ELECTION_TIMER` and `RAFT_HEARTBEAT`, it is a default of `NodeOptions` and
/// `RaftOptions`, which Ignite's configuration can't change.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(1_200);

/// The timer repeats after a random time from the election time-out up to this one.
const MAX_ELECTION_TIMER: Duration = ELECTION_TIMEOUT.saturating_add(Duration::from_secs(1));

/// Interval of a Raft leader's heartbeats: a tenth of the election time-out.
const RAFT_HEARTBEAT: Duration = Duration::from_millis(120);

/// Median time of an election with three voters.
pub(super) const MEDIAN_ELECTION: Duration = Duration::from_millis(1_500);

/// The times that are derived from Ignite's timers are cut off here, at the highest `detection`
/// that a simulation accepts.
const MAX_SIMULATED: Duration = Duration::from_secs(600);

/// What Ignite's REST API shows of a cluster. The default stands for a cluster of which this is not
/// known.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct IgniteCluster {
    /// The name of each zone, by its id.
    pub zone_names: BTreeMap<i32, String>,
    /// The voters of the metastorage, sorted. Their leader is the driver.
    pub voters: Vec<NodeName>,
    /// Whether the leaseholders are a guess, because the API does not show them.
    pub has_assumed_holders: bool,
    /// The timers of Ignite's configuration for which leasehold has no setting of its own.
    pub timers: IgniteTimers,
}

impl IgniteCluster {
    pub(super) fn is_unknown(&self) -> bool {
        *self == Self::default()
    }
}

/// Timers of Ignite's configuration. The defaults are those of Ignite 3.1.0.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct IgniteTimers {
    /// `network.membership.failurePingIntervalMillis`.
    #[serde(rename = "ping_interval_ms", with = "as_millis")]
    pub ping_interval: Duration,
    /// `network.membership.scaleCube.membershipSuspicionMultiplier`, a number of ping intervals.
    pub suspicion_multiplier: u32,
    /// `raft.responseTimeoutMillis`.
    #[serde(rename = "raft_response_timeout_ms", with = "as_millis")]
    pub raft_response_timeout: Duration,
    /// `raft.retryDelayMillis`.
    #[serde(rename = "raft_retry_delay_ms", with = "as_millis")]
    pub raft_retry_delay: Duration,
    /// `replication.rpcTimeoutMillis`.
    #[serde(rename = "rpc_timeout_ms", with = "as_millis")]
    pub rpc_timeout: Duration,
}

impl Default for IgniteTimers {
    fn default() -> Self {
        Self {
            ping_interval: Duration::from_secs(2),
            suspicion_multiplier: 5,
            raft_response_timeout: Duration::from_secs(3),
            raft_retry_delay: Duration::from_millis(200),
            rpc_timeout: Duration::from_secs(60),
        }
    }
}

impl IgniteTimers {
    /// The median time in which the membership protocol removes a dead node: the wait for the next
    /// ping, its time-out, and the time for which the node is suspected.
    pub fn detection(&self, nodes: u32) -> Duration {
        (self.ping_interval.times(self.half_intervals(nodes)) / 2).floor_millis()
    }

    /// The median time in which a dead node is removed, as a number of half ping intervals.
    fn half_intervals(&self, nodes: u32) -> u64 {
        let bits = u64::from(u32::BITS - nodes.leading_zeros());
        3 + 2 * u64::from(self.suspicion_multiplier) * bits
    }

    /// The shortest and the longest time from a crash until the node has left the topology. If
    /// `median` differs from [`detection`](Self::detection), the ping interval is assumed to differ
    /// in the same proportion.
    ///
    /// In each interval each node pings one other node, in a shuffled order (ScaleCube's
    /// `FailureDetectorImpl`). So the wait for the first ping varies, and the longest time is
    /// chosen to cover 95 % of crashes.
    pub fn detection_range(&self, nodes: u32, median: Duration) -> [Duration; 2] {
        let ping = Duration::from_millis(2 * median.millis() / self.half_intervals(nodes));
        let pings = match nodes {
            ..=2 => 1,
            3..=4 => 2,
            _ => 3,
        };
        let shortest = median - (ping / 2).floor_millis();
        [
            shortest,
            (shortest + pings * ping).max(self.stop_range()[1]),
        ]
    }

    /// The shortest and the longest time from a planned stop until the node has left the topology.
    /// If the node leads the membership group, an election timer must expire, and a request to the
    /// old leader must time out and be repeated.
    pub fn stop_range(&self) -> [Duration; 2] {
        let retry = self.raft_response_timeout + self.raft_retry_delay;
        [
            Duration::ZERO,
            (MAX_ELECTION_TIMER + retry).min(MAX_SIMULATED),
        ]
    }

    /// The longest time from the end of a pause until the node answers: a heartbeat names the new
    /// leader of its group, and a request is repeated.
    pub fn resume(&self) -> Duration {
        (RAFT_HEARTBEAT + self.raft_retry_delay).min(MAX_SIMULATED)
    }
}

/// The shortest and the longest time of an election with this median. The leader fails just before
/// a heartbeat, or the timers of all followers expire just before the time-out. A split vote is not
/// included.
pub fn election_range(median: Duration) -> [Duration; 2] {
    [
        ELECTION_TIMEOUT - RAFT_HEARTBEAT,
        ELECTION_TIMEOUT + MAX_ELECTION_TIMER,
    ]
    .map(|time| Duration::from_millis(time.millis() * median.millis() / MEDIAN_ELECTION.millis()))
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
            let [shortest, longest] = timers.detection_range(nodes, timers.detection(nodes));
            let intervals = (longest - shortest).div_duration_f64(timers.ping_interval);
            let late = (0..10_000)
                .filter(|_| (1..nodes).all(|_| draw_wait(nodes - 1, &mut rng) > intervals));
            assert!(late.count() < 550, "{nodes} nodes");
        }
        assert_eq!(
            timers.detection_range(3, Duration::from_secs(23)),
            [22, 26].map(Duration::from_secs)
        );
    }
}
