//! Loads the existing cluster of `--data` or `--url`, from which a simulation can start, and
//! applies the user's settings to it.

use std::path::PathBuf;
use std::sync::Arc;

use leasehold_daemon::api_client::Client;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::record::ClusterRecord;
use leasehold_metadata::config::{Origin, Settings};
use leasehold_metadata::records::cluster::RECORD_KEY;
use leasehold_metadata::records::{self, LEASE_PREFIX};
use leasehold_metastorage::store::Metastorage;
use leasehold_scenario::{Scenario, key_named, load_scenario, scenario_of_entries};
use leasehold_stores::backup::BackupReader;

use crate::args::input_file::warn_of_doubt;
use crate::args::source::{Source, connect_or_open};
use crate::args::tls::TlsFileArgs;
use crate::output::basis::Basis;
use crate::output::{CommandError, Context, warn};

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
        match (&self.url, &self.data) {
            (Some(url), _) => Some(("url", url.clone())),
            (None, Some(data)) => Some(("data", data.display().to_string())),
            (None, None) => None,
        }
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
}
