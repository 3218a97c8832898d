//! The [`Definition`] that `leasehold run` stores of its scenario, so that a later run can continue
//! it.
//!
//! The cluster record already has the settings of the cluster. The definition adds the operations
//! and the *simulated world*: the network, the clocks and the clients. `start.rs` builds it, and
//! reads the stored one.

use std::path::PathBuf;

use leasehold_format::model::time::{ClusterTime, as_micros};
use leasehold_metadata::catalog::error::SettingError;
use leasehold_metadata::catalog::setting::{Key, Scope, to_text};
use leasehold_metadata::config::{Origin, Settings};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{OriginalCluster, Scenario, ScenarioError, key_named, keys};

/// The settings whose times count from the start of a scenario. A run without a scenario does not
/// store them.
const SCHEDULE: [&str; 3] = ["operation", "duration", "heal"];

/// The parts of a scenario that the cluster record does not have. A run without a scenario stores a
/// definition too, which then has only the settings of the simulated network, clocks and clients.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Definition {
    /// The cluster time at the start of the scenario, or zero without a scenario. A stored
    /// definition is ignored unless the cluster record has the same time in `operations_from`.
    #[serde(with = "as_micros")]
    pub started_at: ClusterTime,
    /// Where the scenario came from. `None` if the run has no scenario.
    pub source: Option<Source>,
    /// The operations and the simulated world, as in a settings file.
    pub settings: Map<String, Value>,
    /// The values of `--do`. Their operations are the last ones in `settings`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub added_operations: Vec<String>,
    /// The cluster at the start of the scenario.
    pub original: OriginalCluster,
}

/// The built-in scenario or the file that the operations of a run come from.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Source {
    /// The name or the path, as the user has written it.
    pub name: String,
    /// The absolute path. `None` for a built-in scenario or a pipe.
    pub path: Option<PathBuf>,
    /// The [checksum](Settings::checksum) of the scenario. `None` for the file of `--config`,
    /// whose settings may change from run to run. Only its operations must stay the same.
    pub checksum: Option<u32>,
    /// Whether the user has named a built-in scenario. It is false in a stored source.
    #[serde(skip)]
    pub is_built_in: bool,
}

impl Source {
    /// The name of a scenario that has only the operations of `--do`, or whose name is not known.
    pub const UNNAMED: &str = "what-if";

    /// The source of a scenario without a file or a name.
    pub fn unnamed() -> Self {
        Self {
            name: Self::UNNAMED.to_owned(),
            path: None,
            checksum: None,
            is_built_in: false,
        }
    }

    /// The checksum of the settings of a scenario file. Comments, the description and the
    /// expectations don't count, because they have no effect on a run.
    pub fn checksum_of(file: &Settings) -> u32 {
        file.checksum(keys().filter(|key| key.scope != Scope::Check && key.name != "description"))
    }

    /// Whether this given source is the scenario that was started from the `stored` one. For a
    /// built-in scenario the name is enough, because its content can differ between releases.
    pub(crate) fn is_same_scenario(&self, stored: &Self) -> bool {
        self.checksum == stored.checksum || (self.is_built_in && self.is_same_file(stored))
    }

    /// Whether both are the same file or the same built-in scenario, whatever their contents.
    pub(crate) fn is_same_file(&self, other: &Self) -> bool {
        self.path == other.path && (self.path.is_some() || self.name == other.name)
    }
}

impl Definition {
    /// The settings that a definition keeps: those that affect a run, and that the cluster record
    /// does not have.
    pub(crate) fn keys() -> impl Iterator<Item = &'static Key> {
        keys().filter(|key| {
            matches!(key.scope, Scope::Workload | Scope::World | Scope::Process)
                && !["seed", "node-names", "availability-zones"].contains(&key.name)
        })
    }

    /// Replaces the [`settings`](Self::settings) by the values of a scenario. It leaves out the
    /// settings that, according to `origins`, were neither given nor stored, and so only have their
    /// defaults.
    pub(crate) fn set_values(&mut self, scenario: &Scenario, origins: &Settings) {
        let fields = serde_json::json!(scenario);
        self.settings = Self::keys()
            .filter(|key| !origins.is_assumed(key.name))
            .filter(|key| self.source.is_some() || !SCHEDULE.contains(&key.name))
            .filter_map(|key| Some((key.name.to_owned(), key.read(&fields)?)))
            .collect();
    }

    /// Messages that tell the user which settings have changed since the `earlier` definition, or
    /// have gone back to their defaults.
    pub(crate) fn describe_changes(&self, earlier: &Self) -> Vec<String> {
        let mut notes = Vec::new();
        let mut dropped = Vec::new();
        for (name, old) in &earlier.settings {
            if name == "description" || name == "operation" {
                continue;
            }
            match self.settings.get(name) {
                Some(new) if new != old => {
                    let [old, new] = [old, new].map(to_text);
                    notes.push(format!("changing {name} from {old} to {new}"));
                }
                None if !SCHEDULE.contains(&name.as_str()) => dropped.push(name.as_str()),
                _ => {}
            }
        }
        if !dropped.is_empty() {
            notes.push(format!(
                "going back to the default of {}",
                dropped.join(", ")
            ));
        }
        notes
    }

    /// Parses the stored values. The cluster settings of the result are only the defaults. Fails
    /// for a setting or an operation that this release does not know.
    pub(crate) fn to_scenario(&self) -> Result<Scenario, ScenarioError> {
        if let Some(name) = self.settings.keys().find(|name| key_named(name).is_none()) {
            let reason = format!("unknown setting `{}`", name.escape_debug());
            return Err(SettingError(reason).into());
        }
        Scenario::from_settings(&self.to_layer())
    }

    /// The stored values as [`Settings`], on top of which the caller can add those of files and
    /// flags.
    pub(crate) fn to_layer(&self) -> Settings {
        let mut layer = Settings::default();
        for (name, value) in &self.settings {
            layer.set(name, value.clone(), Origin::Stored);
        }
        layer
    }
}
