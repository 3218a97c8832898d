//! Keeps history compaction from deleting revisions that are still being read.
//!
//! A long read, such as a backup, takes a [`HistoryPin`]. While the pin exists, the store client
//! lowers each compaction request of a driver to the pinned revision.

use std::sync::Arc;

use leasehold_metastorage::store::{Metastorage, Revision, StoreError};
use parking_lot::Mutex;

/// The revisions that must stay readable, one for each reader. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct HistoryPins {
    revisions: Arc<Mutex<Vec<Revision>>>,
}

impl HistoryPins {
    /// Keeps the latest revision of the store and all later ones readable, until the result is
    /// dropped. Earlier revisions can still be compacted. May block.
    ///
    /// # Errors
    /// If the store can't be read.
    pub fn pin(&self, store: &dyn Metastorage) -> Result<HistoryPin, StoreError> {
        let revision = store.revision()?;
        self.revisions.lock().push(revision);
        Ok(HistoryPin {
            pins: self.clone(),
            revision,
        })
    }

    /// The oldest pinned revision. The history may be compacted up to it, because a compaction
    /// leaves its own revision readable.
    pub fn oldest(&self) -> Option<Revision> {
        self.revisions.lock().iter().copied().min()
    }
}

/// Keeps one revision readable until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct HistoryPin {
    pins: HistoryPins,
    revision: Revision,
}

impl Drop for HistoryPin {
    fn drop(&mut self) {
        let mut revisions = self.pins.revisions.lock();
        if let Some(index) = revisions.iter().position(|pinned| *pinned == self.revision) {
            revisions.swap_remove(index);
        }
    }
}
