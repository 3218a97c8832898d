//! [`SledStore`], a metastorage on disk, in one tree of sled 0.34.
//!
//! A transaction is one batch, synced before it is acknowledged. With [`SledOptions::defer_sync`]
//! many transactions share a batch and a sync, with [`SledOptions::log_small_commits`] only a batch.
//! Large values are split into
//! chunks, because sled stores oversized pages in files that it never reclaims. docs/STORE.md
//! describes the rows and the guarantees.

mod commit_log;
mod database;
mod durability;
mod error;
mod history_writer;
mod open;
mod options;
mod overlay;
mod restore;
mod rows;
mod space;

use std::fmt;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use leasehold_metastorage::mvcc::{
    Cursor, {self},
};
use leasehold_metastorage::notify::Deadline;
use leasehold_metastorage::store::{
    CrashableStore, Entry, Metastorage, Outcome, Range, Revision, StoreError, Transaction, Watch,
    WatchEvent,
};

use crate::backup::{BackupReader, BackupSummary};
use crate::sled::database::Database;
pub use crate::sled::history_writer::HistoryWriter;
pub use crate::sled::options::SledOptions;
pub use crate::sled::restore::RestoreError;
pub use crate::sled::space::{disk_size, free_space};

/// A store on disk. The directory stays locked until the store and all its watches are dropped.
pub struct SledStore {
    database: Arc<Database>,
}

impl SledStore {
    /// Opens the store in a directory. Creates it if there is none and `options.create_if_missing`
    /// is set.
    ///
    /// # Errors
    /// * [`StoreError::Locked`] if another process uses the directory
    /// * [`StoreError::Unavailable`] if it contains no store, or other files
    /// * [`StoreError::Damaged`]
    /// * [`StoreError::Full`] if the disk has no space for opening it
    pub fn open(path: impl AsRef<Path>, options: SledOptions) -> Result<Self, StoreError> {
        open::open(path.as_ref(), options).map(Self::new)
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
        open::create_temporary().map(Self::new)
    }

    /// Opens a temporary copy of a store, for reading: opening a damaged store deletes data. The copy is deleted
    /// with the store, including anything written to it. `on_create` is called with its directory, which a process
    /// that ends otherwise must delete.
    ///
    /// # Errors
    /// Those of [`open`](Self::open), but [`StoreError::Full`] only if no disk has space for the copy.
    pub fn open_to_read(
        path: impl AsRef<Path>,
        options: SledOptions,
        on_create: impl FnOnce(&Path),
    ) -> Result<Self, StoreError> {
        open::open_to_read(path.as_ref(), options, on_create).map(Self::new)
    }

    /// Creates a store from a backup, in an empty or new directory. The store continues from the
    /// backup's revision, with all earlier history compacted. `on_entry` is called for each entry,
    /// with the totals so far. May block.
    ///
    /// # Errors
    /// Those of [`open`](Self::open), and if the backup is invalid or the directory contains a store
    /// with data. After a later error the directory contains an empty store.
    pub fn restore<R: Read>(
        path: impl AsRef<Path>,
        options: SledOptions,
        mut backup: BackupReader<R>,
        on_entry: impl FnMut(&Entry, BackupSummary),
    ) -> Result<(Self, BackupSummary), RestoreError> {
        let store = Self::open(path, options)?;
        restore::import(&store.database, &mut backup, on_entry)?;
        Ok((store, backup.summary()))
    }

    /// Starts to fill this store with a history from elsewhere.
    ///
    /// # Errors
    /// If the store is not empty.
    pub fn write_history(&self) -> Result<HistoryWriter, StoreError> {
        HistoryWriter::new(Arc::clone(&self.database))
    }

    fn new(database: Database) -> Self {
        Self {
            database: Arc::new(database),
        }
    }

    /// The store's directory.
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
        // A caller that needs the result has called `sync` before.
        let _ = self.database.catch_write_panic(|| self.database.close());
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
        self.database
            .read(|rows, position| mvcc::get(rows, key, position.resolve_revision(at)?))
    }

    fn range(&self, range: &Range) -> Result<Vec<Entry>, StoreError> {
        self.database.read(|rows, position| {
            let at = position.resolve_revision(range.at)?;
            mvcc::range(rows, range, at)
        })
    }

    fn invoke(&self, transaction: Transaction) -> Result<Outcome, StoreError> {
        self.database
            .catch_write_panic(|| self.database.invoke(&transaction))
    }

    fn watch(&self, prefix: &[u8], from: Revision) -> Result<Box<dyn Watch>, StoreError> {
        Ok(Box::new(SledWatch {
            cursor: Cursor::new(prefix, from, self.database.position()?)?,
            database: Arc::clone(&self.database),
        }))
    }

    fn compact(&self, revision: Revision) -> Result<(), StoreError> {
        self.database
            .catch_write_panic(|| self.database.compact(revision))
    }

    fn defers_sync(&self) -> bool {
        self.database.options.defer_sync
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.database
            .catch_write_panic(|| self.database.sync_deferred())
    }
}

impl CrashableStore for SledStore {
    fn truncate_to(&self, revision: Revision) -> Result<(), StoreError> {
        Err(StoreError::Invalid(format!(
            "can't truncate to revision {revision}: sled has synced later revisions"
        )))
    }
}

struct SledWatch {
    cursor: Cursor,
    database: Arc<Database>,
}

impl Watch for SledWatch {
    fn next(&mut self, timeout: Duration) -> Result<Option<WatchEvent>, StoreError> {
        let deadline = Deadline::new(timeout);
        loop {
            let cursor = &mut self.cursor;
            let event = self
                .database
                .read(|rows, position| cursor.next_event(rows, position))?;
            if event.is_some() {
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
