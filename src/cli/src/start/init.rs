//! Creates a cluster of real processes, changes its size, or brings a lost one back.

use std::ops::RangeInclusive;

use leasehold_daemon::DaemonError;
use leasehold_daemon::init::{InitRequest, Initialized, check_restore_finished};
use leasehold_daemon::store_client::OpenStore;
use leasehold_embed::clock::wall_clock;
use leasehold_embed::random_seed;
use leasehold_format::model::identity::ClusterId;
use leasehold_format::model::time::MICROS_PER_MILLI;
use leasehold_format::model::time::{MAX_LEASE_INTERVAL_MS, MIN_LEASE_INTERVAL_MS};
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::record::{ClusterKind, ClusterRecord};
use leasehold_metadata::records::cluster::RECORD_KEY;
use leasehold_metadata::records::{LEASE_PREFIX, RecordError};
use leasehold_metastorage::store::{Metastorage, Range};
use leasehold_scenario::ScenarioError;
use leasehold_scenario::settings::{Origin, Settings};

use crate::start::{Start, StartError, wait_for_running_drivers};

/// The valid lease intervals, milliseconds.
pub(crate) const LEASE_INTERVALS_MS: RangeInclusive<u64> =
    MIN_LEASE_INTERVAL_MS..=MAX_LEASE_INTERVAL_MS;

/// An id that no other cluster has.
pub(crate) fn new_cluster_id() -> ClusterId {
    ClusterId::from_halves(random_seed(), random_seed())
}

/// Executes a request: stores the record in one conditional write. May block.
///
/// # Errors
/// If the settings are invalid, the store fails, or it has data that the request does not allow to change.
pub(crate) fn initialize(
    request: &InitRequest,
    store: &OpenStore,
) -> Result<Initialized, StartError> {
    if request
        .cluster_id
        .is_some_and(|id| !request.old_drivers_stopped || id == ClusterId::default())
    {
        return Err(ScenarioError(
            "`cluster_id` must be the id of a cluster, and needs `old_drivers_stopped`".to_owned(),
        )
        .into());
    }
    if request
        .longest_lease_ms
        .is_some_and(|millis| request.cluster_id.is_none() || !LEASE_INTERVALS_MS.contains(&millis))
    {
        return Err(ScenarioError(
            "`longest_lease_ms` must be a valid lease interval, and needs `cluster_id`".to_owned(),
        )
        .into());
    }
    let mut given = Settings::default();
    for (name, value) in &request.settings {
        given.set(name, value.clone(), Origin::Flag)?;
    }
    given.set("operation", serde_json::json!([]), Origin::Flag)?;
    if store.is_shared
        && !matches!(
            plan(request, &*store.store, &given),
            Err(StartError::Daemon(DaemonError::Identity(_)))
        )
    {
        wait_for_running_drivers();
    }
    loop {
        let start = plan(request, &*store.store, &given)?;
        if start.commit(&*store.store)? {
            let record = start.catalog.record();
            return Ok(Initialized {
                cluster_id: record.identity.id,
                generation: record.identity.generation,
                groups: record.tables.group_count(),
                wait_ms: start.catalog.earlier_generation_wait_ms(),
                replicas: record.replicas,
                notes: start.notes,
            });
        }
    }
}

fn plan(
    request: &InitRequest,
    store: &dyn Metastorage,
    given: &Settings,
) -> Result<Start, StartError> {
    let refuse = |reason: &str| Err(DaemonError::Identity(reason.to_owned()).into());
    check_restore_finished(store)?;
    let stored = store.get(RECORD_KEY, None)?.map(|entry| entry.value);
    let old = stored
        .clone()
        .filter(|value| request.cluster_id.is_none() || ClusterRecord::is_intact(value));
    let old = old
        .map(Catalog::decode)
        .transpose()
        .map_err(RecordError::Cluster)?;
    let identity = old
        .as_ref()
        .map(|catalog| catalog.record().identity)
        .filter(|identity| identity.is_initialized());
    let has_leases = !store
        .range(&Range {
            limit: Some(1),
            ..Range::prefix(LEASE_PREFIX)
        })?
        .is_empty();
    let id = match (identity.map(|identity| identity.id), request.cluster_id) {
        (Some(own), Some(id)) if own != id => {
            return refuse(&format!(
                "the store has cluster {own}, not {id}; nothing was changed"
            ));
        }
        (Some(own), None) if !request.change_cluster => {
            return refuse(&format!(
                "the store has cluster {own} already; nothing was changed. To change its size, add --change-cluster"
            ));
        }
        (Some(id), _) | (_, Some(id)) => id,
        _ if old.is_none() && has_leases => {
            return refuse(
                "the store has leases, but their cluster record is lost; nothing was changed. Bring the cluster back with --cluster-id, which is in the logs of its drivers and nodes",
            );
        }
        _ if old.is_none() && request.change_cluster => {
            return refuse(
                "the store has no cluster to change: check --store and --data, or remove --change-cluster",
            );
        }
        _ => new_cluster_id(),
    };
    Start::plan_from(
        store,
        (stored, old),
        given,
        ClusterKind::Real,
        request.change_cluster,
        |record| {
            record.identity.id = id;
            if request.cluster_id.is_some() {
                record.begin_generation(wall_clock() / MICROS_PER_MILLI, request.longest_lease_ms);
            }
        },
    )
}
