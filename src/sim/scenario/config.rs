//! The settings of a driver and of a node that follow from a scenario.

use crate::catalog::storage_policy::RetentionConfig;
use crate::driver::DriverConfig;
use crate::driver::ledger::lost::Members;
use crate::driver::placement::PlacementDriver;
use crate::exchange::config::ConnectionConfig;
use crate::exchange::packet::{SUPPORTED_VERSIONS, Version, VersionRange};
use crate::model::timings::Timings;
use crate::node::NodeConfig;
use crate::sim::scenario::Scenario;

/// Maximum interval between the heartbeats of a connection, milliseconds.
const MAX_HEARTBEAT_MS: u64 = 1_000;

impl Scenario {
    /// A placement driver without assignments.
    pub(crate) fn placement_driver(&self) -> PlacementDriver {
        let retention = RetentionConfig {
            batches_ms: self.store.retain.as_millis() as u64,
            sizes_ms: self.store.retain_sizes.as_millis() as u64,
        };
        let timings = Timings {
            takeover_ms: self.takeover_ms(),
            ..self.timings
        };
        let mut driver = PlacementDriver::new(timings, retention, self.store.storage_format());
        driver.set_rules(self.rules());
        driver.set_balance_config(self.balance);
        driver
    }

    /// The settings of the driver with this index and release, in a cluster with these processes.
    pub(crate) fn driver_config(
        &self,
        index: usize,
        exchange_version: Version,
        members: Members,
    ) -> DriverConfig {
        let versions = protocol_versions(exchange_version);
        DriverConfig {
            timings: self.timings,
            connections: ConnectionConfig {
                node_count: self.cluster.nodes.into(),
                host: host(index),
                versions: VersionRange {
                    min: versions.min.max(self.exchange.min_version),
                    max: versions.max.min(self.exchange.max_version),
                },
                batching: self.exchange.batching_config(),
                max_skew_ms: self.timings.max_skew_ms,
                lease_interval_ms: self.timings.lease_interval_ms,
                catch_up_ms: self.failures.catch_up_ms,
                heartbeat_ms: self.connection_heartbeat_ms(),
            },
            detection_ms: self.failures.detection_ms,
            members: self.rules().waits_for_lost_leases.then_some(members),
        }
    }

    /// Interval between the heartbeats of a connection, milliseconds.
    pub(crate) fn connection_heartbeat_ms(&self) -> u64 {
        (self.failures.detection_ms / 4).clamp(1, MAX_HEARTBEAT_MS)
    }

    /// The settings of the node with this index and release, if it has connections to the drivers.
    pub(crate) fn node_config(&self, index: usize, exchange_version: Version) -> NodeConfig {
        NodeConfig {
            host: host(index),
            versions: protocol_versions(exchange_version),
            batching: self.exchange.batching_config(),
            sample_every: self.load.sample_every,
            drivers: self.cluster.drivers as usize,
        }
    }
}

/// Host name of a simulated process. Driver and node with the same index share a host.
fn host(index: usize) -> String {
    format!("host{}", index + 1)
}

/// The exchange versions of a release whose newest one is `max`.
fn protocol_versions(max: Version) -> VersionRange {
    VersionRange {
        max,
        ..SUPPORTED_VERSIONS
    }
}
