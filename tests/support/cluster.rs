//! A simulated cluster, and its store in a data directory.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use leasehold_daemon::recovery::store_path;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Metastorage, Op, Transaction};
use leasehold_scenario::Scenario;
use leasehold_sim::{Observer, Simulation};
use leasehold_stores::sled::{SledOptions, SledStore};
use leasehold_test_util::TIMEOUT;

/// 48 partitions of tables and 4 of a zone on three nodes. One node restarts.
pub const SCENARIO: &str = r#"
[cluster]
tables = 12
partitions = 4
zones = 1
zone_partitions = 4

[store]
format = "columnar"

[[operation]]
at = "60s"
do = "restart-node"
node = "node2"
"#;

/// Number of groups in [`SCENARIO`].
pub const GROUPS: usize = 52;

/// Simulates [`SCENARIO`]. Returns the simulation and its store.
pub fn run(seconds: u64, observer: &mut impl Observer) -> (Simulation, MemoryStore) {
    let scenario = Scenario::parse(SCENARIO).unwrap();
    let store = MemoryStore::new();
    let mut simulation = Simulation::new(scenario, Arc::new(store.clone())).unwrap();
    let time = Duration::from_secs(seconds);
    simulation.run_for(time, observer).unwrap();
    (simulation, store)
}

/// Copies all revisions of a store to a data directory.
pub fn save(data: &Path, store: &dyn Metastorage) {
    let target = open(data);
    let mut watch = store.watch(b"", 1).unwrap();
    while let Some(event) = watch.next(Duration::ZERO).unwrap() {
        let changes = event.changes.into_iter();
        let ops = changes.map(|change| match change.entry {
            Some(entry) => Op::Put(entry.key, entry.value),
            None => Op::Delete(change.key),
        });
        let transaction = Transaction {
            success: ops.collect(),
            ..Transaction::default()
        };
        let outcome = target.invoke(transaction).unwrap();
        assert_eq!(outcome.revision, event.revision);
    }
}

/// Opens the store of a data directory. Creates it if it is missing.
pub fn open(data: &Path) -> SledStore {
    let options = SledOptions {
        lock_timeout: TIMEOUT,
        ..SledOptions::create_if_missing()
    };
    SledStore::open(store_path(data), options).unwrap()
}
