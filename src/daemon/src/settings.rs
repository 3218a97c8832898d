//! The settings that the HTTP server uses, and shows at `GET /v1/scenario`. The state machine
//! provides them, and the view holds the current ones.

use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::settings::ClusterSettings;
use leasehold_metadata::config::ClusterConfig;
use serde_json::{Value, json};

/// The settings of a running process.
#[derive(Clone, Debug, Default)]
pub struct ProcessSettings {
    /// The settings that all drivers of the cluster follow.
    pub cluster: ClusterSettings,
    /// The seed of the cluster. Injected faults of the store use it too.
    pub seed: u64,
    /// Number of partitions of a new table, if the request gives none.
    pub default_partitions: u32,
    /// Simulated nodes sample the key of one in this many requests.
    pub sample_every: u64,
    /// All settings of the process, also those that the daemon does not use, as `GET /v1/scenario`
    /// returns them.
    pub document: Value,
}

impl ProcessSettings {
    /// The settings of a driver with this configuration.
    pub fn of_config(config: &ClusterConfig) -> Self {
        Self {
            cluster: config.cluster_settings(),
            seed: config.seed,
            default_partitions: config.cluster.partitions,
            sample_every: 1,
            document: json!(config),
        }
    }

    /// Returns a copy of these settings that is updated from the stored cluster: it has the
    /// catalog's cluster settings, and its `document` also has the catalog's nodes, availability
    /// zones and number of replicas.
    pub(crate) fn with_catalog(&self, catalog: &Catalog) -> Self {
        let mut settings = self.clone();
        settings.cluster = *catalog.settings();
        let Value::Object(document) = &mut settings.document else {
            return settings;
        };
        if let Value::Object(sections) = json!(settings.cluster) {
            document.extend(sections);
        }
        let names = catalog.members().names();
        if names.is_empty() {
            document.remove("node_names");
        } else {
            document.insert("node_names".to_owned(), json!(names));
        }
        document.insert(
            "availability_zones".to_owned(),
            json!(catalog.members().availability_zones()),
        );
        if let Some(Value::Object(size)) = document.get_mut("cluster") {
            let nodes = names.len().max(catalog.record().replicas as usize);
            size.insert("nodes".to_owned(), nodes.into());
            size.insert("replicas".to_owned(), catalog.record().replicas.into());
        }
        settings
    }
}
