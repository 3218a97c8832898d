//! Tests the routine work of a cluster: the renewals every 2.5 s, the size records that are stored
//! with them, and the history compaction that deletes old batches.

use std::time::Duration;

use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::records::sizes;
use leasehold_metadata::reports::summary::SizeSummary;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_scenario::Scenario;
use leasehold_sim::Simulation;

use crate::recorded_run::EventLog;

fn simulate_ten_minutes(text: &str) -> (Simulation, EventLog) {
    let scenario = Scenario::parse(text).unwrap();
    let mut simulation = Simulation::new(scenario, MemoryStore::new_crashable().unwrap()).unwrap();
    let mut log = EventLog::default();
    simulation
        .run_for(Duration::from_secs(600), &mut log)
        .unwrap();
    (simulation, log)
}

#[test]
fn leases_are_renewed_every_2500_ms() {
    let (simulation, log) = simulate_ten_minutes("[cluster]\ntables = 20");
    let store = simulation.store();
    let rows = sizes::read(store, ClusterTime::ZERO, None, None).unwrap();
    let last = rows.last().unwrap();
    assert_eq!((last.leases, last.changed), (500, 0));
    assert!(last.record_bytes * 20 < last.naive_bytes);
    let renewals = rows.iter().filter(|row| row.cause.contains("renewal"));
    let renewals: Vec<_> = renewals.collect();
    assert!((235..=240).contains(&renewals.len()), "{}", renewals.len());
    for pair in renewals.windows(2) {
        assert_eq!(pair[1].time - pair[0].time, Duration::from_millis(2_500));
    }
    let (_, update) = log.updates.last().unwrap();
    assert!(update.batch.rows().iter().all(|row| row.is_accepted()));
}

#[test]
fn compaction_removes_old_batches_and_keeps_their_size_records() {
    let (simulation, _) = simulate_ten_minutes("[cluster]\ntables = 4\n[store]\nretain = '60s'");
    let store = simulation.store();
    let compacted = store.compacted_revision().unwrap();
    let rows = sizes::read(store, ClusterTime::ZERO, None, None).unwrap();
    let retained = rows.iter().filter(|row| row.revision > compacted);
    let retained = retained.count();
    assert!(
        (24..=50).contains(&retained),
        "{retained} batches in 60 to 120 s"
    );
    assert!(rows.len() >= 238);
}

#[test]
fn history_is_compacted_although_no_driver_stays_active_for_the_retention_time() {
    let (simulation, _) = simulate_ten_minutes(
        "operation = [{ at = '40s', every = '40s', do = 'restart-driver' }]\n\
         [cluster]\ntables = 4\n[store]\nretain = '3m'",
    );
    let store = simulation.store();
    let compacted = store.compacted_revision().unwrap();
    let rows = sizes::read(store, ClusterTime::ZERO, None, None).unwrap();
    let oldest = rows.iter().find(|row| row.revision > compacted).unwrap();
    let kept = rows.last().unwrap().time - oldest.time;
    assert!(
        (Duration::from_secs(177)..Duration::from_secs(250)).contains(&kept),
        "{kept:?}"
    );
}

#[test]
fn size_records_tell_changes_of_tables_from_changes_of_holders() {
    let summary = |operations: &str, replicas: u32| {
        let (simulation, _) = simulate_ten_minutes(&format!(
            "operation = [{operations}]\nbalance = 'off'\n[cluster]\ntables = 8\nreplicas = {replicas}"
        ));
        let rows = sizes::read(simulation.store(), ClusterTime::ZERO, None, None).unwrap();
        let (start, later) = rows.split_at(10);
        assert!(
            start
                .iter()
                .all(|row| row.changed == row.changed_for_tables)
        );
        let parts = SizeSummary::of(later).bytes_by_purpose;
        (parts.tables > 0, parts.holder_changes > 0)
    };
    for action in ["create-tables", "drop-tables"] {
        let operation = format!("{{ at = '1m', do = '{action}', count = 1 }}");
        assert_eq!(summary(&operation, 3), (true, false), "{action}");
    }
    // With one replica, no other node can take the stopped node's leases, so they are removed from
    // the batch, and granted again when it returns. That resembles dropping and creating a table,
    // but the size records must count it as a change of holders.
    for replicas in [1, 3] {
        let operation = "{ at = '1m', do = 'stop-node', node = 'node2', down = '30s' }";
        assert_eq!(summary(operation, replicas), (false, true), "{replicas}");
    }
}

#[test]
fn new_cluster_grants_each_lease_once() {
    // Try several latencies of the store, because they change the order of events when the cluster
    // starts. With a slow store, the nodes connect before the driver has read the store, and the
    // driver becomes active before its first tick. No lease may be granted twice in any of these
    // orders.
    for latency_ms in [0, 1, 5, 20, 100] {
        for seed in 0..10 {
            let text = format!("seed = {seed}\nstore-latency = '{latency_ms}ms'\ntables = 2");
            let store = MemoryStore::new_crashable().unwrap();
            let mut simulation = Simulation::new(Scenario::parse(&text).unwrap(), store).unwrap();
            simulation.run_for(Duration::from_secs(3), &mut ()).unwrap();
            assert_eq!(simulation.cluster().unserved_count(), 0, "{text}");
            let rows = sizes::read(simulation.store(), ClusterTime::ZERO, None, None).unwrap();
            // Each of the 50 leases changes exactly twice: when it is granted, and when it is
            // stored as accepted.
            let changes: u64 = rows.iter().map(|row| row.changed).sum();
            assert_eq!(changes, 2 * 50, "{text}");
        }
    }
}
