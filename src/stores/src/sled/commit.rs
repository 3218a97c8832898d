//! [`Commit`]: the rows and large values of new revisions, before they are written.

use std::collections::BTreeMap;

use leasehold_metastorage::mvcc::{KeyVersion, Version};
use leasehold_metastorage::store::{Bytes, Entry, Revision};

use crate::sled::chunks::ChunkedValue;
use crate::sled::overlay::Overlay;
use crate::sled::rows::{self, COMPACTED_ROW, MAX_INLINE_BYTES, StoredValue};

/// Size of the versions at which an import writes its commit, bytes. sled keeps unwritten data in
/// memory.
const IMPORT_COMMIT_BYTES: u64 = 256 << 10;

/// Changes that become readable together.
#[derive(Debug, Default)]
pub(crate) struct Commit {
    /// All rows except chunks and spacers.
    pub rows: Overlay,
    /// The values that are stored in chunks. They must be in sled before the rows that refer to
    /// them.
    pub large_values: Vec<(ChunkedValue, Bytes)>,
    /// The new versions.
    pub versions: Vec<KeyVersion<StoredValue>>,
    /// The sum of their [`rows::version_bytes`].
    pub version_bytes: u64,
}

impl Commit {
    /// Adds the event and the versions of a transaction.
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

    /// Adds a version. `slot` must differ between the values of a revision.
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
        self.version_bytes >= IMPORT_COMMIT_BYTES
    }

    /// Sets the compacted revision.
    pub(crate) fn set_compacted(&mut self, revision: Revision) {
        let record = rows::encode_number(COMPACTED_ROW, revision);
        self.rows.insert(COMPACTED_ROW, record);
    }
}
