//! Reads the scenario of a store that has no [`Definition`], because an earlier release has kept
//! its *workload* among the settings of the cluster record.
//!
//! The workload is the simulated clients and the operations that repeat. That release stored
//! neither the name of the scenario nor its progress, so the progress is worked out from the time.

use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metadata::catalog::record::ClusterRecord;
use leasehold_metadata::config::{Origin, Settings, stored};
use serde_json::Map;

use crate::definition::{Definition, Source};
use crate::{Parameter, Progress, Scenario, ScenarioError};

/// Returns the workload in a cluster record as a stored scenario, or `None` if there is none.
/// `time` is the latest cluster time in the store.
///
/// If the user has named a scenario with the same repeating operations, then that is the one that
/// was started. `source` and `given` then supply its name and the rest of its operations.
pub(crate) fn read(
    record: &ClusterRecord,
    time: ClusterTime,
    source: Option<&Source>,
    given: &Settings,
) -> Result<Option<(Definition, Progress)>, ScenarioError> {
    let started_at = record.settings.operations_from;
    if started_at == ClusterTime::ZERO || !record.settings.chosen.contains_key("operation") {
        return Ok(None);
    }
    let mut settings = stored::to_layer(record);
    for key in Definition::keys() {
        if let Some(value) = record.settings.chosen.get(key.name) {
            settings.set(key.name, value.clone(), Origin::Stored);
        }
    }
    let mut scenario = Scenario::from_settings(&settings)?;
    let mut definition = Definition {
        started_at,
        source: Some(Source::unnamed()),
        settings: Map::new(),
        added_operations: Vec::new(),
        original: scenario.starting_cluster(),
    };
    let named = Scenario::from_settings(given)?;
    let operations = named.operations.iter();
    let repeating = operations.filter(|operation| operation.every.is_some());
    if source.is_some() && repeating.eq(&scenario.operations) {
        definition.source = source.cloned();
        scenario = named;
        settings = given.clone();
    }
    definition.set_values(&scenario, &settings);
    Ok(Some((definition, progress_at(&scenario, started_at, time))))
}

/// The progress of a scenario that has run without a pause from `started_at` until `time`.
fn progress_at(scenario: &Scenario, started_at: ClusterTime, time: ClusterTime) -> Progress {
    let mut progress = Progress {
        position: time - started_at,
        had_active_driver: true,
        has_stopped: true,
        ..Progress::new(scenario, time)
    };
    let position = progress.position;
    progress.waiting.retain(|next| next.position >= position);
    let first_runs = progress.next_runs(scenario);
    progress.unstarted = 0;
    for mut next in first_runs {
        let operation = &scenario.operations[next.operation];
        let overdue = position.saturating_sub(next.position);
        let runs = match operation.every {
            Some(period) => overdue.micros().div_ceil(period.micros().max(1)),
            None => u64::from(overdue > Duration::ZERO),
        };
        progress.executed = progress.executed.saturating_add(runs);
        if operation.node.is_none() && operation.action.parameters().contains(&Parameter::Node) {
            progress.turns = progress.turns.saturating_add(runs as usize);
        }
        if let Some(period) = operation.every {
            next.position = next.position.saturating_add(period.times(runs));
        }
        if next.position >= position {
            progress.upcoming.push(next);
        }
    }
    progress
}
