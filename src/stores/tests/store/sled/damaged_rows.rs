//! Reads of damaged rows fail with `Damaged`.

use std::path::Path;
use std::time::Duration;

use leasehold_metastorage::store::{Metastorage, Range, StoreError};
use leasehold_stores::sled::REPAIR_ADVICE;

use super::{large_value, open, open_database, put};

/// Writes a small value at revision 1, and a large one at revisions 2 and 3.
fn fill(path: &Path) {
    let store = open(path);
    put(&store, "small", *b"value");
    put(&store, "large", large_value(1));
    put(&store, "large", large_value(2));
}

fn rows(db: &::sled::Db, table: u8) -> Vec<(sled::IVec, sled::IVec)> {
    db.scan_prefix([table]).map(Result::unwrap).collect()
}

/// Whether a read has failed because of damage, and says how to repair the store.
fn is_damaged<T: std::fmt::Debug>(result: Result<T, StoreError>) -> bool {
    matches!(result, Err(StoreError::Damaged(why)) if why.to_string().ends_with(REPAIR_ADVICE))
}

#[test]
fn damage_of_a_small_value_is_detected() {
    let directory = tempfile::tempdir().unwrap();
    fill(directory.path());
    let db = open_database(directory.path());
    let (row, record) = rows(&db, b'k')
        .into_iter()
        .find(|(row, _)| row.windows(5).any(|part| part == b"small"))
        .unwrap();
    drop(db);
    for at in 0..record.len() {
        let mut damaged = record.to_vec();
        damaged[at] ^= 0x10;
        let db = open_database(directory.path());
        db.insert(&row, damaged).unwrap();
        drop(db);
        let store = open(directory.path());
        assert!(is_damaged(store.get(b"small", None)), "byte {at}");
        assert!(is_damaged(store.range(&Range::default())), "byte {at}");
        assert!(store.get(b"large", None).is_ok());
    }
}

#[test]
fn damaged_or_missing_chunk_is_detected() {
    let directory = tempfile::tempdir().unwrap();
    fill(directory.path());
    let db = open_database(directory.path());
    let mut chunks = rows(&db, b'c');
    drop(db);
    // Keep only the chunks. The empty rows between them are spacers.
    chunks.retain(|(_, record)| !record.is_empty());
    let (row, chunk) = &chunks[1];
    let mut changed = chunk.to_vec();
    changed[100] ^= 1;
    let shorter = chunk[1..].to_vec();
    let of_other_version = chunks[0].1.to_vec();
    for replacement in [Some(changed), Some(shorter), Some(of_other_version), None] {
        let db = open_database(directory.path());
        match replacement {
            Some(replacement) => drop(db.insert(row, replacement).unwrap()),
            None => drop(db.remove(row).unwrap()),
        }
        drop(db);
        let store = open(directory.path());
        assert!(is_damaged(store.get(b"large", None)));
        assert!(is_damaged(
            store.watch(b"", 3).unwrap().next(Duration::ZERO)
        ));
        assert_eq!(
            *store.get(b"large", Some(2)).unwrap().unwrap().value,
            large_value(1)
        );
    }
}

#[test]
fn damaged_or_missing_event_is_detected() {
    let directory = tempfile::tempdir().unwrap();
    fill(directory.path());
    let db = open_database(directory.path());
    let (row, record) = rows(&db, b'e').swap_remove(1);
    let mut changed = record.to_vec();
    changed[5] ^= 1;
    db.insert(&row, changed).unwrap();
    drop(db);
    for _ in 0..2 {
        let store = open(directory.path());
        let mut watch = store.watch(b"", 1).unwrap();
        assert_eq!(watch.next(Duration::ZERO).unwrap().unwrap().revision, 1);
        assert!(is_damaged(watch.next(Duration::ZERO)));
        assert!(is_damaged(watch.next(Duration::ZERO)));
        drop((store, watch));
        open_database(directory.path()).remove(&row).unwrap();
    }
}

#[test]
fn row_with_an_invalid_key_is_detected() {
    let directory = tempfile::tempdir().unwrap();
    fill(directory.path());
    let db = open_database(directory.path());
    for row in ["k", "kx", "kkkkkkkkkkkkkkkk"] {
        db.insert(row, "").unwrap();
    }
    drop(db);
    let store = open(directory.path());
    assert!(is_damaged(store.range(&Range::default())));
    drop(store);
    let db = open_database(directory.path());
    db.insert("e", "").unwrap();
    drop(db);
    // The row key `e` begins like the list of keys of a revision, but has no revision number. The
    // store ignores the row, and opens.
    open(directory.path());
}
