//! [`StoredSettings`]: the model, timings, format, retention and repeating operations that a store keeps.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::catalog::rules::Model;
use crate::codec::record::decode_record;
use crate::metastorage::store::Metastorage;
use crate::model::duration::{duration_text, millis_text};
use crate::model::timings::{MAX_LEASE_INTERVAL_MS, MIN_LEASE_INTERVAL_MS, Timings};
use crate::records::{self, BATCH_KEY, SizeRow, size_range};
use crate::runtime::DaemonError;
use crate::runtime::imported::ImportedCluster;
use crate::sim::cluster::context::{Micros, micros};
use crate::sim::scenario::{Layout, Scenario, ScenarioError};
use crate::sim::settings::{KEYS, Key, Origin, Persistence, Settings};

/// The retention of a run that must delete nothing. It is not stored.
pub const UNKNOWN_RETENTION: Duration = Duration::from_secs(1_000_000 * 86_400);

/// Number of the last batches from which settings are inferred.
const INFERRED_BATCHES: usize = 16;

/// The settings of a stored cluster. Keys and values are those of a settings file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredSettings {
    /// The settings that were given at some time.
    chosen: Map<String, Value>,
    /// The others.
    defaults: Map<String, Value>,
    /// The lowest `max-skew` of all runs, milliseconds. Successive leases are at least this far apart.
    pub lowest_max_skew_ms: u64,
    /// Cluster time from which the times of the operations count; 0 without any.
    operations_from: Micros,
}

impl StoredSettings {
    /// What to store for a run that begins at `start`. What is only assumed of an imported cluster stays unknown.
    pub(super) fn new(
        scenario: &Scenario,
        origins: &Settings,
        is_imported: bool,
        start: Micros,
    ) -> Self {
        let scenario = with_repeating_operations(scenario);
        let (mut chosen, mut defaults) = (Map::new(), Map::new());
        for key in KEYS {
            let values = match (key.persistence, origins.origin(key.name)) {
                (Persistence::Never, _) => continue,
                (Persistence::WithOperations, _) if scenario.operations.is_empty() => continue,
                (_, Origin::Assumed) if is_imported => continue,
                (_, Origin::Assumed | Origin::StoredDefault) => &mut defaults,
                _ => &mut chosen,
            };
            let value = key
                .value(&scenario)
                .filter(|value| *value != duration_text(UNKNOWN_RETENTION));
            values.extend(value.map(|value| (key.name.to_owned(), value)));
        }
        Self {
            chosen,
            defaults,
            lowest_max_skew_ms: scenario.timings.max_skew_ms,
            operations_from: if scenario.operations.is_empty() {
                0
            } else {
                start
            },
        }
    }

    /// Continues the schedule of an earlier run: moves each of its operations to the next repetition. Returns the
    /// number of past repetitions of the operations that rotate through the nodes.
    pub(super) fn continue_operations(&mut self, earlier: &Self, scenario: &mut Scenario) -> usize {
        let mut turns = 0;
        let elapsed = self.operations_from.saturating_sub(earlier.operations_from);
        self.operations_from = earlier.operations_from;
        for operation in &mut scenario.operations {
            let (first, period) = (micros(operation.at), operation.every.map_or(1, micros));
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

    /// Records the settings that were changed while the cluster runs.
    pub(super) fn record_changes(&mut self, before: &Scenario, after: &Scenario) {
        for key in KEYS
            .iter()
            .filter(|key| key.value(before) != key.value(after))
        {
            self.defaults.remove(key.name);
            self.chosen
                .extend(key.value(after).map(|value| (key.name.to_owned(), value)));
        }
    }

    /// The layer of these settings. Those of a later release are ignored.
    pub(super) fn to_layer(&self) -> Result<Settings, DaemonError> {
        let mut layer = Settings::default();
        for (values, origin) in [
            (&self.defaults, Origin::StoredDefault),
            (&self.chosen, Origin::Stored),
        ] {
            for (name, value) in values.iter().filter(|(name, _)| Key::named(name).is_some()) {
                let result = layer.set(name, value.clone(), origin);
                result.map_err(|error| DaemonError::Metadata(format!("{name}: {error}")))?;
            }
        }
        Ok(layer)
    }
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
        settings.remove(|key| key.persistence == Persistence::WithOperations);
    }
    settings.add_layer(given)?;
    let (before, after) = (stored.to_scenario()?.store, settings.to_scenario()?.store);
    let is_flag_or_config = |name| given.origin(name) >= Origin::Config;
    let minimum_if_not_stored = if is_flag_or_config("retain") {
        after.retain
    } else {
        UNKNOWN_RETENTION
    };
    for (name, previous, requested) in [
        ("retain", before.retain, after.retain),
        ("retain-sizes", before.retain_sizes, after.retain_sizes),
    ] {
        let shortest = if stored.is_assumed(name) {
            minimum_if_not_stored
        } else {
            previous
        };
        if !is_flag_or_config(name) && (requested < shortest || stored.is_assumed(name)) {
            settings.set(name, duration_text(requested.max(shortest)), Origin::Stored)?;
        }
    }
    Ok(settings)
}

/// Describes each stored setting that a run changes, such as `retain from 7d to 1h`.
pub fn describe_changes(
    stored: &Settings,
    settings: &Settings,
) -> Result<Vec<String>, ScenarioError> {
    let (before, after) = (
        stored.to_scenario()?,
        with_repeating_operations(&settings.to_scenario()?),
    );
    let text = |key: &Key, scenario: &Scenario| match key.name {
        "operation" => describe_operations(scenario),
        _ => key.text(scenario),
    };
    let changes = KEYS.iter().filter_map(|key| {
        let old = match (key.persistence, stored.is_assumed(key.name)) {
            (Persistence::Never, _) => return None,
            (Persistence::Always, true) if settings.origin(key.name) >= Origin::File => {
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
    let texts =
        operations.filter_map(|it| Some(format!("`{it} every {}`", duration_text(it.every?))));
    texts
        .reduce(|all, next| format!("{all}, {next}"))
        .unwrap_or_else(|| "none".to_owned())
}

/// The settings that the data shows, for a store without settings: an imported one, or that of an earlier build.
pub(super) fn infer(store: &dyn Metastorage) -> Result<Settings, DaemonError> {
    let mut last = size_range(None);
    (last.limit, last.reverse) = (Some(INFERRED_BATCHES), true);
    let rows: Vec<_> = store
        .range(&last)?
        .iter()
        .flat_map(SizeRow::from_entry)
        .collect();
    let (model, interval) = match ImportedCluster::read(store)? {
        Some(imported) => (Model::Ignite3, imported.lease_interval_ms),
        None => (Model::Leasehold, infer_lease_interval(store, &rows)),
    };
    let interval =
        interval.filter(|it| (MIN_LEASE_INTERVAL_MS..=MAX_LEASE_INTERVAL_MS).contains(it));
    let snapshot = store.get(BATCH_KEY, None)?;
    let format = snapshot.and_then(|entry| Some(decode_record(&entry.value).ok()?.format));
    // The first grants are snapshots in both layouts.
    let layout = match rows.iter().any(SizeRow::is_delta) {
        true => Some(Layout::Delta),
        false => rows
            .iter()
            .any(|row| row.changed == 0)
            .then_some(Layout::Full),
    };

    let mut settings = Settings::default();
    settings.set("model", model.name(), Origin::Stored)?;
    let defaults = settings.to_scenario()?;
    for (name, value) in [
        ("lease-interval", interval.map(millis_text)),
        ("format", format.map(|it| it.name().to_owned())),
        ("layout", layout.map(|it| it.name().to_owned())),
    ] {
        let Some(value) = value else { continue };
        match Key::named(name).is_some_and(|key| key.text(&defaults) == value) {
            true => settings.set(name, value, Origin::StoredDefault)?,
            false => settings.set(name, value, Origin::Stored)?,
        }
    }
    // A run with short leases had a lower skew than the default. The highest possible one is the safest.
    if let (Model::Leasehold, Some(interval)) = (model, interval) {
        let timings = Timings::default();
        let fits = |skew: &u64| {
            timings
                .with_lease_interval(interval, *skew)
                .validate()
                .is_ok()
        };
        if let Some(skew) = (1..=timings.max_skew_ms).rfind(fits) {
            settings.set("max-skew", millis_text(skew), Origin::Assumed)?;
        }
    }
    Ok(settings)
}

/// The time from the last renewal to the expiration that it wrote, milliseconds. `rows` descend.
fn infer_lease_interval(store: &dyn Metastorage, rows: &[SizeRow]) -> Option<u64> {
    let renewal = rows.iter().find(|row| row.cause == "renewal")?;
    // A restored backup has only the last batch.
    let revision = (rows.first() != Some(renewal)).then_some(renewal.revision);
    let state = records::read(store, revision).ok()??;
    let expiration = state.delta_log.batch().common_expiration();
    expiration.physical().checked_sub(renewal.time)
}
