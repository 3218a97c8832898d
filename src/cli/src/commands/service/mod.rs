//! What `run` and `driver` share: flags, the store, the server and the thread of the event loop.
//!
//! Both commands start in the same way. [`ServiceArgs::prepare`] opens the port and the store, the
//! command recovers its state from the store, and [`ServiceContext::run`] then runs the event loop
//! and the HTTP server until the end.

pub(crate) mod json;
mod status_line;
mod text;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use clap::Args;
use leasehold_daemon::DaemonError;
use leasehold_daemon::clock::Speed;
use leasehold_daemon::commands::{self, Command, CommandQueue};
use leasehold_daemon::data_directory::{check_outside_store, ensure_restored};
use leasehold_daemon::event_loop::EventLoop;
use leasehold_daemon::format_sampler::FormatSampler;
use leasehold_daemon::launch::wait_for_cluster;
use leasehold_daemon::recovery::{self, Instance, StoreKind, store_path};
use leasehold_daemon::server::auth::Access;
use leasehold_daemon::server::waiting::open_without_connecting;
use leasehold_daemon::server::{Service, serve};
use leasehold_daemon::state_machine::{Recovered, StateMachine};
use leasehold_daemon::status::Status;
use leasehold_daemon::store_client::OpenStore;
use leasehold_daemon::view::View;
use leasehold_embed::random_seed;
use leasehold_metadata::config::Surroundings;
use leasehold_metadata::start::{Start, StartError};
use leasehold_metastorage::faulty::StoreFaults;
use leasehold_metastorage::store::Metastorage;
use leasehold_sim_runtime::parse_operation;
use leasehold_stores::files::file_id;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tracing::info;

use crate::args::AccessArgs;
use crate::args::shell::DEFAULT_DATA;
use crate::args::store::StoreArgs;
use crate::args::user_settings::UserSettings;
use crate::commands::run::continuation::Position;
use crate::commands::service::json::SummaryJson;
use crate::commands::service::status_line::{detail_lines, lease_line};
use crate::commands::service::text::Caveats;
use crate::output::live::{self, LogArgs};
use crate::output::repeated_warnings::RepeatedWarnings;
use crate::output::{CommandError, Context, print_message};
use crate::signals::Signals;

/// Flags of `run` and `driver`.
#[derive(Debug, Args)]
pub(crate) struct ServiceArgs {
    /// Data directory
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DATA)]
    data: PathBuf,

    #[command(flatten)]
    pub access: AccessArgs,

    #[command(flatten)]
    pub store: StoreArgs,

    /// Inject store faults: a constant latency, a random delay of up to TIME, and percentages of
    /// failed writes, lost acknowledgements and corrupted reads
    #[arg(
        long,
        hide_short_help = true,
        value_name = "latency=TIME,delay=TIME,fail=N,lose=N,corrupt=N"
    )]
    pub store_faults: Option<StoreFaults>,

    #[command(flatten)]
    pub log: LogArgs,
}

impl ServiceArgs {
    /// The data directory, if the store has one.
    pub(crate) fn directory(&self) -> Option<&Path> {
        self.store.directory(&self.data)
    }

    /// Catches signals, starts to listen and opens the store. Before it creates a new store, it
    /// calls `check_new` to validate the settings.
    pub(crate) fn prepare(
        &self,
        speed: Speed,
        live: bool,
        check_new: impl FnOnce() -> Result<(), CommandError>,
    ) -> Result<ServiceContext, CommandError> {
        let mut access = self.access.access()?;
        let kind = self.store.kind(&self.data, self.access.transport())?;
        access.store_tls = kind.certificates().unwrap_or_default();
        // Validate the settings of a new cluster now, so that invalid ones leave no directory
        // behind. Those of a stored cluster can only be checked once the store is open.
        if kind == StoreKind::Memory
            || matches!(&kind, StoreKind::Sled(data) if !store_path(data).exists())
        {
            check_new()?;
        }
        // Catch signals before the store is opened, so that a signal during the start also ends the
        // process cleanly.
        let (runtime, signals) = live::start_runtime(2)?;
        let (listener, url) = runtime.block_on(self.access.listen(&access.tls))?;
        if let Some(data) = self.directory() {
            check_outside_store(data)?;
            ensure_restored(data)?;
        }
        let store = open_without_connecting(&kind, speed)?;
        let (command_queue, commands) = commands::queue();
        Ok(ServiceContext {
            runtime,
            signals,
            listener,
            url,
            access,
            store,
            store_kind: kind,
            command_queue,
            commands,
            live,
            position: Position::default(),
            check_command: String::new(),
        })
    }

    /// Creates the event loop, and the `View` through which the HTTP server and the status line
    /// read its state. `command` is `run` or `driver`.
    pub(crate) fn event_loop(
        &self,
        context: &ServiceContext,
        mut recovered: Recovered<impl StateMachine + 'static>,
        command: &str,
        speed: Speed,
        run_for: Option<Duration>,
    ) -> Result<(EventLoop, Arc<View>), CommandError> {
        let settings = recovered.machine.process_settings();
        let mut status = Status {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            command: command.to_owned(),
            pid: std::process::id(),
            start_id: format!("{:016x}", random_seed()),
            url: context.url.clone(),
            store: self.store.name().to_owned(),
            data: self.directory().map(|data| data.display().to_string()),
            speed: speed.to_string(),
            seed: settings.seed,
            faults_allowed: context.access.allow_faults && !settings.is_real_driver,
            ..Status::default()
        };
        status.set_store_settings(&settings.cluster.store);
        info!(seed = settings.seed, speed = %speed, store = status.store, "leasehold {}", status.version);
        let store = match self.store_faults {
            Some(mut faults) => {
                // `run` has already added these delays to its simulated store, in cluster time. The
                // real store must not wait for them again.
                if recovered.machine.is_simulated() {
                    faults.latency = Duration::ZERO;
                    faults.max_jitter = Duration::ZERO;
                }
                context.store.clone().with_faults(faults, settings.seed)
            }
            None => context.store.clone(),
        };
        let view = Arc::new(View::new(context.store.store.clone(), status));
        let event_loop = EventLoop::new(recovered, store, view.clone(), speed, run_for)?;
        Ok((event_loop, view))
    }

    /// Writes the instance file, by which other commands find this process, into the data
    /// directory. Call it before the server starts.
    pub(crate) fn write_instance_file(
        &self,
        context: &mut ServiceContext,
    ) -> Result<Option<InstanceFile>, CommandError> {
        let Some(data) = self.directory() else {
            return Ok(None);
        };
        let owner_token = context.access.owner_token.as_ref();
        let instance = Instance {
            id: format!("{:016x}", random_seed()),
            directory: file_id(data).context(data.display())?,
            pid: std::process::id(),
            url: context.url.clone(),
            token_file: owner_token
                .map(|token| token.file.clone())
                .or_else(|| self.access.token_file()),
            tls: self.access.tls_files()?,
        };
        instance.write(data).context(data.display())?;
        context.access.instance_id = Some(instance.id);
        Ok(Some(InstanceFile(data.to_owned())))
    }
}

/// Validates the settings of a cluster that is not stored yet.
pub(crate) fn check_new_cluster(
    given: &UserSettings,
    surroundings: Surroundings,
) -> Result<(), CommandError> {
    let mut settings = given.settings.clone();
    if surroundings.is_real {
        settings.add_real_defaults()?;
    }
    let config = settings.to_config()?;
    // Only the errors matter here. The warnings are printed later, when the cluster starts.
    settings.check_effects(&config)?;
    given.check_timings(&settings, surroundings)?;
    config.validate().map_err(|error| given.error(error))
}

/// Refuses a scenario, and settings that only a simulated cluster supports.
pub(crate) fn check_real_settings(given: &UserSettings) -> Result<(), CommandError> {
    if given.scenario.is_some() {
        return Err(CommandError::Usage(
            "`scenario` needs a simulated cluster: remove it, or use `leasehold run`".to_owned(),
        ));
    }
    let validated = given.settings.to_config()?.validate_for_real_processes();
    validated.map_err(|error| given.error(error))
}

/// What [`ServiceArgs::prepare`] has opened for the event loop and the server.
pub(crate) struct ServiceContext {
    pub runtime: Runtime,
    signals: Signals,
    listener: TcpListener,
    /// The URL at which clients on this machine reach the server.
    pub url: String,
    pub access: Access,
    pub store: OpenStore,
    pub store_kind: StoreKind,
    pub command_queue: CommandQueue,
    commands: Receiver<Command>,
    /// Whether to show a status line.
    live: bool,
    /// Where in its scenario the run starts, for the status line and the summary.
    pub position: Position,
    /// The command that the summary suggests if a simulation has broken an assumption.
    pub check_command: String,
}

impl ServiceContext {
    /// Deletes expired history if the disk is nearly full, and defragments sled's file if it is
    /// mostly free space. On a full disk this must come before the first write.
    ///
    /// Before it changes anything, it calls `plan` to validate the settings, so that a start with
    /// invalid settings leaves the store as it was.
    pub(crate) fn reclaim_space(
        mut self,
        speed: Speed,
        plan: impl FnOnce(&dyn Metastorage) -> Result<Start, CommandError>,
    ) -> Result<Self, CommandError> {
        let (Some(sled), StoreKind::Sled(data)) = (&self.store.sled, &self.store_kind) else {
            return Ok(self);
        };
        let is_short_of_space = sled.is_short_of_space()?;
        if !is_short_of_space && !sled.needs_defragmentation()? {
            return Ok(self);
        }
        let start = plan(&**sled)?;
        if is_short_of_space && let Some(revision) = start.expired_revision(&**sled)? {
            print_message(
                "the disk is nearly full: deleting the history that is older than --retain",
            );
            sled.make_room(revision)?;
        }
        if sled.needs_defragmentation()? {
            self.store = recovery::defragment(self.store, data, speed)?;
        }
        Ok(self)
    }

    /// Waits until the store has a cluster. Returns false if a signal or the time limit ends the
    /// process before that.
    pub(crate) fn wait_for_cluster(
        &mut self,
        reason: &StartError,
        limit: Option<Duration>,
    ) -> Result<bool, CommandError> {
        let waiting = wait_for_cluster(&self.listener, &self.access, &self.store, reason, limit);
        self.runtime.block_on(async {
            tokio::select! {
                has_cluster = waiting => has_cluster.context("can't listen"),
                signal = self.signals.wait() => {
                    print_message(&format!("{signal}, ending"));
                    Ok(false)
                }
            }
        })
    }

    /// Runs the event loop on its own thread, and the server on the runtime, until a signal or the
    /// end of the event loop. Then prints the counts of the `repeated` warnings, and a summary as
    /// text or as JSON.
    pub(crate) fn run(
        self,
        mut event_loop: EventLoop,
        view: Arc<View>,
        repeated: &RepeatedWarnings,
        json: bool,
    ) -> Result<(), CommandError> {
        let Self {
            runtime,
            mut signals,
            listener,
            access,
            command_queue,
            commands,
            live,
            position,
            check_command,
            ..
        } = self;
        let run_for = event_loop.run_for();
        event_loop.start_store_threads(&command_queue)?;
        let is_continued = view.leases().is_some();
        let sampler = FormatSampler::start(view.clone()).context("can't start a thread")?;
        let service = Service {
            view: view.clone(),
            commands: Some(command_queue.clone()),
            parse_operation,
            access,
        };
        let (ended, mut end) = oneshot::channel();
        #[allow(
            clippy::disallowed_methods,
            reason = "the event loop blocks on the store, so it needs its own thread"
        )]
        let thread = std::thread::spawn(move || {
            let result = event_loop.run(&commands).map(|()| Caveats {
                unstored_outages: event_loop.unstored_outages(),
                check_command,
                is_continued,
            });
            // The receiver may be gone if the process is ending.
            let _ = ended.send(());
            match result {
                // After a failed write sled may hang when it is dropped.
                Err(DaemonError::StoreFailed(_)) => std::mem::forget(event_loop),
                // Dropping the event loop closes the connections to the nodes.
                _ => drop(event_loop),
            }
            result
        });
        runtime.block_on(async {
            let (stop_server, server_stops) = oneshot::channel::<()>();
            let shutdown = async {
                let _ = server_stops.await;
            };
            let server = tokio::spawn(serve(listener, service, Box::pin(shutdown)));
            let shown = view.clone();
            let repeated = repeated.clone();
            let status_line = tokio::spawn(live::show(live, "{wide_msg}\n{prefix}", move |bar| {
                let status = shown.status();
                if shown.sync_store().is_ok() {
                    bar.set_message(lease_line(&status));
                    bar.set_prefix(detail_lines(&status, run_for, position, repeated.omitted()));
                }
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
        let result = thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        runtime.shutdown_timeout(Duration::from_secs(1));
        for description in repeated.descriptions() {
            print_message(&description);
        }
        let caveats = result?;
        sampler.finish();
        let status = Status {
            format_sample: view.format_summary(),
            ..view.status()
        };
        let stored = view.size_summary();
        if json {
            live::print_summary_json(&SummaryJson::new(status, stored, position, &caveats))
        } else {
            live::print_summary_text(&text::summary(&status, &stored, position, &caveats))
        }
    }
}

/// The data directory whose instance file is removed on drop.
pub(crate) struct InstanceFile(PathBuf);

impl Drop for InstanceFile {
    fn drop(&mut self) {
        Instance::remove(&self.0);
    }
}

impl From<DaemonError> for CommandError {
    fn from(error: DaemonError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<StartError> for CommandError {
    fn from(error: StartError) -> Self {
        if error.is_usage() {
            Self::Usage(error.to_string())
        } else {
            Self::Failed(error.to_string())
        }
    }
}
