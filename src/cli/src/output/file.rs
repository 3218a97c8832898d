//! The files that commands write. Even with `--force`, an output never replaces a part of a store,
//! or another file that the command uses.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use leasehold_daemon::data_directory::{PathError, check_outside_store};
use leasehold_daemon::temporaries::Temporaries;
use leasehold_stores::atomic_file::{AtomicFile, Readers};
use leasehold_stores::files::{directory_of, is_same_file};
use leasehold_stores::links::check_symlink;

use crate::output::{CommandError, Context};

/// Checks that an output can be written, before the work that fills it. `others` are the other
/// files of the command.
pub(crate) fn check(file: &Path, force: bool, others: &[&Path]) -> Result<(), CommandError> {
    let name = file.display();
    if is_stdout(file) {
        return Err(CommandError::Usage(format!(
            "{name} is standard output, which has the report: name a file"
        )));
    }
    if file.is_dir() {
        return Err("this is a directory: name a file").context(name);
    }
    check_outside_store(file)?;
    check_symlink(file).context(&name)?;
    // Writing to a device or a pipe replaces nothing.
    let is_stream = file.exists() && !file.is_file();
    if !is_stream && others.iter().any(|other| is_same_file(file, other)) {
        return Err(CommandError::Usage(format!(
            "{name} can't be the output.\nThis command uses the same file for something else: choose another name"
        )));
    }
    if file.is_file() && !force {
        return Err(already_exists(file));
    }
    if file.to_string_lossy().ends_with(std::path::is_separator) || !directory_of(file).is_dir() {
        return Err("can't write there: name a file in a directory that exists").context(name);
    }
    Ok(())
}

/// Writes a file atomically. Replaces an existing one only with `force`. A command with other files
/// calls [`check`] first.
pub(crate) fn write(file: &Path, bytes: &[u8], force: bool) -> Result<(), CommandError> {
    check(file, force, &[])?;
    write_unchecked(file, bytes).context(file.display())
}

/// Creates or replaces a file through an [`AtomicFile`]. A device or a pipe is written to directly.
fn write_unchecked(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if fs::metadata(path).is_ok_and(|existing| !existing.is_file()) {
        return File::options().write(true).open(path)?.write_all(bytes);
    }
    let mut file = create(path, Readers::All)?;
    file.write_all(bytes)?;
    file.commit(true).map(drop)
}

/// Begins an [`AtomicFile`] that a signal removes while it is incomplete.
pub(crate) fn create(path: &Path, readers: Readers) -> io::Result<AtomicFile> {
    let mut temporaries = Temporaries::lock();
    let file = AtomicFile::create(path, readers)?;
    if let Some(temporary) = file.temporary_path() {
        temporaries.add(temporary, None);
    }
    Ok(file)
}

/// Whether a path is `-`, or another name for the place to which standard output goes.
pub(crate) fn is_stdout(file: &Path) -> bool {
    file == Path::new("-") || shares_stream(file, "/dev/stdout")
}

/// Whether writing to `file` would mix its bytes with those of a standard stream. `device` names
/// the stream, for example `/dev/stderr`.
pub(crate) fn shares_stream(file: &Path, device: &str) -> bool {
    is_same_file(file, Path::new(device)) && !discards_data(file)
}

/// Whether a file is a device that accepts all data and keeps none, or a link to one.
pub(crate) fn discards_data(file: &Path) -> bool {
    is_same_file(file, Path::new("/dev/null")) || is_same_file(file, Path::new("/dev/zero"))
}

/// The error of a command that would replace a file without `--force`.
pub(crate) fn already_exists(file: &Path) -> CommandError {
    let why = "the file exists already: choose another, or replace it with --force";
    CommandError::with_context(file.display(), why)
}

impl From<PathError> for CommandError {
    fn from(error: PathError) -> Self {
        match error {
            PathError::InStore(_) => Self::Usage(error.to_string()),
            PathError::Directory(..) => Self::Failed(error.to_string()),
        }
    }
}
