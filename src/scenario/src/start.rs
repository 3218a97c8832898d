//! [`SimulationStart`]: starts a scenario on a stored cluster, or continues the stored scenario at its position.
//!
//! The store has the scenario in two parts: its [`Definition`], which each start writes, and its [`Progress`], which each
//! operation changes.

use std::time::Duration;

use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::error::SettingError;
use leasehold_metadata::catalog::setting::to_text;
use leasehold_metadata::config::{Origin, Settings};
use leasehold_metadata::records::ReadError;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::records::scenario::{self, DEFINITION_KEY, PROGRESS_KEY};
use leasehold_metadata::start::{Environment, Start, StartError};
use leasehold_metastorage::store::Metastorage;

use crate::definition::{Definition, Source};
use crate::{Action, Operation, OriginalCluster, Progress, Scenario, ScenarioError, keys};

const CHANGED_SCENARIO: &str = "it has changed since it was started on this cluster\n\
    To continue the stored version, run the same command without this file.\n\
    To start the new version from its beginning, add --end-operations, or choose\n\
    another directory with --data.";

/// What the user asks of `leasehold run`, apart from the settings.
#[derive(Clone, Debug, Default)]
pub struct StartOptions {
    /// Where the given scenario comes from. Without a source, given operations run once and are not stored.
    pub source: Option<Source>,
    /// Whether the size of the stored cluster may change.
    pub may_resize: bool,
    /// Whether the stored scenario ends, so that a given one starts from its beginning.
    pub ends_scenario: bool,
}

/// What `leasehold run` will do. Nothing is stored until its `start` is committed.
pub struct SimulationStart {
    /// The start of the stored cluster.
    pub start: Start,
    /// The scenario to simulate, with all its operations.
    pub scenario: Scenario,
    /// The position in the scenario at which the run starts.
    pub progress: Progress,
    /// What to store of the scenario. `None` if the run has none.
    pub definition: Option<Definition>,
    /// What becomes of the scenario that was stored before.
    pub previous: PreviousScenario,
}

/// What a start does with the stored scenario.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PreviousScenario {
    /// The store has no scenario, or a damaged one that the user ends.
    Missing,
    /// The run continues the stored scenario.
    Continued {
        /// The operations that were going on when the last run stopped, and that end early.
        interrupted: Vec<Operation>,
    },
    /// The stored scenario ends, on request or because another one starts.
    Ended {
        /// Its name or file.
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
    /// As [`Start::plan_simulation`], or if the scenario is invalid, needs a simulated store, or has changed before its end.
    pub fn plan(
        store: &dyn Metastorage,
        given: &Settings,
        options: &StartOptions,
        environment: &dyn Environment,
    ) -> Result<Self, StartError> {
        let stored = match StoredScenario::read(store) {
            Err(StartError::DamagedScenario(_)) if options.ends_scenario => None,
            stored => stored?,
        };
        match stored {
            Some(stored) if stored.is_continued_by(given, options)? => {
                Self::continue_stored(store, stored, given, options, environment)
            }
            Some(stored) if stored.is_changed_before_end(options) => {
                Err(SettingError(CHANGED_SCENARIO.to_owned()).into())
            }
            stored => Self::start_new(store, stored, given, options, environment),
        }
    }

    fn start_new(
        store: &dyn Metastorage,
        stored: Option<StoredScenario>,
        given: &Settings,
        options: &StartOptions,
        environment: &dyn Environment,
    ) -> Result<Self, StartError> {
        let mut start = plan_cluster(store, given, options, environment)?;
        let scenario = Scenario::from_settings(&start.settings)?;
        scenario.validate()?;
        scenario.validate_for_real_store()?;
        let mut previous = PreviousScenario::Missing;
        if let Some(stored) = stored {
            continue_time(&mut start, &stored.progress);
            previous = stored.end(&start);
        }
        let definition = options.source.clone().map(|source| Definition {
            started_at: start.time,
            source,
            settings: Definition::values_of(&scenario, &start.settings),
            original: OriginalCluster {
                nodes: scenario.process_names().nodes().to_vec(),
                timings: scenario.timings,
                detection: scenario.failures.detection,
            },
        });
        if definition.is_some() {
            start.record.settings.operations_from = start.time;
        }
        Ok(Self {
            progress: Progress::new(&scenario, start.time),
            start,
            scenario,
            definition,
            previous,
        })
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
        continue_time(&mut start, &progress);
        let interrupted = progress.continue_at(start.time, &scenario, &start.record);
        validate_remaining(&scenario, &progress)?;

        let values = Definition::values_of(&scenario, &start.settings);
        for (name, new) in &values {
            if let Some(old) = definition.settings.get(name).filter(|old| *old != new) {
                let [old, new] = [old, new].map(to_text);
                start
                    .notes
                    .push(format!("changing {name} from {old} to {new}"));
            }
        }
        definition.settings = values;
        // The file may have been moved.
        if let Some(source) = &options.source
            && source.checksum == definition.source.checksum
        {
            definition.source = source.clone();
        }
        Ok(Self {
            start,
            scenario,
            progress,
            definition: Some(definition),
            previous: PreviousScenario::Continued { interrupted },
        })
    }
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

/// Lets cluster time go on from where the last run has stopped, which can be a renewal after its last write.
fn continue_time(start: &mut Start, progress: &Progress) {
    if start.config.model.rules().restricts_timings {
        start.continue_from(progress.time);
    } else {
        // These timings leave a new driver too little time to renew the leases, so it starts at the last write.
        start.continue_from(progress.time.min(start.time));
    }
}

/// Validates a scenario without the operations that are over. Those may name a node that the cluster no longer has.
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
    /// The operations and the simulated world of the definition, around a default cluster.
    scenario: Scenario,
}

impl StoredScenario {
    /// Returns `None` if the cluster has no scenario. May block.
    fn read(store: &dyn Metastorage) -> Result<Option<Self>, StartError> {
        let catalog = read_catalog(store)?;
        let started_at = catalog.map_or(ClusterTime::ZERO, |catalog| {
            catalog.record().settings.operations_from
        });
        if started_at == ClusterTime::ZERO {
            return Ok(None);
        }
        let to_start_error = |error| match error {
            ReadError::Record(error) => StartError::DamagedScenario(error.to_string()),
            error => error.into(),
        };
        let definition: Option<Definition> =
            scenario::read(store, DEFINITION_KEY).map_err(to_start_error)?;
        // A start that was killed right after it had stored the record has not run any operation.
        let Some(definition) = definition.filter(|stored| stored.started_at == started_at) else {
            return Ok(None);
        };
        let scenario = Scenario::from_settings(&definition.to_layer())
            .map_err(|error| StartError::DamagedScenario(error.to_string()))?;
        let progress: Option<Progress> =
            scenario::read(store, PROGRESS_KEY).map_err(to_start_error)?;
        match progress.filter(|progress| progress.belongs_to(&scenario)) {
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

    /// Whether the user has given this scenario again, or none.
    fn is_continued_by(
        &self,
        given: &Settings,
        options: &StartOptions,
    ) -> Result<bool, ScenarioError> {
        if options.ends_scenario {
            return Ok(false);
        }
        let has_same_operations =
            Scenario::from_settings(given)?.operations == self.scenario.operations;
        let checksum = options.source.as_ref().and_then(|source| source.checksum);
        Ok(match checksum {
            // The file of `--config` can replace the operations of a scenario.
            Some(_) => {
                checksum == self.definition.source.checksum
                    && (given.origin("operation") < Origin::Config || has_same_operations)
            }
            None => !given.is_given("operation") || has_same_operations,
        })
    }

    /// Whether a scenario that differs from this one is a new version of it, which the user may not want to start yet.
    fn is_changed_before_end(&self, options: &StartOptions) -> bool {
        let source = options.source.as_ref();
        source.is_some_and(|source| source.is_same_file(&self.definition.source))
            && !options.ends_scenario
            && !self.progress.has_ended(&self.scenario)
    }

    /// The given settings without those that the first run has applied. Applying them again would undo what flags and operations
    /// have changed since, for example by `add-node`.
    fn without_applied(
        &self,
        given: &Settings,
        options: &StartOptions,
    ) -> Result<Settings, ScenarioError> {
        let mut rest = given.clone();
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
    fn end(&self, start: &Start) -> PreviousScenario {
        let mut progress = self.progress.clone();
        progress.continue_at(start.time, &self.scenario, &start.record);
        PreviousScenario::Ended {
            name: self.definition.source.name.clone(),
            position: progress.position,
            has_remaining_operations: !progress.has_ended(&self.scenario)
                && !progress.remaining(&self.scenario).is_empty(),
        }
    }
}
