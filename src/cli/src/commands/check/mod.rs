//! `leasehold check`: simulates a scenario with many seeds and checks its invariants.
//!
//! The runs of one scenario with different seeds are called a *campaign*. The simulator crate runs
//! them. This module builds the scenario from the command line, starts the campaign or replays one
//! seed, and has the faults of a violation reduced to those that cause it. The submodules print the
//! progress and the results.

mod expectations;
mod failure;
mod metrics;
mod outages;
mod page;
mod progress;
mod report;
mod stores;
mod verdict;

use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::available_parallelism;
use std::time::Duration;

use clap::{ArgGroup, Args};
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::duration::duration_text;
use leasehold_metadata::config::Origin;
use leasehold_scenario::{Action, Operation, Scenario, Source, keys};
use leasehold_sim::campaign::{
    Campaign, CampaignSummary, DEFAULT_SEEDS, RunResult, run_duration, set_run_duration,
};
use leasehold_sim::seed_chart::{BarKind, SeedChart};
use leasehold_sim::shrink::shrink;
use leasehold_sim::transcript::Filter;
use leasehold_text::duration;

use crate::args::operations::{
    EARLIER_OR_LONGER, OperationArgs, warn_of_operations_before_their_node,
};
use crate::args::shell::{flag, quoted};
use crate::args::user_settings::UserSettings;
use crate::commands::check::failure::Failure;
use crate::commands::check::page::SeedPage;
use crate::commands::check::progress::{Progress, explain, print_transcript};
use crate::commands::check::report::{CampaignInfo, ViolationReport};
use crate::commands::check::stores::SimulatedStore;
use crate::commands::check::verdict::{Demands, Verdict, has_random_faults, store_majority};
use crate::commands::scenarios;
use crate::output::basis::{Basis, ClusterArgs, SIMULATED};
use crate::output::{self, CommandError, file, live, print_message, warn};
use crate::signals::EndSignal;

/// If a run is too long for its page, the page shows this much before and after a failure.
const TIME_AROUND_FAILURE: Duration = Duration::from_secs(60);

/// Check under simulated faults that no lease is lost or held twice
///
/// The command simulates a cluster many times, as fast as possible. Each run has a seed, the number
/// from which all its random choices follow. After each event, the checker verifies the invariants:
/// rules such as "two nodes never serve the same partition at the same time".
///
/// At the first violation of an invariant, the checker removes the faults that are not needed to
/// cause it. It then explains the violation, saves a scenario file that replays it, and exits with
/// code 1. With --keep-going, it runs all seeds first, and then does this for each violation.
///
/// The exit code is also 1 if a measured value is outside the limits of an `[[expect]]` table in
/// the scenario, or if the runs leave something open: a fault that you asked for never happened, no
/// seed could check availability, or partitions were still not served at the end.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("view").args(["trace", "html"]).multiple(true)))]
#[command(group(ArgGroup::new("file").args(["save", "html"]).multiple(true)))]
#[command(after_help = "Examples:
  leasehold check                              600 seeds of the scenario swarm
  leasehold check --seeds 10000 --jobs 2       10,000 of them, on two threads
  leasehold check --keep-going                 lists all seeds with a violation
  leasehold check --all                        with all measurements
  leasehold check --for 1h --seeds 10          ten seeds of an hour each
  leasehold check --time-limit 10m             as many seeds as fit in that time
  leasehold check day                          a scenario with a fixed schedule
  leasehold check failover --histograms        the lengths of the outages
  leasehold check beyond-skew --html v.html    a violation on a time axis
  leasehold check --store sled                 on disk instead of in memory
  leasehold check --replay 17 --save 17.toml   saves the faults of seed 17
  leasehold check --replay 17 --trace --group table/1/0 --from 90s
  leasehold check --nodes 5 --lease-interval 10s
  leasehold check my.toml --json
  leasehold check --data mine --do 'crash-node node-2'
  leasehold check --url http://127.0.0.1:7117 --do 'crash-node a'
  leasehold check --do 'pause-driver for 3s at 1m every 61s'")]
pub(crate) struct Check {
    /// Scenario to simulate: a built-in name (see `leasehold scenarios`) or a file [default:
    /// swarm, or a cluster without other faults if you give --do or --config]
    scenario: Option<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    operations: OperationArgs,
    /// Seeds to run: the first N, or a range. Seeds count from 0. The range A..B excludes B, and
    /// A..=B includes it [default: 600, or the scenario's seed if its faults are not random]
    #[arg(long, value_name = "N|A..B", value_parser = parse_seeds,
        conflicts_with_all = ["replay", "trace", "save"])]
    seeds: Option<Range<u64>>,
    /// Cluster time to simulate in each run, for example 90s or 1h. The scenario's faults end
    /// shortly before the run ends [default: the scenario's duration, or 10m]
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse)]
    run_for: Option<Duration>,
    /// Stop starting new runs after this much real time, for example 90s or 10m. Without --seeds,
    /// the command runs as many seeds as fit in this time
    #[arg(long, value_name = "DURATION", value_parser = duration::parse,
        conflicts_with = "replay")]
    time_limit: Option<Duration>,
    /// Continue after a violation, and report every seed that has one
    #[arg(long, conflicts_with = "replay")]
    keep_going: bool,
    /// Exit with code 0 even if the report says NOT CHECKED
    #[arg(long, hide_short_help = true)]
    allow_unchecked: bool,
    /// Number of threads [default: the number of CPU cores]
    #[arg(long, value_name = "N", conflicts_with = "replay",
        value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Store of the simulated clusters
    #[arg(long, hide_short_help = true, value_enum, default_value_t = SimulatedStore::Memory)]
    store: SimulatedStore,
    /// Run only this seed. Each replay has exactly the same events
    #[arg(long, value_name = "SEED")]
    replay: Option<u64>,
    /// Print a transcript with one line for each event. A "guard" in it is a node's permission to
    /// serve one request. In a time such as "1.000+1 s", the "+1" is a counter that orders the
    /// events within one millisecond
    #[arg(long, requires = "replay", conflicts_with = "json")]
    trace: bool,
    /// Also write an HTML page that shows one run on a time axis: the lowest seed with a
    /// violation, or else the worst seed of a failed expectation. If only one seed runs, the
    /// page is always written
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Limit the transcript to this partition, for example table/7/3 or zone/1/0. The HTML page
    /// shows the leases of this partition [default for the page: the partition of the violation or
    /// of the failed expectation, or else the one with the longest outage]
    #[arg(long, hide_short_help = true, value_name = "GROUP", requires = "view")]
    group: Option<GroupId>,
    /// Limit the transcript to this process, for example node2, driver1 or store
    #[arg(long, hide_short_help = true, value_name = "NODE", requires = "view")]
    node: Option<String>,
    /// Start the transcript or the page at this cluster time, for example 90s
    #[arg(long, hide_short_help = true, value_name = "TIME", requires = "view", value_parser = duration::parse)]
    from: Option<Duration>,
    /// End the transcript or the page before this cluster time
    #[arg(long, hide_short_help = true, value_name = "TIME", requires = "view", value_parser = duration::parse)]
    until: Option<Duration>,
    /// Also print the measurements, the recorded outages, the injected faults and the settings. A
    /// transcript or a page then includes routine events: ticks, heartbeats and idle progress
    #[arg(long)]
    all: bool,
    /// Save the schedule of the replayed seed as a scenario file
    #[arg(long, value_name = "FILE", requires = "replay")]
    save: Option<PathBuf>,
    /// Let --save or --html replace an existing file
    #[arg(long, hide_short_help = true, requires = "file")]
    force: bool,
    /// Maximum number of extra runs that search for a shorter list of faults after a violation.
    /// With 0, the list is not shortened
    #[arg(long, hide_short_help = true, value_name = "N", default_value_t = 2000)]
    shrink: u32,
    /// Also print histograms of the measured values
    #[arg(long, hide_short_help = true, conflicts_with_all = ["json", "trace"])]
    histograms: bool,
    /// Also print how often each invariant was checked on an event that could violate it
    #[arg(long, hide_short_help = true, conflicts_with_all = ["json", "trace"])]
    invariants: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[arg(skip)]
    given: UserSettings,
}

impl Check {
    pub(crate) fn run(mut self, given: UserSettings) -> Result<(), CommandError> {
        self.given = given;
        let basis = self.basis()?;
        self.validate_page(&basis.scenario)?;
        match self.replay {
            Some(seed) => self.replay(&basis, seed),
            None => self.run_campaign(&basis),
        }
    }

    /// Name or file of the scenario. `None` if there are only the operations of `--do`.
    fn scenario_name(&self) -> Option<&str> {
        let file = self
            .given
            .scenario
            .as_deref()
            .or(self.given.config.as_deref());
        file.or(self.default_scenario())
    }

    /// The scenario of a command line without a file and without operations.
    fn default_scenario(&self) -> Option<&'static str> {
        let has_file = self.given.scenario.is_some() || self.given.config.is_some();
        (!has_file && self.operations.texts.is_empty()).then_some("swarm")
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
        let name = self.scenario_name().unwrap_or(Source::UNNAMED);
        let invalid = |error| self.given.error(error);
        self.given
            .check_timings(&settings, scenario.surroundings())?;
        scenario.validate_cluster_settings().map_err(invalid)?;
        if let Some(duration) = self.run_for {
            set_run_duration(&mut scenario, duration).map_err(|min| {
                let min = output::short_duration(min);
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
        let seeds = self.seeds(&scenario);
        let is_single_seed = self.replay.is_some() || seeds.end - seeds.start == 1;
        if settings.origin("expect") == Origin::BuiltIn
            && scenario.swarm.is_some()
            && is_single_seed
        {
            scenario
                .expectations
                .retain(|expectation| expectation.percentile.is_none());
        }
        self.store.restrict(&mut scenario);
        scenario.validate().map_err(invalid)?;
        let end = end_of_operations(&scenario);
        self.operations
            .add_to(&mut scenario, end, EARLIER_OR_LONGER)?;
        scenario
            .validate()
            .and_then(|()| self.store.validate(&scenario))
            .map_err(invalid)?;
        for operation in scenario
            .operations
            .iter()
            .filter(|operation| operation.at >= end)
        {
            warn(format!(
                "the run ends before {}: this operation never happens: {operation}",
                output::short_duration(operation.at)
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

    fn seeds(&self, scenario: &Scenario) -> Range<u64> {
        match &self.seeds {
            Some(seeds) => seeds.clone(),
            None if self.time_limit.is_some() => 0..u64::MAX,
            None if scenario.swarm.is_some() => 0..DEFAULT_SEEDS,
            None => scenario.seed..scenario.seed.saturating_add(1),
        }
    }

    fn run_campaign(&self, basis: &Basis) -> Result<(), CommandError> {
        let scenario = &basis.scenario;
        let interrupt = Interrupt::on_signal()?;
        let seeds = self.seeds(scenario);
        if seeds.is_empty() {
            return Err(CommandError::Usage(format!(
                "the highest seed can only be replayed: add --replay {}",
                seeds.start
            )));
        }
        let seed_count = seeds.end - seeds.start;
        let only_seed = (seed_count == 1).then_some(seeds.start);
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
        let info = self.campaign_info(basis, &summary, jobs, elapsed, &interrupt);
        let violations: Vec<_> = failed
            .into_iter()
            .map(|result| self.investigate(scenario, result, &interrupt.is_set))
            .collect();
        let printed = self.print(basis, &info, &summary, &violations);
        let unmet = expectations::first_unmet(&info.verdict.expectations);
        let seed = violations
            .first()
            .map(|report| report.result.seed)
            .or_else(|| unmet?.worst_seed)
            .or(only_seed);
        self.write_page(basis, seed, &info, &summary, &violations, &interrupt)?;
        exit_result(&info, &interrupt, &violations).and(printed)
    }

    /// The operations that the user has chosen. `--do` adds its operations after the scenario's.
    fn own_operations<'a>(&self, basis: &'a Basis) -> &'a [Operation] {
        let operations = &basis.scenario.operations;
        let is_saved_seed = basis.scenario.swarm.is_none() && has_random_faults(&basis.scenario);
        if is_saved_seed || basis.settings.origin("operation") == Origin::BuiltIn {
            &operations[operations.len().saturating_sub(self.operations.texts.len())..]
        } else {
            operations
        }
    }

    fn campaign_info(
        &self,
        basis: &Basis,
        summary: &CampaignSummary,
        jobs: usize,
        elapsed: Duration,
        interrupt: &Interrupt,
    ) -> CampaignInfo<'_> {
        let scenario = &basis.scenario;
        let demands = Demands {
            scenario,
            own_operations: self.own_operations(basis),
            allows_unchecked: self.allow_unchecked,
        };
        CampaignInfo {
            scenario: self.scenario_name().unwrap_or(Source::UNNAMED),
            data_flags: self.data_flags(),
            model: scenario.model,
            store_majority: store_majority(scenario, summary),
            first_driver_host: scenario
                .driver_hosts()
                .into_iter()
                .next()
                .filter(|_| scenario.swarm.is_none()),
            catalog: scenario
                .initial_state
                .as_ref()
                .map(|state| state.catalog.clone()),
            show_objects: self.cluster.flag().is_some() || !self.operations.texts.is_empty(),
            verdict: Verdict::of(&demands, summary),
            seeds: summary.seeds,
            has_random_schedule: scenario.swarm.is_some(),
            arguments: self
                .scenario
                .as_deref()
                .or(self.default_scenario())
                .map(|name| format!(" {}", quoted(name)))
                .unwrap_or_default()
                + &self.scenario_flags(),
            store_flag: match self.store {
                SimulatedStore::Memory => "",
                SimulatedStore::Sled => " --store sled",
            },
            jobs,
            elapsed,
            is_interrupted: interrupt.signal().is_some(),
            show_all: self.all,
            show_histograms: self.histograms,
            show_invariants: self.invariants,
        }
    }

    /// The given flags that change the scenario, as on the command line, each after a space.
    fn scenario_flags(&self) -> String {
        let mut flags = self.given.flags.clone();
        flags.extend(self.given.config.clone().map(|file| ("config", file)));
        flags.extend(self.cluster.flag());
        flags.extend(self.run_for.map(|time| ("for", duration_text(time))));
        flags.extend(
            self.operations
                .texts
                .iter()
                .map(|text| ("do", text.clone())),
        );
        flags
            .iter()
            .map(|(name, value)| flag(name, value))
            .collect()
    }

    /// The flags that are still needed to replay a saved scenario file, each preceded by a space.
    /// They select the existing cluster, whose leases are not in that file.
    fn data_flags(&self) -> String {
        let Some((source, place)) = self.cluster.flag() else {
            return String::new();
        };
        let replicas = self
            .given
            .flags
            .iter()
            .find(|(name, _)| *name == "replicas");
        let replicas = replicas.map(|(name, value)| flag(name, value));
        flag(source, &place) + &replicas.unwrap_or_default()
    }

    fn print(
        &self,
        basis: &Basis,
        info: &CampaignInfo<'_>,
        summary: &CampaignSummary,
        violations: &[ViolationReport],
    ) -> Result<(), CommandError> {
        expectations::warn_of_weak_limits(&info.verdict.expectations);
        if self.json {
            let mut document = report::to_json(info, summary, violations.first());
            if self.keep_going {
                document["violations"] = violations
                    .iter()
                    .map(|found| report::report_to_json(info, found))
                    .collect();
            }
            return output::print_json(&basis.add_to_json(SIMULATED, document));
        }
        output::print(&match violations.first() {
            Some(_) if self.keep_going => {
                report::describe_all_violations(info, summary, violations)
            }
            Some(violation) => violation.to_text(info),
            None => report::to_text(info, summary, basis),
        })
    }

    fn replay(&self, basis: &Basis, seed: u64) -> Result<(), CommandError> {
        let scenario = &basis.scenario;
        let drawn = scenario.for_seed(seed);
        if let Some(file) = &self.save {
            // With `--force`, the saved file may overwrite the scenario file from which it was
            // generated.
            file::check(
                file,
                self.force,
                &self.given.files.except(&["save", "scenario"]),
            )?;
            report::save_scenario(&drawn, file, self.force)?;
        }
        let interrupt = Interrupt::on_signal()?;
        let campaign = Campaign {
            scenario,
            store_factory: self.store.factory(),
            jobs: 1,
            stop: &interrupt.is_set,
        };
        let progress = Progress::start(Some(1), None);
        let result = if self.trace {
            print_transcript(&campaign, seed, self.filter(&drawn)?)?
        } else {
            campaign.run_seed(seed, &mut ())?
        };

        let mut summary = CampaignSummary::default();
        if !result.is_stopped_early {
            summary.add(result.clone());
        }
        let info = self.campaign_info(basis, &summary, 1, progress.finish(), &interrupt);
        let violation = result.violation.is_some().then(|| ViolationReport {
            explanation: explain(&drawn, self.store.factory(), &result),
            result,
            shrunk: None,
            scenario_file: None,
        });
        let printed = if self.trace {
            Ok(())
        } else {
            self.print(basis, &info, &summary, violation.as_slice())
        };
        self.write_page(
            basis,
            Some(seed),
            &info,
            &summary,
            violation.as_slice(),
            &interrupt,
        )?;
        exit_result(&info, &interrupt, violation.as_slice()).and(printed)
    }

    /// Checks `--html` and the flags that filter its page. This is done before the runs, which can
    /// take long.
    fn validate_page(&self, scenario: &Scenario) -> Result<(), CommandError> {
        let Some(file) = &self.html else {
            return Ok(());
        };
        let first = scenario.for_seed(self.replay.unwrap_or(self.seeds(scenario).start));
        self.filter(&first)?;
        if self.from.is_some_and(|from| from >= run_duration(&first)) {
            return Err(CommandError::Usage(format!(
                "--from must be before the end of the run, at {}",
                output::short_duration(run_duration(&first))
            )));
        }
        file::check(file, self.force, &self.given.files.except(&["html"]))?;
        // The scenario of a violation is saved later, under a name that is not known yet.
        if file
            .extension()
            .is_some_and(|extension| extension == "toml")
        {
            return Err(CommandError::Usage(format!(
                "--html {} could replace a saved scenario: use a name that ends with .html",
                file.display()
            )));
        }
        Ok(())
    }

    /// If `--html` is given, runs `seed` again to record its events, and writes the page. After a
    /// violation it runs the shortened list of faults, so that the page shows the same run as the
    /// report.
    fn write_page(
        &self,
        basis: &Basis,
        seed: Option<u64>,
        info: &CampaignInfo<'_>,
        summary: &CampaignSummary,
        violations: &[ViolationReport],
        interrupt: &Interrupt,
    ) -> Result<(), CommandError> {
        let Some(file) = &self.html else {
            return Ok(());
        };
        let Some(seed) = seed else {
            warn(
                "no page is written, because no seed has failed: choose one with --replay"
                    .to_owned(),
            );
            return Ok(());
        };
        let report = violations.first();
        let failure = Failure::of(&info.verdict.expectations);
        let drawn = basis.scenario.for_seed(seed);
        let mut filter = self.filter(&drawn)?;
        let affected = match report {
            Some(report) => report.violation().and_then(|violation| violation.group),
            None => expectations::first_unmet(&info.verdict.expectations)
                .and_then(|result| result.worst_moment?.group)
                .or(summary.measures.worst_moments.most_affected_group()),
        };
        filter.group = filter
            .group
            .or(affected)
            .or_else(|| drawn.catalog().groups().next());
        let shrunk = report.and_then(|report| report.shrunk.as_ref());
        let scenario = shrunk.map_or(&drawn, |shrunk| &shrunk.scenario);
        if interrupt.signal().is_none() {
            print_message(&format!("running seed {seed} again to draw it"));
        }
        let record = |filter: &Filter| {
            SeedChart::record(
                scenario,
                self.store.factory(),
                filter.clone(),
                &interrupt.is_set,
            )
        };
        let mut chart = record(&filter)?;
        // The chart of a long run leaves out early bars and events, which can be those of the
        // failure. See the test `page_of_a_long_run_keeps_an_early_failure`.
        if let Some(Failure { moment, .. }) = failure
            && chart.as_ref().is_some_and(|chart| !chart.is_complete())
            && self.from.is_none()
            && self.until.is_none()
        {
            filter.from = moment.from.saturating_sub(TIME_AROUND_FAILURE);
            filter.until = Some(moment.to.saturating_add(TIME_AROUND_FAILURE));
            chart = record(&filter)?;
        }
        let Some(chart) = chart else {
            warn("no page is written, because the run was interrupted".to_owned());
            return Ok(());
        };
        if let Some(group) = self.group
            && !chart
                .bars
                .iter()
                .any(|bar| matches!(bar.kind, BarKind::Lease | BarKind::GroupOutage))
        {
            warn(format!(
                "{group} does not exist in the time that the page shows"
            ));
        }
        let page = SeedPage {
            info,
            scenario,
            filter: &filter,
            chart: &chart,
            violations,
            failure,
            summary,
            notes: basis.notes(SIMULATED).collect(),
        };
        file::write(file, page.to_html().as_bytes(), self.force)?;
        print_message(&format!("wrote {}", file.display()));
        Ok(())
    }

    /// Builds the filter for the transcript and the HTML page from `--group`, `--node`, `--from`
    /// and `--until`.
    fn filter(&self, scenario: &Scenario) -> Result<Filter, CommandError> {
        let target = self
            .node
            .as_ref()
            .map(|name| scenario.all_process_names().select(name));
        if self
            .until
            .is_some_and(|until| self.from.unwrap_or_default() >= until)
        {
            return Err(CommandError::Usage(
                "--from must be before --until".to_owned(),
            ));
        }
        if let Some(group) = self.group.filter(|group| !may_exist(*group, scenario)) {
            return Err(CommandError::Usage(format!(
                "--group: the cluster has no {group}; tables count from 1, partitions from 0"
            )));
        }
        Ok(Filter {
            group: self.group,
            target: target
                .transpose()
                .map_err(|error| CommandError::Usage(error.to_string()))?,
            from: self.from.unwrap_or_default().floor_micros(),
            until: self.until.map(Duration::floor_micros),
            include_routine: self.all,
        })
    }

    /// Removes the faults that are not needed to cause a violation, saves the result as a scenario
    /// file, and runs it again to collect the timeline for the report.
    fn investigate(
        &self,
        scenario: &Scenario,
        result: RunResult,
        stop: &AtomicBool,
    ) -> ViolationReport {
        let drawn = scenario.for_seed(result.seed);

        let shrunk = if self.shrink > 0 {
            print_message(&format!(
                "seed {} violates an invariant: searching for the faults that cause it",
                result.seed
            ));
            shrink(&drawn, self.store.factory(), self.shrink, stop)
        } else {
            None
        };
        let shortest = shrunk.as_ref().map_or(&drawn, |shrunk| &shrunk.scenario);
        ViolationReport {
            scenario_file: Some(report::save_violation(shortest, &result)),
            explanation: explain(
                shortest,
                self.store.factory(),
                shrunk
                    .as_ref()
                    .map_or(&result, |shortened| &shortened.outcome),
            ),
            result,
            shrunk,
        }
    }
}

/// The time at which operations stop: the end of the run or the scenario's `heal`, whichever comes
/// first.
fn end_of_operations(scenario: &Scenario) -> Duration {
    run_duration(scenario).min(scenario.heal.unwrap_or(Duration::MAX))
}

/// Whether a group exists at the start, or an operation may create it.
fn may_exist(group: GroupId, scenario: &Scenario) -> bool {
    match scenario.objects().get(&(group.kind(), group.object())) {
        Some(partitions) => group.partition() < *partitions,
        None => scenario
            .operations
            .iter()
            .any(|operation| operation.action == Action::CreateTables),
    }
}

fn exit_result(
    info: &CampaignInfo<'_>,
    interrupt: &Interrupt,
    violations: &[ViolationReport],
) -> Result<(), CommandError> {
    match (violations, interrupt.signal()) {
        ([], Some(signal)) => Err(CommandError::Stopped(signal)),
        ([], None) => info.verdict.to_result(),
        ([only], _) => Err(CommandError::Failed(report::describe_failed_seed(
            &only.result,
        ))),
        (several, _) => Err(CommandError::Failed(format!(
            "{} seeds violate an invariant",
            output::count(several.len() as u64)
        ))),
    }
}

/// Lets a signal such as Ctrl-C stop the runs, so that `check` can still print its report. A second
/// signal ends the process at once.
#[derive(Default)]
struct Interrupt {
    /// Tells the runs to stop. It is set by the first signal, and also if a transcript can't be
    /// written to standard output.
    is_set: AtomicBool,
    signal: OnceLock<EndSignal>,
}

impl Interrupt {
    fn on_signal() -> Result<Arc<Self>, CommandError> {
        let interrupt = Arc::new(Self::default());
        let set = interrupt.clone();
        live::handle_signals(|mut signals| async move {
            let signal = signals.wait().await;
            print_message(&format!("{signal}, ending"));
            let _ = set.signal.set(signal);
            set.is_set.store(true, Ordering::Relaxed);
            signals.wait().await.exit()
        })?;
        Ok(interrupt)
    }

    fn signal(&self) -> Option<EndSignal> {
        self.signal.get().copied()
    }
}

/// Parses `N` (0 to N - 1), `A..B` (without B) or `A..=B` (with B).
fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let number = |text: &str| {
        text.parse::<u64>().map_err(|_| {
            format!("`{text}` is not a number: write for example 1000, 7..20 or 7..=19")
        })
    };
    let (first, end) = match text.split_once("..") {
        None => (0, Some(number(text)?)),
        Some((first, last)) => match last.strip_prefix('=') {
            Some(last) => (number(first)?, number(last)?.checked_add(1)),
            None => (number(first)?, Some(number(last)?)),
        },
    };
    match end {
        Some(end) if end > first => Ok(first..end),
        Some(_) => Err("the range is empty".to_owned()),
        None => Err("the last seed is too large".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_seed_ranges() {
        assert_eq!(parse_seeds("3..7"), Ok(3..7));
        assert_eq!(parse_seeds("3..=7"), Ok(3..8));
        assert_eq!(parse_seeds("3"), Ok(0..3));
        for text in [
            "",
            "..",
            "7..3",
            "3..3",
            "a..4",
            "-1..4",
            "1...4",
            "0",
            "7..=18446744073709551615",
        ] {
            assert!(parse_seeds(text).is_err(), "{text}");
        }
    }
}
