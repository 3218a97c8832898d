//! Values of all sizes, up to the limit.

use leasehold_format::model::random::SplitMix64;
use leasehold_metastorage::mvcc::Limits;
use leasehold_metastorage::store::{Bytes, Metastorage, Op, Range};

use super::{bytes, run};

fn random_value(size: usize) -> Bytes {
    let mut random = SplitMix64::new(size as u64);
    (0..size).map(|_| random.next() as u8).collect()
}

/// Sizes around those from which sled stores a value in one chunk, and in two.
fn sizes() -> [usize; 10] {
    let inline = 6 << 10;
    let chunk = 120 << 10;
    [
        0,
        1,
        inline,
        inline + 1,
        chunk - 1,
        chunk,
        chunk + 1,
        2 * chunk,
        193_636,
        5_000_000,
    ]
}

pub(super) fn values_around_the_chunk_size_are_stored(store: &dyn Metastorage) {
    for size in sizes() {
        run(store, vec![Op::Put(bytes("a"), random_value(size))]);
    }
    let mut watch = store.watch(b"", 1).unwrap();
    for (size, revision) in sizes().into_iter().zip(1..) {
        let entry = store.get(b"a", Some(revision)).unwrap().unwrap();
        assert!(entry.value == random_value(size), "{size}");
        let event = watch.next(std::time::Duration::ZERO).unwrap().unwrap();
        assert_eq!(event.changes[0].entry.as_ref(), Some(&entry));
    }
}

pub(super) fn transaction_can_have_several_large_values(store: &dyn Metastorage) {
    let keys = (b'a'..).map(|key| Bytes::from([key]));
    let puts = keys
        .zip(sizes())
        .map(|(key, size)| Op::Put(key, random_value(size)));
    let mut ops: Vec<_> = puts.collect();
    ops.reverse();
    run(store, ops);
    let found = store.range(&Range::default()).unwrap();
    assert_eq!(found.len(), sizes().len());
    for (entry, size) in found.iter().zip(sizes()) {
        assert!(entry.value == random_value(size), "{size}");
        assert_eq!((entry.create_revision, entry.version), (1, 1));
    }
}

pub(super) fn compaction_keeps_the_newest_large_value(store: &dyn Metastorage) {
    for round in 0..8 {
        run(
            store,
            vec![Op::Put(bytes("a"), random_value(200_000 + round))],
        );
    }
    store.compact(6).unwrap();
    for revision in [7, 8] {
        let entry = store.get(b"a", Some(revision)).unwrap().unwrap();
        assert!(entry.value == random_value(200_000 + revision as usize - 1));
    }
    store.compact(8).unwrap();
    let newest = store.get(b"a", None).unwrap().unwrap();
    assert!(newest.value == random_value(200_007));
    run(store, vec![Op::Delete(bytes("a"))]);
    store.compact(9).unwrap();
    assert_eq!(store.range(&Range::default()), Ok(vec![]));
}

pub(super) fn largest_value_is_stored(store: &dyn Metastorage) {
    let largest = Bytes::from(vec![7; Limits::default().max_value_bytes]);
    run(store, vec![Op::Put(bytes("a"), largest.clone())]);
    assert!(store.get(b"a", None).unwrap().unwrap().value == largest);
    run(store, vec![Op::Put(bytes("a"), bytes("small"))]);
    store.compact(2).unwrap();
    assert_eq!(store.get(b"a", None).unwrap().unwrap().version, 2);
}
