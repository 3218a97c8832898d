//! [`HistoryWriter`] fills a new store with many revisions whose numbers are given, as `leasehold
//! import` does for a dump of Apache Ignite's store. It is much faster than one transaction for
//! each revision, because it syncs rarely.

use std::sync::Arc;

use leasehold_metastorage::mvcc::{Limits, Position};
use leasehold_metastorage::store::{Entry, Revision, StoreError, bad_request};

use crate::sled::commit::Commit;
use crate::sled::database::Database;

/// Writes consecutive revisions into an empty store that has no other user, with one sync for many
/// of them. All revisions before the first one count as compacted.
///
/// Discard the store unless [`finish`](Self::finish) has succeeded.
#[derive(Debug)]
pub struct HistoryWriter {
    database: Arc<Database>,
    position: Position,
    commit: Commit,
}

impl HistoryWriter {
    pub(super) fn new(database: Arc<Database>) -> Result<Self, StoreError> {
        if database.position()?.revision > 0 {
            return Err(bad_request("a history needs an empty store"));
        }
        Ok(Self {
            database,
            position: Position::default(),
            commit: Commit::default(),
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
                return Err(bad_request(reason));
            }
        }
        for entry in &entries {
            Limits::default().check_entry(entry)?;
        }
        let writes = entries
            .into_iter()
            .map(|entry| (entry.key.clone(), Some(entry)));
        self.commit.add_revision(revision, writes.collect());
        self.position.revision = revision;
        if self.commit.is_full() {
            self.database.write(std::mem::take(&mut self.commit))?;
        }
        Ok(())
    }

    /// Makes all revisions durable and readable. May block.
    ///
    /// # Errors
    /// If a write fails.
    pub fn finish(mut self) -> Result<(), StoreError> {
        let position = self.position;
        self.commit.set_compacted(position.compacted);
        self.database.write(self.commit)?;
        self.database.durable_revision.advance(position.revision);
        *self.database.position.lock()? = position;
        Ok(())
    }
}
