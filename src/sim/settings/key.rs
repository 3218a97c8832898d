//! [`KEYS`]: the names of all settings, and their fields in a scenario.

use serde_json::{Value, json};

use crate::sim::scenario::Scenario;
use crate::sim::settings::form::Form::{
    self, Millis, Number, Percentiles, Plain, Range, Size, Time,
};
use crate::sim::settings::form::to_text;
use crate::sim::settings::key::Persistence::{Always, Never, WithOperations};

/// All settings, in the order of a written file.
#[rustfmt::skip]
pub const KEYS: &[Key] = &[
    key("description",           Plain,       Never,          "",         &["description"]),
    key("model",                 Plain,       Always,         "",         &["model"]),
    key("duration",              Time,        Never,          "",         &["duration"]),
    key("heal",                  Time,        WithOperations, "",         &["heal"]),
    key("crash-at-heal",         Plain,       Never,          "",         &["crash_at_heal"]),
    key("seed",                  Number,      Never,          "",         &["seed"]),
    key("node-names",            Plain,       Never,          "",         &["node_names"]),
    key("tables",                Number,      Never,          "cluster",  &["tables"]),
    key("partitions",            Number,      Never,          "cluster",  &["partitions"]),
    key("zones",                 Number,      Never,          "cluster",  &["zones"]),
    key("zone-partitions",       Number,      Never,          "cluster",  &["zone_partitions"]),
    key("nodes",                 Number,      Never,          "cluster",  &["nodes"]),
    key("replicas",              Number,      Never,          "cluster",  &["replicas"]),
    key("drivers",               Number,      Always,         "cluster",  &["drivers"]),
    key("exchange-version",      Number,      Never,          "cluster",  &["exchange_version"]),
    key("lease-interval",        Millis,      Always,         "timings",  &["lease_interval_ms"]),
    key("tick",                  Millis,      Always,         "timings",  &["tick_ms"]),
    key("acceptance-limit",      Millis,      Always,         "timings",  &["acceptance_limit_ms"]),
    key("max-skew",              Millis,      Always,         "timings",  &["max_skew_ms"]),
    key("heartbeat",             Millis,      Always,         "timings",  &["heartbeat_ms"]),
    key("takeover",              Millis,      Always,         "timings",  &["takeover_ms"]),
    key("safe-time",             Millis,      Always,         "timings",  &["safe_time_ms"]),
    key("detection",             Millis,      Always,         "failures", &["detection_ms"]),
    key("join",                  Millis,      Always,         "failures", &["join_ms"]),
    key("election",              Millis,      Always,         "failures", &["election_ms"]),
    key("catch-up",              Millis,      Always,         "failures", &["catch_up_ms"]),
    key("format",                Plain,       Always,         "store",    &["format"]),
    key("layout",                Plain,       Always,         "store",    &["layout"]),
    key("snapshot-every",        Number,      Always,         "store",    &["snapshot_every"]),
    key("retain",                Time,        Always,         "store",    &["retain"]),
    key("retain-sizes",          Time,        Always,         "store",    &["retain_sizes"]),
    key("network-delay",         Range,       Never,          "network",  &["min_us", "max_us"]),
    key("store-latency",         Percentiles, Never,          "network",  &["store_us", "store_p99_us", "store_max_us"]),
    key("store-timeout",         Millis,      Never,          "network",  &["timeout_ms"]),
    key("clock-skew",            Millis,      Never,          "clocks",   &["max_offset_ms"]),
    key("clock-bound",           Millis,      WithOperations, "clocks",   &["bound_ms"]),
    key("clock-drift",           Number,      Never,          "clocks",   &["drift_ppm"]),
    key("exchange-compression",  Plain,       Never,          "exchange", &["compression"]),
    key("exchange-min-rows",     Number,      Never,          "exchange", &["min_rows"]),
    key("exchange-min-bytes",    Size,        Never,          "exchange", &["min_bytes"]),
    key("exchange-flush",        Millis,      Never,          "exchange", &["flush_ms"]),
    key("exchange-queue",        Size,        Never,          "exchange", &["queue_bytes"]),
    key("exchange-min-version",  Number,      Never,          "exchange", &["min_version"]),
    key("exchange-max-version",  Number,      Never,          "exchange", &["max_version"]),
    key("requests",              Number,      WithOperations, "load",     &["requests"]),
    key("load-keys",             Number,      WithOperations, "load",     &["keys"]),
    key("load-skew",             Number,      WithOperations, "load",     &["skew"]),
    key("load-sample-every",     Number,      WithOperations, "load",     &["sample_every"]),
    key("balance",               Plain,       WithOperations, "balance",  &["by"]),
    key("balance-max-moves",     Number,      WithOperations, "balance",  &["max_moves"]),
    key("balance-begin-percent", Number,      WithOperations, "balance",  &["begin_percent"]),
    key("balance-end-percent",   Number,      WithOperations, "balance",  &["end_percent"]),
    key("balance-cooldown",      Millis,      WithOperations, "balance",  &["cooldown_ms"]),
    key("balance-min-gain",      Number,      WithOperations, "balance",  &["min_gain"]),
    key("balance-min-load",      Number,      WithOperations, "balance",  &["min_load"]),
    key("swarm-from",            Time,        Never,          "swarm",    &["from"]),
    key("swarm-until",           Time,        Never,          "swarm",    &["until"]),
    key("swarm-max-per-kind",    Number,      Never,          "swarm",    &["max_per_kind"]),
    key("swarm-single",          Plain,       Never,          "swarm",    &["single"]),
    key("swarm-without",         Plain,       Never,          "swarm",    &["without"]),
    key("swarm-always",          Plain,       Never,          "swarm",    &["always"]),
    key("swarm-settings",        Plain,       Never,          "swarm",    &["settings"]),
    key("operation",             Plain,       WithOperations, "",         &["operation"]),
    key("expect",                Plain,       Never,          "",         &["expect"]),
];

/// A setting.
#[derive(Debug)]
pub struct Key {
    /// Name at the top level of a file, and of the flag if there is one.
    pub name: &'static str,
    form: Form,
    /// Whether it is one of the stored settings.
    pub persistence: Persistence,
    /// Section of a file and of a serialized scenario. Empty for the top level.
    pub(super) section: &'static str,
    /// Fields in that section of a serialized scenario.
    pub(super) fields: &'static [&'static str],
}

/// When a setting is one of the stored settings of a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Persistence {
    /// It applies to one command, or it is part of the cluster's size, which is stored as tables and nodes.
    Never,
    /// It is stored, and all commands begin with it.
    Always,
    /// It is stored while operations repeat, because they may need it. Only a continued run uses it.
    WithOperations,
}

const fn key(
    name: &'static str,
    form: Form,
    persistence: Persistence,
    section: &'static str,
    fields: &'static [&'static str],
) -> Key {
    Key {
        name,
        form,
        persistence,
        section,
        fields,
    }
}

impl Key {
    /// The setting with this name.
    pub fn named(name: &str) -> Option<&'static Self> {
        KEYS.iter().find(|key| key.name == name)
    }

    /// Its value in a scenario, as in a file. `None` if it is not set.
    pub fn value(&self, scenario: &Scenario) -> Option<Value> {
        self.read(&json!(scenario))
    }

    /// Its value in a scenario, as on the command line.
    pub fn text(&self, scenario: &Scenario) -> String {
        self.value(scenario)
            .map_or("none".to_owned(), |value| to_text(&value))
    }

    /// Its name in a section of a file. `None` if it can't be there.
    pub(super) fn name_in(&self, section: &str) -> Option<&'static str> {
        match (section, self.name.split_once('-')) {
            ("", _) => Some(self.name),
            _ if section != self.section => None,
            ("exchange" | "load" | "balance" | "swarm", Some((_, name))) => Some(name),
            ("balance", None) => Some("by"),
            _ => Some(self.name),
        }
    }

    /// Checks the type of a value. Ranges are checked in the complete scenario.
    pub(super) fn check(&self, value: &Value) -> Result<(), String> {
        let mut scenario = json!({});
        self.write(value, &mut scenario)?;
        let parsed = serde_json::from_value::<Scenario>(scenario);
        parsed.map(drop).map_err(|error| error.to_string())
    }

    /// Reads its value from a serialized scenario.
    pub(super) fn read(&self, scenario: &Value) -> Option<Value> {
        let section = scenario.get(self.section).unwrap_or(scenario);
        let fields: Vec<_> = self.fields.iter().map(|field| &section[field]).collect();
        self.form.write(&fields)
    }

    /// Writes a value into a serialized scenario.
    pub(super) fn write(&self, value: &Value, scenario: &mut Value) -> Result<(), String> {
        let section = match self.section {
            "" => scenario,
            section => &mut scenario[section],
        };
        for (field, value) in self.fields.iter().zip(self.form.parse(value)?) {
            section[field] = value;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_field_of_a_scenario_has_a_key() {
        let scenario = json!(Scenario::parse("[swarm]").unwrap());
        for (name, value) in scenario.as_object().unwrap() {
            let (section, fields) = match value.as_object() {
                Some(fields) => (name.as_str(), fields.keys().collect()),
                None => ("", vec![name]),
            };
            for field in fields {
                let has_it =
                    |key: &Key| key.section == section && key.fields.contains(&field.as_str());
                assert!(KEYS.iter().any(has_it), "add {section}.{field} to KEYS");
            }
        }
    }
}
