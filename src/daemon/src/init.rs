//! The request that creates a cluster of real processes, and the check that a store has one.

use leasehold_format::model::identity::ClusterId;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::records::copy::COPY_KEY;
use leasehold_metastorage::store::Metastorage;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use thiserror::Error;

use crate::DaemonError;
use crate::store_client::OpenStore;

/// What `leasehold init` does.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct InitRequest {
    /// Size and settings, as at the top level of a settings file.
    pub settings: Map<String, Value>,
    /// The id of a lost cluster, to begin its next generation.
    pub cluster_id: Option<ClusterId>,
    /// Confirms that no driver of that cluster runs. Required with `cluster_id`.
    pub old_drivers_stopped: bool,
    /// With `cluster_id`: the longest lease interval that the lost cluster has had, milliseconds. By default the longest valid one.
    pub longest_lease_ms: Option<u64>,
    /// Whether stored tables, replicas and settings may be changed.
    pub change_cluster: bool,
}

/// A cluster after `leasehold init`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Initialized {
    /// Its id.
    pub cluster_id: ClusterId,
    /// Its generation.
    pub generation: u64,
    /// Number of partitions.
    pub groups: u64,
    /// After `cluster_id`: how long the first driver waits for the leases of the previous generation, milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    /// Number of replicas of each partition.
    pub replicas: u32,
    /// The changes of what the store had before.
    pub notes: Vec<String>,
}

/// Why an [`InitRequest`] has failed. Each variant has the message for the client.
#[derive(Debug, Error)]
pub enum InitError {
    /// The settings are invalid, or do not fit the stored cluster.
    #[error("{0}")]
    Invalid(String),
    /// The store has failed.
    #[error("{0}")]
    Unavailable(String),
    /// The store has data that the request does not allow to change.
    #[error("{0}")]
    Refused(String),
}

/// Executes an [`InitRequest`], and may block. The daemon does not know the format of its settings.
pub type Initializer = fn(&InitRequest, &OpenStore) -> Result<Initialized, InitError>;

/// Checks that a driver may run on a store. May block.
///
/// # Errors
/// If the record can't be read, or neither `init`, `import` nor `restore` has created it.
pub fn find_cluster(store: &dyn Metastorage) -> Result<(), DaemonError> {
    check_restore_finished(store)?;
    check_initialized(read_catalog(store)?.as_ref())
}

/// Checks that a store does not have only a part of a backup. May block.
///
/// # Errors
/// If a restore into it is running or was interrupted, or if the store fails.
pub fn check_restore_finished(store: &dyn Metastorage) -> Result<(), DaemonError> {
    match store.get(COPY_KEY, None)? {
        Some(_) => Err(DaemonError::Identity(
            "the store has an unfinished restore: run `leasehold restore` again".to_owned(),
        )),
        None => Ok(()),
    }
}

/// Checks that a stored record is that of real processes.
///
/// # Errors
/// If there is no record, or it is that of a simulated cluster.
pub fn check_initialized(catalog: Option<&Catalog>) -> Result<(), DaemonError> {
    let found = match catalog {
        Some(catalog) if catalog.record().identity.is_initialized() => return Ok(()),
        Some(_) => "only a simulated cluster",
        None => "no cluster",
    };
    Err(DaemonError::Identity(format!(
        "the store has {found}: check --store and --data, or create the cluster with `leasehold init`"
    )))
}
