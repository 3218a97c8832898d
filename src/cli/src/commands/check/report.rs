//! The results of `check`, from which the text, the JSON and the page are made, and the commands
//! and scenario files with which a user can repeat them.

use std::path::PathBuf;
use std::time::Duration;

use leasehold_metadata::catalog::Catalog;
use leasehold_scenario::{Scenario, StoreMajority};
use leasehold_sim::campaign::{CampaignSummary, RunResult};
use leasehold_sim::check::{Invariant, Violation};
use leasehold_sim::explanation::Explanation;
use leasehold_sim::shrink::ShrinkResult;
use leasehold_sim::verdict::{Demands, Verdict, store_majority};

use crate::commands::check::args::Check;
use crate::output::basis::Basis;

/// The results of a campaign, with the command line and the cluster that have led to them.
pub(crate) struct CampaignReport<'a> {
    pub args: &'a Check,
    pub basis: &'a Basis,
    pub summary: CampaignSummary,
    pub verdict: Verdict,
    /// The violations, with the lowest seed first. There are several only with `--keep-going`.
    pub violations: Vec<ViolationReport>,
    pub jobs: usize,
    /// The real time that the runs took.
    pub elapsed: Duration,
    pub is_interrupted: bool,
}

impl<'a> CampaignReport<'a> {
    /// Judges the finished runs. The caller adds the reports of their violations.
    pub(super) fn new(
        args: &'a Check,
        basis: &'a Basis,
        summary: CampaignSummary,
        jobs: usize,
        elapsed: Duration,
        is_interrupted: bool,
    ) -> Self {
        let demands = Demands {
            scenario: &basis.scenario,
            own_operations: args.own_operations(basis),
            allows_unchecked: args.allow_unchecked,
        };
        Self {
            args,
            basis,
            verdict: Verdict::of(&demands, &summary),
            summary,
            violations: Vec::new(),
            jobs,
            elapsed,
            is_interrupted,
        }
    }

    /// Whether each seed has faults at other times.
    pub(crate) const fn has_random_schedule(&self) -> bool {
        self.basis.scenario.swarm.is_some()
    }

    /// Whether the store has kept the majority of its voters.
    pub(crate) fn store_majority(&self) -> StoreMajority {
        store_majority(&self.basis.scenario, &self.summary)
    }

    /// The tables and replicas of a stored cluster.
    pub(crate) fn catalog(&self) -> Option<&Catalog> {
        Some(&self.basis.scenario.initial_state.as_ref()?.catalog)
    }

    /// The names of the invariants that the model does not promise to keep, each with the reason.
    pub(crate) fn exemptions(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let rules = self.basis.scenario.model.rules();
        Invariant::ALL
            .iter()
            .filter_map(move |invariant| Some((invariant.name(), invariant.exemption(rules)?)))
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
        let outcome = self.shrunk.as_ref().map(|shrunk| &shrunk.outcome);
        outcome.unwrap_or(&self.result).violation.as_ref()
    }

    /// The command that prints the events which lead to the violation. It runs the shortened file
    /// if there is one, else the seed.
    pub(crate) fn replay_command(&self, args: &Check) -> String {
        let seed = self.result.seed;
        let mut command = match &self.scenario_file {
            Some(Ok(file)) => args.file_command(file, seed) + " --trace",
            // The shortened scenario could not be saved, so replay the original seed. `--group` and
            // `--from` are left out, because they would describe the shortened run.
            Some(Err(_)) => return args.replay_command(seed),
            None => args.replay_command(seed),
        };
        if let Some(violation) = self.violation() {
            if let Some(group) = violation.group {
                command += &format!(" --group {group}");
            }
            let from = self.explanation.relevant_from(violation);
            command += &format!(" --from {}s", from.as_secs());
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
