//! An etcd with other clients. Their writes leave gaps between the store's revisions, and
//! compactions apply to all clients.

use std::sync::mpsc::TryRecvError;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use leasehold_daemon::clock::Speed;
use leasehold_daemon::event_loop::EventLoop;
use leasehold_daemon::status::Status;
use leasehold_daemon::store_client::OpenStore;
use leasehold_daemon::view::View;
use leasehold_metadata::catalog::settings::HistoryCompaction;
use leasehold_metadata::records;
use leasehold_metadata::records::compaction::{Obstacle, find_obstacle};
use leasehold_metadata::records::verify::verify;
use leasehold_metastorage::store::{Metastorage, Range, StoreError};
use leasehold_test_util::etcd::{Etcd, put, write_history};
use leasehold_test_util::{eventually, wait_until};

use crate::support::live::recover_cluster;

/// Runs a cluster with ten leases. Returns its last status.
fn run_cluster(store: &Arc<dyn Metastorage>, speed: Speed, time: Duration) -> Status {
    run_with_settings(store, "snapshot_every = 5", speed, time)
}

/// Runs a cluster with ten leases, and with these settings of the section `[store]`.
fn run_with_settings(
    store: &Arc<dyn Metastorage>,
    settings: &str,
    speed: Speed,
    time: Duration,
) -> Status {
    let store = OpenStore::new(store.clone());
    let scenario = format!("[cluster]\ntables = 2\npartitions = 5\n[store]\n{settings}");
    let cluster = recover_cluster(&*store.store, &scenario);
    let view = Arc::new(View::new(store.store.clone(), Status::default()));
    let mut event_loop = EventLoop::new(cluster, store, view.clone(), speed, Some(time)).unwrap();
    let (_sender, commands) = mpsc::channel();
    event_loop.run(&commands).unwrap();
    view.status()
}

#[test]
#[ignore = "needs etcd"]
fn leases_are_stored_while_another_client_writes() {
    let etcd = Etcd::start(&[]);
    let other = etcd.open("other");
    let store: Arc<dyn Metastorage> = Arc::new(etcd.open("ours"));
    std::thread::scope(|scope| {
        // The other client writes until the sender is dropped, also by a failed assertion.
        let (_sender, receiver) = mpsc::channel::<()>();
        scope.spawn(move || {
            while receiver.try_recv() == Err(TryRecvError::Empty) {
                put(&other, "a", b"noise").unwrap();
            }
        });
        for round in 0..2 {
            let status = run_cluster(&store, Speed::Max, Duration::from_secs(120));
            assert_eq!(
                (status.accepted, status.expired, &status.error),
                (10, 0, &None)
            );
            assert_eq!(status.writes_unconfirmed, 0, "round {round}");
            // Continues the same cluster with a real clock.
            let status = run_cluster(&store, Speed::Times(20.0), Duration::from_secs(20));
            assert_eq!((status.accepted, status.expired), (10, 0));
        }
    });
    let rows = store.range(&Range::prefix(records::SIZE_PREFIX)).unwrap();
    let revisions: Vec<_> = rows.iter().map(|row| row.mod_revision).collect();
    assert!(revisions.is_sorted_by(|a, b| a < b));
    assert!(
        revisions.windows(2).any(|pair| pair[1] > pair[0] + 1),
        "there are gaps"
    );

    // Another client of the same prefix reads all batches.
    let reader = etcd.open("ours");
    let report = verify(&reader, Duration::ZERO).unwrap();
    assert_eq!((report.damaged, report.unchecked), (0, 0), "{report:?}");
    assert!(report.batches > 20, "{report:?}");
    let state = records::read(&reader, None).unwrap().unwrap();
    assert_eq!(state.delta_log.batch().len(), 10);

    // Another client compacts the whole history.
    let now = store.revision().unwrap();
    etcd.etcdctl(&["compaction", &now.to_string()]);
    for store in [&*store, &reader] {
        assert_eq!(store.compacted_revision(), Ok(now));
        let compacted = |wanted| StoreError::Compacted {
            wanted,
            compacted: now,
        };
        assert_eq!(store.get(b"a", Some(now - 1)), Err(compacted(now - 1)));
        assert_eq!(store.watch(b"", now).err(), Some(compacted(now)));
    }
    let status = run_cluster(&store, Speed::Max, Duration::from_secs(30));
    assert_eq!((status.accepted, status.expired), (10, 0));
}

#[test]
#[ignore = "needs etcd"]
fn daemon_continues_when_etcd_is_available_again() {
    let mut etcd = Etcd::start(&[]);
    let store: Arc<dyn Metastorage> = Arc::new(etcd.open("ours"));
    let begin = store.revision().unwrap();
    std::thread::scope(|scope| {
        let daemon = scope.spawn(|| run_cluster(&store, Speed::Max, Duration::from_secs(900)));
        for round in 1..=2 {
            wait_until("the cluster writes", || {
                store
                    .revision()
                    .is_ok_and(|revision| revision > begin + 100 * round)
            });
            etcd.kill_member(0);
            std::thread::sleep(Duration::from_millis(300));
            etcd.start_member(0);
        }
        let status = daemon.join().unwrap();
        assert_eq!((status.accepted, status.error), (10, None));
    });
    eventually("etcd is ready", || store.revision());
    let report = verify(&*store, Duration::ZERO).unwrap();
    assert_eq!((report.damaged, report.unchecked), (0, 0), "{report:?}");
}

#[test]
#[ignore = "needs etcd"]
fn cluster_compacts_no_history_that_another_one_keeps() {
    let etcd = Etcd::start(&[]);
    let production: Arc<dyn Metastorage> = Arc::new(etcd.open("production"));
    let drill: Arc<dyn Metastorage> = Arc::new(etcd.open("drill"));
    run_cluster(&production, Speed::Max, Duration::from_secs(10));
    let revision = production.revision().unwrap();
    // This is longer than the history that it keeps.
    run_cluster(&drill, Speed::Max, Duration::from_secs(720));
    assert!(records::read(&*production, Some(revision)).is_ok());
    etcd.etcdctl(&["del", "leasehold-retention:production"]);
    run_cluster(&drill, Speed::Max, Duration::from_secs(10));
    assert!(drill.compacted_revision().unwrap() > revision);
}

/// Runs a cluster for longer than it keeps its history. Returns whether it has compacted.
fn compacts(store: &Arc<dyn Metastorage>, setting: &str) -> bool {
    let before = store.compacted_revision().unwrap();
    let settings = format!("retain = '10s'\nhistory-compaction = '{setting}'");
    run_with_settings(store, &settings, Speed::Max, Duration::from_secs(70));
    store.compacted_revision().unwrap() > before
}

#[test]
#[ignore = "needs etcd"]
fn history_of_another_application_is_deleted_only_on_request() {
    let etcd = Etcd::start(&[]);
    let store: Arc<dyn Metastorage> = Arc::new(etcd.open("ours"));
    assert!(compacts(&store, "auto"));
    assert!(!compacts(&store, "external"));
    etcd.etcdctl(&["put", "other/config", "1"]);
    assert!(!compacts(&store, "auto"));
    assert!(compacts(&store, "driver"));
    etcd.etcdctl(&["del", "other/config"]);
    assert!(compacts(&store, "auto"));
}

#[test]
#[ignore = "needs etcd"]
fn history_of_another_application_is_deleted_close_to_the_quota() {
    let etcd = Etcd::start(&["--quota-backend-bytes=16000000"]);
    let store: Arc<dyn Metastorage> = Arc::new(etcd.open("ours"));
    let other = etcd.open("other");
    let usage = || store.quota_usage().unwrap();
    write_history(&other, 8_200_000);
    wait_until("etcd is half full", || usage().needs_compaction());
    assert!(!compacts(&store, "auto"));
    write_history(&other, 4_000_000);
    wait_until("etcd is nearly full", || usage().is_nearly_full());
    compacts(&store, "external");
    wait_until("the history is compacted", || {
        store.compacted_revision().unwrap() > 0
    });
}

#[test]
#[ignore = "needs etcd"]
fn keys_of_other_applications_are_found_between_those_of_clusters() {
    let etcd = Etcd::start(&[]);
    let store = etcd.open("m");
    for prefix in ["a/b", "z"] {
        let cluster: Arc<dyn Metastorage> = Arc::new(etcd.open(prefix));
        // Its size records fill more than one page of the search.
        run_cluster(&cluster, Speed::Max, Duration::from_secs(300));
    }
    let find = || find_obstacle(&store, HistoryCompaction::Auto).unwrap();
    assert_eq!(find(), None);
    for (key, shown) in [
        ("/registry/pods/secret", "/registry/pods/"),
        ("a/b/config", "a/b/"),
        ("a/b/sizes0", "a/b/"),
        ("leasehold", "leasehold"),
        ("m/config", "m/"),
        ("n/lease/1", "n/lease/"),
        ("\u{ff}", "\\xc3\\xbf"),
    ] {
        etcd.etcdctl(&["put", key, ""]);
        assert_eq!(find(), Some(Obstacle::ForeignKey(shown.to_owned())));
        etcd.etcdctl(&["del", key]);
    }
}
