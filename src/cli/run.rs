//! `leasehold run`: a simulated cluster, or with `--driver-only` a placement driver for one.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use clap::Args;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tracing::info;

use crate::cli::args::given::Given;
use crate::cli::args::store::StoreArgs;
use crate::cli::args::{AccessArgs, ProtocolArgs};
use crate::cli::live::{self, LogArgs};
use crate::cli::output::{
    CommandError, Context, counted, print_message, short_duration, wrapped_list,
};
use crate::cli::query::ensure_restored;
use crate::cli::scenarios;
use crate::cli::signals::Signals;
use crate::cluster::message::ClusterInfo;
use crate::cluster::scenario::{Layout, ProcessNames, Scenario};
use crate::cluster::settings::{KEYS, Origin, Persistence, Settings};
use crate::daemon::DaemonError;
use crate::daemon::clock::{ScaledClock, Speed, SpeedError};
use crate::daemon::commands::{self, Command, CommandQueue};
use crate::daemon::event_loop::EventLoop;
use crate::daemon::node_client::{self, NodeDirectory};
use crate::daemon::recovery::{
    self, ClusterMetadata, Instance, OpenStore, Overrides, StoreKind, store_path,
};
use crate::daemon::registration::Registration;
use crate::daemon::remote_driver::{NodesConnection, NodesConnector};
use crate::daemon::stored_settings::{self, UNKNOWN_RETENTION};
use crate::daemon::view::{Status, View};
use crate::exchange::packet::VersionRange;
use crate::metastorage::faulty::StoreFaults;
use crate::placement::balance::BalancePolicy;
use crate::server::auth::Access;
use crate::server::{Service, serve};

/// Run a simulated cluster that grants and renews leases
///
/// The leases of all partitions are renewed every 2.5 s of cluster time. Each renewal stores one
/// batch. The state can be queried over HTTP. The cluster runs until it is stopped. When started
/// again with the same data directory, it continues with the stored state, settings and repeating
/// operations. Given settings replace the stored ones. Another size or seed is refused, unless
/// --change-cluster is given.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold run                                     25,000 leases in real time
  leasehold run --speed max --for 1h                an hour of cluster time, as fast as possible
  leasehold run failover --speed 10                 a scenario at 10 times real time
  leasehold run my.toml --store memory --listen 127.0.0.1:0
  leasehold run --tables 40000 --data /var/lib/leasehold
  leasehold run --tables 2000 --change-cluster      more tables in the stored cluster
  leasehold run --store etcd://127.0.0.1:2379/prod  stores leases in etcd, under the prefix prod/
  leasehold run --store etcd://127.0.0.1:2379/prod --driver-only    a standby driver for it
  leasehold run --requests 2000 --balance load      simulated clients; balances leases by load
  leasehold run --external-nodes                    each node is a process: `leasehold node --help`
  leasehold run --config leasehold.toml --speed 10  settings from a file, except the speed

A settings file has the keys of a scenario, the names of the flags, and `scenario`:
  scenario = \"failover\"
  tables = 1000
  speed = 60
  listen = \"127.0.0.1:7117\"
  log-format = \"json\"

Environment: RUST_LOG is the log filter if --log is not given. NO_COLOR disables colours in log
lines.")]
pub(crate) struct Run {
    /// Scenario: a built-in name (see `leasehold scenarios`) or a file
    scenario: Option<String>,
    /// Change the stored cluster to the given tables, partitions, nodes, replicas and seed. Prints
    /// what is created and dropped
    #[arg(long)]
    change_cluster: bool,
    /// End the repeating operations of the stored cluster
    #[arg(long, conflicts_with_all = ["scenario", "driver_only"])]
    end_operations: bool,
    /// Data directory
    #[arg(long, value_name = "DIR", default_value = "leasehold-data")]
    data: PathBuf,
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    store: StoreArgs,
    /// Inject store faults: constant extra latency, random extra delay up to TIME, and percentages
    /// of failed writes (fail), lost acknowledgements (lose) and corrupted reads (corrupt)
    #[arg(long, value_name = "latency=TIME,delay=TIME,fail=N,lose=N,corrupt=N")]
    store_faults: Option<StoreFaults>,
    /// Run the nodes without a placement driver. Other processes run the drivers. Requires etcd
    #[arg(long, conflicts_with_all = ["driver_only", "drivers"])]
    no_driver: bool,
    /// Run only a placement driver, for a cluster whose nodes are in another process with the same
    /// etcd. It is a standby until the active driver fails
    #[arg(long, conflicts_with_all = ["scenario", "tables", "partitions", "nodes", "replicas", "drivers",
        "model", "lease-interval", "max-skew", "detection", "change_cluster", "format", "layout", "snapshot-every",
        "speed", "seed", "retain", "allow_faults", "exchange_version", "max_exchange_version", "host", "requests",
        "zones", "zone-partitions"])]
    driver_only: bool,
    /// Simulate no nodes. node1, node2 and so on are processes that connect (see `leasehold node`).
    /// Requires --speed 1
    #[arg(long, conflicts_with = "driver_only")]
    external_nodes: bool,
    #[command(flatten)]
    protocol: ProtocolArgs,
    /// Speed of cluster time: a multiple of real time, or max (limited only by the store)
    #[arg(long, value_name = "N|max", default_value = "1")]
    speed: Speed,
    /// End after this cluster time, for example 90s or 1h [default: the scenario's, or never]
    #[arg(long = "for", value_name = "DURATION", value_parser = humantime::parse_duration)]
    run_for: Option<Duration>,
    #[command(flatten)]
    log: LogArgs,
}

const NEEDS_SHARED_STORE: &str =
    "requires a store that several processes can use: --store etcd://HOST:PORT/PREFIX";

impl Run {
    pub(crate) fn run(self, given: Given) -> Result<(), CommandError> {
        let live = self.log.start()?;
        if self.driver_only {
            self.run_driver(&given.settings, live)
        } else {
            self.run_cluster(&self.with_implied_settings(given)?, live)
        }
    }

    /// Runs the simulated cluster, with its nodes.
    fn run_cluster(&self, given: &Given, live: bool) -> Result<(), CommandError> {
        self.check_new_cluster(given)?;
        let mut context = self.prepare(live)?;
        let (mut settings, mut notes) = (given.settings.clone(), Vec::new());
        if let Some(metadata) = ClusterMetadata::read(&*context.store.store)? {
            let stored = metadata.to_settings(&*context.store.store)?;
            settings = stored_settings::continue_with(&stored, &given.settings)?;
            notes = describe_settings(&stored, &settings, metadata.settings.is_none())?;
            for name in ["retain", "retain-sizes"] {
                if given.settings.is_given(name) && !settings.is_given(name) {
                    notes.push(format!(
                        "`{name}` of the scenario is not used: it could delete stored history"
                    ));
                }
            }
        }
        let scenario = self.scenario(&settings)?;
        if settings.is_given("store-latency") && self.speed != Speed::Max {
            notes.push(
                "`store-latency` applies only with --speed max: at this speed the store has its\n\
                 real latency, to which --store-faults latency=TIME adds"
                    .to_owned(),
            );
        }
        let has_stored_operations = settings.origin("operation") == Origin::Stored;
        let run_for = self.run_for.or(scenario.duration);
        let mut overrides = Overrides {
            settings,
            change_cluster: self.change_cluster,
            no_driver: self.no_driver,
            new_ids: false,
        };
        // Before anything is written, also to etcd.
        let changes = recovery::check_settings(&*context.store.store, &scenario, &overrides);
        let changes = changes.map_err(|error| match error {
            DaemonError::Scenario(error) if has_stored_operations && error.is_about_operation() => {
                CommandError::Usage(format!(
                    "stored {error}. To end the stored operations, add --end-operations"
                ))
            }
            DaemonError::Scenario(error) => given.error(error),
            error => error.into(),
        })?;
        let mut registration = None;
        if context.store.is_shared {
            let new = Registration::new(context.store.store.clone(), &context.url)?;
            overrides.new_ids = new.is_takeover;
            registration = Some(new);
            context.access.allow_drivers = true;
        }
        if !changes.is_empty() {
            let changes = changes.join(", ");
            print_message(&format!("change of the stored cluster: {changes}"));
        }
        let recovered = recovery::recover_cluster(&*context.store.store, scenario, overrides)?;
        for note in notes {
            print_message(&note);
        }
        let instance_file = self.write_instance_file(&context.url)?;
        if recovered.resumed {
            print_message("continuing from the stored state of the cluster");
        }
        if !recovered.grant_delay.is_zero() {
            print_message(&format!(
                "nodes may still use earlier leases: no new leases for {}, until these have expired",
                short_duration(recovered.grant_delay)
            ));
        }
        let settings = recovered.cluster.scenario();
        if has_stored_operations && !settings.operations.is_empty() {
            let operations = stored_settings::describe_operations(settings);
            print_message(&format!("repeating until --end-operations: {operations}"));
        }
        print_message(&format!(
            "{} on {}, {}, layout {}\nlistening on {}",
            counted(recovered.cluster.catalog().group_count(), "lease"),
            counted(settings.cluster.nodes.into(), "node"),
            settings.store.format,
            settings.store.layout.name(),
            context.url
        ));
        if self.external_nodes {
            self.print_connect_hint(&context.url, &settings.process_names());
        }
        let status = self.status(&context, settings, self.speed);
        let seed = settings.seed;
        let store = match self.store_faults {
            Some(faults) => context.store.clone().with_faults(faults, seed),
            None => context.store.clone(),
        };
        let view = Arc::new(View::new(context.store.store.clone(), status));
        let event_loop = EventLoop::new(recovered, store, view.clone(), self.speed, run_for)?;
        if let Some(registration) = &registration {
            registration.monitor(context.command_queue.clone());
        }
        let result = context.run(event_loop, view);
        drop(instance_file);
        if let Some(registration) = registration {
            registration.withdraw();
        }
        result
    }

    /// Runs a placement driver for nodes in another process.
    fn run_driver(&self, given: &Settings, live: bool) -> Result<(), CommandError> {
        let mut context = self.prepare(live)?;
        let token = context.access.token.as_deref();
        let connector =
            NodesConnector::new(context.store.store.clone(), token, &context.access.tls);
        let Some((connection, mut cluster_info)) = join_cluster(&mut context, &connector) else {
            print_message("ending");
            return Ok(());
        };
        cluster_info.scenario.validate_for_several_processes()?;
        if given.is_given("balance") {
            cluster_info.scenario.balance.by = given.to_scenario()?.balance.by;
        }
        let speed = cluster_info.speed.parse();
        let speed = speed.map_err(|error: SpeedError| CommandError::Failed(error.to_string()))?;
        // The clock starts here: cluster time also passes while the store is read.
        let clock = ScaledClock::new(cluster_info.time, speed);
        let store = context.store.clone();
        let recovered = recovery::join(&*store.store, &cluster_info)?;
        print_message(&format!(
            "placement driver for the nodes at {}\nlistening on {}",
            connection.url, context.url
        ));
        let status = self.status(&context, recovered.cluster.scenario(), speed);
        let view = Arc::new(View::new(store.store.clone(), status));
        let mut event_loop = EventLoop::new(recovered, store, view.clone(), speed, self.run_for)?;
        event_loop.set_clock(clock);
        let commands = context.command_queue.clone();
        (context.runtime).spawn(connector.maintain(connection, commands));
        context.run(event_loop, view)
    }

    fn print_connect_hint(&self, url: &str, names: &ProcessNames) {
        let token = self.access.token_file();
        let token = token.map(|file| format!(" --token-file {}", file.display()));
        let token = token.unwrap_or_default();
        let name = names.nodes().first().cloned().unwrap_or_default();
        let (names, first) = match names.nodes().len() {
            1 => (names.list_nodes(), "it"),
            nodes => (
                format!("{nodes} nodes, {}", names.list_nodes()),
                "the first",
            ),
        };
        print_message(&format!(
            "waiting for {names}; start {first} with: leasehold node --driver {url} --name \
             {name}{token}"
        ));
    }

    /// Catches signals, starts to listen and opens the store.
    fn prepare(&self, live: bool) -> Result<RunContext, CommandError> {
        let mut access = self.access.access()?;
        access.allow_nodes = self.external_nodes;
        let kind = self.store.kind(&self.data)?;
        let is_shared = matches!(kind, StoreKind::Etcd(_));
        for (is_set, flag) in [
            (self.driver_only, "--driver-only"),
            (self.no_driver, "--no-driver"),
        ] {
            if is_set && !is_shared {
                return Err(CommandError::Usage(format!("{flag} {NEEDS_SHARED_STORE}")));
            }
        }
        // First, so that a signal during the start also ends the process cleanly.
        let (runtime, signals) = live::start_runtime(2)?;
        let (listener, url) =
            runtime.block_on(self.access.listen(self.driver_only, &access.tls))?;
        if let Some(data) = self.store.directory(&self.data) {
            ensure_restored(data)?;
        }
        let store = recovery::open(&kind, self.speed)?;
        let (command_queue, commands) = commands::queue();
        Ok(RunContext {
            runtime,
            signals,
            listener,
            url,
            access,
            store,
            command_queue,
            commands,
            live,
        })
    }

    /// The initial status of this process. Also logs its settings.
    fn status(&self, context: &RunContext, settings: &Scenario, speed: Speed) -> Status {
        let mut status = Status {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            pid: std::process::id(),
            url: context.url.clone(),
            store: self.store.name().to_owned(),
            data: (self.store.directory(&self.data)).map(|data| data.display().to_string()),
            speed: speed.to_string(),
            seed: settings.seed,
            faults_allowed: context.access.allow_faults,
            ..Status::default()
        };
        status.set_store_settings(&settings.store);
        info!(
            seed = settings.seed,
            speed = %speed,
            store = status.store,
            "leasehold {}",
            status.version
        );
        status
    }

    /// Adds the settings that follow from other flags, so that they override the stored ones.
    fn with_implied_settings(&self, mut given: Given) -> Result<Given, CommandError> {
        let is_built_in = given
            .scenario
            .as_deref()
            .is_some_and(scenarios::is_built_in);
        let settings = &mut given.settings;
        if self.end_operations || (is_built_in && !settings.is_given("operation")) {
            settings.set("operation", serde_json::json!([]), Origin::Flag)?;
        }
        if self.external_nodes && !settings.is_given("drivers") {
            settings.set("drivers", 1, Origin::Flag)?;
        }
        Ok(given)
    }

    /// The scenario of these settings for this process. It is not validated.
    fn scenario(&self, settings: &Settings) -> Result<Scenario, CommandError> {
        let mut scenario = settings.to_scenario()?;
        if settings.origin("snapshot-every") == Origin::Flag
            && scenario.store.layout == Layout::Full
        {
            let why =
                "--snapshot-every requires --layout delta: with full, each batch is a snapshot";
            return Err(CommandError::Usage(why.to_owned()));
        }
        if settings.origin("balance") == Origin::Flag
            && scenario.balance.by == BalancePolicy::Load
            && scenario.load.requests == 0
            && !self.external_nodes
        {
            let why = "--balance load requires --requests: without clients, nodes have no load";
            return Err(CommandError::Usage(why.to_owned()));
        }
        if self.no_driver {
            scenario.validate_for_several_processes()?;
        }
        let exchange = &mut scenario.exchange;
        let (min, max) = (exchange.min_version, exchange.max_version);
        let versions = self.protocol.versions(VersionRange { min, max });
        (exchange.min_version, exchange.max_version) = (versions.min, versions.max);
        exchange.external_nodes = self.external_nodes;
        exchange.host = self.external_nodes.then(|| self.protocol.host());
        if self.external_nodes && self.speed != Speed::Times(1.0) {
            let why = "--external-nodes requires --speed 1: the nodes use real time";
            return Err(CommandError::Usage(why.to_owned()));
        }
        if self.external_nodes && scenario.cluster.drivers > 1 {
            let why =
                "--external-nodes requires one driver, to which all nodes connect: set --drivers 1";
            return Err(CommandError::Usage(why.to_owned()));
        }
        Ok(scenario)
    }

    /// Validates the settings of a new cluster before its directory is created.
    fn check_new_cluster(&self, given: &Given) -> Result<(), CommandError> {
        // The settings of a stored cluster are known when the store is open.
        let is_new = match self.store.kind(&self.data)? {
            StoreKind::Sled(data) => !store_path(&data).exists(),
            StoreKind::Memory => true,
            StoreKind::Etcd(_) => false,
        };
        if is_new {
            let scenario = self.scenario(&given.settings)?;
            given.settings.check_size_flags(&scenario)?;
            let valid = (scenario.validate()).and_then(|()| scenario.validate_for_real_store());
            valid.map_err(|error| given.error(error))?;
        }
        Ok(())
    }

    /// Writes the instance file, by which other commands find this process, into the data
    /// directory.
    fn write_instance_file(&self, url: &str) -> Result<Option<InstanceFile>, CommandError> {
        let Some(data) = self.store.directory(&self.data) else {
            return Ok(None);
        };
        let instance = Instance {
            pid: std::process::id(),
            url: url.to_owned(),
            token_file: self.access.token_file(),
            tls: self.access.tls_files()?,
        };
        instance.write(data).context(data.display())?;
        Ok(Some(InstanceFile(data.to_owned())))
    }
}

/// Messages about the settings with which a stored cluster continues. `is_inferred` if the store had none.
fn describe_settings(
    stored: &Settings,
    settings: &Settings,
    is_inferred: bool,
) -> Result<Vec<String>, CommandError> {
    let (scenario, mut notes) = (settings.to_scenario()?, Vec::new());
    if is_inferred {
        let list = |is_listed: &dyn Fn(&str) -> bool, scenario| {
            let keys = KEYS
                .iter()
                .filter(|key| key.persistence == Persistence::Always && is_listed(key.name));
            wrapped_list(keys.map(|key| format!("{} {}", key.name, key.text(scenario))))
        };
        let inferred = stored.to_scenario()?;
        let shown = list(&|name| !stored.is_assumed(name), &inferred);
        notes.push(format!(
            "the store has no settings yet. Its data shows:\n{shown}"
        ));
        let assumed = list(&|name| settings.is_assumed(name), &scenario);
        if !assumed.is_empty() {
            notes.push(format!("These are assumed:\n{assumed}"));
        }
    }
    let changes = stored_settings::describe_changes(stored, settings)?;
    notes.extend(changes.iter().map(|change| format!("changing {change}")));
    if scenario.store.retain == UNKNOWN_RETENTION {
        notes.push(
            "retention is unknown: no history is deleted until a run has --retain".to_owned(),
        );
    }
    Ok(notes)
}

/// What [`Run::prepare`] has opened for the event loop and the server.
struct RunContext {
    runtime: Runtime,
    signals: Signals,
    listener: TcpListener,
    /// URL of `listener`.
    url: String,
    access: Access,
    store: OpenStore,
    command_queue: CommandQueue,
    commands: Receiver<Command>,
    /// Whether to show a status line.
    live: bool,
}

impl RunContext {
    /// Runs the event loop on its own thread, and the server on the runtime, until a signal or the
    /// end of the event loop. Then prints a summary.
    fn run(self, mut event_loop: EventLoop, view: Arc<View>) -> Result<(), CommandError> {
        let Self {
            runtime,
            mut signals,
            listener,
            access,
            command_queue,
            commands,
            live,
            ..
        } = self;
        if access.allow_nodes {
            let directory = NodeDirectory::new(view.clone(), access.token.as_deref(), &access.tls);
            let _runtime = runtime.enter();
            event_loop.set_request_queue(node_client::start(directory, command_queue.clone()));
        }
        event_loop.start_store_threads(&command_queue)?;
        let service = Service {
            view: view.clone(),
            commands: Some(command_queue.clone()),
            access,
        };
        let (ended, mut end) = oneshot::channel();
        #[allow(
            clippy::disallowed_methods,
            reason = "the event loop blocks on the store, so it needs its own thread"
        )]
        let thread = std::thread::spawn(move || {
            let result = event_loop.run(&commands);
            // The receiver may be gone if the process is ending.
            let _ = ended.send(());
            (result, event_loop)
        });
        runtime.block_on(async {
            let (stop_server, server_stops) = oneshot::channel::<()>();
            let shutdown = async {
                let _ = server_stops.await;
            };
            let server = tokio::spawn(serve(listener, service, shutdown));
            let shown = view.clone();
            let status_line = tokio::spawn(live::show(live, "{wide_msg}\n{prefix}", move |bar| {
                let status = shown.status();
                bar.set_message(live::lease_line(&status));
                bar.set_prefix(live::size_line(&status));
            }));
            tokio::select! {
                _ = &mut end => {}
                signal = signals.wait() => {
                    print_message(&format!("{signal}, ending"));
                    command_queue.stop();
                    let _ = end.await;
                }
            }
            status_line.abort();
            let _ = status_line.await;
            let _ = stop_server.send(());
            let _ = server.await;
        });
        let result = match thread.join() {
            Ok((result, event_loop)) => {
                if let Err(DaemonError::StoreFailed(_)) = result {
                    // After a failed write sled may hang when it is dropped.
                    std::mem::forget(event_loop);
                }
                result
            }
            Err(panic) => std::panic::resume_unwind(panic),
        };
        let status = view.status();
        runtime.shutdown_timeout(Duration::from_secs(1));
        result?;
        live::print_summary(&status)
    }
}

/// The data directory whose instance file is removed on drop.
struct InstanceFile(PathBuf);

impl Drop for InstanceFile {
    fn drop(&mut self) {
        Instance::remove(&self.0);
    }
}

impl From<DaemonError> for CommandError {
    fn from(error: DaemonError) -> Self {
        match error {
            DaemonError::Scenario(_) | DaemonError::ClusterMismatch(_) => {
                Self::Usage(error.to_string())
            }
            other => Self::Failed(other.to_string()),
        }
    }
}

/// Waits until the process of the nodes can be reached. Returns `None` after a signal.
fn join_cluster(
    context: &mut RunContext,
    connector: &NodesConnector,
) -> Option<(NodesConnection, ClusterInfo)> {
    let signals = &mut context.signals;
    context.runtime.block_on(async {
        tokio::select! {
            joined = connector.join(|why| print_message(&format!("waiting: {why}"))) => Some(joined),
            _ = signals.wait() => None,
        }
    })
}
