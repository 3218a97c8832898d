//! [`InitRequest`]: creates a cluster of real processes, changes its size, or brings a lost one back.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::catalog::Catalog;
use crate::catalog::record::{ClusterKind, ClusterRecord};
use crate::metastorage::store::{Metastorage, Range};
use crate::model::identity::ClusterId;
use crate::records::cluster::RECORD_KEY;
use crate::records::copy::COPY_KEY;
use crate::records::{LEASE_PREFIX, RecordError};
use crate::runtime::DaemonError;
use crate::runtime::clock::wall_clock;
use crate::runtime::node::random_seed;
use crate::runtime::start::{Start, wait_for_running_drivers};
use crate::runtime::store_client::OpenStore;
use crate::sim::cluster::context::MICROS_PER_MILLI;
use crate::sim::scenario::ScenarioError;
use crate::sim::settings::{Origin, Settings};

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
    /// Number of nodes that the drivers expect.
    pub nodes: u64,
    /// Number of replicas of each partition.
    pub replicas: u32,
    /// The changes of what the store had before.
    pub notes: Vec<String>,
}

/// An id that no other cluster has.
pub fn new_cluster_id() -> ClusterId {
    ClusterId::from_halves(random_seed(), random_seed())
}

impl InitRequest {
    /// Stores the record in one conditional write. May block.
    ///
    /// # Errors
    /// If the settings are invalid, the store fails, or it has data that the request does not allow to change.
    pub fn execute(&self, store: &OpenStore) -> Result<Initialized, DaemonError> {
        if self
            .cluster_id
            .is_some_and(|id| !self.old_drivers_stopped || id == ClusterId::default())
        {
            return Err(ScenarioError(
                "`cluster_id` must be the id of a cluster, and needs `old_drivers_stopped`"
                    .to_owned(),
            )
            .into());
        }
        let mut given = Settings::default();
        for (name, value) in &self.settings {
            given.set(name, value.clone(), Origin::Flag)?;
        }
        given.set("operation", serde_json::json!([]), Origin::Flag)?;
        if store.is_shared
            && !matches!(
                self.plan(&*store.store, &given),
                Err(DaemonError::Identity(_))
            )
        {
            wait_for_running_drivers();
        }
        loop {
            let start = self.plan(&*store.store, &given)?;
            if start.commit(&*store.store)? {
                let record = start.catalog.record();
                return Ok(Initialized {
                    cluster_id: record.identity.id,
                    generation: record.identity.generation,
                    groups: record.tables.group_count(),
                    nodes: record.members.count() as u64,
                    replicas: record.replicas,
                    notes: start.notes,
                });
            }
        }
    }

    fn plan(&self, store: &dyn Metastorage, given: &Settings) -> Result<Start, DaemonError> {
        let refuse = |reason: &str| Err(DaemonError::Identity(reason.to_owned()));
        let stored = store.get(RECORD_KEY, None)?.map(|it| it.value);
        let old = stored
            .clone()
            .filter(|it| self.cluster_id.is_none() || ClusterRecord::is_intact(it));
        let old = old
            .map(Catalog::decode)
            .transpose()
            .map_err(RecordError::Cluster)?;
        let identity = old
            .as_ref()
            .map(|it| it.record().identity)
            .filter(|it| it.is_initialized());
        let has_leases = !store
            .range(&Range {
                limit: Some(1),
                ..Range::prefix(LEASE_PREFIX)
            })?
            .is_empty();
        let id = match (identity.map(|it| it.id), self.cluster_id) {
            _ if store.get(COPY_KEY, None)?.is_some() => {
                return refuse(
                    "the store has an unfinished restore: run `leasehold restore` again",
                );
            }
            (Some(own), Some(id)) if own != id => {
                return refuse(&format!(
                    "the store has cluster {own}, not {id}; nothing was changed"
                ));
            }
            (Some(own), None) if !self.change_cluster => {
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
            _ if old.is_none() && self.change_cluster => {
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
            self.change_cluster,
            |record| {
                record.identity.id = id;
                if self.cluster_id.is_some() {
                    record.begin_generation(wall_clock() / MICROS_PER_MILLI);
                }
            },
        )
    }
}
