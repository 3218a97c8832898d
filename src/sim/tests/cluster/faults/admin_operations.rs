//! Tests how a cluster reacts to what administrators do: they create and drop tables, move
//! replicas, make a node give up leases, upgrade processes, or start the cluster on another store.

use leasehold_sim::cluster::event::ClusterEvent;

use crate::recorded_run::{CLUSTER, run_scenario, run_with_operation};

#[test]
fn created_tables_get_leases_and_dropped_tables_lose_them() {
    let run = run_with_operation("do = 'create-tables'\ncount = 2");
    let created = run.count(|event| matches!(event, ClusterEvent::TablesCreated(10)));
    assert_eq!((created, run.leases().len()), (1, 30));
    run.assert_recovered(0.0);
    let run = run_with_operation("do = 'drop-tables'\ncount = 2");
    let dropped = run.count(|event| matches!(event, ClusterEvent::TablesDropped(10)));
    assert_eq!((dropped, run.leases().len()), (1, 10));
}

#[test]
fn leaseholder_without_a_replica_is_replaced() {
    let run = run_with_operation("do = 'move-assignments'\ncount = 20\nfor = '3s'");
    // With three replicas on three nodes, every node has a replica of every partition, so no lease
    // has to move.
    run.assert_no_elections_after(30.0);
    let one_replica = CLUSTER.replace("nodes = 3", "nodes = 3\nreplicas = 1");
    let run = run_scenario(&format!(
        "{one_replica}[[operation]]\nat = '30s'\ndo = 'move-assignments'\ncount = 20\nfor = '3s'\n"
    ));
    let (elected, expired) = run.elections_after(30.0);
    assert_eq!((elected.len(), expired.len()), (20, 20));
    run.assert_recovered(3.0);
}

#[test]
fn resigned_leases_expire_and_are_granted_again() {
    let run = run_with_operation("do = 'resign'\nnode = 'node1'\ncount = 3");
    let (elected, expired) = run.elections_after(30.0);
    assert_eq!((elected.len(), expired.len()), (3, 3));
    run.assert_recovered(3.0);
}

#[test]
fn hotspot_raises_the_load_of_a_node_and_moves_no_lease_without_balancing() {
    let cluster = CLUSTER.replace("duration = '1m'", "duration = '90s'");
    let run = run_scenario(&format!(
        "{cluster}[load]\nrequests = 500\nskew = 0.0\n[[operation]]\nat = '30s'\ndo = 'hotspot'\n\
         node = 'node1'\ncount = 3\npercent = 60\nfor = '30s'\n"
    ));
    let load_share_of_node1 = |at: f64| {
        let (mut node1, mut total) = (0, 0);
        for (time, report) in &run.log.load_reports {
            if (time - at).abs() < 1.0 {
                total += report.total();
                if &*report.node.name == "node1" {
                    node1 += report.total();
                }
            }
        }
        node1 as f64 / total as f64
    };
    let [before, during, after] = [30.0, 50.0, 80.0].map(load_share_of_node1);
    assert!(during > before + 0.3, "{before} {during}");
    assert!((after - before).abs() < 0.1, "{before} {after}");
    run.assert_no_elections_after(10.0);
}

#[test]
fn cluster_recovers_when_one_node_runs_any_other_release() {
    for version in 0..=2 {
        let run = run_with_operation(&format!(
            "do = 'upgrade'\ntarget = 'node1'\nversion = {version}\ndown = '200ms'"
        ));
        run.assert_recovered(8.0);
    }
}

#[test]
fn old_process_of_a_node_takes_no_lease_from_its_successor() {
    let run = run_with_operation(
        "do = 'zombie-node'\nnode = 'node1'\n[[operation]]\nat = '10s'\ndo = 'stop-node'\nnode = 'node1'\ndown = '1s'",
    );
    assert_eq!(
        run.count(|event| matches!(event, ClusterEvent::NodeDown(_))),
        1
    );
}

#[test]
fn cluster_recovers_from_a_wrong_store_and_in_a_new_generation() {
    run_with_operation("do = 'wrong-store'\nfor = '5s'").assert_recovered(10.0);
    run_with_operation("do = 'recreate-cluster'\ndown = '1s'").assert_recovered(10.0);
}
