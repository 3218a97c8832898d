//! [`ClusterMetadata`]: the nodes, tables and settings that a store keeps for its cluster.

use serde::{Deserialize, Serialize};

use crate::metastorage::store::{Condition, Metastorage, Revision, StoreError, Transaction};
use crate::model::batch::LeaseBatch;
use crate::model::ids::{GroupKind, Incarnation, NodeId, NodeName};
use crate::model::row::Row;
use crate::records;
use crate::runtime::DaemonError;
use crate::runtime::cluster_settings::{StoredCluster, of_kind};
use crate::runtime::imported::ImportedCluster;
use crate::runtime::stored_settings::{self, StoredSettings};
use crate::sim::cluster::Cluster;
use crate::sim::cluster::catalog::{Catalog, Objects};
use crate::sim::cluster::context::Micros;
use crate::sim::cluster::members::{MemberState, MemberStates};
use crate::sim::scenario::{ClusterShape, MAX_GROUPS, Scenario};
use crate::sim::settings::{Origin, Settings};

/// Store key of the metadata.
const METADATA_KEY: &[u8] = b"cluster/identity";

/// The metadata of the cluster to which a store belongs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterMetadata {
    /// The seed, which determines the placement of replicas.
    pub seed: u64,
    /// The nodes by number. Simulated ones have their latest ids.
    pub nodes: Vec<Incarnation>,
    /// If the nodes are processes: the number that the drivers expect at least. Each is added when it first connects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_nodes: Option<u32>,
    /// The nodes that are joining, draining or removed. Those that are joining or removed are not among `nodes`.
    #[serde(default, skip_serializing_if = "MemberStates::is_empty")]
    pub member_states: MemberStates,
    /// The tables and zones. Missing in stores of early releases.
    #[serde(default)]
    pub tables: Option<Vec<ObjectRange>>,
    /// Id of the last table that was created. Ids are not reused.
    #[serde(default)]
    pub last_table: i32,
    /// Replicas per partition. Missing in stores of early releases.
    #[serde(default)]
    pub replicas: Option<u32>,
    /// The tables and zones that were requested for a new cluster. If the same are requested again, the cluster
    /// keeps its present ones.
    #[serde(default)]
    #[serde(rename = "asked")]
    pub requested_shape: Option<RequestedShape>,
    /// The other settings. Missing after an import, and in stores of early releases.
    #[serde(default)]
    pub settings: Option<StoredSettings>,
}

/// The tables and zones of a new cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RequestedShape {
    tables: u32,
    partitions: u32,
    zones: u32,
    zone_partitions: u32,
}

impl From<ClusterShape> for RequestedShape {
    fn from(shape: ClusterShape) -> Self {
        Self {
            tables: shape.tables,
            partitions: shape.partitions,
            zones: shape.zones,
            zone_partitions: shape.zone_partitions,
        }
    }
}

impl RequestedShape {
    /// The shape of existing tables and zones. `default` has the partitions for a kind that does not exist.
    fn of(objects: &Objects, default: ClusterShape) -> Self {
        let shape = |kind, default| {
            let partitions = of_kind(objects, kind).map(|(_, partitions)| u64::from(partitions));
            let count = of_kind(objects, kind).count() as u64;
            let mean = partitions.sum::<u64>().checked_div(count);
            (count as u32, mean.map_or(default, |mean| mean as u32))
        };
        let (tables, partitions) = shape(GroupKind::Table, default.partitions);
        let (zones, zone_partitions) = shape(GroupKind::Zone, default.zone_partitions);
        Self {
            tables,
            partitions,
            zones,
            zone_partitions,
        }
    }
}

impl ClusterMetadata {
    /// Metadata without nodes and tables.
    pub const fn new(seed: u64, requested_shape: Option<RequestedShape>) -> Self {
        Self {
            seed,
            nodes: Vec::new(),
            min_nodes: None,
            member_states: MemberStates::new(),
            tables: None,
            last_table: 0,
            replicas: None,
            requested_shape,
            settings: None,
        }
    }

    /// The metadata for a start with these settings, without nodes and tables.
    pub(super) fn for_start(
        store: &dyn Metastorage,
        stored: Option<&Self>,
        scenario: &Scenario,
        given: &Settings,
        change_cluster: bool,
        start: Micros,
    ) -> Result<Self, DaemonError> {
        let is_imported = ImportedCluster::read(store)?.is_some();
        let mut settings = StoredSettings::new(scenario, given, is_imported, start);
        if let Some(stored) = stored {
            let lowest = match &stored.settings {
                Some(earlier) => earlier.lowest_max_skew_ms,
                None => {
                    stored
                        .to_settings(store)?
                        .to_scenario()?
                        .timings
                        .max_skew_ms
                }
            };
            settings.lowest_max_skew_ms = lowest.min(scenario.timings.max_skew_ms);
        }
        // Operations since the first start don't change the requested tables, so that its settings still fit.
        let requested = stored
            .and_then(|stored| stored.requested_shape)
            .filter(|_| !change_cluster);
        let requested_shape = requested.unwrap_or_else(|| scenario.cluster.into());
        Ok(Self {
            settings: Some(settings),
            ..Self::new(scenario.seed, Some(requested_shape))
        })
    }

    /// Reads the metadata; `None` if the store is new.
    pub fn read(store: &dyn Metastorage) -> Result<Option<Self>, DaemonError> {
        Ok(Self::read_with_revision(store)?.map(|(metadata, _)| metadata))
    }

    /// The same, with the revision of its last change.
    pub(super) fn read_with_revision(
        store: &dyn Metastorage,
    ) -> Result<Option<(Self, Revision)>, DaemonError> {
        let Some(entry) = store.get(METADATA_KEY, None)? else {
            return Ok(None);
        };
        let metadata = serde_json::from_slice(&entry.value)
            .map_err(|error| DaemonError::Metadata(error.to_string()))?;
        Ok(Some((metadata, entry.mod_revision)))
    }

    /// Stores the metadata if that of this revision, or none, is still stored. Returns whether it is.
    pub(super) fn replace(
        &self,
        store: &dyn Metastorage,
        revision: Option<Revision>,
    ) -> Result<bool, StoreError> {
        let mut transaction =
            Transaction::put(METADATA_KEY, serde_json::to_vec(self).unwrap_or_default());
        transaction.conditions.push(Condition::ModRevision(
            METADATA_KEY.into(),
            revision.unwrap_or(0),
        ));
        Ok(store.invoke(transaction)?.succeeded)
    }

    /// Number of nodes, including those that are expected but have not connected yet.
    pub fn node_count(&self) -> usize {
        self.nodes.len().max(self.min_nodes.unwrap_or(0) as usize)
    }

    pub(super) fn node_names(&self) -> Vec<NodeName> {
        self.nodes.iter().map(|node| node.name.clone()).collect()
    }

    /// Adds a node that has connected, unless it is known or was removed.
    pub(super) fn add_node(&mut self, node: &Incarnation) {
        let is_known = self.nodes.iter().any(|known| known.name == node.name);
        if !is_known && self.member_states.of(&node.name) != MemberState::Removed {
            self.nodes.push(node.clone());
            self.member_states.set(&node.name, MemberState::Member);
        }
    }

    /// Completes the removal of a node, unless it was resumed meanwhile.
    pub(super) fn remove_node(&mut self, name: &NodeName) {
        if self.member_states.of(name) == MemberState::Removing {
            self.min_nodes = (self.min_nodes).map(|min| min.min(self.node_count() as u32 - 1));
            self.nodes.retain(|node| node.name != *name);
            self.member_states.set(name, MemberState::Removed);
        }
    }

    /// The stored tables and zones, with replicas on the stored nodes. All drivers find the same replicas.
    pub(super) fn to_catalog(&self) -> Result<Catalog, DaemonError> {
        let mut catalog = Catalog::new(self.seed, Vec::new(), self.replicas.unwrap_or(1) as usize);
        catalog.set_nodes(self.member_states.with_replicas(&self.node_names()));
        catalog.create_all(&self.objects()?.unwrap_or_default());
        catalog.reserve_table_ids(self.last_table);
        Ok(catalog)
    }

    pub(super) fn set_tables(&mut self, catalog: &Catalog) {
        self.tables = Some(ObjectRange::from_objects(
            catalog.object_list().iter().copied(),
        ));
        self.last_table = catalog.last_table();
    }

    /// The stored settings, or those that the data shows. Includes the number of nodes, on which defaults depend.
    pub fn to_settings(&self, store: &dyn Metastorage) -> Result<Settings, DaemonError> {
        let mut settings = match &self.settings {
            Some(settings) => settings.to_layer()?,
            None => stored_settings::infer(store)?,
        };
        settings.set("nodes", self.node_count(), Origin::Stored)?;
        Ok(settings)
    }

    /// Stores the metadata.
    pub fn write(&self, store: &dyn Metastorage) -> Result<(), StoreError> {
        let value = serde_json::to_vec(self).unwrap_or_default();
        store.invoke(Transaction::put(METADATA_KEY, value))?;
        Ok(())
    }

    /// The tables and zones, if they are stored.
    ///
    /// # Errors
    /// If they have more partitions than a cluster can have.
    pub fn objects(&self) -> Result<Option<Objects>, DaemonError> {
        let Some(ranges) = &self.tables else {
            return Ok(None);
        };
        let groups = |range: &ObjectRange| {
            let ids = u64::from(range.last.abs_diff(range.first)) + 1;
            ids.saturating_mul(range.partitions.into())
        };
        let groups = ranges.iter().map(groups).fold(0, u64::saturating_add);
        if groups > MAX_GROUPS {
            let reason = format!("it has {groups} partitions, the maximum is {MAX_GROUPS}");
            return Err(DaemonError::Metadata(reason));
        }
        Ok(Some(ranges.iter().flat_map(ObjectRange::objects).collect()))
    }

    /// Updates the tables and the ids of nodes. A node that is down keeps its id.
    pub fn update_from(&mut self, cluster: &Cluster) {
        let before = std::mem::take(&mut self.nodes);
        let nodes = cluster.nodes().iter().enumerate();
        self.member_states = cluster.member_states().only_draining();
        self.nodes = nodes
            .filter(|(_, node)| cluster.member_states().of(&node.name) != MemberState::Removed)
            .map(|(index, node)| {
                let known = || Some(before.iter().find(|it| it.name == node.name)?.id);
                let id = node.id().or_else(known);
                Incarnation {
                    name: node.name.clone(),
                    id: id.unwrap_or(NodeId::from_halves(self.seed, index as u64)),
                }
            })
            .collect();
        self.set_tables(cluster.catalog());
        self.replicas = Some(cluster.scenario().cluster.replicas);
    }

    /// The stored cluster. What early releases have not stored is taken from the stored leases and the scenario.
    pub(super) fn to_cluster(
        &self,
        store: &dyn Metastorage,
        scenario: &Scenario,
    ) -> Result<StoredCluster, DaemonError> {
        let objects = match self.objects()? {
            Some(objects) => objects,
            None => leased_objects(
                records::read(store, None)?
                    .unwrap_or_default()
                    .delta_log
                    .batch(),
            ),
        };
        let mut settings = scenario.clone();
        settings.seed = self.seed;
        settings.node_names = self.node_names();
        let cluster = &mut settings.cluster;
        cluster.nodes = self.node_count() as u32;
        cluster.replicas = self
            .replicas
            .unwrap_or(cluster.replicas)
            .min(cluster.nodes.max(1));
        let requested = self.requested_shape;
        let requested = requested.unwrap_or_else(|| RequestedShape::of(&objects, *cluster));
        cluster.tables = requested.tables;
        cluster.partitions = requested.partitions;
        cluster.zones = requested.zones;
        cluster.zone_partitions = requested.zone_partitions;
        Ok(StoredCluster {
            settings,
            last_table: self.last_table,
            objects,
        })
    }
}

/// The tables and zones that have leases.
pub(crate) fn leased_objects(batch: &LeaseBatch) -> Objects {
    let mut objects = Objects::new();
    // Rows ascend, so the last partition of each object remains.
    for group in batch.rows().iter().map(Row::group) {
        objects.insert(
            (group.kind(), group.object()),
            group.partition().saturating_add(1),
        );
    }
    objects
}

/// Tables or zones with consecutive ids and the same number of partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ObjectRange {
    kind: GroupKind,
    first: i32,
    last: i32,
    partitions: u32,
}

impl ObjectRange {
    /// The smallest number of ranges for these tables and zones.
    pub(crate) fn from_objects(
        objects: impl IntoIterator<Item = ((GroupKind, i32), u32)>,
    ) -> Vec<Self> {
        let mut ranges: Vec<Self> = Vec::new();
        for ((kind, id), partitions) in objects {
            match ranges.last_mut() {
                Some(range)
                    if (range.kind, range.partitions) == (kind, partitions)
                        && range.last.checked_add(1) == Some(id) =>
                {
                    range.last = id;
                }
                _ => ranges.push(Self {
                    kind,
                    first: id,
                    last: id,
                    partitions,
                }),
            }
        }
        ranges
    }

    fn objects(&self) -> impl Iterator<Item = ((GroupKind, i32), u32)> + use<> {
        let (kind, partitions) = (self.kind, self.partitions);
        (self.first..=self.last).map(move |id| ((kind, id), partitions))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_stored_as_few_ranges() {
        let table = |id, partitions| ((GroupKind::Table, id), partitions);
        let zone = ((GroupKind::Zone, 3), 25);
        let equal = (1..=1000).map(|id| table(id, 25)).collect::<Objects>();
        let mixed = [table(1, 25), table(2, 25), table(4, 25), table(5, 7), zone];
        for (objects, ranges) in [(equal, 1), (mixed.into(), 4), (Objects::new(), 0)] {
            let tables = ObjectRange::from_objects(objects.clone());
            assert_eq!(tables.len(), ranges);
            let metadata = ClusterMetadata {
                tables: Some(tables),
                ..ClusterMetadata::new(1, None)
            };
            let text = serde_json::to_string(&metadata).unwrap();
            let read: ClusterMetadata = serde_json::from_str(&text).unwrap();
            assert_eq!(read.objects().unwrap(), Some(objects));
        }
        let old: ClusterMetadata = serde_json::from_str(r#"{"seed":1,"nodes":[]}"#).unwrap();
        assert_eq!(old.objects().unwrap(), None);
    }

    #[test]
    fn too_many_partitions_are_refused() {
        let text = r#"{"seed":1,"nodes":[],"tables":[{"kind":"table","first":-2147483648,
            "last":2147483647,"partitions":4294967295}]}"#;
        let read: ClusterMetadata = serde_json::from_str(text).unwrap();
        assert!(read.objects().is_err());
    }
}
