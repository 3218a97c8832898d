//! Compaction: which revisions and values remain.

use leasehold_metastorage::store::{Metastorage, Range, StoreError};

use super::{delete, entry, put, run, value};

pub(super) fn read_of_a_compacted_revision_is_refused(store: &dyn Metastorage) {
    for round in 1..=5 {
        run(store, vec![put("a", &round.to_string())]);
    }
    store.compact(3).unwrap();
    assert_eq!(store.compacted_revision(), Ok(3));
    assert_eq!(store.revision(), Ok(5));
    for wanted in 0..3 {
        let refused = StoreError::Compacted {
            wanted,
            compacted: 3,
        };
        assert_eq!(store.get(b"a", Some(wanted)), Err(refused.clone()));
        let range = Range {
            at: Some(wanted),
            ..Range::default()
        };
        assert_eq!(store.range(&range), Err(refused));
    }
    assert_eq!(value(store, "a", Some(3)).as_deref(), Some("3"));
    assert_eq!(value(store, "a", Some(4)).as_deref(), Some("4"));
    assert_eq!(value(store, "a", None).as_deref(), Some("5"));
}

pub(super) fn compaction_keeps_the_newest_values(store: &dyn Metastorage) {
    run(store, vec![put("old", "1")]);
    run(store, vec![put("both", "1")]);
    run(store, vec![put("both", "2")]);
    run(store, vec![put("both", "3")]);
    store.compact(3).unwrap();
    assert_eq!(
        store.get(b"old", None),
        Ok(Some(entry("old", "1", 1, 1, 1)))
    );
    assert_eq!(
        store.get(b"old", Some(4)),
        Ok(Some(entry("old", "1", 1, 1, 1)))
    );
    assert_eq!(
        store.get(b"both", Some(4)),
        Ok(Some(entry("both", "3", 2, 4, 3)))
    );
    // Compacting the last revision leaves only the newest values.
    store.compact(4).unwrap();
    assert_eq!(
        store.get(b"both", None),
        Ok(Some(entry("both", "3", 2, 4, 3)))
    );
    assert_eq!(store.revision(), Ok(4));
    assert_eq!(run(store, vec![put("both", "4")]).revision, 5);
    assert_eq!(
        store.get(b"both", None),
        Ok(Some(entry("both", "4", 2, 5, 4)))
    );
}

pub(super) fn compaction_removes_deleted_keys(store: &dyn Metastorage) {
    run(store, vec![put("a", "1"), put("b", "1")]);
    run(store, vec![delete("a")]);
    run(store, vec![put("a", "2")]);
    run(store, vec![delete("a"), delete("b")]);
    run(store, vec![put("b", "2")]);
    store.compact(4).unwrap();
    assert_eq!(store.get(b"a", None), Ok(None));
    assert_eq!(store.get(b"b", Some(4)), Ok(None));
    assert_eq!(store.get(b"b", None), Ok(Some(entry("b", "2", 5, 5, 1))));
    assert_eq!(store.range(&Range::default()).unwrap().len(), 1);
    run(store, vec![put("a", "3")]);
    assert_eq!(store.get(b"a", None), Ok(Some(entry("a", "3", 6, 6, 1))));
}

pub(super) fn compaction_is_idempotent_and_refuses_future_revisions(store: &dyn Metastorage) {
    assert_eq!(store.compact(0), Ok(()));
    run(store, vec![put("a", "1")]);
    run(store, vec![put("a", "2")]);
    let refused = StoreError::FutureRevision {
        wanted: 3,
        revision: 2,
    };
    assert_eq!(store.compact(3), Err(refused));
    assert_eq!(store.compacted_revision(), Ok(0));
    assert_eq!(store.compact(2), Ok(()));
    assert_eq!(store.compact(2), Ok(()));
    assert_eq!(store.compact(1), Ok(()));
    assert_eq!(store.compacted_revision(), Ok(2));
    assert_eq!(value(store, "a", None).as_deref(), Some("2"));
}
