//! `GET /v1/backup`

use leasehold_metastorage::store::{Entry, Metastorage, Op, Range, Transaction};
use leasehold_stores::backup::{BackupReadError, BackupReader};
use leasehold_test_util::wait_until;

use crate::client::{get, open};
use crate::support::server::{TestServer, serve_simulation};

fn read_entries(mut reader: BackupReader<'_>) -> Vec<Entry> {
    std::iter::from_fn(|| reader.next().unwrap()).collect()
}

fn start_backup(url: &str) -> BackupReader<'static> {
    let response = ureq::get(format!("{url}/v1/backup")).call().unwrap();
    BackupReader::new(response.into_body().into_reader()).unwrap()
}

/// Waits until a backup pins the history, or until none does.
fn wait_until_pinned(server: &TestServer, is_pinned: bool) {
    wait_until(&format!("history pinned: {is_pinned}"), || {
        server.view.history_pins().oldest().is_some() == is_pinned
    });
}

/// Stores a value that is larger than all buffers between the server and a client.
fn put_large(store: &dyn Metastorage) {
    let mut state = 1_u64;
    let noise = || {
        state = state.wrapping_mul(6364136223846793005).wrapping_add(1);
        (state >> 56) as u8
    };
    let value: Vec<u8> = std::iter::repeat_with(noise).take(40 << 20).collect();
    put(store, value);
}

fn put(store: &dyn Metastorage, value: Vec<u8>) {
    let transaction = Transaction {
        success: vec![Op::Put(b"z".as_slice().into(), value.into())],
        ..Transaction::default()
    };
    store.invoke(transaction).unwrap();
}

#[test]
fn backup_contains_one_revision_during_writes() {
    let server = serve_simulation(60);
    let store = server.view.store();
    put_large(&**store);
    let revision = store.revision().unwrap();
    let entries = store.range(&Range::default()).unwrap();
    let reader = start_backup(&server.url);
    // The server now waits for the client, but only until its time-out. So this write must be
    // quick.
    put(&**store, b"changed".to_vec());
    assert_eq!(server.view.history_pins().oldest(), Some(revision));
    assert_eq!(reader.revision(), revision);
    assert!(read_entries(reader) == entries);
    wait_until_pinned(&server, false);
}

#[test]
fn latest_revision_is_backed_up_after_all_history_is_compacted() {
    let server = serve_simulation(60);
    let store = server.view.store();
    let revision = store.revision().unwrap();
    store.compact(revision).unwrap();
    let entries = store.range(&Range::default()).unwrap();
    let reader = start_backup(&server.url);
    assert_eq!(reader.revision(), revision);
    assert!(read_entries(reader) == entries);
}

#[test]
fn two_backups_run_at_a_time_until_their_clients_disconnect() {
    let server = serve_simulation(60);
    put_large(&**server.view.store());
    let start = || open(&server.url, "/v1/backup", "localhost");
    let (first, second, third) = (start(), start(), start());
    for ((head, _), status) in [(&first, "200"), (&second, "200"), (&third, "503")] {
        assert_eq!(head.split(' ').nth(1), Some(status));
    }
    assert!(server.view.history_pins().oldest().is_some());
    get(&server.url, "/v1/sizes");
    drop((first, second));
    wait_until_pinned(&server, false);
}

#[test]
fn backup_that_the_shutdown_interrupts_is_incomplete() {
    let mut server = serve_simulation(60);
    put_large(&**server.view.store());
    let mut reader = start_backup(&server.url);
    server.stop();
    let mut read_all = || {
        while reader.next()?.is_some() {}
        Ok::<_, BackupReadError>(())
    };
    assert!(read_all().is_err());
}
