//! [`Model`]: whose placement driver is simulated, and the [`Rules`] by which that driver works.
//!
//! The driver reads rules, not the model. The differences of the simulated world and of forecasts
//! are `WorldRules` in `leasehold-scenario` and `ForecastRules` in `leasehold-sim`.
//!
//! The rules of Apache Ignite 3.1.0 are those of its classes `LeaseUpdater`, `LeaseNegotiator` and
//! `LeaseTracker`. `tests/data/ignite/cluster/README.md` compares them with measurements.

use std::time::Duration;

use leasehold_format::codec::Format;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use serde::{Deserialize, Serialize};

use crate::catalog::ignite::{IgniteTimers, MEDIAN_ELECTION};
use crate::catalog::storage_policy::RetentionConfig;
use crate::catalog::timings::Timings;

/// The explanation that a report prints if the real nodes of a model would
/// [misread](Rules::misreads) a batch.
pub const MISREAD_EXPLANATION: &str = "Ignite 3.1.0 reads wrong leaseholders from a batch with more than 8 node ids \
    under at most 8 names (IGNITE-28013). That is not simulated.";

/// Whose placement driver is simulated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum Model {
    /// This project's driver.
    #[default]
    #[serde(rename = "leasehold")]
    Leasehold,
    /// The driver of Apache Ignite 3.1.0.
    #[serde(rename = "ignite-3")]
    Ignite3,
}

/// The behaviour in which the drivers of the models differ.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rules {
    /// Nodes watch the store, and a membership service finds out which are up. Otherwise they run
    /// the code of `leasehold node`, and get their leases in packets from the drivers.
    pub nodes_watch_store: bool,
    /// A holder answers at once only while more than the maximum skew is left on its lease. Later
    /// requests wait for the renewal, which counts as not served.
    pub stops_serving_early: bool,
    /// Grants and acceptances are written only at ticks. A denial is written at once, and renews
    /// no lease.
    pub writes_only_at_ticks: bool,
    /// A lease can be prolonged until its expiration plus the maximum skew.
    pub prolongs_within_skew: bool,
    /// The driver spreads new leases over the nodes. Otherwise it tries the previous holder, or
    /// the same node for all groups, and that node names the leader.
    pub spreads_offers: bool,
    /// The replicas of a group are in as many availability zones as possible. Otherwise the zones
    /// have no effect.
    pub spreads_replicas: bool,
    /// Unanswered offers are repeated, and their number is limited. Otherwise an offer is sent
    /// once, and its node keeps it during an election. If it is lost, the group waits for the
    /// acceptance limit.
    pub repeats_offers: bool,
    /// The driver avoids nodes that were absent, are unreachable or have a wrong clock. Otherwise
    /// only the topology counts.
    pub tracks_node_health: bool,
    /// The driver waits for leases that the store may have lost. Otherwise a store that loses
    /// writes is not simulated.
    pub waits_for_lost_leases: bool,
    /// Successors are prepared, and holders report Done. A node that is stopped serves until its
    /// leases expire, a holder that resigns may name its successor, and leases move for drains and
    /// even shares. Otherwise a node that is stopped leaves the topology at once, and each new
    /// lease is negotiated, in messages of its own.
    pub hands_over_leases: bool,
    /// The leader of the store is the driver. A takeover simulates the store's election: it does
    /// not take the store's latency, a single driver does not wait for it, and the new driver
    /// ticks at once.
    pub store_elects_driver: bool,
    /// The tick and the takeover time are shortened to fit a short lease interval, and timings
    /// that leave no time for a takeover are refused.
    pub restricts_timings: bool,
    /// A write contains the previous batch as its condition, and each tick during a pending write
    /// sends another one. Ignite stopped sending these after 3.1.0, with IGNITE-28395.
    pub sends_previous_batch: bool,
    /// Nodes read wrong holders from a batch with more than 8 node ids under at most 8 names
    /// (IGNITE-28013). Simulated nodes do not, so reports [count these batches](Self::misreads).
    pub misreads_many_ids: bool,
}

impl Rules {
    const LEASEHOLD: Self = Self {
        nodes_watch_store: false,
        stops_serving_early: false,
        writes_only_at_ticks: false,
        prolongs_within_skew: false,
        spreads_offers: true,
        spreads_replicas: true,
        repeats_offers: true,
        tracks_node_health: true,
        waits_for_lost_leases: true,
        hands_over_leases: true,
        store_elects_driver: false,
        restricts_timings: true,
        sends_previous_batch: false,
        misreads_many_ids: false,
    };

    const IGNITE_3: Self = Self {
        nodes_watch_store: true,
        stops_serving_early: true,
        writes_only_at_ticks: true,
        prolongs_within_skew: true,
        spreads_offers: false,
        spreads_replicas: false,
        repeats_offers: false,
        tracks_node_health: false,
        waits_for_lost_leases: false,
        hands_over_leases: false,
        store_elects_driver: true,
        restricts_timings: false,
        sends_previous_batch: true,
        misreads_many_ids: true,
    };

    /// Time before its expiration from which a lease is not served.
    pub const fn early_stop(self, timings: &Timings) -> Duration {
        if self.stops_serving_early {
            timings.max_skew
        } else {
            Duration::ZERO
        }
    }

    /// The time from which a lease can't be prolonged. The ledger applies it, and the checker
    /// verifies it.
    #[inline]
    pub fn prolongable_until(
        self,
        expiration: HybridTimestamp,
        max_skew: Duration,
    ) -> HybridTimestamp {
        if self.prolongs_within_skew {
            expiration.plus(max_skew)
        } else {
            expiration
        }
    }

    /// Whether the real nodes of this model would read wrong holders from a batch.
    pub fn misreads(self, batch: &LeaseBatch) -> bool {
        self.misreads_many_ids && Format::Compact.variant_for(batch) == Format::CompactV2
    }

    /// Number of batches in a request that writes one.
    pub const fn batches_per_request(self) -> u32 {
        if self.sends_previous_batch { 2 } else { 1 }
    }
}

impl Default for Rules {
    fn default() -> Self {
        Self::LEASEHOLD
    }
}

/// For each part of an outage, the names of the settings that determine its length in the
/// configuration of a model.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct ConfigurationKeys {
    /// Time until a node that is down leaves the topology.
    pub detection: &'static [&'static str],
    /// Time until the leases of a node that is down expire.
    pub rest_of_lease: &'static [&'static str],
    /// Time until expired leases have expired on every clock.
    pub skew: &'static [&'static str],
    /// Time until the next lease is served.
    pub negotiation: &'static [&'static str],
    /// The further time if an offer is lost.
    pub lost_offer: &'static [&'static str],
    /// Time until a request to a failed node ends.
    pub hung_request: Option<&'static str>,
}

/// The settings whose defaults depend on the model.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Defaults {
    /// Time until a node that is down leaves the topology.
    pub detection: Duration,
    /// Time until a group that lost its leader has a new one.
    pub election: Duration,
    /// Number of placement drivers.
    pub drivers: u32,
    /// Format of the stored batches.
    pub format: Format,
    /// How long replaced batches are kept.
    pub retain: Duration,
    /// Whether forecasts assume equal clocks. Otherwise the clocks differ by the maximum skew.
    pub assumes_equal_clocks: bool,
    /// Maximum size of a request to the store, bytes.
    pub max_request_bytes: Option<u64>,
    /// Maximum size of the store, bytes.
    pub quota_bytes: Option<u64>,
}

impl Model {
    /// All models.
    pub const ALL: [Self; 2] = [Self::Leasehold, Self::Ignite3];

    /// Name in settings and reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Leasehold => "leasehold",
            Self::Ignite3 => "ignite-3",
        }
    }

    /// The rules by which the driver of this model works.
    #[inline]
    pub const fn rules(self) -> Rules {
        match self {
            Self::Leasehold => Rules::LEASEHOLD,
            Self::Ignite3 => Rules::IGNITE_3,
        }
    }

    /// Whether the tables of a zone share the leases of that zone.
    pub const fn shares_zone_leases(self) -> bool {
        matches!(self, Self::Ignite3)
    }

    /// The names of the settings that determine each part of an outage in this model.
    pub const fn configuration_keys(self) -> ConfigurationKeys {
        match self {
            Self::Leasehold => ConfigurationKeys {
                detection: &["detection"],
                rest_of_lease: &["lease-interval"],
                skew: &["max-skew"],
                negotiation: &["tick"],
                lost_offer: &[],
                hung_request: None,
            },
            Self::Ignite3 => ConfigurationKeys {
                detection: &[
                    "network.membership.failurePingIntervalMillis",
                    "network.membership.scaleCube.membershipSuspicionMultiplier",
                ],
                rest_of_lease: &["replication.leaseExpirationIntervalMillis"],
                skew: &["schemaSync.maxClockSkewMillis"],
                negotiation: &[],
                lost_offer: &["replication.leaseAgreementAcceptanceTimeLimitMillis"],
                hung_request: Some("replication.rpcTimeoutMillis"),
            },
        }
    }

    /// Its defaults for a cluster with this number of nodes.
    pub fn defaults(self, nodes: u32) -> Defaults {
        match self {
            Self::Leasehold => Defaults {
                detection: Duration::from_secs(1),
                election: Duration::from_millis(500),
                drivers: 1,
                format: Format::Compact,
                retain: RetentionConfig::default().batches,
                assumes_equal_clocks: false,
                // The limits of etcd.
                max_request_bytes: Some(1_536 << 10),
                quota_bytes: Some(2 << 30),
            },
            Self::Ignite3 => Defaults {
                detection: IgniteTimers::default().detection(nodes),
                election: MEDIAN_ELECTION,
                drivers: if nodes >= 5 { 5 } else { nodes.clamp(1, 3) },
                format: Format::CompactV1,
                retain: Duration::from_secs(3_600),
                // Ignite's holders stop serving one maximum skew early, so a forecast need not
                // subtract it again.
                assumes_equal_clocks: true,
                max_request_bytes: None,
                quota_bytes: None,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignite_detects_failures_later_in_larger_clusters() {
        let seconds =
            [3, 5, 12, 20].map(|nodes| Model::Ignite3.defaults(nodes).detection.as_secs());
        assert_eq!(seconds, [23, 33, 43, 53]);
    }
}
