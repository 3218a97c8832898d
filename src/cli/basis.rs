//! [`Basis`]: the settings on which an answer of `check`, `plan` or `compare` rests.

use std::path::Path;
use std::sync::Arc;

use serde_json::Value;

use crate::cli::live;
use crate::cli::output::{CommandError, warn, wrapped_list};
use crate::cli::query::{LOCK_TIMEOUT, open_directory};
use crate::runtime::metadata::ClusterMetadata;
use crate::runtime::recovery::load_initial_state;
use crate::sim::scenario::Scenario;
use crate::sim::settings::{Key, Origin, Persistence, Settings};

/// The settings that the answers of simulations name.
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

/// The settings that follow from stored leases. Those of a file describe a new cluster, and don't override them.
const SIZE: [&str; 7] = [
    "tables",
    "partitions",
    "zones",
    "zone-partitions",
    "nodes",
    "node-names",
    "replicas",
];

/// A scenario, and the origins of its settings.
#[derive(Clone, Debug, Default)]
pub(crate) struct Basis {
    pub scenario: Scenario,
    pub settings: Settings,
}

impl Basis {
    /// The cluster of a data directory, which is not changed, or the defaults. Afterwards the caller must handle
    /// signals.
    pub fn load(data: Option<&Path>) -> Result<Self, CommandError> {
        let Some(data) = data else {
            return Ok(Self::default());
        };
        let store = open_directory(data, LOCK_TIMEOUT)?;
        let metadata = ClusterMetadata::read(&*store)?;
        let mut settings = metadata
            .map(|it| it.to_settings(&*store))
            .transpose()?
            .unwrap_or_default();
        settings.remove(|key| key.persistence == Persistence::WithOperations);
        let mut scenario = settings.to_scenario()?;
        if !load_initial_state(&*store, &mut scenario)? {
            let why = "its latest revision has no leases: create a directory with `leasehold import` or `leasehold run`";
            return Err(CommandError::with_context(data.display(), why));
        }
        for key in SIZE.into_iter().filter_map(Key::named) {
            settings.copy_from(&scenario, key, Origin::Stored);
        }
        drop(store);
        live::forget_temporary_files();
        Ok(Self { scenario, settings })
    }

    /// This cluster with the given settings. The caller must validate the scenario.
    pub fn with(&self, given: &Settings) -> Result<Self, CommandError> {
        let (mut settings, mut layer) = (self.settings.clone(), given.clone());
        let mut state = self.scenario.initial_state.clone();
        if let Some(state) = &mut state {
            let is_flag = |name: &&str| given.origin(name) == Origin::Flag;
            match SIZE.into_iter().find(is_flag) {
                Some("replicas") => Arc::make_mut(state).assignments = Arc::default(),
                Some(name) => {
                    let why = format!(
                        "--{name} can't change the cluster of a data directory: remove it, or `data`"
                    );
                    return Err(CommandError::Usage(why));
                }
                None => {}
            }
            let in_file = given.to_scenario()?;
            for key in SIZE.into_iter().filter_map(Key::named) {
                if matches!(given.origin(key.name), Origin::File | Origin::Config)
                    && key.value(&in_file) != key.value(&self.scenario)
                {
                    warn(format_args!(
                        "`{}` of the file is not used: --data has the cluster",
                        key.name
                    ));
                }
            }
            layer.remove(|key| SIZE.contains(&key.name) && !is_flag(&key.name));
        }
        settings.add_layer(&layer)?;
        let mut scenario = settings.to_scenario()?;
        settings.check_size_flags(&scenario)?;
        scenario.initial_state = state;

        Ok(Self { scenario, settings })
    }

    /// The lines with which an answer begins: these settings, with a mark on the assumed ones.
    pub fn to_text(&self, names: &[&str]) -> String {
        let items = self
            .values(names)
            .map(|(name, value)| format!("{name} {value}"));
        let notes: String = self.notes(names).flat_map(|note| [note, "\n"]).collect();
        format!("settings (* assumed):\n{}\n{notes}\n", wrapped_list(items))
    }

    /// The name and the value of these settings, with a mark on the assumed ones.
    pub fn values(&self, names: &[&str]) -> impl Iterator<Item = (&'static str, String)> {
        self.keys(names).map(|(key, is_drawn)| {
            let value = match key.text(&self.scenario) {
                _ if is_drawn => "random".to_owned(),
                text if self.settings.is_assumed(key.name) => text + "*",
                text => text,
            };
            (key.name, value)
        })
    }

    /// What else the model assumes for an answer with these settings.
    pub fn notes(&self, names: &[&str]) -> impl Iterator<Item = &'static str> {
        let scenario = &self.scenario;
        let caveat = scenario
            .model
            .caveat()
            .filter(|_| names.contains(&"election"));
        let assumes_table_leases = scenario.rules().shares_zone_leases
            && scenario.cluster.tables > 0
            && scenario.initial_state.is_none();
        let tables =
            "Assumed: each table has leases. In new Ignite clusters only zones do (--zones).";
        caveat
            .into_iter()
            .chain(assumes_table_leases.then_some(tables))
    }

    /// Adds the same to an answer in JSON, as `values`, `assumed` and `notes` in its `settings`.
    pub fn add_to_json(&self, names: &[&str], mut answer: Value) -> Value {
        let mut assumed = Vec::new();
        for (key, is_drawn) in self.keys(names) {
            answer["settings"]["values"][key.name] =
                key.value(&self.scenario).filter(|_| !is_drawn).into();
            assumed.extend((self.settings.is_assumed(key.name) && !is_drawn).then_some(key.name));
        }
        answer["settings"]["assumed"] = assumed.into();
        answer["settings"]["notes"] = self.notes(names).map(|it| it.replace('\n', " ")).collect();
        answer
    }

    /// The keys with these names, and whether each seed draws their value.
    fn keys(&self, names: &[&str]) -> impl Iterator<Item = (&'static Key, bool)> {
        let keys = names.iter().filter_map(|name| Key::named(name));
        keys.map(|key| {
            (
                key,
                self.scenario
                    .swarm
                    .as_ref()
                    .is_some_and(|swarm| swarm.draws(key.name)),
            )
        })
    }
}
