//! Watches: each event once, in order.

use std::thread;
use std::time::Duration;

use leasehold_metastorage::store::{Change, Metastorage, Revision, StoreError, Watch, WatchEvent};

use super::{bytes, delete, entry, put, run};

/// The next event, if there is one already.
fn next(watch: &mut dyn Watch) -> Option<WatchEvent> {
    watch.next(Duration::ZERO).unwrap()
}

fn revisions(watch: &mut dyn Watch) -> Vec<Revision> {
    std::iter::from_fn(|| next(watch))
        .map(|event| event.revision)
        .collect()
}

pub(super) fn watch_delivers_each_revision_once_in_order(store: &dyn Metastorage) {
    let mut watch = store.watch(b"", 1).unwrap();
    assert_eq!(next(&mut *watch), None);
    run(store, vec![put("a", "1")]);
    run(store, vec![put("a", "2")]);
    assert_eq!(revisions(&mut *watch), [1, 2]);
    assert_eq!(next(&mut *watch), None);
    run(store, vec![put("b", "1")]);
    let event = next(&mut *watch).unwrap();
    assert_eq!(event.revision, 3);
    let change = Change {
        key: bytes("b"),
        entry: Some(entry("b", "1", 3, 3, 1)),
    };
    assert_eq!(event.changes, [change]);
    assert_eq!(next(&mut *watch), None);
}

pub(super) fn watch_event_has_all_changes_of_a_revision(store: &dyn Metastorage) {
    run(store, vec![put("z", "0")]);
    run(
        store,
        vec![put("c", "1"), put("a", "1"), delete("z"), put("b", "1")],
    );
    let mut watch = store.watch(b"", 2).unwrap();
    let event = next(&mut *watch).unwrap();
    let keys: Vec<_> = event.changes.iter().map(|change| &*change.key).collect();
    assert_eq!(keys, [b"a", b"b", b"c", b"z"]);
    assert_eq!(next(&mut *watch), None);
}

pub(super) fn watch_delivers_only_its_prefix(store: &dyn Metastorage) {
    let mut watch = store.watch(b"a/", 1).unwrap();
    run(store, vec![put("a", "1")]);
    run(store, vec![put("a/1", "1"), put("b", "1")]);
    run(store, vec![put("b/1", "1")]);
    run(store, vec![put("a/2", "1")]);
    let event = next(&mut *watch).unwrap();
    assert_eq!((event.revision, event.changes.len()), (2, 1));
    assert_eq!(revisions(&mut *watch), [4]);
}

pub(super) fn watch_delivers_deletions(store: &dyn Metastorage) {
    run(store, vec![put("a", "1")]);
    run(store, vec![delete("a"), delete("never")]);
    let mut watch = store.watch(b"", 2).unwrap();
    let change = Change {
        key: bytes("a"),
        entry: None,
    };
    let event = WatchEvent {
        revision: 2,
        changes: vec![change],
    };
    assert_eq!(next(&mut *watch), Some(event));
}

pub(super) fn watch_can_start_at_any_revision_not_compacted(store: &dyn Metastorage) {
    for round in 1..=5 {
        run(store, vec![put("a", &round.to_string())]);
    }
    store.compact(2).unwrap();
    for from in 3..=7 {
        let mut watch = store.watch(b"", from).unwrap();
        assert_eq!(revisions(&mut *watch), (from..=5).collect::<Vec<_>>());
    }
    // Each event has the value of its revision.
    let mut watch = store.watch(b"", 3).unwrap();
    let event = next(&mut *watch).unwrap();
    assert_eq!(event.changes[0].entry, Some(entry("a", "3", 1, 3, 3)));
    let mut ahead = store.watch(b"", 7).unwrap();
    run(store, vec![put("a", "6")]);
    run(store, vec![put("a", "7")]);
    assert_eq!(revisions(&mut *ahead), [7]);
}

pub(super) fn lagging_watch_fails_after_compaction(store: &dyn Metastorage) {
    let mut lagging = store.watch(b"", 1).unwrap();
    let mut ahead = store.watch(b"", 1).unwrap();
    for round in 1..=5 {
        run(store, vec![put("a", &round.to_string())]);
    }
    assert_eq!(next(&mut *lagging).unwrap().revision, 1);
    for wanted in 1..=4 {
        assert_eq!(next(&mut *ahead).unwrap().revision, wanted);
    }
    store.compact(4).unwrap();
    let compacted = StoreError::Compacted {
        wanted: 2,
        compacted: 4,
    };
    for wait in [Duration::ZERO, Duration::from_secs(60)] {
        assert_eq!(lagging.next(wait), Err(compacted.clone()));
    }
    assert_eq!(revisions(&mut *ahead), [5]);
}

pub(super) fn watch_from_a_compacted_revision_is_refused(store: &dyn Metastorage) {
    run(store, vec![put("a", "1")]);
    run(store, vec![put("a", "2")]);
    store.compact(2).unwrap();
    for from in 0..=2 {
        let compacted = StoreError::Compacted {
            wanted: from.max(1),
            compacted: 2,
        };
        assert_eq!(store.watch(b"", from).err(), Some(compacted));
    }
    assert!(store.watch(b"", 3).is_ok());
}

pub(super) fn write_wakes_waiting_watches(store: &dyn Metastorage) {
    const ROUNDS: u64 = 50;
    let mut idle = store.watch(b"a", 1).unwrap();
    assert_eq!(idle.next(Duration::from_millis(10)), Ok(None));
    thread::scope(|scope| {
        for name in ["a/1", "a/2"] {
            let mut watch = store.watch(b"a", 1).unwrap();
            scope.spawn(move || {
                for wanted in 1..=2 * ROUNDS {
                    let event = watch.next(Duration::from_secs(60)).unwrap().unwrap();
                    assert_eq!(event.revision, wanted);
                }
            });
            scope.spawn(move || {
                for round in 0..ROUNDS {
                    run(store, vec![put(name, &round.to_string())]);
                }
            });
        }
    });
    assert_eq!(store.revision(), Ok(2 * ROUNDS));
    // Writes to other prefixes do not end the wait.
    thread::scope(|scope| {
        let mut watch = store.watch(b"b", 1).unwrap();
        scope.spawn(move || {
            let event = watch.next(Duration::from_secs(60)).unwrap().unwrap();
            assert_eq!(event.revision, 2 * ROUNDS + 3);
        });
        run(store, vec![put("a/1", "")]);
        run(store, vec![put("a/2", "")]);
        run(store, vec![put("b", "")]);
    });
}
