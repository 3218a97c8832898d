//! Start of the daemon: opens the store, restores the cluster, and writes the instance file.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::cluster::catalog::{Catalog, Objects};
use crate::cluster::context::{MICROS_PER_MILLI, Micros};
use crate::cluster::message::ClusterInfo;
use crate::cluster::scenario::{ClusterShape, InitialState, MAX_GROUPS, Scenario};
use crate::cluster::settings::{Origin, Settings};
use crate::cluster::{Cluster, RestoredState};
use crate::codec::record::{RecordFormatError, decode_record};
use crate::daemon::DaemonError;
use crate::daemon::clock::{self, PersistentClock, Speed};
use crate::daemon::cluster_settings::{KeptSetting, ResolvedObjects, StoredCluster, of_kind};
use crate::daemon::imported::ImportedCluster;
use crate::daemon::node::random_seed;
use crate::daemon::sockets::NODES_CONNECTION;
use crate::daemon::stored_settings::{self, StoredSettings};
#[cfg(feature = "etcd")]
use crate::metastorage::etcd::EtcdStore;
use crate::metastorage::etcd_options::EtcdOptions;
use crate::metastorage::faulty::{FaultyStore, StoreFaults};
use crate::metastorage::memory::MemoryStore;
use crate::metastorage::sled::{SledOptions, SledStore};
use crate::metastorage::store::{Metastorage, Revision, StoreError, Transaction};
use crate::model::batch::{LeaseBatch, Row};
use crate::model::diff::{LeaseUpdate, diff};
use crate::model::hlc::HybridTimestamp;
use crate::model::ids::{GroupKind, Incarnation, NodeId};
use crate::model::topology::Assignments;
use crate::placement::record::watch::LeaseEvent;
use crate::placement::record::{self, BATCH_KEY, HEARTBEAT_KEY, StoredState, decode_time};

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

/// Shortest interval at which sled cleans up.
const MIN_CLEANUP_INTERVAL: Duration = Duration::from_millis(1);

/// An open store.
#[derive(Clone)]
pub struct OpenStore {
    /// The store.
    pub store: Arc<dyn Metastorage>,
    /// The same store, if it is sled.
    pub sled: Option<Arc<SledStore>>,
    /// Whether other processes write to it, too.
    pub is_shared: bool,
}

impl OpenStore {
    /// Injects faults into the calls of this store.
    #[must_use]
    #[allow(
        clippy::disallowed_methods,
        reason = "injected latency blocks the caller"
    )]
    pub fn with_faults(self, faults: StoreFaults, seed: u64) -> Self {
        let store = FaultyStore::new(
            self.store,
            faults,
            seed,
            record::has_checksum,
            std::thread::sleep,
        );
        Self {
            store: Arc::new(store),
            ..self
        }
    }
}

/// Opens a store, and creates it if it does not exist. sled cleans up at intervals of real time, which are shorter
/// if cluster time passes faster.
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
        Speed::Times(factor) => options.cleanup_interval.div_f64(factor.max(1.0)),
    };
    options.cleanup_interval = interval.max(MIN_CLEANUP_INTERVAL);
    let sled = match SledStore::open(store_path(data), options) {
        Ok(sled) => Arc::new(sled),
        Err(StoreError::Locked(reason)) => {
            return Err(DaemonError::InUse(in_use_message(data, reason)));
        }
        Err(error) => return Err(error.into()),
    };
    check_readable(&*sled, data)?;
    Ok(OpenStore {
        store: sled.clone(),
        sled: Some(sled),
        is_shared: false,
    })
}

/// Checks that this build can read the leases in a data directory. Damaged leases are reported when they are read.
///
/// # Errors
/// If only an earlier build can read them.
pub fn check_readable(store: &dyn Metastorage, data: &Path) -> Result<(), DaemonError> {
    match store.get(BATCH_KEY, None) {
        Ok(Some(batch))
            if decode_record(&batch.value) == Err(RecordFormatError::ColumnarVersion1) =>
        {
            Err(DaemonError::ColumnarVersion1 {
                data: data.to_owned(),
            })
        }
        _ => Ok(()),
    }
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
    /// No driver runs in this process, only in others.
    pub no_driver: bool,
    /// Nodes get new ids, because another process may still run nodes with the stored ones.
    pub new_ids: bool,
}

/// A cluster that is ready to run, new or from stored data.
pub struct RecoveredCluster {
    /// The cluster.
    pub cluster: Cluster,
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
    /// Cluster time, if nodes run in other processes.
    pub clock: Option<PersistentClock>,
    /// How long the drivers wait before they start, because leases may be held that were granted before an unknown
    /// downtime.
    pub grant_delay: Duration,
}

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
) -> Result<RecoveredCluster, DaemonError> {
    let stored = ClusterMetadata::read(store)?;
    let resolved = resolve_settings(store, &mut scenario, &overrides, stored.as_ref())?;
    let earlier_timings = match &stored {
        Some(stored) => stored.to_settings(store)?.to_scenario()?.timings,
        None => scenario.timings,
    };
    let imported = ImportedCluster::read(store)?;

    let data = StoredData::read(store)?;
    let last_time = data.time.map(next_cluster_time);
    let mut start = last_time.unwrap_or_else(wall_clock);
    let mut clock = None;
    if scenario.exchange.external_nodes {
        let timings = &scenario.timings;
        // Nodes may still have the leases and the timings of the last run.
        let interval_ms = timings
            .lease_interval_ms
            .max(earlier_timings.lease_interval_ms);
        let skew_ms = timings.max_skew_ms.max(earlier_timings.max_skew_ms);
        let longest_lease =
            (data.remaining_lease_ms().max(interval_ms) + skew_ms) * MICROS_PER_MILLI;
        // A backup has no history.
        let is_restored = data.revision > 0 && store.compacted_revision()? == data.revision;
        // With a lower skew, the driver would consider these leases over too early.
        let must_wait = is_restored || timings.max_skew_ms < skew_ms;
        let restored =
            clock::restore_clock(store, last_time, wall_clock(), must_wait, longest_lease)?;
        start = restored.now();
        clock = Some(restored);
    }
    let grant_delay = clock.as_ref().map_or(0, PersistentClock::grant_delay);

    let mut settings =
        StoredSettings::new(&scenario, &overrides.settings, imported.is_some(), start);
    let earlier = stored.as_ref().and_then(|stored| stored.settings.as_ref());
    let lowest = earlier.map_or(earlier_timings.max_skew_ms, |it| it.lowest_max_skew_ms);
    settings.lowest_max_skew_ms = lowest.min(scenario.timings.max_skew_ms);
    let mut next_node_index = 0;
    if let (Some(earlier), Origin::Stored) = (earlier, overrides.settings.origin("operation")) {
        next_node_index = settings.continue_operations(earlier, &mut scenario);
    }
    if overrides.no_driver {
        scenario.cluster.drivers = 0;
    }

    // Operations since the first start don't change the requested tables, so that its settings still fit.
    let requested = stored.as_ref().and_then(|stored| stored.requested_shape);
    let requested = requested.filter(|_| !overrides.change_cluster);
    let requested_shape = requested.unwrap_or_else(|| scenario.cluster.into());
    let mut state = RestoredState {
        node_ids: match &stored {
            _ if overrides.new_ids => random_ids(scenario.cluster.nodes),
            Some(stored) => stored.nodes.iter().map(|node| node.id).collect(),
            None => Vec::new(),
        },
        objects: resolved.map(|resolved| resolved.objects),
        last_table: stored.as_ref().map_or(0, |stored| stored.last_table),
        driver_delay: grant_delay,
        next_node_index,
        ..RestoredState::default()
    };
    if let (Some(mut imported), Some(stored)) = (imported, &stored) {
        let shape = scenario.cluster;
        if (stored.nodes.len(), stored.replicas) != (shape.nodes as usize, Some(shape.replicas)) {
            imported.forget_assignments(store)?;
        }
        state.assignments = Arc::new(imported.to_assignments());
        state.leases = data.leases().cloned().unwrap_or_default();
    }
    let cluster = Cluster::restore(scenario, start, &state);

    let mut metadata = ClusterMetadata::new(cluster.scenario().seed, Some(requested_shape));
    metadata.settings = Some(settings);
    metadata.update_from(&cluster);
    if stored.as_ref() != Some(&metadata) {
        metadata.write(store)?;
    }
    Ok(RecoveredCluster {
        resumed: stored.is_some(),
        clock,
        grant_delay: Duration::from_micros(grant_delay),
        ..data.into_recovered(cluster, metadata)
    })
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
        Some(imported) => imported.to_assignments(),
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

/// Creates a cluster that has one driver and whose nodes are in another process, which has sent `info`.
pub fn join(store: &dyn Metastorage, info: &ClusterInfo) -> Result<RecoveredCluster, DaemonError> {
    let mut scenario = info.scenario.clone();
    scenario.operations.clear();
    scenario.cluster = ClusterShape {
        tables: 0,
        zones: 0,
        nodes: 0,
        drivers: 1,
        ..scenario.cluster
    };
    let data = StoredData::read(store)?;
    let cluster = Cluster::new(scenario, info.time).with_remote_nodes(NODES_CONNECTION);
    // The other process stores the nodes and tables.
    let metadata = ClusterMetadata::new(cluster.scenario().seed, None);
    Ok(data.into_recovered(cluster, metadata))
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
    /// The latest time of the cluster.
    time: Option<HybridTimestamp>,
}

impl StoredData {
    fn read(store: &dyn Metastorage) -> Result<Self, DaemonError> {
        let revision = store.revision()?;
        let state = record::read(store, None)?;
        let heartbeat = store.get(HEARTBEAT_KEY, None)?;
        let time = heartbeat.as_ref().map(decode_time).transpose()?;
        Ok(Self {
            revision,
            state,
            time,
        })
    }

    fn leases(&self) -> Option<&LeaseBatch> {
        self.state.as_ref().map(|state| state.delta_log.batch())
    }

    /// Time from the latest stored time until all accepted leases have expired, milliseconds.
    fn remaining_lease_ms(&self) -> u64 {
        let (Some(state), Some(time)) = (&self.state, self.time) else {
            return 0;
        };
        let batch = state.delta_log.batch();
        let accepted = batch.rows().iter().filter(|row| row.is_accepted());
        let expirations = accepted.map(|row| row.expiration(batch.common_expiration()).physical());
        expirations
            .max()
            .map_or(0, |last| last.saturating_sub(time.physical()))
    }

    /// Shows the stored leases to the cluster, as the watch would.
    fn into_recovered(self, mut cluster: Cluster, metadata: ClusterMetadata) -> RecoveredCluster {
        let mut stored_update = None;
        if let Some(state) = &self.state {
            let batch = state.delta_log.batch();
            let update = Arc::new(LeaseUpdate {
                revision: state.revision,
                previous_revision: 0,
                time: self.time.unwrap_or(HybridTimestamp::MIN),
                changes: diff(&LeaseBatch::default(), batch).into(),
                batch: batch.clone(),
            });
            let event = LeaseEvent {
                revision: update.revision,
                is_new_epoch: false,
                heartbeat: None,
                update: Some(update.clone()),
                required_version: state.required_version,
                is_snapshot: false,
                reread_reason: None,
            };
            cluster.schedule_watch_event(cluster.started_at(), &event);
            cluster.on_stored_leases(batch, 0);
            stored_update = Some(update);
        }
        RecoveredCluster {
            cluster,
            metadata,
            revision: self.revision,
            resumed: self.state.is_some(),
            state: self.state,
            update: stored_update,
            clock: None,
            grant_delay: Duration::ZERO,
        }
    }
}

/// Store key of the metadata.
const METADATA_KEY: &[u8] = b"cluster/identity";

/// The metadata of the cluster to which a store belongs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterMetadata {
    /// The seed, which determines the placement of replicas.
    pub seed: u64,
    /// The nodes with their latest ids, by number.
    pub nodes: Vec<Incarnation>,
    /// The tables and zones. Missing in stores of early releases.
    #[serde(default)]
    pub tables: Option<Vec<ObjectRange>>,
    /// Id of the last table that was created. Ids are not reused.
    #[serde(default)]
    pub last_table: i32,
    /// Replicas per partition. Missing in stores of early releases.
    #[serde(default)]
    pub replicas: Option<u32>,
    /// The tables and zones that were requested for a new cluster. If the same are requested again, the cluster
    /// keeps its present ones.
    #[serde(default)]
    #[serde(rename = "asked")]
    pub requested_shape: Option<RequestedShape>,
    /// The other settings. Missing after an import, and in stores of early releases.
    #[serde(default)]
    pub settings: Option<StoredSettings>,
}

/// The tables and zones of a new cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RequestedShape {
    tables: u32,
    partitions: u32,
    zones: u32,
    zone_partitions: u32,
}

impl From<ClusterShape> for RequestedShape {
    fn from(shape: ClusterShape) -> Self {
        Self {
            tables: shape.tables,
            partitions: shape.partitions,
            zones: shape.zones,
            zone_partitions: shape.zone_partitions,
        }
    }
}

impl RequestedShape {
    /// The shape of existing tables and zones. `default` has the partitions for a kind that does not exist.
    fn of(objects: &Objects, default: ClusterShape) -> Self {
        let shape = |kind, default| {
            let partitions = of_kind(objects, kind).map(|(_, partitions)| u64::from(partitions));
            let count = of_kind(objects, kind).count() as u64;
            let mean = partitions.sum::<u64>().checked_div(count);
            (count as u32, mean.map_or(default, |mean| mean as u32))
        };
        let (tables, partitions) = shape(GroupKind::Table, default.partitions);
        let (zones, zone_partitions) = shape(GroupKind::Zone, default.zone_partitions);
        Self {
            tables,
            partitions,
            zones,
            zone_partitions,
        }
    }
}

impl ClusterMetadata {
    /// Metadata without nodes and tables.
    pub const fn new(seed: u64, requested_shape: Option<RequestedShape>) -> Self {
        Self {
            seed,
            nodes: Vec::new(),
            tables: None,
            last_table: 0,
            replicas: None,
            requested_shape,
            settings: None,
        }
    }

    /// Reads the metadata; `None` if the store is new.
    pub fn read(store: &dyn Metastorage) -> Result<Option<Self>, DaemonError> {
        let Some(entry) = store.get(METADATA_KEY, None)? else {
            return Ok(None);
        };
        serde_json::from_slice(&entry.value)
            .map(Some)
            .map_err(|error| DaemonError::Metadata(error.to_string()))
    }

    /// The stored settings, or those that the data shows. Includes the number of nodes, on which defaults depend.
    pub fn to_settings(&self, store: &dyn Metastorage) -> Result<Settings, DaemonError> {
        let mut settings = match &self.settings {
            Some(settings) => settings.to_layer()?,
            None => stored_settings::infer(store)?,
        };
        settings.set("nodes", self.nodes.len(), Origin::Stored)?;
        Ok(settings)
    }

    /// Stores the metadata.
    pub fn write(&self, store: &dyn Metastorage) -> Result<(), StoreError> {
        let value = serde_json::to_vec(self).unwrap_or_default();
        store.invoke(Transaction::put(METADATA_KEY, value))?;
        Ok(())
    }

    /// The tables and zones, if they are stored.
    ///
    /// # Errors
    /// If they have more partitions than a cluster can have.
    pub fn objects(&self) -> Result<Option<Objects>, DaemonError> {
        let Some(ranges) = &self.tables else {
            return Ok(None);
        };
        let groups = |range: &ObjectRange| {
            let ids = u64::from(range.last.abs_diff(range.first)) + 1;
            ids.saturating_mul(range.partitions.into())
        };
        let groups = ranges.iter().map(groups).fold(0, u64::saturating_add);
        if groups > MAX_GROUPS {
            let reason = format!("it has {groups} partitions, the maximum is {MAX_GROUPS}");
            return Err(DaemonError::Metadata(reason));
        }
        Ok(Some(ranges.iter().flat_map(ObjectRange::objects).collect()))
    }

    /// Updates the tables and the ids of nodes. A node that is down keeps its id. Nodes in other processes choose
    /// their ids themselves: the stored ones are for simulated nodes that may replace them.
    pub fn update_from(&mut self, cluster: &Cluster) {
        let before = std::mem::take(&mut self.nodes);
        let nodes = cluster.nodes().iter().enumerate();
        self.nodes = nodes
            .map(|(index, node)| {
                let present = node.id().filter(|_| !cluster.has_external_nodes());
                let id = present.or(before.get(index).map(|node| node.id));
                Incarnation {
                    name: node.name.clone(),
                    id: id.unwrap_or(NodeId::from_halves(self.seed, index as u64)),
                }
            })
            .collect();
        self.tables = Some(ObjectRange::from_objects(cluster.catalog().objects()));
        self.last_table = cluster.catalog().last_table();
        self.replicas = Some(cluster.scenario().cluster.replicas);
    }

    /// The stored cluster. What early releases have not stored is taken from the stored leases and the scenario.
    fn to_cluster(
        &self,
        store: &dyn Metastorage,
        scenario: &Scenario,
    ) -> Result<StoredCluster, DaemonError> {
        let objects = match self.objects()? {
            Some(objects) => objects,
            None => leased_objects(
                record::read(store, None)?
                    .unwrap_or_default()
                    .delta_log
                    .batch(),
            ),
        };
        let mut settings = scenario.clone();
        settings.seed = self.seed;
        let names = self.nodes.iter().map(|node| node.name.clone());
        settings.node_names = names.collect();
        let cluster = &mut settings.cluster;
        cluster.nodes = self.nodes.len() as u32;
        cluster.replicas = self.replicas.unwrap_or(cluster.replicas);
        let requested = self.requested_shape;
        let requested = requested.unwrap_or_else(|| RequestedShape::of(&objects, *cluster));
        cluster.tables = requested.tables;
        cluster.partitions = requested.partitions;
        cluster.zones = requested.zones;
        cluster.zone_partitions = requested.zone_partitions;
        Ok(StoredCluster {
            settings,
            last_table: self.last_table,
            objects,
        })
    }
}

/// The tables and zones that have leases.
pub(crate) fn leased_objects(batch: &LeaseBatch) -> Objects {
    let mut objects = Objects::new();
    // Rows ascend, so the last partition of each object remains.
    for group in batch.rows().iter().map(Row::group) {
        objects.insert(
            (group.kind(), group.object()),
            group.partition().saturating_add(1),
        );
    }
    objects
}

/// Tables or zones with consecutive ids and the same number of partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ObjectRange {
    kind: GroupKind,
    first: i32,
    last: i32,
    partitions: u32,
}

impl ObjectRange {
    /// The smallest number of ranges for these tables and zones.
    pub(crate) fn from_objects(objects: &Objects) -> Vec<Self> {
        let mut ranges: Vec<Self> = Vec::new();
        for (&(kind, id), &partitions) in objects {
            match ranges.last_mut() {
                Some(range)
                    if (range.kind, range.partitions) == (kind, partitions)
                        && range.last.checked_add(1) == Some(id) =>
                {
                    range.last = id;
                }
                _ => ranges.push(Self {
                    kind,
                    first: id,
                    last: id,
                    partitions,
                }),
            }
        }
        ranges
    }

    fn objects(&self) -> impl Iterator<Item = ((GroupKind, i32), u32)> + use<> {
        let (kind, partitions) = (self.kind, self.partitions);
        (self.first..=self.last).map(move |id| ((kind, id), partitions))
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
    pub tls: Option<crate::daemon::tls::TlsFiles>,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_stored_as_few_ranges() {
        let table = |id, partitions| ((GroupKind::Table, id), partitions);
        let zone = ((GroupKind::Zone, 3), 25);
        let equal = (1..=1000).map(|id| table(id, 25)).collect::<Objects>();
        let mixed = [table(1, 25), table(2, 25), table(4, 25), table(5, 7), zone];
        for (objects, ranges) in [(equal, 1), (mixed.into(), 4), (Objects::new(), 0)] {
            let tables = ObjectRange::from_objects(&objects);
            assert_eq!(tables.len(), ranges);
            let metadata = ClusterMetadata {
                tables: Some(tables),
                ..ClusterMetadata::new(1, None)
            };
            let text = serde_json::to_string(&metadata).unwrap();
            let read: ClusterMetadata = serde_json::from_str(&text).unwrap();
            assert_eq!(read.objects().unwrap(), Some(objects));
        }
        let old: ClusterMetadata = serde_json::from_str(r#"{"seed":1,"nodes":[]}"#).unwrap();
        assert_eq!(old.objects().unwrap(), None);
    }

    #[test]
    fn too_many_partitions_are_refused() {
        let text = r#"{"seed":1,"nodes":[],"tables":[{"kind":"table","first":-2147483648,
            "last":2147483647,"partitions":4294967295}]}"#;
        let read: ClusterMetadata = serde_json::from_str(text).unwrap();
        assert!(read.objects().is_err());
    }
}
