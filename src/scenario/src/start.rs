//! [`SimulationStart`]: continues a stored cluster in a simulation, with its stored workload.
//!
//! The workload is the simulated clients and the operations. It is stored for as long as operations repeat.

use std::time::Duration;

use leasehold_format::model::time::{Micros, micros};
use leasehold_metadata::catalog::duration::duration_text;
use leasehold_metadata::catalog::setting::{Key, Scope};
use leasehold_metadata::catalog::settings::StoredSettings;
use leasehold_metadata::config::{Origin, Settings};
use leasehold_metadata::start::{Environment, Start, StartError};
use leasehold_metastorage::store::Metastorage;

use crate::{Scenario, ScenarioError, keys};

/// What `leasehold run` will do. Nothing is stored until its `start` is committed.
pub struct SimulationStart {
    /// The start of the stored cluster. Its record includes the workload.
    pub start: Start,
    /// The scenario to simulate. Stored operations are moved to their next repetition.
    pub scenario: Scenario,
    /// How often stored operations that rotate through the nodes have already run.
    pub past_turns: usize,
}

impl SimulationStart {
    /// Combines the stored cluster with the given settings. Given operations replace the stored workload. May block.
    ///
    /// # Errors
    /// As [`Start::plan_simulation`], or if the scenario is invalid or needs a simulated store.
    pub fn plan(
        store: &dyn Metastorage,
        given: &Settings,
        may_resize: bool,
        environment: &dyn Environment,
    ) -> Result<Self, StartError> {
        let mut start = Start::plan_simulation(store, given, may_resize, environment)?;
        if given.is_given("operation") {
            for key in workload_keys().filter(|key| !given.is_given(key.name)) {
                start.settings.remove(key.name);
            }
        }
        let has_stored_operations = start.settings.origin("operation") == Origin::Stored;
        let mut scenario = Scenario::from_settings(&start.settings)?;
        scenario.validate().map_err(|error| match error {
            ScenarioError::Operation(reason) if has_stored_operations => ScenarioError::Operation(
                format!("stored {reason}. To end the stored operations, add --end-operations"),
            ),
            error => error,
        })?;
        scenario.validate_for_real_store()?;

        let mut repeating = scenario.clone();
        repeating
            .operations
            .retain(|operation| operation.every.is_some());
        let changes = describe_changes(&start.stored_settings, &repeating)?;
        start.notes.extend(changes);
        let stored = &mut start.record.settings;
        if !repeating.operations.is_empty() {
            store_workload(stored, &repeating, &start.settings);
            if !has_stored_operations {
                stored.operations_from = start.time;
            }
        }
        let past_turns = if has_stored_operations {
            let elapsed = start.time.saturating_sub(stored.operations_from);
            continue_operations(&mut scenario, elapsed)
        } else {
            0
        };
        Ok(Self {
            start,
            scenario,
            past_turns,
        })
    }
}

/// The settings of the workload.
pub(crate) fn workload_keys() -> impl Iterator<Item = &'static Key> {
    keys().filter(|key| key.scope == Scope::Workload)
}

/// Adds the workload of a scenario to the stored settings.
fn store_workload(stored: &mut StoredSettings, scenario: &Scenario, origins: &Settings) {
    for key in workload_keys() {
        let values = if origins.origin(key.name) < Origin::Stored {
            &mut stored.defaults
        } else {
            &mut stored.chosen
        };
        if let Some(value) = key.value(scenario) {
            values.insert(key.name.to_owned(), value);
        }
    }
}

/// A note for each stored setting of the workload that has another value in this scenario.
fn describe_changes(stored: &Settings, after: &Scenario) -> Result<Vec<String>, ScenarioError> {
    let before = Scenario::from_settings(stored)?;
    let text = |key: &Key, scenario: &Scenario| match key.name {
        "operation" => describe_operations(scenario),
        _ => key.text(scenario),
    };
    let changed = workload_keys()
        .filter(|key| !stored.is_assumed(key.name) && key.value(&before) != key.value(after));
    let notes = changed.map(|key| {
        let old = text(key, &before);
        format!("changing {} from {old} to {}", key.name, text(key, after))
    });
    Ok(notes.collect())
}

/// Continues the schedule of an earlier run: moves each of its operations to the next repetition. Returns the
/// number of past repetitions of the operations that rotate through the nodes.
fn continue_operations(scenario: &mut Scenario, elapsed: Micros) -> usize {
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
