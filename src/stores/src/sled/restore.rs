//! Writes a backup into a new sled store, for `leasehold restore`. Each key keeps its revisions,
//! and the store continues at the revision of the backup.

use leasehold_metastorage::mvcc::{Position, Version};
use leasehold_metastorage::store::{Entry, Reason, ReasonKind, StoreError};
use thiserror::Error;

use crate::backup::{BackupReadError, BackupReader, BackupSummary};
use crate::sled::commit::Commit;
use crate::sled::database::Database;
use crate::sled::durability::sync_directory;

/// Why a store can't be created from a backup.
#[derive(Debug, Error)]
pub enum RestoreError {
    /// The backup can't be read.
    #[error(transparent)]
    Backup(#[from] BackupReadError),
    /// The store rejected the content.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Writes the entries of a backup into a new store that has no other user.
///
/// The store stays at revision 0 while the entries are written, so no read finds them. The last
/// write sets the compacted revision to the revision of the backup, which makes them all readable
/// at once. Until then the store is marked as suspect, so that the next start removes an unfinished
/// import.
pub(crate) fn import(
    database: &Database,
    backup: &mut BackupReader<'_>,
    on_entry: &mut dyn FnMut(&Entry, BackupSummary),
) -> Result<(), RestoreError> {
    let revision = database.position()?.revision;
    if revision > 0 {
        let reason = format!(
            "the store in {} is at revision {revision}: a backup needs an empty one",
            database.path.display()
        );
        return Err(StoreError::Unavailable(Reason::new(ReasonKind::BadRequest, reason)).into());
    }
    database.marker.set_suspect(true)?;
    sync_directory(&database.path)?;
    let mut commit = Commit::default();
    while let Some(entry) = backup.next()? {
        let summary = backup.summary();
        on_entry(&entry, summary);
        let key = entry.key.clone();
        // The chunks of a large value are stored under its revision and a slot. Several values can
        // have the same revision, so the number of the entry serves as the slot.
        let slot = summary.keys as u32;
        let version = Version::new(entry.mod_revision, Some(entry));
        commit.add_version(key, version, slot);
        if commit.is_full() {
            database.write(std::mem::take(&mut commit))?;
        }
    }
    database.write(commit)?;
    let revision = backup.revision();
    let mut last = Commit::default();
    last.set_compacted(revision);
    database.write(last)?;
    database.marker.set_suspect(false)?;
    sync_directory(&database.path)?;
    database.durable_revision.advance(revision);
    *database.position.lock()? = Position {
        revision,
        compacted: revision,
    };
    Ok(())
}
