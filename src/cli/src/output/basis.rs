//! [`Basis`]: the settings on which an answer of `check`, `plan` or `compare` rests.
//!
//! A forecast is only as good as its settings, so every answer lists them. A setting is *assumed*
//! if it is neither stored nor given by the user, and the answer marks it with `*`. This module
//! also loads the existing cluster of `--data` or `--url`, from which a simulation can start.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use leasehold_daemon::api_client::Client;
use leasehold_format::model::ids::GroupKind;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::record::ClusterRecord;
use leasehold_metadata::catalog::setting::Key;
use leasehold_metadata::config::{Origin, Settings};
use leasehold_metadata::records::cluster::RECORD_KEY;
use leasehold_metadata::records::{self, LEASE_PREFIX};
use leasehold_metastorage::store::Metastorage;
use leasehold_scenario::{Scenario, key_named, load_scenario, scenario_of_entries};
use leasehold_sim::plan::rules::ForecastRules;
use leasehold_stores::backup::BackupReader;
use serde::Serialize;
use serde_json::Value;

use crate::args::source::{Source, connect_or_open};
use crate::args::tls::TlsFileArgs;
use crate::commands::records::warn_of_doubt;
use crate::output::{
    CommandError, Context, counted, first_names, warn, wrapped_list, wrapped_text,
};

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

/// The settings that describe the size of a cluster. If a simulation starts from an existing
/// cluster, that cluster determines them, and the values in a scenario or settings file are
/// ignored.
const SIZE: [&str; 8] = [
    "tables",
    "partitions",
    "zones",
    "zone-partitions",
    "nodes",
    "node-names",
    "availability-zones",
    "replicas",
];

/// The word for the owner of a partition in sentences.
pub(crate) fn object_noun(kind: GroupKind) -> &'static str {
    match kind {
        GroupKind::Table => "table",
        GroupKind::Zone => "distribution zone",
    }
}

/// Selects the existing cluster that `check` or `plan` begins with.
#[derive(Debug, clap::Args)]
pub(crate) struct ClusterArgs {
    /// Simulate the cluster in this data directory. Its nodes, tables, settings and leases are
    /// read, but not changed. An instance may be running on it
    #[arg(long, value_name = "DIR", conflicts_with_all = ["tables", "partitions", "nodes"])]
    data: Option<PathBuf>,
    /// Simulate the cluster of the running driver at this URL, as if all its nodes were up
    #[arg(long, value_name = "URL", conflicts_with_all = ["data", "tables", "partitions", "nodes"])]
    url: Option<String>,
    /// File with an admin token for --url. The token is needed because the command reads a backup
    #[arg(long, value_name = "FILE", hide_short_help = true, requires = "url")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    tls: TlsFileArgs,
}

impl ClusterArgs {
    /// Name and value of the flag that selects a cluster, if one does.
    pub(crate) fn flag(&self) -> Option<(&'static str, String)> {
        let data = self
            .data
            .as_ref()
            .map(|directory| ("data", directory.display().to_string()));
        self.url.clone().map(|url| ("url", url)).or(data)
    }

    /// Reads the cluster of `--url` or `--data` without changing it. Returns the default settings
    /// if neither flag is given.
    ///
    /// The caller must install its own signal handler afterwards, because the one that removes the
    /// temporary copy of the store does nothing once that copy is gone.
    pub(crate) fn load(&self) -> Result<Basis, CommandError> {
        if let Some(url) = &self.url {
            let client = Client::new(url, self.token_file.as_deref(), &self.tls.load()?)?;
            return Basis::of_instance(&client, url);
        }
        let Some(data) = &self.data else {
            return Ok(Basis::default());
        };
        let name = data.to_string_lossy();
        match connect_or_open(data)? {
            Source::Instance(client) => Basis::of_instance(&client, &name),
            Source::Store(store) => Basis::of_store(store, &name),
        }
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
    /// The cluster of a running instance. `name` is used in messages.
    fn of_instance(client: &Client, name: &str) -> Result<Self, CommandError> {
        // Read a backup, because it has the cluster record and the leases of the same revision.
        let mut backup = BackupReader::new(client.stream("/v1/backup")?).context(name)?;
        let mut entries = Vec::new();
        while let Some(entry) = backup.next().context(name)? {
            if entry.key.starts_with(LEASE_PREFIX) || *entry.key == *RECORD_KEY {
                entries.push(entry);
            }
        }
        Self::of_stored(scenario_of_entries(&entries)?, name)
    }

    /// Reads the cluster from the store of a data directory, and closes the store. `name` is used
    /// in messages.
    pub(crate) fn of_store(store: Arc<dyn Metastorage>, name: &str) -> Result<Self, CommandError> {
        let stored = load_scenario(&*store)?;
        if let Ok(Some(state)) = records::read(&*store, None) {
            warn_of_doubt(state.doubt.map(|doubt| doubt.to_string()).as_deref());
        }
        drop(store);
        Self::of_stored(stored, name)
    }

    fn of_stored(stored: Option<(Scenario, Settings)>, name: &str) -> Result<Self, CommandError> {
        let why = "its latest revision has no leases: start the nodes of its driver, or create a directory with `leasehold import` or `leasehold run`";
        let (scenario, settings) = stored.ok_or_else(|| CommandError::with_context(name, why))?;
        Ok(Self { scenario, settings })
    }

    /// This cluster with the given settings. The caller must validate the scenario.
    pub(crate) fn with(&self, given: &Settings) -> Result<Self, CommandError> {
        let mut settings = self.settings.clone();
        let mut layer = given.clone();
        let mut state = self.scenario.initial_state.clone();
        if let Some(state) = &mut state {
            let is_flag = |name: &&str| given.origin(name) == Origin::Flag;
            match SIZE.into_iter().find(is_flag) {
                Some("replicas") => {
                    let mut record = ClusterRecord {
                        replicas: given.to_config()?.cluster.replicas,
                        has_assumed_replicas: true,
                        pinned: Arc::default(),
                        ..state.catalog.record().clone()
                    };
                    record.pin_holders(&state.leases);
                    Arc::make_mut(state).catalog = Arc::new(Catalog::new(record));
                }
                Some(name) => {
                    let why = format!(
                        "--{name} can't change the cluster of a data directory or a URL: remove either this flag, or the setting `data` or `url`"
                    );
                    return Err(CommandError::Usage(why));
                }
                None => {}
            }
            let in_file = given.to_config()?;
            for key in SIZE.into_iter().filter_map(key_named) {
                if matches!(given.origin(key.name), Origin::File | Origin::Config)
                    && key.value(&in_file) != key.value(&self.scenario)
                {
                    warn(format_args!(
                        "`{}` of the file is not used: the cluster exists already",
                        key.name
                    ));
                }
            }
            for name in SIZE.into_iter().filter(|name| !is_flag(name)) {
                layer.remove(name);
            }
        }
        settings.add_layer(&layer)?;
        let mut scenario = Scenario::from_settings(&settings)?;
        scenario.initial_state = state;

        Ok(Self { scenario, settings })
    }

    /// Refuses the given settings that have no effect, or warns of them.
    pub(crate) fn check_effects(&self) -> Result<(), CommandError> {
        for warning in self.settings.check_effects(&self.scenario.config())? {
            warn(warning);
        }
        Ok(())
    }

    /// Whether any of the settings with these names is assumed.
    pub(crate) fn assumes_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.settings.is_assumed(name))
    }

    /// The last section of a report: the values of the settings in `names`, with `*` on the assumed
    /// ones, and the notes on them.
    pub(crate) fn to_last_section(&self, names: &[&str]) -> String {
        let items = self
            .values(names)
            .map(|(name, value)| format!("{name} {value}"));
        let notes: String = self.notes(names).map(|note| note + "\n").collect();
        format!(
            "Settings (* means assumed):\n{}\n{notes}",
            wrapped_list(items)
        )
    }

    /// The name and the value of these settings, with a mark on the assumed ones.
    pub(crate) fn values(&self, names: &[&str]) -> impl Iterator<Item = (&'static str, String)> {
        self.keys(names).map(|(key, is_drawn)| {
            let value = match key.text(&self.scenario) {
                _ if is_drawn => "random".to_owned(),
                _ if key.name == "replicas" && !self.different_replicas().is_empty() => {
                    "mixed".to_owned()
                }
                text if self.settings.is_assumed(key.name) => text + "*",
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
        let by_replicas =
            Some(state.catalog.objects_by_replicas()).filter(|groups| groups.len() > 1);
        let names = |objects: Vec<_>| {
            objects
                .into_iter()
                .map(|object| state.catalog.object_name(object))
                .collect()
        };
        by_replicas
            .into_iter()
            .flatten()
            .rev()
            .map(|(replicas, objects)| (replicas, names(objects)))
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
        let assumes_holders = scenario
            .initial_state
            .as_ref()
            .is_some_and(|state| state.catalog.record().ignite.has_assumed_holders);
        let holders = "The leases are assumed to be spread evenly, because Ignite's REST API does not\n\
             show the leaseholders.";
        let replicas = self
            .different_replicas()
            .into_iter()
            .filter(|_| names.contains(&"replicas"))
            .map(|(replicas, objects)| {
                wrapped_text(&format!(
                    "With {}: {}",
                    counted(replicas as u64, "replica"),
                    first_names(&objects)
                ))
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
        Some(wrapped_text(
            &state.catalog.record().assumed_ages?.to_string(),
        ))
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
            if self.settings.is_assumed(key.name) && !is_drawn {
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
