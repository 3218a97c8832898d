//! Tests the etcd store while members are killed and connections are lost: no acknowledged write
//! may be lost, an unknown outcome must be reported as such, and watches must continue.

use std::time::{Duration, Instant};

use leasehold_metastorage::store::{Metastorage, Revision, StoreError, Watch};
use leasehold_stores::etcd::EtcdStore;
use leasehold_stores::etcd_options::EtcdOptions;
use leasehold_test_util::etcd::{Etcd, put};
use leasehold_test_util::proxy::Proxy;
use leasehold_test_util::{TIMEOUT, eventually, wait_until};

/// Repeats a write until it is acknowledged. Also returns whether an earlier attempt has an unknown
/// outcome.
fn put_until_acknowledged(store: &EtcdStore, key: &str, value: &[u8]) -> (Revision, bool) {
    let mut is_uncertain = false;
    let start = Instant::now();
    loop {
        match put(store, key, value) {
            Ok(outcome) => return (outcome.revision, is_uncertain),
            Err(StoreError::UnknownOutcome(_)) => is_uncertain = true,
            Err(StoreError::Unavailable(_)) => {}
            Err(error) => panic!("{error}"),
        }
        assert!(start.elapsed() < TIMEOUT);
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Reads a watch up to a revision. Returns the revisions of all events.
fn revisions_until(watch: &mut dyn Watch, last: Revision) -> Vec<Revision> {
    let mut seen = Vec::new();
    while seen.last().is_none_or(|seen| *seen < last) {
        let event = watch.next(TIMEOUT).unwrap();
        seen.push(event.unwrap().revision);
    }
    seen
}

#[test]
#[ignore = "needs etcd"]
fn acknowledged_writes_survive_a_killed_server() {
    let mut etcd = Etcd::start(&[]);
    let store = etcd.open_with(&EtcdOptions {
        timeout: Duration::from_secs(2),
        ..etcd.options("kill")
    });
    let mut watch = store.watch(b"", 1).unwrap();
    let mut acknowledged = Vec::new();
    for round in 0..3 {
        let before = eventually("etcd is ready", || store.revision());
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                let mut written = Vec::new();
                for number in 0.. {
                    let key = format!("{round}/{number:06}");
                    match put(&store, &key, b"value") {
                        Ok(outcome) => written.push((key, outcome.revision)),
                        Err(StoreError::UnknownOutcome(_) | StoreError::Unavailable(_)) => break,
                        Err(error) => panic!("{error}"),
                    }
                }
                written
            });
            wait_until("some writes are acknowledged", || {
                store
                    .revision()
                    .is_ok_and(|revision| revision > before + 10)
            });
            etcd.kill_member(0);
            acknowledged.extend(writer.join().unwrap());
        });
        // A write without a connection is not sent, so its outcome is known.
        wait_until("the lost connection is detected", || {
            let result = put(&store, "last", b"unsent");
            matches!(result, Err(StoreError::Unavailable(error)) if error.message().contains("no connection"))
        });
        assert!(matches!(store.revision(), Err(StoreError::Unavailable(_))));
        check_events(&mut *watch, &acknowledged);
        etcd.start_member(0);
    }
    eventually("etcd is ready", || store.revision());
    assert!(acknowledged.len() > 3);
    for (key, revision) in &acknowledged {
        let entry = store.get(key.as_bytes(), None).unwrap();
        assert_eq!(
            entry.map(|entry| entry.mod_revision),
            Some(*revision),
            "{key}"
        );
    }
    // The watch continues after the restarts.
    let (last, _) = put_until_acknowledged(&store, "last", b"");
    assert_eq!(revisions_until(&mut *watch, last).last(), Some(&last));
}

/// Checks that the events received so far are in order. The last ones may be missing.
fn check_events(watch: &mut dyn Watch, acknowledged: &[(String, Revision)]) {
    let mut before = 0;
    while let Ok(Some(event)) = watch.next(Duration::ZERO) {
        assert!(event.revision > before, "{} after {before}", event.revision);
        before = event.revision;
    }
    let last = acknowledged.last().map_or(0, |(_, revision)| *revision);
    // One write may have been executed without an acknowledgement.
    assert!(before <= last + 1, "{before} after {last}");
}

/// Opens a store directly and through a proxy.
fn open_with_proxy(etcd: &Etcd) -> (EtcdStore, EtcdStore, Proxy) {
    let proxy = Proxy::start(&etcd.endpoint(0));
    let direct = etcd.open("proxy");
    let address = format!("etcd://{}/proxy", proxy.address);
    let proxied = etcd.open_with(&EtcdOptions {
        timeout: Duration::from_secs(1),
        ..EtcdOptions::new(address.parse().unwrap())
    });
    (direct, proxied, proxy)
}

#[test]
#[ignore = "needs etcd"]
fn watch_continues_after_lost_connections_unless_compacted() {
    let etcd = Etcd::start(&[]);
    let (direct, proxied, proxy) = open_with_proxy(&etcd);
    let first = put(&direct, "a", b"0").unwrap().revision;
    let mut watch = proxied.watch(b"", first).unwrap();
    let mut expected = vec![first];
    for _ in 0..3 {
        expected.push(put(&direct, "a", b"before").unwrap().revision);
        proxy.disconnect();
        expected.push(put(&direct, "a", b"meanwhile").unwrap().revision);
        expected.push(put(&direct, "b", b"meanwhile").unwrap().revision);
        proxy.reconnect();
        expected.push(put(&direct, "a", b"after").unwrap().revision);
    }
    assert_eq!(
        revisions_until(&mut *watch, *expected.last().unwrap()),
        expected
    );
    assert_eq!(watch.next(Duration::from_millis(50)), Ok(None));

    // The next event is compacted while the connection is lost.
    proxy.disconnect();
    let missed = put(&direct, "a", b"missed").unwrap().revision;
    put(&direct, "a", b"compacted").unwrap();
    direct.compact(missed).unwrap();
    proxy.reconnect();
    let compacted = StoreError::Compacted {
        wanted: missed,
        compacted: missed,
    };
    assert_eq!(watch.next(TIMEOUT), Err(compacted.clone()));
    assert_eq!(watch.next(Duration::ZERO), Err(compacted));
}

#[test]
#[ignore = "needs etcd"]
fn write_without_a_reply_has_an_unknown_outcome_and_is_not_repeated() {
    let etcd = Etcd::start(&[]);
    let (direct, proxied, proxy) = open_with_proxy(&etcd);
    eventually("the proxy connects", || proxied.revision());
    // The connection is lost after the write was sent.
    proxy.drop_replies();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| put(&proxied, "once", b""));
        wait_until("the write arrives", || {
            direct.get(b"once", None).unwrap().is_some()
        });
        proxy.disconnect();
        proxy.reconnect();
        let lost = writer.join().unwrap();
        assert!(
            matches!(lost, Err(StoreError::UnknownOutcome(_))),
            "{lost:?}"
        );
    });
    assert_eq!(direct.get(b"once", None).unwrap().unwrap().version, 1);

    // The connection stays open, but there is no reply until the time-out.
    eventually("the proxy connects", || proxied.revision());
    proxy.drop_replies();
    let lost = put(&proxied, "a", b"unanswered");
    assert!(
        matches!(lost, Err(StoreError::UnknownOutcome(_))),
        "{lost:?}"
    );
    wait_until("the write arrives", || {
        let entry = direct.get(b"a", None).unwrap();
        entry.is_some_and(|entry| *entry.value == *b"unanswered")
    });
    // A read has no unknown outcome.
    assert!(matches!(
        proxied.revision(),
        Err(StoreError::Unavailable(_))
    ));
}

#[test]
#[ignore = "needs etcd"]
fn store_works_while_one_of_three_members_is_down() {
    let mut etcd = Etcd::cluster(3, &[]);
    // A short time-out, because a write that is on its way to the killed leader gets no reply.
    let store = etcd.open_with(&EtcdOptions {
        timeout: Duration::from_secs(2),
        ..etcd.options("three")
    });
    let mut watch = eventually("the watch starts", || store.watch(b"", 1));
    let mut expected = vec![put_until_acknowledged(&store, "a", b"").0];
    // Kills each member once: also the leader, and the one that the store uses.
    for member in 0..3 {
        etcd.kill_member(member);
        for _ in 0..5 {
            let (revision, is_uncertain) = put_until_acknowledged(&store, "a", b"");
            // An attempt with an unknown outcome may have created a revision that we don't know. So
            // only the events from this write on can be predicted.
            if is_uncertain {
                expected.clear();
            }
            expected.push(revision);
        }
        let seen = revisions_until(&mut *watch, *expected.last().unwrap());
        assert!(seen.ends_with(&expected), "{seen:?} {expected:?}");
        assert!(seen.is_sorted_by(|a, b| a < b), "{seen:?}");
        expected.clear();
        etcd.start_member(member);
        etcd.wait_until_healthy(member);
    }
}
