//! Tests what happens to the leases of a node that crashes, restarts, pauses, is slow, or is
//! wrongly considered down.

use std::time::Duration;

use leasehold_sim::cluster::event::ClusterEvent;

use crate::recorded_run::{
    RecordedRun, run_with_operation, run_with_operations, run_with_watchers,
};

/// The longest time in seconds that these tests accept between the expiration of a failed holder's
/// lease and the acceptance of the next lease. It leaves time for a second offer, in case the first
/// node declines.
const MAX_FAILOVER: f64 = 3.5;

fn start_count(run: &RecordedRun, name: &str) -> usize {
    run.count(|event| matches!(event, ClusterEvent::NodeUp(node) if *node.name == *name))
}

#[test]
fn leases_of_a_crashed_node_expire_and_move_to_other_nodes() {
    let run = run_with_operation("do = 'crash-node'\nnode = 'node1'");
    assert_eq!(start_count(&run, "node1"), 0);
    let (elected, expired) = run.assert_only_node1_expired();
    assert_eq!(elected.len(), expired.len());
    assert_eq!(run.lease_count("node1", f64::MAX), 0);
    run.assert_recovered(MAX_FAILOVER);
}

#[test]
fn restarted_node_has_a_new_id_and_no_leases_of_the_old_one() {
    let run = run_with_operation("do = 'restart-node'\nnode = 'node1'\ndown = '1s'");
    assert_eq!(start_count(&run, "node1"), 1);
    let (elected, expired) = run.assert_only_node1_expired();
    for old in &expired {
        let mut new = elected.iter().filter(|lease| lease.group == old.group);
        assert!(new.all(|lease| lease.holder_id != old.holder_id));
    }
    run.assert_recovered(MAX_FAILOVER);
}

#[test]
fn crashed_node_gets_leases_after_it_is_started_again() {
    let run = run_with_operations(&[
        "at = '10s'\ndo = 'crash-node'\nnode = 'node1'",
        "at = '20s'\ndo = 'start-node'\nnode = 'node1'",
        "at = '30s'\ndo = 'crash-node'\nnode = 'node2'",
        "at = '30s'\ndo = 'crash-node'\nnode = 'node3'",
    ]);
    assert_eq!(start_count(&run, "node1"), 1);
    assert_eq!(run.lease_count("node1", f64::MAX), 20);
    run.assert_recovered(MAX_FAILOVER);
}

#[test]
fn cluster_recovers_from_a_rolling_restart() {
    let run = run_with_operation("do = 'rolling-restart'\ndown = '1s'");
    for name in ["node1", "node2", "node3"] {
        assert_eq!(start_count(&run, name), 1);
    }
    run.assert_recovered(MAX_FAILOVER);
}

#[test]
fn cluster_recovers_from_many_restarts_of_one_node() {
    let run =
        run_with_operation("do = 'restart-storm'\nnode = 'node1'\ncount = 12\ndown = '100ms'");
    assert_eq!(start_count(&run, "node1"), 12);
    run.assert_recovered(MAX_FAILOVER);
}

#[test]
fn leases_of_a_paused_node_move_to_other_nodes() {
    let run = run_with_operation("do = 'pause-node'\nnode = 'node1'\nfor = '10s'");
    assert_eq!(start_count(&run, "node1"), 0);
    let (elected, _) = run.assert_only_node1_expired();
    assert!(elected.iter().all(|lease| *lease.holder_name != *"node1"));
    assert!(!elected.is_empty());
    run.assert_recovered(MAX_FAILOVER);
}

#[test]
fn slow_node_keeps_its_leases_and_accepts_new_ones_late() {
    let create = "at = '31s'\ndo = 'create-tables'\ncount = 4";
    let slow = "at = '30s'\ndo = 'slow-node'\nnode = 'node1'\nfor = '20s'\ndelay = '700ms'";
    let usual = run_with_operations(&[create]);
    let slowed = run_with_operations(&[slow, create]);
    let (_, expired) = slowed.elections_after(30.0);
    assert_eq!(expired, []);
    let max_wait = |run: &RecordedRun| run.result.measures.first_served.max().unwrap();
    assert!(
        max_wait(&slowed) > max_wait(&usual) + Duration::from_millis(1_050),
        "the offer and the reply are each 700 ms late"
    );
}

#[test]
fn node_that_leaves_the_topology_loses_its_leases_only_when_they_expire() {
    let short = run_with_watchers(&["at = '30s'\ndo = 'leave-node'\nnode = 'node1'\nfor = '1s'"]);
    short.assert_no_elections_after(30.0);
    let long = run_with_watchers(&["at = '30s'\ndo = 'leave-node'\nnode = 'node1'\nfor = '10s'"]);
    assert_eq!(start_count(&long, "node1"), 0, "it keeps its id");
    let (elected, expired) = long.assert_only_node1_expired();
    assert_eq!(elected.len(), expired.len());
    long.assert_recovered(MAX_FAILOVER);
}
