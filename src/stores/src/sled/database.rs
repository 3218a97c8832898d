//! [`Database`]: an open sled database with its locks, its transactions and its compaction.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, RwLock};

use ::sled::{Batch, IVec};
use leasehold_metastorage::mvcc::{
    History, Limits, Position, Version, {self},
};
use leasehold_metastorage::notify::{Monitor, poisoned_error};
use leasehold_metastorage::store::{Bytes, Entry, Outcome, Revision, StoreError, Transaction};
use tempfile::TempDir;

use crate::sled::commit_log::CommitLog;
use crate::sled::durability::{DurableRevision, RedoFile, StoreMarker};
use crate::sled::error::{Health, catch_panic, catch_panic_message, file_error, read_error};
use crate::sled::options::SledOptions;
use crate::sled::overlay::{Overlay, Tree};
use crate::sled::rows::{
    ChunkedValue, Rows, StoredValue, {self},
};
use crate::sled::space::SpaceChecker;

/// Number of rows that a compaction deletes at a time. Reads and writes can run in between.
const DELETED_ROWS_PER_BATCH: usize = 256;

/// Size of deferred writes at which they are synced, bytes. It is far below the free space that a write needs.
const MAX_DEFERRED_BYTES: usize = 4 << 20;

/// Maximum size of the rows of a commit that goes to the commit log, bytes.
const MAX_LOGGED_COMMIT_BYTES: usize = 32 << 10;

/// Size of the commit log at which its rows move to sled, bytes. Commits wait for that.
const MAX_LOG_BYTES: u64 = 1 << 20;

/// An open database. The store and its watches share it.
#[derive(Debug)]
pub(crate) struct Database {
    pub path: PathBuf,
    pub options: SledOptions,
    pub marker: StoreMarker,
    redo_file: RedoFile,
    pub durable_revision: DurableRevision,
    /// The readable revisions. A revision is added once its transaction is on disk, or deferred.
    pub position: Monitor<Position>,
    pub health: Health,
    /// Held while a revision is written.
    write_lock: Mutex<Writer>,
    config: ::sled::Config,
    db: ::sled::Db,
    /// The file that sled writes to, opened again to sync it.
    file: File,
    compaction_lock: Mutex<()>,
    /// The deferred or logged writes. Read-locked while rows are read, write-locked while rows are deleted or move to sled.
    overlay: RwLock<Overlay>,
    /// The directory, if it is a temporary one. The last field: it is deleted when dropped, and
    /// sled must be closed before.
    pub temporary_directory: Option<TempDir>,
}

#[derive(Debug)]
struct Writer {
    space: SpaceChecker,
    log: CommitLog,
    /// Whether transactions are deferred. The free space was checked before the first of them.
    has_deferred: bool,
}

impl Database {
    /// Takes over an open sled database, reads its position and completes interrupted operations.
    pub(crate) fn recover(
        path: &Path,
        options: SledOptions,
        config: ::sled::Config,
        db: ::sled::Db,
    ) -> Result<Self, StoreError> {
        let file = path.join("db");
        let file = OpenOptions::new()
            .write(true)
            .open(&file)
            .map_err(|error| file_error("open", &file, &error))?;
        let marker = StoreMarker::new(path);
        let redo_file = RedoFile::new(path);
        if marker.is_suspect()
            && let Some(failed) = redo_file.read()?
        {
            db.apply_batch(failed.into_batch()).map_err(read_error)?;
        }
        let overlay = &Overlay::default();
        let rows = Rows(Tree { sled: &db, overlay });
        let compacted = rows.read_number(rows::COMPACTED_ROW)?.unwrap_or(0);
        let last = rows.first_event(true)?.unwrap_or(0);
        let mut position = Position {
            revision: last.max(compacted),
            compacted,
        };
        let mut logged_position = position;
        let (log, logged) = CommitLog::open(path, &mut logged_position)?;
        let database = Self {
            path: path.to_owned(),
            marker,
            redo_file,
            durable_revision: DurableRevision::open(path)?,
            position: Monitor::default(),
            health: Health::default(),
            write_lock: Mutex::new(Writer {
                space: SpaceChecker::new(options.free_space),
                log,
                has_deferred: false,
            }),
            options,
            config,
            db,
            file,
            compaction_lock: Mutex::default(),
            overlay: RwLock::default(),
            temporary_directory: None,
        };
        if database.marker.is_suspect() {
            position = database.remove_partial_write(position)?;
        }
        // A write to sled begins with an empty log, or moves all of it. So it was complete if the log has more.
        if logged.bytes() > 0 {
            position = logged_position;
        }
        let removed = database.redo_file.remove();
        removed.map_err(|error| file_error("remove a file in", path, &error))?;
        *database.overlay.write().map_err(|_| poisoned_error())? = logged;
        database.durable_revision.check(position.revision)?;
        let cut = database.lock_writer()?.log.cut_invalid_end();
        cut.map_err(|error| file_error("truncate a file in", path, &error))?;
        *database.position.lock()? = position;
        if !database.logs_commits() {
            database.write_deferred(&mut *database.lock_writer()?)?;
        }
        database.delete_compacted(position.compacted)?;
        Ok(database)
    }

    fn with_rows<T>(
        &self,
        read: impl FnOnce(&Rows<'_>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let overlay = &*self.overlay.read().map_err(|_| poisoned_error())?;
        let sled = &self.db;
        read(&Rows(Tree { sled, overlay }))
    }

    fn lock_writer(&self) -> Result<MutexGuard<'_, Writer>, StoreError> {
        let writer = self.write_lock.lock().map_err(|_| poisoned_error())?;
        self.check_write()?;
        Ok(writer)
    }

    /// The readable revisions.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] after a failed write.
    pub(crate) fn position(&self) -> Result<Position, StoreError> {
        self.health.check_read()?;
        Ok(*self.position.lock()?)
    }

    /// Runs a read. No readable history is deleted in the meantime.
    pub(crate) fn read<T>(
        &self,
        read: impl FnOnce(&Rows<'_>, Position) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        catch_panic(|| self.with_rows(|rows| read(rows, self.position()?)))
    }

    /// Runs a write. If sled panics, the outcome is unknown and the store rejects further requests.
    pub(crate) fn catch_write_panic<T>(
        &self,
        write: impl FnOnce() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        catch_panic_message(write).unwrap_or_else(|message| {
            Err(self
                .health
                .record_failure(&message, StoreError::Unavailable))
        })
    }

    pub(crate) fn invoke(&self, transaction: &Transaction) -> Result<Outcome, StoreError> {
        Limits::default().check(transaction)?;
        let mut writer = self.lock_writer()?;
        let revision = self.position()?.revision;
        let decision = self.with_rows(|rows| mvcc::decide(rows, revision, transaction))?;
        if decision.writes.is_empty() {
            return Ok(decision.outcome);
        }
        if !writer.has_deferred {
            writer.space.check_write(&self.path)?;
        }
        let revision = decision.outcome.revision;
        let mut batch = Overlay::default();
        add_revision(
            &mut batch,
            revision,
            decision.writes,
            self.options.chunk_bytes,
        );
        let after = Position {
            revision,
            ..self.position()?
        };
        let deferred_bytes = self.commit(&mut writer, after, batch)?;
        writer.has_deferred = self.options.defer_sync;
        if !writer.has_deferred {
            self.durable_revision.advance(revision);
        }
        self.position.lock()?.revision = revision;
        self.position.notify();
        if deferred_bytes >= MAX_DEFERRED_BYTES || writer.log.bytes() >= MAX_LOG_BYTES {
            self.write_deferred(&mut writer)?;
        }
        Ok(decision.outcome)
    }

    pub(crate) fn compact(&self, revision: Revision) -> Result<(), StoreError> {
        let _guard = self.compaction_lock.lock().map_err(|_| poisoned_error())?;
        let mut writer = self.lock_writer()?;
        if !self.position()?.needs_compaction(revision)? {
            return Ok(());
        }
        if !writer.has_deferred {
            writer.space.check_compaction(&self.path)?;
        }
        // The compacted revision is durable no later than the first deletion. If the deletion is
        // interrupted, the next start resumes it.
        let mut batch = Overlay::default();
        let row = rows::COMPACTED_ROW;
        batch.insert(row, rows::encode_number(row, revision));
        let after = Position {
            compacted: revision,
            ..self.position()?
        };
        self.commit(&mut writer, after, batch)?;
        self.position.lock()?.compacted = revision;
        drop(writer);
        self.position.notify();
        self.delete_compacted(revision)?;
        // On a full disk no commit follows that would move the deletions to sled.
        let mut writer = self.lock_writer()?;
        if self.logs_commits() && writer.space.check_write(&self.path).is_err() {
            self.write_deferred(&mut writer)?;
        }
        Ok(())
    }

    fn logs_commits(&self) -> bool {
        self.options.log_small_commits && !self.options.defer_sync
    }

    /// Moves all rows to sled. Logged ones stay in the log if the disk is almost full.
    pub(crate) fn close(&self) -> Result<(), StoreError> {
        if !self.logs_commits() {
            return self.sync_deferred();
        }
        let mut writer = self.lock_writer()?;
        writer.space.check_compaction(&self.path)?;
        self.write_deferred(&mut writer)
    }

    /// Writes and syncs rows, or defers that. Returns the size of the overlay, bytes.
    fn commit(
        &self,
        writer: &mut Writer,
        after: Position,
        batch: Overlay,
    ) -> Result<usize, StoreError> {
        let is_logged = self.logs_commits() && batch.bytes() <= MAX_LOGGED_COMMIT_BYTES;
        if is_logged {
            let appended = writer.log.append(after, &batch);
            appended.map_err(|error| self.health.record_error(&error.into()))?;
        }
        if is_logged || self.options.defer_sync {
            let mut overlay = self.overlay.write().map_err(|_| poisoned_error())?;
            overlay.append(batch);
            return Ok(overlay.bytes());
        }
        if self.logs_commits() {
            self.write_deferred(writer)?;
        }
        self.apply(batch)?;
        self.sync().map(|()| 0)
    }

    /// Makes all deferred writes durable.
    pub(crate) fn sync_deferred(&self) -> Result<(), StoreError> {
        if self.options.defer_sync {
            self.write_deferred(&mut *self.lock_writer()?)
        } else {
            Ok(())
        }
    }

    /// Writes one batch: no part of the deferred writes is a valid state, as they lack the rows that are compacted.
    fn write_deferred(&self, writer: &mut Writer) -> Result<(), StoreError> {
        let mut overlay = self.overlay.write().map_err(|_| poisoned_error())?;
        if overlay.bytes() == 0 {
            return Ok(());
        }
        let record_error = |error: io::Error| self.health.record_error(&error.into());
        self.redo_file.write(&overlay).map_err(record_error)?;
        self.apply(std::mem::take(&mut *overlay))?;
        drop(overlay);
        self.sync()?;
        self.redo_file.remove().map_err(record_error)?;
        writer.log.clear().map_err(record_error)?;
        self.durable_revision.advance(self.position()?.revision);
        writer.has_deferred = false;
        Ok(())
    }

    /// Deletes the rows that are unreadable after the compaction of `revision`.
    fn delete_compacted(&self, revision: Revision) -> Result<(), StoreError> {
        let Some(oldest) = self.with_rows(|rows| rows.first_event(false))? else {
            return Ok(());
        };
        let mut obsolete = Vec::new();
        for revision in oldest..=revision {
            self.with_rows(|rows| {
                for (key, superseded) in mvcc::superseded_versions(rows, revision)? {
                    obsolete.extend(rows.version_rows(&key, superseded)?);
                }
                // Last, because an interrupted deletion resumes at the first event.
                obsolete.extend(rows.event_rows(revision)?.into_iter().map(|(row, _)| row));
                Ok(())
            })?;
            if obsolete.len() >= DELETED_ROWS_PER_BATCH {
                self.delete_rows(&std::mem::take(&mut obsolete))?;
            }
        }
        self.delete_rows(&obsolete)
    }

    fn delete_rows(&self, rows: &[IVec]) -> Result<(), StoreError> {
        for rows in rows.chunks(DELETED_ROWS_PER_BATCH) {
            let mut overlay = self.overlay.write().map_err(|_| poisoned_error())?;
            for row in rows.iter() {
                overlay.remove(row.clone());
            }
            if !self.options.defer_sync && !self.logs_commits() {
                self.apply(std::mem::take(&mut *overlay))?;
            }
        }
        Ok(())
    }

    /// Writes and syncs a batch of an import.
    pub(crate) fn write(&self, batch: Overlay) -> Result<(), StoreError> {
        self.catch_write_panic(|| {
            let mut writer = self.lock_writer()?;
            writer.space.check_write(&self.path)?;
            self.apply(batch)?;
            self.sync()
        })
    }

    fn check_write(&self) -> Result<(), StoreError> {
        self.health.check_write()?;
        // sled also writes in the background. If that fails, its next write hangs.
        let background = self.config.global_error();
        background.map_err(|error| self.health.record_error(&error))
    }

    fn apply(&self, batch: Overlay) -> Result<(), StoreError> {
        let applied = self.db.apply_batch(batch.into_batch());
        applied.map_err(|error| self.record_write_error(&error))
    }

    /// Makes all applied batches durable. `flush` alone is not enough: it calls `sync_file_range`,
    /// which writes neither the file's metadata nor the disk's cache.
    fn sync(&self) -> Result<(), StoreError> {
        if self.options.skip_sync {
            return Ok(());
        }
        let sync_file = |_| self.file.sync_data().map_err(::sled::Error::from);
        let synced = self.db.flush().and_then(sync_file);
        synced.map_err(|error| self.record_write_error(&error))
    }

    fn record_write_error(&self, error: &::sled::Error) -> StoreError {
        // If the marker can't be renamed, the next start misses a partial write.
        let _ = self.marker.set_suspect(true);
        self.health.record_error(error)
    }

    /// Removes the rows of an unacknowledged transaction or import, and clears the suspect marker.
    /// Returns the corrected position.
    ///
    /// After a crash sled recovers a batch completely or not at all, but after a failed write it
    /// may recover a part of it. Only the last transaction can be affected.
    fn remove_partial_write(&self, mut position: Position) -> Result<Position, StoreError> {
        if position.revision > position.compacted && !self.is_complete(position.revision)? {
            position.revision -= 1;
        }
        self.delete_after(position)?;
        self.db.flush().map_err(read_error)?;
        let synced = self.file.sync_all();
        synced.map_err(|error| file_error("sync", &self.path, &error))?;
        self.marker.set_suspect(false)?;
        Ok(position)
    }

    /// Whether all rows of a revision exist and are intact.
    fn is_complete(&self, revision: Revision) -> Result<bool, StoreError> {
        let check = |rows: &Rows<'_>| {
            for key in &*rows.changed_keys(revision)? {
                let version = rows.newest(key, revision)?;
                let Some(version) = version.filter(|version| version.mod_revision == revision)
                else {
                    return Ok(false);
                };
                if let Some(value) = &version.value {
                    rows.load_value(revision, value)?;
                }
            }
            Ok(true)
        };
        match self.with_rows(check) {
            Err(StoreError::Damaged(_)) => Ok(false),
            result => result,
        }
    }

    fn delete_after(&self, position: Position) -> Result<(), StoreError> {
        let next = position.revision + 1;
        let mut batch = Batch::default();
        let events = self.db.range(rows::event_row_range(next..=Revision::MAX));
        let chunks = self.db.range(rows::chunk_rows_from(next));
        for row in events.chain(chunks) {
            batch.remove(row.map_err(read_error)?.0);
        }
        let versions = rows::version_prefix(&[])..rows::versions_end();
        for row in self.db.range(versions).keys() {
            let row = row.map_err(read_error)?;
            if rows::split_version_row(&row)?.1 >= next {
                batch.remove(row);
            }
        }
        self.db.apply_batch(batch).map_err(read_error)
    }
}

/// Adds the rows of a transaction to a batch.
pub(crate) fn add_revision(
    batch: &mut Overlay,
    revision: Revision,
    writes: BTreeMap<Bytes, Option<Entry>>,
    chunk_bytes: usize,
) {
    for (row, record) in rows::encode_event(revision, writes.keys(), chunk_bytes) {
        batch.insert(&row, record);
    }
    for ((key, entry), slot) in writes.into_iter().zip(0..) {
        let version = Version::new(revision, entry);
        add_version(batch, &key, version, slot, chunk_bytes);
    }
}

/// Adds the rows of a version to a batch. `slot` must differ between the values of a revision.
pub(crate) fn add_version(
    batch: &mut Overlay,
    key: &[u8],
    version: Version<Bytes>,
    slot: u32,
    chunk_bytes: usize,
) {
    let revision = version.mod_revision;
    let value = version.value.map(|value| {
        if value.len() <= chunk_bytes {
            return StoredValue::Inline((&*value).into());
        }
        let chunks = ChunkedValue {
            slot,
            len: value.len() as u64,
            chunk_bytes: chunk_bytes as u32,
            checksum: crc32fast::hash(&value),
        };
        for (row, chunk) in chunks.row_keys(revision).zip(value.chunks(chunk_bytes)) {
            batch.insert(&row, chunk);
        }
        StoredValue::Chunked(chunks)
    });
    let row = rows::version_row(key, revision);
    let version = Version {
        create_revision: version.create_revision,
        mod_revision: revision,
        version: version.version,
        value,
    };
    let record = rows::encode_version(&row, &version);
    batch.insert(&row, record);
}
