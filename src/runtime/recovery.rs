//! Start of the daemon: opens the store, restores the cluster, and writes the instance file.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::driver::ledger::lost::Members;
#[cfg(feature = "etcd")]
use crate::metastorage::etcd::EtcdStore;
use crate::metastorage::etcd_options::EtcdOptions;
use crate::metastorage::memory::MemoryStore;
use crate::metastorage::sled::{SledOptions, SledStore};
use crate::metastorage::store::{Metastorage, Revision, StoreError};
use crate::model::batch::LeaseBatch;
use crate::model::diff::{LeaseUpdate, diff};
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::NodeId;
use crate::model::topology::Assignments;
use crate::records::watch::LeaseEvent;
use crate::records::{
    self, HEARTBEAT_KEY, ReadError, RecordError, StoredState, decode_time, outages,
};
use crate::runtime::DaemonError;
use crate::runtime::clock::{self, Speed};
use crate::runtime::cluster_settings::{KeptSetting, ResolvedObjects};
use crate::runtime::commands::CommandQueue;
use crate::runtime::driver::DriverRuntime;
use crate::runtime::imported::ImportedCluster;
use crate::runtime::metadata::ClusterMetadata;
use crate::runtime::node::random_seed;
use crate::runtime::store_client::OpenStore;
use crate::sim::cluster::catalog::Catalog;
use crate::sim::cluster::context::{MICROS_PER_MILLI, Micros};
use crate::sim::cluster::members::MemberStates;
use crate::sim::cluster::{Cluster, RestoredState};
use crate::sim::scenario::{InitialState, Scenario};
use crate::sim::settings::{Origin, Settings};

/// The kind and place of a store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StoreKind {
    /// sled, in this data directory.
    Sled(PathBuf),
    /// In memory, until the process ends.
    Memory,
    /// etcd.
    Etcd(Box<EtcdOptions>),
}

/// Cluster time between two cleanups of sled. Each one syncs its file.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(60);

/// Shortest real time between them.
const MIN_CLEANUP_INTERVAL: Duration = Duration::from_millis(10);

/// Opens a store, and creates it if it does not exist. sled cleans up at intervals of real time, which are shorter
/// if cluster time passes faster. At full speed it [defers syncs](SledOptions::defer_sync).
///
/// # Errors
/// If the store can't be opened, is in use, or holds leases that this build can't read.
pub fn open(kind: &StoreKind, speed: Speed) -> Result<OpenStore, DaemonError> {
    let data = match kind {
        StoreKind::Memory => {
            return Ok(OpenStore {
                store: Arc::new(MemoryStore::new()),
                sled: None,
                is_shared: false,
            });
        }
        StoreKind::Etcd(options) => return open_etcd(options),
        StoreKind::Sled(data) => data,
    };
    fs::create_dir_all(data).map_err(|error| DaemonError::Directory {
        path: data.clone(),
        reason: error.to_string(),
    })?;
    let mut options = SledOptions::create_if_missing();
    let interval = match speed {
        Speed::Max => Duration::ZERO,
        Speed::Times(factor) => CLEANUP_INTERVAL.div_f64(factor.max(1.0)),
    };
    options.log_small_commits = true;
    options.defer_sync = speed == Speed::Max;
    options.cleanup_interval = interval.max(MIN_CLEANUP_INTERVAL);
    let sled = match SledStore::open(store_path(data), options) {
        Ok(sled) => Arc::new(sled),
        Err(StoreError::Locked(reason)) => {
            return Err(DaemonError::InUse(in_use_message(data, reason)));
        }
        Err(error) => return Err(error.into()),
    };
    Ok(OpenStore {
        store: sled.clone(),
        sled: Some(sled),
        is_shared: false,
    })
}

#[cfg(feature = "etcd")]
fn open_etcd(options: &EtcdOptions) -> Result<OpenStore, DaemonError> {
    Ok(OpenStore {
        store: Arc::new(EtcdStore::open(options)?),
        sled: None,
        is_shared: true,
    })
}

#[cfg(not(feature = "etcd"))]
fn open_etcd(_: &EtcdOptions) -> Result<OpenStore, DaemonError> {
    Err(DaemonError::EtcdUnsupported)
}

fn in_use_message(data: &Path, reason: String) -> String {
    match Instance::read(data) {
        Some(Instance { pid, url, .. }) => format!(
            "{} is in use by process {pid}, which listens on {url}: stop it, or choose another \
             directory with --data",
            data.display()
        ),
        None => reason,
    }
}

/// How the settings of a start apply to a stored cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Overrides {
    /// The origins of the scenario's settings. A size that is not given is taken from the stored cluster.
    pub settings: Settings,
    /// Whether to change the stored cluster if it has other settings than the given ones.
    pub change_cluster: bool,
    /// Nodes get new ids, because another process may still run nodes with the stored ones.
    pub new_ids: bool,
}

/// A cluster or a driver that is ready to run, new or from stored data.
pub struct Recovered<M> {
    /// The cluster or the driver.
    pub machine: M,
    /// Its metadata, as stored.
    pub metadata: ClusterMetadata,
    /// The revision of the store before its data was read. The watch starts after it, so that no write of another
    /// process is missed.
    pub revision: Revision,
    /// The stored leases.
    pub state: Option<StoredState>,
    /// The stored leases as an update from an empty batch.
    pub update: Option<Arc<LeaseUpdate>>,
    /// Whether the cluster was stored before.
    pub resumed: bool,
}

/// A driver, and what its start has changed in the stored cluster.
pub type StartedDriver = (Recovered<DriverRuntime>, Vec<String>);

/// Checks that a cluster can start with these settings, without writing anything. Returns what the start changes in
/// the stored cluster, such as `drops 980 tables with 24,500 partitions`.
///
/// # Errors
/// If the scenario is invalid or does not fit the stored cluster, or if the store can't be read.
pub fn check_settings(
    store: &dyn Metastorage,
    scenario: &Scenario,
    overrides: &Overrides,
) -> Result<Vec<String>, DaemonError> {
    let stored = ClusterMetadata::read(store)?;
    let resolved = resolve_settings(store, &mut scenario.clone(), overrides, stored.as_ref())?;
    Ok(resolved.map_or(Vec::new(), |resolved| resolved.changes))
}

/// Replaces the settings that the user has not given by those of the stored cluster, and validates the scenario.
/// Returns the tables and zones of the cluster; `None` if it is new.
fn resolve_settings(
    store: &dyn Metastorage,
    scenario: &mut Scenario,
    overrides: &Overrides,
    stored: Option<&ClusterMetadata>,
) -> Result<Option<ResolvedObjects>, DaemonError> {
    let stored = stored.map(|stored| stored.to_cluster(store, scenario));
    let stored = stored.transpose()?;
    let given = &KeptSetting::given_in(&overrides.settings);
    if let Some(stored) = &stored {
        stored.fill_in(scenario, given);
    }
    scenario.validate()?;
    scenario.validate_for_real_store()?;
    let resolved = stored.map(|it| it.resolve(scenario, given, overrides.change_cluster));
    Ok(resolved.transpose()?)
}

/// Restores the stored cluster, or creates that of the scenario.
///
/// # Errors
/// If the scenario is invalid or does not fit the stored cluster, or if the store can't be read.
pub fn recover_cluster(
    store: &dyn Metastorage,
    mut scenario: Scenario,
    overrides: Overrides,
) -> Result<Recovered<Cluster>, DaemonError> {
    let stored = ClusterMetadata::read(store)?;
    let resolved = resolve_settings(store, &mut scenario, &overrides, stored.as_ref())?;
    store.set_lease_interval(scenario.timings.lease_interval_ms);
    let imported = ImportedCluster::read(store)?;
    let data = StoredData::read(store)?;
    // An outage can be stored long after the last batch.
    let outage_time =
        HybridTimestamp::MIN.plus_millis(outages::read_stored(store)?.progress.time_ms);
    let start =
        (data.time).map_or_else(wall_clock, |time| next_cluster_time(time.max(outage_time)));
    let mut metadata = ClusterMetadata::for_start(
        store,
        stored.as_ref(),
        &scenario,
        &overrides.settings,
        overrides.change_cluster,
        start,
    )?;
    let earlier = stored.as_ref().and_then(|stored| stored.settings.as_ref());
    let mut next_node_index = 0;
    if let (Some(earlier), Some(settings), Origin::Stored) = (
        earlier,
        &mut metadata.settings,
        overrides.settings.origin("operation"),
    ) {
        next_node_index = settings.continue_operations(earlier, &mut scenario);
    }
    let mut state = RestoredState {
        node_ids: match &stored {
            _ if overrides.new_ids || stored.as_ref().is_some_and(|it| it.min_nodes.is_some()) => {
                random_ids(scenario.cluster.nodes)
            }
            Some(stored) => stored.nodes.iter().map(|node| node.id).collect(),
            None => Vec::new(),
        },
        objects: resolved.map(|resolved| resolved.objects),
        last_table: stored.as_ref().map_or(0, |stored| stored.last_table),
        next_node_index,
        member_states: (stored
            .as_ref()
            .filter(|it| it.nodes.len() == scenario.cluster.nodes as usize))
        .map_or(MemberStates::new(), |it| it.member_states.only_draining()),
        ..RestoredState::default()
    };
    if let (Some(mut imported), Some(stored)) = (imported, &stored) {
        let shape = scenario.cluster;
        if (stored.nodes.len(), stored.replicas) != (shape.nodes as usize, Some(shape.replicas)) {
            imported.forget_assignments(store)?;
        }
        state.assignments = Arc::new(imported.assignments.unpack());
        state.leases = data.leases().cloned().unwrap_or_default();
    }
    let mut cluster = Cluster::restore(scenario, start, &state);
    metadata.update_from(&cluster);
    if stored.as_ref() != Some(&metadata) {
        metadata.write(store)?;
    }
    let event = data.to_event();
    if let Some(update) = &event.update {
        cluster.schedule_watch_event(start, &event);
        cluster.on_stored_leases(&update.batch, 0);
    }
    Ok(Recovered {
        machine: cluster,
        metadata,
        revision: data.revision,
        state: data.state,
        update: event.update,
        resumed: stored.is_some(),
    })
}

/// Starts the driver of a stored cluster, or creates the cluster of the scenario. `host` is the name of this machine.
/// Returns `None` if another driver has changed the metadata meanwhile.
///
/// # Errors
/// As [`recover_cluster`].
pub fn recover_driver(
    open: &OpenStore,
    mut scenario: Scenario,
    mut overrides: Overrides,
    host: String,
    commands: &CommandQueue,
) -> Result<Option<StartedDriver>, DaemonError> {
    let store = &*open.store;
    let (stored, revision) = ClusterMetadata::read_with_revision(store)?.unzip();
    // Further nodes can always join, so any number fits the stored cluster.
    let given_nodes = overrides
        .settings
        .is_given("nodes")
        .then_some(scenario.cluster.nodes);
    let mut earlier_timings = scenario.timings;
    if let Some(stored) = &stored {
        overrides.settings.remove(|key| key.name == "nodes");
        earlier_timings = stored.to_settings(store)?.to_scenario()?.timings;
    }
    let resolved = resolve_settings(store, &mut scenario, &overrides, stored.as_ref())?;
    scenario.validate_for_several_processes()?;
    store.set_lease_interval(scenario.timings.lease_interval_ms);
    let mut metadata = ClusterMetadata::for_start(
        store,
        stored.as_ref(),
        &scenario,
        &overrides.settings,
        overrides.change_cluster,
        0,
    )?;
    let mut catalog = Catalog::new(scenario.seed, Vec::new(), 0);
    let ResolvedObjects { objects, changes } = resolved.unwrap_or_else(|| ResolvedObjects {
        objects: scenario.objects(),
        changes: Vec::new(),
    });
    catalog.create_all(&objects);
    catalog.reserve_table_ids(stored.as_ref().map_or(0, |stored| stored.last_table));
    metadata.set_tables(&catalog);
    // After a removal there can be fewer nodes than replicas, until one is added.
    let kept_replicas =
        (stored.as_ref().filter(|_| !overrides.change_cluster)).and_then(|it| it.replicas);
    metadata.replicas = kept_replicas.or(Some(scenario.cluster.replicas));
    let min_nodes = stored.as_ref().and_then(|stored| stored.min_nodes);
    metadata.min_nodes = given_nodes.or(min_nodes).or(Some(scenario.cluster.nodes));
    // The nodes of a simulated cluster do not exist.
    if let (Some(stored), Some(_)) = (&stored, min_nodes) {
        metadata.nodes.clone_from(&stored.nodes);
        metadata.member_states.clone_from(&stored.member_states);
        let (expected, known) = (metadata.node_count(), metadata.nodes.len());
        if expected > known && metadata.member_states.removals() > 0 {
            tracing::warn!(
                "--nodes is {expected}, but the cluster has {known} after a removal, so new leases wait after each takeover: \
                 start the driver with --nodes {known}"
            );
        }
    }
    let data = StoredData::read(store)?;
    if stored.as_ref() != Some(&metadata) && !metadata.replace(store, revision)? {
        return Ok(None);
    }
    let min_wait_ms = Members::wait_ms(&earlier_timings);
    let machine = DriverRuntime::start(
        scenario,
        metadata.clone(),
        host,
        min_wait_ms,
        open.is_shared,
        open.store.clone(),
        commands,
    )?;
    let update = data.to_event().update;
    let recovered = Recovered {
        machine,
        metadata,
        revision: data.revision,
        state: data.state,
        update,
        resumed: stored.is_some(),
    };
    Ok(Some((recovered, changes)))
}

/// Replaces the cluster of a scenario by the stored one, so that a simulation continues from its leases. Writes
/// nothing. Returns false if no leases are stored.
///
/// # Errors
/// If the store can't be read.
pub fn load_initial_state(
    store: &dyn Metastorage,
    scenario: &mut Scenario,
) -> Result<bool, DaemonError> {
    let data = StoredData::read(store)?;
    if let Some(error) = data.missing_key {
        return Err(error.into());
    }
    let (Some(metadata), Some(leases), Some(time)) = (
        ClusterMetadata::read(store)?,
        data.leases().filter(|leases| !leases.is_empty()),
        data.time,
    ) else {
        return Ok(false);
    };
    let stored = metadata.to_cluster(store, scenario)?;
    stored.fill_in(scenario, &[KeptSetting::Seed]);
    let assignments = match ImportedCluster::read(store)? {
        Some(imported) => imported.assignments.unpack(),
        None => {
            let mut catalog = Catalog::new(
                metadata.seed,
                stored.settings.node_names,
                scenario.cluster.replicas as usize,
            );
            catalog.create_all(&stored.objects);
            catalog.restore_placement(&Assignments::new(), leases);
            catalog.assignments()
        }
    };
    scenario.initial_state = Some(Arc::new(InitialState {
        node_ids: metadata.nodes.iter().map(|node| node.id).collect(),
        objects: stored.objects,
        last_table: stored.last_table,
        assignments: Arc::new(assignments),
        leases: leases.clone(),
        time,
    }));
    Ok(true)
}

/// Ids that differ from those of every other process. Ids from the scenario's seed would not.
fn random_ids(nodes: u32) -> Vec<NodeId> {
    (0..nodes)
        .map(|_| NodeId::from_halves(random_seed(), random_seed()))
        .collect()
}

/// The first cluster time after a stored time.
fn next_cluster_time(time: HybridTimestamp) -> Micros {
    time.physical() * MICROS_PER_MILLI + MICROS_PER_MILLI
}

/// The wall clock in whole milliseconds, like the times of clocks and stored batches.
fn wall_clock() -> Micros {
    clock::wall_clock() / MICROS_PER_MILLI * MICROS_PER_MILLI
}

/// The leases in a store when the process starts.
struct StoredData {
    revision: Revision,
    state: Option<StoredState>,
    /// Why there is no state, if keys of the leases are missing. A driver replaces them.
    missing_key: Option<RecordError>,
    /// The latest time of the cluster.
    time: Option<HybridTimestamp>,
}

impl StoredData {
    fn read(store: &dyn Metastorage) -> Result<Self, DaemonError> {
        let revision = store.revision()?;
        let (state, missing_key) = match records::read(store, None) {
            Err(ReadError::Record(error)) if error.is_missing_key() => (None, Some(error)),
            state => (state?, None),
        };
        let heartbeat = store.get(HEARTBEAT_KEY, None)?;
        let time = heartbeat.as_ref().map(decode_time).transpose()?;
        Ok(Self {
            revision,
            state,
            missing_key,
            time,
        })
    }

    fn leases(&self) -> Option<&LeaseBatch> {
        self.state.as_ref().map(|state| state.delta_log.batch())
    }

    /// The stored leases, as the watch would deliver them.
    fn to_event(&self) -> LeaseEvent {
        let Some(state) = &self.state else {
            return LeaseEvent::default();
        };
        let batch = state.delta_log.batch();
        let update = LeaseUpdate {
            revision: state.revision,
            previous_revision: 0,
            time: self.time.unwrap_or(HybridTimestamp::MIN),
            changes: diff(&LeaseBatch::default(), batch).into(),
            batch: batch.clone(),
        };
        LeaseEvent {
            revision: update.revision,
            update: Some(Arc::new(update)),
            ..LeaseEvent::default()
        }
    }
}

/// Name of the instance file in a data directory.
const INSTANCE_FILE: &str = "instance.json";

/// Path of the store in a data directory.
pub fn store_path(data: &Path) -> PathBuf {
    data.join("store")
}

/// The process that runs on a data directory. Commands find it by the instance file, which remains if the process is
/// killed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Instance {
    /// Process id.
    pub pid: u32,
    /// URL of its server, such as `http://127.0.0.1:7117`.
    pub url: String,
    /// File with the token for its server, if it needs one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// TLS files of its server, if it has TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<crate::runtime::tls::TlsFiles>,
}

impl Instance {
    /// Reads the instance file, if there is a valid one.
    pub fn read(data: &Path) -> Option<Self> {
        let text = fs::read(data.join(INSTANCE_FILE)).ok()?;
        serde_json::from_slice(&text).ok()
    }

    /// Writes the instance file atomically.
    pub fn write(&self, data: &Path) -> io::Result<()> {
        let temporary = data.join(format!("{INSTANCE_FILE}.new"));
        let mut text = serde_json::to_vec(self)?;
        text.push(b'\n');
        fs::write(&temporary, text)?;
        fs::rename(temporary, data.join(INSTANCE_FILE))
    }

    /// Deletes the instance file.
    pub fn remove(data: &Path) {
        let _ = fs::remove_file(data.join(INSTANCE_FILE));
    }
}
