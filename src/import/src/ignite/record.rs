//! Derives the cluster record of an Ignite cluster. Ignite has no such record, but simulations and
//! forecasts need one to continue from the import.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_embed::random_seed;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::identity::ClusterId;
use leasehold_format::model::time::{MAX_LEASE_INTERVAL, MIN_LEASE_INTERVAL};
use leasehold_format::model::topology::Assignments;
use leasehold_metadata::catalog::error::SettingError;
use leasehold_metadata::catalog::record::{ClusterKind, ClusterRecord};
use leasehold_metadata::catalog::rules::Model;
use leasehold_metadata::config::stored::to_stored;
use leasehold_metadata::config::{ClusterConfig, Origin};
use leasehold_text::duration::duration_text;
use serde_json::Value;

use crate::ignite::configuration::LeaseSettings;
use crate::ignite::running::RunningCluster;
use crate::record::derive_shape;

/// Builds the cluster record for an import from Ignite. `batch` is the last imported batch, and
/// `format` is the name of its format. `running` is `None` if the REST API was not read.
pub(crate) fn derive(
    batch: &LeaseBatch,
    assignments: &Assignments,
    format: &str,
    timings: LeaseSettings,
    running: Option<&RunningCluster>,
) -> Result<ClusterRecord, SettingError> {
    let nodes = BTreeSet::from_iter(running.iter().flat_map(|cluster| cluster.nodes.keys()));
    let ignite = running
        .map(|cluster| cluster.ignite.clone())
        .unwrap_or_default();
    let (mut record, mut settings) = derive_shape(batch, assignments, nodes, ignite);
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
