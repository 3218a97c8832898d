//! Repairs the store when it is opened after a crash or a failed write. `mod.rs` describes the
//! files, and how a commit is written.
//!
//! First, sled opens its file and overwrites all free segments. On Linux, the store syncs `db`
//! before and after this.
//!
//! The store then takes the following steps, most of them in [`Database::recover`]. The tests in
//! `tests/store/sled/crash_points.rs` list the crash that each step repairs.
//!
//! 1. If the store is suspect and there is a redo file, it applies that file.
//! 2. It reads the current revision from sled, and loads any later commits from the commit log into
//!    the overlay. It refuses to open if a newer commit follows an invalid one, or if the log is
//!    missing although the revision file exists.
//! 3. If the store is suspect, it removes from sled all rows that are newer than the last complete
//!    revision. It then syncs, and gives the marker its normal name again.
//! 4. It removes the redo file.
//! 5. It compares the recovered revision with the revision file. If the file has a later revision,
//!    data was lost, and the store refuses to open. Otherwise it updates the file.
//! 6. It cuts any incomplete commit off the commit log, and removes the chunks of revisions that
//!    were not committed.
//! 7. It continues any unfinished deletion of old history. `run` and `driver` also defragment a
//!    file that is mostly free, after they have checked their settings.
//!
//! **Recovery does not cover every double fault.** After a failed write, the store renames the
//! marker, and syncs the redo file and the directory. A failing disk can refuse these steps too. If
//! the marker is not renamed, or if the machine crashes without a successful sync, the next start
//! may keep a part of the write batch. Run `leasehold verify` in both cases.

use std::cell::Cell;
use std::fs::OpenOptions;
use std::path::Path;
use std::sync::RwLock;
use std::sync::atomic::AtomicUsize;

use leasehold_metastorage::mvcc::{History, Position};
use leasehold_metastorage::notify::{Monitor, poisoned_error};
use leasehold_metastorage::store::{Revision, StoreError};
use parking_lot::{FairMutex, Mutex};

use crate::sled::chunks;
use crate::sled::commit_log::CommitLog;
use crate::sled::database::{Database, Writer};
use crate::sled::durability::{DurableRevision, RedoFile, StoreMarker, sync_directory};
use crate::sled::error::{Health, file_error, read_error};
use crate::sled::guarded::GuardedDb;
use crate::sled::latest::LatestVersions;
use crate::sled::obsolete::SupersededCache;
use crate::sled::options::SledOptions;
use crate::sled::overlay::{Overlay, Tree};
use crate::sled::rows::{self, Rows};
use crate::sled::space::SpaceChecker;

impl Database {
    /// Takes over an open sled database, reads its position and completes interrupted operations.
    /// The comment of this module lists the steps.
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
            // The last process failed while it wrote the overlay to sled, so sled may have only a
            // part of it. Write all its rows again from the redo file. That needs no atomic batch,
            // because the file stays until they are synced. See the test
            // `failed_move_is_completed_from_the_redo_file`.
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
            // A write failed or a restore was interrupted, so sled may have rows of a revision that
            // was never acknowledged. See the test
            // `incomplete_transaction_is_removed_after_a_failed_write`.
            position = database.remove_partial_write(position)?;
        }
        // If the commit log has commits that sled lacks, they are the newest ones. They don't build
        // on a partial write, because each write to sled either starts with an empty log or
        // includes all of the log.
        if logged.bytes() > 0 {
            position = logged_position;
        }
        let removed = database.redo_file.remove();
        removed.map_err(|error| file_error("remove a file in", path, error))?;
        *database.overlay.write().map_err(|_| poisoned_error())? = logged;
        database.durable_revision.check(position.revision)?;
        let cut = database.lock_writer()?.log.cut_invalid_end();
        cut.map_err(|error| file_error("truncate a file in", path, error))?;
        // Chunks are inserted before the rows that refer to them, so a crash during a commit or an
        // import can leave chunks of a revision that does not exist. See the test
        // `value_of_an_unfinished_commit_is_removed_at_the_start`.
        chunks::remove_from(&database.db, position.revision + 1).map_err(read_error)?;
        if position.revision == 0 {
            database.lock_writer()?.version_bytes = 0;
        }
        *database.position.lock()? = position;
        if !database.logs_commits() {
            database.move_overlay_to_sled(&mut *database.lock_writer()?)?;
        }
        Ok(database)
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
        // Without this sync, a crash could undo the renaming of the marker. The next start would
        // then apply the redo file over later writes.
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

    /// Deletes the rows of all revisions after `position`, except for chunks. If this is
    /// interrupted, the next start repeats it, because the store is still marked as suspect.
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
