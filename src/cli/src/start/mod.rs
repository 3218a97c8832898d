//! [`Start`]: the stored cluster with the settings of a starting process.

mod error;
pub(crate) mod init;
mod resize;
pub(crate) mod stored_scenario;

use std::sync::Arc;

use leasehold_daemon::driver::DriverRuntime;
use leasehold_daemon::init::check_initialized;
use leasehold_daemon::state_machine::Recovered;
use leasehold_driver::{Driver, DriverConfig};
use leasehold_embed::{clock, random_seed};
use leasehold_exchange::packet::SUPPORTED_VERSIONS;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::{LeaseUpdate, diff};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::{MICROS_PER_MILLI, Micros};
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::members::MemberStates;
use leasehold_metadata::catalog::record::{ClusterKind, ClusterRecord};
use leasehold_metadata::catalog::settings::StoredSettings;
use leasehold_metadata::records::cluster::{RECORD_KEY, swap_record};
use leasehold_metadata::records::copy::{check_not_nested, confirm_not_nested};
use leasehold_metadata::records::request::StoreReply;
use leasehold_metadata::records::watch::WatchedRevision;
use leasehold_metadata::records::{self, ReadError, RecordError, StoredState, outages};
use leasehold_metastorage::store::{Bytes, Metastorage, Revision};
use leasehold_scenario::settings::{Origin, Settings, stored};
use leasehold_scenario::{ClusterShape, Scenario, ScenarioError};
use leasehold_sim::cluster::Cluster;

use crate::daemon_input::process_settings;
use crate::simulated::SimulatedCluster;
pub use crate::start::error::StartError;
use crate::start::resize::resize;

/// A driver can't see that its store has become an older one, so it would not wait for the longer leases.
const LONGER_LEASES_NOTE: &str = "leases can now last longer. If you restore a snapshot of etcd or a copy of the\n\
    data directory from before now, run `leasehold init --cluster-id` on it before\n\
    you start a driver. `leasehold restore` needs no such step";

/// Gives running drivers the time to store a lost record again, before this process changes a shared store. Blocks for 2 s.
#[allow(clippy::disallowed_methods, reason = "it waits for real processes")]
pub(crate) fn wait_for_running_drivers() {
    std::thread::sleep(std::time::Duration::from_secs(2));
}

/// What a start will do.
pub struct Start {
    /// The given settings on top of the stored ones.
    pub settings: Settings,
    /// Their scenario.
    pub scenario: Scenario,
    /// What changes in the stored cluster, for the user.
    pub notes: Vec<String>,
    /// The record to store.
    pub catalog: Arc<Catalog>,
    /// The record that the store has.
    replaced: Option<Bytes>,
    data: StoredData,
    /// The time at which a simulated cluster continues.
    time: Micros,
}

impl Start {
    /// Reads the store, and writes nothing. `kind` is `Simulated` or `Real`.
    ///
    /// # Errors
    /// If the store can't be read, or the settings are invalid. Unless `may_resize`, also if they have another size. For a
    /// simulation, also if real nodes may hold leases of the stored cluster.
    pub fn plan(
        store: &dyn Metastorage,
        given: &Settings,
        kind: ClusterKind,
        may_resize: bool,
    ) -> Result<Self, StartError> {
        let stored = store.get(RECORD_KEY, None)?.map(|entry| entry.value);
        let old = stored
            .clone()
            .map(Catalog::decode)
            .transpose()
            .map_err(RecordError::Cluster)?;
        if kind == ClusterKind::Real {
            check_initialized(old.as_ref())?;
        } else if old
            .as_ref()
            .is_some_and(|old| old.record().may_have_real_leases())
        {
            return Err(StartError::RealCluster);
        }
        Self::plan_from(store, (stored, old), given, kind, may_resize, |_| {})
    }

    /// Plans a start from the stored record and its catalog. A damaged record has no catalog. `finish` can change the new
    /// record.
    pub(crate) fn plan_from(
        store: &dyn Metastorage,
        (replaced, old): (Option<Bytes>, Option<Catalog>),
        given: &Settings,
        kind: ClusterKind,
        may_resize: bool,
        finish: impl FnOnce(&mut ClusterRecord),
    ) -> Result<Self, StartError> {
        if old.is_none() {
            check_not_nested(store)?;
        }
        let data = StoredData::read(store)?;
        // An outage can be stored long after the last batch.
        let outage_time =
            HybridTimestamp::MIN.plus_millis(outages::read_stored(store)?.progress.time_ms);
        let time = data
            .time
            .map_or_else(wall_clock, |time| next_cluster_time(time.max(outage_time)));
        let mut notes = Vec::new();
        let (settings, mut record) = match &old {
            Some(old) => continue_record(old.record(), given, kind, may_resize, &mut notes)?,
            None => {
                let scenario = valid_scenario(given, kind)?;
                (
                    given.clone(),
                    ClusterRecord {
                        settings: stored::to_stored(&scenario, given, |_| false),
                        ..scenario.new_record()
                    },
                )
            }
        };
        if let (None, Some(leases)) = (&old, data.leases().filter(|leases| !leases.is_empty())) {
            let fits = leases.len() as u64 == record.tables.group_count()
                && leases
                    .rows()
                    .iter()
                    .all(|row| record.tables.contains(row.group()));
            if !fits && !may_resize {
                return Err(StartError::RecordMissing(leases.len()));
            }
            notes.push(
                "the cluster record is lost: node states and settings are those of a new cluster"
                    .to_owned(),
            );
        }
        let scenario = settings.to_scenario()?;
        if settings.origin("operation") != Origin::Stored
            && scenario
                .operations
                .iter()
                .any(|operation| operation.every.is_some())
        {
            record.settings.operations_from = time;
        }
        if kind == ClusterKind::Real {
            record.is_unused_copy = false;
            // Real nodes join when they connect.
            if std::mem::replace(&mut record.kind, kind) != kind {
                record.members = MemberStates::default();
                record.pinned = Arc::default();
            }
        } else {
            if record.members.names().is_empty() {
                record.kind = kind;
                record.members = scenario.new_record().members;
            }
            scenario.set_availability_zones(&mut record.members);
        }
        finish(&mut record);
        match &old {
            Some(old) if *old.record() == record => {}
            Some(old) => record.add_version(random_seed(), old.encoded()),
            None => record.add_version(0, &[]),
        }
        // A size that fits the scenario can be too large together with the stored tables.
        let catalog = Catalog::decode(Catalog::new(record).encoded().clone())
            .map_err(|error| ScenarioError(error.to_string()))?;
        Ok(Self {
            settings,
            scenario,
            notes,
            catalog: Arc::new(catalog),
            replaced,
            data,
            time,
        })
    }

    /// Whether the store has leases, and another record than that of this start.
    pub(crate) fn changes_cluster(&self) -> bool {
        self.data.state.is_some() && self.replaced.as_ref() != Some(self.catalog.encoded())
    }

    /// Stores the record. Returns false if another driver has changed it since [`plan`](Self::plan).
    ///
    /// # Errors
    /// If the store fails, or a cluster was meanwhile created in a nested prefix.
    pub fn commit(&self, store: &dyn Metastorage) -> Result<bool, StartError> {
        store.set_lease_interval(self.scenario.timings.lease_interval_ms);
        if self.replaced.as_ref() == Some(self.catalog.encoded()) {
            return Ok(true);
        }
        let reply = swap_record(store, self.replaced.clone(), &self.catalog)?;
        let is_committed = matches!(reply, StoreReply::Committed(_));
        if is_committed && self.replaced.is_none() {
            confirm_not_nested(store, RECORD_KEY, self.catalog.encoded())?;
        }
        Ok(is_committed)
    }

    /// Starts the simulated cluster.
    pub fn into_cluster(self) -> Recovered<SimulatedCluster> {
        let mut scenario = self.scenario.clone();
        let record = self.catalog.record();
        let turns = match self.settings.origin("operation") {
            Origin::Stored => stored::continue_operations(
                &mut scenario,
                self.time.saturating_sub(record.settings.operations_from),
            ),
            _ => 0,
        };
        // Processes may still run under the ids of real nodes.
        let leases = self
            .data
            .leases()
            .filter(|_| record.kind != ClusterKind::Real)
            .cloned();
        let mut cluster = Cluster::restore(
            self.catalog.clone(),
            scenario,
            self.time,
            &leases.unwrap_or_default(),
            turns,
        );
        let event = self.data.to_event();
        if let Some(update) = &event.update {
            cluster.schedule_watch_event(self.time, &event);
            cluster.on_stored_leases(&update.batch, 0);
        }
        self.recovered(SimulatedCluster::new(cluster), event)
    }

    /// Starts a driver on the machine `host`. See [`Driver::set_new_cluster`] for `is_new_cluster`.
    pub(crate) fn into_driver(
        self,
        host: String,
        has_other_drivers: bool,
        is_new_cluster: bool,
    ) -> Recovered<DriverRuntime> {
        let config = DriverConfig {
            host,
            has_other_drivers,
            nonce: random_seed() as u16,
            ..self.scenario.driver_config(0, SUPPORTED_VERSIONS.max)
        };
        let mut driver = Driver::new(self.catalog.clone(), config);
        driver.set_new_cluster(is_new_cluster);
        let driver = DriverRuntime::start(
            driver,
            process_settings(&self.scenario),
            self.scenario.exchange.queue_bytes,
        );
        let event = self.data.to_event();
        self.recovered(driver, event)
    }

    fn recovered<M>(self, machine: M, event: WatchedRevision) -> Recovered<M> {
        Recovered {
            machine,
            revision: self.data.revision,
            state: self.data.state,
            update: event.update,
            resumed: self.replaced.is_some(),
        }
    }
}

fn valid_scenario(settings: &Settings, kind: ClusterKind) -> Result<Scenario, ScenarioError> {
    let scenario = settings.to_scenario()?;
    scenario.validate().map_err(|error| {
        if settings.origin("operation") == Origin::Stored && error.is_about_operation() {
            ScenarioError(format!(
                "stored {error}. To end the stored operations, add --end-operations"
            ))
        } else {
            error
        }
    })?;
    scenario.validate_for_real_store()?;
    if kind == ClusterKind::Real {
        scenario.validate_for_several_processes()?;
    }
    Ok(scenario)
}

/// The given settings on top of those of a record, and the record with them.
fn continue_record(
    old: &ClusterRecord,
    given: &Settings,
    kind: ClusterKind,
    may_resize: bool,
    notes: &mut Vec<String>,
) -> Result<(Settings, ClusterRecord), StartError> {
    let mut before = stored::to_layer(old)?;
    let mut given = given.clone();
    let mut record = old.clone();
    before.set("seed", old.seed, Origin::Stored)?;
    given.remove(|key| key.name == "node-names");
    if kind == ClusterKind::Real {
        // Further nodes can always join, so any number fits.
        given.remove(|key| key.name == "nodes");
        before.set(
            "nodes",
            old.members.count().max(old.replicas as usize),
            Origin::Stored,
        )?;
        before.set("replicas", old.replicas, Origin::Stored)?;
    }
    let settings = stored::continue_with(&before, &given)?;
    let first = before.to_scenario()?;
    let mut scenario = valid_scenario(&settings, kind)?;
    match &resize(&mut record, [&first, &scenario], &given, may_resize)?[..] {
        // The size of the first start continues to fit.
        [] => {
            scenario.cluster = ClusterShape {
                drivers: scenario.cluster.drivers,
                ..first.cluster
            }
        }
        changes => notes.push(format!(
            "change of the stored cluster: {}",
            changes.join(", ")
        )),
    }
    record.settings = StoredSettings {
        lowest_max_skew_ms: old
            .settings
            .lowest_max_skew_ms
            .min(scenario.timings.max_skew_ms),
        operations_from: old.settings.operations_from,
        ..stored::to_stored(&scenario, &settings, |name| {
            old.settings.assumed.contains_key(name)
        })
    };
    notes.extend(
        stored::describe_changes(&before, &settings)?
            .iter()
            .map(|change| format!("changing {change}")),
    );
    // A lease from a clock that is further ahead also lasts longer.
    let can_leases_last_longer = scenario.timings.lease_interval_ms
        > first.timings.lease_interval_ms
        || scenario.timings.max_skew_ms > first.timings.max_skew_ms;
    if kind == ClusterKind::Real && can_leases_last_longer {
        notes.push(LONGER_LEASES_NOTE.to_owned());
    }
    if record.settings.keeps_history() {
        notes.push(
            "retention is unknown: no history is deleted until a run has --retain".to_owned(),
        );
    }
    let unused = ["retain", "retain-sizes"]
        .into_iter()
        .filter(|name| given.is_given(name) && !settings.is_given(name));
    notes.extend(unused.map(|name| {
        format!("`{name}` of the scenario is not used: it could delete stored history")
    }));
    Ok((settings, record))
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

    fn leases(&self) -> Option<&LeaseBatch> {
        self.state.as_ref().map(|state| state.delta_log.batch())
    }

    /// The stored leases, as the watch would deliver them.
    fn to_event(&self) -> WatchedRevision {
        let Some(state) = &self.state else {
            return WatchedRevision::default();
        };
        let batch = state.delta_log.batch();
        let update = LeaseUpdate {
            revision: state.revision,
            previous_revision: 0,
            time: self.time.unwrap_or(HybridTimestamp::MIN),
            changes: diff(&LeaseBatch::default(), batch).into(),
            batch: batch.clone(),
        };
        WatchedRevision {
            revision: update.revision,
            update: Some(Arc::new(update)),
            ..WatchedRevision::default()
        }
    }
}
