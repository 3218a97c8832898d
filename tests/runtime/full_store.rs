//! A full disk: the daemon continues without storing, and stores again when there is space.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use leasehold_daemon::clock::Speed;
use leasehold_daemon::status::Status;
use leasehold_daemon::store_client::OpenStore;
use leasehold_format::model::ids::NodeId;
use leasehold_stores::sled::{SledOptions, SledStore};

use crate::event_loop;

const SCENARIO: &str = "[cluster]\ntables = 2\npartitions = 5\n\
    [[operation]]\nat = '5s'\ndo = 'restart-node'\nnode = 'node1'\ndown = '1s'";

fn run(store: &OpenStore, speed: Speed, seconds: u64) -> (Status, BTreeSet<NodeId>) {
    let status = event_loop::run(store, SCENARIO, speed, seconds);
    let stored = leasehold::read_leases(&*store.store, None)
        .unwrap()
        .unwrap();
    (
        status,
        stored
            .batch()
            .leases()
            .map(|lease| lease.holder_id)
            .collect(),
    )
}

#[test]
fn node_restart_during_a_full_disk_is_stored_when_there_is_space() {
    let folder = tempfile::tempdir().unwrap();
    static FREE_SPACE: AtomicU64 = AtomicU64::new(u64::MAX);
    let options = SledOptions {
        free_space: |_| Ok(FREE_SPACE.load(Ordering::Relaxed)),
        ..SledOptions::create_if_missing()
    };
    let sled = Arc::new(SledStore::open(folder.path().join("store"), options).unwrap());
    let store = OpenStore::of_sled(sled);
    let (status, before) = run(&store, Speed::Max, 4);
    assert_eq!((status.accepted, status.error), (10, None));
    let revision = store.store.revision().unwrap();

    FREE_SPACE.store(0, Ordering::Relaxed);
    let (status, during) = run(&store, Speed::Times(20.0), 10);
    assert!(status.error.unwrap().contains("no space"));
    assert_eq!(store.store.revision().unwrap(), revision);
    assert_eq!(during, before);

    FREE_SPACE.store(u64::MAX, Ordering::Relaxed);
    let (status, after) = run(&store, Speed::Max, 60);
    assert_eq!((status.accepted, status.error), (10, None));
    assert_eq!((before.len(), after.intersection(&before).count()), (3, 2));
}
