//! The settings of a stored cluster: what is stored, and how a start continues with it.

use leasehold_text::duration::duration_text;
use serde_json::json;

use crate::catalog::error::SettingError;
use crate::catalog::members::MemberState;
use crate::catalog::record::{ClusterKind, ClusterRecord};
use crate::catalog::setting::Scope;
use crate::catalog::settings::StoredSettings;
use crate::config::{ClusterConfig, Origin, Settings};

/// Selects the settings of a configuration that are stored with the cluster, and sorts them by
/// whether a user has chosen them. A setting that was not given is stored as a default, unless
/// `is_unknown` says that an import could not find its real value.
pub fn to_stored(
    config: &ClusterConfig,
    origins: &Settings,
    is_unknown: impl Fn(&str) -> bool,
) -> StoredSettings {
    let fields = json!(config);
    let mut stored = StoredSettings {
        lowest_max_skew: config.timings.max_skew,
        ..StoredSettings::default()
    };
    for key in ClusterConfig::keys() {
        let values = match (key.scope, origins.origin(key.name)) {
            // The cluster record has fields of its own for the nodes and the replicas.
            (Scope::Shape, _) if matches!(key.name, "nodes" | "replicas") => continue,
            (Scope::Shape, _) => &mut stored.chosen,
            (Scope::Process | Scope::World | Scope::Workload | Scope::Check, _) => continue,
            (_, Origin::Assumed) if is_unknown(key.name) => &mut stored.assumed,
            (_, Origin::Assumed | Origin::StoredDefault) => &mut stored.defaults,
            _ => &mut stored.chosen,
        };
        if let Some(value) = key.read(&fields) {
            values.insert(key.name.to_owned(), value);
        }
    }
    stored
}

/// Copies from `old` to `new` the settings that this release does not know, because another one has
/// stored them.
pub(crate) fn keep_unknown(old: &StoredSettings, new: &mut StoredSettings) {
    for (old, new) in [
        (&old.chosen, &mut new.chosen),
        (&old.defaults, &mut new.defaults),
        (&old.assumed, &mut new.assumed),
    ] {
        for (name, value) in old.iter().filter(|(name, _)| !is_known(name)) {
            new.insert(name.clone(), value.clone());
        }
    }
}

fn is_known(name: &str) -> bool {
    ClusterConfig::key_named(name).is_some()
}

/// The settings of a cluster record as a layer that others can override. The values that an import
/// has only assumed are left out, and so are the settings that this release does not know.
pub fn to_layer(record: &ClusterRecord) -> Settings {
    let mut layer = Settings::default();
    for (values, origin) in [
        (&record.settings.defaults, Origin::StoredDefault),
        (&record.settings.chosen, Origin::Stored),
    ] {
        for (name, value) in values.iter().filter(|(name, _)| is_known(name)) {
            layer.set(name, value.clone(), origin);
        }
    }
    let mut names = record.members.names();
    // A simulation also starts the nodes that are joining or forgotten, so they count as nodes of
    // the cluster.
    if record.kind != ClusterKind::Real {
        names.extend(record.members.with_state(MemberState::Joining).cloned());
        names.extend(record.members.with_state(MemberState::Forgotten).cloned());
    }
    let nodes = if names.is_empty() {
        record.replicas
    } else {
        names.len() as u32
    };
    let zones = record.members.availability_zones();
    if !zones.is_empty() {
        layer.set("availability-zones", json!(zones), Origin::Stored);
    }
    layer.set("nodes", nodes, Origin::Stored);
    layer.set("replicas", record.replicas.min(nodes), Origin::Stored);
    layer.set("node-names", json!(names), Origin::Stored);
    layer
}

/// Puts the `given` settings on top of the `stored` ones. Only a flag or `--config` can shorten a
/// retention, or set one where none is stored. A scenario can't, because it might delete history by
/// accident: `check --save` writes a retention into it that was only assumed or chosen at random.
///
/// # Errors
/// If a value has the wrong type.
pub fn continue_with(stored: &Settings, given: &Settings) -> Result<Settings, SettingError> {
    let mut settings = stored.clone();
    settings.add_layer(given)?;
    let before = stored.to_config()?.store;
    let after = settings.to_config()?.store;
    for (name, previous, requested) in [
        ("retain", before.retain, after.retain),
        ("retain-sizes", before.retain_sizes, after.retain_sizes),
    ] {
        if given.origin(name) >= Origin::Config {
            continue;
        }
        if stored.is_assumed(name) {
            settings.remove(name);
        } else if requested < previous {
            settings.set(name, duration_text(previous), Origin::Stored);
        }
    }
    Ok(settings)
}

/// Describes each stored setting that a start changes, such as `retain from 7d to 1h`.
pub(crate) fn describe_changes(
    stored: &Settings,
    settings: &Settings,
) -> Result<Vec<String>, SettingError> {
    let before = json!(stored.to_config()?);
    let after = json!(settings.to_config()?);
    let changes = ClusterConfig::keys().filter_map(|key| {
        // A default that is never stored is known even though the cluster record lacks it.
        let is_unknown = stored.is_assumed(key.name) && key.read(&before).is_some();
        let old = match (key.scope, is_unknown) {
            (Scope::Shape | Scope::World, _) => return None,
            (Scope::Cluster | Scope::StoredWorld, true)
                if settings.origin(key.name) >= Origin::File =>
            {
                "unknown".to_owned()
            }
            (_, false) if key.read(&before) != key.read(&after) => key.text(&before),
            _ => return None,
        };
        Some(format!("{} from {old} to {}", key.name, key.text(&after)))
    });
    Ok(changes.collect())
}
