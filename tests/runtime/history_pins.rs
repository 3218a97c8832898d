//! History pins: a reader of the history delays its compaction, for a limited time.

use std::sync::{Arc, mpsc};

use leasehold_daemon::clock::Speed;
use leasehold_daemon::commands::Command;
use leasehold_daemon::history_pins::HistoryPins;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::Metastorage;
use leasehold_test_util::wait_until;

use crate::event_loop::{event_loop, open_store};

const SCENARIO: &str = "[cluster]\ntables = 2\npartitions = 5\n[store]\nretain = '1m'";

#[test]
fn compaction_waits_until_the_pin_is_released() {
    let store = Arc::new(MemoryStore::new());
    let open = open_store(store.clone());
    let (mut event_loop, view) = event_loop(&open, SCENARIO, Speed::Max, None);
    let pin = view.history_pins().pin().unwrap();
    let (stop, commands) = mpsc::channel();
    let thread = std::thread::spawn(move || event_loop.run(&commands));
    // About an hour of heartbeats and renewals.
    wait_until("revision 9,000", || store.revision().unwrap() > 9_000);
    assert_eq!(store.compacted_revision(), Ok(0));
    assert!(store.get(b"lease/batch", Some(9)).is_ok());
    assert_eq!(view.status().error, None);
    drop(pin);
    wait_until("compaction", || store.compacted_revision().unwrap() > 9_000);
    stop.send(Command::Stop).unwrap();
    thread.join().unwrap().unwrap();
}

#[test]
fn at_most_two_pins_exist_at_a_time() {
    let pins = HistoryPins::default();
    assert!(!pins.is_pinned());
    let first = pins.pin().unwrap();
    let second = pins.pin().unwrap();
    assert!(pins.pin().is_none());
    drop(first);
    assert!(pins.is_pinned());
    let third = pins.pin();
    assert!(third.is_some());
    let short = pins.pin_briefly();
    drop((second, third));
    assert!(pins.is_pinned());
    drop(short);
    assert!(!pins.is_pinned());
}
