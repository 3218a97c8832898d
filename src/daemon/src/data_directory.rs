//! Creates the store of a data directory under a temporary name, so that an interrupted restore or
//! import leaves nothing that looks complete, and keeps other writers and other users out of a
//! store.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use leasehold_metastorage::store::StoreError;
use leasehold_stores::files::{
    NewDirectories, directory_of, give_to_owner_of_parent, is_part_of_empty_volume, link_chain,
    sync_directory,
};
use leasehold_stores::sled::{SledOptions, SledStore, is_database_file, is_store};
use leasehold_stores::temporary::{TemporaryDirectory, remove_abandoned};
use thiserror::Error;

use crate::recovery::{INSTANCE_FILE, store_path};
use crate::temporaries::Temporaries;

/// Prefix of the temporary directory in which `restore` and `import` build a store, before they
/// give it its final name.
const TEMP_PREFIX: &str = ".restoring-";

/// Why a file or a directory can't be used.
#[derive(Debug, Error)]
pub enum PathError {
    /// The path is a part of a store.
    #[error("{} belongs to a store.\nWriting there could destroy the store: choose another place", .0.display())]
    InStore(PathBuf),
    /// The directory can't be written, or has other contents. The text says which.
    #[error("{}: {}", .0.display(), .1)]
    Directory(PathBuf, String),
}

impl PathError {
    fn directory(data: &Path, why: impl Display) -> Self {
        Self::Directory(data.to_owned(), why.to_string())
    }
}

/// A data directory that is removed on drop unless [`NewDataDirectory::finish`] has succeeded.
pub struct NewDataDirectory {
    data: PathBuf,
    temp_directory: TemporaryDirectory,
    /// Removes the directories that were created for `data` if they are empty when it is dropped.
    /// It must be the last field, so that `temp_directory` is removed first.
    _created: NewDirectories,
}

impl NewDataDirectory {
    /// Creates the directory `data`, or checks that it is empty.
    pub fn prepare(data: &Path) -> Result<Self, PathError> {
        let failed = |error| PathError::directory(data, error);
        check_outside_store(data)?;
        let mut temporaries = Temporaries::lock();
        let created = NewDirectories::create(data).map_err(failed)?;
        remove_abandoned(data);
        for entry in fs::read_dir(data).map_err(failed)? {
            let entry = entry.map_err(failed)?.file_name();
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
            return Err(PathError::directory(data, why));
        }
        let temporary = TemporaryDirectory::create_in(data, TEMP_PREFIX).map_err(failed)?;
        let is_new = !created.existed_before();
        temporaries.add(temporary.path(), is_new.then_some(data));
        Ok(Self {
            data: data.to_owned(),
            temp_directory: temporary,
            _created: created,
        })
    }

    /// Creates the new store. With [`defer_sync`](SledOptions::defer_sync), sync it before
    /// [`finish`](Self::finish).
    pub fn create_store(&self, defer_sync: bool) -> Result<SledStore, StoreError> {
        // A signal has to wait, because sled would create the removed directories again.
        let _temporaries = Temporaries::lock();
        let store = store_path(self.temp_directory.path());
        let options = SledOptions {
            defer_sync,
            ..SledOptions::create_if_missing()
        };
        SledStore::open(store, options)
    }

    /// Gives the store its final name and syncs the directory.
    pub fn finish(self, warn: impl FnOnce(String)) -> Result<(), PathError> {
        let failed = |error| PathError::directory(&self.data, error);
        // The store has the contents of a backup or a dump, which other users can't read either.
        let temporary = self.temp_directory.path();
        close_store_to_other_users(temporary, &self.data, warn);
        rename_closed_store(&store_path(temporary), &store_path(&self.data)).map_err(failed)?;
        give_to_owner_of_parent(&store_path(&self.data));
        drop(self.temp_directory);
        sync_directory(&self.data).map_err(failed)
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

/// Fails if a data directory has an unfinished restore or import instead of a store.
pub fn ensure_restored(data: &Path) -> Result<(), PathError> {
    let mut entries = fs::read_dir(data).into_iter().flatten().flatten();
    let is_temporary =
        |entry: fs::DirEntry| entry.file_name().to_string_lossy().starts_with(TEMP_PREFIX);
    if store_path(data).exists() || !entries.any(is_temporary) {
        return Ok(());
    }
    let why = "the directory contains an unfinished restore or import: if that has ended, repeat \
               it, or choose another directory with --data";
    Err(PathError::directory(data, why))
}

/// Refuses a file or a directory that is in a store or would be created there, and the instance
/// file of a data directory.
pub fn check_outside_store(path: &Path) -> Result<(), PathError> {
    // Check every step of a chain of symbolic links, not only its target, because a store's `db`
    // file can itself be a link to another disk.
    if is_database_file(path) || link_chain(path).any(|path| belongs_to_store(&path)) {
        return Err(PathError::InStore(path.to_owned()));
    }
    Ok(())
}

fn belongs_to_store(path: &Path) -> bool {
    if path.ends_with(INSTANCE_FILE) && is_store(&store_path(directory_of(path))) {
        return true;
    }
    let path = Path::new(".").join(path);
    path.ancestors()
        .find(|ancestor| ancestor.is_dir())
        .and_then(|directory| fs::canonicalize(directory).ok())
        .is_some_and(|directory| directory.ancestors().any(is_store))
}

/// Makes the store in the directory `data` private, or warns if its file system does not allow
/// that. The warning calls the directory `name`.
pub fn close_store_to_other_users(data: &Path, name: &Path, warn: impl FnOnce(String)) {
    if let Err(error) = close_to_other_users(data) {
        warn(format!(
            "other users may be able to read the store in {}: {error}. Restrict it with chmod",
            name.display()
        ));
    }
}

/// Makes the store of a data directory private to its owner, if all users have access to it. A
/// store that is only shared with a group stays as it is. It does nothing on systems other than
/// Unix.
fn close_to_other_users(data: &Path) -> io::Result<()> {
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;

        let store = store_path(data);
        let mode = fs::metadata(&store)?.permissions().mode();
        if mode & 0o007 != 0 {
            fs::set_permissions(store, fs::Permissions::from_mode(mode & !0o077))?;
        }
    }
    #[cfg(not(unix))]
    let _ = data;
    Ok(())
}
