//! [`LatestVersions`] caches the newest version of recently used keys. Each renewal checks and
//! writes the same few keys, and the cache saves looking them up in sled each time. It belongs to
//! the writer of the database, and is used under the write lock.

use std::cell::RefCell;
use std::sync::Arc;

use foldhash::HashMap;
use leasehold_metastorage::mvcc::{History, KeyVersion, Version};
use leasehold_metastorage::store::{Bytes, Range, Revision, StoreError};

use crate::sled::rows::{Rows, StoredValue};

/// Number of keys at which the cache is cleared. Each renewal adds the key of a new size record,
/// and the cache should still have that key when the driver deletes it, up to 500 renewals later.
const MAX_KEYS: usize = 2_048;

/// The newest versions of the keys that transactions have recently read or written.
#[derive(Debug)]
pub(crate) struct LatestVersions {
    /// `None` for a key without a version.
    versions: RefCell<HashMap<Bytes, Option<Version<StoredValue>>>>,
    /// The highest key that the store may have, so that any higher key is known to be absent
    /// without a read. This helps with the size record of each renewal, whose key contains the
    /// time and is usually a new highest key.
    highest_key: Bytes,
}

impl LatestVersions {
    /// An empty cache for a store that has no key above `highest_key`.
    pub(crate) fn new(highest_key: Bytes) -> Self {
        Self {
            versions: RefCell::default(),
            highest_key,
        }
    }

    /// Adds a new version. It must be called for each one that the store writes.
    pub(crate) fn record(&mut self, key: Bytes, version: Version<StoredValue>) {
        if key > self.highest_key {
            self.highest_key = key.clone();
        }
        self.insert(key, Some(version));
    }

    fn insert(&self, key: Bytes, version: Option<Version<StoredValue>>) {
        let mut versions = self.versions.borrow_mut();
        if versions.len() >= MAX_KEYS {
            versions.clear();
        }
        versions.insert(key, version);
    }

    /// A view of `rows` that looks up single keys in this cache first. It is correct only for reads
    /// at the latest revision.
    pub(crate) fn over<'a>(&'a self, rows: Rows<'a>) -> impl History<Value = StoredValue> {
        CachedRows { cache: self, rows }
    }
}

struct CachedRows<'a> {
    cache: &'a LatestVersions,
    rows: Rows<'a>,
}

impl History for CachedRows<'_> {
    type Value = StoredValue;

    fn newest(&self, key: &[u8], at: Revision) -> Result<Option<Version<StoredValue>>, StoreError> {
        if *key > *self.cache.highest_key {
            return Ok(None);
        }
        if let Some(version) = self.cache.versions.borrow().get(key) {
            return Ok(version.clone());
        }
        let version = self.rows.newest(key, at)?;
        self.cache.insert(key.into(), version.clone());
        Ok(version)
    }

    fn load_value(&self, value: &StoredValue) -> Result<Bytes, StoreError> {
        self.rows.load_value(value)
    }

    fn scan(
        &self,
        range: &Range,
        at: Revision,
    ) -> impl Iterator<Item = Result<KeyVersion<StoredValue>, StoreError>> {
        self.rows.scan(range, at)
    }

    fn changed_keys(&self, revision: Revision) -> Result<Arc<[Bytes]>, StoreError> {
        self.rows.changed_keys(revision)
    }
}
