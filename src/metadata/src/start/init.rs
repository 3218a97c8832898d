//! Creates a cluster of real processes, changes its size, or brings a lost one back.

use std::ops::RangeInclusive;
use std::time::Duration;

use leasehold_format::model::identity::ClusterId;
use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::{
    DurationExt, MAX_LEASE_INTERVAL, MIN_LEASE_INTERVAL, as_millis,
};
use leasehold_metastorage::store::{Metastorage, Range};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::catalog::error::SettingError;
use crate::catalog::settings::Layout;
use crate::config::{ClusterConfig, Origin, Settings, Surroundings};
use crate::records::LEASE_PREFIX;
use crate::start::compaction::{check_compaction, describe_obstacle};
use crate::start::driver::check_restore_finished;
use crate::start::environment::Environment;
use crate::start::error::{Refusal, StartError};
use crate::start::plan::{RECORD_REPAIR_TIME, Start, StoredRecord};

/// The valid lease intervals.
pub const LEASE_INTERVALS: RangeInclusive<Duration> = MIN_LEASE_INTERVAL..=MAX_LEASE_INTERVAL;

/// What `leasehold init` does.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct InitRequest {
    /// Size and settings, as at the top level of a settings file.
    pub settings: Map<String, Value>,
    /// The id of a lost cluster, to begin its next generation.
    pub cluster_id: Option<ClusterId>,
    /// Confirms that no driver of that cluster runs. Required with `cluster_id`.
    pub old_drivers_stopped: bool,
    /// With `cluster_id`: the longest lease interval that the lost cluster has had, milliseconds.
    /// By default the longest valid one.
    #[serde(rename = "longest_lease_ms", with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "Option<u64>"))]
    pub longest_lease: Option<Duration>,
    /// Whether stored tables, replicas and settings may be changed, and whether a stored
    /// simulation may become a real cluster.
    pub change_cluster: bool,
}

/// A cluster after `leasehold init`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Initialized {
    /// Its id.
    pub cluster_id: ClusterId,
    /// Its generation.
    pub generation: u64,
    /// Number of partitions.
    pub groups: u64,
    /// After `cluster_id`: how long the first driver waits for the leases of the previous
    /// generation, milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    /// The nodes that the cluster has had before, and for which its drivers wait.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeName>,
    /// How long a node may be down before others get its replicas, milliseconds. Absent if that
    /// never happens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replace_after_ms: Option<u64>,
    /// Number of replicas of each partition.
    pub replicas: u32,
    /// Format of the stored batches.
    pub format: String,
    /// Whether batches are stored whole, or as deltas.
    pub layout: Layout,
    /// The changes of what the store had before.
    pub notes: Vec<String>,
}

impl InitRequest {
    /// Checks the request by itself, and returns its settings.
    ///
    /// # Errors
    /// If its fields don't fit each other, or a setting is unknown or has the wrong type.
    pub fn validate(&self) -> Result<Settings, SettingError> {
        if let Some(id) = self.cluster_id
            && (!self.old_drivers_stopped || id == ClusterId::default())
        {
            return Err(SettingError(
                "`cluster_id` must be the id of a cluster, and needs `old_drivers_stopped`"
                    .to_owned(),
            ));
        }
        if let Some(lease) = self.longest_lease
            && (self.cluster_id.is_none() || !LEASE_INTERVALS.contains(&lease))
        {
            return Err(SettingError(
                "`longest_lease_ms` must be a valid lease interval, and needs `cluster_id`"
                    .to_owned(),
            ));
        }
        let mut given = Settings::default();
        for (name, value) in &self.settings {
            let Some(key) = ClusterConfig::key_named(name) else {
                return Err(SettingError(format!("a cluster has no setting `{name}`")));
            };
            key.check(value)
                .map_err(|error| SettingError(format!("{name}: {error}")))?;
            given.set(name, value.clone(), Origin::Flag);
        }
        Ok(given)
    }
}

/// Executes a request: stores the cluster record in one conditional write. `is_shared` says whether
/// drivers may run on the store. May block.
///
/// # Errors
/// If the settings are invalid, the store fails, or it has data that the request does not allow to
/// change.
pub fn initialize(
    store: &dyn Metastorage,
    is_shared: bool,
    request: &InitRequest,
    environment: &dyn Environment,
) -> Result<Initialized, StartError> {
    let given = request.validate()?;
    let plan = || plan(store, request, &given, environment);
    if is_shared && !matches!(plan(), Err(StartError::Refused(_))) {
        environment.sleep(RECORD_REPAIR_TIME);
    }
    loop {
        if let Some(started) = plan()?.commit(store, environment)? {
            let (catalog, config) = (&started.catalog, &started.config);
            let record = catalog.record();
            return Ok(Initialized {
                cluster_id: record.identity.id,
                generation: record.identity.generation,
                groups: record.tables.group_count(),
                wait_ms: catalog.earlier_generation_wait().map(Duration::millis),
                nodes: record.members.names(),
                replace_after_ms: config.failures.replace_after.map(Duration::millis),
                replicas: record.replicas,
                format: config.store.format.to_string(),
                layout: config.store.layout,
                notes: started.notes,
            });
        }
    }
}

fn plan(
    store: &dyn Metastorage,
    request: &InitRequest,
    given: &Settings,
    environment: &dyn Environment,
) -> Result<Start, StartError> {
    check_restore_finished(store)?;
    let mut stored = match request.cluster_id {
        Some(_) => StoredRecord::read_if_intact(store)?,
        None => StoredRecord::read(store)?,
    };
    let id = choose_id(store, &stored, request, environment)?;
    let may_resize = request.change_cluster;
    let is_new = stored.value.is_none();
    // The new generation skips the lost ids only below, after a resize has created its tables.
    if let Some(catalog) = &mut stored.catalog
        && request.cluster_id.is_some()
        && may_resize
    {
        let mut record = catalog.record().clone();
        record.tables.skip_ids(environment.wall_clock());
        *catalog = catalog.with_record(record);
    }
    let mut start = Start::plan(
        store,
        stored,
        given,
        Surroundings::REAL,
        may_resize,
        environment,
    )?;
    // A stored cluster can always be changed or repaired. If no one compacts, its drivers warn.
    let compaction = start.config.store.history_compaction;
    if is_new {
        check_compaction(store, compaction)?;
    }
    start.notes.extend(describe_obstacle(store, compaction));
    start.record.identity.id = id;
    if request.cluster_id.is_some() {
        let now = environment.wall_clock();
        start.record.begin_generation(now, request.longest_lease);
    }
    Ok(start)
}

/// The id of the cluster after the request: the stored one, the requested one, or a new one.
fn choose_id(
    store: &dyn Metastorage,
    stored: &StoredRecord,
    request: &InitRequest,
    environment: &dyn Environment,
) -> Result<ClusterId, StartError> {
    let has_record = stored.catalog.is_some();
    let stored_id = stored
        .catalog
        .as_ref()
        .map(|catalog| catalog.record().identity)
        .filter(|identity| identity.is_initialized())
        .map(|identity| identity.id);
    let refusal = match (stored_id, request.cluster_id) {
        (None, _) if has_record && !request.change_cluster => Refusal::HasSimulation,
        (Some(stored), Some(given)) if stored != given => Refusal::OtherCluster { stored, given },
        (Some(id), None) if !request.change_cluster => Refusal::AlreadyInitialized(id),
        (Some(id), _) | (_, Some(id)) => return Ok(id),
        (None, None) if !has_record && has_leases(store)? => Refusal::RecordLost,
        (None, None) if !has_record && request.change_cluster => Refusal::NothingToChange,
        (None, None) => return Ok(environment.new_cluster_id()),
    };
    Err(refusal.into())
}

fn has_leases(store: &dyn Metastorage) -> Result<bool, StartError> {
    let first = Range {
        limit: Some(1),
        ..Range::prefix(LEASE_PREFIX)
    };
    Ok(!store.range(&first)?.is_empty())
}
