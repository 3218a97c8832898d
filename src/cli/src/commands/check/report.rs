//! The results of `check`, from which the text, the JSON and the page are made, and the commands
//! and scenario files with which a user can repeat them.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::ids::NodeName;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::rules::Model;
use leasehold_scenario::{Scenario, StoreMajority};
use leasehold_sim::campaign::RunResult;
use leasehold_sim::check::Violation;
use leasehold_sim::explanation::Explanation;
use leasehold_sim::shrink::ShrinkResult;
use leasehold_sim::verdict::Verdict;

/// What the report of `check` needs besides the results of the runs: the simulated cluster, the
/// command line, and the real time that the runs took.
pub(crate) struct CampaignInfo<'a> {
    pub scenario: &'a str,
    /// Whether each seed has faults at other times.
    pub has_random_schedule: bool,
    /// The arguments that a suggested `leasehold check` command needs to run the same scenario.
    /// Each is preceded by a space.
    pub arguments: String,
    /// The flags that select an existing cluster, each preceded by a space. A command that replays
    /// a saved scenario needs them, because the file does not contain the cluster's leases.
    pub data_flags: String,
    pub model: Model,
    /// Whether the store has kept the majority of its voters.
    pub store_majority: StoreMajority,
    /// The node on which the active driver runs at the start, if drivers run on nodes.
    pub first_driver_host: Option<NodeName>,
    /// The tables and replicas of a stored cluster.
    pub catalog: Option<Arc<Catalog>>,
    pub verdict: Verdict,
    /// The number of finished runs on which the verdict rests.
    pub seeds: u64,
    /// Whether to name the affected tables and zones.
    pub show_objects: bool,
    /// The flag that selects the store, after a space. Empty for the default.
    pub store_flag: &'static str,
    pub jobs: usize,
    pub elapsed: Duration,
    pub is_interrupted: bool,
    pub show_all: bool,
    pub show_histograms: bool,
    pub show_invariants: bool,
}

impl CampaignInfo<'_> {
    /// The command that prints all events of a seed.
    pub(crate) fn replay_command(&self, seed: u64) -> String {
        self.seed_command(seed) + " --trace"
    }

    /// The command that prints the report of a seed that was saved as a scenario file.
    pub(crate) fn file_command(&self, file: &Path, seed: u64) -> String {
        format!(
            "leasehold check {}{}{} --replay {seed}",
            file.display(),
            self.data_flags,
            self.store_flag
        )
    }

    /// The command that prints the report of one seed.
    pub(crate) fn seed_command(&self, seed: u64) -> String {
        format!(
            "leasehold check{}{} --replay {seed}",
            self.arguments, self.store_flag
        )
    }
}

/// A violation and how to reproduce it.
pub(crate) struct ViolationReport {
    pub result: RunResult,
    /// The faults and the timeline that lead to the violation. They come from the shortened run in
    /// `shrunk` if there is one, and otherwise from the original run.
    pub explanation: Explanation,
    pub shrunk: Option<ShrinkResult>,
    /// The file with the schedule, or why it could not be written. `None` for a replay.
    pub scenario_file: Option<Result<PathBuf, String>>,
}

impl ViolationReport {
    /// The violation in the run that the report shows and that its command replays.
    pub(crate) fn violation(&self) -> Option<&Violation> {
        self.shrunk
            .as_ref()
            .map_or(&self.result, |shrunk| &shrunk.outcome)
            .violation
            .as_ref()
    }

    /// The command that prints the events which lead to the violation. It runs the shortened file
    /// if there is one, else the seed.
    pub(crate) fn replay_command(&self, info: &CampaignInfo<'_>) -> String {
        let seed = self.result.seed;
        let mut command = match &self.scenario_file {
            Some(Ok(file)) => info.file_command(file, seed) + " --trace",
            // The shortened scenario could not be saved, so replay the original seed. `--group` and
            // `--from` are left out, because they would describe the shortened run.
            Some(Err(_)) => return info.replay_command(seed),
            None => info.replay_command(seed),
        };
        if let Some(violation) = self.violation() {
            if let Some(group) = violation.group {
                let _ = write!(command, " --group {group}");
            }
            let _ = write!(
                command,
                " --from {}s",
                self.explanation.relevant_from(violation).as_secs()
            );
        }
        command
    }
}

fn invariant_name(result: &RunResult) -> &'static str {
    let violation = result.violation.as_ref();
    violation.map_or("nothing", |violation| violation.invariant.name())
}

/// Names a seed and the invariant that it violates.
pub(crate) fn describe_failed_seed(result: &RunResult) -> String {
    format!("seed {} violates {}", result.seed, invariant_name(result))
}

/// The text of the scenario file that replays a violation.
pub(crate) fn violation_scenario(
    scenario: &Scenario,
    result: &RunResult,
) -> Result<String, String> {
    let mut scenario = scenario.clone();
    scenario.expectations.clear();
    scenario.description = describe_failed_seed(result);
    scenario.to_toml().map_err(|error| error.to_string())
}

/// The name of the scenario file that replays a violation, without its extension.
pub(crate) fn violation_file_stem(result: &RunResult) -> String {
    format!("violation-{}-{}", invariant_name(result), result.seed)
}
