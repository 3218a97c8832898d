//! Reads a stored cluster as the scenario of a simulation, for `check --data` and `plan --data`.

use std::sync::Arc;

use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::record::ClusterKind;
use leasehold_metadata::config::{Settings, stored};
use leasehold_metadata::records::cluster::RECORD_KEY;
use leasehold_metadata::records::{self, HEARTBEAT_KEY, RecordError, StoredState, decode_time};
use leasehold_metadata::start::StartError;
use leasehold_metastorage::store::{Entry, Metastorage, Range};

use crate::{InitialState, Scenario};

/// The stored cluster as the scenario of a simulation, and its settings. `None` if no leases are
/// stored.
///
/// # Errors
/// If the store can't be read.
pub fn load_scenario(store: &dyn Metastorage) -> Result<Option<(Scenario, Settings)>, StartError> {
    let mut entries = store.range(&Range::prefix(records::LEASE_PREFIX))?;
    entries.extend(store.get(RECORD_KEY, None)?);
    scenario_of_entries(&entries)
}

/// Builds a scenario and its settings from the store's entries at one revision, in which the deltas
/// must be in ascending order. `None` if the entries have no leases.
///
/// # Errors
/// If an entry is damaged or a delta is missing.
pub fn scenario_of_entries(entries: &[Entry]) -> Result<Option<(Scenario, Settings)>, StartError> {
    let get = |key: &[u8]| entries.iter().find(|entry| *entry.key == *key);
    let is_delta = |entry: &&Entry| entry.key.starts_with(records::DELTA_PREFIX);
    let mut batches = vec![get(records::BATCH_KEY).cloned()];
    batches.extend(entries.iter().filter(is_delta).cloned().map(Some));
    let state = StoredState::from_entries(&batches)?.filter(|state| !state.batch().is_empty());
    let (Some(record), Some(state), Some(heartbeat)) = (get(RECORD_KEY), state, get(HEARTBEAT_KEY))
    else {
        return Ok(None);
    };
    let catalog = Catalog::decode(record.value.clone()).map_err(RecordError::Cluster)?;
    let mut settings = stored::to_layer(catalog.record());
    // Real drivers don't know how many of them are running, so the stored number means nothing.
    if catalog.record().kind == ClusterKind::Real {
        settings.remove("drivers");
    }
    let mut scenario = Scenario::from_settings(&settings)?;
    scenario.initial_state = Some(Arc::new(InitialState {
        catalog: Arc::new(catalog),
        leases: state.batch().clone(),
        time: decode_time(heartbeat)?,
    }));
    Ok(Some((scenario, settings)))
}
