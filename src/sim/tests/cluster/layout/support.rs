//! Helpers for the tests of snapshots and deltas. They simulate a small cluster to get a store with
//! a realistic history.

use std::sync::Arc;
use std::time::Duration;

use leasehold_format::model::diff::LeaseUpdate;
use leasehold_metadata::records::{DELTA_PREFIX, LEASE_PREFIX};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Change, Metastorage, Op, Transaction, WatchEvent};
use leasehold_scenario::Scenario;
use leasehold_sim::cluster::Cluster;
use leasehold_sim::cluster::event::ClusterEvent;
use leasehold_sim::{Observer, Simulation};

/// A small cluster that stores deltas, and whose leases keep changing: nodes restart, tables are
/// created and dropped, and holders give up leases.
pub(super) const SCENARIO: &str = r#"
[cluster]
tables = 6
partitions = 4
drivers = 2

[store]
format = "compact-v2"
layout = "delta"
snapshot-every = 5

[[operation]]
at = "10s"
every = "17s"
do = "restart-node"
down = "3s"

[[operation]]
at = "14s"
every = "9s"
do = "create-tables"

[[operation]]
at = "21s"
every = "9s"
do = "drop-tables"

[[operation]]
at = "16s"
every = "5s"
do = "resign"
"#;

#[derive(Default)]
struct Updates(Vec<LeaseUpdate>);

impl Observer for Updates {
    fn on_stored(&mut self, _: &Cluster, update: &LeaseUpdate) {
        self.0.push(update.clone());
    }

    fn on_cluster_event(&mut self, _: &Cluster, _: &ClusterEvent) {}
}

/// Runs the cluster for at least 60 s, until several deltas follow the last snapshot.
pub(super) fn run_until_deltas() -> (MemoryStore, Vec<LeaseUpdate>) {
    let runs = (60..90).map(run);
    let mut with_deltas = runs.filter(|(store, _)| {
        let state = leasehold_metadata::records::read(store, None).unwrap();
        state.unwrap().delta_log.delta_index() > 1
    });
    with_deltas.next().unwrap()
}

/// Runs [`SCENARIO`] for this many seconds. Returns the store, and an update for each batch that
/// was written to it.
pub(super) fn run(seconds: u64) -> (MemoryStore, Vec<LeaseUpdate>) {
    run_scenario(SCENARIO, seconds)
}

pub(super) fn run_scenario(scenario: &str, seconds: u64) -> (MemoryStore, Vec<LeaseUpdate>) {
    let scenario = Scenario::parse(scenario).unwrap();
    let store = MemoryStore::new();
    let mut updates = Updates::default();
    let mut simulation = Simulation::new(scenario, Arc::new(store.clone())).unwrap();
    let time = Duration::from_secs(seconds);
    simulation.run_for(time, &mut updates).unwrap();
    (store, updates.0)
}

/// Returns what a watch of the lease keys would have received since the first revision.
pub(super) fn events(store: &MemoryStore) -> Vec<WatchEvent> {
    let mut watch = store.watch(LEASE_PREFIX, 1).unwrap();
    std::iter::from_fn(|| watch.next(Duration::ZERO).unwrap()).collect()
}

/// If this watch event writes a delta, returns the change to that delta's key. Returns `None` if
/// the event writes no delta, even if it deletes one.
pub(super) fn delta(event: &WatchEvent) -> Option<&Change> {
    let is_delta =
        |change: &&Change| change.key.starts_with(DELTA_PREFIX) && change.entry.is_some();
    event.changes.iter().find(is_delta)
}

pub(super) fn write(store: &MemoryStore, operations: Vec<Op>) {
    let transaction = Transaction {
        success: operations,
        ..Transaction::default()
    };
    store.invoke(transaction).unwrap();
}
