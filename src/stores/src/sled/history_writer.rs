//! [`HistoryWriter`], which fills a new store with many revisions.

use std::sync::Arc;

use leasehold_metastorage::mvcc::{Limits, Position};
use leasehold_metastorage::store::{Entry, Revision, StoreError};

use crate::sled::database::{Database, add_revision};
use crate::sled::overlay::Overlay;
use crate::sled::rows;

/// Size in bytes of keys and values at which revisions are written. sled keeps unwritten data in
/// memory.
const BATCH_BYTES: usize = 256 << 10;

/// Writes consecutive revisions into an empty store that has no other user, with one sync for many
/// of them. All revisions before the first one count as compacted.
///
/// Discard the store unless [`finish`](Self::finish) has succeeded.
#[derive(Debug)]
pub struct HistoryWriter {
    database: Arc<Database>,
    position: Position,
    batch: Overlay,
    batch_bytes: usize,
}

impl HistoryWriter {
    pub(super) fn new(database: Arc<Database>) -> Result<Self, StoreError> {
        if database.position()?.revision > 0 {
            let reason = "a history needs an empty store";
            return Err(StoreError::Invalid(reason.to_owned()));
        }
        Ok(Self {
            database,
            position: Position::default(),
            batch: Overlay::default(),
            batch_bytes: 0,
        })
    }

    /// Adds a revision that puts these entries. May block.
    ///
    /// # Errors
    /// If the revision does not follow the previous one, an entry is too large, or a write fails.
    pub fn append(&mut self, revision: Revision, entries: Vec<Entry>) -> Result<(), StoreError> {
        let last = self.position.revision;
        match revision.checked_sub(1) {
            Some(previous) if last == 0 => self.position.compacted = previous,
            Some(previous) if previous == last => {}
            _ => {
                let reason = format!("revision {revision} does not follow revision {last}");
                return Err(StoreError::Invalid(reason));
            }
        }
        for entry in &entries {
            Limits::default().check_entry(entry)?;
            self.batch_bytes += entry.key.len() + entry.value.len();
        }
        let writes = entries
            .into_iter()
            .map(|entry| (entry.key.clone(), Some(entry)));
        let chunk_bytes = self.database.options.chunk_bytes;
        add_revision(&mut self.batch, revision, writes.collect(), chunk_bytes);
        self.position.revision = revision;
        if self.batch_bytes >= BATCH_BYTES {
            self.database.write(std::mem::take(&mut self.batch))?;
            self.batch_bytes = 0;
        }
        Ok(())
    }

    /// Makes all revisions durable and readable. May block.
    ///
    /// # Errors
    /// If a write fails.
    pub fn finish(mut self) -> Result<(), StoreError> {
        let row = rows::COMPACTED_ROW;
        let position = self.position;
        let record = rows::encode_number(row, position.compacted);
        self.batch.insert(row, record);
        self.database.write(self.batch)?;
        self.database.durable_revision.advance(position.revision);
        *self.database.position.lock()? = position;
        Ok(())
    }
}
