//! `leasehold init`: creates a cluster of real processes.
//!
//! It stores the cluster record, with the id, the tables and the settings, without which a driver
//! grants no leases. It writes to the store itself, or sends the request to a driver that is
//! waiting on an empty store.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use leasehold_daemon::DaemonError;
use leasehold_daemon::clock::Speed;
use leasehold_daemon::data_directory::{check_outside_store, close_store_to_other_users};
use leasehold_daemon::environment::SystemEnvironment;
use leasehold_daemon::recovery::{self, StoreKind, store_path};
use leasehold_format::model::identity::ClusterId;
use leasehold_metadata::config::Surroundings;
use leasehold_metadata::start::{InitRequest, Initialized, initialize};

use crate::args::shell::{data_flag, flag};
use crate::args::source::SourceArgs;
use crate::args::user_settings::UserSettings;
use crate::commands::generation::{GenerationArgs, ask_drivers_stopped, describe_known_nodes};
use crate::commands::service::{check_new_cluster, check_real_settings};
use crate::output::stored_text::describe_storage;
use crate::output::{self, CommandError, counted};

/// Create a cluster for `leasehold driver` and `leasehold node`
///
/// The command stores the tables and settings, and gives the cluster an id. Run it once, either on
/// a data directory, on an etcd prefix, or with the --url of a driver that is waiting on an empty
/// store.
///
/// Unlike a simulated cluster, a real one stores its batches as columnar with deltas by default.
///
/// By itself, a driver deletes old history from etcd only if that holds nothing but keys of
/// leasehold. If etcd has other keys, or its user may not compact, the command fails until you say
/// with --history-compaction who does that.
///
/// If you have lost the store and have no backup, use --cluster-id to create the cluster again,
/// with the size that it had before. This begins a new generation, so that the nodes can't go back
/// to a driver on the old store.
///
/// In that case the nodes may keep running, because the new drivers wait until all old leases have
/// expired. This wait takes 2.5 minutes, unless you shorten it with --longest-lease.
#[derive(Debug, Args)]
#[command(
    mut_arg("url", |flag| flag.help("URL of a driver that waits for its cluster")),
    mut_arg("longest_lease", |flag| flag.requires("cluster_id")),
    mut_arg("data", |flag| flag.help("Data directory of the driver")),
    mut_arg("store", |flag| flag.help("The etcd of the drivers: etcd://HOST:PORT,HOST:PORT/PREFIX")),
    after_help = "Examples:
  leasehold init --tables 40                    in ./leasehold-data
  leasehold init --tables 40 --store etcd://10.0.0.1:2379/prod
  leasehold init --tables 40 --url http://127.0.0.1:7117
  leasehold init --change-cluster --replicas 5 --store etcd://10.0.0.1/prod

Exit codes: 0 if the cluster is stored, 1 if the store has one already, fails or
needs --history-compaction, 2 for wrong usage."
)]
pub(crate) struct Init {
    /// Create a lost cluster again, with this id. All its drivers must be stopped
    #[arg(long, value_name = "ID")]
    cluster_id: Option<ClusterId>,
    /// Confirm that all drivers of the lost cluster are stopped, so that the command does not ask
    #[arg(long, short, requires = "cluster_id")]
    yes: bool,
    #[command(flatten)]
    generation: GenerationArgs,
    /// Change the stored cluster to the given size and settings. Prints what is created and
    /// dropped. A stored simulation becomes a real cluster
    #[arg(long)]
    change_cluster: bool,
    #[command(flatten)]
    target: SourceArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Init {
    pub(crate) fn run(self, given: &UserSettings) -> Result<(), CommandError> {
        check_real_settings(given)?;
        let request = InitRequest {
            settings: given.settings.config_values(),
            cluster_id: self.cluster_id,
            old_drivers_stopped: true,
            longest_lease: self.generation.longest_lease,
            change_cluster: self.change_cluster,
        };
        if !self.change_cluster {
            // The request does not say whether a setting came from a file or from a flag, so the
            // values of a file are not adapted to the flags. The timings are therefore checked as
            // the request has them.
            given.check_timings(&request.validate()?, Surroundings::REAL)?;
            check_new_cluster(given, Surroundings::REAL)?;
        }
        if let Some(id) = self.cluster_id.filter(|_| !self.yes) {
            ask_drivers_stopped(id, false)?;
        }
        let cluster: Initialized;
        let place;
        let next_command;
        if let Some(driver) = self.target.running_instance()? {
            cluster = driver.post("/v1/init", &request)?;
            place = format!("the store of {}", driver.url());
            next_command = format!("node --name NAME --driver {}", driver.url());
        } else {
            let kind = self.target.store_kind()?;
            cluster = initialize_store(&kind, &request)?;
            place = kind.to_string();
            next_command = match &kind {
                StoreKind::Sled(data) => format!("driver{}", data_flag(data)),
                other => format!("driver{}", flag("store", &other.to_string())),
            };
        }
        if std::env::var("LEASEHOLD_CLUSTER_ID")
            .is_ok_and(|id| !id.is_empty() && id.parse() != Ok(cluster.cluster_id))
        {
            output::warn(
                "LEASEHOLD_CLUSTER_ID has another id than this cluster: change it for drivers and nodes",
            );
        }
        let wait = cluster.wait_ms.map(Duration::from_millis);
        if let Some(wait) = wait.filter(|_| self.cluster_id.is_some()) {
            output::print_message(&self.generation.describe_wait(wait));
        }
        if self.json {
            return output::print_json(&cluster);
        }
        for note in &cluster.notes {
            output::print_message(note);
        }
        if self.cluster_id.is_some() {
            let replace_after = cluster.replace_after_ms.map(Duration::from_millis);
            if let Some(text) = describe_known_nodes(&cluster.nodes, replace_after) {
                output::print_message(&text);
            }
        }
        output::print(&format!(
            "cluster {}, generation {}\n{} with {} each\nbatches are stored as {}\nstored in {place}\n\
             continue with `leasehold {next_command}`\n",
            cluster.cluster_id,
            cluster.generation,
            counted(cluster.groups, "partition"),
            counted(cluster.replicas.into(), "replica"),
            describe_storage(&cluster.format, cluster.layout),
        ))
    }
}

/// Opens a store and executes the request. After a failure, no new store or directory is left.
fn initialize_store(kind: &StoreKind, request: &InitRequest) -> Result<Initialized, CommandError> {
    let new_data = match kind {
        StoreKind::Sled(data) if is_missing(&store_path(data)) => Some(data.as_path()),
        _ => None,
    };
    if let Some(data) = new_data {
        check_outside_store(data)?;
    }
    let _directories = new_data.map(recovery::create_directory).transpose()?;
    let remove_new_store = || {
        if let Some(data) = new_data {
            // A failure to clean up is ignored, so that it does not hide the error that made the
            // cleanup necessary.
            let _ = fs::remove_dir_all(store_path(data));
        }
    };
    // After a failure, remove the new store only if it is ours. Another process may have created it
    // at the same time, in which case that process holds its lock or has already written to it.
    let open = recovery::open(kind, Speed::Times(1.0)).inspect_err(|error| {
        if !matches!(error, DaemonError::InUse(_)) {
            remove_new_store();
        }
    })?;
    if let Some(data) = new_data {
        close_store_to_other_users(data, data, output::warn);
    }
    let is_unused = open.store.revision()? == 0;
    let store = &*open.store;
    let result = initialize(store, store.is_shared(), request, &SystemEnvironment);
    if result.is_err() && is_unused {
        remove_new_store();
    }
    Ok(result?)
}

/// Whether nothing has this name, not even a link to a disk that is not mounted.
fn is_missing(path: &Path) -> bool {
    fs::symlink_metadata(path).is_err_and(|error| error.kind() == ErrorKind::NotFound)
}
