//! [`Commit`] turns the writes of a transaction into the rows of sled that store them.
//! `database/` then writes these rows. A restore or an import collects many entries in one
//! commit.

use std::collections::BTreeMap;

use leasehold_metastorage::mvcc::{KeyVersion, Version};
use leasehold_metastorage::store::{Bytes, Entry, Revision};

use crate::sled::chunks::ChunkedValue;
use crate::sled::overlay::Overlay;
use crate::sled::rows::{self, COMPACTED_ROW, MAX_INLINE_BYTES, StoredValue};

/// A restore or an import writes its commit once the versions in it reach this size, in bytes. The
/// limit bounds the memory, because sled keeps data in memory until it is written. It is several
/// segments of sled's file, because each commit ends with syncs of its own.
const IMPORT_COMMIT_BYTES: u64 = 2 << 20;

/// A restore or an import writes its commit at the latest when it has this many versions, because
/// small versions take far more memory than their bytes.
const IMPORT_COMMIT_VERSIONS: usize = 4_096;

/// The rows that are written to sled together, for one transaction, one compaction, or one part of
/// an import.
#[derive(Debug, Default)]
pub(crate) struct Commit {
    /// All rows except chunks and spacers.
    pub rows: Overlay,
    /// The values that are stored in chunks. They must be in sled before the rows that refer to
    /// them.
    pub large_values: Vec<(ChunkedValue, Bytes)>,
    /// The new versions of keys in decoded form, for the writer's cache of the latest versions.
    pub versions: Vec<KeyVersion<StoredValue>>,
    /// The sum of the [`rows::version_bytes`] of `versions`.
    pub version_bytes: u64,
}

impl Commit {
    /// Adds the rows of a transaction: the list of the keys that it changes, and a new version for
    /// each key.
    pub(crate) fn add_revision(
        &mut self,
        revision: Revision,
        writes: BTreeMap<Bytes, Option<Entry>>,
    ) {
        for (row, record) in rows::encode_event(revision, writes.keys(), MAX_INLINE_BYTES) {
            self.rows.insert(&row, record);
        }
        for ((key, entry), slot) in writes.into_iter().zip(0..) {
            self.add_version(key, Version::new(revision, entry), slot);
        }
    }

    /// Adds one version of a key. If the value is large, `slot` becomes part of the row keys of its
    /// chunks, so it must differ between the values of a revision.
    pub(crate) fn add_version(&mut self, key: Bytes, version: Version<Bytes>, slot: u32) {
        let revision = version.mod_revision;
        let value = version.value.map(|value| {
            if value.len() <= MAX_INLINE_BYTES {
                return StoredValue::Inline(value);
            }
            let chunked = ChunkedValue::new(revision, slot, &value);
            self.large_values.push((chunked, value));
            StoredValue::Chunked(chunked)
        });
        let version = Version {
            create_revision: version.create_revision,
            mod_revision: revision,
            version: version.version,
            value,
        };
        self.version_bytes += rows::version_bytes(&key, &version);
        let row = rows::version_row(&key, revision);
        self.rows.insert(&row, rows::encode_version(&row, &version));
        self.versions.push((key, version));
    }

    /// Whether an import must write this commit before it adds more.
    pub(crate) fn is_full(&self) -> bool {
        self.version_bytes >= IMPORT_COMMIT_BYTES || self.versions.len() >= IMPORT_COMMIT_VERSIONS
    }

    pub(crate) fn set_compacted(&mut self, revision: Revision) {
        let record = rows::encode_number(COMPACTED_ROW, revision);
        self.rows.insert(COMPACTED_ROW, record);
    }
}
