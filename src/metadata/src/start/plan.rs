//! [`Start`]: combines the stored cluster with the settings of a starting process. `init`, `driver`
//! and `run` all first plan the new cluster record here, and then commit it. "Record" in this file
//! means the cluster record.

use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::{LeaseUpdate, diff};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::{ClusterTime, MILLISECOND};
use leasehold_metastorage::store::{Bytes, Metastorage, Revision, StoreError};
use leasehold_text::duration::duration_text;
use serde_json::{Map, Value};

use crate::catalog::Catalog;
use crate::catalog::error::{SettingError, UnreadableRecord};
use crate::catalog::members::MemberStates;
use crate::catalog::record::{ClusterKind, ClusterRecord};
use crate::catalog::settings::{HistoryCompaction, StoredSettings};
use crate::config::{ClusterConfig, ClusterShape, Origin, Settings, Surroundings, stored};
use crate::records::capacity::check_capacity;
use crate::records::cluster::{RECORD_KEY, swap_record};
use crate::records::copy::{check_not_nested, confirm_not_nested};
use crate::records::newer::check_not_newer;
use crate::records::request::StoreReply;
use crate::records::retention::expired_revision;
use crate::records::{self, ReadError, RecordError, StoredState, outages};
use crate::start::environment::Environment;
use crate::start::error::StartError;
use crate::start::resize::resize;

/// Running drivers store a lost cluster record again within this time. A process waits that long
/// before it changes a shared store, so that it does not act on a record that is about to be
/// repaired.
pub(super) const RECORD_REPAIR_TIME: Duration = Duration::from_secs(2);

/// The warning for an operator who raises the lease interval or the maximum skew. If an older copy
/// of the store is put back, a driver can't see that, and would not wait long enough for the longer
/// leases.
const LONGER_LEASES_NOTE: &str = "leases can now last longer. If you restore a backup of etcd or a copy of the\n\
    data directory from before now, run `leasehold init --cluster-id` on it before\n\
    you start a driver. `leasehold restore` needs no such step";

/// What a start will do. Nothing is stored until [`commit`](Self::commit).
pub struct Start {
    /// The settings of the stored cluster. Empty for a new one.
    pub stored_settings: Settings,
    /// The given settings on top of the stored ones.
    pub settings: Settings,
    /// The validated configuration that results from `settings`.
    pub config: ClusterConfig,
    /// What changes in the stored cluster, for the user.
    pub notes: Vec<String>,
    /// The cluster record to store. [`commit`](Self::commit) adds its new version. It ends any
    /// stored scenario, unless the caller sets `operations_from` in its settings.
    pub record: ClusterRecord,
    /// The cluster time at which a simulation continues.
    pub time: ClusterTime,
    replaced: StoredRecord,
    leases: StoredLeases,
}

/// The result of a start, after its cluster record has been stored.
pub struct Started {
    /// The cluster record that the store has now.
    pub catalog: Arc<Catalog>,
    /// The configuration of the process.
    pub config: ClusterConfig,
    /// What has changed in the stored cluster, for the user.
    pub notes: Vec<String>,
    /// The settings of the stored cluster that this start has changed, with their new values.
    pub changed_settings: Map<String, Value>,
    /// The leases that the store had.
    pub leases: StoredLeases,
    /// Whether the store had a cluster record before, so that an existing cluster continues.
    pub is_resumed: bool,
}

impl Start {
    /// Plans the start of a simulated cluster, which is created if the store has none. May block.
    ///
    /// # Errors
    /// If the store can't be read, the settings are invalid, or the stored cluster is one of real
    /// processes. Unless `may_resize`, also if the settings have another size than that
    /// cluster.
    pub fn plan_simulation(
        store: &dyn Metastorage,
        given: &Settings,
        surroundings: Surroundings,
        may_resize: bool,
        environment: &dyn Environment,
    ) -> Result<Self, StartError> {
        let stored = StoredRecord::read(store)?;
        let old = stored.catalog.as_ref();
        if old.is_some_and(|old| old.record().is_for_real_processes()) {
            return Err(StartError::RealCluster);
        }
        Self::plan(store, stored, given, surroundings, may_resize, environment)
    }

    /// Plans a start from the record that the caller has read and accepted.
    pub(super) fn plan(
        store: &dyn Metastorage,
        replaced: StoredRecord,
        given: &Settings,
        surroundings: Surroundings,
        may_resize: bool,
        environment: &dyn Environment,
    ) -> Result<Self, StartError> {
        let kind = if surroundings.is_real {
            ClusterKind::Real
        } else {
            ClusterKind::Simulated
        };
        if replaced.catalog.is_none() {
            check_not_nested(store)?;
        }
        let leases = StoredLeases::read(store)?;
        check_not_newer(store)?;
        // The cluster must continue after every stored time, and an outage can be stored long after
        // the last batch.
        let outage_time = HybridTimestamp::from_time(outages::read_stored(store)?.progress.time);
        let time = match leases.time {
            Some(time) => time.max(outage_time).time() + MILLISECOND,
            None => environment.wall_clock().to_cluster_time().floor_millis(),
        };

        let mut notes = Vec::new();
        let stored_settings;
        let mut settings;
        let config;
        let mut record;
        if let Some(old) = &replaced.catalog {
            let given = without_nodes(given, kind);
            stored_settings = settings_of(old.record(), kind);
            settings = stored::continue_with(&stored_settings, &given)?;
            config = valid_config(&mut settings, surroundings)?;
            record = old.record().clone();
            notes = change_record(&mut record, &stored_settings, &settings, &given, may_resize)?;
            if kind == ClusterKind::Real {
                notes.extend(describe_real_changes(old, &config));
                let ahead = time - environment.wall_clock().to_cluster_time();
                if !old.record().is_for_real_processes() && ahead > config.timings.max_skew {
                    notes.push(describe_time_ahead(ahead));
                }
            }
        } else {
            stored_settings = Settings::default();
            settings = given.clone();
            config = valid_config(&mut settings, surroundings)?;
            record = config.new_record();
            record.settings = stored::to_stored(&config, &settings, |_| false);
            if let Some(batch) = leases.batch().filter(|batch| !batch.is_empty()) {
                if !has_groups_of(&record, batch) && !may_resize {
                    return Err(StartError::RecordMissing(batch.len()));
                }
                notes.push(
                    "the cluster record is lost: node states and settings are those of a new cluster"
                        .to_owned(),
                );
            }
        }
        notes.extend(settings.check_effects(&config)?);
        set_kind(&mut record, kind, &config);
        record.exclude_lossy_releases();
        if settings.is_given(HistoryCompaction::KEY) && !store.is_shared() {
            notes
                .push("`history-compaction` has no effect, because it is only for etcd".to_owned());
        }
        let planned = Catalog::new(record.clone());
        check_capacity(store, replaced.catalog.as_ref(), &planned)?;
        Ok(Self {
            stored_settings,
            settings,
            config,
            notes,
            record,
            time,
            replaced,
            leases,
        })
    }

    /// Takes note of a cluster time that an earlier simulation has reached. This one does not start
    /// before it. If no driver has stored a time yet, it starts there, and not at the time of the
    /// wall clock.
    pub fn continue_from(&mut self, time: ClusterTime) {
        self.time = match self.leases.time {
            Some(_) => self.time.max(time),
            None => time,
        };
    }

    /// Whether this start would change the cluster record of a store that already has leases.
    pub(super) fn changes_cluster(&self) -> bool {
        let old = self.replaced.catalog.as_ref().map(Catalog::record);
        self.leases.state.is_some() && old != Some(&self.record)
    }

    /// The revision up to which the stored history has expired with the settings of this start. May
    /// block.
    ///
    /// # Errors
    /// If the store can't be read.
    pub fn expired_revision(
        &self,
        store: &dyn Metastorage,
    ) -> Result<Option<Revision>, StoreError> {
        let retention = Catalog::new(self.record.clone()).retention();
        expired_revision(store, self.time.floor_millis() - retention.batches)
    }

    /// Stores the cluster record. Returns `None` if another process has changed it since this start
    /// was planned. May block.
    ///
    /// # Errors
    /// If the record is too large, the store fails, or a cluster was meanwhile created in a nested
    /// prefix.
    pub fn commit(
        self,
        store: &dyn Metastorage,
        environment: &dyn Environment,
    ) -> Result<Option<Started>, StartError> {
        let mut record = self.record;
        match &self.replaced.catalog {
            Some(old) if *old.record() == record && !record.is_new_import() => {}
            Some(old) => record.add_version(environment.random(), old.encoded()),
            None => record.add_version(0, &[]),
        }
        // Decoding validates the whole record. A size that is valid alone can be too large together
        // with the stored tables.
        let catalog = Catalog::decode(Catalog::new(record).encoded().clone())
            .map_err(|error| SettingError(error.to_string()))?;

        store.set_lease_interval(self.config.timings.lease_interval);
        let replaced = self.replaced.value;
        let is_resumed = replaced.is_some();
        if replaced.as_ref() != Some(catalog.encoded()) {
            let reply = swap_record(store, replaced, &catalog)?;
            if !matches!(reply, StoreReply::Committed(_)) {
                return Ok(None);
            }
            if !is_resumed {
                confirm_not_nested(store, RECORD_KEY, catalog.encoded())?;
            }
        }
        let changed_settings = match &self.replaced.catalog {
            Some(old) => catalog.settings().changes_since(old.settings()),
            None => Map::new(),
        };
        Ok(Some(Started {
            catalog: Arc::new(catalog),
            config: self.config,
            notes: self.notes,
            changed_settings,
            leases: self.leases,
            is_resumed,
        }))
    }
}

/// Adds the defaults of real processes to their settings, and validates the configuration.
fn valid_config(
    settings: &mut Settings,
    surroundings: Surroundings,
) -> Result<ClusterConfig, SettingError> {
    if surroundings.is_real {
        settings.add_real_defaults()?;
    }
    let config = settings.to_config()?;
    if surroundings.is_real {
        config.validate_for_real_processes()?;
    }
    settings.check_timings(surroundings)?;
    config.validate()?;
    Ok(config)
}

/// The given settings without those that don't apply to a stored cluster. Its nodes keep their
/// names, and any number of real nodes can join it.
fn without_nodes(given: &Settings, kind: ClusterKind) -> Settings {
    let mut given = given.clone();
    given.remove("node-names");
    if kind == ClusterKind::Real {
        given.remove("nodes");
    }
    given
}

/// The settings from which a stored cluster continues.
fn settings_of(record: &ClusterRecord, kind: ClusterKind) -> Settings {
    let mut settings = stored::to_layer(record);
    settings.set("seed", record.seed, Origin::Stored);
    if kind == ClusterKind::Real {
        let nodes = record.members.count().max(record.replicas as usize);
        settings.set("nodes", nodes, Origin::Stored);
        settings.set("replicas", record.replicas, Origin::Stored);
    }
    settings
}

/// Changes a record from its stored settings to `settings`, which have the `given` ones on top.
/// Returns notes for the user.
fn change_record(
    record: &mut ClusterRecord,
    stored_settings: &Settings,
    settings: &Settings,
    given: &Settings,
    may_resize: bool,
) -> Result<Vec<String>, StartError> {
    let before = stored_settings.to_config()?;
    let mut after = settings.to_config()?;
    let mut notes = Vec::new();
    let changes = resize(record, &before, &after, given, may_resize)?;
    if changes.is_empty() {
        // The stored size stays that of the first start, even if commands have created tables
        // since. So the flags of that start continue to be accepted.
        after.cluster = ClusterShape {
            drivers: after.cluster.drivers,
            ..before.cluster
        };
    } else {
        let changes = changes.join(", ");
        notes.push(format!("change of the stored cluster: {changes}"));
    }
    record.keep_replaced_timings(&before.cluster_settings(), &after.cluster_settings());
    let old = &record.settings;
    let mut new = StoredSettings {
        lowest_max_skew: old.lowest_max_skew.min(after.timings.max_skew),
        ..stored::to_stored(&after, settings, |name| old.assumed.contains_key(name))
    };
    stored::keep_unknown(old, &mut new);
    if record.has_retention_of_import() && given.origin("retain") < Origin::Config {
        new.keep_history();
    }
    record.settings = new;
    for change in stored::describe_changes(stored_settings, settings)? {
        notes.push(format!("changing {change}"));
    }
    if record.settings.keeps_history() {
        notes.push(
            "the cluster is imported: no history is deleted until a run has --retain".to_owned(),
        );
    }
    for name in ["retain", "retain-sizes"] {
        if given.is_given(name) && !settings.is_given(name) {
            notes.push(format!(
                "`{name}` of the scenario is not used: it could delete stored history"
            ));
        }
    }
    Ok(notes)
}

/// The notes that only the operator of real processes gets when a stored cluster continues with
/// this configuration.
fn describe_real_changes(old: &Catalog, config: &ClusterConfig) -> Vec<String> {
    let mut notes = Vec::new();
    if old.record().kind != ClusterKind::Real {
        notes.push("the cluster becomes a real one, so `run` can no longer continue it".to_owned());
    }
    if old.record().settings.operations_from != ClusterTime::ZERO {
        notes.push("ending the stored scenario: real processes don't run it".to_owned());
    }
    // A lease from a clock that is further ahead also lasts longer.
    let before = old.settings().timings;
    if config.timings.lease_interval > before.lease_interval
        || config.timings.max_skew > before.max_skew
    {
        notes.push(LONGER_LEASES_NOTE.to_owned());
    }
    notes
}

/// The note for a cluster that becomes real while its stored time is ahead of the wall clock.
/// Cluster time never goes back, so the difference stays.
fn describe_time_ahead(ahead: Duration) -> String {
    format!(
        "the stored time is {} ahead of the clock, as after a fast simulation.\n\
         The real cluster keeps that time, and the stored history and outages.\n\
         For a cluster without them, use `leasehold init` with another --data",
        duration_text(Duration::from_secs(ahead.as_secs().max(1)))
    )
}

/// Whether a record has exactly the groups of a batch.
fn has_groups_of(record: &ClusterRecord, batch: &LeaseBatch) -> bool {
    let mut rows = batch.rows().iter();
    batch.len() as u64 == record.tables.group_count()
        && rows.all(|row| record.tables.contains(row.group()))
}

/// Gives a record the members that this kind of cluster starts with.
fn set_kind(record: &mut ClusterRecord, kind: ClusterKind, config: &ClusterConfig) {
    if kind == ClusterKind::Real {
        record.is_unused_copy = false;
        // Real nodes join when they connect.
        if record.kind != kind {
            record.kind = kind;
            record.members = MemberStates::default();
            record.pinned = Arc::default();
        }
    } else {
        if record.members.names().is_empty() {
            record.kind = kind;
            record.members = config.members();
        }
        config.set_availability_zones(&mut record.members);
    }
}

/// The cluster record that a start has found.
pub(super) struct StoredRecord {
    /// The value in the store, if there is one.
    pub value: Option<Bytes>,
    /// The decoded value. It is also `None` for a damaged record that the start replaces.
    pub catalog: Option<Catalog>,
}

impl StoredRecord {
    /// Reads the cluster record. Fails if it is damaged.
    pub(super) fn read(store: &dyn Metastorage) -> Result<Self, StartError> {
        Self::decode(store.get(RECORD_KEY, None)?.map(|entry| entry.value))
    }

    /// Reads the cluster record, and treats one with a wrong checksum as lost, so that the start
    /// can replace it.
    pub(super) fn read_if_intact(store: &dyn Metastorage) -> Result<Self, StartError> {
        let value = store.get(RECORD_KEY, None)?.map(|entry| entry.value);
        match Self::decode(value.clone()) {
            Err(StartError::Record(RecordError::Cluster(UnreadableRecord::Damaged))) => Ok(Self {
                value,
                catalog: None,
            }),
            stored => stored,
        }
    }

    fn decode(value: Option<Bytes>) -> Result<Self, StartError> {
        let catalog = value.clone().map(Catalog::decode).transpose();
        let catalog = catalog.map_err(RecordError::Cluster)?;
        Ok(Self { value, catalog })
    }
}

/// The leases in a store when a process starts.
pub struct StoredLeases {
    /// The revision of the store before they were read.
    pub revision: Revision,
    /// The leases. `None` if they are missing or damaged.
    pub state: Option<StoredState>,
    /// The latest time of the cluster.
    time: Option<HybridTimestamp>,
}

impl StoredLeases {
    fn read(store: &dyn Metastorage) -> Result<Self, StartError> {
        let revision = store.revision()?;
        // A driver replaces leases whose keys are missing or damaged.
        let state = match records::read(store, None) {
            Err(ReadError::Record(error)) if error.is_loss() => None,
            state => state?,
        };
        let time = records::read_time(store, None)?;
        Ok(Self {
            revision,
            state,
            time,
        })
    }

    fn batch(&self) -> Option<&LeaseBatch> {
        self.state.as_ref().map(StoredState::batch)
    }

    /// The leases as an update from an empty batch, as the watch would deliver them.
    pub fn to_update(&self) -> Option<Arc<LeaseUpdate>> {
        let state = self.state.as_ref()?;
        Some(Arc::new(LeaseUpdate {
            revision: state.revision,
            previous_revision: 0,
            time: self.time.unwrap_or(HybridTimestamp::MIN),
            changes: diff(&LeaseBatch::default(), state.batch()).into(),
            batch: state.batch().clone(),
        }))
    }
}
