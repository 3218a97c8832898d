//! `leasehold run`: a simulated cluster.
//!
//! The drivers, nodes and network are simulated in this process, but the batches go to a real
//! store, and the dashboard and the HTTP API are the real ones. This module combines the command
//! line with the stored scenario, if there is one, and then starts the event loop through
//! [`service`](crate::commands::service).

pub(crate) mod continuation;

use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use leasehold_daemon::clock::Speed;
use leasehold_daemon::environment::SystemEnvironment;
use leasehold_daemon::state_machine::{Recovered, StateMachine};
use leasehold_format::codec::Format;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::settings::{BalancePolicy, Layout};
use leasehold_metadata::config::Origin;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::start::StartError;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::Metastorage;
use leasehold_scenario::{
    Action, InitialState, PreviousScenario, Scenario, SimulationStart, Source, StartOptions, keys,
};
use leasehold_sim::campaign::run_duration;
use leasehold_sim::plan::trial::Trial;
use leasehold_sim::plan::volume::Written;
use leasehold_sim_runtime::SimulatedCluster;
use leasehold_text::duration::{self, duration_text, short_duration};
use serde_json::json;

use crate::args::leases::LeasesArgs;
use crate::args::operations::{
    EARLIER_OR_LONGER, OperationArgs, warn_of_operations_before_their_node,
};
use crate::args::settings::has_flag;
use crate::args::shell::{flag, quoted};
use crate::args::store::STORE_HELP;
use crate::args::user_settings::UserSettings;
use crate::commands::run::continuation::Position;
use crate::commands::scenarios;
use crate::commands::service::json::ProgressJson;
use crate::commands::service::{ServiceArgs, check_new_cluster};
use crate::output::repeated_warnings::RepeatedWarnings;
use crate::output::{CommandError, bytes, counted, live, print_message, warn, wrapped_text};

/// If a run at full speed will store more bytes than this, it prints a note before it starts. sled
/// writes about three times as much to the disk.
const LARGE_RUN_BYTES: f64 = 1e9;

const DAY: Duration = Duration::from_secs(86_400);

/// Run a simulated cluster that grants and renews leases
///
/// By default, all leases are renewed every 2.5 s of cluster time, and stored as one batch in sled.
/// The summary and the dashboard show how much smaller the batches are than in the naive format.
///
/// A later run on the same data directory continues the cluster and its scenario. Settings that you
/// give replace the stored ones. To run real processes instead, see `leasehold driver`.
#[derive(Debug, Args)]
#[command(mut_arg("store", |flag| flag.help(STORE_HELP)))]
#[command(after_help = "Examples:
  leasehold run                                  25,000 leases in real time
  leasehold run --format columnar                store only the changes
  leasehold run --do 'crash-node node2 at 30s'   with a fault
  leasehold run --speed max --for 1h             an hour, as fast as possible
  leasehold run failover --speed 10 --data f     a scenario, 10 times as fast
  leasehold run --tables 2000 --change-cluster   adds tables to a stored cluster

Environment: RUST_LOG is the default of --log. NO_COLOR disables colours.")]
pub(crate) struct Run {
    /// Scenario: a built-in name (see `leasehold scenarios`) or a file
    scenario: Option<String>,
    #[command(flatten)]
    operations: OperationArgs,
    /// End the stored scenario, and start the given one from its beginning
    #[arg(long, hide_short_help = true)]
    end_operations: bool,

    /// Speed of cluster time: a multiple of real time, or max. With max, a crash can lose the
    /// last second of writes, but none that was shown as stored
    #[arg(long, value_name = "N|max", default_value = "1")]
    speed: Speed,

    /// End after this cluster time [default: with the scenario, or never]
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse)]
    run_for: Option<Duration>,

    /// Change the stored cluster to the given size and seed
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
    /// Runs the simulation until it ends or is interrupted. `flags` are the keys that a scenario
    /// file may have in addition to its settings.
    pub(crate) fn run(self, mut given: UserSettings, flags: &[&str]) -> Result<(), CommandError> {
        let repeated = RepeatedWarnings::default();
        // Hide repeated warnings only on a terminal or at full speed. Otherwise the run may be a
        // service, whose log must show each warning when it happens.
        let omits_repetitions = io::stderr().is_terminal() || self.speed == Speed::Max;
        let omitted = omits_repetitions.then(|| repeated.clone());
        let live = self.service.log.start_with(omitted)?;
        self.service.store.reject_etcd()?;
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
                live::print_summary_json(&ProgressJson::new(position, 0))?;
            }
            return Ok(());
        }
        let mut notes = Vec::from_iter(plan.start.notes.iter().map(|note| wrapped_text(note)));
        notes.extend(self.leases.describe_difference(&plan.start.record.tables));
        notes.extend(continuation::describe_start(&plan));
        if given.settings.origin("expect") >= Origin::File {
            notes.push("only `leasehold check` tests the expectations of the scenario".to_owned());
        }
        warn_of_operations_before_their_node(&plan.scenario);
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
        let place = self.service.directory();
        let place = place.map_or("memory".to_owned(), |data| data.display().to_string());
        print_message(&format!(
            "{} on {}: {} into {place}\nlistening on {}",
            counted(leases, "lease"),
            counted(settings.cluster.nodes.into(), "node"),
            describe_renewals(settings),
            context.url
        ));
        if run_for.is_none() {
            print_message("this run will not end by itself: press Ctrl-C to stop it, or use --for");
        }
        if let Some(text) = describe_large_writes(&recovered, self.speed, run_for) {
            print_message(&wrapped_text(&text));
        }
        let (event_loop, view) = self
            .service
            .event_loop(&context, recovered, "run", self.speed, run_for)?;
        context.run(event_loop, view, &repeated, self.json)
    }

    /// Works out how the run starts, without writing to the store. It adds the operations of
    /// `--do`, and gives a scenario that has a `heal` but no duration the same end as `check`
    /// would. Both depend on the settings of the stored cluster, so it plans once to get these, and
    /// then again.
    fn plan(
        &self,
        store: &dyn Metastorage,
        given: &UserSettings,
    ) -> Result<SimulationStart, CommandError> {
        let mut plan = self.plan_as_given(store, given)?;
        let adds_operations =
            !self.operations.texts.is_empty() && plan.previous != PreviousScenario::Continued;
        let scenario = &mut plan.scenario;
        let needs_duration = scenario.duration.is_none() && scenario.heal.is_some();
        if !adds_operations && !needs_duration {
            return Ok(plan);
        }
        let mut given = given.clone();
        let settings = &mut given.settings;
        if adds_operations {
            let end = self.run_for.or(scenario.duration).unwrap_or(Duration::MAX);
            let (end, advice) = match scenario.heal {
                // A longer `--for` would not help here. Unlike in `check`, it does not move the
                // scenario's `heal`, at which all operations end.
                Some(heal) if heal <= end => (heal, "give an earlier `at`"),
                _ => (end, EARLIER_OR_LONGER),
            };
            self.operations.add_to(scenario, end, advice)?;
            settings.set("operation", json!(scenario.operations), Origin::Flag);
        }
        if needs_duration {
            let duration = run_duration(scenario).next_multiple_of(Duration::from_secs(1));
            settings.set("duration", duration_text(duration), Origin::Flag);
        }
        self.plan_as_given(store, &given)
    }

    fn plan_as_given(
        &self,
        store: &dyn Metastorage,
        given: &UserSettings,
    ) -> Result<SimulationStart, CommandError> {
        let unnamed = (!self.operations.texts.is_empty()).then(Source::unnamed);
        let options = StartOptions {
            source: given.source.clone().or(unnamed),
            added_operations: self.operations.texts.clone(),
            may_resize: self.change_cluster,
            ends_scenario: self.end_operations,
        };
        let mut plan = SimulationStart::plan(store, &given.settings, &options, &SystemEnvironment)
            .map_err(|error| given.start_error(error))?;
        check_balance(&plan)?;
        // Add the delays of `--store-faults` to the simulated store instead of sleeping in real
        // time, so that they have the same effect at every `--speed`.
        let faults = self.service.store_faults.unwrap_or_default();
        let network = &mut plan.scenario.network;
        network.slow_down_store(faults.latency, faults.max_jitter);
        network
            .validate()
            .map_err(|error| CommandError::Usage(format!("with --store-faults, {error}")))?;
        Ok(plan)
    }

    /// Validates the settings of a simulated cluster that is not stored yet.
    fn check_new_simulation(&self, mut given: UserSettings) -> Result<(), CommandError> {
        self.leases.apply(&mut given.settings, None)?;
        let surroundings = Scenario::from_settings(&given.settings)?.surroundings();
        check_new_cluster(&given, surroundings)?;
        self.plan(&MemoryStore::new(), &given).map(drop)
    }
}

/// The `leasehold check` command line that simulates the same cluster and scenario. It has a flag
/// for each setting that the user has changed from the scenario's value, in this run or in an
/// earlier one.
fn check_command(plan: &SimulationStart, given: &UserSettings, flags: &[&str]) -> String {
    let source = plan.definition.source.as_ref();
    let name = source.map_or("steady", |source| &source.name);
    let mut command = "leasehold check".to_owned();
    if name != Source::UNNAMED {
        command += &format!(" {}", quoted(name));
    }
    if let Some(config) = given.config.as_deref().filter(|config| *config != name) {
        command += &flag("config", config);
    }
    let own = source.and_then(|source| scenarios::reload(source, flags));
    let own = own.unwrap_or_default();
    let changes_nodes = own.has_any(&[Action::AddNode, Action::RemoveNode]);
    for key in keys().filter(|key| has_flag("check", key)) {
        let origin = plan.start.settings.origin(key.name);
        let is_chosen = match key.name {
            // Always compare this setting, because `--store-faults` can have added delays to it
            // without the user setting it.
            "store-latency" => true,
            "nodes" if changes_nodes => origin == Origin::Flag,
            _ => origin >= Origin::Stored,
        };
        if is_chosen && key.value(&plan.scenario) != key.value(&own) {
            command += &flag(key.name, &key.text(&plan.scenario));
        }
    }
    let added = &plan.definition.added_operations;
    for text in added {
        command += &flag("do", text);
    }
    // `check` refuses an added operation that is after the end of its run.
    let operations = plan.scenario.operations.iter().rev().take(added.len());
    let latest = operations.map(|operation| operation.at).max();
    if let Some(latest) = latest.filter(|latest| *latest >= run_duration(&own)) {
        let run_for = latest.saturating_add(run_duration(&own));
        command += &flag("for", &duration_text(run_for));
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

/// A note on how many bytes the run will store, or `None` if that is not worth a note. A run
/// without deltas gets one if its format is `naive`, or if it is a long run at full speed. The
/// estimate is the one that `plan` makes.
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
