//! Derives the cluster record of an imported cluster from its last batch, its replicas and its
//! configuration. Ignite has no such record, but simulations and forecasts need one to continue
//! from the import.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use leasehold_embed::random_seed;
use leasehold_format::model::batch::{LeaseBatch, most_frequent};
use leasehold_format::model::identity::ClusterId;
use leasehold_format::model::ids::GroupKind;
use leasehold_format::model::row::Row;
use leasehold_format::model::time::{MAX_LEASE_INTERVAL, MIN_LEASE_INTERVAL};
use leasehold_format::model::topology::Assignments;
use leasehold_metadata::catalog::duration::duration_text;
use leasehold_metadata::catalog::error::SettingError;
use leasehold_metadata::catalog::members::MemberStates;
use leasehold_metadata::catalog::record::{ClusterKind, ClusterRecord};
use leasehold_metadata::catalog::rules::Model;
use leasehold_metadata::catalog::tables::Objects;
use leasehold_metadata::config::stored::{to_layer, to_stored};
use leasehold_metadata::config::{ClusterConfig, Origin, Settings};
use serde_json::Value;

use crate::ignite::configuration::LeaseSettings;
use crate::ignite::running::RunningCluster;
use crate::summary::ObjectSummary;

/// Replicas per partition if no assignment is known.
const DEFAULT_REPLICAS: usize = 3;

/// Builds the cluster record for an import from Ignite. `batch` is the last imported batch, and
/// `format` is the name of its format. `running` is `None` if the REST API was not read.
pub(crate) fn derive(
    batch: &LeaseBatch,
    assignments: &Assignments,
    format: &str,
    timings: LeaseSettings,
    running: Option<&RunningCluster>,
) -> Result<ClusterRecord, SettingError> {
    let (mut record, mut settings) = derive_shape(batch, assignments, running);
    record.kind = ClusterKind::Imported;
    record.identity.id = ClusterId::from_halves(random_seed(), random_seed());
    settings.set("model", Model::Ignite3.name(), Origin::Stored);
    let defaults = settings.to_config()?;
    let interval = timings
        .lease_interval
        .filter(|interval| (MIN_LEASE_INTERVAL..=MAX_LEASE_INTERVAL).contains(interval));
    let time = |time: Option<Duration>| time.map(duration_text).map(Value::from);
    for (name, value) in [
        ("format", Some(format.into())),
        ("layout", Some("full".into())),
        ("lease-interval", time(interval)),
        ("max-skew", time(timings.max_skew)),
        ("acceptance-limit", time(timings.acceptance_limit)),
        ("detection", time(running.map(RunningCluster::detection))),
        ("retain", time(running.and_then(|cluster| cluster.retain))),
        (
            "drivers",
            running.map(|cluster| cluster.ignite.voters.len().into()),
        ),
    ] {
        let Some(value) = value else { continue };
        let origin = match ClusterConfig::key_named(name).and_then(|key| key.value(&defaults)) {
            Some(default) if default == value => Origin::StoredDefault,
            _ => Origin::Stored,
        };
        settings.set(name, value, origin);
    }
    record.settings = to_stored(&settings.to_config()?, &settings, |_| true);
    record.add_version(0, &[]);
    Ok(record)
}

/// Builds the record of a simulated cluster that starts with the leases of `batch`. It has no id,
/// because `driver` and `restore` would take a cluster with an id for a real one.
pub(crate) fn derive_from_list(batch: &LeaseBatch) -> Result<ClusterRecord, SettingError> {
    let (mut record, settings) = derive_shape(batch, &Assignments::new(), None);
    // An unknown retention would keep all history, but a list has none that is worth it.
    record.settings = to_stored(&settings.to_config()?, &settings, |name| name != "retain");
    record.add_version(0, &[]);
    Ok(record)
}

/// A record with the nodes, tables and replicas of a cluster, and the settings that describe them.
fn derive_shape(
    batch: &LeaseBatch,
    assignments: &Assignments,
    running: Option<&RunningCluster>,
) -> (ClusterRecord, Settings) {
    let dictionary = batch.dictionary();
    let mut nodes = BTreeSet::from_iter(running.iter().flat_map(|cluster| cluster.nodes.keys()));
    nodes.extend(
        assignments
            .values()
            .flat_map(|assignment| assignment.stable.iter())
            .map(|replica| &replica.name),
    );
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
        ignite: running
            .map(|cluster| cluster.ignite.clone())
            .unwrap_or_default(),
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
        let partitions = record
            .tables
            .of_kind(kind)
            .map(|(_, partitions)| u64::from(partitions));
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
        objects.insert(
            (group.kind(), group.object()),
            group.partition().saturating_add(1),
        );
    }
    objects
}

fn most_common_voters(assignments: &Assignments) -> Option<usize> {
    let voters = assignments.values().map(|assignment| {
        assignment
            .stable
            .iter()
            .filter(|replica| replica.is_voter)
            .count()
    });
    most_frequent(voters).map(|(voters, _)| voters)
}
