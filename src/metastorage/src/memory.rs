//! [`MemoryStore`], a metastorage in memory. It is deterministic, as simulations require, and loses
//! its content when the process ends.
//!
//! The rules of transactions, watches and compaction are in [`mvcc`]. This file only keeps the
//! versions of the keys in maps, which makes it the shortest example of a store.

use std::collections::{BTreeMap, VecDeque};
use std::iter;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use crate::mvcc::{self, Cursor, History, Limits, Position, Version};
use crate::notify::{Deadline, Monitor};
use crate::store::{
    Bytes, CrashableStore, Entry, Metastorage, Outcome, Range, Revision, StoreError, Transaction,
    Watch, WatchEvent,
};

/// A store in memory. Clones share their content.
///
/// # Examples
///
/// ```
/// # mod leasehold { pub use leasehold_metastorage::{memory::MemoryStore, store::Metastorage}; }
/// use leasehold::{MemoryStore, Metastorage};
///
/// let store = MemoryStore::new();
/// assert_eq!(store.revision()?, 0);
/// assert!(store.get(b"lease/batch", None)?.is_none());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct MemoryStore {
    shared: Arc<Monitor<State>>,
    limits: Limits,
}

impl MemoryStore {
    /// An empty store with the default limits.
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty store that rejects transactions above these limits, instead of the default ones.
    pub fn with_limits(limits: Limits) -> Self {
        Self {
            limits,
            ..Self::default()
        }
    }

    /// An empty store, in the form that simulations expect of a store factory.
    ///
    /// # Errors
    /// Never.
    pub fn new_crashable() -> Result<Arc<dyn CrashableStore>, StoreError> {
        Ok(Arc::new(Self::new()))
    }
}

impl Metastorage for MemoryStore {
    fn revision(&self) -> Result<Revision, StoreError> {
        Ok(self.shared.lock()?.position.revision)
    }

    fn compacted_revision(&self) -> Result<Revision, StoreError> {
        Ok(self.shared.lock()?.position.compacted)
    }

    fn get(&self, key: &[u8], at: Option<Revision>) -> Result<Option<Entry>, StoreError> {
        let state = self.shared.lock()?;
        let at = state.position.resolve_revision(at)?;
        mvcc::get(&*state, key, at)
    }

    fn range(&self, range: &Range) -> Result<Vec<Entry>, StoreError> {
        let state = self.shared.lock()?;
        let at = state.position.resolve_revision(range.at)?;
        mvcc::range(&*state, range, at)
    }

    fn invoke(&self, transaction: Transaction) -> Result<Outcome, StoreError> {
        self.limits.check(&transaction)?;
        let mut state = self.shared.lock()?;
        let decision = mvcc::decide(&*state, state.position.revision, &transaction)?;
        if !decision.writes.is_empty() {
            state.apply(decision.outcome.revision, decision.writes);
            drop(state);
            self.shared.notify();
        }
        Ok(decision.outcome)
    }

    fn watch(&self, prefix: &[u8], from: Revision) -> Result<Box<dyn Watch>, StoreError> {
        let position = self.shared.lock()?.position;
        Ok(Box::new(MemoryWatch {
            cursor: Cursor::new(prefix, from, position)?,
            shared: Arc::clone(&self.shared),
        }))
    }

    fn max_write_bytes(&self) -> u64 {
        self.limits
            .max_value_bytes
            .min(self.limits.max_transaction_bytes) as u64
    }

    fn compact(&self, revision: Revision) -> Result<(), StoreError> {
        let mut state = self.shared.lock()?;
        if state.position.needs_compaction(revision)? {
            state.compact(revision)?;
            drop(state);
            self.shared.notify();
        }
        Ok(())
    }
}

impl CrashableStore for MemoryStore {
    fn truncate_to(&self, revision: Revision) -> Result<(), StoreError> {
        let mut state = self.shared.lock()?;
        if revision < state.position.compacted {
            return Err(state.position.compacted_error(revision));
        }
        while state.position.revision > revision {
            state.undo_last_revision();
        }
        Ok(())
    }
}

#[derive(Debug, Default)]
struct State {
    position: Position,
    /// Versions of each key in ascending order of revisions; never empty.
    versions: BTreeMap<Bytes, VecDeque<Version<Bytes>>>,
    /// Keys that each uncompacted revision changed.
    changed_keys: BTreeMap<Revision, Arc<[Bytes]>>,
}

impl State {
    fn apply(&mut self, revision: Revision, writes: BTreeMap<Bytes, Option<Entry>>) {
        let keys = writes.keys().cloned().collect();
        self.changed_keys.insert(revision, keys);
        for (key, entry) in writes {
            let version = Version::new(revision, entry);
            self.versions.entry(key).or_default().push_back(version);
        }
        self.position.revision = revision;
    }

    fn undo_last_revision(&mut self) {
        let last = self.position.revision;
        for key in &*self.changed_keys.remove(&last).unwrap_or_default() {
            self.remove_version(key, last);
        }
        self.position.revision = last.saturating_sub(1);
    }

    fn compact(&mut self, revision: Revision) -> Result<(), StoreError> {
        while let Some((&oldest, _)) = self.changed_keys.first_key_value()
            && oldest <= revision
        {
            for (key, superseded) in mvcc::superseded_versions(self, oldest)? {
                self.remove_version(&key, superseded.mod_revision);
            }
            self.changed_keys.remove(&oldest);
        }
        self.position.compacted = revision;
        Ok(())
    }

    fn remove_version(&mut self, key: &Bytes, revision: Revision) {
        let Some(versions) = self.versions.get_mut(key) else {
            return;
        };
        if let Ok(index) = versions.binary_search_by_key(&revision, |version| version.mod_revision)
        {
            versions.remove(index);
        }
        if versions.is_empty() {
            self.versions.remove(key);
        }
    }
}

impl History for State {
    type Value = Bytes;

    fn newest(&self, key: &[u8], at: Revision) -> Result<Option<Version<Bytes>>, StoreError> {
        let versions = self.versions.get(key);
        Ok(versions.and_then(|versions| newest_version(versions, at)))
    }

    fn load_value(&self, value: &Bytes) -> Result<Bytes, StoreError> {
        Ok(Arc::clone(value))
    }

    fn scan(
        &self,
        range: &Range,
        at: Revision,
    ) -> impl Iterator<Item = Result<(Bytes, Version<Bytes>), StoreError>> {
        let end = range
            .end
            .as_deref()
            .map_or(Bound::Unbounded, Bound::Excluded);
        let start = Bound::Included(range.start.as_slice());
        let mut keys = self.versions.range::<[u8], _>((start, end));
        let reverse = range.reverse;
        let keys = iter::from_fn(move || {
            if reverse {
                keys.next_back()
            } else {
                keys.next()
            }
        });
        keys.filter_map(move |(key, versions)| {
            let version = newest_version(versions, at)?;
            Some(Ok((Arc::clone(key), version)))
        })
    }

    fn changed_keys(&self, revision: Revision) -> Result<Arc<[Bytes]>, StoreError> {
        let keys = self.changed_keys.get(&revision).cloned();
        Ok(keys.unwrap_or_default())
    }
}

fn newest_version(versions: &VecDeque<Version<Bytes>>, at: Revision) -> Option<Version<Bytes>> {
    let count = versions.partition_point(|version| version.mod_revision <= at);
    versions.get(count.checked_sub(1)?).cloned()
}

struct MemoryWatch {
    cursor: Cursor,
    shared: Arc<Monitor<State>>,
}

impl Watch for MemoryWatch {
    fn next(&mut self, timeout: Duration) -> Result<Option<WatchEvent>, StoreError> {
        let deadline = Deadline::new(timeout);
        loop {
            let state = self.shared.lock()?;
            let event = self.cursor.next_event(&*state, state.position)?;
            if event.is_some() {
                return Ok(event);
            }
            drop(state);
            let has_revision = |state: &State| self.cursor.is_behind(state.position);
            if !self.shared.wait(deadline.remaining(), has_revision)? {
                return Ok(None);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Op;

    #[test]
    fn truncate_to_removes_later_revisions() {
        let store = MemoryStore::new();
        let write = |ops: Vec<Op>| {
            let transaction = Transaction {
                success: ops,
                ..Transaction::default()
            };
            store.invoke(transaction).unwrap()
        };
        let put = |key: &[u8], value: &[u8]| Op::Put(key.into(), value.into());
        write(vec![put(b"a", b"1"), put(b"b", b"1")]);
        let before = store.range(&Range::default()).unwrap();
        write(vec![
            put(b"a", b"2"),
            Op::Delete(b"b".as_slice().into()),
            put(b"c", b"1"),
        ]);
        write(vec![put(b"c", b"2")]);
        store.truncate_to(1).unwrap();
        assert_eq!(store.revision().unwrap(), 1);
        assert_eq!(store.range(&Range::default()).unwrap(), before);
        assert_eq!(write(vec![put(b"c", b"3")]).revision, 2);
        let entry = store.get(b"c", None).unwrap().unwrap();
        assert_eq!((entry.create_revision, entry.version), (2, 1));
        store.compact(2).unwrap();
        assert!(store.truncate_to(1).is_err());
    }
}
