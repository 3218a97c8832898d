//! [`Database`] does the work behind `SledStore`: it commits transactions and answers reads.
//! [`compaction`] deletes old history, and [`recovery`] repairs the store when it is opened.
//!
//! A commit is *direct* if its rows are written to sled at once. Otherwise they wait in memory, in
//! the *overlay*, until many are moved to sled together. Such a commit is either *logged*, which
//! means that the commit log keeps it durable, or *deferred*, which means that a crash loses it.
//!
//! Commits must not wait long, or leases would lapse. So long reads and deletions are divided into
//! *slices* of about [`ROWS_PER_SLICE`] rows, between which commits can run.
//!
//! # How a commit is written
//!
//! Recovery relies on the behaviour of a *write batch*, which is a set of rows that sled writes
//! together. After a **crash**, sled has either all of a write batch or none of it. If a write has
//! survived the crash, all earlier writes have survived too. After a **failed write**, for example
//! on a full disk, sled may have any part of a write batch.
//!
//! The files of sled are `db`, `conf`, `snap.*` and `blobs/`. The store adds four files of its own:
//!
//! * The *commit log*, `leasehold.log`, holds small commits whose rows are not in sled yet.
//! * The *redo file*, `leasehold.redo`, holds a copy of rows while they are being written to sled.
//! * The *revision file*, `leasehold.revision`, holds the last acknowledged revision.
//! * The *marker* is an empty file, normally named `leasehold.store`. It is renamed to
//!   `leasehold.store.suspect` when sled may contain a partial write. The store is then called
//!   *suspect*, and is repaired at the next start.
//!
//! During a move, the store syncs the chunks and writes the redo file. Next, it writes the overlay
//! as one write batch and syncs it. Finally, it removes the redo file, empties the commit log and
//! writes the revision file.
//!
//! A value of more than 6 KiB is divided into chunks of up to 120 KiB. Each kind of commit is
//! acknowledged after its last step:
//!
//! * A **logged commit** is used for transactions of at most 64 KiB, not counting their chunks. The
//!   store inserts and syncs the chunks, and then appends the commit to the commit log and syncs
//!   the log. Finally, it adds the rows to the overlay and writes the revision file.
//! * A **direct commit** is used for larger transactions. The store first moves the overlay to
//!   sled, and inserts the chunks. It then writes the transaction's rows as one write batch, syncs
//!   them and writes the revision file.
//! * A **deferred commit** is used at full speed. The store only inserts the chunks and adds the
//!   rows to the overlay.

mod compaction;
mod recovery;

use std::cell::Cell;
use std::fs::File;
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

use crate::sled::chunks;
use crate::sled::commit::Commit;
use crate::sled::commit_log::CommitLog;
use crate::sled::durability::{DurableRevision, RedoFile, StoreMarker, sync_directory};
use crate::sled::error::{Health, read_error};
use crate::sled::guarded::{GuardedDb, SledError};
use crate::sled::latest::LatestVersions;
use crate::sled::obsolete::{SupersededCache, SupersededVersions};
use crate::sled::options::SledOptions;
use crate::sled::overlay::{Overlay, Tree};
use crate::sled::rows::{self, Rows};
use crate::sled::space::SpaceChecker;
use crate::temporary::TemporaryDirectory;

/// Number of rows after which a deletion or the read of a range lets waiting commits run.
const ROWS_PER_SLICE: usize = 2_048;

/// When the rows and large values that are not yet synced in sled reach this many bytes, they are
/// written to sled and synced. The limit is far below the free disk space that a write requires, so
/// they always fit.
const MAX_DEFERRED_BYTES: usize = 4 << 20;

/// Maximum size of the rows of a commit that goes to the commit log, in bytes. A larger commit
/// first writes all rows that wait in memory to sled, even those that it then deletes. So the limit
/// must be high enough for the transaction in which the driver packs 10 minutes of size records
/// into one value.
const MAX_LOGGED_COMMIT_BYTES: usize = 64 << 10;

/// When the commit log reaches this many bytes, its rows are written to sled and the log is
/// emptied. Commits wait meanwhile, so the log must stay small.
const MAX_LOG_BYTES: u64 = 1 << 20;

/// An open database. The store and its watches share it.
#[derive(Debug)]
pub(crate) struct Database {
    pub path: PathBuf,
    pub options: SledOptions,
    pub marker: StoreMarker,
    redo_file: RedoFile,
    pub durable_revision: DurableRevision,
    /// The latest revision and the compacted revision, between which reads are possible. A new
    /// revision appears here once its transaction is on disk, or with `defer_sync` once it is in
    /// the overlay.
    pub position: Monitor<Position>,
    /// The changes of the last transaction. A watch that keeps up takes them from here, and need
    /// not read their rows.
    pub last_event: Mutex<Option<WatchEvent>>,
    pub health: Health,
    /// The highest number of rows that one read, write or deletion has handled while commits had
    /// to wait. Tests check that it stays small.
    pub max_slice_rows: AtomicUsize,
    /// Held while a revision is written, or while one slice of compacted history is deleted. It is
    /// fair, so a commit waits for at most one such slice.
    write_lock: FairMutex<Writer>,
    pub db: GuardedDb,
    /// The file that sled writes to, opened again to sync it.
    file: File,
    /// The changes of rows that are not in sled yet, on top of which all reads run. Read-locked
    /// while rows are read. Write-locked while changes are added or move to sled.
    overlay: RwLock<Overlay>,
    /// The store's directory, if it is a temporary one. It is deleted when this field is dropped.
    /// sled must be closed before that, so this must stay the last field.
    pub temporary_directory: Option<TemporaryDirectory>,
}

/// The state that only the holder of the database's write lock may use.
#[derive(Debug)]
struct Writer {
    space: SpaceChecker,
    log: CommitLog,
    /// Whether the overlay has transactions that are not durable yet (see
    /// `SledOptions::defer_sync`). The free disk space was checked before the first of them, and
    /// is not checked again until they are in sled.
    has_deferred: bool,
    /// Size of the large values that were inserted since the overlay last moved to sled, bytes.
    large_value_bytes: usize,
    /// The sum of the [`rows::version_bytes`] of all versions, with the changes in the overlay.
    version_bytes: u64,
    /// How large `version_bytes` can get without making sled's file grow, or 0 if that is unknown.
    /// [`Database::make_room`] sets it before it deletes history on a nearly full disk.
    room_bytes: u64,
    latest: LatestVersions,
    superseded: SupersededCache,
}

impl Writer {
    /// Moves the versions of a commit that is being written into the cache of the latest versions,
    /// and counts their size.
    fn record_versions(&mut self, commit: &mut Commit) {
        self.version_bytes += commit.version_bytes;
        for (key, version) in commit.versions.drain(..) {
            self.latest.record(key, version);
        }
    }

    /// Checks that a transaction may be written. Normally the disk must have enough free space.
    /// Less is needed if the transaction can reuse the space of deleted history inside sled's file.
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

    /// The latest revision and the compacted revision, between which reads are possible.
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

    /// Reads all rows, so that sled checks each of its pages. Fails at the first damaged page.
    pub(crate) fn check_pages(&self) -> Result<(), StoreError> {
        self.health.check_read()?;
        for row in self.db.iter() {
            let (key, _) = row.map_err(read_error)?;
            if key.first() == Some(&chunks::CHUNK_PREFIX) {
                // This extra access makes sled evict pages from its cache sooner.
                // `ChunkedValue::read` explains why that is needed.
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
        // Drivers read the cluster record twice a second, so try the writer's cache of the latest
        // versions. If a commit holds the lock, read sled instead of waiting. At revision 0 the
        // cache is not used either, because it may have versions of an unfinished import, which
        // must not be visible yet.
        if at.is_none()
            && self.position()?.revision > 0
            && let Some(writer) = self.write_lock.try_lock()
        {
            return self.read(|rows, position| {
                let version = writer.latest.over(*rows).newest(key, position.revision)?;
                // Release the write lock first, because a large value takes long to load.
                drop(writer);
                version.map_or(Ok(None), |version| {
                    mvcc::load_entry(rows, key.into(), &version)
                })
            });
        }
        self.read(|rows, position| mvcc::get(rows, key, position.resolve_revision(at)?))
    }

    /// Reads a range. It releases its lock after every [`ROWS_PER_SLICE`] rows, so that a long
    /// range does not hold up commits.
    pub(crate) fn range(&self, range: &Range) -> Result<Vec<Entry>, StoreError> {
        loop {
            let at = self.position()?.resolve_revision(range.at)?;
            match self.range_at(range.clone(), at) {
                // The read began at the latest revision, but that was compacted before the read
                // ended. The caller named no revision, so start again at the new latest one.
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

    /// Runs a write. If the store's own code panics in it, memory and disk may no longer agree. So
    /// the store then rejects all further requests, and passes the panic on to the caller.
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
            self.move_overlay_to_sled(&mut writer)?;
        }
        Ok(decision.outcome)
    }

    fn is_overlay_full(&self, writer: &Writer) -> Result<bool, StoreError> {
        let overlay = self.overlay.read().map_err(|_| poisoned_error())?;
        let bytes = overlay.bytes() + writer.large_value_bytes;
        Ok(bytes >= MAX_DEFERRED_BYTES || writer.log.bytes() >= MAX_LOG_BYTES)
    }

    fn logs_commits(&self) -> bool {
        self.options.log_small_commits && !self.options.defer_sync
    }

    /// Writes the overlay to sled before the store is dropped. If the disk is almost full, logged
    /// commits stay in the commit log instead. A temporary database is left as it is, because it is
    /// about to be deleted.
    pub(crate) fn close(&self) -> Result<(), StoreError> {
        if self.temporary_directory.is_some() {
            return Ok(());
        }
        if !self.logs_commits() {
            return self.sync_deferred();
        }
        let mut writer = self.lock_writer()?;
        writer.space.check_compaction(&self.path)?;
        self.move_overlay_to_sled(&mut writer)
    }

    /// Stores a commit, after which the store is at the position `after`. Depending on the options
    /// and its size, the commit is synced in sled, synced in the commit log, or only kept in
    /// memory.
    fn commit(
        &self,
        writer: &mut Writer,
        after: Position,
        mut commit: Commit,
    ) -> Result<(), StoreError> {
        let is_logged = self.logs_commits() && commit.rows.bytes() <= MAX_LOGGED_COMMIT_BYTES;
        if !is_logged && !self.options.defer_sync {
            self.move_overlay_to_sled(writer)?;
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
            self.move_overlay_to_sled(&mut *self.lock_writer()?)
        } else {
            Ok(())
        }
    }

    /// Writes all changes in the overlay to sled, syncs them, and empties the commit log.
    ///
    /// The changes must go into one write batch. They can't be split by revision, because rows that
    /// were compacted while they were in the overlay are gone, so only the final state is complete.
    fn move_overlay_to_sled(&self, writer: &mut Writer) -> Result<(), StoreError> {
        // If the write below fails, the next start applies the redo file, whose rows refer to the
        // large values. So these must be on disk first. Without `defer_sync`, each commit has
        // synced its own.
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

    /// Writes and syncs one part of a restore or of an imported history. It does not advance the
    /// readable revision, which the caller does after the last part.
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

    /// Makes all applied batches durable. sled syncs its own writes (see `write_sync.rs`), but an
    /// acknowledgement must not depend on how the program was linked.
    fn sync(&self) -> Result<(), StoreError> {
        if self.options.skip_sync {
            return Ok(());
        }
        let sync_file = |()| self.file.sync_data().map_err(SledError::from);
        let synced = self.db.flush().and_then(sync_file);
        synced.map_err(|error| self.record_write_error(error))
    }

    fn record_write_error(&self, error: SledError) -> StoreError {
        // sled may have kept a part of the failed write. The next start repairs that if it finds
        // the suspect marker and the redo file, so both must survive a crash of the machine. The
        // disk has just failed, so each step is tried even if the previous step fails.
        let _ = self.marker.set_suspect(true);
        let _ = self.redo_file.sync();
        let _ = sync_directory(&self.path);
        self.health.record_error(error)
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
                // Do what the end of a compaction does, while this read is still running: publish
                // the compacted revision, and delete the history.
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

    /// If sled panics in a write batch, it keeps the rows that it has already inserted. So the
    /// store must be marked for a repair at the next start.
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
