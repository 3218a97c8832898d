//! `leasehold plan`: forecasts margins, outages and sizes of a cluster.
//!
//! The simulator crate computes the forecast from a `Trial`, which is the cluster in a state where
//! all leases are granted and no fault is active. This module builds a trial for each model, and
//! runs the simulations in parallel. With `--sweep` it does that for each combination of the values
//! of one or two settings, and calls each combination a *cell*.
//!
//! `verdict.rs` and `sweep_verdict.rs` write the opening sentences, and the other submodules print
//! the details.

mod chart;
mod page;
mod problems;
mod report;
mod settings;
mod side_by_side;
mod summary;
mod sweep;
mod sweep_report;
mod sweep_verdict;
mod verdict;

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use clap::Args;
use leasehold_embed::clock::{monotonic, wall_clock};
use leasehold_format::model::ids::{AvailabilityZone, NodeName};
use leasehold_format::model::time::{ClusterTime, MILLISECOND};
use leasehold_metadata::catalog::duration::parse_millis;
use leasehold_metadata::catalog::setting::parse_bytes;
use leasehold_metadata::config::{Origin, Surroundings};
use leasehold_scenario::{ProcessNames, Scenario};
use leasehold_sim::SimulationError;
use leasehold_sim::plan::failures::Failure;
use leasehold_sim::plan::margin::Margin;
use leasehold_sim::plan::rules::ForecastRules;
use leasehold_sim::plan::storage::{Capacity, StorageForecast};
use leasehold_sim::plan::sweep::{Cell, Point, Setting, Sweep};
use leasehold_sim::plan::tolerances::Cause;
use leasehold_sim::plan::trial::Trial;
use leasehold_text::duration;
use serde_json::{Value, json};

use crate::args::leases::LeasesArgs;
use crate::args::user_settings::UserSettings;
use crate::commands::plan::report::Report;
use crate::commands::plan::settings::{ListedSettings, StorageFlags};
use crate::commands::plan::sweep_report::SweepReport;
use crate::output::basis::{Basis, ClusterArgs, SIMULATED};
use crate::output::{
    self, CommandError, Context, StatusLineGuard, count, file, live, paragraph, print_message,
};

const STORAGE: &str = "Stored bytes";
const SWEEP: &str = "Sweep";

const DEFAULT_PAUSE: Duration = Duration::from_secs(10);

const MAX_PAUSE: Duration = Duration::from_secs(600);

/// Maximum number of partitions. Each takes about 1 kB of memory.
const MAX_PARTITIONS: u64 = 2_000_000;

/// Simulations run at the same time only while they have at most this many leases together, which
/// take about 1 GB.
const MAX_CONCURRENT_LEASES: usize = 1_000_000;

/// Interval of progress lines if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Forecast late renewals, outages after failures, and stored bytes
///
/// The answer fits on one screen. It says whether leases are renewed in time, how long the crash of
/// a node interrupts the service, how much is stored in a day, and when a limit is exceeded. The
/// worst problem comes first.
///
/// With --all, the details follow. They show how much latency, clock skew and message loss the
/// cluster tolerates, what each failure costs, and what each format stores. To compare many values
/// of a setting instead, use --sweep.
///
/// You can describe the cluster with flags, or read it from a data directory, a running driver or a
/// scenario. The operations of a scenario are left out, including those that create tables. To
/// forecast growth, use --tables-per-day.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold plan                                   a cluster with 25,000 leases
  leasehold plan --all                             the same, with all details
  leasehold plan --data mine --tables-per-day 20   a stored cluster that grows
  leasehold plan --model ignite-3,leasehold        two models side by side
  leasehold plan --model ignite-3 --sweep detection=2s..30s
  leasehold plan --sweep tables=100..10000:5,nodes=3..48:3
  leasehold plan --store-latency p50=8ms,p99=900ms,max=3s --clock-skew 50ms
  leasehold store-bench --store sled --json > disk.json
  leasehold plan --store-latency disk.json
  leasehold plan --sweep lease-interval=2s..30s,store-latency=1ms..2s \\
      --html plan.html")]
pub(crate) struct Plan {
    /// Take the settings from this scenario: a built-in name (see `leasehold scenarios`) or a file
    scenario: Option<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Nodes that form an availability zone and fail together. Repeat the flag for each
    /// availability zone. A stored cluster keeps its replicas where they are, and a new cluster
    /// spreads them [default: the cluster's availability zones, if it has any]
    #[arg(long, value_name = "NODE,…", conflicts_with = "sweep")]
    availability_zone: Vec<String>,
    /// Also simulate a node that pauses for this long [default with ignite-3: 10s]
    #[arg(long, value_name = "DURATION", value_parser = parse_pause, conflicts_with = "sweep")]
    pause: Option<Duration>,
    /// Also show the tolerances, each failure, each format and all settings. With --sweep, show
    /// all tables
    #[arg(long)]
    all: bool,
    /// Print JSON, which includes everything that --all shows
    #[arg(long)]
    json: bool,

    /// Give each lease a random age of up to this time. By default the cluster is new, as in
    /// `run`. Leases of different ages take more bytes
    #[arg(long, hide_short_help = true, help_heading = STORAGE, value_name = "DURATION", value_parser = duration::parse,
          default_value = "0s", conflicts_with_all = ["data", "url"])]
    age: Duration,
    /// Number of new tables per day. The forecast then includes their bytes, and says on which
    /// date a limit is exceeded
    #[arg(long, help_heading = STORAGE, value_name = "N", value_parser = parse_rate)]
    tables_per_day: Option<f64>,
    /// Number of new distribution zones per day, for a cluster in which only distribution zones
    /// have leases
    #[arg(long, hide_short_help = true, help_heading = STORAGE, value_name = "N", value_parser = parse_rate)]
    zones_per_day: Option<f64>,
    /// Largest request that the store accepts [default: etcd's 1.5MiB, or no limit with ignite-3]
    #[arg(long, hide_short_help = true, help_heading = STORAGE, value_name = "SIZE", value_parser = parse_bytes)]
    max_request_bytes: Option<u64>,
    /// Largest size of the store [default: etcd's 2GiB, or no limit with ignite-3]
    #[arg(long, hide_short_help = true, help_heading = STORAGE, value_name = "SIZE", value_parser = parse_bytes)]
    quota_bytes: Option<u64>,

    /// Compare many values of one or two settings. NAME is lease-interval, max-skew, detection,
    /// store-latency, network-delay, nodes or tables. Each range has N values (8 by default),
    /// which grow by a constant factor
    #[arg(long, help_heading = SWEEP, value_name = "NAME=FROM..TO[:N],…")]
    sweep: Option<Sweep>,
    /// Print CSV, with one line for each combination
    #[arg(long, help_heading = SWEEP, requires = "sweep", conflicts_with = "json")]
    csv: bool,
    /// Also write an HTML page with a heat map and a chart
    #[arg(long, help_heading = SWEEP, value_name = "FILE", requires = "sweep")]
    html: Option<PathBuf>,
    /// Let --html replace an existing file
    #[arg(long, hide_short_help = true, help_heading = SWEEP, requires = "html")]
    force: bool,
    #[command(flatten)]
    leases: LeasesArgs,
}

impl Plan {
    pub(crate) fn run(self, given: &UserSettings) -> Result<(), CommandError> {
        if let Some(file) = &self.html {
            file::check(file, self.force, &given.files.except(&["html"]))?;
        }
        let mut models = given.for_each_model()?;
        self.apply_sweep(&mut models)?;
        self.apply_leases(&mut models)?;
        let stored = self.cluster.load()?;
        if has_operations(given, &stored) {
            output::warn(
                "this forecast leaves out the operations of the scenario.\nTo include new tables, use --tables-per-day.",
            );
        }
        let bases = models.iter().map(|given| self.basis(&stored, given));
        let mut bases: Vec<_> = bases.collect::<Result<_, _>>()?;
        // If only the distribution zones have leases in one model, drop the tables in all models,
        // so that they are compared on the same leases.
        if bases
            .iter()
            .any(|basis| basis.scenario.has_only_zone_leases())
        {
            for basis in &mut bases {
                basis.scenario.cluster.tables = 0;
            }
        }
        let trials: Vec<_> = bases.iter_mut().map(|basis| self.trial(basis)).collect();
        match (&self.sweep, &bases[..], &trials[..]) {
            (None, ..) => self.print_reports(&bases, &trials),
            (Some(sweep), [basis], [trial]) => self.print_sweep(basis, trial, sweep),
            _ => Err(CommandError::Usage(
                "--sweep takes one model: run it once for each".to_owned(),
            )),
        }
    }

    /// Refuses the flags that contradict `--sweep`, and gives the cluster the largest of the swept
    /// sizes. That cluster is validated before any simulation, and decides how many of them fit
    /// into memory at a time.
    fn apply_sweep(&self, models: &mut [UserSettings]) -> Result<(), CommandError> {
        for axis in self.sweep.iter().flat_map(Sweep::axes) {
            let name = axis.setting.name();
            if models
                .iter()
                .any(|given| given.settings.origin(name) == Origin::Flag)
            {
                return Err(CommandError::Usage(format!(
                    "--{name} is also in --sweep: remove one"
                )));
            }
            let Some(largest) = axis.values.last().filter(|_| axis.setting.is_count()) else {
                continue;
            };
            if let Some((flag, _)) = self.cluster.flag() {
                return Err(CommandError::Usage(format!(
                    "--sweep can't change the {name} of the cluster of --{flag}: remove --{flag}, and describe the cluster with flags"
                )));
            }
            if axis.setting == Setting::Tables && self.leases.is_given() {
                return Err(CommandError::Usage(
                    "--leases and the tables of --sweep both set the size: remove one".to_owned(),
                ));
            }
            for given in &mut *models {
                given
                    .settings
                    .add_layer(&sweep::to_flags(&[(axis.setting, *largest)]))?;
            }
        }
        Ok(())
    }

    /// Gives the cluster of each model the size of `--leases`.
    fn apply_leases(&self, models: &mut [UserSettings]) -> Result<(), CommandError> {
        if !self.leases.is_given() {
            return Ok(());
        }
        if let Some((flag, _)) = self.cluster.flag() {
            return Err(CommandError::Usage(format!(
                "--leases can't change the cluster of --{flag}: remove one of the two"
            )));
        }
        // Compute the size once for all models. If one model has leases only for distribution
        // zones, use that one, because the others then lose their tables too.
        let has_only_zones = |given: &&UserSettings| {
            Scenario::from_settings(&given.settings)
                .is_ok_and(|scenario| scenario.has_only_zone_leases())
        };
        let Some(sized) = models.iter().find(has_only_zones).or(models.first()) else {
            return Ok(());
        };
        let mut sized = sized.settings.clone();
        self.leases.apply(&mut sized, None)?;
        let config = sized.to_config()?;
        // Build the list of tables only for a valid size, because an invalid one could be huge.
        // `Self::basis` reports an invalid size later.
        if config.validate().is_ok()
            && let Some(note) = self.leases.describe_difference(&config.new_record().tables)
        {
            print_message(&note);
        }
        sized.remove("model");
        for given in models {
            given.settings.add_layer(&sized)?;
        }
        Ok(())
    }

    /// The cluster with the given settings and without faults, validated.
    fn basis(&self, stored: &Basis, given: &UserSettings) -> Result<Basis, CommandError> {
        let basis = self.without_faults(stored.with(&given.settings)?)?;
        basis.check_effects()?;
        let surroundings = match self.sweep {
            // With `--sweep`, a clock skew above `max-skew` does not fail the command. `trial_at`
            // marks the affected combinations as invalid instead.
            Some(_) => basis.scenario.surroundings(),
            None => surroundings_with_clocks(&basis),
        };
        given.check_timings(&basis.settings, surroundings)?;
        let scenario = &basis.scenario;
        scenario.validate().map_err(|error| given.error(error))?;
        match scenario.objects().into_values().map(u64::from).sum() {
            1..=MAX_PARTITIONS => Ok(basis),
            partitions => Err(CommandError::Usage(format!(
                "the cluster has {} partitions, but this command takes 1 to {}",
                count(partitions),
                count(MAX_PARTITIONS)
            ))),
        }
    }

    /// Removes the operations of a cluster, and gives it the zones of `--availability-zone`.
    fn without_faults(&self, mut basis: Basis) -> Result<Basis, CommandError> {
        let scenario = &mut basis.scenario;
        scenario.operations = Vec::new();
        scenario.swarm = None;
        if !self.availability_zone.is_empty() {
            scenario.availability_zones = self.given_zones(&scenario.process_names())?;
        }
        Ok(basis)
    }

    /// Builds the fault-free cluster from which the simulations start. It also writes the clock
    /// skew that the forecast assumes back into the scenario, so that the report lists that value.
    fn trial(&self, Basis { scenario, settings }: &mut Basis) -> Trial {
        let clock_skew = settings
            .is_given("clock-skew")
            .then_some(scenario.clocks.max_offset);
        let trial = Trial::new(scenario, clock_skew, self.age);
        scenario.clocks.max_offset = trial.clock_skew();
        trial
    }

    /// The cluster of one combination of a sweep. It is the same as if the values of that
    /// combination were flags.
    fn trial_at(&self, basis: &Basis, point: &Point) -> Result<Trial, CommandError> {
        let mut basis = self.without_faults(basis.with(&sweep::to_flags(point))?)?;
        let config = basis.scenario.config();
        config.validate_timings(surroundings_with_clocks(&basis))?;
        basis.scenario.validate()?;
        Ok(self.trial(&mut basis))
    }

    /// The availability zones that the user has given with `--availability-zone`. They are named 1,
    /// 2 and so on.
    fn given_zones(
        &self,
        names: &ProcessNames,
    ) -> Result<BTreeMap<AvailabilityZone, Vec<NodeName>>, CommandError> {
        let mut zones = BTreeMap::new();
        for (zone, number) in self.availability_zone.iter().zip(1..) {
            let indexes: Result<Vec<_>, _> = zone.split(',').map(|name| names.node(name)).collect();
            let indexes = indexes
                .map_err(|why| CommandError::Usage(format!("--availability-zone: {why}")))?;
            let nodes = names
                .nodes()
                .iter()
                .enumerate()
                .filter(|(index, _)| indexes.contains(index));
            zones.insert(
                number.to_string().into(),
                nodes.map(|(_, name)| name.clone()).collect(),
            );
        }
        Ok(zones)
    }

    /// Prints the report of one model, or those of several side by side.
    fn print_reports(&self, bases: &[Basis], trials: &[Trial]) -> Result<(), CommandError> {
        let reports = bases
            .iter()
            .zip(trials)
            .map(|(basis, trial)| self.report(basis, trial, self.failures(trial, trials)?));
        match (&reports.collect::<Result<Vec<_>, _>>()?[..], self.json) {
            ([report], true) => output::print_json(&report_json(report)),
            ([report], false) if self.all => output::print(&report_text(report)),
            (reports, true) => {
                let models: Value = reports.iter().map(report_json).collect();
                output::print_json(&json!({ "models": models }))
            }
            (reports, false) if self.all => output::print(&side_by_side::to_text(reports)),
            (reports, false) => output::print(&summary::of_reports(reports)),
        }
    }

    fn report<'a>(
        &self,
        basis: &'a Basis,
        trial: &'a Trial,
        mut failures: Vec<Failure>,
    ) -> Result<Report<'a>, CommandError> {
        let capacity = self.capacity(&trial.scenario)?;
        let hour = trial.simulate_hour().context("simulation")?;
        let margin = Margin::of(trial, &hour).context("simulation")?;
        if margin.lapses_at_p99 {
            failures.clear();
        }
        let causes: &[Cause] = if self.all || self.json {
            &Cause::ALL
        } else {
            &[]
        };
        Ok(Report {
            basis,
            trial,
            now: match self.cluster.flag() {
                Some(_) => trial.state.time.time(),
                None => wall_clock().to_cluster_time().floor_millis(),
            },
            margin,
            tolerances: simulate_all(trial, "tolerances", causes, &|cause| {
                cause.find_tolerance(trial)
            })?,
            failures: simulate_all(trial, "failures", &failures, &|failure| failure.cost(trial))?,
            storage: StorageForecast::of(trial, &hour, capacity).context("simulation")?,
            settings: self.listed_settings(basis, SIMULATED, capacity),
        })
    }

    /// The limits of the store and the daily growth of the cluster, for the forecast of when a
    /// limit is exceeded. A limit that the user has not given is the model's default.
    fn capacity(&self, scenario: &Scenario) -> Result<Capacity, CommandError> {
        if self.zones_per_day.is_some() && scenario.cluster.tables > 0 {
            let why = "--zones-per-day needs a cluster in which only distribution zones have leases: use --tables-per-day";
            return Err(CommandError::Usage(why.to_owned()));
        }
        let defaults = scenario.model.defaults(scenario.cluster.nodes);
        let tables_per_day = self
            .tables_per_day
            .filter(|_| !scenario.has_only_zone_leases());
        Ok(Capacity {
            max_request_bytes: self.max_request_bytes.or(defaults.max_request_bytes),
            quota_bytes: self.quota_bytes.or(defaults.quota_bytes),
            tables_per_day: self.zones_per_day.or(tables_per_day),
        })
    }

    /// The failures to simulate for `trial`: crashes of the busiest node, of each availability zone
    /// and of the driver, a planned stop, and possibly a pause. `all` has the trials of all
    /// compared models, which get the same kinds of failures so that their reports line up.
    fn failures(&self, trial: &Trial, all: &[Trial]) -> Result<Vec<Failure>, CommandError> {
        let node = trial.busiest_node();
        let mut failures = vec![Failure::Nodes {
            nodes: node.clone(),
        }];
        let zones = &trial.scenario.availability_zones;
        for nodes in zones.values().filter(|nodes| !nodes.is_empty()) {
            failures.push(Failure::Nodes {
                nodes: nodes.clone(),
            });
        }
        let may_have_standby = |trial: &Trial| {
            trial.scenario.can_replace_driver() || !trial.scenario.world_rules().store_runs_on_nodes
        };
        if all.iter().any(may_have_standby) {
            failures.push(Failure::DriverWithStandby);
        }
        let has_single_driver = all.iter().any(|trial| !trial.scenario.can_replace_driver());
        if has_single_driver {
            failures.push(Failure::OnlyDriver);
        }
        failures.push(Failure::PlannedStop {
            nodes: node.clone(),
        });
        let shows_pause = all
            .iter()
            .any(|trial| ForecastRules::of(trial.scenario.model).has_random_timers);
        let pause = self.pause.or(shows_pause.then_some(DEFAULT_PAUSE));
        failures.extend(pause.map(|pause| Failure::Pause { nodes: node, pause }));
        failures.dedup();
        Ok(failures)
    }

    fn print_sweep(&self, basis: &Basis, trial: &Trial, sweep: &Sweep) -> Result<(), CommandError> {
        let capacity = self.capacity(&trial.scenario)?;
        let forecast = |point: &Point| match self.trial_at(basis, point) {
            Ok(trial) => Cell::of(point, &trial, capacity),
            Err(CommandError::Usage(why) | CommandError::Failed(why)) => {
                Ok(Cell::invalid(point, why))
            }
            Err(_) => Ok(Cell::invalid(point, String::new())),
        };
        let mut cells = simulate_all(trial, "combinations", &sweep.points(), &forecast)?;
        sweep.recommend(&mut cells);
        let fixed = sweep::fixed_settings(basis, sweep)?;
        let report = SweepReport {
            basis,
            trial,
            capacity,
            sweep,
            cells,
            settings: self.listed_settings(basis, &fixed, capacity),
            fixed,
        };
        // Each output is made even if the other one fails.
        let written = self.html.as_ref().map_or(Ok(()), |file| {
            file::write(file, page::to_html(&report).as_bytes(), self.force)
        });
        let printed = if self.json {
            output::print_json(&report.to_json())
        } else if self.csv {
            output::print(&sweep::to_csv(&report.cells))
        } else if self.all {
            output::print(&report.to_text())
        } else {
            output::print(&report.to_short_text())
        };
        written.and(printed)
    }

    /// The settings in `names`, and everything else that the forecast was given.
    fn listed_settings(
        &self,
        basis: &Basis,
        names: &[&'static str],
        capacity: Capacity,
    ) -> ListedSettings {
        let flags = StorageFlags {
            age: self.age,
            tables_per_day: self.tables_per_day,
            zones_per_day: self.zones_per_day,
            max_request_bytes: self.max_request_bytes,
            quota_bytes: self.quota_bytes,
        };
        ListedSettings::new(basis, names, self.sweep.as_ref(), flags, capacity)
    }
}

/// Whether a given scenario has operations, or the stored cluster runs a scenario.
fn has_operations(given: &UserSettings, stored: &Basis) -> bool {
    let state = stored.scenario.initial_state.as_ref();
    given.settings.is_given("operation")
        || state.is_some_and(|state| {
            state.catalog.record().settings.operations_from != ClusterTime::ZERO
        })
}

/// The conditions against which the timings are validated, including a given `clock-skew`. A
/// scenario of `check` may have clocks that differ by more than `max-skew`, but a forecast may not.
fn surroundings_with_clocks(basis: &Basis) -> Surroundings {
    let mut surroundings = basis.scenario.surroundings();
    if basis.settings.is_given("clock-skew") {
        surroundings.clock_skew = basis.scenario.clocks.max_offset;
    }
    surroundings
}

/// Runs a simulation for each input, on all cores, and shows the progress. Returns the results in
/// order.
fn simulate_all<I: Sync, T: Send>(
    trial: &Trial,
    name: &str,
    inputs: &[I],
    simulate: &(dyn Fn(&I) -> Result<T, SimulationError> + Sync),
) -> Result<Vec<T>, CommandError> {
    let results: Vec<_> = inputs.iter().map(|_| Mutex::new(None)).collect();
    run_tasks(trial, name, inputs.len(), &|index| {
        if let Ok(mut result) = results[index].lock() {
            *result = Some(simulate(&inputs[index]));
        }
    });
    let results = results
        .into_iter()
        .filter_map(|result| result.into_inner().ok()?);
    results.collect::<Result<_, _>>().context("simulation")
}

/// Runs a task for each index below `total`. Not generic, so that it is compiled once.
fn run_tasks(trial: &Trial, name: &str, total: usize, task: &(dyn Fn(usize) + Sync)) {
    let cores = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let threads = cores.min(MAX_CONCURRENT_LEASES / trial.state.leases.len().max(1));
    let bar = live::progress_bar(&format!("simulated {{pos}} of {total} {name} {{wide_bar}}"));
    bar.set_length(total as u64);
    let _status_line = StatusLineGuard::new(&bar);
    let next = AtomicUsize::new(0);
    let last_line = Mutex::new(monotonic());
    let work = || {
        while let Some(index) =
            Some(next.fetch_add(1, Ordering::Relaxed)).filter(|index| *index < total)
        {
            task(index);
            bar.inc(1);
            if let Ok(mut last) = last_line.lock()
                && bar.is_hidden()
                && last.elapsed() >= LINE_INTERVAL
            {
                *last = monotonic();
                print_message(&format!("simulated {} of {total} {name}", bar.position()));
            }
        }
    };
    thread::scope(|scope| {
        for _ in 1..threads {
            scope.spawn(work);
        }
        work();
    });
}

fn parse_rate(text: &str) -> Result<f64, String> {
    let rate = text.parse().ok().filter(|rate| (0.1..=1e6).contains(rate));
    rate.ok_or_else(|| "expected a number from 0.1 to 1000000".to_owned())
}

fn parse_pause(text: &str) -> Result<Duration, String> {
    let pause = parse_millis(text)
        .ok()
        .filter(|pause| (MILLISECOND..=MAX_PAUSE).contains(pause));
    pause.ok_or_else(|| "expected a time from 1ms to 10m, in whole milliseconds".to_owned())
}

/// The JSON of a report, with the problems that its verdict names.
fn report_json(report: &Report<'_>) -> Value {
    let mut json = report.to_json();
    json["problems"] = json!(verdict::of_report(report).problems());
    json
}

/// The whole text of a forecast for one model.
fn report_text(report: &Report<'_>) -> String {
    let mut cluster = report::describe_cluster(report.trial);
    if let Some(assumptions) = verdict::assumptions(report.basis, SIMULATED) {
        cluster += &paragraph(&assumptions);
    }
    let sources = verdict::sources_of_reports(std::slice::from_ref(report));
    [
        verdict::of_report(report).text(),
        sources,
        cluster,
        report.details(),
    ]
    .join("\n")
}
