//! The size of a stored cluster, and what happens if a start has another one.

use std::sync::Arc;

use leasehold_format::model::ids::GroupKind;
use leasehold_text::numbers::counted;
use thiserror::Error;

use crate::catalog::record::ClusterRecord;
use crate::catalog::tables::Objects;
use crate::config::{ClusterConfig, Settings};

/// Changes a cluster record to the size that the user has `given`. `before` has its stored
/// settings, `after` all settings of this start. Returns the changes, such as `drops 980 tables
/// with 24,500 partitions`, or fails if there are any and `may_change` is false.
///
/// A given value changes nothing if it equals the value of the cluster's first start, or the
/// present one. If the number of tables changes, those with the lowest ids are kept, and new ones
/// get new ids.
pub(super) fn resize(
    record: &mut ClusterRecord,
    before: &ClusterConfig,
    after: &ClusterConfig,
    given: &Settings,
    may_change: bool,
) -> Result<Vec<String>, ClusterMismatch> {
    let (mut stored, mut requested) = (Vec::new(), Vec::new());
    let value = |name: &str, config: &ClusterConfig| {
        ClusterConfig::key_named(name)
            .and_then(|key| key.value(config)?.as_u64())
            .unwrap_or(0)
    };
    let mut new_value = |name: &str, present: Option<u64>| {
        let first = value(name, before);
        let new = value(name, after);
        (given.is_given(name) && new != first && Some(new) != present).then(|| {
            stored.push(format!("{name} = {}", present.unwrap_or(first)));
            requested.push(format!("{name} = {new}"));
            new
        })
    };

    let highest_id = record.tables.highest_id();
    let (old, mut objects): (Objects, _) = (record.tables.iter().collect(), Objects::new());
    for (kind, count, size) in [
        (GroupKind::Table, "tables", "partitions"),
        (GroupKind::Zone, "zones", "zone-partitions"),
    ] {
        let present: Vec<_> = record.tables.of_kind(kind).collect();
        let common = present
            .first()
            .filter(|first| present.iter().all(|object| object.1 == first.1));
        let count = new_value(count, Some(present.len() as u64))
            .map_or(present.len(), |count| count as usize);
        let new_size = new_value(size, common.map(|object| object.1.into()));
        let last_id = match kind {
            GroupKind::Table => record.tables.last_id,
            GroupKind::Zone => highest_id,
        };
        let size = value(size, after) as u32;
        let all = present
            .into_iter()
            .chain((last_id..i32::MAX).map(|id| (id + 1, size)))
            .take(count);
        objects.extend(all.map(|(id, own)| ((kind, id), new_size.map_or(own, |_| size))));
    }
    record.tables.set(&objects);
    // A dropped zone can have the highest id, which must not be given out again.
    if record.tables.highest_id() < highest_id {
        record.tables.last_id = highest_id;
    }
    let mut changes = Vec::new();
    for (verb, from, to) in [("drops", &old, &objects), ("creates", &objects, &old)] {
        for kind in [GroupKind::Table, GroupKind::Zone] {
            changes.extend(describe_missing(verb, kind, from, to));
        }
    }

    for name in ["nodes", "replicas", "seed"] {
        new_value(name, None);
        let old = value(name, before);
        let new = value(name, after);
        if old == new {
            continue;
        }
        changes.push(format!("changes {name} from {old} to {new}"));
        record.pinned = Arc::default();
        match name {
            "nodes" => record.members = after.members(),
            "replicas" => record.replicas = after.cluster.replicas,
            _ => record.seed = after.seed,
        }
    }
    if may_change || changes.is_empty() {
        Ok(changes)
    } else {
        Err(ClusterMismatch {
            stored: stored.join(", "),
            requested: requested.join(", "),
            changes: changes.join(", "),
        })
    }
}

/// Describes what `from` has and `to` has not: whole tables or zones, and partitions of those that
/// both have.
fn describe_missing(verb: &str, kind: GroupKind, from: &Objects, to: &Objects) -> Vec<String> {
    let (mut objects, mut partitions, mut others) = (0, 0, 0);
    for (key, count) in from.iter().filter(|((own_kind, _), _)| *own_kind == kind) {
        match to.get(key) {
            Some(left) => others += u64::from(count.saturating_sub(*left)),
            None => {
                objects += 1;
                partitions += u64::from(*count);
            }
        }
    }
    let mut missing = Vec::new();
    if objects > 0 {
        let objects = counted(objects, &kind.to_string());
        let partitions = counted(partitions, "partition");
        missing.push(format!("{verb} {objects} with {partitions}"));
    }
    if others > 0 {
        let others = counted(others, "partition");
        missing.push(format!("{verb} {others} of existing {kind}s"));
    }
    missing
}

/// The user has given settings that the stored cluster does not have.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error(
    "the requested settings do not fit the stored cluster; nothing was changed\n  \
     stored:    {stored}\n  \
     requested: {requested}\n\
     To start another cluster, choose another directory with --data, or another etcd prefix with --store.\n\
     To change the stored cluster, add --change-cluster: it {changes}."
)]
pub struct ClusterMismatch {
    /// The settings as stored, such as `tables = 1000, nodes = 3`.
    pub stored: String,
    /// The requested values of these settings.
    pub requested: String,
    /// What the change would do.
    pub changes: String,
}
