//! [`ClusterConfig`]: the size and the settings with which a cluster is created or started.

use std::collections::BTreeMap;

use leasehold_format::model::ids::{AvailabilityZone, NodeName};

use crate::catalog::error::SettingError;
use crate::catalog::members::MemberStates;
use crate::catalog::node_names::numbered_nodes;
use crate::catalog::record::ClusterRecord;
use crate::catalog::rules::{Model, Rules};
use crate::catalog::setting::{Key, check_ranges};
use crate::catalog::settings::{
    BalanceConfig, BalancePolicy, ClusterSettings, Failures, StoreSettings,
};
use crate::catalog::timings::Timings;
use crate::config::sections::{ClusterShape, Exchange};
use crate::settings;

settings! {
    /// All that `leasehold init` and `leasehold driver` can be given: the size of a cluster, the
    /// [`ClusterSettings`] that its drivers share, and the exchange of one process. A scenario adds
    /// a simulated world to it.
    #[derive(Clone, PartialEq, Debug)]
    pub struct ClusterConfig in "" {
        /// Rules of the simulated driver: leasehold or ignite-3. Each model has its own defaults.
        /// `plan --model ignite-3,leasehold` shows both side by side.
        model: Model = Model::default() => key("model", Name, Cluster);
        /// Seed of the random numbers.
        seed: u64 = 1 => key("seed", Number, World);
        /// Names of the first nodes. The others are numbered.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        node_names: Vec<NodeName> = Vec::new() => key("node-names", Plain, World);
        /// The nodes of each availability zone. The replicas of a partition are in as many
        /// different zones as possible.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        availability_zones: BTreeMap<AvailabilityZone, Vec<NodeName>> = BTreeMap::new()
            => key("availability-zones", Plain, World);
        /// Size of the cluster.
        cluster: ClusterShape = ClusterShape::default();
        /// Timings of the protocol.
        timings: Timings = Timings::default();
        /// Times that follow a failure.
        failures: Failures = Failures::default();
        /// How batches are stored, and for how long.
        store: StoreSettings = StoreSettings::default();
        /// Packets between drivers and nodes.
        exchange: Exchange = Exchange::default();
        /// Balancing of leases.
        balance: BalanceConfig = BalanceConfig::default();
    }
}

impl ClusterConfig {
    /// All settings of a configuration.
    pub fn keys() -> impl Iterator<Item = &'static Key> + Clone {
        [
            Self::KEYS,
            ClusterShape::KEYS,
            Timings::KEYS,
            Failures::KEYS,
            StoreSettings::KEYS,
            Exchange::KEYS,
            BalanceConfig::KEYS,
        ]
        .into_iter()
        .flatten()
    }

    /// The setting with this name.
    pub fn key_named(name: &str) -> Option<&'static Key> {
        Self::keys().find(|key| key.name == name)
    }

    /// The defaults of a model, for a cluster with this number of nodes.
    pub fn of_model(model: Model, nodes: u32) -> Self {
        let defaults = model.defaults(nodes);
        let mut config = Self {
            model,
            ..Self::default()
        };
        config.cluster.nodes = nodes;
        config.cluster.replicas = config.cluster.replicas.min(nodes);
        config.cluster.drivers = defaults.drivers;
        config.failures.detection = defaults.detection;
        config.failures.election = defaults.election;
        config.store.format = defaults.format;
        config.store.retain = defaults.retain;
        if !model.rules().hands_over_leases {
            config.balance.by = BalancePolicy::Off;
            config.failures.replace_after = None;
        }
        config
    }

    /// The settings that all drivers follow.
    pub fn cluster_settings(&self) -> ClusterSettings {
        ClusterSettings {
            timings: self.timings,
            failures: self.failures,
            store: self.store,
            balance: self.balance,
            model: self.model,
        }
    }

    /// The members of a new simulated cluster.
    pub(crate) fn members(&self) -> MemberStates {
        MemberStates::new(&numbered_nodes(&self.node_names, self.cluster.nodes))
    }

    /// The cluster record of a new cluster of this size. The caller still has to add the settings.
    pub fn new_record(&self) -> ClusterRecord {
        let mut record = ClusterRecord {
            seed: self.seed,
            replicas: self.cluster.replicas,
            members: self.members(),
            ..ClusterRecord::default()
        };
        record.tables.set(&self.cluster.objects());
        self.set_availability_zones(&mut record.members);
        record
    }

    /// Gives the members their availability zones, as a driver does when the nodes connect.
    pub(crate) fn set_availability_zones(&self, members: &mut MemberStates) {
        for name in members.names() {
            let mut zones = self.availability_zones.iter();
            let zone = zones.find(|(_, nodes)| nodes.contains(&name));
            members.set_availability_zone(&name, zone.map(|(zone, _)| zone.clone()));
        }
    }

    /// Checks ranges, and settings that depend on each other.
    ///
    /// # Errors
    /// If a setting is invalid.
    pub fn validate(&self) -> Result<(), SettingError> {
        check_ranges(Self::keys(), self)?;
        self.cluster.validate()?;
        self.cluster_settings()
            .validate(self.cluster.zones as usize)?;
        self.exchange.validate()
    }

    /// Checks that nodes and drivers can run in processes of their own.
    ///
    /// # Errors
    /// If the model can only be simulated.
    pub fn validate_for_real_processes(&self) -> Result<(), SettingError> {
        if self.model.rules() != Rules::default() {
            return Err(SettingError(format!(
                "the model {} needs all nodes and drivers in one process: for real processes, add --model leasehold",
                self.model.name()
            )));
        }
        Ok(())
    }
}
