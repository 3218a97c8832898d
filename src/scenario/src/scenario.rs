//! [`Scenario`]: all settings of a cluster, and the simulated world around it.
//!
//! Its serialized form is that of JSON reports. For files see
//! [`SettingsFile`](crate::SettingsFile).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use leasehold_exchange::message::{NAME_RULES, is_name};
use leasehold_format::model::ids::{AvailabilityZone, NodeName, shorten};
use leasehold_format::model::time::SignedDuration;
use leasehold_metadata::catalog::duration::{MAX_DURATION, optional_text};
use leasehold_metadata::catalog::limits::FixedLimits;
use leasehold_metadata::catalog::node_names::UnknownNode;
use leasehold_metadata::catalog::rules::{Model, Rules};
use leasehold_metadata::catalog::setting::{Key, check_ranges};
use leasehold_metadata::catalog::settings::{BalanceConfig, Failures, StoreSettings};
use leasehold_metadata::catalog::tables::Objects;
use leasehold_metadata::catalog::timings::Timings;
use leasehold_metadata::config::{ClusterConfig, ClusterShape, Exchange, Settings, Surroundings};
use leasehold_metadata::settings;
use leasehold_text::duration::duration_text;

use crate::error::ScenarioError;
use crate::expectation::Expectation;
use crate::initial_state::{InitialState, holder_ids};
use crate::operation::{Action, Operation, Swarm};
use crate::original_cluster::OriginalCluster;
use crate::process::ProcessNames;
use crate::sections::{Clocks, Load, NetworkSettings};
use crate::world_rules::{StoreMajority, WorldRules};

/// All settings, in the order of a written file.
pub fn keys() -> impl Iterator<Item = &'static Key> + Clone {
    [
        Scenario::KEYS,
        ClusterConfig::KEYS,
        ClusterShape::KEYS,
        Timings::KEYS,
        Failures::KEYS,
        StoreSettings::KEYS,
        NetworkSettings::KEYS,
        Clocks::KEYS,
        Exchange::KEYS,
        Load::KEYS,
        BalanceConfig::KEYS,
        FixedLimits::KEYS,
        Swarm::KEYS,
    ]
    .into_iter()
    .flatten()
}

/// The settings that a scenario adds to those of a cluster.
fn world_keys() -> impl Iterator<Item = &'static Key> {
    keys().filter(|key| ClusterConfig::key_named(key.name).is_none())
}

/// The setting with this name.
pub fn key_named(name: &str) -> Option<&'static Key> {
    keys().find(|key| key.name == name)
}

settings! {
    /// A scenario.
    ///
    /// # Examples
    ///
    /// ```
    /// # use leasehold_scenario as leasehold;
    /// use leasehold::Scenario;
    ///
    /// let scenario = Scenario::parse("[cluster]\nnodes = 5")?;
    /// assert_eq!(scenario.cluster.nodes, 5);
    /// assert_eq!(Scenario::parse(&scenario.to_toml()?)?, scenario);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[derive(Clone, PartialEq, Debug)]
    pub struct Scenario in "" {
        /// Purpose of the scenario, in one line.
        description: String = String::new() => key("description", Plain, Process);
        /// Length of the run in cluster time. By default it does not end.
        #[serde(with = "optional_text", skip_serializing_if = "Option::is_none")]
        duration: Option<Duration> = None => key("duration", Time, World);
        /// Whose placement driver is simulated.
        model: Model = Model::default();
        /// Seed of the random numbers.
        seed: u64 = ClusterConfig::default().seed;
        /// Time at which all faults end. The cluster must then recover within a bound.
        #[serde(with = "optional_text", skip_serializing_if = "Option::is_none")]
        heal: Option<Duration> = None => key("heal", Time, Workload);
        /// Whether one node and one driver may crash for good at `heal`. A swarm sets this in the
        /// scenarios that it draws.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        crash_at_heal: bool = false => key("crash-at-heal", Plain, World);
        /// Names of the first nodes. The others are numbered.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        node_names: Vec<NodeName> = Vec::new();
        /// The nodes of each availability zone. The replicas of a partition are in as many
        /// different zones as possible.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        availability_zones: BTreeMap<AvailabilityZone, Vec<NodeName>> = BTreeMap::new();
        /// Size of the cluster.
        cluster: ClusterShape = ClusterShape::default();
        /// Timings of the protocol.
        timings: Timings = Timings::default();
        /// How batches are stored, and for how long.
        store: StoreSettings = StoreSettings::default();
        /// Delays of messages and of store requests.
        network: NetworkSettings = NetworkSettings::default();
        /// Packets between drivers and nodes.
        exchange: Exchange = Exchange::default();
        /// Requests of clients.
        load: Load = Load::default();
        /// Balancing of leases.
        balance: BalanceConfig = BalanceConfig::default();
        /// Clocks of nodes and drivers.
        clocks: Clocks = Clocks::default();
        /// Times that follow a failure.
        failures: Failures = Failures::default();
        /// Limits that are lower than those of a real cluster.
        #[serde(skip_serializing_if = "FixedLimits::are_default")]
        limits: FixedLimits = FixedLimits::default();
        /// Faults and settings that each seed draws for itself.
        #[serde(skip_serializing_if = "Option::is_none")]
        swarm: Option<Swarm> = None;
        /// What happens.
        #[serde(rename = "operation", skip_serializing_if = "Vec::is_empty")]
        operations: Vec<Operation> = Vec::new() => key("operation", Plain, Workload).fields(&["operation"]);
        /// What the measured values of a simulation must fulfil.
        #[serde(rename = "expect", skip_serializing_if = "Vec::is_empty")]
        expectations: Vec<Expectation> = Vec::new() => key("expect", Plain, Check).fields(&["expect"]);
        /// The tables and leases that a simulation begins with. By default the cluster is new.
        #[serde(skip)]
        initial_state: Option<Arc<InitialState>> = None;
        /// In a continued run, the cluster as it was at the start of the scenario.
        #[serde(skip)]
        original: Option<OriginalCluster> = None;
        /// Replaces the [nodes that drivers run on](Self::driver_hosts). Drivers beyond the list
        /// run alone.
        #[serde(skip)]
        chosen_driver_hosts: Option<Vec<NodeName>> = None;
    }
}

impl Scenario {
    /// The default settings of a model, for a cluster with this number of nodes.
    pub fn of_model(model: Model, nodes: u32) -> Self {
        Self::default().with_config(ClusterConfig::of_model(model, nodes))
    }

    /// The scenario with these settings, and the defaults of its model for all others. It is not
    /// validated.
    #[doc(hidden)]
    pub fn from_settings(settings: &Settings) -> Result<Self, ScenarioError> {
        let world = settings.apply(world_keys(), &Self::default())?;
        let mut scenario = world.with_config(settings.to_config()?);
        if scenario.rules().restricts_timings {
            scenario.network.timeout = settings.fit_to_short_leases(
                "store-timeout",
                scenario.network.timeout,
                NetworkSettings::default().timeout,
                &scenario.timings,
            );
        }
        if let Some(swarm) = &mut scenario.swarm {
            let names = keys().map(|key| key.name);
            swarm.fixed = names.filter(|name| !settings.is_assumed(name)).collect();
        }
        Ok(scenario)
    }

    /// The cluster of this scenario, without its simulated world.
    #[doc(hidden)]
    pub fn config(&self) -> ClusterConfig {
        ClusterConfig {
            model: self.model,
            seed: self.seed,
            node_names: self.node_names.clone(),
            availability_zones: self.availability_zones.clone(),
            cluster: self.cluster,
            timings: self.timings,
            failures: self.failures,
            store: self.store,
            exchange: self.exchange.clone(),
            balance: self.balance,
        }
    }

    /// The cluster with which this scenario starts.
    pub(crate) fn starting_cluster(&self) -> OriginalCluster {
        OriginalCluster {
            nodes: self.process_names().nodes().to_vec(),
            timings: self.timings,
            detection: self.failures.detection,
        }
    }

    /// Replaces the settings of the cluster, and keeps those of the simulated world, such as the
    /// network and the operations.
    fn with_config(mut self, config: ClusterConfig) -> Self {
        // The pattern names every field, so that a new field of `ClusterConfig` causes a compile
        // error here.
        ClusterConfig {
            model: self.model,
            seed: self.seed,
            node_names: self.node_names,
            availability_zones: self.availability_zones,
            cluster: self.cluster,
            timings: self.timings,
            failures: self.failures,
            store: self.store,
            exchange: self.exchange,
            balance: self.balance,
        } = config;
        self
    }

    /// The rules of the model's simulated nodes and store.
    #[doc(hidden)]
    #[inline]
    pub const fn world_rules(&self) -> WorldRules {
        WorldRules::of(self.model)
    }

    /// The rules of the model's driver.
    #[inline]
    pub const fn rules(&self) -> Rules {
        self.model.rules()
    }

    /// The time without a heartbeat after which a driver takes over. It is zero if the store elects
    /// the driver, as in Ignite, and there is only one driver, because a single voter elects itself
    /// at once.
    #[doc(hidden)]
    pub const fn takeover(&self) -> Duration {
        if self.rules().store_elects_driver && self.cluster.drivers == 1 {
            Duration::ZERO
        } else {
            self.timings.takeover
        }
    }

    /// Whether the store can write while this number of nodes is down.
    pub fn store_majority(&self, down: usize) -> StoreMajority {
        self.world_rules()
            .store_majority(self.cluster.nodes, self.cluster.drivers, down)
    }

    /// Whether the store can write while these nodes are down. The answer is certain if the voters
    /// are known.
    pub fn store_majority_without(&self, down: &[NodeName]) -> StoreMajority {
        let Some(voters) = self.known_voters() else {
            return self.store_majority(down.len());
        };
        let down = voters.iter().filter(|voter| down.contains(voter)).count();
        self.world_rules()
            .store_majority(self.cluster.drivers, self.cluster.drivers, down)
    }

    /// Whether another driver can become active while one is down.
    pub fn can_replace_driver(&self) -> bool {
        let drivers = self.cluster.drivers;
        drivers > 1 && self.world_rules().store_majority(drivers, drivers, 1) == StoreMajority::Kept
    }

    /// The nodes that vote in the metastorage of an imported Ignite cluster. `None` if the import
    /// has not named them, or if the scenario has another number of drivers than there are voters.
    pub fn known_voters(&self) -> Option<&[NodeName]> {
        let voters = &self.initial_state.as_ref()?.catalog.record().ignite.voters;
        (voters.len() == self.cluster.drivers as usize).then_some(voters)
    }

    /// The node that each driver runs on: the voters if they are known, otherwise the first nodes.
    /// The first of these drivers is active at the start. Empty if the drivers are processes of
    /// their own.
    pub fn driver_hosts(&self) -> Vec<NodeName> {
        if !self.world_rules().store_runs_on_nodes {
            return Vec::new();
        }
        let names = self.process_names();
        let hosts = self
            .chosen_driver_hosts
            .as_deref()
            .or(self.known_voters())
            .unwrap_or(names.nodes());
        hosts
            .iter()
            .take(self.cluster.drivers as usize)
            .cloned()
            .collect()
    }

    /// The number of partitions of each table and zone at the start.
    pub fn objects(&self) -> Objects {
        match &self.initial_state {
            Some(state) => state.catalog.tables().iter().collect(),
            None => self.cluster.objects(),
        }
    }

    /// Whether new tables get no leases, because they share those of their zones.
    pub const fn has_only_zone_leases(&self) -> bool {
        self.cluster.has_only_zone_leases(self.model)
    }

    /// The names of the nodes and drivers.
    pub fn process_names(&self) -> ProcessNames {
        ProcessNames::new(&self.node_names, self.cluster.nodes, self.cluster.drivers)
    }

    /// The names of all processes that operations can refer to, including the nodes that `add-node`
    /// will add. In a continued run, the nodes have the same order as at the start of the scenario,
    /// and those that were removed since are included.
    #[doc(hidden)]
    pub fn all_process_names(&self) -> ProcessNames {
        let present = self.process_names();
        let mut names = match &self.original {
            Some(OriginalCluster { nodes, .. }) => {
                ProcessNames::new(nodes, nodes.len() as u32, self.cluster.drivers)
            }
            None => present.clone(),
        };
        let additions = self
            .operations
            .iter()
            .filter(|operation| operation.action == Action::AddNode);
        for name in additions.filter_map(|operation| operation.node.as_deref()) {
            names.add_node(name);
        }
        if self.original.is_some() {
            for name in present.nodes() {
                names.add_node(name);
            }
        }
        names
    }

    /// The number of partitions of all tables and zones at the start.
    #[doc(hidden)]
    pub fn group_count(&self) -> u64 {
        self.objects().into_values().map(u64::from).sum()
    }

    /// Whether any operation has one of these actions.
    #[doc(hidden)]
    #[inline]
    pub fn has_any(&self, actions: &[Action]) -> bool {
        self.operations
            .iter()
            .any(|operation| actions.contains(&operation.action))
    }

    /// Maximum offset between a clock and cluster time.
    pub fn clock_bound(&self) -> Duration {
        let default = self.timings.max_skew.max(self.clocks.max_offset);
        self.clocks.bound.unwrap_or(default)
    }

    /// The [margin of a renewal](Timings::margin) in this scenario. If holders always stop
    /// `max-skew` before the expiration, `clock-skew` is subtracted too.
    pub fn margin(&self, until_expiration: SignedDuration) -> SignedDuration {
        let early_stop = if self.rules().stops_serving_early {
            self.clocks.max_offset
        } else {
            Duration::ZERO
        };
        self.timings.margin(until_expiration, early_stop)
    }

    /// Checks the settings that the drivers share.
    #[doc(hidden)]
    pub fn validate_cluster_settings(&self) -> Result<(), ScenarioError> {
        self.cluster_settings()
            .validate(self.cluster.zones as usize)
            .map_err(ScenarioError::from)
    }

    /// Checks ranges, and settings that depend on each other.
    pub fn validate(&self) -> Result<(), ScenarioError> {
        let invalid = |reason: String| Err(ScenarioError::Invalid(reason));
        self.config().validate()?;
        check_ranges(world_keys(), self)?;
        self.network.validate()?;
        self.config().validate_timings(self.surroundings())?;
        // A user of the library can set fields to values that the cluster record can't store. See
        // the test `setting_that_the_cluster_record_cannot_store_is_refused`.
        self.stored_settings().parse()?;
        if self.duration.is_some_and(|duration| duration.is_zero()) {
            return invalid("duration must not be 0".to_owned());
        }
        let swarm_until = self.swarm.as_ref().map(|swarm| swarm.until);
        for (name, time) in [
            ("duration", self.duration),
            ("heal", self.heal),
            ("swarm-until", swarm_until),
        ] {
            if time > Some(MAX_DURATION) {
                return invalid(format!(
                    "{name} must be at most {}",
                    duration_text(MAX_DURATION)
                ));
            }
        }
        if let (Some(heal), Some(duration)) = (self.heal, self.duration)
            && heal >= duration
        {
            return invalid(format!(
                "heal = {} must be before the end, duration = {}",
                humantime::format_duration(heal),
                humantime::format_duration(duration)
            ));
        }
        if let Some(swarm) = &self.swarm {
            swarm.validate(self.heal)?;
        }
        let mut seen = BTreeSet::new();
        for name in &self.node_names {
            // The names of a file were checked when it was parsed. Those of a stored cluster need
            // not follow all rules, because an import takes them as they are.
            if name.is_empty() || name.contains(char::is_control) {
                return invalid(format!("node-names: `{}`: {NAME_RULES}", shorten(name)));
            }
            if !seen.insert(name) {
                return invalid(format!("node-names: `{name}` occurs twice: remove one"));
            }
        }
        let mut ids = self
            .initial_state
            .iter()
            .flat_map(|state| holder_ids(&state.leases).into_values());
        let mut seen = BTreeSet::new();
        if let Some(id) = ids.find(|id| !seen.insert(*id)) {
            return invalid(format!("several nodes have the id {id}"));
        }
        for (expectation, number) in self.expectations.iter().zip(1..) {
            if let Err(reason) = expectation.limits() {
                return invalid(format!("[[expect]] number {number}: {reason}"));
            }
        }
        let names = self.all_process_names();
        self.validate_availability_zones(&names)?;
        for operation in &self.operations {
            let result = operation.validate(&names);
            let result = result.and_then(|()| self.check_effect(operation, &names));
            result.map_err(|error| match self.operations.len() {
                1 => ScenarioError::Operation(error.to_string()),
                _ => ScenarioError::Operation(format!("{error} (in `{operation}`)")),
            })?;
        }
        Ok(())
    }

    /// The properties of the simulated network against which the timings are validated. The
    /// simulated clocks are left out, because a scenario may exceed the maximum skew on purpose.
    #[doc(hidden)]
    pub fn surroundings(&self) -> Surroundings {
        Surroundings {
            delay_range: self
                .network
                .max_delay
                .saturating_sub(self.network.min_delay),
            ..Surroundings::default()
        }
    }

    fn validate_availability_zones(&self, names: &ProcessNames) -> Result<(), ScenarioError> {
        let invalid = |reason: String| {
            Err(ScenarioError::Invalid(format!(
                "availability-zones: {reason}"
            )))
        };
        let mut seen = BTreeSet::new();
        for (zone, nodes) in &self.availability_zones {
            if !is_name(zone) {
                return invalid(format!("`{}`: {NAME_RULES}", shorten(zone)));
            }
            for node in nodes {
                // `node_names` can have more names than there are nodes, because a stored cluster
                // keeps them when it is made smaller. A zone may still list such a node.
                if !names.nodes().contains(node) && !self.node_names.contains(node) {
                    return invalid(UnknownNode::new(node, names.nodes()).to_string());
                }
                if !seen.insert(node) {
                    return invalid(format!(
                        "{node} is listed twice: a node can only be in one availability zone"
                    ));
                }
            }
        }
        Ok(())
    }

    /// The availability zone of a node, if it has one.
    pub fn availability_zone_of(&self, node: &NodeName) -> Option<&AvailabilityZone> {
        let mut zones = self.availability_zones.iter();
        Some(zones.find(|(_, nodes)| nodes.contains(node))?.0)
    }

    /// Checks that no operation needs a simulated store.
    ///
    /// # Errors
    /// If one does, or if the scenario draws faults, which may need one.
    pub fn validate_for_real_store(&self) -> Result<(), ScenarioError> {
        if self.swarm.is_some() {
            return Err(ScenarioError::Invalid(
                "`swarm` draws faults of a simulated store: use `leasehold check`".into(),
            ));
        }
        let mut operations = self.operations.iter();
        operations.try_for_each(Operation::validate_for_real_store)
    }

    /// Checks that no operation needs a store that can lose writes.
    ///
    /// # Errors
    /// If the store is to crash, or to be restored.
    pub fn validate_for_durable_store(&self) -> Result<(), ScenarioError> {
        let mut actions = self.operations.iter().map(|operation| operation.action);
        match actions.find(|action| action.needs_store_in_memory()) {
            Some(action) => Err(ScenarioError::Invalid(format!(
                "`{action}` needs a store in memory, which can lose writes"
            ))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_that_the_cluster_record_cannot_store_is_refused() {
        let mut scenario = Scenario::default();
        scenario.balance.cooldown = 2 * MAX_DURATION;
        let message = scenario.validate().unwrap_err().to_string();
        assert!(message.contains("balance-cooldown"), "{message}");
    }

    #[test]
    fn swarm_within_one_millisecond_is_refused() {
        let text = "[swarm]\nfrom = '100us'\nuntil = '200us'";
        let message = Scenario::parse(text).unwrap_err().to_string();
        assert!(message.contains("by at least 1ms"), "{message}");
    }

    #[test]
    fn empty_file_is_the_default_scenario() {
        assert_eq!(Scenario::parse("").unwrap(), Scenario::default());
    }

    #[test]
    fn written_scenario_parses_to_the_same() {
        let text = "description = 'x'\nseed = 7\nheal = '13m'\nduration = '14m'\n[clocks]\nclock-bound = '9ms'\n\
                    [store]\nformat = 'naive'\n[swarm]\n[[operation]]\nat = '1500ms'\n\
                    do = 'drop'\nfrom = 'driver1'\nfor = '2s'\npercent = 30\n";
        let scenario = Scenario::parse(text).unwrap();
        let written = scenario.to_toml().unwrap();
        let mut parsed = Scenario::parse(&written).unwrap();
        // The written file lists every setting, so all of them count as fixed when it is parsed.
        // That difference is expected.
        parsed.swarm.as_mut().unwrap().fixed = scenario.swarm.clone().unwrap().fixed;
        assert_eq!(parsed, scenario, "{written}");
    }

    #[test]
    fn unknown_names_hint_at_the_nearest() {
        for (text, hint) in [
            ("[cluster]\ntabels = 3", "did you mean `tables`?"),
            ("[timing]\ntick = '3ms'", "did you mean `timings`?"),
            (
                "[[operation]]\nat = '1s'\ndo = 'restart'",
                "did you mean `restart-node`?",
            ),
        ] {
            let message = Scenario::parse(text).unwrap_err().to_string();
            assert!(message.contains(hint), "{message}");
            assert!(message.contains("line"), "{message}");
        }
    }

    #[test]
    fn invalid_settings_are_errors() {
        for (text, reason) in [
            (
                "operation = [{at = '1s', do = 'crash-node'}, {at = '2s', do = 'crash-node', node = 'n9'}]",
                "node3 (in `",
            ),
            (
                "[cluster]\nnodes = 2\nreplicas = 3",
                "replicas = 3 is more than nodes = 2",
            ),
            ("[timings]\nlease-interval = '2s'", "at least 3750ms"),
            (
                "lease-interval = '2m'\nmax-skew = '20s'\nacceptance-limit = '5s'",
                "above 2 x max-skew",
            ),
            ("duration = '5 parsecs'", "not a duration"),
            ("node-names = [' a']", NAME_RULES),
            ("node-names = [\"a\\u202eb\"]", NAME_RULES),
            ("node-names = ['a', 'a']", "`a` occurs twice"),
            (
                "[cluster]\nzones = 1\n[store]\nformat = 'naive'",
                "can't store distribution zones",
            ),
            (
                "[network]\nnetwork-delay = '20s'",
                "network-delay = 20s must be from 0s to 15s",
            ),
            (
                "[[operation]]\nat = '1s'\nevery = '1ns'\ndo = 'resign'",
                "at least 10ms",
            ),
            (
                "[[operation]]\nat = '1s'\ncount = 4000000000\ndo = 'create-tables'",
                "outside 1..=100000",
            ),
            ("[store]\nformat = 'zip'", "not a format"),
            (
                "[[operation]]\nat = '1s'\ndo = 'crash-node'\nnode = 'n1'",
                "no node `n1`",
            ),
            (
                "[[operation]]\nat = '1s'\ndo = 'cut'\nfrom = 'node4'",
                "no `node4` among 3 nodes and 1 driver:",
            ),
            (
                "[[operation]]\nat = '1s'\ndo = 'compact-history'\nfor = '3s'",
                "`compact-history` has no `for`: it takes only `at` and `every`",
            ),
        ] {
            let message = Scenario::parse(text).unwrap_err().to_string();
            assert!(message.contains(reason), "{message}");
        }
    }
}
