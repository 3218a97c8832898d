//! `leasehold backup`, and the progress line and the counts that `restore` also prints.
//!
//! A backup is one file with the value of every key of the store at one revision. It is read from a
//! running instance, a data directory or an etcd. The file is first written under a temporary name,
//! so that an interrupted command leaves nothing that looks complete.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal, Read, Write};
#[cfg(unix)]
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use indicatif::ProgressBar;
use leasehold_daemon::restore::{Contents, ContentsCheck, CopyObserver, Unusable};
use leasehold_scenario::check_stored_scenario;
use leasehold_stores::atomic_file::{AtomicFile, Readers};
use leasehold_stores::backup::{BackupReader, BackupSummary, WriteError, export};
use serde::Serialize;

use crate::args::files::NamedFiles;
use crate::args::source::{Source, SourceArgs};
use crate::output::file::{self, already_exists};
use crate::output::{self, CommandError, Context, count, counted, live, print_message};

/// Keys between two updates of the progress line.
const KEYS_PER_UPDATE: u64 = 256;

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
        if let Some(why) = &contents.unusable {
            return Err(target.discard(&name, why));
        }
        let size = target.finish(&self.file, self.force)?;
        if self.json {
            return output::print_json(&CopyJson {
                file_bytes: size,
                ..CopyJson::new(&contents, Place::File(&name))
            });
        }
        let size = size.map_or(String::new(), |size| {
            format!("; {name} has {}", counted(size, "byte"))
        });
        let text = format!("{}{size}", describe_contents(&contents));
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
    let progress = CopyProgress::new();
    let mut check = progress.check();
    let client = match source {
        Source::Store(store) => {
            let result = export(&**store, &mut *target, |revision, entry| {
                check.add(revision, entry);
            });
            return match result {
                Ok((summary, _)) => Ok(check.finish(summary)),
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
    let read = BackupReader::new(tee).and_then(|backup| check.read(backup));
    match write_error {
        Some(error) => Err(target.write_error(name, error)),
        None => read
            .map_err(|error| format!("{error}: try again"))
            .context(client.url()),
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
        match temporary.commit(force) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(already_exists(file)),
            size => size.map(Some).context(file.display()),
        }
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

/// The progress line of a backup or a restore.
pub(crate) struct CopyProgress(ProgressBar);

impl CopyProgress {
    pub(crate) fn new() -> Self {
        let bar = live::progress_bar("{spinner} {msg}");
        bar.enable_steady_tick(Duration::from_millis(200));
        Self(bar)
    }

    /// Begins a check of a backup's contents that shows its progress on this line.
    pub(crate) fn check(&self) -> ContentsCheck<'_> {
        ContentsCheck::new(self, check_stored_scenario)
    }
}

impl CopyObserver for CopyProgress {
    fn on_progress(&self, copied: BackupSummary) {
        if copied.keys.is_multiple_of(KEYS_PER_UPDATE) {
            let revision = copied.revision;
            let [keys, bytes] = [copied.keys, copied.bytes].map(count);
            self.0
                .set_message(format!("revision {revision}: {keys} keys, {bytes} bytes"));
        }
    }

    fn on_copied(&self) {
        self.0.finish_and_clear();
    }

    fn on_warning(&self, warning: String) {
        output::warn(warning);
    }
}

pub(crate) fn describe_contents(contents: &Contents) -> String {
    let leases = contents.leases.map(|leases| counted(leases, "lease"));
    format!(
        "revision {}: {}, {}, {}",
        contents.revision,
        counted(contents.keys, "key"),
        counted(contents.bytes, "byte"),
        leases.as_deref().unwrap_or("unreadable leases"),
    )
}

/// The JSON of `backup`, which is also a part of the JSON of `restore`.
#[derive(Serialize)]
pub(crate) struct CopyJson<'a> {
    #[serde(flatten)]
    contents: &'a Contents,
    #[serde(flatten)]
    place: Place<'a>,
    /// The size of the backup, if it was written to a regular file.
    #[serde(skip_serializing_if = "Option::is_none")]
    file_bytes: Option<u64>,
}

impl<'a> CopyJson<'a> {
    pub(crate) const fn new(contents: &'a Contents, place: Place<'a>) -> Self {
        Self {
            contents,
            place,
            file_bytes: None,
        }
    }
}

/// Where the copied data is. The variant is the name of the JSON field.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Place<'a> {
    File(&'a str),
    Data(&'a str),
    Store(&'a str),
}
