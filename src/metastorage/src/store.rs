//! The interface of every metastorage: a multi-version key-value store modelled on etcd, with one
//! global revision, optimistic transactions, ordered watches and compaction.
//!
//! Each store guarantees:
//!
//! * **Revisions ascend.** A private store starts at revision 0, and each change adds 1. In a store
//!   with other users ([`Metastorage::is_shared`]) their changes count too, so our own revisions
//!   are not consecutive.
//! * **Durability.** A transaction is synced to disk before it is acknowledged, unless the store
//!   [defers that](Metastorage::defers_sync).
//! * **Linearizable reads.**
//! * **Complete watches.** A watch delivers every revision once, in order, with all its changes.
//! * **Compaction.** After `compact(r)`, reads at revisions before `r` fail with
//!   [`StoreError::Compacted`], and so do watches from `r` or earlier. Revision `r` itself remains
//!   readable.
//! * **Three outcomes of a write**: applied, rejected, or [`StoreError::UnknownOutcome`]. A
//!   time-out is an unknown outcome.
//!
//! All stores pass the tests in `tests/store/contract.rs` of `leasehold-stores`.

#![deny(clippy::disallowed_types)]

mod error;
mod revision;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub use crate::store::error::{Reason, ReasonKind, StoreError, bad_request};
pub use crate::store::revision::Revision;

/// Maximum size of a value in any store, bytes.
pub const MAX_VALUE_BYTES: usize = 64 << 20;

/// The bytes of a key or a value. They are reference-counted, so that a large value is not copied
/// for each reader.
pub type Bytes = Arc<[u8]>;

/// A key's state at some revision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The key. In a shared store, it does not include the prefix of the cluster.
    pub key: Bytes,
    /// The value of the last put. The store treats it as opaque bytes.
    pub value: Bytes,
    /// Revision that created the key. A key that is deleted and put again is a new key.
    pub create_revision: Revision,
    /// Revision of the last put.
    pub mod_revision: Revision,
    /// Number of puts since the key was created, from 1.
    pub version: u64,
}

/// A test that a transaction makes before it writes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Condition {
    /// The key does not exist.
    Absent(Bytes),
    /// The key was last put at this revision; 0 means that it does not exist.
    ModRevision(Bytes, Revision),
    /// The key exists and has this value. Unlike a revision, a value can't be reused by another
    /// writer after the store was restored from a backup.
    Value(Bytes, Bytes),
}

/// One operation of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Op {
    /// Sets a key (the first field) to a value (the second). This creates a new revision even if
    /// the key has that value already.
    Put(Bytes, Bytes),
    /// Deletes a key, if it exists.
    Delete(Bytes),
    /// Reads a key. The result includes earlier operations of the same transaction.
    Get(Bytes),
    /// Reads all keys with a prefix, in ascending order. The result includes earlier operations of
    /// the same transaction.
    GetPrefix(Bytes),
}

/// An atomic compare-and-set: runs `success` if all conditions hold, otherwise `failure`. A branch
/// must not write a key twice.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Transaction {
    /// The conditions that must all hold for `success` to run. An empty list always holds.
    pub conditions: Vec<Condition>,
    /// Operations if all conditions hold.
    pub success: Vec<Op>,
    /// Operations if a condition does not hold.
    pub failure: Vec<Op>,
}

impl Transaction {
    /// Puts one key, without a condition.
    pub fn put(key: &[u8], value: Vec<u8>) -> Self {
        Self {
            success: vec![Op::Put(key.into(), value.into())],
            ..Self::default()
        }
    }

    /// Whether neither branch writes.
    pub fn is_read_only(&self) -> bool {
        let mut ops = self.success.iter().chain(&self.failure);
        ops.all(|op| matches!(op, Op::Get(_) | Op::GetPrefix(_)))
    }

    /// Total size in bytes of all keys and values.
    pub fn size(&self) -> usize {
        let conditions = self.conditions.iter().map(|condition| match condition {
            Condition::Absent(key) | Condition::ModRevision(key, _) => key.len(),
            Condition::Value(key, value) => key.len() + value.len(),
        });
        let ops = self.success.iter().chain(&self.failure);
        let ops = ops.map(|op| match op {
            Op::Put(key, value) => key.len() + value.len(),
            Op::Delete(key) | Op::Get(key) | Op::GetPrefix(key) => key.len(),
        });
        conditions.chain(ops).sum()
    }
}

/// The result of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The store's revision after the transaction: a new one if it changed anything.
    pub revision: Revision,
    /// Results of the read operations in their order: one element for each `Get`, and one for each
    /// key that a `GetPrefix` found.
    pub reads: Vec<Option<Entry>>,
}

/// Selects the keys to read.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Range {
    /// First key, inclusive.
    pub start: Vec<u8>,
    /// The key at which the range ends, which is not included. `None` if there is no upper bound.
    pub end: Option<Vec<u8>>,
    /// Revision to read at. `None`: the latest.
    pub at: Option<Revision>,
    /// Maximum number of keys. `None`: no limit.
    pub limit: Option<usize>,
    /// Reads in descending order of keys.
    pub reverse: bool,
}

impl Range {
    /// All keys with a prefix.
    pub fn prefix(prefix: &[u8]) -> Self {
        Self {
            start: prefix.to_vec(),
            end: prefix_end(prefix),
            ..Self::default()
        }
    }
}

/// The exclusive end of the range of all keys with a prefix. `None`: the range has no upper bound.
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return Some(end);
        }
    }
    None
}

/// The change of one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// The key that was put or deleted.
    pub key: Bytes,
    /// The state of the key after the change, or `None` if the key was deleted.
    pub entry: Option<Entry>,
}

/// All changes of one revision to the watched keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchEvent {
    /// The revision of the transaction that made the changes.
    pub revision: Revision,
    /// The changes, in ascending order of keys.
    pub changes: Vec<Change>,
}

/// A stream of changes.
pub trait Watch: Send {
    /// Returns the next revision that changed a watched key, or `None` if there was none within
    /// `timeout`. With a zero time-out it returns only what is available now, which includes all
    /// acknowledged writes of this store.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] if the next revision has been compacted. The caller must then read
    /// the keys again and open a new watch.
    fn next(&mut self, timeout: Duration) -> Result<Option<WatchEvent>, StoreError>;
}

/// A multi-version key-value store. Its methods may block.
pub trait Metastorage: Send + Sync {
    /// The latest revision.
    fn revision(&self) -> Result<Revision, StoreError>;

    /// Whether other applications or clusters also use this store, with keys of their own. If so,
    /// some revisions change none of our keys.
    fn is_shared(&self) -> bool {
        false
    }

    /// A number that grows before a call returns a reply that has come over a new connection. The
    /// server may have been restored from a backup in that case. It stays 0 for a store that runs
    /// in this process.
    fn reconnects(&self) -> u64 {
        0
    }

    /// Tells the store the lease interval of the cluster. With short leases, the etcd client waits
    /// less long for a member before it tries another one. The other stores ignore the call.
    fn set_lease_interval(&self, _lease_interval: Duration) {}

    /// The highest revision that any user of the store has compacted, or 0.
    fn compacted_revision(&self) -> Result<Revision, StoreError>;

    /// Reads a key at a revision, or at the latest one.
    fn get(&self, key: &[u8], at: Option<Revision>) -> Result<Option<Entry>, StoreError>;

    /// Reads a range of keys.
    fn range(&self, range: &Range) -> Result<Vec<Entry>, StoreError>;

    /// Runs a transaction. It creates a new revision if it changes anything.
    fn invoke(&self, transaction: Transaction) -> Result<Outcome, StoreError>;

    /// Watches all keys with a prefix, from the changes of revision `from` on. `from` may be in the
    /// future.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] if `from` has been compacted.
    fn watch(&self, prefix: &[u8], from: Revision) -> Result<Box<dyn Watch>, StoreError>;

    /// Deletes the history up to and including a revision, see the module documentation. Does
    /// nothing if the revision is already compacted. The space may be freed later.
    ///
    /// # Errors
    /// [`StoreError::FutureRevision`] if the revision does not exist yet. After
    /// [`StoreError::UnknownOutcome`] the compaction may still be running.
    fn compact(&self, revision: Revision) -> Result<(), StoreError>;

    /// Announces to the other clusters in a shared store that this cluster needs the history from
    /// the revision `from` on. The announcement lasts for `valid_for`, or until the next call.
    /// Returns the oldest revision that any cluster needs, so that the caller does not compact
    /// beyond it.
    ///
    /// # Errors
    /// If the store can't be read or written.
    fn retain_history(&self, from: Revision, _valid_for: Duration) -> Result<Revision, StoreError> {
        Ok(from)
    }

    /// The size of the largest transaction that the store accepts, in bytes. A single value may
    /// make up nearly all of that size.
    fn max_write_bytes(&self) -> u64 {
        MAX_VALUE_BYTES as u64
    }

    /// How much of its quota the store uses. `None` if it has no quota, or does not report it now.
    fn quota_usage(&self) -> Option<QuotaUsage> {
        None
    }

    /// Looks for another cluster in a shared store whose key prefix is nested with ours, as `prod/`
    /// and `prod/test/` are. The keys of two such clusters would get mixed up. A prefix counts as a
    /// cluster if one of `keys` exists below it. Returns the first such prefix, and skips prefixes
    /// that this client may not read.
    ///
    /// # Errors
    /// If the store can't be read.
    fn find_nested_prefix(&self, _keys: &[&[u8]]) -> Result<Option<String>, StoreError> {
        Ok(None)
    }

    /// Looks for a key of another application in a shared store. A key belongs to a cluster if it
    /// is in one of the `directories` below the cluster's prefix. Apart from ours, a prefix counts
    /// as a cluster if one of `markers` is the first such key. Returns the beginning of the first
    /// other key, for a message.
    ///
    /// # Errors
    /// If the store can't be read. The reason is [`ReasonKind::PermissionDenied`] if this client
    /// may not read all keys.
    fn find_foreign_key(
        &self,
        _markers: &[&[u8]],
        _directories: &[&[u8]],
    ) -> Result<Option<String>, StoreError> {
        Ok(None)
    }

    /// Whether this client has the permission to [`compact`](Self::compact).
    ///
    /// # Errors
    /// If the store does not reply.
    fn may_compact(&self) -> Result<bool, StoreError> {
        Ok(true)
    }

    /// Whether writes are durable only after [`sync`](Self::sync). A crash returns such a store to
    /// an earlier state, which includes at least all writes up to the last sync.
    fn defers_sync(&self) -> bool {
        false
    }

    /// Makes all acknowledged writes durable.
    ///
    /// # Errors
    /// If the sync fails, so that a crash could still lose these writes.
    fn sync(&self) -> Result<(), StoreError> {
        Ok(())
    }
}

/// The space that all users of a store take, and the limit at which the store refuses all writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuotaUsage {
    /// Size of the current values and the history, bytes. After a compaction it may take some
    /// seconds to fall.
    pub used_bytes: u64,
    /// The size at which the store refuses all writes, in bytes.
    pub quota_bytes: u64,
}

impl QuotaUsage {
    /// Whether more than half of the quota is used. A driver that is responsible for history
    /// compaction then deletes even history that is younger than `--retain`.
    pub const fn needs_compaction(self) -> bool {
        self.used_bytes > self.quota_bytes / 2
    }

    /// Whether more than three quarters of the quota are used. No tables are created then, so that
    /// the remaining space is left for renewals.
    pub const fn is_nearly_full(self) -> bool {
        self.used_bytes > self.quota_bytes / 4 * 3
    }
}

impl fmt::Display for QuotaUsage {
    /// For example `1650 MB of its quota of 2147 MB`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let used = self.used_bytes / 1_000_000;
        let quota = self.quota_bytes / 1_000_000;
        write!(f, "{used} MB of its quota of {quota} MB")
    }
}

/// A store that can lose its last revisions, as a crash before the sync does. For simulations.
pub trait CrashableStore: Metastorage {
    /// Removes all revisions after `revision`. Existing watches become invalid.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] if a later revision has been compacted.
    fn truncate_to(&self, revision: Revision) -> Result<(), StoreError>;
}
