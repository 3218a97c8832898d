//! What a store keeps of an imported cluster, in addition to its leases and its metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::metastorage::store::{Metastorage, StoreError, Transaction};
use crate::model::ids::GroupId;
use crate::model::topology::{Assignment, Assignments, Replica};
use crate::runtime::DaemonError;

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

/// The replicas of many groups. Each distinct set of replicas is stored once.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PackedAssignments {
    sets: Vec<Arc<[Replica]>>,
    /// Packed group ids, each with the indexes of its stable and pending sets.
    groups: Vec<(u64, (usize, usize))>,
}

impl PackedAssignments {
    /// Packs the assignments.
    pub fn new(assignments: &Assignments) -> Self {
        let (mut sets, mut known) = (Vec::new(), BTreeMap::new());
        let mut index = |set: &Arc<[Replica]>| {
            *known.entry(Arc::clone(set)).or_insert_with(|| {
                sets.push(Arc::clone(set));
                sets.len() - 1
            })
        };
        let groups = (assignments.iter())
            .map(|(group, it)| (group.packed(), (index(&it.stable), index(&it.pending))))
            .collect();
        Self { sets, groups }
    }

    /// The replicas by group. Entries with invalid ids or indexes are skipped.
    pub fn unpack(&self) -> Assignments {
        let unpack = |&(group, (stable, pending)): &(u64, (usize, usize))| {
            let stable = self.sets.get(stable)?.clone();
            let pending = self.sets.get(pending)?.clone();
            Some((GroupId::from_packed(group)?, Assignment { stable, pending }))
        };
        self.groups.iter().filter_map(unpack).collect()
    }
}
