//! Finds the rows of sled that a compaction has made unreadable, so that `database/compaction.rs`
//! can delete them. [`ObsoleteRows`] is one *slice* of them: as many as can be deleted without
//! holding up commits for long. [`SupersededCache`] saves most of the reads that finding them would
//! take.

use std::collections::{BTreeMap, VecDeque};

use ::sled::IVec;
use leasehold_metastorage::mvcc::{self, History, KeyVersion, Version};
use leasehold_metastorage::store::{Bytes, Entry, Revision, StoreError};

use crate::sled::chunks::ChunkedValue;
use crate::sled::rows::{self, Rows, StoredValue};

/// Number of versions at which a [`SupersededCache`] is full. Drivers overwrite or delete about
/// 2,500 versions in the time for which history is kept by default, so all of these fit.
const MAX_CACHED_VERSIONS: usize = 4_096;

/// Remembers for each revision which versions can be deleted once it is compacted (see
/// [`mvcc::superseded_versions`]). A transaction knows these versions when it commits, whereas a
/// compaction would need several reads for each key to find them.
#[derive(Debug, Default)]
pub(crate) struct SupersededCache {
    /// The oldest revision comes first.
    revisions: VecDeque<SupersededVersions>,
    /// Number of versions in `revisions`.
    versions: usize,
}

/// The versions that are obsolete when a revision is compacted.
#[derive(Debug)]
pub(crate) struct SupersededVersions {
    revision: Revision,
    versions: Vec<KeyVersion<StoredValue>>,
}

impl SupersededVersions {
    /// Finds the versions that the writes of a revision supersede. `history` must not have that
    /// revision yet.
    pub(crate) fn of_writes(
        history: &impl History<Value = StoredValue>,
        revision: Revision,
        writes: &BTreeMap<Bytes, Option<Entry>>,
    ) -> Result<Self, StoreError> {
        let mut versions = Vec::new();
        for (key, entry) in writes {
            // If the previous version is a tombstone, it is left out, because it is already listed
            // for the revision that wrote it.
            let previous = history.newest(key, revision - 1)?;
            if let Some(previous) = previous.filter(|previous| previous.value.is_some()) {
                versions.push((key.clone(), previous));
            }
            if entry.is_none() {
                let tombstone = Version {
                    create_revision: 0,
                    mod_revision: revision,
                    version: 0,
                    value: None,
                };
                versions.push((key.clone(), tombstone));
            }
        }
        Ok(Self { revision, versions })
    }
}

impl SupersededCache {
    /// Adds the next committed revision, unless the cache is full. The oldest ones stay, because
    /// they are compacted first.
    pub(crate) fn push(&mut self, superseded: SupersededVersions) {
        if self.versions < MAX_CACHED_VERSIONS && !superseded.versions.is_empty() {
            self.versions += superseded.versions.len();
            self.revisions.push_back(superseded);
        }
    }

    /// Returns the superseded versions of the oldest revision that is not deleted yet.
    fn take(
        &mut self,
        rows: &Rows<'_>,
        revision: Revision,
    ) -> Result<Vec<KeyVersion<StoredValue>>, StoreError> {
        if self.revisions.front().map(|oldest| oldest.revision) == Some(revision)
            && let Some(oldest) = self.revisions.pop_front()
        {
            self.versions -= oldest.versions.len();
            return Ok(oldest.versions);
        }
        mvcc::superseded_versions(rows, revision)
    }
}

/// The rows of sled that can be deleted for some consecutive compacted revisions, because no read
/// can reach them.
#[derive(Debug, Default)]
pub(crate) struct ObsoleteRows {
    /// The row keys of the superseded versions, and of each revision's list of changed keys.
    pub rows: Vec<IVec>,
    /// The values of superseded versions that are stored in chunks, whose rows are not in `rows`.
    pub large_values: Vec<ChunkedValue>,
    /// Number of rows to delete: those in `rows`, and the chunks and spacers of `large_values`.
    pub row_count: usize,
    /// The sum of the [`rows::version_bytes`] of the versions.
    pub version_bytes: u64,
    /// Whether later compacted revisions have rows too.
    pub has_more: bool,
}

impl ObsoleteRows {
    /// Collects the obsolete rows of the oldest revisions up to `compacted`. It stops once
    /// `max_rows` rows are read or found, but never in the middle of a revision.
    pub(crate) fn find(
        rows: &Rows<'_>,
        cache: &mut SupersededCache,
        compacted: Revision,
        max_rows: usize,
    ) -> Result<Self, StoreError> {
        let mut obsolete = Self::default();
        let Some(oldest) = rows.first_event(false)? else {
            return Ok(obsolete);
        };
        for revision in oldest..=compacted {
            if obsolete.row_count.max(rows.0.rows_read.get()) >= max_rows {
                obsolete.has_more = true;
                break;
            }
            for (key, version) in cache.take(rows, revision)? {
                if let Some(StoredValue::Chunked(chunked)) = version.value {
                    obsolete.large_values.push(chunked);
                    obsolete.row_count += chunked.row_count() as usize;
                }
                obsolete.version_bytes += rows::version_bytes(&key, &version);
                obsolete.add(rows::version_row(&key, version.mod_revision).into());
            }
            for (row, _) in rows.event_rows(revision)? {
                obsolete.add(row);
            }
        }
        Ok(obsolete)
    }

    fn add(&mut self, row: IVec) {
        self.rows.push(row);
        self.row_count += 1;
    }
}
