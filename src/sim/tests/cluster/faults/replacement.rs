//! Tests the replacement of nodes. If a node has been down for the time `replace-after`, the driver
//! gives its replicas to other nodes. These tests check when that happens, how the downtime is
//! counted across restarts of the driver, and what happens if the node returns.

use std::sync::Arc;
use std::time::Duration;

use leasehold_metadata::catalog::members::MemberState::{
    self, Draining, Forgotten, Member, Removed, Replaced,
};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_scenario::Scenario;
use leasehold_sim::Simulation;
use leasehold_sim::check::Checker;

/// Runs a cluster with these settings and operations under the checker. For each time in `seconds`,
/// which count from the start, it returns the membership state of node1 and whether all partitions
/// are served.
fn states<const N: usize>(
    settings: &str,
    operations: &[&str],
    seconds: [u64; N],
) -> [(MemberState, bool); N] {
    let mut scenario = Scenario::parse(&format!("tables = 4\n{settings}")).unwrap();
    let operations = operations
        .iter()
        .map(|operation| operation.parse().unwrap());
    scenario.operations.extend(operations);
    let mut simulation = Simulation::new(scenario, Arc::new(MemoryStore::new())).unwrap();
    let (mut checker, mut now) = (Checker::new(simulation.cluster()), 0);
    seconds.map(|at| {
        simulation
            .run_for(
                Duration::from_secs(at - std::mem::replace(&mut now, at)),
                &mut checker,
            )
            .unwrap();
        assert_eq!(checker.violation(), None);
        (
            simulation.cluster().member_states().of("node1"),
            simulation.cluster().unserved_count() == 0,
        )
    })
}

#[test]
fn dead_node_is_replaced_after_five_minutes_unless_that_is_turned_off() {
    let crash = ["crash-node node1 at 10s"];
    assert_eq!(
        states("replicas = 1", &crash, [305, 315]),
        [(Member, false), (Forgotten, true)]
    );
    assert_eq!(
        states("replicas = 1\nreplace-after = 'never'", &crash, [900]),
        [(Member, false)]
    );
}

#[test]
fn node_that_is_cut_off_counts_until_its_leases_have_expired_and_joins_again() {
    let settings = "replace-after = '1s'\nlease-interval = '30s'";
    assert_eq!(
        states(
            settings,
            &["partition node1 to drivers at 60s for 1m"],
            [70, 110, 130]
        ),
        [(Replaced, true), (Forgotten, true), (Member, true)]
    );
}

#[test]
fn drain_outlasts_a_replacement() {
    let operations = ["drain-node node1 at 10s", "stop-node node1 at 30s down 10m"];
    assert_eq!(
        states("", &operations, [400, 700]),
        [(Forgotten, true), (Draining, true)]
    );
}

#[test]
fn no_node_is_replaced_while_all_return_from_a_long_outage() {
    let operations = [
        "partition nodes to drivers at 10s for 10m",
        "partition node1 to drivers at 10m for 15s",
    ];
    assert_eq!(
        states("", &operations, [600, 614, 630]).map(|state| state.0),
        [Member; 3]
    );
}

#[test]
fn standby_does_not_undo_a_replacement() {
    let operations = ["partition node1 to active at 10s for 10m"];
    assert_eq!(
        states(
            "drivers = 2\nreplace-after = '10s'",
            &operations,
            [30, 31, 37, 45]
        ),
        [(Forgotten, true); 4]
    );
}

#[test]
fn last_replica_is_handed_on_at_a_stop_also_past_dead_nodes() {
    let operations = [
        "crash-node node2 at 10s",
        "crash-node node3 at 10s",
        "stop-node node1 at 30s down 1h",
    ];
    assert_eq!(
        states(
            "nodes = 5\nreplicas = 2\nreplace-after = 'never'",
            &operations,
            [36]
        ),
        [(Replaced, true)]
    );
    assert_eq!(
        states("nodes = 5", &operations[2..], [36]),
        [(Member, true)]
    );
}

#[test]
fn stopping_node_announces_its_end_to_a_driver_that_connects_later() {
    let operations = [
        "restart-driver at 30s down 200ms",
        "stop-node node1 at 30100ms down 1h",
    ];
    assert_eq!(
        states("replicas = 1\nreplace-after = 'never'", &operations, [50]),
        [(Replaced, true)]
    );
}

#[test]
fn only_replica_moves_while_its_service_is_down() {
    assert_eq!(
        states(
            "replicas = 1",
            &["fail-service node1 at 20s for 10m"],
            [28, 500, 640]
        ),
        [(Replaced, true), (Replaced, true), (Member, true)]
    );
}

#[test]
fn downtime_outlasts_takeovers_and_restarts() {
    for drivers in [1, 2] {
        let settings = format!("replicas = 1\ndrivers = {drivers}");
        let operations = [
            "crash-node node1 at 10s",
            "restart-driver at 1m every 1m down 1s",
        ];
        assert_eq!(
            states(&settings, &operations, [305, 400]),
            [(Member, false), (Forgotten, true)]
        );
    }
}

#[test]
fn downtime_grows_although_the_driver_restarts_every_few_seconds() {
    let restarts = (15..=120)
        .step_by(7)
        .map(|at| format!("restart-driver at {at}s down 100ms"));
    let restarts: Vec<_> = restarts.collect();
    let mut operations = vec!["crash-node node1 at 10s"];
    operations.extend(restarts.iter().map(String::as_str));
    let [(state, _)] = states("replace-after = '40s'", &operations, [135]);
    assert_ne!(state, Member);
}

#[test]
fn time_in_which_no_driver_could_reach_a_node_does_not_count() {
    for absence in [
        "restart-driver at 1m down 10m",
        "pause-driver at 1m for 10m",
        "partition nodes to drivers at 1m for 10m",
    ] {
        let operations = ["crash-node node1 at 10s", absence];
        assert_eq!(
            states("", &operations, [890, 940]).map(|state| state.0),
            [Member, Forgotten],
            "{absence}"
        );
    }
}

#[test]
fn downtime_starts_again_when_the_node_has_returned() {
    let operations = [
        "restart-node node1 at 10s down 4m",
        "restart-driver at 270s down 1s",
        "crash-node node1 at 270s",
    ];
    assert_eq!(
        states("", &operations, [560, 590]).map(|state| state.0),
        [Member, Forgotten]
    );
}

#[test]
fn nodes_with_new_names_replace_a_cluster_that_has_long_been_down() {
    let operations = [
        "crash-node node1 at 10s",
        "crash-node node2 at 10s",
        "crash-node node3 at 10s",
        "add-node new at 10m",
    ];
    assert_eq!(
        states("replicas = 1", &operations, [625]),
        [(Forgotten, true)]
    );
}

/// The test has no assertion of its own about the replicas, because the checker verifies throughout
/// the run that they are spread over the availability zones.
#[test]
fn replicas_stay_spread_while_nodes_join_and_are_replaced() {
    let settings = "nodes = 5\nreplace-after = '10s'\n\
                    availability-zones = { a = ['node1', 'node2'], b = ['node3', 'node4'], c = ['node5', 'node6'] }\n\
                    operation = [{ at = '40s', do = 'add-node', node = 'node6' }]";
    let operations = ["crash-node node1 at 80s", "crash-node node5 at 80s"];
    assert_eq!(states(settings, &operations, [200]), [(Forgotten, true)]);
}

/// Settings in which a table is created every 100 ms, and each write to the store also takes 100
/// ms. Each new table changes the cluster record, so the driver always has a write of the cluster
/// record in progress.
const BUSY: &str = "replicas = 1\nreplace-after = '20s'\nstore-latency = '100ms'\n\
    operation = [{ at = '5s', every = '100ms', do = 'create-tables', partitions = 1 }]";

#[test]
fn commands_do_not_delay_changes_of_the_members() {
    for (operation, second, expected) in [
        ("crash-node node1 at 10s", 36, Forgotten),
        ("stop-node node1 at 10s down 1h", 12, Replaced),
        ("remove-node node1 at 10s", 20, Removed),
    ] {
        let [(state, _)] = states(BUSY, &[operation], [second]);
        assert_eq!(state, expected, "{operation}");
    }
}

#[test]
fn commands_do_not_delay_the_stored_downtime() {
    let mut scenario = Scenario::parse(&format!("tables = 4\n{BUSY}")).unwrap();
    scenario
        .operations
        .push("crash-node node1 at 10s".parse().unwrap());
    let mut simulation = Simulation::new(scenario, Arc::new(MemoryStore::new())).unwrap();
    let mut checker = Checker::new(simulation.cluster());
    simulation
        .run_for(Duration::from_secs(20), &mut checker)
        .unwrap();
    assert!(simulation.cluster().member_states().downtime("node1") >= Duration::from_secs(5));
}

#[test]
fn crash_of_a_node_that_has_just_joined_costs_no_lease() {
    let operations = ["add-node node4 at 30s", "crash-node node4 at 31s"];
    let settings = "replicas = 1\nwave-moves = 5\nreplace-after = '40s'";
    assert_eq!(
        states(settings, &operations, [40, 60, 90]),
        [(Member, true); 3]
    );
}

#[test]
fn removal_ends_when_a_dead_successor_is_replaced() {
    let operations = ["remove-node node1 at 30s", "crash-node node2 at 31s"];
    let settings = "replicas = 1\nreplace-after = '30s'";
    assert_eq!(
        states(settings, &operations, [55, 80]),
        [(MemberState::Removing, false), (Removed, true)]
    );
}
