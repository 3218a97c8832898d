//! What a store keeps of an imported cluster, in addition to its leases and its metadata.

use serde::{Deserialize, Serialize};

use crate::daemon::DaemonError;
use crate::metastorage::store::{Metastorage, StoreError, Transaction};
use crate::model::packed_assignments::PackedAssignments;
use crate::model::topology::Assignments;

/// Store key of the [`ImportedCluster`], as JSON.
const IMPORTED_KEY: &[u8] = b"cluster/imported";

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

    /// The replicas by group.
    pub fn to_assignments(&self) -> Assignments {
        let groups = self.assignments.changes().into_iter();
        groups
            .filter_map(|(group, assignment)| Some((group, assignment?)))
            .collect()
    }

    /// Removes the replicas, also from the store. They do not fit another number of nodes or replicas.
    pub(super) fn forget_assignments(&mut self, store: &dyn Metastorage) -> Result<(), StoreError> {
        self.assignments = PackedAssignments::default();
        self.write(store)
    }

    /// Stores it.
    pub(crate) fn write(&self, store: &dyn Metastorage) -> Result<(), StoreError> {
        let value = serde_json::to_vec(self).unwrap_or_default();
        store.invoke(Transaction::put(IMPORTED_KEY, value))?;
        Ok(())
    }
}
