//! The part of the cluster record that every import derives from its last batch and its replicas:
//! the nodes, the tables and their sizes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use leasehold_format::model::batch::{LeaseBatch, most_frequent};
use leasehold_format::model::ids::{GroupKind, NodeName};
use leasehold_format::model::row::Row;
use leasehold_format::model::topology::Assignments;
use leasehold_metadata::catalog::ignite::IgniteCluster;
use leasehold_metadata::catalog::members::MemberStates;
use leasehold_metadata::catalog::record::ClusterRecord;
use leasehold_metadata::catalog::tables::Objects;
use leasehold_metadata::config::stored::to_layer;
use leasehold_metadata::config::{ClusterConfig, Origin, Settings};

use crate::summary::ObjectSummary;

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
pub(crate) fn summarize_objects(record: &ClusterRecord) -> Vec<ObjectSummary> {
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
