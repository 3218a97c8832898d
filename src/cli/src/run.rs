//! `leasehold run`: a simulated cluster.

use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use leasehold_daemon::clock::Speed;
use leasehold_daemon::environment::SystemEnvironment;
use leasehold_daemon::state_machine::{Recovered, StateMachine};
use leasehold_format::codec::Format;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_metadata::catalog::settings::{BalancePolicy, Layout};
use leasehold_metadata::config::Origin;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::start::StartError;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::Metastorage;
use leasehold_scenario::{Action, InitialState, Scenario, SimulationStart, StartOptions, keys};
use leasehold_sim::plan::trial::Trial;
use leasehold_sim::plan::volume::Written;
use leasehold_sim_runtime::SimulatedCluster;
use serde_json::json;

use crate::args::given::Given;
use crate::args::leases::LeasesArgs;
use crate::args::settings::has_flag;
use crate::args::shell::{flag, quoted};
use crate::continuation::{self, Position};
use crate::live;
use crate::output::{
    CommandError, bytes, counted, print_message, short_duration, warn, wrapped_text,
};
use crate::repeated_warnings::RepeatedWarnings;
use crate::scenarios;
use crate::service::{ServiceArgs, check_new_cluster};

/// A run at full speed that stores more bytes than this says so first. sled writes about three
/// times as much to the disk.
const LARGE_RUN_BYTES: f64 = 1e9;

const DAY: Duration = Duration::from_secs(86_400);

/// Run a simulated cluster that grants and renews leases
///
/// By default, the leases of all partitions are renewed every 2.5 s of cluster time. Each renewal
/// stores them as one batch in sled, an embedded key-value store. The status line, the final
/// summary and the dashboard show how much smaller the stored data is than in the naive format.
///
/// A new cluster stores each batch whole in the compact format, as Apache Ignite does. With
/// --format columnar, it mostly stores only the changes (deltas), which are far smaller.
///
/// The cluster runs until you stop it. If you start it again with the same data directory, it
/// continues with its stored state and settings. Any settings that you give replace the stored
/// ones, but a different size or seed also needs --change-cluster.
///
/// A scenario continues at its position, with or without its name, even after a crash. Each of its
/// operations happens once. A fault that was going on when the run stopped ends early, but a node
/// stays down after crash-node.
///
/// To run real processes instead, see `leasehold driver`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold run                                  25,000 leases in real time
  leasehold run --format columnar                store only the changes
  leasehold run --speed max --for 1h             an hour, as fast as possible
  leasehold run month --speed max --data month   30 days with growth and faults
  leasehold run failover --speed 10              a scenario, 10 times as fast
  leasehold run --leases 1000 --data small       a cluster of another size
  leasehold run --tables 2000 --change-cluster   adds tables to a stored cluster
  leasehold run --requests 2000 --balance load   with clients, balanced by load
  leasehold run --config leasehold.toml --speed 10
  leasehold run my.toml --store memory --listen 127.0.0.1:0
  leasehold run --tables 40000 --data /var/lib/leasehold

In a settings file, you can use the names of the flags, the keys of a scenario,
and the key `scenario`:
  scenario = \"failover\"
  tables = 1000
  speed = 60
  listen = \"127.0.0.1:7117\"
  log-format = \"json\"

Environment: RUST_LOG is the log filter if --log is not given. NO_COLOR disables
colours in log lines. On a terminal or at full speed, a repeated warning is
printed only once, unless a log filter is given.")]
pub(crate) struct Run {
    /// Scenario: a built-in name (see `leasehold scenarios`) or a file
    scenario: Option<String>,
    /// End the stored scenario instead of continuing it. If you also name a scenario, that one
    /// starts from its beginning
    #[arg(long, hide_short_help = true)]
    end_operations: bool,

    /// Speed of cluster time: a multiple of real time, or max. With max, a crash of this process
    /// can lose the writes of the last second of real time. It never loses anything that was
    /// already shown as stored
    #[arg(long, value_name = "N|max", default_value = "1")]
    speed: Speed,

    /// End after this cluster time, for example 90s or 1h. Without this flag, a run ends with its
    /// scenario, or never
    #[arg(long = "for", value_name = "DURATION", value_parser = humantime::parse_duration)]
    run_for: Option<Duration>,

    /// Change the stored cluster to the given tables, partitions, nodes, replicas and seed. Prints
    /// what is created and dropped
    #[arg(long)]
    change_cluster: bool,
    /// Print the final summary as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    service: ServiceArgs,
    #[command(flatten)]
    leases: LeasesArgs,
}

impl Run {
    /// `flags` are the keys that a scenario file may have in addition to its settings.
    pub(crate) fn run(self, mut given: Given, flags: &[&str]) -> Result<(), CommandError> {
        let repeated = RepeatedWarnings::default();
        // The log of a service must have each warning at its time.
        let omits_repetitions = io::stderr().is_terminal() || self.speed == Speed::Max;
        let live = self
            .service
            .log
            .start_with(omits_repetitions.then(|| repeated.clone()))?;
        if self.service.store.name() == "etcd" {
            return Err(CommandError::Usage("a simulated cluster is stored in sled or in memory: for etcd use `leasehold driver`".to_owned()));
        }
        let context = self.service.prepare(self.speed, live, || {
            self.check_new_simulation(given.clone())
        })?;
        let stored = read_catalog(&*context.store.store).map_err(StartError::from)?;
        self.leases.apply(&mut given.settings, stored.as_ref())?;
        let mut context =
            context.reclaim_space(self.speed, |store| Ok(self.plan(store, &given)?.start))?;
        let store = &*context.store.store;
        let plan = self.plan(store, &given)?;
        if let Some(warning) = continuation::describe_changed_file(&plan, flags) {
            warn(warning);
        }
        let position = Position::at_start(&plan);
        if self.run_for.is_none()
            && let Some(text) = continuation::describe_end(&plan)
        {
            print_message(&text);
            if self.json {
                let summary = json!({"elapsed_ms": 0, "scenario": position.to_json()});
                live::print_summary_json(&summary)?;
            }
            return Ok(());
        }
        let mut notes: Vec<_> = plan
            .start
            .notes
            .iter()
            .map(|note| wrapped_text(note))
            .collect();
        notes.extend(self.leases.describe_difference(&plan.start.record.tables));
        notes.extend(continuation::describe_start(&plan));
        if given.settings.origin("expect") >= Origin::File {
            notes.push("only `leasehold check` tests the expectations of the scenario".to_owned());
        }
        scenarios::warn_of_limited_steps(&plan.scenario);
        let run_for = self.run_for.or(plan.progress.time_left(&plan.scenario));
        let run_for = run_for.map(|time| time.saturating_add(position.pause));
        context.position = position;
        context.check_command = check_command(&plan, &given, flags);
        let recovered = SimulatedCluster::start(plan, store, &SystemEnvironment)
            .map_err(|error| given.start_error(error))?
            .ok_or_else(|| {
                CommandError::Failed(
                    "another process has changed the stored cluster: try again".to_owned(),
                )
            })?;
        for note in &notes {
            print_message(note);
        }
        let _instance_file = self.service.write_instance_file(&mut context)?;
        if recovered.resumed {
            print_message("continuing from the stored state of the cluster");
        }
        let settings = recovered.machine.cluster().scenario();
        let leases = recovered.machine.cluster().catalog().tables().group_count();
        let place = self
            .service
            .directory()
            .map_or("memory".to_owned(), |data| data.display().to_string());
        print_message(&format!(
            "{} on {}: {} into {place}\nlistening on {}",
            counted(leases, "lease"),
            counted(settings.cluster.nodes.into(), "node"),
            describe_renewals(settings),
            context.url
        ));
        if let Some(text) = describe_large_writes(&recovered, self.speed, run_for) {
            print_message(&wrapped_text(&text));
        }
        let (event_loop, view) = self
            .service
            .event_loop(&context, recovered, "run", self.speed, run_for)?;
        context.run(event_loop, view, &repeated, self.json)
    }

    fn plan(
        &self,
        store: &dyn Metastorage,
        given: &Given,
    ) -> Result<SimulationStart, CommandError> {
        let options = StartOptions {
            source: given.source.clone(),
            may_resize: self.change_cluster,
            ends_scenario: self.end_operations,
        };
        let mut plan = SimulationStart::plan(store, &given.settings, &options, &SystemEnvironment)
            .map_err(|error| given.start_error(error))?;
        check_balance(&plan)?;
        // The delays pass in cluster time, so that they have the same effect at each speed.
        let faults = self.service.store_faults.unwrap_or_default();
        let network = &mut plan.scenario.network;
        network.slow_down_store(faults.latency, faults.max_jitter);
        network
            .validate()
            .map_err(|error| CommandError::Usage(format!("with --store-faults, {error}")))?;
        Ok(plan)
    }

    /// Validates the settings of a simulated cluster that is not stored yet.
    fn check_new_simulation(&self, mut given: Given) -> Result<(), CommandError> {
        self.leases.apply(&mut given.settings, None)?;
        let surroundings = Scenario::from_settings(&given.settings)?.surroundings();
        check_new_cluster(&given, surroundings)?;
        self.plan(&MemoryStore::new(), &given).map(drop)
    }
}

/// The command with which `check` simulates the same cluster and scenario. It has a flag for each
/// chosen setting that differs from the scenario's own, also if an earlier run has chosen it.
fn check_command(plan: &SimulationStart, given: &Given, flags: &[&str]) -> String {
    let source = plan.definition.source.as_ref();
    let name = source.map_or("steady", |source| &source.name);
    let mut command = format!("leasehold check {}", quoted(name));
    if let Some(config) = given.config.as_deref().filter(|config| *config != name) {
        command += &flag("config", config);
    }
    let own = source.and_then(|source| scenarios::reload(source, flags));
    let own = own.unwrap_or_default();
    let changes_nodes = own.has_any(&[Action::AddNode, Action::RemoveNode]);
    for key in keys().filter(|key| has_flag("check", key)) {
        let origin = plan.start.settings.origin(key.name);
        let is_chosen = match key.name {
            // It includes the delays of `--store-faults`.
            "store-latency" => true,
            "nodes" if changes_nodes => origin == Origin::Flag,
            _ => origin >= Origin::Stored,
        };
        if is_chosen && key.value(&plan.scenario) != key.value(&own) {
            command += &flag(key.name, &key.text(&plan.scenario));
        }
    }
    if plan.scenario.seed != own.seed {
        command += &flag("replay", &plan.scenario.seed.to_string());
    }
    command
}

fn describe_renewals(scenario: &Scenario) -> String {
    let format = scenario.store.format;
    let interval = short_duration(scenario.timings.renewal_interval());
    match scenario.store.layout {
        Layout::Full => format!("one {format} batch every {interval}"),
        Layout::Delta => format!("{format} with a delta every {interval}"),
    }
}

/// How much a run will store in whole batches, if that is a lot: always for `naive`, and otherwise
/// for a long run at full speed. The estimate is that of `plan`.
fn describe_large_writes(
    recovered: &Recovered<SimulatedCluster>,
    speed: Speed,
    run_for: Option<Duration>,
) -> Option<String> {
    let store = &recovered.machine.cluster().scenario().store;
    let is_naive = store.format == Format::Naive;
    let period = run_for.unwrap_or(DAY);
    if store.layout == Layout::Delta || period.is_zero() || !(is_naive || speed == Speed::Max) {
        return None;
    }
    let scenario = present_scenario(recovered);
    let trial = Trial::new(&scenario, None, Duration::ZERO);
    let storage = store.storage_format();
    let stored = Written::within(period, &scenario, &trial.state.leases, storage)?.total();
    if !is_naive && run_for.is_some() && stored <= LARGE_RUN_BYTES {
        return None;
    }
    let amount = match run_for {
        Some(time) => format!("{} in {}", bytes(stored), short_duration(time)),
        None => format!("{} in each simulated day", bytes(stored)),
    };
    let flag = if store.format == Format::Columnar {
        "--layout delta"
    } else {
        "--format columnar"
    };
    let retained = run_for.map_or(store.retain, |time| time.min(store.retain));
    Some(format!(
        "At its present size, this run stores about {amount}, and writes up to four times as much to the disk. It keeps {} of history, about {}. \
         With {flag} it stores deltas, which are far smaller.",
        short_duration(retained),
        bytes(stored * retained.div_duration_f64(period)),
    ))
}

/// The scenario of a cluster, with its present tables and its stored leases as the initial state.
fn present_scenario(recovered: &Recovered<SimulatedCluster>) -> Scenario {
    let machine = &recovered.machine;
    let mut scenario = machine.cluster().scenario().clone();
    if let Some(stored) = &recovered.state {
        scenario.initial_state = Some(Arc::new(InitialState {
            catalog: machine.catalog().clone(),
            leases: stored.batch().clone(),
            time: HybridTimestamp::from_time(machine.cluster_time(machine.now())),
        }));
    }
    scenario
}

fn check_balance(plan: &SimulationStart) -> Result<(), CommandError> {
    let scenario = &plan.scenario;
    if plan.start.settings.origin("balance") == Origin::Flag
        && scenario.balance.by == BalancePolicy::Load
        && scenario.load.requests == 0
    {
        let why = "--balance load requires --requests: without clients, nodes have no load";
        return Err(CommandError::Usage(why.to_owned()));
    }
    Ok(())
}
