//! The settings of a stored cluster: what is stored, and how a start continues with it.

use std::time::Duration;

use leasehold_format::model::time::{Micros, micros};
use leasehold_metadata::catalog::duration::duration_text;
use leasehold_metadata::catalog::members::MemberState;
use leasehold_metadata::catalog::record::{ClusterKind, ClusterRecord};
use leasehold_metadata::catalog::setting::{Key, Scope};
use leasehold_metadata::catalog::settings::StoredSettings;

use crate::settings::{Origin, Settings};
use crate::{Scenario, ScenarioError, key_named, keys};

/// What to store of the settings of a scenario. An assumed value counts as a default unless `is_unknown`.
pub fn to_stored(
    scenario: &Scenario,
    origins: &Settings,
    is_unknown: impl Fn(&str) -> bool,
) -> StoredSettings {
    let scenario = with_repeating_operations(scenario);
    let mut stored = StoredSettings {
        lowest_max_skew_ms: scenario.timings.max_skew_ms,
        ..StoredSettings::default()
    };
    for key in keys() {
        let values = match (key.scope, origins.origin(key.name)) {
            // The record has these itself.
            (Scope::Shape, _) if matches!(key.name, "nodes" | "replicas") => continue,
            (Scope::Shape, _) => &mut stored.chosen,
            (Scope::Process | Scope::World | Scope::Check, _) => continue,
            (Scope::Workload, _) if scenario.operations.is_empty() => continue,
            (_, Origin::Assumed) if is_unknown(key.name) => &mut stored.assumed,
            (_, Origin::Assumed | Origin::StoredDefault) => &mut stored.defaults,
            _ => &mut stored.chosen,
        };
        values.extend(
            key.value(&scenario)
                .map(|value| (key.name.to_owned(), value)),
        );
    }
    stored
}

/// The settings of a record, without the assumed ones and those of a later release.
///
/// # Errors
/// If a value has the wrong type.
pub fn to_layer(record: &ClusterRecord) -> Result<Settings, ScenarioError> {
    let mut layer = Settings::default();
    for (values, origin) in [
        (&record.settings.defaults, Origin::StoredDefault),
        (&record.settings.chosen, Origin::Stored),
    ] {
        for (name, value) in values.iter().filter(|(name, _)| key_named(name).is_some()) {
            layer
                .set(name, value.clone(), origin)
                .map_err(|error| ScenarioError(format!("stored {name}: {error}")))?;
        }
    }
    let mut names = record.members.names();
    // A simulated node starts when it is added, and when the simulation continues.
    names.extend(
        record
            .members
            .with_state(MemberState::Joining)
            .chain(record.members.with_state(MemberState::Forgotten))
            .filter(|_| record.kind != ClusterKind::Real)
            .cloned(),
    );
    let nodes = if names.is_empty() {
        record.replicas
    } else {
        names.len() as u32
    };
    let zones = record.members.availability_zones();
    if !zones.is_empty() {
        layer.set(
            "availability-zones",
            serde_json::json!(zones),
            Origin::Stored,
        )?;
    }
    layer.set("nodes", nodes, Origin::Stored)?;
    layer.set("replicas", record.replicas.min(nodes), Origin::Stored)?;
    layer.set("node-names", serde_json::json!(names), Origin::Stored)?;
    Ok(layer)
}

/// Continues the schedule of an earlier run: moves each of its operations to the next repetition. Returns the
/// number of past repetitions of the operations that rotate through the nodes.
pub fn continue_operations(scenario: &mut Scenario, elapsed: Micros) -> usize {
    let mut turns = 0;
    for operation in &mut scenario.operations {
        let first = micros(operation.at);
        let period = operation.every.map_or(1, micros);
        let passed = elapsed.saturating_sub(first).div_ceil(period);
        if operation.node.is_none() && operation.action.settings().contains(&"node") {
            turns += passed as usize;
        }
        let next = first.saturating_add(passed.saturating_mul(period));
        operation.at = Duration::from_micros(next - elapsed);
    }
    if let Some(heal) = scenario.heal {
        scenario.heal = heal.checked_sub(Duration::from_micros(elapsed));
        if scenario.heal.is_none() {
            scenario.operations.clear();
        }
    }
    turns
}

fn with_repeating_operations(scenario: &Scenario) -> Scenario {
    let mut scenario = scenario.clone();
    scenario
        .operations
        .retain(|operation| operation.every.is_some());
    scenario
}

/// The settings with which a stored cluster continues. Given operations replace the stored ones. Only a flag or
/// `--config` shortens a retention, or sets one where none is stored. A scenario does not: `check --save` writes a retention
/// that was only assumed or drawn.
pub fn continue_with(stored: &Settings, given: &Settings) -> Result<Settings, ScenarioError> {
    let mut settings = stored.clone();
    if given.is_given("operation") {
        settings.remove(|key| key.scope == Scope::Workload);
    }
    settings.add_layer(given)?;
    let before = stored.to_scenario()?.store;
    let after = settings.to_scenario()?.store;
    for (name, previous, requested) in [
        ("retain", before.retain, after.retain),
        ("retain-sizes", before.retain_sizes, after.retain_sizes),
    ] {
        if given.origin(name) >= Origin::Config {
            continue;
        }
        if stored.is_assumed(name) {
            settings.remove(|key| key.name == name);
        } else if requested < previous {
            settings.set(name, duration_text(previous), Origin::Stored)?;
        }
    }
    Ok(settings)
}

/// Describes each stored setting that a run changes, such as `retain from 7d to 1h`.
pub fn describe_changes(
    stored: &Settings,
    settings: &Settings,
) -> Result<Vec<String>, ScenarioError> {
    let before = stored.to_scenario()?;
    let after = with_repeating_operations(&settings.to_scenario()?);
    let text = |key: &Key, scenario: &Scenario| match key.name {
        "operation" => describe_operations(scenario),
        _ => key.text(scenario),
    };
    let changes = keys().filter_map(|key| {
        let old = match (key.scope, stored.is_assumed(key.name)) {
            (Scope::Shape | Scope::World, _) => return None,
            (Scope::Cluster | Scope::StoredWorld, true)
                if settings.origin(key.name) >= Origin::File =>
            {
                "unknown".to_owned()
            }
            (_, false) if key.value(&before) != key.value(&after) => text(key, &before),
            _ => return None,
        };
        Some(format!("{} from {old} to {}", key.name, text(key, &after)))
    });
    Ok(changes.collect())
}

/// The repeating operations, such as `resign count 5 every 1m`.
pub fn describe_operations(scenario: &Scenario) -> String {
    let operations = scenario.operations.iter();
    let texts = operations.filter_map(|operation| {
        Some(format!(
            "`{operation} every {}`",
            duration_text(operation.every?)
        ))
    });
    texts
        .reduce(|all, next| format!("{all}, {next}"))
        .unwrap_or_else(|| "none".to_owned())
}
