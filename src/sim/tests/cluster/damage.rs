//! Damages one stored value of each kind, and tests that `verify` reports the damage and that a
//! driver can still read the store.

use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, DEFAULT_MAX_SKEW};
use leasehold_metadata::records::request::{StoreReply, StoreRequest};
use leasehold_metadata::records::verify::verify;
use leasehold_metadata::records::{execute_request, is_batch_key, outages, read_time, sizes};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{CrashableStore, Metastorage, Range, Transaction};
use leasehold_scenario::Scenario;
use leasehold_sim::Simulation;

/// A run that writes every kind of key that a cluster stores. The test damages one value of each
/// kind that it finds afterwards, so a new kind of key is covered if this scenario writes it.
const SCENARIO: &str = "cluster = { tables = 2, partitions = 5, drivers = 2 }
    store = { format = 'columnar', retain = '10s', retain-sizes = '10s' }
    operation = [
        { at = '10s', do = 'partition', from = 'nodes', to = 'drivers', for = '10s' },
        { at = '40s', do = 'stop-node', node = 'node1' },
    ]";

#[test]
fn verify_reports_each_flipped_bit_and_a_driver_can_read_the_store() {
    let store = MemoryStore::new();
    let mut simulation =
        Simulation::new(Scenario::parse(SCENARIO).unwrap(), Arc::new(store.clone())).unwrap();
    simulation
        .run_for(Duration::from_secs(420), &mut ())
        .unwrap();
    let revision = store.revision().unwrap();
    store.compact(revision).unwrap();
    assert_eq!(verify(&store, DEFAULT_MAX_SKEW).unwrap().damage, []);
    let last_time = read_time(&store, None).unwrap().unwrap().time();
    let last_outage = outages::read_stored(&store).unwrap().progress.number;

    let mut entries = store.range(&Range::default()).unwrap();
    entries.dedup_by_key(|entry| entry.key[..8].to_vec());
    assert_eq!(
        entries.len(),
        12,
        "{:?}",
        entries
            .iter()
            .map(|entry| entry.key.escape_ascii().to_string())
            .collect::<Vec<_>>()
    );
    for entry in entries {
        let key = entry.key.escape_ascii().to_string();
        let flipped = (0..entry.value.len())
            .step_by(1 + entry.value.len() / 256)
            .map(|byte| {
                let mut value = entry.value.to_vec();
                value[byte] ^= 1 << (byte % 8);
                value
            });
        for value in flipped.chain([b"junk".to_vec(), Vec::new()]) {
            store.invoke(Transaction::put(&entry.key, value)).unwrap();
            let findings = verify(&store, DEFAULT_MAX_SKEW).unwrap().damage;
            assert!(
                findings.iter().any(|finding| finding
                    .what
                    .contains(&format!(" of revision {}:", revision + 1))),
                "{key}: {findings:?}"
            );
            let StoreReply::Read(stored) = execute_request(&store, StoreRequest::Read, None) else {
                panic!("{key}")
            };
            assert_eq!(stored.loss.is_some(), is_batch_key(&entry.key), "{key}");
            assert_eq!(stored.outages.progress.number, last_outage, "{key}");
            assert!(
                read_time(&store, None)
                    .unwrap()
                    .unwrap()
                    .time()
                    .abs_diff(last_time)
                    < Duration::from_secs(3)
            );
            outages::list(&store, &Default::default(), &[]).unwrap();
            sizes::read(&store, ClusterTime::ZERO, None, None).unwrap();
            store.truncate_to(revision).unwrap();
        }
    }
}
