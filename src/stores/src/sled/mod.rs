//! [`SledStore`], a metastorage on a local disk, for a cluster whose drivers run in one process.
//! This file is the public interface, and `database/` does the work.
//!
//! The store keeps its data in sled 0.34 as key-value pairs, which this module calls *rows*. The
//! value of a row is its *record*. Each version of a key has a row, and so does each revision's
//! *event*, the list of keys that it changed. A large value is split into *chunks* with rows of
//! their own.
//!
//! By default, each transaction is written to sled as one write batch, and synced before it is
//! acknowledged. Two options collect the rows of many transactions in memory instead, in the
//! *overlay*, and *move* them to sled together. With [`SledOptions::log_small_commits`], a commit
//! log keeps these transactions durable meanwhile. With [`SledOptions::defer_sync`], a crash loses
//! them.
//!
//! A thread deletes compacted history in *slices*, which are so small that commits hardly wait.
//! `rows.rs` describes the rows, `database/recovery.rs` the recovery, and docs/STORE.md the
//! guarantees.
//!
//! A key can have 1 KiB and a value 64 MiB. A transaction can have 80 MiB, and 4,096 conditions and
//! operations.

mod chunks;
mod commit;
mod commit_log;
mod database;
mod defragment;
mod deleter;
mod directory;
mod durability;
mod error;
mod guarded;
mod history_writer;
mod latest;
mod obsolete;
mod open;
mod options;
mod overlay;
mod restore;
mod rows;
mod space;
#[cfg(target_os = "linux")]
mod write_sync;

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use leasehold_metastorage::mvcc::Cursor;
use leasehold_metastorage::notify::Deadline;
use leasehold_metastorage::store::{
    CrashableStore, Entry, Metastorage, Outcome, Range, Reason, ReasonKind, Revision, StoreError,
    Transaction, Watch, WatchEvent, bad_request,
};

use crate::backup::{BackupReader, BackupSummary};
use crate::sled::database::Database;
use crate::sled::deleter::Deleter;
pub use crate::sled::directory::{is_database_file, is_in_use, is_store};
pub use crate::sled::error::REPAIR_ADVICE;
pub use crate::sled::guarded::is_catching_panic;
pub use crate::sled::history_writer::HistoryWriter;
pub use crate::sled::options::SledOptions;
pub use crate::sled::restore::RestoreError;
pub use crate::sled::space::{disk_size, free_space};

/// A store on disk. The directory stays locked until the store and all its watches are dropped.
///
/// sled panics on some kinds of damage. The store returns such a panic as an error, but the panic
/// hook of the process still sees it: see [`is_catching_panic`].
///
/// # Examples
///
/// ```
/// # mod leasehold {
/// #     pub use leasehold_metastorage::store::Metastorage;
/// #     pub use leasehold_stores::sled::SledStore;
/// # }
/// use leasehold::{Metastorage, SledStore};
///
/// let store = SledStore::create_temporary()?;
/// assert_eq!(store.revision()?, 0);
/// assert!(store.get(b"lease/batch", None)?.is_none());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct SledStore {
    database: Arc<Database>,
    /// `None` only while the store is dropped.
    deleter: Option<Deleter>,
}

impl SledStore {
    /// Opens the store in a directory. Creates it if there is none and `options.create_if_missing`
    /// is set. With `options.defragment`, a file that is mostly free is first replaced with a
    /// smaller one.
    ///
    /// On Linux, this crate replaces the C function `sync_file_range` with `fdatasync` in the
    /// program that links it, so that the store survives a loss of power.
    ///
    /// # Errors
    /// * [`StoreError::Locked`] if another process uses the directory
    /// * [`StoreError::Unavailable`] if it contains no store, or other files
    /// * [`StoreError::Damaged`]
    /// * [`StoreError::Full`] if the disk has no space for opening it
    pub fn open(path: impl AsRef<Path>, options: SledOptions) -> Result<Self, StoreError> {
        let store = Self::new(open::open(path.as_ref(), options)?)?;
        // The last process may have ended before it had deleted all compacted history.
        store.wake_deleter();
        Ok(store)
    }

    /// Opens an existing store with the default options.
    ///
    /// # Errors
    /// Those of [`open`](Self::open).
    pub fn open_existing(path: impl AsRef<Path>) -> Result<Self, StoreError> {
        Self::open(path, SledOptions::default())
    }

    /// Creates a store in a temporary directory, which is deleted with the store.
    ///
    /// # Errors
    /// Those of [`open`](Self::open).
    pub fn create_temporary() -> Result<Self, StoreError> {
        open::create_temporary().and_then(Self::new)
    }

    /// Opens a temporary copy of a store, for commands that only read. They must not open the
    /// original, because sled deletes data when it opens a damaged store.
    ///
    /// The copy is deleted when the store is dropped, including anything written to it. `on_create`
    /// is called with the directory of the copy, so that the caller can delete it if the process
    /// exits without dropping the store.
    ///
    /// # Errors
    /// As for [`open`](Self::open), but [`StoreError::Full`] only if no disk has space for the
    /// copy.
    pub fn open_to_read(
        path: impl AsRef<Path>,
        options: SledOptions,
        on_create: impl FnOnce(&Path),
    ) -> Result<Self, StoreError> {
        Self::open_to_read_guarded(path, options, || (), |(), copy| on_create(copy))
    }

    /// Like [`open_to_read`](Self::open_to_read), for a caller that may delete the copy from
    /// another thread. The guard from `lock` is held whenever the directory of the copy may be
    /// created, so a thread that holds such a guard can delete it for good.
    #[doc(hidden)]
    pub fn open_to_read_guarded<G>(
        path: impl AsRef<Path>,
        options: SledOptions,
        lock: impl Fn() -> G,
        on_create: impl FnOnce(G, &Path),
    ) -> Result<Self, StoreError> {
        open::open_to_read(path.as_ref(), options, lock, on_create).and_then(Self::new)
    }

    /// Creates a store from a backup, in an empty or new directory. The store continues from the
    /// backup's revision, with all earlier history compacted. `on_entry` is called for each entry,
    /// with the totals so far. May block.
    ///
    /// # Errors
    /// As for [`open`](Self::open), and if the backup is invalid or the directory contains a store
    /// with data. If the restore fails part of the way through, the directory contains an empty
    /// store.
    pub fn restore(
        path: impl AsRef<Path>,
        options: SledOptions,
        backup: BackupReader<'_>,
        on_entry: impl FnMut(&Entry, BackupSummary),
    ) -> Result<(Self, BackupSummary), RestoreError> {
        Self::open(path, options)?.load_backup(backup, on_entry)
    }

    /// The second step of [`restore`](Self::restore), for a store that was just created.
    #[doc(hidden)]
    pub fn load_backup(
        self,
        mut backup: BackupReader<'_>,
        mut on_entry: impl FnMut(&Entry, BackupSummary),
    ) -> Result<(Self, BackupSummary), RestoreError> {
        restore::import(&self.database, &mut backup, &mut on_entry)?;
        Ok((self, backup.summary()))
    }

    /// Starts to fill this store with revisions that were made elsewhere, such as those in a dump
    /// of Apache Ignite's store.
    ///
    /// # Errors
    /// If the store is not empty.
    pub fn write_history(&self) -> Result<HistoryWriter, StoreError> {
        HistoryWriter::new(Arc::clone(&self.database))
    }

    fn new(database: Database) -> Result<Self, StoreError> {
        let database = Arc::new(database);
        let deleter = Deleter::spawn(Arc::clone(&database)).map_err(|error| {
            let reason = Reason::new(ReasonKind::Io, format!("can't start a thread: {error}"));
            StoreError::Unavailable(reason.with_source(error))
        })?;
        Ok(Self {
            database,
            deleter: Some(deleter),
        })
    }

    fn wake_deleter(&self) {
        if let Some(deleter) = &self.deleter {
            deleter.wake();
        }
    }

    /// Deletes all compacted history from the disk, and blocks until that is done. This is
    /// optional: [`compact`](Metastorage::compact) deletes only the first part itself, but a
    /// background thread deletes the rest, even after a restart.
    ///
    /// # Errors
    /// If the history is damaged, the disk is full, or a write fails.
    pub fn finish_compaction(&self) -> Result<(), StoreError> {
        while self.database.delete_slice()? {}
        Ok(())
    }

    /// Reads all pages of sled. They include history that is compacted but not deleted yet. No
    /// other read reaches that history, but damage in it makes the deletion fail. May block.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] at the first damaged page.
    pub fn check_pages(&self) -> Result<(), StoreError> {
        self.database.check_pages()
    }

    /// Whether the disk is nearly full, but has enough space for [`make_room`](Self::make_room) to
    /// help.
    ///
    /// # Errors
    /// After a failed write.
    pub fn is_short_of_space(&self) -> Result<bool, StoreError> {
        self.database.is_short_of_space()
    }

    /// Deletes the history up to a revision. From then on, writes can use its space although the
    /// disk is nearly full. May block.
    ///
    /// # Errors
    /// If the history is damaged, the disk is full, or a write fails.
    pub fn make_room(&self, revision: Revision) -> Result<(), StoreError> {
        self.database
            .run_write(|| self.database.make_room(revision))?;
        self.finish_compaction()
    }

    /// Whether opening the store again with [`SledOptions::defragment`] would return space to the
    /// disk.
    ///
    /// # Errors
    /// After a failed write.
    pub fn needs_defragmentation(&self) -> Result<bool, StoreError> {
        defragment::is_due(&self.database)
    }

    /// The highest number of sled's rows that one operation has read, written or deleted while
    /// commits had to wait for it. Tests use it to check that these waits do not grow with the
    /// length of the history.
    pub fn max_slice_rows(&self) -> usize {
        self.database.max_slice_rows.load(Ordering::Relaxed)
    }

    /// The directory with the store's files. For a temporary copy, this is the directory of the
    /// copy.
    pub fn path(&self) -> &Path {
        &self.database.path
    }

    /// The error that all writes return since a write has failed, or `None`. The process should
    /// then end, because the store works again only after it is opened anew.
    pub fn failure(&self) -> Option<StoreError> {
        self.database.health.check_write().err()
    }
}

impl fmt::Debug for SledStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SledStore")
            .field("path", &self.path())
            .finish_non_exhaustive()
    }
}

impl Drop for SledStore {
    /// Leaves sled open after a failed write, because closing it may hang.
    fn drop(&mut self) {
        if let Some(deleter) = self.deleter.take() {
            deleter.stop();
        }
        // An error can't be returned from here. A caller that needs to know whether its writes are
        // durable has called `sync` before.
        let _ = self.database.run_write(|| self.database.close());
        if self.failure().is_some() {
            std::mem::forget(Arc::clone(&self.database));
        }
    }
}

impl Metastorage for SledStore {
    fn revision(&self) -> Result<Revision, StoreError> {
        Ok(self.database.position()?.revision)
    }

    fn compacted_revision(&self) -> Result<Revision, StoreError> {
        Ok(self.database.position()?.compacted)
    }

    fn get(&self, key: &[u8], at: Option<Revision>) -> Result<Option<Entry>, StoreError> {
        self.database.get(key, at)
    }

    fn range(&self, range: &Range) -> Result<Vec<Entry>, StoreError> {
        self.database.range(range)
    }

    fn invoke(&self, transaction: Transaction) -> Result<Outcome, StoreError> {
        self.database
            .run_write(|| self.database.invoke(&transaction))
    }

    fn watch(&self, prefix: &[u8], from: Revision) -> Result<Box<dyn Watch>, StoreError> {
        Ok(Box::new(SledWatch {
            cursor: Cursor::new(prefix, from, self.database.position()?)?,
            database: Arc::clone(&self.database),
        }))
    }

    fn compact(&self, revision: Revision) -> Result<(), StoreError> {
        self.database
            .run_write(|| self.database.compact(revision))?;
        if self.database.delete_slice()? {
            self.wake_deleter();
        }
        Ok(())
    }

    fn defers_sync(&self) -> bool {
        self.database.options.defer_sync
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.database.run_write(|| self.database.sync_deferred())
    }
}

impl CrashableStore for SledStore {
    fn truncate_to(&self, revision: Revision) -> Result<(), StoreError> {
        Err(bad_request(format!(
            "can't truncate to revision {revision}: sled has synced later revisions"
        )))
    }
}

struct SledWatch {
    cursor: Cursor,
    database: Arc<Database>,
}

impl SledWatch {
    /// The next event among the revisions that are committed now.
    fn next_committed(&mut self) -> Result<Option<WatchEvent>, StoreError> {
        let position = self.database.position()?;
        if !self.cursor.is_behind(position) {
            return Ok(None);
        }
        if let Some(last) = &*self.database.last_event.lock()
            && let Some(event) = self.cursor.next_from(last, position)
        {
            return Ok(Some(event));
        }
        self.database
            .read(|rows, position| self.cursor.next_event(rows, position))
    }
}

impl Watch for SledWatch {
    fn next(&mut self, timeout: Duration) -> Result<Option<WatchEvent>, StoreError> {
        let deadline = Deadline::new(timeout);
        loop {
            let event = self.next_committed()?;
            if event.is_some() || timeout.is_zero() {
                return Ok(event);
            }
            let has_revision = |position: &_| self.cursor.is_behind(*position);
            let position = &self.database.position;
            if !position.wait(deadline.remaining(), has_revision)? {
                return Ok(None);
            }
        }
    }
}
