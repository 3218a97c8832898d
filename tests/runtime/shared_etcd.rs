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
use leasehold_metadata::records;
use leasehold_metadata::records::verify::verify;
use leasehold_metastorage::store::{Metastorage, Range, StoreError};
use leasehold_test_util::etcd::{Etcd, put};
use leasehold_test_util::{eventually, wait_until};

use crate::support::live::recover_cluster;

/// Runs a cluster with ten leases. Returns its last status.
fn run_cluster(store: &Arc<dyn Metastorage>, speed: Speed, time: Duration) -> Status {
    let store = OpenStore {
        store: store.clone(),
        sled: None,
        is_shared: true,
    };
    let scenario = "[cluster]\ntables = 2\npartitions = 5\n[store]\nsnapshot_every = 5";
    let cluster = recover_cluster(&*store.store, scenario);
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
