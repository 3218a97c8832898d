//! Nodes that never come back, or come back after they were replaced.

use std::sync::Arc;
use std::time::Duration;

use leasehold_driver::catalog::members::MemberState::{
    Draining, Forgotten, Member, Replaced, {self},
};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_scenario::Scenario;
use leasehold_sim::Simulation;
use leasehold_sim::check::Checker;

/// The state of node1 at each of these seconds, and whether all partitions are served.
fn states<const N: usize>(
    settings: &str,
    operations: &[&str],
    seconds: [u64; N],
) -> [(MemberState, bool); N] {
    let mut scenario = Scenario::parse(&format!("tables = 4\n{settings}")).unwrap();
    scenario.operations = operations
        .iter()
        .map(|operation| operation.parse().unwrap())
        .collect();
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
