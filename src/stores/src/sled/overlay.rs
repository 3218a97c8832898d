//! [`Overlay`] holds changes of rows in memory until they are written to sled together. Logged and
//! deferred commits and the deletion of history all go there first. [`Tree`] reads sled with the
//! overlay on top, so that readers need not know where a row is.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::ops::Bound::{Excluded, Included, Unbounded};

use ::sled::{Batch, IVec};
use leasehold_metastorage::store::StoreError;
use parking_lot::Mutex;

use crate::sled::error::read_error;
use crate::sled::guarded::{GuardedDb, Row, SledError};

/// Memory that an overlay takes for a row besides its key and record, bytes.
const ROW_OVERHEAD_BYTES: usize = 100;

/// If a read has to skip at least this many removed rows at the start of a range, the overlay
/// remembers where they end, and later reads of that range begin there.
const MIN_SKIPPED_ROWS: usize = 16;

/// Rows that are to be inserted into sled or removed from it.
///
/// If a row is inserted and then removed, the overlay forgets both changes. That would be wrong if
/// sled had an older row with the same key. It never has, because the key of each row that the
/// store removes contains the revision that wrote it.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    inserted: BTreeMap<IVec, IVec>,
    removed: BTreeSet<IVec>,
    bytes: usize,
    /// Maps the start of a range to a key up to which this overlay removes all of sled's rows, so
    /// that a read can begin there. Compactions and deletions of old keys read the same range each
    /// time, and would otherwise have to skip more and more removed rows.
    removed_until: Mutex<BTreeMap<IVec, IVec>>,
}

impl Overlay {
    pub(crate) fn insert(&mut self, key: &[u8], record: impl Into<IVec>) {
        self.insert_row((key.into(), record.into()));
    }

    fn insert_row(&mut self, (key, record): Row) {
        let key_bytes = ROW_OVERHEAD_BYTES + key.len();
        self.bytes += key_bytes + record.len();
        if let Some(replaced) = self.inserted.insert(key, record) {
            self.bytes -= key_bytes + replaced.len();
        }
    }

    pub(crate) fn remove(&mut self, key: IVec) {
        let key_bytes = ROW_OVERHEAD_BYTES + key.len();
        match self.inserted.remove(&key) {
            Some(record) => self.bytes -= key_bytes + record.len(),
            None => {
                if self.removed.insert(key) {
                    self.bytes += key_bytes;
                }
            }
        }
    }

    /// Adds later changes.
    pub(crate) fn append(&mut self, later: Self) {
        for row in later.inserted {
            self.insert_row(row);
        }
        for key in later.removed {
            self.remove(key);
        }
    }

    /// The inserted rows, ascending.
    pub(crate) fn inserted(&self) -> &BTreeMap<IVec, IVec> {
        &self.inserted
    }

    /// Number of removed rows that are in sled.
    pub(crate) fn removed_count(&self) -> usize {
        self.removed.len()
    }

    /// Approximate size in memory, bytes. 0 without changes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Encodes the changes for the commit log or the redo file. Each row has a byte that is 1 for
    /// an insertion or 0 for a removal. Its key and its value follow, each preceded by its length
    /// as a u32.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let inserted = self
            .inserted
            .iter()
            .map(|(key, record)| (1, key, &**record));
        let removed = self.removed.iter().map(|key| (0, key, &[][..]));
        let mut bytes = Vec::with_capacity(self.bytes);
        for (kind, key, record) in inserted.chain(removed) {
            bytes.push(kind);
            for field in [key, record] {
                bytes.extend((field.len() as u32).to_le_bytes());
                bytes.extend(field);
            }
        }
        bytes
    }

    /// The inverse of [`encode`](Self::encode). `None` if the bytes are invalid.
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut overlay = Self::default();
        while let Some(&kind) = bytes.split_off_first() {
            let mut field = || {
                let len = u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?);
                bytes.split_off(..len as usize)
            };
            match (kind, field()?, field()?) {
                (0, key, []) => overlay.remove(key.into()),
                (1, key, record) => overlay.insert(key, record),
                _ => return None,
            }
        }
        Some(overlay)
    }

    /// Writes the changes one by one. Unlike a batch, this is not atomic, and does not fail because
    /// of damage in a page that has none of these rows.
    pub(crate) fn write_each_row(self, sled: &GuardedDb) -> Result<(), SledError> {
        for (key, record) in self.inserted {
            sled.insert(&key, record)?;
        }
        self.removed.iter().try_for_each(|key| sled.remove(key))
    }

    pub(crate) fn into_batch(self) -> Batch {
        let mut batch = Batch::default();
        for (key, record) in self.inserted {
            batch.insert(key, record);
        }
        self.removed.into_iter().for_each(|key| batch.remove(key));
        batch
    }
}

/// The rows of sled with an overlay on top. Ranges include their start, which must not be above
/// their end, and exclude the end.
#[derive(Clone, Copy)]
pub(crate) struct Tree<'a> {
    pub sled: &'a GuardedDb,
    pub overlay: &'a Overlay,
    /// Counts the rows that scans have read from sled. Long reads and deletions use it to decide
    /// when to pause and let commits run.
    pub rows_read: &'a Cell<usize>,
}

impl<'a> Tree<'a> {
    pub(crate) fn get(self, key: &[u8]) -> Result<Option<IVec>, StoreError> {
        match self.overlay.inserted.get(key) {
            Some(record) => Ok(Some(record.clone())),
            None if self.overlay.removed.contains(key) => Ok(None),
            None => self.sled.get(key).map_err(read_error),
        }
    }

    /// The rows of a range that are not in sled yet.
    pub(crate) fn unwritten(
        self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Row> + use<'a> {
        let rows = self
            .overlay
            .inserted
            .range::<[u8], _>((Included(start), Excluded(end)));
        rows.map(|(key, record)| (key.clone(), record.clone()))
    }

    /// The rows of a range that are in sled and not removed, ascending or descending.
    pub(crate) fn written(
        self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
    ) -> impl Iterator<Item = Result<Row, StoreError>> + use<'a> {
        let overlay = self.overlay;
        let first = overlay.removed_until.lock().get(start).cloned();
        let mut rows = self
            .sled
            .range(first.as_deref().unwrap_or(start).min(end)..end);
        let mut unread_start = (!reverse).then(|| IVec::from(start));
        iter::from_fn(move || {
            let (mut skipped, mut last_skipped) = (0, None);
            let next = loop {
                self.rows_read.update(|rows| rows + 1);
                match if reverse {
                    rows.next_back()
                } else {
                    rows.next()
                } {
                    Some(Ok((key, _))) if overlay.removed.contains(&key) => {
                        skipped += 1;
                        last_skipped = Some(key);
                    }
                    next => break next,
                }
            };
            if let (Some(start), Some(last), MIN_SKIPPED_ROWS..) =
                (unread_start.take(), last_skipped, skipped)
            {
                overlay.removed_until.lock().insert(start, last);
            }
            next.map(|row| row.map_err(read_error))
        })
    }

    /// The last row below `end` whose key begins with `prefix`. `end` must begin with `prefix` too.
    ///
    /// This looks at only one row of the overlay and one of sled. So among the rows with this
    /// prefix, the overlay may only insert at the end and remove at the start. That holds for the
    /// versions of a key, because commits add the newest and compactions remove the oldest.
    pub(crate) fn last_before(self, prefix: &[u8], end: &[u8]) -> Result<Option<Row>, StoreError> {
        let mut unwritten = self
            .overlay
            .inserted
            .range::<[u8], _>((Unbounded, Excluded(end)));
        if let Some((key, record)) = unwritten.next_back()
            && key.starts_with(prefix)
        {
            return Ok(Some((key.clone(), record.clone())));
        }
        self.rows_read.update(|rows| rows + 1);
        let last = self.sled.get_lt(end).map_err(read_error)?;
        Ok(last.filter(|(key, _)| key.starts_with(prefix) && !self.overlay.removed.contains(key)))
    }

    /// All rows of a range, ascending or descending. No key of the range may be both in sled and in
    /// the overlay.
    pub(crate) fn range(
        self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
    ) -> impl Iterator<Item = Result<Row, StoreError>> + use<'a> {
        let mut written = self.written(start, end, reverse).peekable();
        let mut unwritten = self.unwritten(start, end);
        let mut unwritten = iter::from_fn(move || {
            if reverse {
                unwritten.next_back()
            } else {
                unwritten.next()
            }
        })
        .peekable();
        iter::from_fn(move || {
            let is_first = |(key, _): &Row| match written.peek() {
                Some(Ok((other, _))) => (key < other) != reverse,
                next => next.is_none(),
            };
            unwritten
                .next_if(is_first)
                .map(Ok)
                .or_else(|| written.next())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_merge_sled_with_the_overlay() {
        let directory = tempfile::tempdir().unwrap();
        let sled = GuardedDb::open(directory.path()).unwrap();
        let mut overlay = Overlay::default();
        let mut expected = BTreeSet::new();
        for key in 0..200_u8 {
            match key % 3 {
                0 => overlay.insert(&[key], vec![key]),
                _ => sled.insert(&[key], vec![key]).unwrap(),
            }
            expected.insert(key);
        }
        // The removals at the start of the range are long enough for the overlay to remember where
        // they end, so later reads begin there.
        for removed in [150..160, 0..40, 40..90, 91..200] {
            for key in removed.filter(|key| expected.remove(key)) {
                overlay.remove((&[key]).into());
            }
            let tree = Tree {
                sled: &sled,
                overlay: &overlay,
                rows_read: &Cell::default(),
            };
            for end in [200, 95, 20] {
                let keys = |reverse| -> Vec<u8> {
                    let rows = tree.range(&[0], &[end], reverse);
                    rows.map(|row| row.unwrap().0[0]).collect()
                };
                assert!(keys(false).iter().eq(expected.range(..end)));
                assert!(keys(true).iter().eq(expected.range(..end).rev()));
            }
        }
        let overlay = Overlay::decode(&overlay.encode()).unwrap();
        sled.apply_batch(overlay.into_batch()).unwrap();
        assert_eq!(sled.iter().count(), 1);
    }
}
