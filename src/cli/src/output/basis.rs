//! [`Basis`]: the settings on which an answer of `check`, `plan` or `compare` rests.
//!
//! A forecast is only as good as its settings, so every answer lists them. A setting is *assumed*
//! if it is neither stored nor given by the user, and the answer marks it with `*`.

use std::collections::BTreeMap;

use leasehold_format::model::ids::GroupKind;
use leasehold_metadata::catalog::setting::Key;
use leasehold_metadata::config::Settings;
use leasehold_scenario::{Scenario, key_named};
use leasehold_sim::plan::rules::ForecastRules;
use serde::Serialize;
use serde_json::Value;

use crate::output::{counted, first_names, wrapped_list, wrapped_text};

/// The settings that `check` and `plan` list at the end of their reports.
pub(crate) const SIMULATED: &[&str] = &[
    "model",
    "nodes",
    "replicas",
    "drivers",
    "lease-interval",
    "max-skew",
    "tick",
    "takeover",
    "detection",
    "election",
    "format",
    "layout",
    "snapshot-every",
    "retain",
    "store-latency",
    "network-delay",
    "clock-skew",
];

/// The word for the owner of a partition in sentences.
pub(crate) fn object_noun(kind: GroupKind) -> &'static str {
    match kind {
        GroupKind::Table => "table",
        GroupKind::Zone => "distribution zone",
    }
}

/// What a simulation starts from: the scenario, and for each setting whether it was given, stored
/// or assumed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Basis {
    pub scenario: Scenario,
    pub settings: Settings,
}

/// The field `settings` of a JSON report.
#[derive(Default, Serialize)]
pub(crate) struct SettingsJson {
    /// A value is `None` if it is not set, or differs between seeds or between tables.
    values: BTreeMap<&'static str, Option<Value>>,
    /// The names of the tables and zones for each number of replicas, if these numbers differ.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    by_replicas: BTreeMap<usize, Vec<String>>,
    assumed: Vec<&'static str>,
    notes: Vec<String>,
}

impl Basis {
    /// Whether a setting is neither given nor known from the stored cluster. The import of a
    /// listing stores a number of replicas, but has only assumed it.
    fn is_assumed(&self, name: &str) -> bool {
        let state = self.scenario.initial_state.as_ref();
        let is_guess = name == "replicas"
            && !self.settings.is_given(name)
            && state.is_some_and(|state| state.catalog.record().has_assumed_replicas);
        is_guess || self.settings.is_assumed(name)
    }

    /// Whether any of the settings with these names is assumed.
    pub(crate) fn assumes_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.is_assumed(name))
    }

    /// The last section of a report: the values of the settings in `names`, with `*` on the assumed
    /// ones, and the notes on them.
    pub(crate) fn to_last_section(&self, names: &[&str]) -> String {
        let items = self
            .values(names)
            .map(|(name, value)| format!("{name} {value}"));
        let notes: String = self.notes(names).map(|note| note + "\n").collect();
        let list = wrapped_list(items);
        format!("Settings (* means assumed):\n{list}\n{notes}")
    }

    /// The name and the value of these settings, with a mark on the assumed ones.
    pub(crate) fn values(&self, names: &[&str]) -> impl Iterator<Item = (&'static str, String)> {
        self.keys(names).map(|(key, is_drawn)| {
            let value = match key.text(&self.scenario) {
                _ if is_drawn => "random".to_owned(),
                _ if key.name == "replicas" && !self.different_replicas().is_empty() => {
                    "mixed".to_owned()
                }
                text if self.is_assumed(key.name) => text + "*",
                text => text,
            };
            (key.name, value)
        })
    }

    /// The names of the tables and zones for each number of replicas. Empty if all have the same
    /// number.
    fn different_replicas(&self) -> Vec<(usize, Vec<String>)> {
        let Some(state) = &self.scenario.initial_state else {
            return Vec::new();
        };
        let by_replicas = state.catalog.objects_by_replicas();
        if by_replicas.len() < 2 {
            return Vec::new();
        }
        let name = |object| state.catalog.object_name(object);
        by_replicas
            .into_iter()
            .rev()
            .map(|(replicas, objects)| (replicas, objects.into_iter().map(name).collect()))
            .collect()
    }

    /// The notes below the list of settings: the numbers of replicas if they differ between tables,
    /// and assumptions that are not settings. `names` are the settings that the report lists.
    pub(crate) fn notes(&self, names: &[&str]) -> impl Iterator<Item = String> {
        let scenario = &self.scenario;
        let caveat = ForecastRules::of(scenario.model)
            .caveat
            .filter(|_| names.contains(&"election"));
        let assumes_table_leases = scenario.model.shares_zone_leases()
            && scenario.cluster.tables > 0
            && scenario.initial_state.is_none();
        let tables = "Each table is assumed to have its own leases. In new Ignite clusters, only\n\
             distribution zones have leases (see --zones).";
        let state = scenario.initial_state.as_ref();
        let assumes_holders =
            state.is_some_and(|state| state.catalog.record().ignite.has_assumed_holders);
        let holders = "The leases are assumed to be spread evenly, because Ignite's REST API does not\n\
             show the leaseholders.";
        let replicas = self
            .different_replicas()
            .into_iter()
            .filter(|_| names.contains(&"replicas"))
            .map(|(replicas, objects)| {
                let replicas = counted(replicas as u64, "replica");
                wrapped_text(&format!("With {replicas}: {}", first_names(&objects)))
            });
        let assumptions = [
            caveat,
            assumes_table_leases.then_some(tables),
            assumes_holders.then_some(holders),
        ];
        replicas
            .chain(assumptions.into_iter().flatten().map(str::to_owned))
            .chain(self.ages_note())
    }

    /// A note if an import has made up the ages of the leases.
    pub(crate) fn ages_note(&self) -> Option<String> {
        let state = self.scenario.initial_state.as_ref()?;
        let ages = state.catalog.record().assumed_ages?;
        Some(wrapped_text(&ages.to_string()))
    }

    /// The settings in `names`, for a JSON report.
    pub(crate) fn to_json(&self, names: &[&str]) -> SettingsJson {
        let mut json = SettingsJson::default();
        if names.contains(&"replicas") {
            json.by_replicas.extend(self.different_replicas());
        }
        for (key, is_drawn) in self.keys(names) {
            let is_mixed = key.name == "replicas" && !json.by_replicas.is_empty();
            let value = key.value(&self.scenario).filter(|_| !is_drawn && !is_mixed);
            json.values.insert(key.name, value);
            if self.is_assumed(key.name) && !is_drawn {
                json.assumed.push(key.name);
            }
        }
        json.notes
            .extend(self.notes(names).map(|note| note.replace('\n', " ")));
        json
    }

    /// The keys of the settings in `names`. The flag is true if each seed chooses the value of that
    /// setting at random.
    fn keys(&self, names: &[&str]) -> impl Iterator<Item = (&'static Key, bool)> {
        let keys = names.iter().filter_map(|name| key_named(name));
        let swarm = self.scenario.swarm.as_ref();
        keys.map(move |key| (key, swarm.is_some_and(|swarm| swarm.draws(key.name))))
    }
}
