//! [`Settings`]: values with their origins, in layers over the defaults of a model.

use std::collections::BTreeMap;

use leasehold_format::codec::Format;
use leasehold_format::model::time::SHORT_LEASE_MS;
use leasehold_metadata::catalog::setting::Key;
use leasehold_metadata::catalog::settings::Layout;
use serde_json::{Value, json};

use crate::{Scenario, ScenarioError, key_named, keys};

/// Where the value of a setting comes from. A later origin overrides an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Origin {
    /// Neither stored nor given: usually the default of the model.
    Assumed,
    /// The stored cluster, which had it as a default.
    StoredDefault,
    /// The stored cluster, for which it was chosen.
    Stored,
    /// A built-in scenario.
    BuiltIn,
    /// A scenario file.
    File,
    /// The file of `--config`.
    Config,
    /// The command line.
    Flag,
}

/// Values of settings by the name of their [`Key`], each with its origin.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Settings(BTreeMap<&'static str, (Value, Origin)>);

impl Settings {
    /// Sets a value, as it is written in a file or on the command line.
    ///
    /// # Errors
    /// If there is no such setting, or the value has the wrong type.
    pub fn set(
        &mut self,
        name: &str,
        value: impl Into<Value>,
        origin: Origin,
    ) -> Result<(), ScenarioError> {
        let key = key_named(name)
            .ok_or_else(|| ScenarioError(format!("there is no setting `{name}`")))?;
        let value = value.into();
        // This checks the type. Ranges are checked in the complete scenario.
        let mut alone = json!({});
        key.write(&value, &mut alone)?;
        serde_json::from_value::<Scenario>(alone)
            .map_err(|error| ScenarioError(error.to_string()))?;
        self.0.insert(key.name, (value, origin));
        Ok(())
    }

    /// Removes the selected settings.
    pub fn remove(&mut self, is_selected: impl Fn(&Key) -> bool) {
        self.0
            .retain(|name, _| !key_named(name).is_some_and(&is_selected));
    }

    /// The values, by the names of their keys.
    pub fn values(&self) -> serde_json::Map<String, Value> {
        self.0
            .iter()
            .map(|(name, (value, _))| ((*name).to_owned(), value.clone()))
            .collect()
    }

    /// The origin of a setting.
    pub fn origin(&self, name: &str) -> Origin {
        debug_assert!(key_named(name).is_some(), "there is no setting {name}");
        self.0
            .get(name)
            .map_or(Origin::Assumed, |(_, origin)| *origin)
    }

    /// Whether a setting is neither stored nor given.
    pub fn is_assumed(&self, name: &str) -> bool {
        self.origin(name) == Origin::Assumed
    }

    /// Whether a scenario, a file or a flag has a setting.
    pub fn is_given(&self, name: &str) -> bool {
        self.origin(name) > Origin::Stored
    }

    /// Checks that the flags for the size of a cluster have an effect in their scenario.
    pub fn check_size_flags(&self, scenario: &Scenario) -> Result<(), ScenarioError> {
        let is_flag = |name| self.origin(name) == Origin::Flag;
        let reason = if is_flag("zone-partitions") && scenario.cluster.zones == 0 {
            "--zone-partitions requires --zones"
        } else if is_flag("partitions") && scenario.has_only_zone_leases() {
            "--partitions is for tables, but only zones have leases: use --zone-partitions"
        } else {
            return Ok(());
        };
        Err(ScenarioError(reason.to_owned()))
    }

    /// Adds a layer that overrides these settings. A stored default is dropped if the layer changes that default: by
    /// another model, format, number of nodes or lease interval.
    pub fn add_layer(&mut self, layer: &Self) -> Result<(), ScenarioError> {
        let without_defaults = |settings: &Self| {
            let mut chosen = settings.clone();
            chosen
                .0
                .retain(|_, (_, origin)| *origin != Origin::StoredDefault);
            chosen.to_scenario().map(|scenario| json!(scenario))
        };
        let before = without_defaults(self)?;
        self.0.extend(layer.0.clone());
        let after = without_defaults(self)?;
        for key in keys() {
            if self.origin(key.name) == Origin::StoredDefault
                && key.read(&before) != key.read(&after)
            {
                self.0.remove(key.name);
            }
        }
        Ok(())
    }

    /// The scenario with these settings, and the defaults of its model for all others. It is not validated.
    pub fn to_scenario(&self) -> Result<Scenario, ScenarioError> {
        let Scenario { model, cluster, .. } = self.apply_to(&Scenario::default())?;
        let mut scenario = self.apply_to(&Scenario::of_model(model, cluster.nodes))?;
        self.fit_to_later_layers(&mut scenario);
        // `naive` and `compact` are Ignite's formats, and Ignite stores each batch whole.
        if scenario.store.format != Format::Columnar
            && self.is_assumed("layout")
            && self.origin("snapshot-every") < Origin::Stored
        {
            scenario.store.layout = Layout::Full;
        }
        if let Some(swarm) = &mut scenario.swarm {
            let names = keys().map(|key| key.name);
            swarm.fixed = names.filter(|name| !self.is_assumed(name)).collect();
        }
        Ok(scenario)
    }

    fn apply_to(&self, defaults: &Scenario) -> Result<Scenario, ScenarioError> {
        let mut scenario = json!(defaults);
        for key in keys() {
            if let Some((value, _)) = self.0.get(key.name) {
                key.write(value, &mut scenario)?;
            }
        }
        serde_json::from_value(scenario).map_err(|error| ScenarioError(error.to_string()))
    }

    /// Lowers the values that are too high for the nodes, the zones or the timings of a later layer.
    fn fit_to_later_layers(&self, scenario: &mut Scenario) {
        let rules = scenario.rules();
        let world = scenario.world_rules();
        let Scenario {
            cluster,
            timings,
            failures,
            network,
            ..
        } = scenario;
        if self.origin("replicas") < self.origin("nodes") {
            cluster.replicas = cluster.replicas.min(cluster.nodes);
        }
        if world.shares_zone_leases
            && cluster.zones > 0
            && self.origin("tables") < self.origin("zones")
        {
            cluster.tables = 0;
        }
        if !rules.restricts_timings {
            return;
        }
        let fitted = timings.with_lease_interval(timings.lease_interval_ms, timings.max_skew_ms);
        for (name, value, fitted) in [
            ("tick", &mut timings.tick_ms, fitted.tick_ms),
            ("heartbeat", &mut timings.heartbeat_ms, fitted.heartbeat_ms),
            ("takeover", &mut timings.takeover_ms, fitted.takeover_ms),
            ("safe-time", &mut timings.safe_time_ms, fitted.safe_time_ms),
        ] {
            if self.origin(name) < self.origin("lease-interval").max(self.origin("max-skew")) {
                *value = fitted;
            }
        }
        if timings.lease_interval_ms >= SHORT_LEASE_MS {
            return;
        }
        let usual = Scenario::default();
        for (name, value, usual) in [
            (
                "detection",
                &mut failures.detection_ms,
                usual.failures.detection_ms,
            ),
            ("join", &mut failures.join_ms, usual.failures.join_ms),
            (
                "election",
                &mut failures.election_ms,
                usual.failures.election_ms,
            ),
            (
                "catch-up",
                &mut failures.catch_up_ms,
                usual.failures.catch_up_ms,
            ),
            (
                "store-timeout",
                &mut network.timeout_ms,
                usual.network.timeout_ms,
            ),
        ] {
            if self.origin(name) < self.origin("lease-interval") {
                *value = timings.scaled(usual).min(*value);
            }
        }
    }
}
