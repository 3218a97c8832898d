//! [`import`], which writes a backup into a new store.

use std::io::Read;

use leasehold_metastorage::mvcc::{Position, Version};
use leasehold_metastorage::store::{Entry, StoreError};
use thiserror::Error;

use crate::backup::{BackupReadError, BackupReader, BackupSummary};
use crate::sled::database::{Database, add_version};
use crate::sled::durability::sync_directory;
use crate::sled::overlay::Overlay;
use crate::sled::rows;

/// Size in bytes of keys and values at which a batch is written. sled keeps unwritten data in
/// memory.
const BATCH_BYTES: usize = 256 << 10;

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
/// They are written as versions above revision 0, where no read finds them. The compacted revision,
/// written last, makes them readable. Until then the store's marker is suspect, so that the next
/// start removes an unfinished import.
pub(crate) fn import<R: Read>(
    database: &Database,
    backup: &mut BackupReader<R>,
    mut on_entry: impl FnMut(&Entry, BackupSummary),
) -> Result<(), RestoreError> {
    let revision = database.position()?.revision;
    if revision > 0 {
        let reason = format!(
            "the store in {} is at revision {revision}: a backup needs an empty one",
            database.path.display()
        );
        return Err(StoreError::Unavailable(reason).into());
    }
    database.marker.set_suspect(true)?;
    sync_directory(&database.path)?;
    let mut batch = Overlay::default();
    let mut batch_bytes = 0;
    while let Some(entry) = backup.next()? {
        let summary = backup.summary();
        on_entry(&entry, summary);
        batch_bytes += entry.key.len() + entry.value.len();
        let key = entry.key.clone();
        // The number of the entry: it separates the chunks of values with the same revision.
        let slot = summary.keys as u32;
        let version = Version::new(entry.mod_revision, Some(entry));
        add_version(
            &mut batch,
            &key,
            version,
            slot,
            database.options.chunk_bytes,
        );
        if batch_bytes >= BATCH_BYTES {
            database.write(std::mem::take(&mut batch))?;
            batch_bytes = 0;
        }
    }
    database.write(batch)?;
    let revision = backup.revision();
    let row = rows::COMPACTED_ROW;
    let mut last = Overlay::default();
    last.insert(row, rows::encode_number(row, revision));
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
