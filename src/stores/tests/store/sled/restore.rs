//! Restoring a backup into an empty store.

use std::time::Duration;

use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Condition, Entry, Metastorage, Op, Range, StoreError};
use leasehold_stores::backup::{BackupReader, export};
use leasehold_stores::sled::{RestoreError, SledStore};

use super::{open, options};
use crate::contract::{bytes, delete, entry, holds, put, run};

/// A store with changed, deleted and recreated keys, and with several large values in a revision.
fn original() -> MemoryStore {
    let store = MemoryStore::new();
    for round in 0..20_u8 {
        let large =
            |size: usize| Op::Put(bytes(&format!("large/{size}")), vec![round; size].into());
        run(&store, vec![put("often", &round.to_string()), large(7_000)]);
        run(&store, vec![put("gone", "1"), large(30_000), large(6_145)]);
        run(
            &store,
            vec![delete("gone"), put("", "empty key"), put("a\0b", "")],
        );
    }
    run(&store, vec![delete("often")]);
    run(&store, vec![put("often", "again")]);
    run(&store, vec![put("gone", "1")]);
    run(&store, vec![delete("gone")]);
    store
}

fn entries(store: &dyn Metastorage) -> Vec<Entry> {
    store.range(&Range::default()).unwrap()
}

#[test]
fn restored_store_equals_the_compacted_original() {
    let directory = tempfile::tempdir().unwrap();
    let original = original();
    let revision = original.revision().unwrap();
    let (written, backup) = export(&original, Vec::new(), |_, _| ()).unwrap();
    let backup = BackupReader::new(&*backup).unwrap();
    let restored = SledStore::restore(directory.path(), options(), backup, |_, _| ());
    let (store, read) = restored.unwrap();
    assert_eq!(read, written);
    assert_eq!((read.revision, read.keys), (revision, 6));
    original.compact(revision).unwrap();
    assert_eq!(entries(&store), entries(&original));
    assert_eq!(store.revision(), Ok(revision));
    assert_eq!(store.compacted_revision(), Ok(revision));
    assert_eq!(
        store.get(b"often", Some(revision)),
        original.get(b"often", Some(revision))
    );
    assert!(matches!(
        store.watch(b"", revision),
        Err(StoreError::Compacted { .. })
    ));
    // Conditions and new revisions work as in the original.
    let mut watch = store.watch(b"", revision + 1).unwrap();
    let large = store.get(b"large/7000", None).unwrap().unwrap();
    let condition = Condition::ModRevision(large.key, large.mod_revision);
    assert!(holds(&store, vec![condition]));
    for store in [&store as &dyn Metastorage, &original] {
        assert_eq!(
            run(store, vec![put("large/7000", "x"), delete("a\0b")]).revision,
            revision + 1
        );
        run(store, vec![put("large/30000", "y")]);
        store.compact(revision + 1).unwrap();
    }
    assert_eq!(entries(&store), entries(&original));
    assert!(matches!(
        watch.next(Duration::ZERO),
        Err(StoreError::Compacted { .. })
    ));
    // A store without uncompacted history can be exported.
    store.compact(revision + 2).unwrap();
    let (again, _) = export(&store, Vec::new(), |_, _| ()).unwrap();
    assert_eq!((again.revision, again.keys), (revision + 2, 5));
}

#[test]
fn restore_into_a_store_with_data_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    run(&store, vec![put("a", "1")]);
    drop(store);
    let (_, backup) = export(&original(), Vec::new(), |_, _| ()).unwrap();
    let backup = BackupReader::new(&*backup).unwrap();
    let result = SledStore::restore(directory.path(), options(), backup, |_, _| ());
    assert!(matches!(result, Err(RestoreError::Store(_))), "{result:?}");
    let store = open(directory.path());
    assert_eq!(entries(&store), [entry("a", "1", 1, 1, 1)]);
}
