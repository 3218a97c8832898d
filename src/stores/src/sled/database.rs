//! [`Database`]: an open sled database with its locks, its transactions and its compaction.

use std::cell::Cell;
use std::fs::{File, OpenOptions};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::RwLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use leasehold_metastorage::mvcc::{self, History, Limits, Position};
use leasehold_metastorage::notify::{Monitor, poisoned_error};
use leasehold_metastorage::store::{
    Change, Entry, Outcome, Range, Reason, ReasonKind, Revision, StoreError, Transaction,
    WatchEvent,
};
use parking_lot::{FairMutex, FairMutexGuard, Mutex};
use tempfile::TempDir;

use crate::sled::chunks;
use crate::sled::commit::Commit;
use crate::sled::commit_log::CommitLog;
use crate::sled::durability::{DurableRevision, RedoFile, StoreMarker, sync_directory};
use crate::sled::error::{Health, file_error, read_error};
use crate::sled::guarded::{GuardedDb, SledError};
use crate::sled::latest::LatestVersions;
use crate::sled::obsolete::{ObsoleteRows, SupersededCache, SupersededVersions};
use crate::sled::options::SledOptions;
use crate::sled::overlay::{Overlay, Tree};
use crate::sled::rows::{self, Rows};
use crate::sled::space::SpaceChecker;

/// Number of rows after which a deletion or the read of a range lets waiting commits run.
const ROWS_PER_SLICE: usize = 2_048;

/// Size of the rows and large values that are not durable in sled at which they are moved there and
/// synced, bytes. It is far below the free space that a write needs.
const MAX_DEFERRED_BYTES: usize = 4 << 20;

/// Maximum size of the rows of a commit that goes to the commit log, bytes. The packing of 10
/// minutes of size records must fit, because a larger commit moves all rows to sled, also those
/// that it deletes.
const MAX_LOGGED_COMMIT_BYTES: usize = 64 << 10;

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
    /// The changes of the last transaction. A watch that keeps up takes them from here, and need
    /// not read their rows.
    pub last_event: Mutex<Option<WatchEvent>>,
    pub health: Health,
    /// The highest number of rows that one read, write or deletion has handled while commits had
    /// to wait.
    pub max_slice_rows: AtomicUsize,
    /// Held while a revision is written or a slice is deleted. It is fair, so a commit waits for
    /// at most one slice.
    write_lock: FairMutex<Writer>,
    pub db: GuardedDb,
    /// The file that sled writes to, opened again to sync it.
    file: File,
    /// The deferred or logged writes. Read-locked while rows are read, write-locked while rows are
    /// deleted or move to sled.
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
    /// Size of the large values that were inserted since the overlay last moved to sled, bytes.
    large_value_bytes: usize,
    /// The sum of the [`rows::version_bytes`] of all versions, with the changes in the overlay.
    version_bytes: u64,
    /// The `version_bytes` for which sled's file is known to have room: see
    /// [`Database::make_room`].
    room_bytes: u64,
    latest: LatestVersions,
    superseded: SupersededCache,
}

impl Writer {
    /// Takes the versions of a commit that is being written.
    fn record_versions(&mut self, commit: &mut Commit) {
        self.version_bytes += commit.version_bytes;
        for (key, version) in commit.versions.drain(..) {
            self.latest.record(key, version);
        }
    }

    /// Checks that the disk has space for a transaction, or that sled's file has.
    fn check_space(&mut self, path: &Path, transaction: &Transaction) -> Result<(), StoreError> {
        if self.version_bytes < self.room_bytes
            && self.space.may_refill(path, transaction.size() as u64)
        {
            return Ok(());
        }
        self.space.check_write(path)
    }

    fn add_bytes_row(&self, batch: &mut Overlay) {
        let record = rows::encode_number(rows::BYTES_ROW, self.version_bytes);
        batch.insert(rows::BYTES_ROW, record);
    }
}

impl Database {
    /// Takes over an open sled database, reads its position and completes interrupted operations.
    /// "Recovery" in docs/STORE.md lists the steps, and the crash that each one repairs.
    pub(crate) fn recover(
        path: &Path,
        options: SledOptions,
        db: GuardedDb,
    ) -> Result<Self, StoreError> {
        let file = path.join("db");
        let file = OpenOptions::new()
            .write(true)
            .open(&file)
            .map_err(|error| file_error("open", &file, error))?;
        let marker = StoreMarker::new(path);
        let redo_file = RedoFile::new(path);
        if marker.is_suspect()
            && let Some(failed) = redo_file.read()?
        {
            // The redo file stays until all its rows are synced, so they need no atomic batch.
            failed.write_each_row(&db).map_err(read_error)?;
        }
        let rows = Rows(Tree {
            sled: &db,
            overlay: &Overlay::default(),
            rows_read: &Cell::default(),
        });
        let compacted = rows.read_number(rows::COMPACTED_ROW)?.unwrap_or(0);
        let last = rows.first_event(true)?.unwrap_or(0);
        let written_bytes = rows.read_number(rows::BYTES_ROW)?.unwrap_or(0);
        let room_bytes = rows.read_number(rows::ROOM_ROW)?.unwrap_or(0);
        let mut position = Position {
            revision: last.max(compacted),
            compacted,
        };
        let mut logged_position = position;
        let (log, logged) = CommitLog::open(path, &mut logged_position)?;
        let highest_key = Rows(Tree {
            overlay: &logged,
            ..rows.0
        })
        .highest_key()?;
        let database = Self {
            path: path.to_owned(),
            marker,
            redo_file,
            durable_revision: DurableRevision::open(path)?,
            position: Monitor::default(),
            last_event: Mutex::default(),
            health: Health::default(),
            max_slice_rows: AtomicUsize::new(0),
            write_lock: FairMutex::new(Writer {
                space: SpaceChecker::new(options.free_space),
                log,
                has_deferred: false,
                large_value_bytes: 0,
                room_bytes,
                latest: LatestVersions::new(highest_key),
                superseded: SupersededCache::default(),
                version_bytes: written_bytes.saturating_add(rows::inserted_version_bytes(&logged)?),
            }),
            options,
            db,
            file,
            overlay: RwLock::default(),
            temporary_directory: None,
        };
        if database.marker.is_suspect() {
            position = database.remove_partial_write(position)?;
        }
        // A write to sled begins with an empty log, or moves all of it. So it was complete if the
        // log has more.
        if logged.bytes() > 0 {
            position = logged_position;
        }
        let removed = database.redo_file.remove();
        removed.map_err(|error| file_error("remove a file in", path, error))?;
        *database.overlay.write().map_err(|_| poisoned_error())? = logged;
        database.durable_revision.check(position.revision)?;
        let cut = database.lock_writer()?.log.cut_invalid_end();
        cut.map_err(|error| file_error("truncate a file in", path, error))?;
        // The large values of a commit or an import that was not completed.
        chunks::remove_from(&database.db, position.revision + 1).map_err(read_error)?;
        if position.revision == 0 {
            database.lock_writer()?.version_bytes = 0;
        }
        *database.position.lock()? = position;
        if !database.logs_commits() {
            database.write_deferred(&mut *database.lock_writer()?)?;
        }
        Ok(database)
    }

    fn with_rows<T>(
        &self,
        read: impl FnOnce(&Rows<'_>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let overlay = &*self.overlay.read().map_err(|_| poisoned_error())?;
        let rows_read = Cell::new(0);
        let result = read(&Rows(Tree {
            sled: &self.db,
            overlay,
            rows_read: &rows_read,
        }));
        self.count_slice(rows_read.get());
        result
    }

    fn count_slice(&self, rows: usize) {
        self.max_slice_rows.fetch_max(rows, Ordering::Relaxed);
    }

    fn lock_writer(&self) -> Result<FairMutexGuard<'_, Writer>, StoreError> {
        let writer = self.write_lock.lock();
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

    /// The sum of the [`rows::version_bytes`] of all versions.
    pub(crate) fn version_bytes(&self) -> Result<u64, StoreError> {
        Ok(self.lock_writer()?.version_bytes)
    }

    /// Runs a read. No readable history is deleted in the meantime.
    pub(crate) fn read<T>(
        &self,
        read: impl FnOnce(&Rows<'_>, Position) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.with_rows(|rows| read(rows, self.position()?))
    }

    /// Lets sled read each of its pages.
    pub(crate) fn check_pages(&self) -> Result<(), StoreError> {
        self.health.check_read()?;
        for row in self.db.iter() {
            let (key, _) = row.map_err(read_error)?;
            if key.first() == Some(&chunks::CHUNK_PREFIX) {
                // This keeps sled's cache small, as in `ChunkedValue::read`.
                self.db.get(&key).map_err(read_error)?;
            }
        }
        Ok(())
    }

    /// Reads a key at a revision, or at the latest one.
    pub(crate) fn get(
        &self,
        key: &[u8],
        at: Option<Revision>,
    ) -> Result<Option<Entry>, StoreError> {
        // Drivers read the cluster record twice a second. The writer's cache has it, but a read
        // must not wait for a commit. At revision 0 the cache can have the versions of an import,
        // which are not readable yet.
        if at.is_none()
            && self.position()?.revision > 0
            && let Some(writer) = self.write_lock.try_lock()
        {
            return self.read(|rows, position| {
                let version = writer.latest.over(*rows).newest(key, position.revision)?;
                // A large value takes long to load.
                drop(writer);
                version.map_or(Ok(None), |version| {
                    mvcc::load_entry(rows, key.into(), &version)
                })
            });
        }
        self.read(|rows, position| mvcc::get(rows, key, position.resolve_revision(at)?))
    }

    /// Reads a range in slices, between which commits can run.
    pub(crate) fn range(&self, range: &Range) -> Result<Vec<Entry>, StoreError> {
        loop {
            let at = self.position()?.resolve_revision(range.at)?;
            match self.range_at(range.clone(), at) {
                // The caller wants the latest revision, which has changed.
                Err(StoreError::Compacted { .. }) if range.at.is_none() => {}
                result => return result,
            }
        }
    }

    fn range_at(&self, mut rest: Range, at: Revision) -> Result<Vec<Entry>, StoreError> {
        let limit = rest.limit.unwrap_or(usize::MAX);
        let mut entries = Vec::new();
        while entries.len() < limit && rest.end.as_ref().is_none_or(|end| rest.start < *end) {
            let last_key = self.read(|rows, position| {
                position.resolve_revision(Some(at))?;
                for key in rows.keys(&rest, at) {
                    let (key, version) = key?;
                    if let Some(version) = version {
                        entries.extend(mvcc::load_entry(rows, key.clone(), &version)?);
                    }
                    if entries.len() == limit || rows.0.rows_read.get() >= ROWS_PER_SLICE {
                        return Ok(Some(key));
                    }
                }
                Ok(None)
            })?;
            match last_key {
                None => break,
                Some(key) if rest.reverse => rest.end = Some(key.to_vec()),
                Some(key) => rest.start = [&*key, &[0]].concat(),
            }
        }
        Ok(entries)
    }

    /// Runs a write. If the code of the store panics in it, memory and disk may differ. So the
    /// store rejects further requests, and the panic continues.
    pub(crate) fn run_write<T>(
        &self,
        write: impl FnOnce() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        catch_unwind(AssertUnwindSafe(write)).unwrap_or_else(|panic| {
            let reason = Reason::new(ReasonKind::Panic, "leasehold has panicked");
            self.health.record_failure(reason, StoreError::Unavailable);
            resume_unwind(panic)
        })
    }

    pub(crate) fn invoke(&self, transaction: &Transaction) -> Result<Outcome, StoreError> {
        Limits::default().check(transaction)?;
        let mut writer = self.lock_writer()?;
        let revision = self.position()?.revision;
        let decision =
            self.with_rows(|rows| mvcc::decide(&writer.latest.over(*rows), revision, transaction))?;
        if decision.writes.is_empty() {
            return Ok(decision.outcome);
        }
        if !writer.has_deferred {
            writer.check_space(&self.path, transaction)?;
        }
        let revision = decision.outcome.revision;
        let superseded = self.with_rows(|rows| {
            SupersededVersions::of_writes(&writer.latest.over(*rows), revision, &decision.writes)
        })?;
        let changes = decision
            .writes
            .iter()
            .map(|(key, entry)| Change {
                key: key.clone(),
                entry: entry.clone(),
            })
            .collect();
        let mut commit = Commit::default();
        commit.add_revision(revision, decision.writes);
        let after = Position {
            revision,
            ..self.position()?
        };
        self.commit(&mut writer, after, commit)?;
        writer.superseded.push(superseded);
        writer.has_deferred = self.options.defer_sync;
        if !writer.has_deferred {
            self.durable_revision.advance(revision);
        }
        *self.last_event.lock() = Some(WatchEvent { revision, changes });
        self.position.lock()?.revision = revision;
        self.position.notify();
        if self.is_overlay_full(&writer)? {
            self.write_deferred(&mut writer)?;
        }
        Ok(decision.outcome)
    }

    /// Makes the history up to a revision unreadable. [`delete_slice`](Self::delete_slice) deletes
    /// it.
    pub(crate) fn compact(&self, revision: Revision) -> Result<(), StoreError> {
        let mut writer = self.lock_writer()?;
        if !self.position()?.needs_compaction(revision)? {
            return Ok(());
        }
        if !writer.has_deferred {
            writer.space.check_compaction(&self.path)?;
        }
        let mut commit = Commit::default();
        commit.set_compacted(revision);
        let after = Position {
            compacted: revision,
            ..self.position()?
        };
        self.commit(&mut writer, after, commit)?;
        self.position.lock()?.compacted = revision;
        self.position.notify();
        Ok(())
    }

    pub(crate) fn is_short_of_space(&self) -> Result<bool, StoreError> {
        Ok(self.lock_writer()?.space.is_short(&self.path))
    }

    /// Compacts the history up to a revision, and lets later writes use its space although the disk
    /// is nearly full. sled reuses that space, but does not return it to the disk. So this first
    /// stores how much the file has held.
    pub(crate) fn make_room(&self, revision: Revision) -> Result<(), StoreError> {
        let mut writer = self.lock_writer()?;
        writer.space.check_compaction(&self.path)?;
        writer.room_bytes = writer.room_bytes.max(writer.version_bytes);
        let mut commit = Commit::default();
        commit.rows.insert(
            rows::ROOM_ROW,
            rows::encode_number(rows::ROOM_ROW, writer.room_bytes),
        );
        self.write_deferred(&mut writer)?;
        self.write_to_sled(&mut writer, commit)?;
        drop(writer);
        self.compact(revision)
    }

    /// Deletes the oldest compacted history: whole revisions, until [`ROWS_PER_SLICE`] rows are
    /// read or deleted. Returns whether there is more.
    ///
    /// Versions and events are deleted together, after their large values. So after a crash the
    /// deletion continues at the first event.
    pub(crate) fn delete_slice(&self) -> Result<bool, StoreError> {
        let mut writer = self.lock_writer()?;
        let obsolete = self.read(|rows, position| {
            ObsoleteRows::find(
                rows,
                &mut writer.superseded,
                position.compacted,
                ROWS_PER_SLICE,
            )
        })?;
        if obsolete.rows.is_empty() {
            return Ok(false);
        }
        if !writer.has_deferred {
            writer.space.check_compaction(&self.path)?;
        }
        self.count_slice(obsolete.row_count);
        let has_more = obsolete.has_more;
        self.run_write(|| self.delete(&mut writer, obsolete))?;
        Ok(has_more)
    }

    fn delete(&self, writer: &mut Writer, obsolete: ObsoleteRows) -> Result<(), StoreError> {
        if !obsolete.large_values.is_empty() {
            // Wait for the reads that began before the compaction, because they may still need
            // these values.
            drop(self.overlay.write().map_err(|_| poisoned_error())?);
            // sled must have the compacted revision before it loses a value that was readable.
            let is_deferred =
                |rows: &Rows<'_>| Ok(rows.0.overlay.inserted().contains_key(rows::COMPACTED_ROW));
            if self.with_rows(is_deferred)? {
                self.write_deferred(writer)?;
            }
        }
        for chunked in obsolete.large_values {
            let removed = chunked.remove(&self.db);
            removed.map_err(|error| self.record_write_error(error))?;
        }
        let mut overlay = self.overlay.write().map_err(|_| poisoned_error())?;
        for row in obsolete.rows {
            overlay.remove(row);
        }
        let fills_slice = overlay.removed_count() >= ROWS_PER_SLICE;
        drop(overlay);
        writer.version_bytes = writer.version_bytes.saturating_sub(obsolete.version_bytes);
        // The deletions move to sled with later commits. On a full disk there are none.
        let has_later_commits = self.options.defer_sync
            || (self.logs_commits() && writer.space.check_write(&self.path).is_ok());
        if fills_slice || !has_later_commits {
            self.write_deferred(writer)?;
        }
        Ok(())
    }

    fn is_overlay_full(&self, writer: &Writer) -> Result<bool, StoreError> {
        let overlay = self.overlay.read().map_err(|_| poisoned_error())?;
        let bytes = overlay.bytes() + writer.large_value_bytes;
        Ok(bytes >= MAX_DEFERRED_BYTES || writer.log.bytes() >= MAX_LOG_BYTES)
    }

    fn logs_commits(&self) -> bool {
        self.options.log_small_commits && !self.options.defer_sync
    }

    /// Moves all rows to sled. Logged ones stay in the log if the disk is almost full. A temporary
    /// database needs nothing, because it is deleted.
    pub(crate) fn close(&self) -> Result<(), StoreError> {
        if self.temporary_directory.is_some() {
            return Ok(());
        }
        if !self.logs_commits() {
            return self.sync_deferred();
        }
        let mut writer = self.lock_writer()?;
        writer.space.check_compaction(&self.path)?;
        self.write_deferred(&mut writer)
    }

    /// Writes and syncs a commit, or defers that.
    fn commit(
        &self,
        writer: &mut Writer,
        after: Position,
        mut commit: Commit,
    ) -> Result<(), StoreError> {
        let is_logged = self.logs_commits() && commit.rows.bytes() <= MAX_LOGGED_COMMIT_BYTES;
        if !is_logged && !self.options.defer_sync {
            self.write_deferred(writer)?;
            return self.write_to_sled(writer, commit);
        }
        writer.large_value_bytes += self.insert_large_values(&commit)?;
        if is_logged {
            if !commit.large_values.is_empty() {
                self.sync()?;
            }
            let appended = writer.log.append(after, &commit.rows);
            appended.map_err(|error| self.health.record_error(error.into()))?;
        }
        writer.record_versions(&mut commit);
        let mut overlay = self.overlay.write().map_err(|_| poisoned_error())?;
        overlay.append(commit.rows);
        Ok(())
    }

    /// Writes and syncs a commit. The overlay must have no changes.
    fn write_to_sled(&self, writer: &mut Writer, mut commit: Commit) -> Result<(), StoreError> {
        self.insert_large_values(&commit)?;
        writer.record_versions(&mut commit);
        writer.add_bytes_row(&mut commit.rows);
        self.apply(commit.rows)?;
        self.sync()
    }

    /// Inserts the large values of a commit into sled. Returns their size, bytes.
    fn insert_large_values(&self, commit: &Commit) -> Result<usize, StoreError> {
        let mut bytes = 0;
        for (chunked, value) in &commit.large_values {
            let inserted = chunked.insert(&self.db, value);
            inserted.map_err(|error| self.record_write_error(error))?;
            bytes += value.len();
        }
        Ok(bytes)
    }

    /// Makes all deferred writes durable.
    pub(crate) fn sync_deferred(&self) -> Result<(), StoreError> {
        if self.options.defer_sync {
            self.write_deferred(&mut *self.lock_writer()?)
        } else {
            Ok(())
        }
    }

    /// Writes one batch: no part of the deferred writes is a valid state, as they lack the rows
    /// that are compacted.
    fn write_deferred(&self, writer: &mut Writer) -> Result<(), StoreError> {
        // After a failure the next start applies the redo file, which must not refer to lost
        // values.
        if std::mem::take(&mut writer.large_value_bytes) > 0 && self.options.defer_sync {
            self.sync()?;
        }
        let mut overlay = self.overlay.write().map_err(|_| poisoned_error())?;
        if overlay.bytes() == 0 {
            return Ok(());
        }
        writer.add_bytes_row(&mut overlay);
        let record_error = |error: io::Error| self.health.record_error(error.into());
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

    /// Writes and syncs a part of an import.
    pub(crate) fn write(&self, commit: Commit) -> Result<(), StoreError> {
        self.run_write(|| {
            let mut writer = self.lock_writer()?;
            writer.space.check_write(&self.path)?;
            self.write_to_sled(&mut writer, commit)
        })
    }

    fn check_write(&self) -> Result<(), StoreError> {
        self.health.check_write()?;
        // sled also writes in the background. If that fails, its next write hangs.
        let background = self.db.check_background_writes();
        background.map_err(|error| self.health.record_error(error))
    }

    fn apply(&self, batch: Overlay) -> Result<(), StoreError> {
        let rows = batch.inserted().len() + batch.removed_count();
        self.count_slice(rows);
        let applied = self.db.apply_batch(batch.into_batch());
        let applied = applied.and_then(|()| self.db.clean_segments(rows));
        applied.map_err(|error| self.record_write_error(error))
    }

    /// Makes all applied batches durable. `flush` alone is not enough: it calls `sync_file_range`,
    /// which writes neither the file's metadata nor the disk's cache.
    fn sync(&self) -> Result<(), StoreError> {
        if self.options.skip_sync {
            return Ok(());
        }
        let sync_file = |()| self.file.sync_data().map_err(SledError::from);
        let synced = self.db.flush().and_then(sync_file);
        synced.map_err(|error| self.record_write_error(error))
    }

    fn record_write_error(&self, error: SledError) -> StoreError {
        // The next start needs the marker and the redo file to repair a partial write, also after a
        // crash of the machine. The disk has just failed, so each step is tried even if the
        // previous step fails.
        let _ = self.marker.set_suspect(true);
        let _ = self.redo_file.sync();
        let _ = sync_directory(&self.path);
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
        synced.map_err(|error| file_error("sync", &self.path, error))?;
        self.marker.set_suspect(false)?;
        // Otherwise a crash could bring back the marker, and the redo file would be applied over
        // later writes.
        sync_directory(&self.path)?;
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
                    rows.load_value(value)?;
                }
            }
            Ok(true)
        };
        match self.with_rows(check) {
            Err(StoreError::Damaged(_)) => Ok(false),
            result => result,
        }
    }

    /// Deletes the events and versions after a revision. An interrupted deletion is repeated,
    /// because the marker is still suspect.
    fn delete_after(&self, position: Position) -> Result<(), StoreError> {
        let next = position.revision + 1;
        let versions = rows::version_prefix(&[])..rows::versions_end();
        for row in self.db.range(versions) {
            let (row, _) = row.map_err(read_error)?;
            if rows::split_version_row(&row)?.1 >= next {
                self.db.remove(&row).map_err(read_error)?;
            }
        }
        let events = rows::event_row_range(next..=Revision::MAX);
        for row in self.db.range(events) {
            let (row, _) = row.map_err(read_error)?;
            self.db.remove(&row).map_err(read_error)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;
    use std::time::Duration;

    use leasehold_metastorage::store::Metastorage;

    use super::*;
    use crate::sled::{SledStore, is_catching_panic};

    fn own_bug() -> Result<(), StoreError> {
        assert!(!is_catching_panic(), "a program would hide this panic");
        panic!("a bug of the store");
    }

    fn assert_panics(call: impl FnOnce() -> Result<(), StoreError>) {
        let panic = catch_unwind(AssertUnwindSafe(call)).unwrap_err();
        assert_eq!(panic.downcast_ref(), Some(&"a bug of the store"));
    }

    #[test]
    fn deletion_of_a_large_value_waits_for_a_read_that_began_before_the_compaction() {
        let store = SledStore::create_temporary().unwrap();
        for byte in 1..=3 {
            store
                .invoke(Transaction::put(b"large".as_slice(), vec![byte; 200_000]))
                .unwrap();
        }
        let database = &store.database;
        let (sender, deleted) = mpsc::channel();
        let entry = thread::scope(|scope| {
            database.read(|rows, _| {
                // A compaction ends with these two steps.
                database.position.lock()?.compacted = 2;
                scope.spawn(|| sender.send(database.delete_slice()));
                assert!(deleted.recv_timeout(Duration::from_millis(200)).is_err());
                mvcc::get(rows, b"large", 1)
            })
        });
        assert!(*entry.unwrap().unwrap().value == [1; 200_000]);
        assert_eq!(deleted.recv(), Ok(Ok(false)));
    }

    #[test]
    fn own_panic_in_a_read_is_not_taken_for_damage() {
        let store = SledStore::create_temporary().unwrap();
        assert_panics(|| store.database.read(|_, _| own_bug()));
        assert_eq!(store.revision(), Ok(0));
    }

    #[test]
    fn own_panic_in_a_write_continues_and_blocks_the_store() {
        let directory = tempfile::tempdir().unwrap();
        let store = SledStore::open(directory.path(), SledOptions::create_if_missing()).unwrap();
        assert_panics(|| store.database.run_write(own_bug));
        let error = store.revision().unwrap_err().to_string();
        assert!(error.contains("leasehold has panicked"), "{error}");
    }

    /// sled keeps the rows of a batch that it had inserted before the panic.
    #[test]
    fn panic_of_sled_in_a_write_makes_the_store_suspect() {
        let directory = tempfile::tempdir().unwrap();
        let store = SledStore::open(directory.path(), SledOptions::create_if_missing()).unwrap();
        let panic = SledError::Panicked("no page 7".to_owned());
        let error = store.database.record_write_error(panic);
        assert!(matches!(error, StoreError::UnknownOutcome(_)), "{error}");
        assert!(store.database.marker.is_suspect() && store.failure().is_some());
    }
}
