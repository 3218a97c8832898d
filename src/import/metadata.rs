//! The nodes and tables of an imported cluster, derived from its last batch and its assignments.

use std::collections::BTreeMap;

use crate::model::batch::{LeaseBatch, most_frequent};
use crate::model::ids::{GroupKind, Incarnation, NodeId};
use crate::model::topology::Assignments;
use crate::runtime::metadata::{ClusterMetadata, ObjectRange, leased_objects};
use crate::sim::cluster::catalog::Objects;

const SEED: u64 = 1;

/// Replicas per partition if no assignment is known.
const DEFAULT_REPLICAS: usize = 3;

/// Returns the metadata of the cluster, and its tables and zones.
pub(crate) fn derive(batch: &LeaseBatch, assignments: &Assignments) -> (ClusterMetadata, Objects) {
    let objects = leased_objects(batch);
    let tables = objects.keys().filter(|(kind, _)| *kind == GroupKind::Table);
    let nodes = find_nodes(batch, assignments);
    let replicas = most_common_voters(assignments).unwrap_or(DEFAULT_REPLICAS.min(nodes.len()));
    let metadata = ClusterMetadata {
        nodes,
        tables: Some(ObjectRange::from_objects(objects.clone())),
        last_table: tables.map(|(_, id)| *id).fold(0, i32::max),
        replicas: Some(replicas as u32),
        ..ClusterMetadata::new(SEED, None)
    };
    (metadata, objects)
}

/// All holders, candidates and replicas. A holder has the id of its newest lease.
fn find_nodes(batch: &LeaseBatch, assignments: &Assignments) -> Vec<Incarnation> {
    let dictionary = batch.dictionary();
    let mut newest_leases = BTreeMap::new();
    for replica in assignments.values().flat_map(|it| it.stable.iter()) {
        newest_leases.insert(&replica.name, None);
    }
    for row in batch.rows() {
        let (id, name) = dictionary.node(row.holder());
        let newest = newest_leases.entry(name).or_default();
        *newest = Some((row.start(), id)).max(*newest);
        if let Some(candidate) = row.candidate() {
            newest_leases.entry(dictionary.name(candidate)).or_default();
        }
    }
    let mut nodes: Vec<_> = newest_leases.into_iter().collect();
    nodes.sort_by_cached_key(|&(name, _)| natural_key(name));
    let nodes = nodes.into_iter().zip(0..);
    let nodes = nodes.map(|((name, lease), index)| Incarnation {
        name: name.clone(),
        id: lease.map_or(NodeId::from_halves(SEED, index), |(_, id)| id),
    });
    nodes.collect()
}

/// Sorts `node-2` before `node-10`: numbers compare by their length first.
fn natural_key(name: &str) -> Vec<(usize, &[u8])> {
    let parts = (name.as_bytes()).chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    let digits = |part: &[u8]| part.iter().filter(|byte| byte.is_ascii_digit()).count();
    parts.map(|part| (digits(part), part)).collect()
}

fn most_common_voters(assignments: &Assignments) -> Option<usize> {
    let voters = assignments
        .values()
        .map(|it| it.stable.iter().filter(|it| it.is_voter).count());
    most_frequent(voters).map(|(voters, _)| voters)
}
