//! The start of a driver on a stored cluster.

use leasehold_format::model::identity::ClusterId;
use leasehold_metastorage::store::Metastorage;

use crate::catalog::Catalog;
use crate::config::{Settings, Surroundings};
use crate::records::cluster::read_catalog;
use crate::records::copy::COPY_KEY;
use crate::start::environment::Environment;
use crate::start::error::{Refusal, StartError};
use crate::start::plan::{RECORD_REPAIR_TIME, Start, Started, StoredRecord};

/// Stores the given settings in the cluster that a driver is about to run. With `cluster_id`, the
/// store must have that cluster. `is_shared` says whether other drivers may run on the store. May
/// block.
///
/// # Errors
/// If the store fails or has no such cluster, or if the settings are invalid or have another size.
pub fn start_driver(
    store: &dyn Metastorage,
    is_shared: bool,
    given: &Settings,
    cluster_id: Option<ClusterId>,
    environment: &dyn Environment,
) -> Result<Started, StartError> {
    let plan = || plan_driver(store, given, cluster_id, environment);
    if is_shared && plan().is_ok_and(|start| start.changes_cluster()) {
        environment.sleep(RECORD_REPAIR_TIME);
    }
    loop {
        if let Some(started) = plan()?.commit(store, environment)? {
            return Ok(started);
        }
    }
}

/// Plans what [`start_driver`] does, and stores nothing. May block.
///
/// # Errors
/// If the store can't be read or has no such cluster, or if the settings are invalid or have
/// another size.
pub fn plan_driver(
    store: &dyn Metastorage,
    given: &Settings,
    cluster_id: Option<ClusterId>,
    environment: &dyn Environment,
) -> Result<Start, StartError> {
    let stored = StoredRecord::read(store)?;
    check_initialized(stored.catalog.as_ref())?;
    let start = Start::plan(store, stored, given, Surroundings::REAL, false, environment)?;
    let stored = start.record.identity.id;
    match cluster_id {
        Some(given) if given != stored => Err(StartError::WrongClusterId { stored, given }),
        _ => Ok(start),
    }
}

/// Checks that a driver may run on a store. May block.
///
/// # Errors
/// If the record can't be read, or neither `init`, `import` nor `restore` has created it.
pub fn find_cluster(store: &dyn Metastorage) -> Result<(), StartError> {
    check_restore_finished(store)?;
    Ok(check_initialized(read_catalog(store)?.as_ref())?)
}

/// Checks that a store does not have only a part of a backup. May block.
///
/// # Errors
/// If a restore into it is running or was interrupted, or if the store fails.
pub fn check_restore_finished(store: &dyn Metastorage) -> Result<(), StartError> {
    match store.get(COPY_KEY, None)? {
        Some(_) => Err(Refusal::UnfinishedRestore.into()),
        None => Ok(()),
    }
}

fn check_initialized(catalog: Option<&Catalog>) -> Result<(), Refusal> {
    match catalog {
        Some(catalog) if catalog.record().identity.is_initialized() => Ok(()),
        Some(_) => Err(Refusal::OnlySimulated),
        None => Err(Refusal::NoCluster),
    }
}
