//! `leasehold driver`: one placement driver of a cluster of real processes.
//!
//! The command opens the store, and waits until it contains a cluster. `daemon/launch.rs` has the
//! steps of that start. The command then runs the event loop and the HTTP server through
//! [`service`](crate::commands::service), which it shares with `run`. The rules for granting and
//! renewing leases are in the driver crate.

use std::time::Duration;

use clap::Args;
use leasehold_daemon::clock::Speed;
use leasehold_daemon::data_directory::close_store_to_other_users;
use leasehold_daemon::launch::{DriverLaunch, LaunchError, statistics_poller};
use leasehold_daemon::owner_token::OwnerFiles;
use leasehold_daemon::state_machine::StateMachine;
use leasehold_format::model::identity::ClusterId;
use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::setting::Scope;
use leasehold_metadata::config::{ClusterConfig, Surroundings};
use leasehold_metadata::start::StartError;
use leasehold_text::duration;

use crate::args::ProtocolArgs;
use crate::args::shell::flag;
use crate::args::user_settings::UserSettings;
use crate::commands::service::{
    ServiceArgs, ServiceContext, check_new_cluster, check_real_settings,
};
use crate::output::repeated_warnings::RepeatedWarnings;
use crate::output::{CommandError, counted, print_message, warn};

const REAL_TIME: Speed = Speed::Times(1.0);

/// Run one placement driver of a cluster of real processes
///
/// The driver grants and renews the leases of the nodes that connect to it (see `leasehold node`),
/// and serves the dashboard. The clocks of all machines must agree within --max-skew.
///
/// With sled as the store, there is only one driver. With etcd, you can run any number of drivers,
/// of which one is active. A standby takes over if the active driver fails or reaches fewer nodes
/// than the standby.
///
/// The tables, nodes and settings are kept in the store. If you give a setting here, it replaces
/// the stored value for all drivers. If the store has no cluster yet, the driver waits until you
/// run `leasehold init`. With --store memory, the driver creates the cluster itself.
///
/// Changes and backups need an admin token. Without --admin-token-file, the driver creates one that
/// only your user can read, and your commands on this machine find it by themselves.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold driver                           the only driver, on sled
  leasehold driver --config leasehold.toml   settings from a file
  leasehold driver --store etcd://10.0.0.1,10.0.0.2,10.0.0.3/prod

To serve other machines, a driver needs tokens and TLS: see docs/OPERATIONS.md.

Environment: RUST_LOG is the log filter if --log is not given. NO_COLOR disables
colours in log lines.")]
pub(crate) struct DriverArgs {
    /// End after this time, for example 90s or 1h [default: never]
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse)]
    run_for: Option<Duration>,

    /// Fail if the store has a cluster with another id. You can't use this flag with --store
    /// memory, which always creates a new cluster
    #[arg(long, hide_short_help = true, value_name = "ID")]
    cluster_id: Option<ClusterId>,
    #[command(flatten)]
    protocol: ProtocolArgs,

    #[command(flatten)]
    service: ServiceArgs,
}

impl DriverArgs {
    pub(crate) fn run(self, given: &UserSettings) -> Result<(), CommandError> {
        let live = self.service.log.start()?;
        check_real_settings(given)?;
        let is_in_memory = self.service.store.name() == "memory";
        if let Some(id) = self.cluster_id.filter(|_| is_in_memory) {
            return Err(CommandError::Usage(format!(
                "a driver with --store memory always has a new cluster, so it can't run\n\
                 cluster {id}.\n\
                 Remove --cluster-id, or unset LEASEHOLD_CLUSTER_ID."
            )));
        }
        let mut given = given.clone();
        if !is_in_memory {
            remove_size(&mut given)?;
        }
        let mut context = self.service.prepare(REAL_TIME, live, || {
            check_new_cluster(&given, Surroundings::REAL)
        })?;
        let owner_files = self.close_to_strangers(&mut context);
        let _instance_file = self.service.write_instance_file(&mut context)?;
        let launch = DriverLaunch {
            settings: &given.settings,
            cluster_id: self.cluster_id,
            is_in_memory,
        };
        match launch.find_cluster(&context.store) {
            Ok(()) => {
                context = context.reclaim_space(REAL_TIME, |store| {
                    launch.plan(store).map_err(|error| given.start_error(error))
                })?;
            }
            Err(LaunchError::NotYet(reason)) => {
                let note = format!(". Its store is {}", context.store_kind);
                if !self.wait(&mut context, &reason, &note, owner_files.as_ref())? {
                    return Ok(());
                }
            }
            Err(LaunchError::Failed(error)) => return Err(error.into()),
        }
        let started = loop {
            match launch.start(&context.store) {
                Ok(started) => break started,
                Err(LaunchError::NotYet(reason)) => {
                    if !self.wait(&mut context, &reason, "", None)? {
                        return Ok(());
                    }
                }
                Err(LaunchError::Failed(error)) => return Err(given.start_error(error)),
            }
        };
        for note in &started.notes {
            print_message(note);
        }
        let versions = self.protocol.versions(started.config.exchange.versions());
        let recovered = launch.recover(&context.store, started, self.protocol.host(), versions);
        let catalog = recovered.machine.catalog();
        self.print_banner(catalog, &context.url, owner_files.as_ref());
        let (event_loop, view) =
            self.service
                .event_loop(&context, recovered, "driver", REAL_TIME, self.run_for)?;
        let commands = context.command_queue.clone();
        let poller = statistics_poller(view.clone(), commands, &context.access, versions);
        context.runtime.spawn(poller.run());
        // A real driver logs every warning, even a repeated one, so it passes a `RepeatedWarnings`
        // that counts nothing.
        context.run(event_loop, view, &RepeatedWarnings::default(), false)
    }

    /// Says where the driver listens and why it waits, and waits for its cluster. Returns false if
    /// the process is to end instead. `note` continues the warning.
    fn wait(
        &self,
        context: &mut ServiceContext,
        reason: &StartError,
        note: &str,
        owner_files: Option<&OwnerFiles>,
    ) -> Result<bool, CommandError> {
        print_message(&format!("listening on {}", context.url));
        if let Some(files) = owner_files {
            print_message(&files.describe());
        }
        warn(format!("the driver waits, because {reason}{note}"));
        context.wait_for_cluster(reason, self.run_for)
    }

    /// Says which cluster the driver has started with, and how to reach the driver.
    fn print_banner(&self, catalog: &Catalog, url: &str, owner_files: Option<&OwnerFiles>) {
        let cluster = catalog.record().identity.id;
        let groups = counted(catalog.tables().group_count(), "lease");
        let format = catalog.settings().store.format;
        let layout = catalog.settings().store.layout.name();
        print_message(&format!(
            "cluster {cluster}\ndriver for {groups}, {format}, layout {layout}\nlistening on {url}"
        ));
        if let Some(files) = owner_files {
            print_message(&files.describe());
        }
        if catalog.members().names().is_empty() {
            let flags = flag("driver", url) + &self.service.access.node_flags();
            print_message(&format!(
                "waiting for nodes; start each with:\n  leasehold node --name NAME{flags}"
            ));
        }
    }

    /// Keeps other users of this machine away from the server and the store, and creates an admin
    /// token if the user has given none. A failure is only a warning, because leases would expire
    /// if it stopped a restart.
    fn close_to_strangers(&self, context: &mut ServiceContext) -> Option<OwnerFiles> {
        context.access.is_real = true;
        let data = self.service.directory();
        if let Some(data) = data {
            close_store_to_other_users(data, data, warn);
        }
        if context.access.admin_tokens.is_some() {
            return None;
        }
        match OwnerFiles::create(&context.url, data) {
            Ok((files, token)) => {
                context.access.owner_token = Some(token);
                Some(files)
            }
            Err(error) => {
                warn(format!(
                    "can't create an admin token: {error}. To change the cluster or to take a \
                     backup, start the driver with --admin-token-file"
                ));
                None
            }
        }
    }
}

/// Removes the size of the cluster and the seed from a driver's settings, because only `init` sets
/// them. As flags they are an error. In a settings file they are ignored, so that `init` and
/// `driver` can share one file.
fn remove_size(given: &mut UserSettings) -> Result<(), CommandError> {
    let size = ClusterConfig::keys().filter(|key| key.scope == Scope::Shape || key.name == "seed");
    for key in size {
        if let Some((name, value)) = given.flags.iter().find(|(name, _)| *name == key.name) {
            return Err(CommandError::Usage(format!(
                "a driver takes --{name} only with --store memory: create the cluster with `leasehold init --{name} {value}`, and remove the flag here"
            )));
        }
        given.settings.remove(key.name);
    }
    Ok(())
}
