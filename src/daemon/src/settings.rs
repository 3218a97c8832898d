//! The settings that the HTTP server uses, and shows at `GET /v1/scenario`. The state machine
//! provides them, and the view holds the current ones.

use std::collections::BTreeMap;

use leasehold_format::model::ids::{AvailabilityZone, NodeName};
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::settings::ClusterSettings;
use leasehold_metadata::config::{ClusterConfig, ClusterShape};
use serde::Serialize;
use serde_json::{Value, json};

/// The settings of a running process.
#[derive(Clone, Debug, Default)]
pub struct ProcessSettings {
    /// The process is `leasehold driver`: its nodes are processes that connect to it, and it has
    /// no faults to inject.
    pub is_real_driver: bool,
    /// The settings that all drivers of the cluster follow.
    pub cluster: ClusterSettings,
    /// The seed of the cluster. Injected faults of the store use it too.
    pub seed: u64,
    /// Number of partitions of a new table, if the request gives none.
    pub default_partitions: u32,
    /// Simulated nodes sample the key of one in this many requests. 1 for node processes.
    pub sample_every: u64,
    /// All settings of the process, also those that the daemon does not use, as `GET /v1/scenario`
    /// returns them.
    pub document: Value,
}

impl ProcessSettings {
    /// The settings of a driver that was started with `config`. The cluster's settings, its nodes
    /// and its number of replicas are the present ones of the `catalog`.
    pub(crate) fn of_driver(config: &ClusterConfig, catalog: &Catalog) -> Self {
        let cluster = *catalog.settings();
        let node_names = catalog.members().names();
        let replicas = catalog.record().replicas;
        let document = DriverDocument {
            config: ClusterConfig {
                model: cluster.model,
                timings: cluster.timings,
                failures: cluster.failures,
                store: cluster.store,
                balance: cluster.balance,
                cluster: ClusterShape {
                    nodes: replicas.max(node_names.len() as u32),
                    replicas,
                    ..config.cluster
                },
                node_names,
                availability_zones: BTreeMap::new(),
                ..config.clone()
            },
            availability_zones: catalog.members().availability_zones(),
        };
        Self {
            is_real_driver: true,
            cluster,
            seed: config.seed,
            default_partitions: config.cluster.partitions,
            sample_every: 1,
            document: json!(document),
        }
    }
}

/// `GET /v1/scenario` of a driver. Unlike a file of settings, it has the availability zones even if
/// there are none.
#[derive(Serialize)]
struct DriverDocument {
    #[serde(flatten)]
    config: ClusterConfig,
    availability_zones: BTreeMap<AvailabilityZone, Vec<NodeName>>,
}
