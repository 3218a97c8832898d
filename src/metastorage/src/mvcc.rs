//! The rules of a multi-version store as pure functions: which revisions are readable, what a
//! transaction changes, what a watch delivers, and what a compaction deletes.
//!
//! A store implements [`History`] over its own data and applies what [`decide`] and
//! [`superseded_versions`] return, each atomically. Deleting a key appends a tombstone: a version
//! without a value, which stays until it is compacted.

#![deny(clippy::disallowed_types)]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::store::{
    Bytes, Change, Condition, Entry, MAX_VALUE_BYTES, Op, Outcome, Range, Revision, StoreError,
    Transaction, WatchEvent, bad_request,
};

/// The versions of all keys, and the keys that each revision changed.
pub trait History {
    /// A value or its location. Values are loaded only when needed.
    type Value;

    /// The newest version of a key at or below revision `at`, tombstones included.
    fn newest(&self, key: &[u8], at: Revision) -> Result<Option<Version<Self::Value>>, StoreError>;

    /// Returns the bytes of a value. If `value` is only a location, this reads them from the disk.
    fn load_value(&self, value: &Self::Value) -> Result<Bytes, StoreError>;

    /// For each key in a range, returns its newest version at or below the revision `at`, which may
    /// be a tombstone. The caller ensures that the range starts below its end. `range.at` and
    /// `range.limit` are ignored.
    fn scan(
        &self,
        range: &Range,
        at: Revision,
    ) -> impl Iterator<Item = Result<KeyVersion<Self::Value>, StoreError>>;

    /// The keys that a revision changed, in ascending order. The revision must not be compacted.
    fn changed_keys(&self, revision: Revision) -> Result<Arc<[Bytes]>, StoreError>;
}

/// A key and one of its versions.
pub type KeyVersion<V> = (Bytes, Version<V>);

/// One version of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Version<V> {
    /// Revision that created the key; 0 for a tombstone.
    pub create_revision: Revision,
    /// Revision of this version.
    pub mod_revision: Revision,
    /// Number of puts since the key was created, from 1; 0 for a tombstone.
    pub version: u64,
    /// The value or its location; `None` for a tombstone.
    pub value: Option<V>,
}

impl Version<Bytes> {
    /// The version that a revision writes: the new state of the key, or `None` to delete it.
    pub fn new(revision: Revision, entry: Option<Entry>) -> Self {
        Self {
            create_revision: entry.as_ref().map_or(0, |entry| entry.create_revision),
            mod_revision: revision,
            version: entry.as_ref().map_or(0, |entry| entry.version),
            value: entry.map(|entry| entry.value),
        }
    }
}

/// The range of readable revisions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Position {
    /// The latest revision, or 0.
    pub revision: Revision,
    /// The highest compacted revision, or 0.
    pub compacted: Revision,
}

impl Position {
    /// The revision to read at: `at`, or the latest.
    ///
    /// # Errors
    /// If `at` is compacted or does not exist yet.
    pub fn resolve_revision(&self, at: Option<Revision>) -> Result<Revision, StoreError> {
        let Some(wanted) = at else {
            return Ok(self.revision);
        };
        if wanted < self.compacted {
            return Err(self.compacted_error(wanted));
        }
        self.check_not_future(wanted)?;
        Ok(wanted)
    }

    /// Whether compacting up to `revision` would delete anything.
    ///
    /// # Errors
    /// If the revision does not exist yet.
    pub fn needs_compaction(&self, revision: Revision) -> Result<bool, StoreError> {
        self.check_not_future(revision)?;
        Ok(revision > self.compacted)
    }

    /// Checks that the changes of a revision, which may be in the future, are not compacted.
    fn check_has_changes(&self, revision: Revision) -> Result<(), StoreError> {
        if revision <= self.compacted {
            Err(self.compacted_error(revision))
        } else {
            Ok(())
        }
    }

    pub(crate) const fn compacted_error(&self, wanted: Revision) -> StoreError {
        StoreError::Compacted {
            wanted,
            compacted: self.compacted,
        }
    }

    fn check_not_future(&self, wanted: Revision) -> Result<(), StoreError> {
        if wanted > self.revision {
            return Err(StoreError::FutureRevision {
                wanted,
                revision: self.revision,
            });
        }
        Ok(())
    }
}

/// Reads a key at a revision, which must exist and must not be compacted.
///
/// # Errors
/// If `history` can't be read.
pub fn get<H: History>(history: &H, key: &[u8], at: Revision) -> Result<Option<Entry>, StoreError> {
    match history.newest(key, at)? {
        Some(version) => load_entry(history, key.into(), &version),
        None => Ok(None),
    }
}

/// Reads a range of keys at the revision `at`, which must exist and must not be compacted.
/// `range.at` is ignored.
///
/// # Errors
/// If `history` can't be read.
pub fn range<H: History>(
    history: &H,
    range: &Range,
    at: Revision,
) -> Result<Vec<Entry>, StoreError> {
    if range.end.as_ref().is_some_and(|end| *end <= range.start) {
        return Ok(Vec::new());
    }
    let entries = history.scan(range, at).filter_map(|version| {
        let entry = version.and_then(|(key, version)| load_entry(history, key, &version));
        entry.transpose()
    });
    entries.take(range.limit.unwrap_or(usize::MAX)).collect()
}

/// The entry of a version; `None` for a tombstone.
///
/// # Errors
/// If the value is damaged or can't be read.
pub fn load_entry<H: History>(
    history: &H,
    key: Bytes,
    version: &Version<H::Value>,
) -> Result<Option<Entry>, StoreError> {
    let Some(value) = &version.value else {
        return Ok(None);
    };
    Ok(Some(Entry {
        key,
        value: history.load_value(value)?,
        create_revision: version.create_revision,
        mod_revision: version.mod_revision,
        version: version.version,
    }))
}

/// The result of a transaction, and what the store must write before it returns that result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Decision {
    /// The reply for the caller of the transaction.
    pub outcome: Outcome,
    /// The new states of the changed keys at the outcome's revision; `None` for deleted ones.
    /// Empty if the transaction changes nothing.
    pub writes: BTreeMap<Bytes, Option<Entry>>,
}

/// Evaluates a transaction on a store at `revision`, without writing anything. The transaction must
/// have passed [`Limits::check`].
///
/// # Errors
/// If `history` can't be read.
pub fn decide<H: History>(
    history: &H,
    revision: Revision,
    transaction: &Transaction,
) -> Result<Decision, StoreError> {
    let mut succeeded = true;
    for condition in &transaction.conditions {
        succeeded = succeeded && holds(history, revision, condition)?;
    }
    let branch = if succeeded {
        &transaction.success
    } else {
        &transaction.failure
    };
    let next = revision + 1;
    let mut reads = Vec::new();
    let mut writes = BTreeMap::new();
    for op in branch {
        match op {
            Op::Put(key, value) => {
                let previous = live_version(history, key, revision)?;
                let (create_revision, version) =
                    previous.map_or((next, 0), |entry| (entry.create_revision, entry.version));
                let entry = Entry {
                    key: key.clone(),
                    value: value.clone(),
                    create_revision,
                    mod_revision: next,
                    version: version + 1,
                };
                writes.insert(key.clone(), Some(entry));
            }
            Op::Delete(key) => {
                if live_version(history, key, revision)?.is_some() {
                    writes.insert(key.clone(), None);
                }
            }
            Op::Get(key) => reads.push(match writes.get(key) {
                Some(written) => written.clone(),
                None => get(history, key, revision)?,
            }),
            Op::GetPrefix(prefix) => {
                let stored = range(history, &Range::prefix(prefix), revision)?;
                let stored = stored.into_iter().map(|entry| (entry.key.clone(), entry));
                let mut entries: BTreeMap<_, _> = stored.collect();
                for (key, written) in writes.iter().filter(|(key, _)| key.starts_with(prefix)) {
                    match written {
                        Some(entry) => entries.insert(key.clone(), entry.clone()),
                        None => entries.remove(key),
                    };
                }
                reads.extend(entries.into_values().map(Some));
            }
        }
    }
    let outcome = Outcome {
        succeeded,
        revision: if writes.is_empty() { revision } else { next },
        reads,
    };
    Ok(Decision { outcome, writes })
}

fn holds<H: History>(
    history: &H,
    revision: Revision,
    condition: &Condition,
) -> Result<bool, StoreError> {
    let (key, expected) = match condition {
        Condition::Absent(key) => (key, 0),
        Condition::ModRevision(key, expected) => (key, *expected),
        Condition::Value(key, expected) => {
            let entry = get(history, key, revision)?;
            return Ok(entry.is_some_and(|entry| entry.value == *expected));
        }
    };
    let version = live_version(history, key, revision)?;
    Ok(version.map_or(0, |version| version.mod_revision) == expected)
}

/// The version of a key at `revision`, or `None` if the key does not exist or is deleted then.
fn live_version<H: History>(
    history: &H,
    key: &[u8],
    revision: Revision,
) -> Result<Option<Version<H::Value>>, StoreError> {
    let newest = history.newest(key, revision)?;
    Ok(newest.filter(|version| version.value.is_some()))
}

/// Size limits of a store. A transaction that exceeds one is rejected and changes nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Maximum size of a key in bytes.
    pub max_key_bytes: usize,
    /// Maximum size of a value in bytes.
    pub max_value_bytes: usize,
    /// Maximum total size in bytes of all keys and values in a transaction.
    pub max_transaction_bytes: usize,
    /// Maximum number of conditions and operations in a transaction, counted together.
    pub max_operations: usize,
}

impl Default for Limits {
    /// Keys of 1 KiB, values of 64 MiB, transactions of 80 MiB with 4,096 operations.
    fn default() -> Self {
        Self {
            max_key_bytes: 1 << 10,
            max_value_bytes: MAX_VALUE_BYTES,
            max_transaction_bytes: 80 << 20,
            max_operations: 4096,
        }
    }
}

impl Limits {
    /// Checks both branches of a transaction.
    ///
    /// # Errors
    /// [`StoreError::TooLarge`] or [`StoreError::Invalid`] if the transaction exceeds a limit or
    /// writes a key twice in one branch.
    pub fn check(&self, transaction: &Transaction) -> Result<(), StoreError> {
        let Transaction {
            conditions,
            success,
            failure,
        } = transaction;
        let operations = conditions.len() + success.len() + failure.len();
        if operations > self.max_operations {
            return Err(bad_request(format!(
                "{operations} conditions and operations exceed the limit of {}",
                self.max_operations
            )));
        }
        for condition in conditions {
            let (Condition::Absent(key)
            | Condition::ModRevision(key, _)
            | Condition::Value(key, _)) = condition;
            self.check_key(key)?;
        }
        for op in success.iter().chain(failure) {
            match op {
                Op::Put(key, value) => {
                    self.check_key(key)?;
                    self.check_value(value)?;
                }
                Op::Delete(key) | Op::Get(key) | Op::GetPrefix(key) => self.check_key(key)?,
            }
        }
        let limit = self.max_transaction_bytes;
        check_size("a transaction", transaction.size(), limit)?;
        check_distinct_keys(success)?;
        check_distinct_keys(failure)
    }

    /// Checks the sizes of a key and its value.
    ///
    /// # Errors
    /// [`StoreError::TooLarge`].
    pub fn check_entry(&self, entry: &Entry) -> Result<(), StoreError> {
        self.check_key(&entry.key)?;
        self.check_value(&entry.value)
    }

    fn check_key(&self, key: &[u8]) -> Result<(), StoreError> {
        check_size("a key", key.len(), self.max_key_bytes)
    }

    fn check_value(&self, value: &[u8]) -> Result<(), StoreError> {
        check_size("a value", value.len(), self.max_value_bytes)
    }
}

fn check_size(what: &'static str, size: usize, limit: usize) -> Result<(), StoreError> {
    if size > limit {
        return Err(StoreError::TooLarge {
            what,
            size: size as u64,
            limit: limit as u64,
            hint: "",
        });
    }
    Ok(())
}

fn check_distinct_keys(branch: &[Op]) -> Result<(), StoreError> {
    let mut written = BTreeSet::new();
    for op in branch {
        if let Op::Put(key, _) | Op::Delete(key) = op
            && !written.insert(key)
        {
            return Err(bad_request(format!(
                "key `{}` is written twice in one branch",
                key.escape_ascii()
            )));
        }
    }
    Ok(())
}

/// Returns the versions that no read can reach once `revision` and all earlier revisions are
/// compacted. These are the versions that `revision` has overwritten, and the tombstones that it
/// has written. The store can delete them, and then the list of keys that `revision` changed.
///
/// # Errors
/// If `history` can't be read.
pub fn superseded_versions<H: History>(
    history: &H,
    revision: Revision,
) -> Result<Vec<KeyVersion<H::Value>>, StoreError> {
    let mut superseded = Vec::new();
    for key in &*history.changed_keys(revision)? {
        let Some(version) = history.newest(key, revision)? else {
            continue;
        };
        // If this revision created the key, it has overwritten nothing. An earlier version could
        // only be a tombstone, and that was deleted when its own revision was compacted.
        if version.create_revision != revision
            && let Some(previous) = history.newest(key, revision.saturating_sub(1))?
        {
            superseded.push((key.clone(), previous));
        }
        if version.value.is_none() {
            superseded.push((key.clone(), version));
        }
    }
    Ok(superseded)
}

/// The position of a watch in the history.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cursor {
    prefix: Bytes,
    next: Revision,
}

impl Cursor {
    /// A cursor for the keys with a prefix, before the changes of revision `from`, which may be in
    /// the future.
    ///
    /// # Errors
    /// If `from` is compacted.
    pub fn new(prefix: &[u8], from: Revision, position: Position) -> Result<Self, StoreError> {
        let next = from.max(1);
        position.check_has_changes(next)?;
        Ok(Self {
            prefix: prefix.into(),
            next,
        })
    }

    /// Whether there is a revision after the cursor.
    pub const fn is_behind(&self, position: Position) -> bool {
        self.next <= position.revision
    }

    /// A shortcut for [`next_event`](Self::next_event) that reads no history: `event` has all
    /// changes of one revision, which the store still has in memory. If that revision is the
    /// cursor's next one and is readable, the cursor advances over it. Returns the changes to
    /// watched keys, or `None` if there are none or the cursor did not advance.
    pub fn next_from(&mut self, event: &WatchEvent, position: Position) -> Option<WatchEvent> {
        if event.revision != self.next
            || !self.is_behind(position)
            || event.revision <= position.compacted
        {
            return None;
        }
        self.next += 1;
        let mut event = event.clone();
        event
            .changes
            .retain(|change| change.key.starts_with(&self.prefix));
        (!event.changes.is_empty()).then_some(event)
    }

    /// Advances to the next revision that changed a watched key, and returns its changes. Returns
    /// `None` if there is none yet.
    ///
    /// # Errors
    /// If the next revision is compacted, or `history` can't be read. The cursor then stays before
    /// that revision.
    pub fn next_event<H: History>(
        &mut self,
        history: &H,
        position: Position,
    ) -> Result<Option<WatchEvent>, StoreError> {
        while self.is_behind(position) {
            let revision = self.next;
            position.check_has_changes(revision)?;
            let mut changes = Vec::new();
            for key in &*history.changed_keys(revision)? {
                if key.starts_with(&self.prefix) {
                    changes.push(Change {
                        key: key.clone(),
                        entry: get(history, key, revision)?,
                    });
                }
            }
            self.next += 1;
            if !changes.is_empty() {
                return Ok(Some(WatchEvent { revision, changes }));
            }
        }
        Ok(None)
    }
}
