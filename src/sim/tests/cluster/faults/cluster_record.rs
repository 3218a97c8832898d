//! Tests the commands that change the cluster record, such as creating a table or draining a node,
//! when two drivers get commands at once, or when the store loses or refuses the cluster record.

use std::sync::Arc;
use std::time::Duration;

use leasehold_metadata::catalog::Catalog;
use leasehold_metadata::catalog::members::MemberState;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_scenario::Scenario;
use leasehold_sim::Simulation;
use leasehold_sim::check::Checker;

/// Runs a small cluster with these operations for a minute, and asserts that all partitions are
/// served at the end. Returns the content of the stored cluster record.
fn stored_after(operations: &[&str]) -> Catalog {
    let mut scenario = Scenario::parse("tables = 2\npartitions = 5\ndrivers = 2").unwrap();
    scenario.operations = operations
        .iter()
        .map(|operation| operation.parse().unwrap())
        .collect();
    scenario.validate().unwrap();
    let mut simulation = Simulation::new(scenario, Arc::new(MemoryStore::new())).unwrap();
    let mut checker = Checker::new(simulation.cluster());
    simulation
        .run_for(Duration::from_secs(60), &mut checker)
        .unwrap();
    assert_eq!(checker.violation(), None);
    assert_eq!(simulation.cluster().unserved_count(), 0);
    read_catalog(simulation.store()).unwrap().unwrap()
}

fn table_ids(catalog: &Catalog) -> Vec<i32> {
    catalog.tables().iter().map(|((_, id), _)| id).collect()
}

#[test]
fn simultaneous_commands_are_both_applied() {
    let stored = stored_after(&[
        "create-tables at 10s",
        "create-tables target standby at 10s",
    ]);
    assert_eq!(table_ids(&stored), [1, 2, 3, 4]);
}

#[test]
fn running_driver_stores_a_lost_record_again() {
    for loss in [
        "restore-store age 15s down 1s at 20s",
        "delete-keys prefix cluster/ at 20s",
    ] {
        let stored = stored_after(&[
            "create-tables at 10s",
            "drain-node node2 at 11s",
            "drop-tables at 12s",
            "add-node new at 13s",
            loss,
            "restart-driver down 1s at 20s",
            "create-tables at 30s",
        ]);
        assert_eq!(table_ids(&stored), [2, 3, 4], "{loss}");
        assert_eq!(stored.members().get("node2"), Some(MemberState::Draining));
        assert_eq!(stored.members().get("new"), Some(MemberState::Member));
    }
}

#[test]
fn command_after_a_restore_replaces_a_lost_one_whose_ids_are_not_used_later() {
    let stored = stored_after(&[
        "crash-driver standby down 16s at 5s",
        "create-tables count 3 at 10s",
        "pause-driver for 15s at 19s",
        "restore-store age 15s down 100ms at 20s",
        "drain-node node2 target standby at 22s",
        "create-tables at 45s",
    ]);
    assert_eq!(table_ids(&stored), [1, 2, 10_000_006]);
    assert_eq!(stored.members().get("node2"), Some(MemberState::Draining));
}

#[test]
fn id_of_a_lost_table_is_not_used_again_if_only_a_driver_remembers_it() {
    let stored = stored_after(&[
        "crash-driver standby down 16s at 5s",
        "create-tables count 3 at 10s",
        "pause-driver for 15s at 19s",
        "restart-node node1 down 1s at 19s",
        "restart-node node2 down 1s at 19s",
        "restart-node node3 down 1s at 19s",
        "restore-store age 15s down 100ms at 20s",
        "drain-node node2 target standby at 22s",
        "create-tables at 45s",
    ]);
    assert_eq!(table_ids(&stored), [1, 2, 6]);
}

#[test]
fn id_of_a_lost_table_is_not_used_again_if_only_a_node_remembers_it() {
    // The first of these commands reaches the driver before the nodes have connected again.
    for create in ["create-tables at 22001ms", "create-tables at 30s"] {
        let stored = stored_after(&[
            "create-tables at 10s",
            "crash-driver driver1 down 3s at 19s",
            "crash-driver driver2 down 3s at 19s",
            "restore-store age 15s down 100ms at 20s",
            create,
        ]);
        assert_eq!(table_ids(&stored), [1, 2, 10_000_004], "{create}");
    }
}

#[test]
fn only_one_of_the_last_two_live_nodes_is_removed() {
    let stored = stored_after(&[
        "crash-node node3 at 5s",
        "remove-node node1 at 20s",
        "remove-node node2 target standby at 20s",
    ]);
    assert_eq!(stored.members().with_state(MemberState::Removed).count(), 1);
    assert_eq!(stored.nodes().len(), 2);
}

#[test]
fn command_that_has_timed_out_on_a_full_store_is_not_applied_later() {
    let stored = stored_after(&["fill-store for 15s at 10s", "create-tables at 11s"]);
    assert_eq!(table_ids(&stored), [1, 2]);
}
