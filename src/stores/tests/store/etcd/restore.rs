//! An etcd that is restored from an older copy of its data, so that its revision goes back.

use std::fs;
use std::process::Command;
use std::time::Duration;

use leasehold_metastorage::store::Metastorage;
use leasehold_stores::etcd_options::EtcdOptions;
use leasehold_test_util::etcd::{Etcd, put};
use leasehold_test_util::{TIMEOUT, eventually};

#[test]
#[ignore = "needs etcd"]
fn store_works_after_the_revision_went_back() {
    // In the second case, another client writes 20 times after the restore. etcd is then past its
    // old revision, so our store never sees the revision go back.
    for other_writes in [0, 20] {
        let mut etcd = Etcd::start(&[]);
        let store = etcd.open_with(&EtcdOptions {
            // With this time-out, the test hangs if a watch waits for the event of a write that the
            // restore has undone.
            timeout: Duration::from_secs(86_400),
            ..etcd.options("restore")
        });
        let kept = put(&store, "key", b"kept").unwrap().revision;
        let (data, copy) = (etcd.data(0), etcd.data(0).with_extension("copy"));
        etcd.kill_member(0);
        let copied = Command::new("cp").arg("-a").args([&data, &copy]).status();
        assert!(copied.unwrap().success());
        etcd.start_member(0);
        eventually("etcd is ready", || store.revision());
        for _ in 0..10 {
            let lost = put(&store, "key", b"lost").unwrap().revision;
            store.compact(lost).unwrap();
        }

        etcd.kill_member(0);
        fs::remove_dir_all(&data).unwrap();
        fs::rename(&copy, &data).unwrap();
        etcd.start_member(0);
        let other = etcd.open("restore");
        let mut expected = vec![kept];
        expected.extend((0..other_writes).map(|_| put(&other, "other", b"").unwrap().revision));

        let entry = eventually("the store connects", || store.get(b"key", None));
        assert_eq!(*entry.unwrap().value, *b"kept");
        assert_eq!(store.compacted_revision(), Ok(0));
        let mut watch = store.watch(b"", kept).unwrap();
        expected.push(put(&store, "key", b"new").unwrap().revision);
        for revision in expected {
            assert_eq!(watch.next(TIMEOUT).unwrap().unwrap().revision, revision);
        }
        assert_eq!(watch.next(Duration::ZERO), Ok(None));
    }
}

#[test]
#[ignore = "needs etcd"]
fn only_a_restart_counts_as_a_reconnect() {
    let mut etcd = Etcd::start(&[]);
    let store = etcd.open("reconnects");
    put(&store, "key", b"").unwrap();
    let before = store.reconnects();
    let mut watch = store.watch(b"", 1).unwrap();
    watch.next(TIMEOUT).unwrap();

    // During a stall, the client opens further connections.
    etcd.signal_member(0, "STOP");
    std::thread::scope(|scope| {
        let read = scope.spawn(|| store.revision());
        std::thread::sleep(Duration::from_secs(2));
        etcd.signal_member(0, "CONT");
        read.join().unwrap().unwrap();
    });
    put(&store, "key", b"").unwrap();
    assert_eq!(store.reconnects(), before);

    for _ in 0..2 {
        let before = store.reconnects();
        etcd.kill_member(0);
        etcd.start_member(0);
        eventually("the store connects", || store.revision());
        assert!(store.reconnects() > before);
    }
}
