//! The rows on disk after compactions, interrupted compactions and failed writes.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use leasehold_metastorage::store::{Metastorage, Op, StoreError};

use super::{bytes, large_value, open, open_database, put};
use crate::contract::{delete, run};

/// A [`large_value`] takes one row of sled for its data, and 27 empty rows that serve as spacers.
const ROWS_PER_VALUE: usize = 28;

/// Counts sled's rows of three kinds: the chunks and spacers of large values, the lists of changed
/// keys, and the versions of keys.
fn count_rows(path: &Path) -> [usize; 3] {
    let db = open_database(path);
    [b'c', b'e', b'k'].map(|table| db.scan_prefix([table]).count())
}

/// Writes 104 revisions: 100 versions of a large value, and then a put and a deletion for each of
/// two small keys.
fn fill(path: &Path) {
    let store = open(path);
    for round in 0..100 {
        put(&store, "large", large_value(round));
    }
    for key in ["a", "b"] {
        put(&store, key, *b"1");
        run(&store, vec![delete(key)]);
    }
}

#[test]
fn compaction_deletes_superseded_rows() {
    let directory = tempfile::tempdir().unwrap();
    fill(directory.path());
    assert_eq!(
        count_rows(directory.path()),
        [100 * ROWS_PER_VALUE, 104, 104]
    );
    let store = open(directory.path());
    store.compact(90).unwrap();
    store.finish_compaction().unwrap();
    drop(store);
    assert_eq!(count_rows(directory.path()), [11 * ROWS_PER_VALUE, 14, 15]);
    open(directory.path()).compact(104).unwrap();
    assert_eq!(count_rows(directory.path()), [ROWS_PER_VALUE, 0, 1]);
    let store = open(directory.path());
    assert_eq!(
        *store.get(b"large", None).unwrap().unwrap().value,
        large_value(99)
    );
}

#[test]
fn interrupted_compaction_is_resumed() {
    let directory = tempfile::tempdir().unwrap();
    fill(directory.path());
    // The state after a crash: the compaction is recorded, and some rows of a value are deleted.
    let db = open_database(directory.path());
    let mut record = 104u64.to_le_bytes().to_vec();
    let checksum = crc32fast::hash(&[b"mcompacted".as_slice(), &record].concat());
    record.extend(checksum.to_le_bytes());
    db.insert("mcompacted", record).unwrap();
    for chunk in db.scan_prefix(b"c").keys().take(15) {
        db.remove(chunk.unwrap()).unwrap();
    }
    drop(db);
    let store = open(directory.path());
    assert_eq!(store.compacted_revision(), Ok(104));
    assert_eq!(
        *store.get(b"large", None).unwrap().unwrap().value,
        large_value(99)
    );
    store.finish_compaction().unwrap();
    drop(store);
    assert_eq!(count_rows(directory.path()), [ROWS_PER_VALUE, 0, 1]);
}

#[test]
fn reads_during_compaction_are_correct_or_refused() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut refused = 0;
            while !done.load(Ordering::Relaxed) {
                let compacted = store.compacted_revision().unwrap();
                let last = store.revision().unwrap();
                for at in compacted + 1..=last.min(compacted + 5) {
                    match store.get(b"large", Some(at)) {
                        Ok(entry) => assert!(*entry.unwrap().value == large_value(at)),
                        Err(StoreError::Compacted { .. }) => refused += 1,
                        Err(error) => panic!("{error}"),
                    }
                }
            }
            println!("{refused} reads of compacted revisions");
        });
        for round in 1..=300 {
            let revision = put(&store, "large", large_value(round));
            if revision > 5 {
                store.compact(revision - 5).unwrap();
            }
        }
        done.store(true, Ordering::Relaxed);
    });
}

/// Renames the store's marker, as the store does after a failed write. Returns both paths.
pub(super) fn mark_suspect(path: &Path) -> [PathBuf; 2] {
    let paths = ["leasehold.store", "leasehold.store.suspect"].map(|name| path.join(name));
    fs::rename(&paths[0], &paths[1]).unwrap();
    paths
}

#[test]
fn incomplete_transaction_is_removed_after_a_failed_write() {
    for table in [b'c', b'e', b'k'] {
        let directory = tempfile::tempdir().unwrap();
        let store = open(directory.path());
        put(&store, "large", large_value(1));
        let puts = ["large", "other"].map(|key| Op::Put(bytes(key), large_value(2).into()));
        run(&store, puts.to_vec());
        drop(store);
        let db = open_database(directory.path());
        // One row of the second transaction is missing.
        let is_spacer = |(_, record): &(_, sled::IVec)| record.is_empty();
        let rows = db.scan_prefix([table]).map(Result::unwrap);
        let (row, _) = rows.filter(|row| !is_spacer(row)).last().unwrap();
        db.remove(row).unwrap();
        drop(db);
        let [marker, suspect] = mark_suspect(directory.path());
        // A failed transaction would not have been acknowledged, so the revision file must not name
        // it.
        fs::remove_file(directory.path().join("leasehold.revision")).unwrap();
        let store = open(directory.path());
        assert_eq!(store.revision(), Ok(1));
        assert_eq!(
            *store.get(b"large", None).unwrap().unwrap().value,
            large_value(1)
        );
        assert_eq!(store.get(b"other", None), Ok(None));
        assert_eq!(put(&store, "third", *b"3"), 2);
        assert_eq!(store.get(b"other", None), Ok(None));
        assert!(marker.exists() && !suspect.exists());
        drop(store);
        assert_eq!(count_rows(directory.path()), [ROWS_PER_VALUE, 2, 2]);
    }
}

#[test]
fn complete_transaction_is_kept_after_a_failed_write() {
    let directory = tempfile::tempdir().unwrap();
    fill(directory.path());
    mark_suspect(directory.path());
    let before = count_rows(directory.path());
    assert_eq!(open(directory.path()).revision(), Ok(104));
    assert_eq!(count_rows(directory.path()), before);
}
