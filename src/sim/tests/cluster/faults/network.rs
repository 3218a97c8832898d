//! Tests that the cluster keeps or regains its leases when the network loses, duplicates, reorders
//! or delays messages, in one direction or in both.

use crate::recorded_run::{
    RecordedRun, run_with_operation, run_with_operations, run_with_watchers,
};

const CREATE_TABLES: &str = "at = '31s'\ndo = 'create-tables'\ncount = 2";

/// Starts a fault at 30 s, and creates 10 partitions at 31 s. Returns the run, and the longest time
/// in seconds that any partition has waited until it was first served.
fn create_tables_during(run: fn(&[&str]) -> RecordedRun, fault: &str) -> (RecordedRun, f64) {
    let run = run(&[&format!("at = '30s'\n{fault}"), CREATE_TABLES]);
    let max_wait = run
        .result
        .measures
        .first_served
        .max()
        .unwrap()
        .as_secs_f64();
    (run, max_wait)
}

#[track_caller]
fn assert_only_new_groups_elected(run: &RecordedRun) {
    let (elected, expired) = run.elections_after(30.0);
    assert_eq!((elected.len(), expired.len()), (10, 0));
}

#[test]
fn isolated_leaseholder_is_replaced() {
    let run = run_with_operation("do = 'partition'\nfrom = 'node1'\nto = 'all'\nfor = '15s'");
    let (elected, _) = run.assert_only_node1_expired();
    assert!(elected.iter().all(|lease| *lease.holder_name != *"node1"));
    run.assert_recovered(3.0);
}

#[test]
fn node_that_cannot_send_or_cannot_receive_is_replaced() {
    for (from, to) in [("node1", "all"), ("all", "node1")] {
        let run = run_with_operation(&format!(
            "do = 'cut'\nfrom = '{from}'\nto = '{to}'\nfor = '15s'"
        ));
        run.assert_only_node1_expired();
        run.assert_recovered(3.0);
    }
}

#[test]
fn lost_offer_answers_are_repeated() {
    let drop = "do = 'drop'\nfrom = 'nodes'\nto = 'drivers'\npercent = 90\nfor = '20s'";
    let (run, max_wait) = create_tables_during(run_with_operations, drop);
    assert!(max_wait > 2.0, "{max_wait}");
    assert_eq!(run.result.measures.unserved_at_end, 0);
}

#[test]
fn lost_store_requests_are_repeated_and_cost_no_lease() {
    let drop = "do = 'drop'\nfrom = 'drivers'\nto = 'store'\npercent = 30\nfor = '30s'";
    let run = run_with_operation(drop);
    assert!(run.result.measures.traffic.lost > 10);
    run.assert_no_elections_after(30.0);
}

#[test]
fn duplicated_messages_have_no_effect() {
    let (run, _) = create_tables_during(
        run_with_operations,
        "do = 'duplicate'\npercent = 100\nfor = '20s'",
    );
    assert!(run.result.measures.traffic.duplicated > 50);
    assert_only_new_groups_elected(&run);
}

#[test]
fn reordered_replies_delay_grants_and_cost_no_lease() {
    let (_, usual_wait) = create_tables_during(run_with_watchers, "do = 'compact-history'");
    let reorder = "do = 'reorder'\nfrom = 'nodes'\nto = 'drivers'\ndelay = '3s'\nfor = '20s'";
    let (run, max_wait) = create_tables_during(run_with_watchers, reorder);
    assert!(
        max_wait > usual_wait,
        "{max_wait} s, usually {usual_wait} s"
    );
    assert_only_new_groups_elected(&run);
}

#[test]
fn slow_link_delays_grants_and_costs_no_lease() {
    let slow = "do = 'slow-link'\nfrom = 'nodes'\nto = 'drivers'\ndelay = '3s'\nfor = '20s'";
    let (run, max_wait) = create_tables_during(run_with_watchers, slow);
    assert!((4.0..10.0).contains(&max_wait), "{max_wait}");
    assert_eq!(run.elections_after(30.0).1, []);
}

#[test]
fn replies_held_by_a_clogged_link_count_when_they_arrive() {
    let clog = "do = 'clog'\nfrom = 'nodes'\nto = 'drivers'\nfor = '10s'";
    let (run, max_wait) = create_tables_during(run_with_watchers, clog);
    assert!((9.0..11.5).contains(&max_wait), "{max_wait}");
    assert_only_new_groups_elected(&run);
}
