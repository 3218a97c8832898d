//! [`CommitLog`] is a write-ahead log that makes small commits, such as most renewals, durable
//! before their rows are in sled. It is used with the option `log_small_commits`, and read again
//! when the store is opened.
//!
//! Its purpose is to write fewer bytes. sled rewrites an index page of several kB whenever a page
//! of rows splits. Most rows of small commits are compacted within minutes, so with this log they
//! never reach sled.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

use leasehold_metastorage::mvcc::Position;
use leasehold_metastorage::store::{Reason, ReasonKind, StoreError};

use crate::links::open_regular;
use crate::sled::durability::{REVISION_FILE, sync_directory};
use crate::sled::error::file_error;
use crate::sled::overlay::Overlay;
use crate::sled::rows;

/// Name of the commit log. The name also goes into the checksum of each commit, as the key of a row
/// goes into the checksum of that row.
const LOG_FILE: &str = "leasehold.log";

/// A file with the commits whose rows are not in sled yet. Each commit consists of its length
/// (u32), the store's revision and compacted revision after the commit (u64 each), its
/// [rows](Overlay::encode), and a checksum.
#[derive(Debug)]
pub(crate) struct CommitLog {
    file: File,
    bytes: u64,
}

impl CommitLog {
    /// Opens or creates the file. `position` is the state that sled has. Returns the rows of all
    /// later commits, and advances `position` to the last of them.
    ///
    /// Reading stops at an invalid commit, because a crash during an append leaves one. If that
    /// commit had been acknowledged, the caller notices the loss when it checks the revision file.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] if the file was deleted, or a newer commit follows an invalid one. A
    /// crash can cause neither.
    pub(crate) fn open(
        directory: &Path,
        position: &mut Position,
    ) -> Result<(Self, Overlay), StoreError> {
        let path = directory.join(LOG_FILE);
        let is_new = !path.exists();
        let revision_file = directory.join(REVISION_FILE);
        let damaged = |kind, what: &str| {
            StoreError::Damaged(Reason::new(
                kind,
                format!(
                    "{} {what}: restore a backup. To continue without the lost revisions, make sure that both it and {} are deleted",
                    path.display(),
                    revision_file.display()
                ),
            ))
        };
        // The log is created before the revision file, so no crash leaves only the latter. The log
        // was deleted, perhaps with acknowledged commits. See the test
        // `damaged_commit_log_is_refused_and_left_unchanged`.
        if is_new && revision_file.exists() {
            return Err(damaged(ReasonKind::InvalidData, "is missing"));
        }
        let mut open = || {
            let mut options = OpenOptions::new();
            // Windows can't truncate a file that is open for appending.
            let options = options.read(true).write(true).create(true).truncate(false);
            let mut file = open_regular(&path, options)?;
            let mut content = Vec::new();
            file.read_to_end(&mut content)?;
            let mut overlay = Overlay::default();
            let mut rest = &*content;
            while let Some((after, rows, next)) = read_commit(rest) {
                // This commit does not follow the last known revision, so the revisions in between
                // are lost. Stop here, and report the damage below.
                if after.revision > position.revision.saturating_add(1) {
                    break;
                }
                // Skip commits that sled has already. They are still in the log after a crash
                // between writing them to sled and emptying the log. See the test
                // `logged_commits_that_sled_has_are_skipped`.
                if after.revision > position.revision || after.compacted > position.compacted {
                    overlay.append(rows);
                    *position = after;
                }
                rest = next;
            }
            let bytes = (content.len() - rest.len()) as u64;
            // A crash can only tear the last commit. So if a newer valid commit begins anywhere in
            // the rest, the file is damaged.
            let mut later = (0..rest.len()).filter_map(|offset| read_commit(rest.get(offset..)?));
            let has_lost_commit = later.any(|(after, ..)| after.revision > position.revision);
            Ok((Self { file, bytes }, overlay, has_lost_commit))
        };
        let (log, overlay, has_lost_commit) =
            open().map_err(|error| file_error("open", &path, error))?;
        if has_lost_commit {
            return Err(damaged(
                ReasonKind::LostRevisions,
                &format!(
                    "has lost revision {} at byte {}, but has later ones",
                    position.revision + 1,
                    log.bytes
                ),
            ));
        }
        if is_new {
            sync_directory(directory)?;
        }
        Ok((log, overlay))
    }

    /// Cuts off what follows the last valid commit. Call it before the first
    /// [`append`](Self::append), but only if no acknowledged commit is lost: a damaged log must
    /// stay as it is.
    pub(crate) fn cut_invalid_end(&mut self) -> io::Result<()> {
        if self.file.metadata()?.len() == 0 {
            return Ok(());
        }
        self.file.set_len(self.bytes)?;
        // Sync even if nothing was cut off. The previous process may have been killed before it
        // synced its last commit, and that commit is about to become readable.
        self.file.sync_data()
    }

    /// Writes and syncs a commit.
    pub(crate) fn append(&mut self, after: Position, rows: &Overlay) -> io::Result<()> {
        let [revision, compacted] = [after.revision, after.compacted].map(u64::to_le_bytes);
        let content = [&revision[..], &compacted, &rows.encode()].concat();
        let record = rows::append_checksum(LOG_FILE.as_bytes(), content);
        let commit = [&(record.len() as u32).to_le_bytes()[..], &record].concat();
        // Truncating the file does not move the cursor.
        self.file.seek(SeekFrom::End(0))?;
        self.file.write_all(&commit)?;
        self.bytes += commit.len() as u64;
        self.file.sync_data()
    }

    /// Size of the file, bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Deletes all commits. They must be durable in sled.
    pub(crate) fn clear(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.bytes) == 0 {
            return Ok(());
        }
        self.file.set_len(0)?;
        self.file.sync_data()
    }
}

/// Reads a valid commit. Also returns the bytes after it.
fn read_commit(bytes: &[u8]) -> Option<(Position, Overlay, &[u8])> {
    let (len, bytes) = bytes.split_first_chunk()?;
    let (record, rest) = bytes.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    let content = rows::verify_checksum(LOG_FILE.as_bytes(), record).ok()?;
    let (revision, content) = content.split_first_chunk()?;
    let (compacted, content) = content.split_first_chunk()?;
    let position = Position {
        revision: u64::from_le_bytes(*revision),
        compacted: u64::from_le_bytes(*compacted),
    };
    Some((position, Overlay::decode(content)?, rest))
}
