//! `leasehold restore`: creates a data directory or fills an etcd prefix from a backup.
//!
//! The steps are in `daemon/restore.rs`. This module opens the backup, gets the operator's
//! confirmation, and prints the result.

use std::io::BufReader;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use leasehold_daemon::restore::{RestoreError, Restored, Target, restore};
use leasehold_format::model::identity::ClusterId;
use leasehold_format::model::ids::NodeName;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::settings::HistoryCompaction;
use leasehold_metadata::start::Confirmation;
use leasehold_stores::backup::BackupReader;
use serde::Serialize;

use crate::args::input_file::Input;
use crate::args::shell;
use crate::args::store::EtcdSource;
use crate::args::tls::TransportArgs;
use crate::commands::backup::{CopyJson, CopyProgress, Place, describe_contents};
use crate::commands::generation::{GenerationArgs, ask_drivers_stopped, describe_known_nodes};
use crate::output::{self, CommandError, Context, print_message};

/// The warning after a backup was restored as a copy with a new cluster id. It is needed because a
/// node without `--cluster-id` joins the first cluster that answers, which may be the original.
const COPY_NOTE: &str = "Start the nodes of this copy with its --cluster-id. Otherwise, a node that\nreaches a \
 driver of the original cluster replaces the node of the same name.";

/// Restore a backup into a new data directory or etcd prefix
///
/// The history from before the backup is not restored. In a data directory, all keys keep their
/// revisions. In etcd they get new revisions, and the sizes of single batches are merged into sums
/// of 10 minutes.
///
/// Before you restore a cluster of real processes, stop all its drivers. The cluster keeps its id,
/// but begins a new generation, so that its nodes can't go back to a driver on the old store.
///
/// The nodes may keep running, because the new drivers wait until all old leases have expired. This
/// wait takes 2.5 minutes, unless you shorten it with --longest-lease.
///
/// To try out a backup while the original cluster is running, use --new-cluster-id.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold restore leasehold.backup --data leasehold-again
  leasehold restore leasehold.backup --store etcd://10.0.0.1:2379/prod
  leasehold restore leasehold.backup --longest-lease 5s      a short wait
  leasehold restore leasehold.backup --new-cluster-id --data drill
  leasehold restore leasehold.backup --dry-run      verifies the backup
  ssh host cat leasehold.backup | leasehold restore - --data leasehold-again")]
#[command(mut_arg("store", |flag| flag.help("Restore into this empty prefix: etcd://HOST:PORT,HOST:PORT/PREFIX").conflicts_with("dry_run")))]
pub(crate) struct Restore {
    /// Backup file to read. `-` is standard input
    file: PathBuf,
    /// Data directory to create. An existing directory must be empty
    #[arg(
        long,
        value_name = "DIR",
        default_value = shell::DEFAULT_DATA,
        group = "source"
    )]
    data: PathBuf,
    #[command(flatten)]
    etcd: EtcdSource,
    #[command(flatten)]
    transport: TransportArgs,
    /// Who deletes old history from the etcd of --store: auto, driver or external, as for
    /// `leasehold init`. The setting in the backup is not used
    #[arg(
        long,
        hide_short_help = true,
        value_name = "WHO",
        default_value = "auto",
        requires = "store"
    )]
    history_compaction: HistoryCompaction,
    /// Confirm that all drivers of the cluster are stopped, so that the command does not ask
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    generation: GenerationArgs,
    /// Make a copy with a new cluster id, for example to practise a restore. The original cluster
    /// may keep running, because a node follows only the drivers of its own cluster
    #[arg(long, conflicts_with_all = ["longest_lease", "dry_run"])]
    new_cluster_id: bool,
    /// Verify that the backup is complete and that a cluster can start from it, without creating a
    /// data directory
    #[arg(long, conflicts_with = "data")]
    dry_run: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Restore {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let input = Input::new(self.file.clone());
        let name = input.name();
        let backup = BackupReader::new(BufReader::new(input.open()?)).context(&name)?;
        if self.dry_run {
            return self.verify(backup, &name);
        }
        let etcd = self.etcd.open(self.transport)?;
        let target = match &etcd {
            Some(etcd) => Target::Etcd(&**etcd, self.history_compaction),
            None => Target::Directory(&self.data),
        };
        let longest_lease = self.generation.longest_lease;
        let confirm = |id| self.confirm(id);
        let restored = restore(
            backup,
            target,
            CopyProgress::new().check(),
            longest_lease,
            confirm,
        );
        self.print(&restored.map_err(|error| self.describe_error(error, &name))?)
    }

    /// Checks the backup for `--dry-run`.
    fn verify(&self, backup: BackupReader<'_>, name: &str) -> Result<(), CommandError> {
        let contents = CopyProgress::new().check().read(backup).context(name)?;
        if let Some(why) = contents.unusable {
            return Err(self.describe_error(why.into(), name));
        }
        if self.json {
            return output::print_json(&CopyJson::new(&contents, Place::File(name)));
        }
        let contents = describe_contents(&contents);
        output::print(&format!("{contents}; the backup is complete and valid\n"))
    }

    /// A restore is only safe if the old drivers are stopped, or if the copy gets a new cluster id.
    /// Takes the operator's answer from the flags, or asks on the terminal.
    fn confirm(&self, id: ClusterId) -> Result<Confirmation, CommandError> {
        if self.new_cluster_id {
            Ok(Confirmation::NewClusterId)
        } else if self.yes {
            Ok(Confirmation::DriversStopped)
        } else {
            ask_drivers_stopped(id, true)
        }
    }

    /// The data directory or the address of the etcd.
    fn target_name(&self) -> String {
        match self.etcd.address() {
            Some(address) => address.to_string(),
            None => self.data.display().to_string(),
        }
    }

    /// Converts an error, and adds the name of the backup or of the etcd that it concerns.
    fn describe_error(&self, error: RestoreError<CommandError>, name: &str) -> CommandError {
        match error {
            RestoreError::NeedsRepair(_, command) => {
                let data = shell::data_flag(&self.data);
                let advice =
                    format!("Use another backup, or repair the directory with `{command}{data}`");
                CommandError::with_context(name, format!("{error}. {advice}"))
            }
            RestoreError::Backup(_)
            | RestoreError::Record(_)
            | RestoreError::Unusable(_)
            | RestoreError::Temporary(_) => CommandError::with_context(name, error),
            RestoreError::Etcd(error) => CommandError::with_context(self.target_name(), error),
            RestoreError::Directory(error) => error.into(),
            RestoreError::Store(error) => error.into(),
            RestoreError::Compaction(error) => error.into(),
            RestoreError::LongestLease(error) => CommandError::Usage(error.to_string()),
            RestoreError::NotConfirmed(error) => error,
        }
    }

    fn print(&self, restored: &Restored) -> Result<(), CommandError> {
        let catalog = restored.plan.catalog();
        let real_identity = restored.plan.real_identity();
        let wait = catalog.earlier_generation_wait();
        if let Some(wait) = wait {
            print_message(&self.generation.describe_wait(wait));
        }
        let nodes = catalog.members().names();
        let replace_after = catalog.settings().failures.replace_after;
        let target = self.target_name();
        let (place, flag, simulation_command) = match self.etcd.address() {
            Some(_) => (Place::Store(&target), "store", "init --change-cluster"),
            None => (Place::Data(&target), "data", "run"),
        };
        if self.json {
            return output::print_json(&RestoreJson {
                copy: CopyJson::new(&restored.contents, place),
                real_cluster: real_identity.map(|identity| RealClusterJson {
                    cluster_id: identity.id,
                    generation: identity.generation,
                    wait_ms: wait.map(Duration::millis),
                    nodes,
                    replace_after_ms: replace_after.map(Duration::millis),
                }),
            });
        }
        if let Some(text) = real_identity.and(describe_known_nodes(&nodes, replace_after)) {
            print_message(&text);
        }
        if catalog.record().is_unused_copy {
            print_message(COPY_NOTE);
        }
        let contents = describe_contents(&restored.contents);
        let flag = shell::flag(flag, &target);
        output::print(&match real_identity {
            Some(identity) => format!(
                "{contents}\ncluster {}, generation {}\ncontinue with `leasehold driver{flag}`\n",
                identity.id, identity.generation
            ),
            None => format!("{contents}\ncontinue with `leasehold {simulation_command}{flag}`\n"),
        })
    }
}

#[derive(Serialize)]
struct RestoreJson<'a> {
    #[serde(flatten)]
    copy: CopyJson<'a>,
    #[serde(flatten)]
    real_cluster: Option<RealClusterJson>,
}

/// The fields that only a cluster of real processes has.
#[derive(Serialize)]
struct RealClusterJson {
    cluster_id: ClusterId,
    generation: u64,
    wait_ms: Option<u64>,
    nodes: Vec<NodeName>,
    replace_after_ms: Option<u64>,
}
