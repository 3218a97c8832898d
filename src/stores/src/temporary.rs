//! Temporary directories and files that don't outlast a killed process for long.
//!
//! A process holds a lock on each of them, which the system releases however the process ends. The
//! next process that uses the same place removes those that are not locked.

use std::fs::{self, DirEntry, File};
use std::io;
use std::path::{Path, PathBuf};

use tempfile::{NamedTempFile, TempDir};

use crate::links::open_regular;

/// The locked file in a [`TemporaryDirectory`]. A directory without it is never removed, so no
/// directory of a user is taken for a temporary one because of its name.
const LOCK_FILE: &str = ".leasehold-temporary";

const FILE_PREFIX: &str = ".leasehold-";
const FILE_SUFFIX: &str = ".part";

/// A directory that is removed on drop, or else by [`remove_abandoned`]. On Unix, only its owner
/// can enter it.
#[derive(Debug)]
pub struct TemporaryDirectory {
    /// It comes first, because some file systems can't remove an open file.
    _lock: Option<File>,
    directory: TempDir,
}

impl TemporaryDirectory {
    /// Creates a directory in `TMPDIR`, or else in `/dev/shm`.
    ///
    /// # Errors
    /// If neither is writable.
    pub fn create(prefix: &str) -> io::Result<Self> {
        places()
            .find_map(|place| Self::create_in(&place, prefix).ok())
            .ok_or_else(|| {
                io::Error::other(format!(
                    "can't create a temporary directory in {}: set TMPDIR to a writable directory",
                    std::env::temp_dir().display()
                ))
            })
    }

    /// Creates a directory in `parent`, and removes the abandoned ones there.
    ///
    /// # Errors
    /// If it can't be created.
    pub fn create_in(parent: &Path, prefix: &str) -> io::Result<Self> {
        remove_abandoned(parent);
        let mut builder = tempfile::Builder::new();
        #[cfg(unix)]
        builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
        let directory = builder.prefix(prefix).tempdir_in(parent)?;
        Ok(Self {
            // On a file system without locks, the directory only stays if the process is killed.
            _lock: create_lock_file(directory.path()).ok(),
            directory,
        })
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }
}

/// The file gets its name only when it is locked, so a new directory never looks abandoned.
fn create_lock_file(directory: &Path) -> io::Result<File> {
    let file = NamedTempFile::new_in(directory)?;
    file.as_file().try_lock()?;
    Ok(file.persist(directory.join(LOCK_FILE))?)
}

/// The places for temporary files, the best one first. In a container with a read-only root,
/// `/dev/shm` is usually still writable.
pub(crate) fn places() -> impl Iterator<Item = PathBuf> {
    let places = [std::env::temp_dir(), PathBuf::from("/dev/shm")];
    places.into_iter().filter(|place| place.is_dir())
}

/// Creates a hidden file that [`remove_abandoned`] removes once it has contents and is closed.
pub(crate) fn create_file(
    builder: &mut tempfile::Builder,
    directory: &Path,
) -> io::Result<NamedTempFile> {
    remove_abandoned(directory);
    builder.prefix(FILE_PREFIX).suffix(FILE_SUFFIX);
    let file = builder.tempfile_in(directory)?;
    // Without locks, no other process can find the file abandoned either.
    let _ = file.as_file().lock();
    Ok(file)
}

/// Removes the temporary directories and files that killed processes have left in `place`. Errors
/// are ignored, because the entries can belong to other users.
pub fn remove_abandoned(place: &Path) {
    for entry in fs::read_dir(place).into_iter().flatten().flatten() {
        let _ = remove_if_abandoned(&entry);
    }
}

fn remove_if_abandoned(entry: &DirEntry) -> io::Result<()> {
    let path = entry.path();
    let check_is_unlocked = |path: &Path| -> io::Result<()> {
        let file = open_regular(path, File::options().read(true))?;
        Ok(file.try_lock_shared()?)
    };
    if entry.file_type()?.is_dir() {
        check_is_unlocked(&path.join(LOCK_FILE))?;
        return fs::remove_dir_all(path);
    }
    let name = entry.file_name();
    let name = name.to_string_lossy();
    // An empty file may be so new that it is not locked yet. On Windows, a file is closed before it
    // gets its final name.
    if cfg!(unix)
        && name.starts_with(FILE_PREFIX)
        && name.ends_with(FILE_SUFFIX)
        && entry.metadata()?.len() > 0
    {
        check_is_unlocked(&path)?;
        fs::remove_file(path)?;
    }
    Ok(())
}

#[cfg(all(test, unix))]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn only_what_no_process_holds_is_removed() {
        let place = tempfile::tempdir().unwrap();
        let place = place.path();
        let directory = || TemporaryDirectory::create_in(place, "leasehold-copy-").unwrap();
        let file = || {
            let mut file = create_file(&mut tempfile::Builder::new(), place).unwrap();
            file.write_all(b"half of a backup").unwrap();
            file
        };
        let (held_directory, held_file) = (directory(), file());
        let (left_directory, left_file) = (directory(), file());
        let abandoned = [left_directory.directory.keep(), left_file.keep().unwrap().1];
        drop(left_directory._lock);
        let of_user = place.join("leasehold-copy-monday");
        fs::create_dir(&of_user).unwrap();
        let link = place.join("link");
        std::os::unix::fs::symlink(&abandoned[0], &link).unwrap();

        // A process that another test starts shares the locks until it has loaded its program.
        leasehold_test_util::wait_until("the abandoned entries are removed", || {
            remove_abandoned(place);
            !abandoned.iter().any(|path| path.exists())
        });
        assert!(held_directory.path().exists() && held_file.path().exists());
        assert!(of_user.exists() && link.is_symlink());
    }
}
