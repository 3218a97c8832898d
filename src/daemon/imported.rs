//! What a store keeps of an imported cluster, in addition to its leases and its metadata.

use serde::{Deserialize, Serialize};

use crate::cluster::message::PackedAssignments;
use crate::daemon::DaemonError;
use crate::metastorage::store::Metastorage;

/// Store key of the [`ImportedCluster`], as JSON. Only the import writes it.
pub const IMPORTED_KEY: &[u8] = b"cluster/imported";

/// Replicas and timings of the cluster that a dump comes from.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ImportedCluster {
    /// The replicas of the groups for which the dump has them.
    pub assignments: PackedAssignments,
    /// The lease interval, estimated from the renewals in the dump, milliseconds.
    pub lease_interval_ms: Option<u64>,
}

impl ImportedCluster {
    /// Reads it; `None` if the cluster was not imported.
    ///
    /// # Errors
    /// If the store fails, or the value is damaged.
    pub fn read(store: &dyn Metastorage) -> Result<Option<Self>, DaemonError> {
        let entry = store.get(IMPORTED_KEY, None)?;
        let imported = entry.map(|entry| serde_json::from_slice(&entry.value));
        (imported.transpose()).map_err(|error| DaemonError::Metadata(error.to_string()))
    }
}
