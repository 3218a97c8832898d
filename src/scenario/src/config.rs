//! Converts a [`Scenario`] into what the simulator needs to start a cluster: the cluster record,
//! and the configuration of each driver and node.

use std::num::NonZeroU64;

use leasehold_driver::DriverConfig;
use leasehold_exchange::config::BatchingConfig;
use leasehold_exchange::packet::{SUPPORTED_VERSIONS, Version, VersionRange};
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::record::RecordVersion;
use leasehold_metadata::catalog::settings::{ClusterSettings, StoredSettings};
use leasehold_node::NodeConfig;
use leasehold_node::service::{Readiness, ServiceConfig};

use crate::{Scenario, keys};

impl Scenario {
    /// The settings that all drivers follow.
    #[doc(hidden)]
    pub fn cluster_settings(&self) -> ClusterSettings {
        ClusterSettings {
            timings: self.timings,
            failures: self.failures,
            store: self.store,
            balance: self.balance,
            model: self.model,
        }
    }

    /// Replaces the settings that all drivers follow.
    #[doc(hidden)]
    pub fn set_cluster_settings(&mut self, settings: &ClusterSettings) {
        ClusterSettings {
            timings: self.timings,
            failures: self.failures,
            store: self.store,
            balance: self.balance,
            model: self.model,
        } = *settings;
    }

    /// The cluster record with which a simulation begins, as a `Catalog`. It is that of the initial
    /// state or of a new cluster, with the settings of this scenario.
    #[doc(hidden)]
    pub fn catalog(&self) -> Catalog {
        let initial = self.initial_state.as_ref().map(|state| &state.catalog);
        let mut record = initial.map_or_else(
            || self.config().new_record(),
            |catalog| catalog.record().clone(),
        );
        record.settings = self.stored_settings();
        record.limits = self.limits;
        record.history = [RecordVersion::default()].into();
        match initial {
            Some(initial) => initial.with_record(record),
            None => Catalog::new(record),
        }
    }

    /// The settings that the drivers share, as the cluster record stores them.
    pub(crate) fn stored_settings(&self) -> StoredSettings {
        let values = serde_json::json!(self.cluster_settings());
        let chosen = keys().filter_map(|key| Some((key.name.to_owned(), key.read(&values)?)));
        StoredSettings {
            chosen: chosen.collect(),
            lowest_max_skew: self.timings.max_skew,
            ..StoredSettings::default()
        }
    }

    fn batching_config(&self) -> BatchingConfig {
        BatchingConfig {
            max_rows: self.limits.packet_rows,
            ..self.exchange.batching_config()
        }
    }

    /// The configuration of the driver with this index. `exchange_version` is the newest version of
    /// the exchange that its simulated release supports.
    #[doc(hidden)]
    pub fn driver_config(&self, index: usize, exchange_version: Version) -> DriverConfig {
        DriverConfig {
            host: host(index),
            versions: VersionRange {
                min: self.exchange.min_version,
                max: exchange_version.min(self.exchange.max_version),
            },
            batching: self.batching_config(),
            has_other_drivers: self.cluster.drivers > 1,
            nonce: NonZeroU64::MIN.saturating_add(index as u64),
        }
    }

    /// The configuration of the node with this index, for models in which nodes connect to the
    /// drivers. `exchange_version` is the newest version of the exchange that its simulated release
    /// supports.
    #[doc(hidden)]
    pub fn node_config(&self, index: usize, exchange_version: Version) -> NodeConfig {
        NodeConfig {
            host: host(index),
            availability_zone: None,
            highest_table: None,
            versions: VersionRange {
                max: exchange_version,
                ..SUPPORTED_VERSIONS
            },
            batching: self.batching_config(),
            service: ServiceConfig {
                readiness: Readiness::Simulated,
                ..ServiceConfig::default()
            },
            sample_every: self.load.sample_every,
            drivers: self.cluster.drivers as usize,
            cluster: None,
        }
    }
}

/// Host name of a simulated process. Driver and node with the same index share a host.
fn host(index: usize) -> String {
    format!("host{}", index + 1)
}
