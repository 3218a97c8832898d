//! [`Settings`]: the values of settings, each with its origin. The values of one source, such as
//! the stored cluster, a file or the flags, are a *layer*. Each layer overrides those before it,
//! and the defaults of the model fill in the rest.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::model::time::SHORT_LEASE;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::catalog::error::SettingError;
use crate::catalog::setting::Key;
use crate::catalog::settings::{Failures, Layout, StoreSettings};
use crate::catalog::timings::Timings;
use crate::config::ClusterConfig;

/// Where the value of a setting comes from. A later origin overrides an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Origin {
    /// Neither stored nor given: usually the default of the model.
    Assumed,
    /// The value is stored with the cluster, but was only a default at that time.
    StoredDefault,
    /// The value is stored with the cluster, and a user had chosen it.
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
///
/// It can also hold the settings of a simulated world, which only a scenario applies.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Settings(BTreeMap<String, Entry>);

#[derive(Clone, PartialEq, Eq, Debug)]
struct Entry {
    value: Value,
    origin: Origin,
}

impl Settings {
    /// Sets a value, as it is written in a file or on the command line. Its type is checked when it
    /// is applied; use [`Key::check`] for an earlier error.
    pub fn set(&mut self, name: &str, value: impl Into<Value>, origin: Origin) {
        let value = value.into();
        self.0.insert(name.to_owned(), Entry { value, origin });
    }

    /// Removes a setting, so that it has its default.
    pub fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// The values that belong to a [`ClusterConfig`], by the names of their keys.
    pub fn config_values(&self) -> Map<String, Value> {
        let values = ClusterConfig::keys()
            .filter_map(|key| Some((key.name.to_owned(), self.0.get(key.name)?.value.clone())));
        values.collect()
    }

    /// The CRC-32 of the names and the written values of those of these keys that are set.
    pub fn checksum(&self, keys: impl Iterator<Item = &'static Key>) -> u32 {
        let values = keys.filter_map(|key| Some((key.name, &self.0.get(key.name)?.value)));
        let mut values = json!(values.collect::<BTreeMap<_, _>>());
        values.sort_all_objects();
        crc32fast::hash(values.to_string().as_bytes())
    }

    /// The origin of a setting.
    pub fn origin(&self, name: &str) -> Origin {
        self.0
            .get(name)
            .map_or(Origin::Assumed, |entry| entry.origin)
    }

    /// Whether a setting is neither stored nor given.
    pub fn is_assumed(&self, name: &str) -> bool {
        self.origin(name) == Origin::Assumed
    }

    /// Whether a scenario, a file or a flag has a setting.
    pub fn is_given(&self, name: &str) -> bool {
        self.origin(name) > Origin::Stored
    }

    /// Finds the given settings that have no effect in their configuration. Returns a warning for
    /// each that comes from a file, or that only repeats its default.
    ///
    /// # Errors
    /// If a flag asks for a change that would not happen.
    pub fn check_effects(&self, config: &ClusterConfig) -> Result<Vec<String>, SettingError> {
        let mut warnings = Vec::new();
        for key in ClusterConfig::keys().filter(|key| self.origin(key.name) >= Origin::File) {
            let name = key.name;
            let (cause, reason) = match name {
                "zone-partitions" if config.cluster.zones == 0 => ("zones", "requires --zones"),
                "partitions" if config.cluster.has_only_zone_leases(config.model) => (
                    "zones",
                    "is for tables, but only distribution zones have leases: use --zone-partitions",
                ),
                _ => continue,
            };
            let is_default = key.value(config) == key.value(&ClusterConfig::default());
            match self.origin(name) {
                Origin::Flag if !is_default => {
                    return Err(SettingError(format!("--{name} {reason}")));
                }
                // A saved scenario lists all settings, including those that another one turns off.
                Origin::File if self.origin(cause) == Origin::File => {}
                _ => warnings.push(format!("`{name}` has no effect, because it {reason}")),
            }
        }
        Ok(warnings)
    }

    /// Chooses the format of real clusters, unless a format is given or stored.
    ///
    /// # Errors
    /// If a value has the wrong type.
    pub fn add_real_defaults(&mut self) -> Result<(), SettingError> {
        if !self.is_assumed("format") {
            return Ok(());
        }
        let format = StoreSettings::of_real_cluster().format;
        let mut layer = Self::default();
        layer.set("format", format.name(), Origin::BuiltIn);
        self.add_layer(&layer)
    }

    /// Adds a layer that overrides these settings. A stored default is dropped if the layer changes
    /// that default: by another model, format, number of nodes or lease interval.
    ///
    /// # Errors
    /// If a value has the wrong type.
    pub fn add_layer(&mut self, layer: &Self) -> Result<(), SettingError> {
        let without_defaults = |settings: &Self| {
            let mut chosen = settings.clone();
            chosen
                .0
                .retain(|_, entry| entry.origin != Origin::StoredDefault);
            chosen.to_config().map(|config| json!(config))
        };
        let before = without_defaults(self)?;
        self.0.extend(layer.0.clone());
        let after = without_defaults(self)?;
        for key in ClusterConfig::keys() {
            if self.origin(key.name) == Origin::StoredDefault
                && key.read(&before) != key.read(&after)
            {
                self.remove(key.name);
            }
        }
        Ok(())
    }

    /// The configuration with these settings, and the defaults of its model for all others. It is
    /// not validated.
    ///
    /// # Errors
    /// If a value has the wrong type.
    pub fn to_config(&self) -> Result<ClusterConfig, SettingError> {
        let apply = |defaults: &ClusterConfig| self.apply(ClusterConfig::keys(), defaults);
        let ClusterConfig { model, cluster, .. } = apply(&ClusterConfig::default())?;
        let mut config = apply(&ClusterConfig::of_model(model, cluster.nodes))?;
        self.fit_to_later_layers(&mut config);
        if self.is_assumed("layout") {
            config.store.layout = Layout::default_for(config.store.format);
        }
        Ok(config)
    }

    /// The `defaults`, with the values that are set for these keys.
    ///
    /// # Errors
    /// If a value has the wrong type.
    pub fn apply<T: Serialize + DeserializeOwned>(
        &self,
        keys: impl Iterator<Item = &'static Key>,
        defaults: &T,
    ) -> Result<T, SettingError> {
        let mut fields = json!(defaults);
        for key in keys {
            let Some(Entry { value, origin }) = self.0.get(key.name) else {
                continue;
            };
            let stored = if *origin <= Origin::Stored {
                "stored "
            } else {
                ""
            };
            key.check(value)
                .map_err(|error| SettingError(format!("{stored}{}: {error}", key.name)))?;
            key.write(value, &mut fields)?;
        }
        serde_json::from_value(fields).map_err(|error| SettingError(error.to_string()))
    }

    /// Lowers values that no longer fit because a later layer has changed the nodes, the zones or
    /// the timings. For example, a flag with a short lease interval also shortens a stored tick.
    fn fit_to_later_layers(&self, config: &mut ClusterConfig) {
        let ClusterConfig {
            model,
            cluster,
            timings,
            failures,
            ..
        } = config;
        if self.origin("replicas") < self.origin("nodes") {
            cluster.replicas = cluster.replicas.min(cluster.nodes);
        }
        if model.shares_zone_leases()
            && cluster.zones > 0
            && self.origin("tables") < self.origin("zones")
        {
            cluster.tables = 0;
        }
        if !model.rules().restricts_timings {
            return;
        }
        let fitted = timings.with_lease_interval(timings.lease_interval, timings.max_skew);
        for (name, value, fitted) in [
            ("tick", &mut timings.tick, fitted.tick),
            ("heartbeat", &mut timings.heartbeat, fitted.heartbeat),
            ("takeover", &mut timings.takeover, fitted.takeover),
            ("safe-time", &mut timings.safe_time, fitted.safe_time),
        ] {
            if self.origin(name) < self.origin("lease-interval").max(self.origin("max-skew")) {
                *value = fitted;
            }
        }
        let usual = Failures::default();
        for (name, value, usual) in [
            ("detection", &mut failures.detection, usual.detection),
            ("join", &mut failures.join, usual.join),
            ("election", &mut failures.election, usual.election),
            ("catch-up", &mut failures.catch_up, usual.catch_up),
        ] {
            *value = self.fit_to_short_leases(name, *value, usual, timings);
        }
    }

    /// Returns `time`, the value of the setting `name`. But if a later layer than that of the
    /// setting has chosen a short lease interval, the result is at most the setting's `usual` time,
    /// scaled down to that interval.
    pub fn fit_to_short_leases(
        &self,
        name: &str,
        time: Duration,
        usual: Duration,
        timings: &Timings,
    ) -> Duration {
        if timings.lease_interval < SHORT_LEASE && self.origin(name) < self.origin("lease-interval")
        {
            timings.scaled(usual).min(time)
        } else {
            time
        }
    }
}
