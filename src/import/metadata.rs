//! The record of an imported cluster, derived from its last batch and its assignments.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::catalog::members::MemberStates;
use crate::catalog::record::{ClusterKind, ClusterRecord};
use crate::catalog::rules::Model;
use crate::catalog::tables::Objects;
use crate::model::batch::{LeaseBatch, most_frequent};
use crate::model::duration::millis_text;
use crate::model::identity::ClusterIdentity;
use crate::model::ids::GroupKind;
use crate::model::row::Row;
use crate::model::timings::{MAX_LEASE_INTERVAL_MS, MIN_LEASE_INTERVAL_MS};
use crate::model::topology::Assignments;
use crate::runtime::init::new_cluster_id;
use crate::sim::scenario::{Scenario, ScenarioError, key_named};
use crate::sim::settings::Origin;
use crate::sim::settings::stored::{to_layer, to_stored};

/// Replicas per partition if no assignment is known.
const DEFAULT_REPLICAS: usize = 3;

/// The record of the cluster. `format` is that of the batch.
pub(crate) fn derive(
    batch: &LeaseBatch,
    assignments: &Assignments,
    format: &str,
    lease_interval_ms: Option<u64>,
) -> Result<ClusterRecord, ScenarioError> {
    let dictionary = batch.dictionary();
    let mut nodes = BTreeSet::new();
    nodes.extend(
        assignments
            .values()
            .flat_map(|it| it.stable.iter())
            .map(|it| &it.name),
    );
    for row in batch.rows() {
        nodes.insert(dictionary.node(row.holder()).1);
        nodes.extend(row.candidate().map(|it| dictionary.name(it)));
    }
    let nodes: Vec<_> = nodes.into_iter().cloned().collect();
    let mut record = ClusterRecord {
        identity: ClusterIdentity {
            id: new_cluster_id(),
            generation: 0,
        },
        kind: ClusterKind::Imported,
        seed: Scenario::default().seed,
        replicas: most_common_voters(assignments).unwrap_or(DEFAULT_REPLICAS.min(nodes.len()))
            as u32,
        has_assumed_replicas: assignments.is_empty(),
        members: MemberStates::new(&nodes),
        pinned: Arc::new(assignments.clone()),
        ..ClusterRecord::default()
    };
    record.tables.set(&leased_objects(batch));
    record.pin_holders(batch);

    let mut settings = to_layer(&record)?;
    settings.set("model", Model::Ignite3.name(), Origin::Stored)?;
    for (kind, name, size) in [
        (GroupKind::Table, "tables", "partitions"),
        (GroupKind::Zone, "zones", "zone-partitions"),
    ] {
        let (count, partitions) = (
            record.tables.count(kind),
            record.tables.of_kind(kind).map(|(_, it)| u64::from(it)),
        );
        settings.set(name, count, Origin::Stored)?;
        if let Some(mean) = partitions.sum::<u64>().checked_div(count) {
            settings.set(size, mean, Origin::Stored)?;
        }
    }
    let defaults = settings.to_scenario()?;
    let interval = lease_interval_ms
        .filter(|it| (MIN_LEASE_INTERVAL_MS..=MAX_LEASE_INTERVAL_MS).contains(it))
        .map(millis_text);
    for (name, value) in [("format", format), ("layout", "full")]
        .into_iter()
        .chain(interval.as_deref().map(|it| ("lease-interval", it)))
    {
        let is_default = key_named(name).is_some_and(|key| key.text(&defaults) == value);
        settings.set(
            name,
            value,
            if is_default {
                Origin::StoredDefault
            } else {
                Origin::Stored
            },
        )?;
    }
    record.settings = to_stored(&settings.to_scenario()?, &settings, |_| true);
    record.add_version(0, &[]);
    Ok(record)
}

/// The tables and zones that have leases.
fn leased_objects(batch: &LeaseBatch) -> Objects {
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

fn most_common_voters(assignments: &Assignments) -> Option<usize> {
    let voters = assignments
        .values()
        .map(|it| it.stable.iter().filter(|it| it.is_voter).count());
    most_frequent(voters).map(|(voters, _)| voters)
}
