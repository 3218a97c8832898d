//! [`SimulationStart`]: starts a scenario on a stored cluster, or continues the stored scenario at
//! its position.
//!
//! The store has the scenario in two parts: its [`Definition`], which each start writes, and its
//! [`Progress`], which each operation changes.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::error::SettingError;
use leasehold_metadata::config::{Origin, Settings};
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::records::scenario::{self, DEFINITION_KEY, PROGRESS_KEY};
use leasehold_metadata::records::{ReadError, read_time};
use leasehold_metadata::start::{Environment, Start, StartError};
use leasehold_metastorage::store::Metastorage;
use serde_json::Map;

use crate::definition::{Definition, Source};
use crate::{Action, Progress, Scenario, ScenarioError, earlier_workload, keys};

const CHANGED_SCENARIO: &str = "it has changed since it was started on this cluster\n\
    To continue the stored version, run the same command without this file.\n\
    To start the new version from its beginning, add --end-operations, or choose\n\
    another directory with --data.";

const OTHER_OPERATIONS: &str = "--do can't add to the stored scenario, which has not ended\n\
    To continue that scenario, run the command without --do.\n\
    To drop its remaining operations and start yours, add --end-operations.\n\
    To keep it, choose another directory with --data.";

/// What the user asks of `leasehold run`, apart from the settings.
#[derive(Clone, Debug, Default)]
pub struct StartOptions {
    /// Where the given scenario comes from. Without a source, given operations run once and are
    /// not stored.
    pub source: Option<Source>,
    /// The values of `--do`. The stored scenario continues if it has the same ones. To start a new
    /// scenario, the caller must add their operations to the end of the given ones.
    pub added_operations: Vec<String>,
    /// Whether the size of the stored cluster may change.
    pub may_resize: bool,
    /// Whether the stored scenario ends, so that a given one starts from its beginning.
    pub ends_scenario: bool,
}

/// What `leasehold run` will do. Nothing is stored until its `start` is committed.
pub struct SimulationStart {
    /// The planned start of the cluster itself, with the cluster record that it will store.
    pub start: Start,
    /// The scenario to simulate, with all its operations.
    pub scenario: Scenario,
    /// The position in the scenario at which the run starts.
    pub progress: Progress,
    /// What to store of the scenario and of the simulated world.
    pub definition: Definition,
    /// What becomes of the scenario that was stored before.
    pub previous: PreviousScenario,
    /// The operations that were going on when the last run stopped, and that end early.
    pub interrupted: Vec<String>,
    /// The nodes that were down after `crash-node`, and that this run starts again.
    pub restarted: BTreeSet<NodeName>,
}

/// What a start does with the stored scenario.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PreviousScenario {
    /// The store has no definition, or a damaged one that the user ends.
    Missing,
    /// The last run had no scenario. It has only stored the settings of its simulated network,
    /// clocks and clients.
    OnlyWorld,
    /// The run continues the stored scenario.
    Continued,
    /// The stored scenario ends, on request or because another one starts.
    Ended {
        /// The name or the file of the scenario that ends.
        name: String,
        /// The position that it has reached.
        position: Duration,
        /// Whether operations were still to come.
        has_remaining_operations: bool,
    },
}

impl SimulationStart {
    /// Combines the stored cluster and its scenario with the given settings. May block.
    ///
    /// # Errors
    /// As [`Start::plan_simulation`], or if the scenario is invalid, needs a simulated store, or
    /// has changed before its end, or if added operations would replace stored ones.
    pub fn plan(
        store: &dyn Metastorage,
        given: &Settings,
        options: &StartOptions,
        environment: &dyn Environment,
    ) -> Result<Self, StartError> {
        let stored = match StoredScenario::read(store, given, options) {
            Err(StartError::DamagedScenario(_)) if options.ends_scenario => None,
            stored => stored?,
        };
        match stored {
            Some(stored) if stored.is_continued_by(given, options)? => {
                Self::continue_stored(store, stored, given, options, environment)
            }
            Some(stored) if !options.added_operations.is_empty() => {
                if stored.has_remaining_operations() && !options.ends_scenario {
                    return Err(SettingError(OTHER_OPERATIONS.to_owned()).into());
                }
                Self::start_new(store, Some(stored), given, options, environment)
            }
            Some(stored) if stored.is_changed_before_end(options) => {
                Err(SettingError(CHANGED_SCENARIO.to_owned()).into())
            }
            stored => Self::start_new(store, stored, given, options, environment),
        }
    }

    /// Whether the store must get the definition even if nothing happens in the run.
    pub fn must_store_definition(&self) -> bool {
        self.previous != PreviousScenario::Missing
            || self.definition.source.is_some()
            || !self.definition.settings.is_empty()
    }

    fn start_new(
        store: &dyn Metastorage,
        stored: Option<StoredScenario>,
        given: &Settings,
        options: &StartOptions,
        environment: &dyn Environment,
    ) -> Result<Self, StartError> {
        let has_no_scenario = |stored: &&StoredScenario| {
            stored.definition.source.is_none() && options.source.is_none() && !options.ends_scenario
        };
        // If neither the last run nor this one has a scenario, the stored settings of the simulated
        // network, clocks and clients still apply.
        let world = stored.as_ref().filter(has_no_scenario);
        let keeps_world = world.is_some();
        let mut settings =
            world.map_or_else(Settings::default, |world| world.definition.to_layer());
        settings.add_layer(given)?;
        let mut start = plan_cluster(store, &settings, options, environment)?;
        let scenario = Scenario::from_settings(&start.settings)?;
        scenario.validate()?;
        scenario.validate_for_real_store()?;
        if let Some(stored) = &stored {
            start.continue_from(stored.progress.time);
        }
        if options.source.is_some() {
            start.record.settings.operations_from = start.time;
        }
        let mut definition = Definition {
            started_at: start.record.settings.operations_from,
            source: options.source.clone(),
            settings: Map::new(),
            added_operations: options.added_operations.clone(),
            original: scenario.starting_cluster(),
        };
        definition.set_values(&scenario, &start.settings);
        let mut plan = Self {
            progress: Progress::new(&scenario, start.time),
            start,
            scenario,
            definition,
            previous: PreviousScenario::Missing,
            interrupted: Vec::new(),
            restarted: BTreeSet::new(),
        };
        if let Some(mut stored) = stored {
            let start = &mut plan.start;
            let changes = plan.definition.describe_changes(&stored.definition);
            start.notes.extend(changes);
            plan.interrupted =
                stored
                    .progress
                    .continue_at(start.time, &stored.scenario, &start.record);
            plan.previous = stored.end();
            if keeps_world {
                plan.progress.crashed = stored.progress.crashed;
            } else {
                plan.restarted = stored.progress.crashed;
            }
        }
        Ok(plan)
    }

    fn continue_stored(
        store: &dyn Metastorage,
        stored: StoredScenario,
        given: &Settings,
        options: &StartOptions,
        environment: &dyn Environment,
    ) -> Result<Self, StartError> {
        let mut settings = stored.definition.to_layer();
        settings.add_layer(&stored.without_applied(given, options)?)?;
        let mut start = plan_cluster(store, &settings, options, environment)?;
        let mut scenario = Scenario::from_settings(&start.settings)?;
        let StoredScenario {
            mut definition,
            mut progress,
            ..
        } = stored;

        if start.stored_settings.to_config()?.cluster.nodes != scenario.cluster.nodes {
            definition.original.nodes = scenario.process_names().nodes().to_vec();
        }
        scenario.original = Some(definition.original.clone());
        start.record.settings.operations_from = definition.started_at;
        start.continue_from(progress.time);
        let interrupted = progress.continue_at(start.time, &scenario, &start.record);
        validate_remaining(&scenario, &progress)?;

        let earlier = definition.clone();
        definition.set_values(&scenario, &start.settings);
        start.notes.extend(definition.describe_changes(&earlier));
        // The user may have moved the scenario file since the last run, so we store its present
        // name and path.
        if let (Some(given), Some(source)) = (&options.source, &mut definition.source)
            && given.checksum == source.checksum
            && (given.checksum.is_some() || given.path.is_some())
        {
            *source = given.clone();
        }
        Ok(Self {
            start,
            scenario,
            progress,
            definition,
            previous: PreviousScenario::Continued,
            interrupted,
            restarted: BTreeSet::new(),
        })
    }
}

/// Checks that `run` can read the stored scenario, if there is one. May block.
///
/// # Errors
/// If the store can't be read, or the scenario is damaged or of a newer release.
pub fn check_stored_scenario(store: &dyn Metastorage) -> Result<(), StartError> {
    StoredScenario::read(store, &Settings::default(), &StartOptions::default()).map(drop)
}

fn plan_cluster(
    store: &dyn Metastorage,
    given: &Settings,
    options: &StartOptions,
    environment: &dyn Environment,
) -> Result<Start, StartError> {
    let surroundings = Scenario::from_settings(given)?.surroundings();
    Start::plan_simulation(store, given, surroundings, options.may_resize, environment)
}

/// Validates a scenario without the operations that are over. Those may name a node that the
/// cluster no longer has.
fn validate_remaining(scenario: &Scenario, progress: &Progress) -> Result<(), ScenarioError> {
    let remaining = Scenario {
        operations: progress.remaining(scenario),
        ..scenario.clone()
    };
    remaining.validate().map_err(|error| match error {
        ScenarioError::Operation(reason) => ScenarioError::Operation(format!(
            "stored {reason}. To end the stored operations, add --end-operations"
        )),
        error => error,
    })?;
    remaining.validate_for_real_store()
}

/// The scenario that an earlier run has stored.
struct StoredScenario {
    definition: Definition,
    progress: Progress,
    /// The definition, parsed as a scenario. Its cluster settings are only the defaults, because
    /// the real ones are in the cluster record.
    scenario: Scenario,
}

impl StoredScenario {
    /// Returns `None` if the cluster has no definition. May block.
    fn read(
        store: &dyn Metastorage,
        given: &Settings,
        options: &StartOptions,
    ) -> Result<Option<Self>, StartError> {
        let catalog = read_catalog(store)?;
        let record = catalog.as_ref().map(Catalog::record);
        let started_at = record.map_or(ClusterTime::ZERO, |record| record.settings.operations_from);
        let to_start_error = |error| match error {
            ReadError::Record(error) if error.is_loss() => {
                StartError::DamagedScenario(error.to_string())
            }
            error => error.into(),
        };
        let definition: Option<Definition> =
            scenario::read(store, DEFINITION_KEY).map_err(to_start_error)?;
        let (definition, progress) = match (definition, record) {
            // A start stores the cluster record before the definition. If it was killed in between,
            // the stored definition is that of an earlier scenario, and is ignored. No operation of
            // the new scenario has run then.
            (Some(definition), _) if definition.started_at != started_at => return Ok(None),
            (Some(definition), _) => {
                let progress = scenario::read(store, PROGRESS_KEY).map_err(to_start_error)?;
                (definition, progress)
            }
            (None, Some(record)) => {
                let time = read_time(store, None)?.map_or(started_at, HybridTimestamp::time);
                match earlier_workload::read(record, time, options.source.as_ref(), given)? {
                    Some((definition, progress)) => (definition, Some(progress)),
                    None => return Ok(None),
                }
            }
            (None, None) => return Ok(None),
        };
        let scenario = definition.to_scenario().map_err(|error| {
            StartError::Newer(format!(
                "the stored scenario needs a newer release ({error})"
            ))
        })?;
        // The progress may only name operations that the definition has. A run without a scenario
        // is exempt, because its operations are not stored.
        let fits =
            |progress: &Progress| definition.source.is_none() || progress.belongs_to(&scenario);
        match progress.filter(fits) {
            Some(progress) => Ok(Some(Self {
                definition,
                progress,
                scenario,
            })),
            None => Err(StartError::DamagedScenario(
                "its position is missing".to_owned(),
            )),
        }
    }

    /// Whether the new run continues this stored scenario. It does if the user has given the same
    /// scenario again or no scenario at all, and has not asked to end it.
    fn is_continued_by(
        &self,
        given: &Settings,
        options: &StartOptions,
    ) -> Result<bool, ScenarioError> {
        let Some(stored_source) = &self.definition.source else {
            return Ok(false);
        };
        let added = &self.definition.added_operations;
        let adds_others =
            !options.added_operations.is_empty() && options.added_operations != *added;
        if options.ends_scenario || adds_others {
            return Ok(false);
        }
        let mut own = self.scenario.operations.clone();
        own.truncate(own.len().saturating_sub(added.len()));
        let has_same_operations = Scenario::from_settings(given)?.operations == own;
        let source = options.source.as_ref();
        Ok(match source.filter(|source| source.checksum.is_some()) {
            // A scenario was given, and must be the stored one. If `--config` overrides its
            // operations, these must be the stored ones too.
            Some(source) => {
                source.is_same_scenario(stored_source)
                    && (given.origin("operation") < Origin::Config || has_same_operations)
            }
            None => !given.is_given("operation") || has_same_operations,
        })
    }

    /// Whether the user has given the file of this stored scenario again before the scenario has
    /// ended, and without asking to end it. The caller has already found that the contents differ,
    /// so the file was edited, and the user must choose a version.
    fn is_changed_before_end(&self, options: &StartOptions) -> bool {
        let sources = options.source.as_ref().zip(self.definition.source.as_ref());
        sources.is_some_and(|(given, stored)| given.is_same_file(stored))
            && !options.ends_scenario
            && !self.progress.has_ended(&self.scenario)
    }

    /// The given settings without those that the first run has applied. Applying them again would
    /// undo what flags and operations have changed since, for example by `add-node`.
    fn without_applied(
        &self,
        given: &Settings,
        options: &StartOptions,
    ) -> Result<Settings, ScenarioError> {
        let mut rest = given.clone();
        rest.remove("operation");
        let source = options.source.as_ref();
        if source.is_some_and(|source| source.checksum.is_some()) {
            for key in keys().filter(|key| given.origin(key.name) <= Origin::File) {
                rest.remove(key.name);
            }
        }
        let original = &self.definition.original;
        let mut config = given.to_config()?;
        if config.cluster.nodes as usize == original.nodes.len() {
            rest.remove("nodes");
        }
        if self.scenario.has_any(&[Action::ScaleTimings]) {
            let requested = serde_json::json!(config);
            config.timings = original.timings;
            config.failures.detection = original.detection;
            let first = serde_json::json!(config);
            let scaled = keys().filter(|key| key.section == "timings" || key.name == "detection");
            for key in scaled.filter(|key| key.read(&requested) == key.read(&first)) {
                rest.remove(key.name);
            }
        }
        Ok(rest)
    }

    /// Describes the end of this scenario at a start that does not continue it.
    fn end(&self) -> PreviousScenario {
        let Some(source) = &self.definition.source else {
            return PreviousScenario::OnlyWorld;
        };
        PreviousScenario::Ended {
            name: source.name.clone(),
            position: self.progress.position,
            has_remaining_operations: self.has_remaining_operations(),
        }
    }

    fn has_remaining_operations(&self) -> bool {
        !self.progress.has_ended(&self.scenario)
            && !self.progress.remaining(&self.scenario).is_empty()
    }
}
