//! [`IgniteCluster`]: what an import knows of a cluster of Apache Ignite 3 besides its leases, replicas and settings.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::model::ids::NodeName;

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
        let (ping, bits) = (
            u64::from(self.ping_interval_ms),
            u64::from(u32::BITS - nodes.leading_zeros()),
        );
        ping.saturating_mul(3 + 2 * u64::from(self.suspicion_multiplier) * bits) / 2
    }
}
