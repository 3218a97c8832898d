//! The part of the cluster record that every import derives from its last batch and its replicas:
//! the nodes, the tables and their sizes. Storing that record is the last step of an import.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use leasehold_exchange::message::{NAME_RULES, is_name};
use leasehold_format::model::batch::{LeaseBatch, most_frequent};
use leasehold_format::model::ids::{GroupKind, NodeName, shorten};
use leasehold_format::model::row::Row;
use leasehold_format::model::topology::Assignments;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::ignite::IgniteCluster;
use leasehold_metadata::catalog::members::MemberStates;
use leasehold_metadata::catalog::record::ClusterRecord;
use leasehold_metadata::catalog::tables::Objects;
use leasehold_metadata::config::stored::to_layer;
use leasehold_metadata::config::{ClusterConfig, Origin, Settings};
use leasehold_metadata::records::cluster::swap_record;
use leasehold_metastorage::store::{Metastorage, StoreError};
use leasehold_scenario::load_scenario;
use leasehold_stores::sled::SledStore;
use leasehold_text::numbers::counted;

use crate::summary::{ImportedBatches, ObjectSummary, Summary};

/// Replicas per partition if no assignment is known.
const DEFAULT_REPLICAS: usize = 3;

/// A record with the nodes, tables and replicas of a cluster, and the settings that describe them.
/// `nodes` are those that are known apart from the batch and the assignments.
pub(crate) fn derive_shape<'a>(
    batch: &'a LeaseBatch,
    assignments: &'a Assignments,
    mut nodes: BTreeSet<&'a NodeName>,
    ignite: IgniteCluster,
) -> (ClusterRecord, Settings) {
    let dictionary = batch.dictionary();
    for assignment in assignments.values() {
        nodes.extend(assignment.stable.iter().map(|replica| &replica.name));
    }
    for row in batch.rows() {
        nodes.insert(dictionary.node(row.holder()).1);
        nodes.extend(row.candidate().map(|candidate| dictionary.name(candidate)));
    }
    let nodes: Vec<_> = nodes.into_iter().cloned().collect();
    let mut record = ClusterRecord {
        seed: ClusterConfig::default().seed,
        replicas: most_common_voters(assignments).unwrap_or(DEFAULT_REPLICAS.min(nodes.len()))
            as u32,
        has_assumed_replicas: assignments.is_empty(),
        ignite,
        members: MemberStates::new(&nodes),
        pinned: Arc::new(assignments.clone()),
        ..ClusterRecord::default()
    };
    record.tables.set(&leased_objects(batch));
    record.pin_holders(batch);
    record.exclude_lossy_releases();

    let mut settings = to_layer(&record);
    for (kind, name, size) in [
        (GroupKind::Table, "tables", "partitions"),
        (GroupKind::Zone, "zones", "zone-partitions"),
    ] {
        let count = record.tables.count(kind);
        let objects = record.tables.of_kind(kind);
        let partitions = objects.map(|(_, partitions)| u64::from(partitions));
        settings.set(name, count, Origin::Stored);
        if let Some(mean) = partitions.sum::<u64>().checked_div(count) {
            settings.set(size, mean, Origin::Stored);
        }
    }
    (record, settings)
}

/// Lists the tables and zones of a cluster record, for the summary of the import.
fn summarize_objects(record: &ClusterRecord) -> Vec<ObjectSummary> {
    let mut replicas = BTreeMap::new();
    for (group, assignment) in record.pinned.iter() {
        let most = replicas.entry((group.kind(), group.object())).or_insert(0);
        *most = (assignment.stable.len() as u32).max(*most);
    }
    let names = &record.ignite.zone_names;
    let summarize = |((kind, id), partitions)| ObjectSummary {
        kind,
        id,
        name: names.get(&id).filter(|_| kind == GroupKind::Zone).cloned(),
        partitions,
        replicas: *replicas.get(&(kind, id)).unwrap_or(&record.replicas),
    };
    record.tables.iter().map(summarize).collect()
}

/// The tables and zones that have leases.
fn leased_objects(batch: &LeaseBatch) -> Objects {
    let mut objects = Objects::new();
    // The leases are sorted, so the last insert for a table or zone comes from its highest
    // partition.
    for group in batch.rows().iter().map(Row::group) {
        let partitions = group.partition().saturating_add(1);
        objects.insert((group.kind(), group.object()), partitions);
    }
    objects
}

fn most_common_voters(assignments: &Assignments) -> Option<usize> {
    let voters = assignments.values().map(|assignment| {
        let replicas = assignment.stable.iter();
        replicas.filter(|replica| replica.is_voter).count()
    });
    most_frequent(voters).map(|(voters, _)| voters)
}

/// Stores the cluster record of an import, and syncs the store. Returns the summary of the record
/// and the batches, and warnings if a simulation can't continue from them as they are.
pub(crate) fn store_record(
    store: &SledStore,
    record: ClusterRecord,
    batches: ImportedBatches,
) -> Result<(Summary, Vec<String>), StoreError> {
    let catalog = Catalog::new(record);
    swap_record(store, None, &catalog)?;
    store.sync()?;
    let warnings = simulation_warnings(store, &catalog, batches.leases.len() as u64);
    let warnings = warnings.into_iter().flatten().collect();
    Ok((summarize_store(batches, &catalog), warnings))
}

/// The part of the summary that describes the stored batches and the cluster record.
fn summarize_store(batches: ImportedBatches, catalog: &Catalog) -> Summary {
    let record = catalog.record();
    let objects = summarize_objects(record);
    let replicas = objects.first().map(|object| object.replicas);
    Summary {
        batches: batches.count,
        batch_bytes: batches.bytes,
        first_revision: batches.first_revision,
        last_revision: batches.last_revision,
        first_time: batches.first_time,
        last_time: batches.last_time,
        format: batches.format,
        leases: batches.leases.len() as u64,
        tables: catalog.tables().count(GroupKind::Table),
        zones: catalog.tables().count(GroupKind::Zone),
        nodes: catalog.members().names(),
        voters: record.ignite.voters.clone(),
        has_assumed_holders: record.ignite.has_assumed_holders,
        assumed_starts: record.assumed_ages,
        replicas: replicas.filter(|first| objects.iter().all(|object| object.replicas == *first)),
        objects,
        ..Summary::default()
    }
}

/// The ways in which a simulation can't continue from the imported cluster as it is. `leases` is
/// the number of leases in the last batch.
fn simulation_warnings(store: &SledStore, catalog: &Catalog, leases: u64) -> [Option<String>; 3] {
    let partitions = catalog.tables().group_count();
    let gaps = (partitions > leases).then(|| {
        let missing = counted(partitions - leases, "partition");
        format!("the last batch has gaps of {missing}: simulations give them leases")
    });
    let unusable = check_simulation(store)
        .err()
        .map(|why| format!("the history can be read, but not simulated: {why}"));
    let nodes = catalog.record().members.names();
    let misnamed = nodes.iter().find(|name| !is_name(name)).map(|name| {
        let name = shorten(name);
        format!("the node `{name}` can't connect in a simulation: {NAME_RULES}")
    });
    [gaps, misnamed, unusable]
}

/// Fails if `run`, `check` and `plan` can't continue from the imported cluster.
fn check_simulation(store: &SledStore) -> Result<(), String> {
    match load_scenario(store).map_err(|error| error.to_string())? {
        Some((scenario, _)) => scenario.validate().map_err(|error| error.to_string()),
        None => Err("the last batch has no leases".to_owned()),
    }
}
