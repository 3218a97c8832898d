//! Makes old history unreadable, and deletes its rows in slices, between which commits can run.

use leasehold_metastorage::mvcc::Position;
use leasehold_metastorage::notify::poisoned_error;
use leasehold_metastorage::store::{Revision, StoreError};

use crate::sled::commit::Commit;
use crate::sled::database::{Database, ROWS_PER_SLICE, Writer};
use crate::sled::obsolete::ObsoleteRows;
use crate::sled::rows::{self, Rows};

impl Database {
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

    /// Compacts the history up to a revision on a nearly full disk, and lets later writes use the
    /// space of that history. sled reuses the space inside its file, but does not return it to the
    /// disk, so the check of the free disk space would still refuse writes. This therefore first
    /// stores how much data the file has held, and writes are allowed up to that amount.
    pub(crate) fn make_room(&self, revision: Revision) -> Result<(), StoreError> {
        let mut writer = self.lock_writer()?;
        writer.space.check_compaction(&self.path)?;
        writer.room_bytes = writer.room_bytes.max(writer.version_bytes);
        let mut commit = Commit::default();
        let record = rows::encode_number(rows::ROOM_ROW, writer.room_bytes);
        commit.rows.insert(rows::ROOM_ROW, record);
        self.move_overlay_to_sled(&mut writer)?;
        self.write_to_sled(&mut writer, commit)?;
        drop(writer);
        self.compact(revision)
    }

    /// Deletes one slice of the oldest compacted history: whole revisions, until [`ROWS_PER_SLICE`]
    /// rows are read or deleted. Returns whether there is more.
    ///
    /// The large values of a revision are deleted first. Its versions and its event, the list of
    /// its keys, then go together. So after a crash the oldest remaining event shows where to
    /// continue.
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
            // Large values are removed from sled at once. If the new compacted revision is still
            // only in the overlay, write it to sled first. Otherwise a crash could make revisions
            // readable again whose values are gone.
            let is_deferred =
                |rows: &Rows<'_>| Ok(rows.0.overlay.inserted().contains_key(rows::COMPACTED_ROW));
            if self.with_rows(is_deferred)? {
                self.move_overlay_to_sled(writer)?;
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
        // The deletions can wait in the overlay if later commits will take them to sled. That does
        // not happen if commits bypass the overlay, or if a full disk has stopped them.
        let has_later_commits = self.options.defer_sync
            || (self.logs_commits() && writer.space.check_write(&self.path).is_ok());
        if fills_slice || !has_later_commits {
            self.move_overlay_to_sled(writer)?;
        }
        Ok(())
    }
}
