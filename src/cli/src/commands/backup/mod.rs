//! `leasehold backup` and `leasehold restore`.
//!
//! A backup is one file with the value of every key of the store at one revision. It is read from a
//! running instance, a data directory or an etcd. Restoring a real cluster begins a new generation
//! of it (see `generation.rs`). A backup file or a data directory is first written under a
//! temporary name, so that an interrupted command leaves nothing that looks complete.

mod contents;

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, IsTerminal, Read, Write};
#[cfg(unix)]
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use leasehold_daemon::environment::SystemEnvironment;
use leasehold_daemon::recovery::store_path;
use leasehold_format::model::identity::ClusterId;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::settings::HistoryCompaction;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::records::copy::{check_not_nested, copy_cluster};
use leasehold_metadata::start::{Confirmation, RestorePlan, with_history_compaction};
use leasehold_stores::atomic_file::{AtomicFile, Readers};
use leasehold_stores::backup::{BackupReadError, BackupReader, WriteError, export};
use leasehold_stores::files::{
    NewDirectories, give_to_owner_of_parent, is_part_of_empty_volume, sync_directory,
};
use leasehold_stores::sled::{RestoreError, SledOptions, SledStore};
use leasehold_stores::temporary::{TemporaryDirectory, remove_abandoned};
use serde_json::json;

use crate::args::files::NamedFiles;
use crate::args::input_file::Input;
use crate::args::shell;
use crate::args::source::{Source, SourceArgs, TEMP_PREFIX};
use crate::args::store::EtcdSource;
use crate::args::tls::TransportArgs;
use crate::commands::backup::contents::{Contents, CopyProgress, Unusable};
use crate::commands::generation::{GenerationArgs, ask_drivers_stopped, describe_known_nodes};
use crate::output::file::{self, already_exists};
use crate::output::{self, CommandError, Context, counted, print_message};
use crate::signals::abort::Temporaries;

/// The warning after a backup was restored as a copy with a new cluster id. It is needed because a
/// node without `--cluster-id` joins the first cluster that answers, which may be the original.
const COPY_NOTE: &str = "Start the nodes of this copy with its --cluster-id. Otherwise, a node that\nreaches a \
 driver of the original cluster replaces the node of the same name.";

const NO_TERMINAL: &str = "can't write a backup to a terminal: name a file, or use a pipe";

/// Copy the stored data at one revision into a file
///
/// If an instance of leasehold is running on the data directory, the command copies the data from
/// that instance, which keeps working. Otherwise it reads the directory itself.
///
/// The backup contains the current value of each key with its revisions, but no earlier history.
/// Use `leasehold restore` to create a data directory from it. If no cluster could start from the
/// backup, the command fails, and an existing file stays as it is.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold backup leasehold.backup        copies ./leasehold-data
  leasehold backup --url http://127.0.0.1:7117 - | ssh host 'cat > my.backup'
  leasehold backup --data /var/lib/leasehold/data --force /backup/my.backup")]
pub(crate) struct Backup {
    /// Backup file to write. `-` is standard output
    file: PathBuf,
    #[command(flatten)]
    source: SourceArgs,
    /// Replace an existing file
    #[arg(long)]
    force: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Backup {
    pub(crate) fn run(self, files: &NamedFiles) -> Result<(), CommandError> {
        let to_stdout = file::is_stdout(&self.file);
        if let Some(why) = self.why_unrestorable(to_stdout) {
            return Err(CommandError::Usage(why.to_owned()));
        }
        let mut target = if to_stdout {
            BackupOutput::Stdout(io::stdout())
        } else {
            file::check(&self.file, self.force, &files.except(&["file"]))?;
            BackupOutput::create(&self.file)?
        };
        let name = self.file.display().to_string();
        let contents = copy(&self.source.open()?, &mut target, &name)?;
        target
            .flush()
            .map_err(|error| target.write_error(&name, error))?;
        if let Err(why) = contents.check_is_usable() {
            return Err(target.discard(&name, &why));
        }
        let size = target.finish(&self.file, self.force)?;
        if self.json {
            let mut document = contents.json("file", &name);
            if let Some(size) = size {
                document["file_bytes"] = size.into();
            }
            return output::print_json(&document);
        }
        let size = size.map_or(String::new(), |size| {
            format!("; {name} has {}", counted(size, "byte"))
        });
        let text = format!("{}{size}", contents.text());
        if to_stdout {
            print_message(&text);
        } else {
            output::print(&format!("{text}\n"))?;
        }
        Ok(())
    }

    /// Returns the reason why a backup in the chosen file or stream could not be restored, if there
    /// is one. `restore` needs exactly the bytes of the backup, with nothing before or after them.
    fn why_unrestorable(&self, to_stdout: bool) -> Option<&'static str> {
        let path = if to_stdout {
            Path::new("/dev/stdout")
        } else {
            &self.file
        };
        let existing = fs::metadata(path).ok();
        #[cfg(unix)]
        if existing
            .as_ref()
            .is_some_and(|file| file.file_type().is_block_device())
        {
            return Some("a backup can't be restored from a block device: name a file");
        }
        if to_stdout && self.json {
            Some("--json and the backup can't both use standard output: name a file")
        } else if to_stdout && io::stdout().is_terminal() {
            Some(NO_TERMINAL)
        } else if file::discards_data(path) {
            Some("this device would discard the backup: name a file, or use a pipe")
        } else if file::shares_stream(path, "/dev/stderr") {
            Some("the backup would be mixed with standard error: send one elsewhere")
        } else if to_stdout && existing.is_some_and(|file| file.is_file() && file.len() > 0) {
            Some("standard output is a file that is not empty: use > instead of >>")
        } else {
            None
        }
    }
}

/// Writes a backup of `source` to `target`. A backup that comes from a running instance is verified
/// while it is copied.
fn copy(source: &Source, target: &mut BackupOutput, name: &str) -> Result<Contents, CommandError> {
    let mut progress = CopyProgress::new();
    let client = match source {
        Source::Store(store) => {
            let result = export(&**store, &mut *target, |revision, entry| {
                progress.add(revision, entry);
            });
            return match result {
                Ok((summary, _)) => Ok(progress.finish(summary)),
                Err(WriteError::Output(error)) => Err(target.write_error(name, error)),
                Err(WriteError::Store(error)) => Err(CommandError::Failed(error.to_string())),
            };
        }
        Source::Instance(client) => client,
    };
    let mut write_error = None;
    let tee = Tee {
        input: client.stream("/v1/backup")?,
        output: &mut *target,
        write_error: &mut write_error,
    };
    let read = || {
        let mut reader = BackupReader::new(tee)?;
        while let Some(entry) = reader.next()? {
            progress.add(reader.revision(), &entry);
        }
        Ok(reader.summary())
    };
    let read: Result<_, BackupReadError> = read();
    match (read, write_error) {
        (_, Some(error)) => Err(target.write_error(name, error)),
        (Ok(summary), None) => Ok(progress.finish(summary)),
        (Err(error), None) => Err(CommandError::with_context(
            client.url(),
            format!("{error}: try again"),
        )),
    }
}

/// A reader that copies its input to `output`.
struct Tee<'a, R, W> {
    input: R,
    output: W,
    /// The first error of `output`. It also ends reading.
    write_error: &'a mut Option<io::Error>,
}

impl<R: Read, W: Write> Read for Tee<'_, R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        let read = buffer.get(..count).unwrap_or_default();
        self.output.write_all(read).map_err(|error| {
            let kind = error.kind();
            *self.write_error = Some(error);
            io::Error::from(kind)
        })?;
        Ok(count)
    }
}

enum BackupOutput {
    Stdout(io::Stdout),
    /// A device or a named pipe.
    Device(File),
    /// A regular file. It has a temporary name until the backup is complete.
    TempFile(AtomicFile),
}

impl BackupOutput {
    fn create(file: &Path) -> Result<Self, CommandError> {
        let name = &file.display();
        if file.exists() && !file.is_file() {
            let device = OpenOptions::new().write(true).open(file).context(name)?;
            if device.is_terminal() {
                return Err(CommandError::Usage(NO_TERMINAL.to_owned()));
            }
            return Ok(Self::Device(device));
        }
        let temporary = file::create(file, Readers::Owner).context(name)?;
        Ok(Self::TempFile(temporary))
    }

    /// Syncs the file and gives it its final name. Returns its size, unless it is a device or a
    /// pipe.
    fn finish(self, file: &Path, force: bool) -> Result<Option<u64>, CommandError> {
        let Self::TempFile(temporary) = self else {
            return Ok(None);
        };
        let size = temporary
            .commit(force)
            .map_err(|error| match error.kind() {
                io::ErrorKind::AlreadyExists => already_exists(file),
                _ => CommandError::with_context(file.display(), error),
            })?;
        Ok(Some(size))
    }

    /// Drops a backup from which no cluster can start, and returns the error that says so.
    fn discard(self, name: &str, why: &Unusable) -> CommandError {
        let outcome = match self {
            Self::TempFile(_) => format!("Nothing was written to {name}."),
            Self::Stdout(_) | Self::Device(_) => "Discard the output.".to_owned(),
        };
        let advice = why.repair().map_or(String::new(), |command| {
            format!(" Check --data and --store, or repair the store with `{command}`.")
        });
        CommandError::Failed(format!(
            "no cluster could start from a backup of this store: {why}. {outcome}{advice}"
        ))
    }

    fn write_error(&self, name: &str, error: io::Error) -> CommandError {
        match self {
            // A closed pipe is a failure too, because a part of a backup is useless.
            Self::Stdout(_) => CommandError::with_context(
                "standard output",
                format!("the backup is incomplete: {error}"),
            ),
            _ => CommandError::with_context(name, error),
        }
    }

    fn writer(&mut self) -> &mut dyn Write {
        match self {
            Self::Stdout(out) => out,
            Self::Device(file) => file,
            Self::TempFile(file) => file,
        }
    }
}

impl Write for BackupOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer().flush()
    }
}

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
            let contents = check_backup(backup).context(&name)?;
            contents
                .check_is_usable()
                .map_err(|why| refuse(&name, &why))?;
            let text = format!("{}; the backup is complete and valid\n", contents.text());
            return if self.json {
                output::print_json(&contents.json("file", &name))
            } else {
                output::print(&text)
            };
        }
        // For etcd the backup is first restored into a temporary directory, so that a damaged one
        // writes nothing.
        let etcd = self.etcd.open(self.transport)?;
        if let Some((etcd, address)) = etcd.as_ref().zip(self.etcd.address()) {
            check_not_nested(&**etcd).context(address)?;
        }
        let temporary = if etcd.is_some() {
            let mut temporaries = Temporaries::lock();
            let temporary = TemporaryDirectory::create("leasehold-restore-").context(&name)?;
            temporaries.add(temporary.path(), None);
            Some(temporary)
        } else {
            None
        };
        let directory = NewDataDirectory::prepare(&match &temporary {
            Some(temporary) => temporary.path().join("data"),
            None => self.data.clone(),
        })?;
        let (store, contents) = restore_backup(backup, directory.create_store()?, &name)?;
        if let Err(why) = contents.check_is_usable() {
            let Some(repair) = why.repair().filter(|_| etcd.is_none()) else {
                return Err(refuse(&name, &why));
            };
            // The user may have no other backup, and this one still has the sizes and the outages.
            drop(store);
            directory.finish()?;
            let place = shell::data_flag(&self.data);
            return Err(CommandError::with_context(
                name,
                format!(
                    "its keys are restored, but no cluster can start from them, because {why}. Use another backup, or repair the directory with `{repair}{place}`"
                ),
            ));
        }
        let backed_up = read_catalog(&store).context(&name)?;
        let backed_up = backed_up.ok_or_else(|| refuse(&name, &Unusable::NoRecord))?;
        let longest_lease = self.generation.longest_lease;
        let confirm = |id| self.confirm(id);
        let plan = RestorePlan::new(backed_up, longest_lease, &SystemEnvironment, confirm)?;
        let catalog = plan.catalog();
        let (flag, place) = match etcd.zip(self.etcd.address()) {
            Some((etcd, address)) => {
                let catalog = with_history_compaction(catalog, self.history_compaction, &*etcd)?;
                copy_cluster(&store, &catalog, &*etcd).context(address)?;
                ("store", address.to_string())
            }
            None => {
                plan.commit(&store)?;
                drop(store);
                directory.finish()?;
                ("data", self.data.display().to_string())
            }
        };
        let real_identity = plan.real_identity();
        let wait = catalog.earlier_generation_wait();
        if let Some(wait) = wait {
            print_message(&self.generation.describe_wait(wait));
        }
        let nodes = catalog.members().names();
        let replace_after = catalog.settings().failures.replace_after;
        if self.json {
            let mut document = contents.json(flag, &place);
            if let Some(identity) = real_identity {
                document["cluster_id"] = json!(identity.id);
                document["generation"] = json!(identity.generation);
                document["wait_ms"] = json!(wait.map(Duration::millis));
                document["nodes"] = json!(nodes);
                document["replace_after_ms"] = json!(replace_after.map(Duration::millis));
            }
            return output::print_json(&document);
        }
        if let Some(text) = real_identity.and(describe_known_nodes(&nodes, replace_after)) {
            print_message(&text);
        }
        if catalog.record().is_unused_copy {
            print_message(COPY_NOTE);
        }
        let contents = contents.text();
        let place = shell::flag(flag, &place);
        output::print(&match (real_identity, flag) {
            (Some(identity), _) => format!(
                "{contents}\ncluster {}, generation {}\ncontinue with `leasehold driver{place}`\n",
                identity.id, identity.generation
            ),
            (_, "store") => {
                format!("{contents}\ncontinue with `leasehold init --change-cluster{place}`\n")
            }
            _ => format!("{contents}\ncontinue with `leasehold run{place}`\n"),
        })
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
}

fn refuse(name: &str, why: &Unusable) -> CommandError {
    CommandError::with_context(
        name,
        format!("no cluster can start from this backup: {why}"),
    )
}

fn check_backup(mut backup: BackupReader<'_>) -> Result<Contents, BackupReadError> {
    let mut progress = CopyProgress::new();
    while let Some(entry) = backup.next()? {
        progress.add(backup.revision(), &entry);
    }
    Ok(progress.finish(backup.summary()))
}

/// Restores a backup into a new store.
fn restore_backup(
    backup: BackupReader<'_>,
    store: SledStore,
    name: &str,
) -> Result<(SledStore, Contents), CommandError> {
    let mut progress = CopyProgress::new();
    let restored = store.load_backup(backup, |entry, summary| {
        progress.add(summary.revision, entry);
    });
    let (store, summary) = restored.map_err(|error| match error {
        RestoreError::Backup(error) => CommandError::with_context(name, error),
        RestoreError::Store(error) => error.into(),
    })?;
    Ok((store, progress.finish(summary)))
}

/// A data directory that is removed on drop unless [`NewDataDirectory::finish`] has succeeded.
pub(crate) struct NewDataDirectory {
    data: PathBuf,
    temp_directory: TemporaryDirectory,
    /// Removes the directories that were created for `data` if they are empty when it is dropped.
    /// It must be the last field, so that `temp_directory` is removed first.
    _created: NewDirectories,
}

impl NewDataDirectory {
    pub(crate) fn prepare(data: &Path) -> Result<Self, CommandError> {
        let name = &data.display();
        file::check_outside_store(data)?;
        let mut temporaries = Temporaries::lock();
        let created = NewDirectories::create(data).context(name)?;
        remove_abandoned(data);
        for entry in fs::read_dir(data).context(name)? {
            let entry = entry.context(name)?.file_name();
            let entry = entry.to_string_lossy();
            if is_part_of_empty_volume(&entry) {
                continue;
            }
            let hint = if entry.starts_with(TEMP_PREFIX) {
                " of another restore or import: if that is not running any more, delete it"
            } else {
                ": choose an empty or a new directory"
            };
            let why = format!("the directory contains `{entry}`{hint}");
            return Err(CommandError::with_context(name, why));
        }
        let temporary = TemporaryDirectory::create_in(data, TEMP_PREFIX).context(name)?;
        let is_new = !created.existed_before();
        temporaries.add(temporary.path(), is_new.then_some(data));
        Ok(Self {
            data: data.to_owned(),
            temp_directory: temporary,
            _created: created,
        })
    }

    /// Creates the new store.
    pub(crate) fn create_store(&self) -> Result<SledStore, CommandError> {
        // A signal has to wait, because sled would create the removed directories again.
        let _temporaries = Temporaries::lock();
        Ok(SledStore::open(
            self.store(),
            SledOptions::create_if_missing(),
        )?)
    }

    /// Path for the new store.
    fn store(&self) -> PathBuf {
        store_path(self.temp_directory.path())
    }

    /// Gives the store its final name and syncs the directory.
    pub(crate) fn finish(self) -> Result<(), CommandError> {
        let name = &self.data.display();
        // The store has the contents of a backup or a dump, which other users can't read either.
        file::close_store_to_other_users(self.temp_directory.path(), &self.data);
        rename_closed_store(&self.store(), &store_path(&self.data)).context(name)?;
        give_to_owner_of_parent(&store_path(&self.data));
        drop(self.temp_directory);
        sync_directory(&self.data).context(name)
    }
}

/// Renames the directory of a store that was just closed. sled's threads can keep its file open a
/// little longer, and until then Windows refuses to rename the directory.
#[allow(clippy::disallowed_methods, reason = "sled has no event to wait for")]
fn rename_closed_store(from: &Path, to: &Path) -> io::Result<()> {
    const MAX_RETRIES: u32 = 250;
    const RETRY_INTERVAL: Duration = Duration::from_millis(20);

    for _ in 0..MAX_RETRIES {
        match fs::rename(from, to) {
            Err(error) if cfg!(windows) && error.kind() == io::ErrorKind::PermissionDenied => {
                std::thread::sleep(RETRY_INTERVAL);
            }
            result => return result,
        }
    }
    fs::rename(from, to)
}
