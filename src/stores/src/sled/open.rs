//! Everything that happens before `Database::recover` when a store is opened: it creates or checks
//! the directory, waits for its lock, and removes leftover files that would prevent sled from
//! opening. Commands that only read get a temporary copy of the store here, because sled writes to
//! every database that it opens.

use std::cell::Cell;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

use fs2::FileExt;
use leasehold_metastorage::store::{Reason, ReasonKind, StoreError};

use crate::backup::with_restore_advice;
use crate::files::{NewDirectories, directory_of, is_part_of_empty_volume, remove_if_exists};
use crate::links::{check_regular, open_regular};
use crate::sled::database::Database;
use crate::sled::defragment::{defragment_if_due, files_in, is_snapshot};
use crate::sled::directory::{BLOBS, check_links, is_own_name, own_files};
use crate::sled::durability::{StoreMarker, share_access_of_db, sync_directory};
use crate::sled::error::{describe_corruption, file_error, is_disk_full, read_error};
use crate::sled::guarded::{GuardedDb, SledError};
use crate::sled::options::SledOptions;
use crate::sled::overlay::{Overlay, Tree};
use crate::sled::rows::{self, Rows};
use crate::sled::space::{
    MIN_FREE_BYTES_TO_OPEN, check_space_to_open, disk_full_reason, disk_size, free_space,
};
#[cfg(target_os = "linux")]
use crate::sled::write_sync;
use crate::temporary::{self, TemporaryDirectory, remove_abandoned};

/// Interval between attempts to lock the directory.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Whether the files of a database must survive a loss of power.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lifetime {
    Permanent,
    Temporary,
}

/// Opens or creates a database, and defragments it if its file is mostly free and the options allow
/// it.
pub(crate) fn open(path: &Path, options: SledOptions) -> Result<Database, StoreError> {
    let database = open_as_it_is(path, options.clone(), Lifetime::Permanent)?;
    if !options.defragment || !defragment_if_due(&database)? {
        return Ok(database);
    }
    sync_directory(path)?;
    // The file was replaced, so open the new one. `database` is dropped only afterwards, so that
    // the store stays locked all the time.
    open_as_it_is(path, options, Lifetime::Permanent)
}

fn open_as_it_is(
    path: &Path,
    options: SledOptions,
    lifetime: Lifetime,
) -> Result<Database, StoreError> {
    check_links(path)?;
    if !StoreMarker::new(path).exists() {
        check_can_create(path, options.create_if_missing)?;
        let _directories =
            NewDirectories::create(path).map_err(|error| file_error("create", path, error))?;
        return open_files(path, options, lifetime, false);
    }
    let old_files = files_in(path).map_err(|error| file_error("read", path, error))?;
    let result = open_files(path, options, lifetime, true);
    // Opening creates files, such as a new snapshot of sled's page table, even if it then fails.
    // They get the owner of `db`, so that a command of root does not lock out the store's user.
    for file in files_in(path).unwrap_or_default() {
        if file.is_file() && (is_snapshot(&file) || !old_files.contains(&file)) {
            share_access_of_db(&file);
        }
    }
    result.map_err(with_restore_advice)
}

/// Opens sled and recovers the store. If `exists` is false, the directory has no store yet, and one
/// is created.
fn open_files(
    path: &Path,
    options: SledOptions,
    lifetime: Lifetime,
    exists: bool,
) -> Result<Database, StoreError> {
    let db = open_sled(path, exists, &options, lifetime)?;
    if lifetime == Lifetime::Permanent {
        #[cfg(target_os = "linux")]
        write_sync::after_open(path).map_err(|error| file_error("sync", path, error))?;
    }
    if exists {
        check_format(path, &db)?;
    } else {
        initialize(path, &db)?;
    }
    Database::recover(path, options, db)
}

/// Creates a database in a temporary directory.
pub(crate) fn create_temporary() -> Result<Database, StoreError> {
    let directory = TemporaryDirectory::create("leasehold-").map_err(|error| {
        StoreError::Unavailable(Reason::new(ReasonKind::Io, error.to_string()).with_source(error))
    })?;
    let options = SledOptions::create_if_missing();
    let path = directory.path().join("store");
    let mut database = open_as_it_is(&path, options, Lifetime::Temporary)?;
    database.temporary_directory = Some(directory);
    Ok(database)
}

/// Opens a temporary copy of a database, for reading. sled writes when it opens a database, and
/// deletes everything after a damaged place. `on_create` is called with the directory of the copy
/// while it is empty. The guard from `lock` is held whenever that directory may be created.
pub(crate) fn open_to_read<G>(
    path: &Path,
    options: SledOptions,
    lock: impl Fn() -> G,
    on_create: impl FnOnce(G, &Path),
) -> Result<Database, StoreError> {
    if !StoreMarker::new(path).exists() {
        return open(path, options);
    }
    let copy = create_temporary_copy(path, options.lock_timeout, &lock, on_create)?;
    let rename = |reason: Reason| {
        let [copy, original] = [copy.path(), path].map(|path| path.display().to_string());
        let message = reason.message().replace(&copy, &original);
        reason.with_message(message)
    };
    // With these options, the commits in the commit log are not written to sled. Such a write could
    // fail at a damaged page that the reader does not need.
    let options = SledOptions {
        log_small_commits: true,
        defer_sync: false,
        ..options
    };
    // If the copy were deleted now, sled would create its directory again.
    let _guard = lock();
    // Errors name the original directory instead of the temporary copy, because the original has
    // the same damage and the same format.
    let opened = open_as_it_is(copy.path(), options, Lifetime::Temporary);
    let mut database = opened.map_err(|error| match error {
        StoreError::Damaged(reason) => StoreError::Damaged(rename(reason)),
        StoreError::Unavailable(reason) => StoreError::Unavailable(rename(reason)),
        error => error,
    })?;
    // sled has the file open, so it can be unlinked already. Its space is then freed even if the
    // process is killed.
    let _ = fs::remove_file(copy.path().join("db"));
    database.temporary_directory = Some(copy);
    Ok(database)
}

/// Checks that a store may be created: the caller allows it, and the directory contains no foreign
/// files.
fn check_can_create(path: &Path, create_if_missing: bool) -> Result<(), StoreError> {
    let no_store = |reason: &str| {
        let message = format!("no store in {}: {reason}", path.display());
        StoreError::Unavailable(Reason::new(ReasonKind::NoStore, message))
    };
    let files = match fs::read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound && create_if_missing => return Ok(()),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(no_store("the directory does not exist"));
        }
        files => files.map_err(|error| file_error("read", path, error))?,
    };
    if !create_if_missing {
        return Err(no_store("the file leasehold.store is missing"));
    }
    for file in files {
        let file = file.map_err(|error| file_error("read", path, error))?;
        let name = file.file_name();
        let name = name.to_string_lossy();
        // The store's own files are accepted, because an interrupted creation leaves some of them.
        // See the test `interrupted_creation_is_completed`.
        if !is_own_name(&name) && !is_part_of_empty_volume(&name) {
            return Err(no_store(&format!(
                "the directory contains other files, such as `{name}`; choose an empty one"
            )));
        }
    }
    Ok(())
}

/// Opens sled as soon as no other process has the directory open. `exists` is false while the store
/// is being created.
fn open_sled(
    path: &Path,
    exists: bool,
    options: &SledOptions,
    lifetime: Lifetime,
) -> Result<GuardedDb, StoreError> {
    let mut waited = Duration::ZERO;
    loop {
        let is_locked = remove_leftovers(path, exists)
            .map_err(|error| file_error("remove leftovers in", path, error))?;
        if !is_locked {
            check_space_to_open(options.free_space, path)?;
        }
        if lifetime == Lifetime::Permanent {
            #[cfg(target_os = "linux")]
            write_sync::before_open(path).map_err(|error| file_error("open", path, error))?;
        }
        let error = match GuardedDb::open(path) {
            Ok(db) => return Ok(db),
            Err(SledError::Failed(error)) => error,
            Err(panic) => return Err(read_error(panic)),
        };
        match error {
            ::sled::Error::Io(error) if error.to_string().contains("acquire lock") => {
                wait_for_lock(path, &mut waited, options.lock_timeout)?;
                // The holder of the lock may have changed the directory.
                check_links(path)?;
            }
            ::sled::Error::Io(error) if is_disk_full(&error) => {
                let reason = disk_full_reason(path, &error.to_string());
                return Err(StoreError::Full(reason.with_source(error)));
            }
            ::sled::Error::Io(error) => return Err(file_error("open", path, error)),
            ::sled::Error::Corruption { .. } | ::sled::Error::Unsupported(_) if exists => {
                let what = match error {
                    ::sled::Error::Corruption { .. } => describe_corruption(&error),
                    _ => "sled can't read its own settings".to_owned(),
                };
                let message = format!(
                    "cannot open {}: {what}. Replace the directory with a copy. If only snap.* or \
                     conf is damaged, delete it: sled creates them from db",
                    path.display()
                );
                let reason = Reason::new(ReasonKind::Backend, message);
                return Err(StoreError::Damaged(reason.with_source(error)));
            }
            _ => return Err(read_error(error.into())),
        }
    }
}

/// Sleeps before the next attempt to lock a store that another process has open, and adds that time
/// to `waited`. Fails instead if `waited` has reached `timeout`.
fn wait_for_lock(path: &Path, waited: &mut Duration, timeout: Duration) -> Result<(), StoreError> {
    if *waited >= timeout {
        return Err(StoreError::Locked(Reason::new(
            ReasonKind::InUse,
            format!(
                "{} is in use by another process: stop it, or query it over HTTP",
                path.display()
            ),
        )));
    }
    #[allow(
        clippy::disallowed_methods,
        reason = "another process holds the lock, so there is no event to wait for"
    )]
    std::thread::sleep(LOCK_RETRY_INTERVAL);
    *waited += LOCK_RETRY_INTERVAL;
    Ok(())
}

/// Removes the files that sled leaves behind if it is killed while it opens a database, and that
/// would prevent it from opening again. Returns true and removes nothing if another process has the
/// database open.
///
/// * `snap.*.generating` is an unfinished snapshot of sled's page table. sled would take it for its
///   newest one and find it corrupt. All its data is also in `db`.
/// * `conf` may be incomplete if `db` is missing or empty and the store was not completely created.
///
/// See the test `store_opens_after_sled_was_killed_during_creation_or_snapshot`.
fn remove_leftovers(path: &Path, exists: bool) -> io::Result<bool> {
    let mut options = OpenOptions::new();
    match options.read(true).write(true).open(path.join("db")) {
        Ok(db) => {
            // Take the lock first, because an unfinished file may belong to a running process. The
            // lock is released when `db` is dropped.
            if db.try_lock_exclusive().is_err() {
                return Ok(true);
            }
            if !exists && db.metadata()?.len() == 0 {
                remove_if_exists(&path.join("conf"))?;
            }
            for file in fs::read_dir(path)? {
                let file = file?;
                let name = file.file_name();
                let name = name.to_string_lossy();
                if name.starts_with("snap.") && name.ends_with(".generating") {
                    remove_if_exists(&file.path())?;
                }
            }
        }
        Err(error) if error.kind() == ErrorKind::NotFound && !exists => {
            remove_if_exists(&path.join("conf"))?;
        }
        // sled meets the same error when it opens the file, and reports it.
        Err(_) => {}
    }
    Ok(false)
}

fn initialize(path: &Path, db: &GuardedDb) -> Result<(), StoreError> {
    if !db.is_empty().map_err(read_error)? || db.tree_count().map_err(read_error)? != 1 {
        check_format(path, db)?;
    }
    let sync_file = |name| {
        let file = OpenOptions::new().write(true).open(path.join(name));
        let synced = file.and_then(|file| file.sync_all());
        synced.map_err(|error| file_error("write to", path, error))
    };
    // sled never syncs `conf`, the file with its settings. It must be on disk while `db` is still
    // empty, because only then does the next start replace an incomplete one.
    sync_file("conf")?;
    let row = rows::FORMAT_ROW;
    let record = rows::encode_number(row, rows::FORMAT);
    db.insert(row, record).map_err(read_error)?;
    db.flush().map_err(read_error)?;
    // The row must be on disk before the marker says that the store is complete.
    sync_file("db")?;
    StoreMarker::new(path).create()?;
    sync_directory(path)
}

fn check_format(path: &Path, db: &GuardedDb) -> Result<(), StoreError> {
    let path = path.display();
    let rows = Rows(Tree {
        sled: db,
        overlay: &Overlay::default(),
        rows_read: &Cell::default(),
    });
    match rows.read_number(rows::FORMAT_ROW)? {
        Some(rows::FORMAT) => Ok(()),
        Some(format) => Err(StoreError::Unavailable(Reason::new(
            ReasonKind::OtherFormat,
            format!(
                "the store in {path} has format {format}, this program reads format {}: use the build that \
             wrote it, or another directory",
                rows::FORMAT
            ),
        ))),
        None if db.is_empty().map_err(read_error)? => Err(StoreError::Damaged(Reason::new(
            ReasonKind::InvalidData,
            format!("{path} contained a store, but none of its data is readable"),
        ))),
        None => Err(StoreError::Unavailable(Reason::new(
            ReasonKind::NoStore,
            format!("the database in {path} is not a store of leasehold"),
        ))),
    }
}

/// Copies a store to the first writable directory with enough space: `TMPDIR`, memory, or the
/// store's parent.
fn create_temporary_copy<G>(
    path: &Path,
    lock_timeout: Duration,
    lock: impl Fn() -> G,
    on_create: impl FnOnce(G, &Path),
) -> Result<TemporaryDirectory, StoreError> {
    let database = path.join("db");
    let mut waited = Duration::ZERO;
    // The file is opened for each attempt, because a defragmentation replaces it.
    let locked = loop {
        check_links(path)?;
        let file = File::open(&database).map_err(|error| file_error("open", &database, error))?;
        if file.try_lock_exclusive().is_ok() {
            break file;
        }
        wait_for_lock(path, &mut waited, lock_timeout)?;
    };
    let needed = disk_size(path)? + MIN_FREE_BYTES_TO_OPEN;
    let parent = directory_of(path).to_owned();
    let guard = lock();
    let copy = temporary::places()
        .chain([parent])
        // That may free the space which the copy needs.
        .inspect(|place| remove_abandoned(place))
        .filter(|place| free_space(place).is_ok_and(|free| free >= needed))
        .find_map(|place| TemporaryDirectory::create_in(&place, "leasehold-copy-").ok());
    let Some(copy) = copy else {
        return Err(StoreError::Full(Reason::new(
            ReasonKind::Space,
            format!(
                "reading {} needs a temporary copy: set TMPDIR to a writable directory with {} MB free",
                path.display(),
                needed.div_ceil(1_000_000)
            ),
        )));
    };
    on_create(guard, copy.path());
    let fill = || {
        check_regular(&database, &locked.metadata()?)?;
        // On Windows, a locked file can be read only through the handle that has the lock.
        io::copy(&mut &locked, &mut File::create_new(copy.path().join("db"))?)?;
        copy_files_except_db(path, copy.path())
    };
    fill().map_err(|error| file_error("copy the store to", directory_of(copy.path()), error))?;
    Ok(copy)
}

fn copy_files_except_db(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to.join(BLOBS))?;
    for name in own_files(from)? {
        if name != Path::new("db") {
            let mut original = open_regular(&from.join(&name), File::options().read(true))?;
            // `fs::copy` would also copy the permissions. The originals may be read-only.
            io::copy(&mut original, &mut File::create_new(to.join(name))?)?;
        }
    }
    Ok(())
}
