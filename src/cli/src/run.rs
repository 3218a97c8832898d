//! `leasehold run`: a simulated cluster.

use std::time::Duration;

use clap::Args;
use leasehold_daemon::clock::Speed;
use leasehold_daemon::environment::SystemEnvironment;
use leasehold_format::codec::record::header_size;
use leasehold_format::codec::{Format, naive_row_size};
use leasehold_metadata::catalog::settings::{BalancePolicy, Layout};
use leasehold_metadata::config::Origin;
use leasehold_scenario::{Scenario, SimulationStart, describe_operations};
use leasehold_sim_runtime::SimulatedCluster;

use crate::args::given::Given;
use crate::output::{CommandError, bytes, counted, print_message, short_duration};
use crate::scenarios;
use crate::service::{ServiceArgs, check_new_cluster};

/// Run a simulated cluster that grants and renews leases
///
/// The leases of all partitions are renewed every 2.5 s of cluster time. Each renewal stores one
/// batch in sled: by default as a delta, with --format compact or naive whole. The status line, the summary
/// and the dashboard show the leases in the formats naive, compact and columnar side by side. The state can be
/// queried over HTTP. The cluster runs until it is stopped. When started
/// again with the same data directory, it continues with the stored state, settings and repeating
/// operations. Given settings replace the stored ones. Another size or seed is refused, unless
/// --change-cluster is given. For real processes see `leasehold driver`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold run                                  25,000 leases in real time
  leasehold run --format compact                 whole batches, as in Ignite
  leasehold run --speed max --for 1h             an hour, as fast as possible
  leasehold run failover --speed 10              a scenario, 10 times as fast
  leasehold run --tables 2000 --change-cluster   adds tables to a stored cluster
  leasehold run --requests 2000 --balance load   with clients, balanced by load
  leasehold run --config leasehold.toml --speed 10
  leasehold run my.toml --store memory --listen 127.0.0.1:0
  leasehold run --tables 40000 --data /var/lib/leasehold

A settings file has the keys of a scenario, the flags' names, and `scenario`:
  scenario = \"failover\"
  tables = 1000
  speed = 60
  listen = \"127.0.0.1:7117\"
  log-format = \"json\"

Environment: RUST_LOG is the log filter if --log is not given. NO_COLOR disables
colours in log lines.")]
pub(crate) struct Run {
    /// Scenario: a built-in name (see `leasehold scenarios`) or a file
    scenario: Option<String>,
    /// End the repeating operations of the stored cluster
    #[arg(long, hide_short_help = true, conflicts_with = "scenario")]
    end_operations: bool,

    /// Speed of cluster time: a multiple of real time, or max. With max, a crash loses at most the last second of real time, but nothing that was shown as stored
    #[arg(long, value_name = "N|max", default_value = "1")]
    speed: Speed,

    /// End after this cluster time, for example 90s or 1h [default: the scenario's, or never]
    #[arg(long = "for", value_name = "DURATION", value_parser = humantime::parse_duration)]
    run_for: Option<Duration>,

    /// Change the stored cluster to the given tables, partitions, nodes, replicas and seed. Prints
    /// what is created and dropped
    #[arg(long)]
    change_cluster: bool,
    #[command(flatten)]
    service: ServiceArgs,
}

impl Run {
    pub(crate) fn run(self, mut given: Given) -> Result<(), CommandError> {
        let live = self.service.log.start()?;
        let is_built_in = given
            .scenario
            .as_deref()
            .is_some_and(scenarios::is_built_in);
        if self.end_operations || (is_built_in && !given.settings.is_given("operation")) {
            given
                .settings
                .set("operation", serde_json::json!([]), Origin::Flag);
        }
        if self.service.store.name() == "etcd" {
            return Err(CommandError::Usage("a simulated cluster is stored in sled or in memory: for etcd use `leasehold driver`".to_owned()));
        }
        let context = self
            .service
            .prepare(self.speed, live, || check_new_simulation(&given))?;
        let store = &*context.store.store;
        let plan = SimulationStart::plan(
            store,
            &given.settings,
            self.change_cluster,
            &SystemEnvironment,
        )
        .map_err(|error| given.start_error(error))?;
        check_balance(&plan)?;
        let notes = plan.start.notes.clone();
        let has_stored_operations = plan.start.settings.origin("operation") == Origin::Stored;
        let run_for = self.run_for.or(plan.scenario.duration);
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
        if given.settings.is_given("store-latency") && self.speed != Speed::Max {
            print_message(
                "`store-latency` applies only with --speed max: at this speed the store has its\n\
                 real latency, to which --store-faults latency=TIME adds",
            );
        }
        let _instance_file = self.service.write_instance_file(&context.url)?;
        if recovered.resumed {
            print_message("continuing from the stored state of the cluster");
        }
        let settings = recovered.machine.cluster().scenario();
        if has_stored_operations && !settings.operations.is_empty() {
            let operations = describe_operations(settings);
            print_message(&format!("repeating until --end-operations: {operations}"));
        }
        let leases = recovered.machine.cluster().catalog().tables().group_count();
        if settings.store.format == Format::Naive && settings.store.layout == Layout::Full {
            print_message(&describe_naive_writes(settings, leases));
        }
        print_message(&format!(
            "{} on {}, {}, layout {}\nlistening on {}",
            counted(leases, "lease"),
            counted(settings.cluster.nodes.into(), "node"),
            settings.store.format,
            settings.store.layout.name(),
            context.url
        ));
        let (event_loop, view) = self
            .service
            .event_loop(&context, recovered, "run", self.speed, run_for)?;
        context.run(event_loop, view)
    }
}

/// How much a cluster writes that stores each batch whole in the naive format.
fn describe_naive_writes(scenario: &Scenario, leases: u64) -> String {
    let names = scenario.process_names();
    let row_sizes = names
        .nodes()
        .iter()
        .map(|name| naive_row_size(name.len(), None));
    let row_bytes = row_sizes.sum::<usize>() as f64 / names.nodes().len().max(1) as f64;
    let batch_bytes = header_size(Format::Naive) as f64 + leases as f64 * row_bytes;
    let interval = Duration::from_millis(scenario.timings.renewal_interval_ms());
    let written_in = |time: Duration| bytes(batch_bytes * time.div_duration_f64(interval));
    format!(
        "naive writes {} a renewal, {} a day, and keeps {} for {}",
        bytes(batch_bytes),
        written_in(Duration::from_secs(86_400)),
        written_in(scenario.store.retain),
        short_duration(scenario.store.retain),
    )
}

/// Validates the settings of a simulated cluster that is not stored yet.
fn check_new_simulation(given: &Given) -> Result<(), CommandError> {
    check_new_cluster(given)?;
    let scenario = Scenario::from_settings(&given.settings)?;
    let valid = scenario
        .validate()
        .and_then(|()| scenario.validate_for_real_store());
    valid.map_err(|error| given.error(error))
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
