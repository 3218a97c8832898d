//! Writes with little free space, and on a full disk.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};

use leasehold_metastorage::store::{Metastorage, Op, StoreError, Transaction};
use leasehold_stores::sled::{SledOptions, SledStore};

use super::{bytes, large_value, options, put};

const MIB: u64 = 1 << 20;

#[test]
fn writes_are_refused_until_enough_space_is_free() {
    let directory = tempfile::tempdir().unwrap();
    static FREE: AtomicU64 = AtomicU64::new(64 * MIB);
    let options = SledOptions {
        free_space: |_| Ok(FREE.load(Ordering::Relaxed)),
        ..options()
    };
    let store = SledStore::open(directory.path(), options).unwrap();
    let write = || {
        let transaction = Transaction {
            success: vec![Op::Put(bytes("a"), bytes("1"))],
            ..Transaction::default()
        };
        store.invoke(transaction).map(|outcome| outcome.revision)
    };
    assert_eq!(write(), Ok(1));
    for (free, revision) in [
        (64 * MIB - 1, None),
        (64 * MIB, None),
        (128 * MIB - 1, None),
        (128 * MIB, Some(2)),
        (64 * MIB, Some(3)),
    ] {
        FREE.store(free, Ordering::Relaxed);
        match revision {
            Some(revision) => assert_eq!(write(), Ok(revision)),
            None => assert!(matches!(write(), Err(StoreError::Full(_))), "{free}"),
        }
    }
    // Reads and compactions need less space.
    FREE.store(16 * MIB, Ordering::Relaxed);
    assert!(matches!(write(), Err(StoreError::Full(_))));
    assert_eq!(store.revision(), Ok(3));
    assert_eq!(store.compact(1), Ok(()));
    FREE.store(16 * MIB - 1, Ordering::Relaxed);
    assert!(matches!(store.compact(2), Err(StoreError::Full(_))));
    assert_eq!(store.failure(), None);
}

/// The environment variable that tells the child process where the small disk is mounted.
const DIRECTORY: &str = "LEASEHOLD_TEST_FULL_DIRECTORY";

/// The child process of [`store_recovers_from_a_full_disk`]. Does nothing without [`DIRECTORY`].
#[test]
fn child_on_a_small_disk() {
    let Some(path) = std::env::var_os(DIRECTORY) else {
        return;
    };
    let path = Path::new(&path);
    let acknowledged = path.join("acknowledged");
    // Without this the store would refuse writes before the disk is full.
    let options = SledOptions {
        free_space: |_| Ok(u64::MAX),
        ..options()
    };
    let store = SledStore::open(path.join("store"), options).unwrap();
    if let Ok(before) = std::fs::read_to_string(&acknowledged) {
        // This is the second run of the child, after space was freed. The store must have all
        // acknowledged revisions, and perhaps the one whose write failed.
        let before: u64 = before.parse().unwrap();
        let revision = store.revision().unwrap();
        assert!(
            revision == before || revision == before + 1,
            "{revision}, {before}"
        );
        for at in 1..=revision {
            assert!(*store.get(b"a", Some(at)).unwrap().unwrap().value == large_value(at));
        }
        assert_eq!(put(&store, "a", large_value(revision + 1)), revision + 1);
        return;
    }
    // This file takes up space until the disk is full, and is then deleted so that the second run
    // has room.
    std::fs::write(path.join("ballast"), vec![0; 8 << 20]).unwrap();
    std::fs::write(&acknowledged, "0").unwrap();
    for round in 1.. {
        let transaction = || Transaction {
            success: vec![Op::Put(bytes("a"), large_value(round).into())],
            ..Transaction::default()
        };
        let Err(error) = store.invoke(transaction()) else {
            std::fs::write(&acknowledged, round.to_string()).unwrap_or(());
            continue;
        };
        assert!(matches!(error, StoreError::UnknownOutcome(_)), "{error}");
        assert!(matches!(
            store.invoke(transaction()),
            Err(StoreError::Full(_))
        ));
        assert!(matches!(store.compact(1), Err(StoreError::Full(_))));
        assert!(matches!(
            store.get(b"a", None),
            Err(StoreError::Unavailable(_))
        ));
        assert!(matches!(store.failure(), Some(StoreError::Full(_))));
        std::fs::remove_file(path.join("ballast")).unwrap();
        std::fs::write(&acknowledged, (round - 1).to_string()).unwrap();
        // Dropping the store must return, although closing sled would hang after the failed write.
        drop(store);
        return;
    }
}

#[test]
#[ignore = "needs unshare, and permission to mount in a user namespace"]
fn store_recovers_from_a_full_disk() {
    let directory = tempfile::tempdir().unwrap();
    // A small disk: a tmpfs in its own mount namespace.
    let script = "mount -t tmpfs -o size=40m none \"$1\" || exit 1\n\
        for round in 1 2; do\n\
          timeout 60 \"$0\" --exact sled::full_disk::child_on_a_small_disk --nocapture || exit 1\n\
        done";
    let output = Command::new("unshare")
        .args(["--user", "--map-root-user", "--mount", "sh", "-c", script])
        .arg(std::env::current_exe().unwrap())
        .arg(directory.path())
        .env(DIRECTORY, directory.path())
        .output()
        .expect("unshare must be installed");
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}");
    println!("{text}");
}
