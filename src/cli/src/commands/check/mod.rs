//! `leasehold check`: simulates a scenario with many seeds and checks its invariants.
//!
//! The runs of one scenario with different seeds are called a *campaign*. The simulator crate runs
//! them. This module builds the scenario from the flags in `args.rs`, and runs the campaign.
//! `replay.rs` runs a single seed again, and has the faults of a violation reduced to those that
//! cause it. `text.rs`, `json.rs` and `page.rs` print the results.

pub(crate) mod args;
mod expectations;
mod failure;
mod json;
mod metrics;
mod outages;
mod page;
mod progress;
mod replay;
mod report;
mod stores;
mod text;
mod verdict;

use std::num::NonZeroUsize;
use std::thread::available_parallelism;
use std::time::Duration;

use leasehold_metadata::config::Origin;
use leasehold_scenario::{Scenario, keys};
use leasehold_sim::campaign::{Campaign, CampaignSummary, run_duration, set_run_duration};
use leasehold_text::duration::short_duration;

use crate::args::operations::{EARLIER_OR_LONGER, warn_of_operations_before_their_node};
use crate::args::user_settings::UserSettings;
use crate::commands::check::args::Check;
use crate::commands::check::json::CampaignJson;
use crate::commands::check::progress::{Interrupt, Progress};
use crate::commands::check::report::CampaignReport;
use crate::commands::scenarios;
use crate::output::basis::Basis;
use crate::output::{self, CommandError, count, print_message, warn};

impl Check {
    pub(crate) fn run(mut self, given: UserSettings) -> Result<(), CommandError> {
        self.given = given;
        let basis = self.basis()?;
        self.validate_page(&basis.scenario)?;
        if let (Some(seed), Some(file)) = (self.replay, &self.save) {
            self.save_seed(&basis.scenario, seed, file)?;
        }
        let interrupt = Interrupt::on_signal()?;
        let report = match self.replay {
            Some(seed) => self.replay(&basis, seed, &interrupt)?,
            None => self.run_campaign(&basis, &interrupt)?,
        };
        let printed = self.print(&report);
        self.write_page(&report, &interrupt)?;
        exit_result(&report, &interrupt).and(printed)
    }

    /// The scenario with the settings of the command line, validated.
    fn basis(&self) -> Result<Basis, CommandError> {
        let default = self
            .default_scenario()
            .map(|name| scenarios::load(name, &[]));
        let mut given = default.transpose()?.unwrap_or_default().settings;
        given.add_layer(&self.given.settings)?;
        let basis = self.cluster.load()?.with(&given)?;
        basis.check_effects()?;
        let Basis {
            mut scenario,
            settings,
        } = basis;
        let name = self.scenario_name();
        let invalid = |error| self.given.error(error);
        self.given
            .check_timings(&settings, scenario.surroundings())?;
        scenario.validate_cluster_settings().map_err(invalid)?;
        if let Some(duration) = self.run_for {
            set_run_duration(&mut scenario, duration).map_err(|min| {
                let min = short_duration(min);
                CommandError::Usage(format!(
                    "--for is too short for the scenario {name}: it needs at least {min}"
                ))
            })?;
        }
        // The expectations of a built-in scenario hold only for its own settings, so they are
        // dropped if the user has changed it.
        if settings.origin("expect") == Origin::BuiltIn && self.has_changed(name, &scenario)? {
            scenario.expectations.clear();
            if self.given.scenario.is_some() {
                print_message(&format!(
                    "the expectations of {name} are not checked, because you have changed it"
                ));
            }
        }
        // A percentile of a built-in swarm describes many seeds together. The random faults of a
        // single seed can take up most of its run.
        if settings.origin("expect") == Origin::BuiltIn
            && scenario.swarm.is_some()
            && self.only_seed(&scenario).is_some()
        {
            scenario
                .expectations
                .retain(|expectation| expectation.percentile.is_none());
        }
        self.store.restrict(&mut scenario);
        scenario.validate().map_err(invalid)?;
        // Operations stop at the end of the run or at the scenario's `heal`.
        let end = run_duration(&scenario).min(scenario.heal.unwrap_or(Duration::MAX));
        self.operations
            .add_to(&mut scenario, end, EARLIER_OR_LONGER)?;
        scenario
            .validate()
            .and_then(|()| self.store.validate(&scenario))
            .map_err(invalid)?;
        let operations = scenario.operations.iter();
        for operation in operations.filter(|operation| operation.at >= end) {
            warn(format!(
                "the run ends before {}: this operation never happens: {operation}",
                short_duration(operation.at)
            ));
        }
        warn_of_operations_before_their_node(&scenario);
        scenarios::warn_of_limited_steps(&scenario);
        Ok(Basis { scenario, settings })
    }

    /// Whether the command line has changed the built-in scenario with this name.
    fn has_changed(&self, name: &str, scenario: &Scenario) -> Result<bool, CommandError> {
        let built_in = Scenario::from_settings(&scenarios::load(name, &[])?.settings)?;
        Ok(scenario.initial_state.is_some()
            || !self.operations.texts.is_empty()
            || run_duration(scenario) != run_duration(&built_in)
            || keys()
                .filter(|key| key.name != "duration")
                .any(|key| key.value(scenario) != key.value(&built_in)))
    }

    fn run_campaign<'a>(
        &'a self,
        basis: &'a Basis,
        interrupt: &Interrupt,
    ) -> Result<CampaignReport<'a>, CommandError> {
        let scenario = &basis.scenario;
        let seeds = self.seeds(scenario);
        if seeds.is_empty() {
            return Err(CommandError::Usage(format!(
                "the highest seed can only be replayed: add --replay {}",
                seeds.start
            )));
        }
        let seed_count = seeds.end - seeds.start;
        let cores = || available_parallelism().map_or(1, NonZeroUsize::get);
        let max_jobs = usize::try_from(seed_count).unwrap_or(usize::MAX);
        let jobs = self.jobs.map_or_else(cores, usize::from).min(max_jobs);
        let campaign = Campaign {
            scenario,
            store_factory: self.store.factory(),
            jobs,
            stop: &interrupt.is_set,
        };
        let is_bounded = self.time_limit.is_none() || self.seeds.is_some();
        let mut progress = Progress::start(is_bounded.then_some(seed_count), self.time_limit);
        let should_continue = |summary: &CampaignSummary| {
            progress.show(summary);
            !progress.is_time_up()
        };
        let mut failed = Vec::new();
        let summary = if self.keep_going {
            campaign.run_all(seeds, should_continue, |result| {
                print_message(&report::describe_failed_seed(result));
                failed.push(result.clone());
            })
        } else {
            campaign.run(seeds, should_continue)
        };
        let elapsed = progress.finish();
        let summary = summary?;
        if !self.keep_going {
            failed.extend(summary.failed.clone());
        }
        failed.sort_by_key(|result| result.seed);
        let is_interrupted = interrupt.signal().is_some();
        let mut report = CampaignReport::new(self, basis, summary, jobs, elapsed, is_interrupted);
        for result in failed {
            let violation = self.investigate(scenario, result, &interrupt.is_set);
            report.violations.push(violation);
        }
        Ok(report)
    }

    fn print(&self, report: &CampaignReport<'_>) -> Result<(), CommandError> {
        if self.trace {
            return Ok(());
        }
        expectations::warn_of_weak_limits(&report.verdict.expectations);
        if self.json {
            return output::print_json(&CampaignJson::of(report));
        }
        output::print(&match report.violations.first() {
            Some(_) if self.keep_going => text::describe_all_violations(report),
            Some(violation) => violation.to_text(self),
            None => text::to_text(report),
        })
    }
}

fn exit_result(report: &CampaignReport<'_>, interrupt: &Interrupt) -> Result<(), CommandError> {
    let why = match (report.violations.as_slice(), interrupt.signal()) {
        ([], Some(signal)) => return Err(CommandError::Stopped(signal)),
        ([], None) => return verdict::to_result(&report.verdict),
        ([only], _) => report::describe_failed_seed(&only.result),
        (all, _) => format!("{} seeds violate an invariant", count(all.len() as u64)),
    };
    Err(CommandError::Failed(why))
}
