//! `leasehold plan`: forecasts margins, outages and sizes of a cluster.

mod page;
mod report;
mod store_latency;
mod sweep;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use clap::Args;

use crate::cli::args::cluster::ClusterArgs;
use crate::cli::args::name_parser;
use crate::cli::output::{self, CommandError, Context, StatusLineGuard, count, print_message};
use crate::cli::plan::report::Report;
use crate::cli::plan::store_latency::StoreLatency;
use crate::cli::{live, scenarios, stored_cluster};
use crate::cluster::context::{MICROS_PER_MILLI, micros};
use crate::cluster::scenario::{Layout, MAX_DELAY_US, Scenario, parse_bytes};
use crate::codec::Format;
use crate::daemon::clock::{monotonic, wall_clock};
use crate::plan::cliffs::{Cause, lapses_without_fault};
use crate::plan::failures::Failure;
use crate::plan::margin::Margin;
use crate::plan::storage::{Capacity, StorageForecast};
use crate::plan::sweep::{Cell, Sweep};
use crate::plan::trial::Trial;
use crate::sim::SimulationError;

const SURROUNDINGS: &str = "Store, network and clocks";
const STORAGE: &str = "Stored bytes";
const SWEEP: &str = "Sweep";

/// Maximum number of partitions in all simulations that run at the same time. Each takes about 1 kB of memory.
const MAX_PARTITIONS: u64 = 2_000_000;

/// Interval of progress lines if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Forecast the margin of leases, the outage after failures, and the stored bytes
///
/// The cluster is that of a data directory, of a scenario without its faults, or of the flags. The
/// report shows how much time is left on a lease at its renewal, at which latency, pause, clock skew
/// and loss leases begin to lapse, what the crash of a node, a driver or an availability zone costs,
/// and when the store reaches its limits. --sweep compares many settings instead.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold plan                                    25,000 leases, default timings
  leasehold plan --data mine --tables-per-day 20    an imported cluster that grows
  leasehold plan --store-latency p50=8ms,p99=900ms,max=3s --clock-skew 50ms
  leasehold store-bench --store sled --json > disk.json
  leasehold plan --store-latency disk.json
  leasehold plan --sweep lease-interval=2s..30s,store-latency=1ms..2s --html plan.html")]
pub(crate) struct Plan {
    /// Scenario with the settings: a built-in name (see `leasehold scenarios`) or a file
    scenario: Option<String>,
    /// Use the nodes, tables and leases of this data directory. It is not changed
    #[arg(long, value_name = "DIR", conflicts_with_all = ["tables", "partitions", "nodes", "age"])]
    data: Option<PathBuf>,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Nodes that fail together. Can be repeated [default: every third node, if there are more than 3]
    #[arg(long, value_name = "NODE,…", conflicts_with = "sweep")]
    availability_zone: Vec<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,

    /// Time of a write: 20ms, or p50=5ms,p99=200ms,max=1s, or a file from `store-bench --json`
    /// [default: the scenario's, or 1ms]
    #[arg(long, help_heading = SURROUNDINGS, value_name = "LATENCY")]
    store_latency: Option<StoreLatency>,
    /// Delay of a message, one way [default: the scenario's, or up to 2ms]
    #[arg(long, help_heading = SURROUNDINGS, value_name = "DURATION", value_parser = humantime::parse_duration)]
    network_delay: Option<Duration>,
    /// Actual difference between the clocks [default: all that --max-skew allows]
    #[arg(long, help_heading = SURROUNDINGS, value_name = "DURATION", value_parser = humantime::parse_duration)]
    clock_skew: Option<Duration>,

    /// Format of batches [default: the scenario's, the data directory's, or columnar]
    #[arg(long, help_heading = STORAGE, value_name = "FORMAT")]
    format: Option<Format>,
    /// Layout of the store [default: the scenario's, the data directory's, or delta]
    #[arg(long, help_heading = STORAGE, value_name = "LAYOUT", value_parser = name_parser(Layout::ALL, Layout::name))]
    layout: Option<Layout>,
    /// How long the store keeps replaced batches [default: the scenario's, or 10m]
    #[arg(long, help_heading = STORAGE, value_name = "DURATION", value_parser = humantime::parse_duration,
          conflicts_with = "sweep")]
    retain: Option<Duration>,
    /// Maximum age of the tables. Leases of different ages take more bytes
    #[arg(long, help_heading = STORAGE, value_name = "DURATION", value_parser = humantime::parse_duration,
          default_value = "10d")]
    age: Duration,
    /// Number of new tables per day, for the dates at which limits are reached
    #[arg(long, help_heading = STORAGE, value_name = "N", value_parser = parse_rate, conflicts_with = "sweep")]
    tables_per_day: Option<f64>,
    /// Largest request that the store accepts. The default is etcd's
    #[arg(long, help_heading = STORAGE, value_name = "SIZE", value_parser = parse_bytes,
          default_value = "1.5MiB", conflicts_with = "sweep")]
    max_request_bytes: u64,
    /// Largest size of the store. The default is etcd's
    #[arg(long, help_heading = STORAGE, value_name = "SIZE", value_parser = parse_bytes,
          default_value = "2GiB", conflicts_with = "sweep")]
    quota_bytes: u64,

    /// Compare ranges of one or two of lease-interval, max-skew, store-latency and network-delay. A
    /// range has N values, by default 8, which grow by a constant factor
    #[arg(long, help_heading = SWEEP, value_name = "NAME=FROM..TO[:N],…")]
    sweep: Option<Sweep>,
    /// Print CSV, a line for each combination
    #[arg(long, help_heading = SWEEP, requires = "sweep", conflicts_with = "json")]
    csv: bool,
    /// Also write a page with a heat map and a chart
    #[arg(long, help_heading = SWEEP, value_name = "FILE", requires = "sweep")]
    html: Option<PathBuf>,
    /// Let --html replace an existing file
    #[arg(long, help_heading = SWEEP, requires = "html")]
    force: bool,
}

impl Plan {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        if let Some(file) = self
            .html
            .as_ref()
            .filter(|file| file.is_file() && !self.force)
        {
            return Err(output::already_exists(file));
        }
        let scenario = self.scenario()?;
        live::abort_on_signal()?;
        let clock_skew_ms = self
            .clock_skew
            .map(|skew| micros(skew).div_ceil(MICROS_PER_MILLI));
        let trial = Trial::new(&scenario, clock_skew_ms, self.age);
        match &self.sweep {
            Some(sweep) => self.print_sweep(&trial, sweep),
            None => self.print_report(&trial),
        }
    }

    /// The scenario with the settings of the command line, validated.
    fn scenario(&self) -> Result<Scenario, CommandError> {
        let (mut scenario, text) = scenarios::load_or_default(self.scenario.as_deref())?;
        scenario.operations.clear();
        let mut interval = None;
        if let Some(data) = &self.data {
            interval = stored_cluster::load(data, &mut scenario, &text)?;
        }
        self.cluster
            .or_lease_interval(interval)
            .apply(&mut scenario)?;
        let (store, network) = (&mut scenario.store, &mut scenario.network);
        store.format = self.format.unwrap_or(store.format);
        store.layout = self.layout.unwrap_or(store.layout);
        store.retain = self.retain.unwrap_or(store.retain);
        if let Some(latency) = self.store_latency {
            latency.apply(network);
        }
        if let Some(delay) = self.network_delay.map(micros) {
            (network.min_us, network.max_us) = (delay, delay);
        }
        for (flag, time) in [
            ("--store-latency", network.store_max_us()),
            ("--network-delay", network.max_us),
        ] {
            if time > MAX_DELAY_US {
                return Err(CommandError::Usage(format!(
                    "{flag} can be at most {}",
                    report::short_time(MAX_DELAY_US)
                )));
            }
        }
        scenario
            .validate()
            .map_err(|error| CommandError::Usage(error.to_string()))?;
        let state = scenario.initial_state.as_ref();
        let objects =
            state.map_or_else(|| scenario.cluster.objects(), |state| state.objects.clone());
        match objects.into_values().map(u64::from).sum() {
            1..=MAX_PARTITIONS => Ok(scenario),
            partitions => Err(CommandError::Usage(format!(
                "the cluster has {} partitions, but this command takes 1 to {}",
                count(partitions),
                count(MAX_PARTITIONS)
            ))),
        }
    }

    fn print_report(&self, trial: &Trial) -> Result<(), CommandError> {
        let max_skew_ms = trial.scenario.timings.max_skew_ms;
        if trial.clock_skew_ms() > max_skew_ms {
            return Err(CommandError::Usage(format!(
                "if clocks differ by more than {max_skew_ms} ms, two nodes can serve the same partition: set \
                 --max-skew to at least --clock-skew"
            )));
        }
        let mut failures = self.failures(&trial.scenario)?;
        failures.insert(0, Failure::of_busiest_node(trial));
        failures.dedup();
        if lapses_without_fault(trial).context("simulation")? {
            failures.clear();
        }
        let capacity = Capacity {
            max_request_bytes: self.max_request_bytes,
            quota_bytes: self.quota_bytes,
            tables_per_day: self.tables_per_day,
        };
        let report = Report {
            trial,
            has_given_zones: !self.availability_zone.is_empty(),
            now_ms: match self.data {
                Some(_) => trial.state.time.physical(),
                None => wall_clock() / MICROS_PER_MILLI,
            },
            margin: Margin::of(trial).context("simulation")?,
            cliffs: simulate_all(trial, "cliffs", &Cause::ALL, &|cause| {
                cause.find_cliff(trial)
            })?,
            failures: simulate_all(trial, "failures", &failures, &|failure| failure.cost(trial))?,
            storage: StorageForecast::of(trial, capacity),
        };
        match self.json {
            true => output::print_json(&report.to_json()),
            false => output::print(&report.to_text()),
        }
    }

    /// The failures of availability zones and of the driver.
    fn failures(&self, scenario: &Scenario) -> Result<Vec<Failure>, CommandError> {
        let (names, mut failures) = (scenario.process_names(), Vec::new());
        for zone in &self.availability_zone {
            let indexes: Result<Vec<_>, _> = zone.split(',').map(|name| names.node(name)).collect();
            let indexes = indexes
                .map_err(|why| CommandError::Usage(format!("--availability-zone: {why}")))?;
            let nodes = names
                .nodes()
                .iter()
                .enumerate()
                .filter(|(index, _)| indexes.contains(index));
            failures.push(Failure::Nodes(
                nodes.map(|(_, name)| name.clone()).collect(),
            ));
        }
        if failures.is_empty() && names.nodes().len() > 3 {
            failures.push(Failure::Nodes(
                names.nodes().iter().step_by(3).cloned().collect(),
            ));
        }
        failures.push(Failure::DriverWithStandby);
        failures.extend((scenario.cluster.drivers == 1).then_some(Failure::OnlyDriver));
        Ok(failures)
    }

    fn print_sweep(&self, trial: &Trial, sweep: &Sweep) -> Result<(), CommandError> {
        let mut cells = simulate_all(trial, "combinations", &sweep.points(), &|point| {
            Cell::of(trial, point)
        })?;
        sweep.recommend(&mut cells);
        let settings = report::describe_settings(trial, Some(sweep));
        // Each output is made even if the other one fails.
        let written = self.html.as_ref().map_or(Ok(()), |file| {
            output::write_file(
                file,
                page::to_html(&settings, sweep, &cells).as_bytes(),
                self.force,
            )
        });
        written.and(match (self.json, self.csv) {
            (true, _) => {
                output::print_json(&sweep::to_json(report::settings_to_json(trial), &cells))
            }
            (_, true) => output::print(&sweep::to_csv(&cells)),
            _ => output::print(&(settings + &sweep::to_text(sweep, &cells))),
        })
    }
}

/// Runs a simulation for each input, on all cores, and shows the progress. Returns the results in order.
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
    let threads = cores.min(MAX_PARTITIONS as usize / trial.state.leases.len().max(1));
    let bar = live::progress_bar(&format!("simulated {{pos}} of {total} {name} {{wide_bar}}"));
    bar.set_length(total as u64);
    let _status_line = StatusLineGuard::new(&bar);
    let (next, last_line) = (AtomicUsize::new(0), Mutex::new(monotonic()));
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
