//! History pins: a reader delays the compaction of the revisions that it reads, and of no others.

use std::sync::{Arc, mpsc};

use leasehold_daemon::clock::Speed;
use leasehold_daemon::commands::Command;
use leasehold_daemon::history_pins::HistoryPins;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Metastorage, Transaction};
use leasehold_test_util::wait_until;

use crate::event_loop::{event_loop, open_store};

const SCENARIO: &str = "[cluster]\ntables = 2\npartitions = 5\n[store]\nretain = '1m'";

#[test]
fn compaction_stops_at_the_oldest_pinned_revision() {
    let store = Arc::new(MemoryStore::new());
    let open = open_store(store.clone());
    let (mut event_loop, view) = event_loop(&open, SCENARIO, Speed::Max, None);
    let pins = view.history_pins();
    let mut pin = pins.pin(&*store).unwrap();
    let (stop, commands) = mpsc::channel();
    let thread = std::thread::spawn(move || event_loop.run(&commands));
    // The readers overlap, so there is a pin at all times.
    for _ in 0..3 {
        let next = pins.pin(&*store).unwrap();
        drop(std::mem::replace(&mut pin, next));
        let pinned = pins.oldest().unwrap();
        // These are about 20 minutes of heartbeats and renewals.
        wait_until("3,000 more revisions are stored", || {
            store.revision().unwrap() > pinned + 3_000
        });
        assert_eq!(store.compacted_revision(), Ok(pinned));
        assert!(store.get(b"lease/batch", Some(pinned + 1)).is_ok());
        assert_eq!(view.status().error, None);
    }
    drop(pin);
    let revision = store.revision().unwrap();
    wait_until("the rest is compacted", || {
        store.compacted_revision().unwrap() > revision
    });
    stop.send(Command::Stop).unwrap();
    thread.join().unwrap().unwrap();
}

#[test]
fn revision_stays_pinned_until_its_last_reader_has_ended() {
    let store = MemoryStore::new();
    let pins = HistoryPins::default();
    let write = || store.invoke(Transaction::put(b"key", vec![1])).unwrap();
    write();
    let first = pins.pin(&store).unwrap();
    let second = pins.pin(&store).unwrap();
    write();
    let later = pins.pin(&store).unwrap();
    drop(first);
    assert_eq!(pins.oldest(), Some(1));
    drop(second);
    assert_eq!(pins.oldest(), Some(2));
    drop(later);
    assert_eq!(pins.oldest(), None);
}
