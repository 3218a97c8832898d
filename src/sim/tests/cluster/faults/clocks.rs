//! Tests with clocks that have an offset, drift, jump or freeze. Within the maximum skew, leases
//! must stay safe. Beyond it, the checker must notice the violation.

use leasehold_sim::check::Invariant;

use crate::recorded_run::{
    CLUSTER, run_scenario, run_unchecked, run_with_operation, run_with_operations,
};

#[test]
fn clock_offsets_up_to_the_skew_are_tolerated() {
    let run = run_scenario(&format!(
        "{CLUSTER}[clocks]\nclock-skew = '500ms'\n[[operation]]\nat = '30s'\ndo = 'restart-node'\n"
    ));
    let difference = run.log.max_clock_difference.as_millis();
    assert!(difference > 50, "{difference}");
    run.assert_recovered(4.0);
}

#[test]
fn clock_steps_within_the_skew_cost_no_lease() {
    let forward = run_with_operation("do = 'step-clock'\ntarget = 'node1'\nstep = '400ms'");
    assert_eq!(forward.log.max_clock_difference.as_millis(), 400);
    forward.assert_no_elections_after(30.0);
    let beyond = run_with_operation("do = 'step-clock'\ntarget = 'node1'\nstep = '4s'");
    assert_eq!(
        beyond.log.max_clock_difference.as_millis(),
        500,
        "limited to the skew"
    );
    beyond.assert_no_elections_after(30.0);
    let back = run_scenario(&format!(
        "{CLUSTER}[[operation]]\nat = '20s'\ndo = 'step-clock'\nstep = '400ms'\n\
         [[operation]]\nat = '30s'\ndo = 'step-clock'\ntarget = 'driver1'\nstep = '-400ms'\n"
    ));
    back.assert_no_elections_after(30.0);
}

#[test]
fn clock_drift_within_the_skew_costs_no_lease() {
    let run = run_with_operation("do = 'drift-clock'\ntarget = 'node1'\nppm = 10000");
    let difference = run.log.max_clock_difference.as_millis();
    assert!((295..=305).contains(&difference), "{difference} ms in 30 s");
    run.assert_no_elections_after(30.0);
}

#[test]
fn checker_detects_two_servers_of_a_group_when_clocks_exceed_the_skew() {
    let text = include_str!("../../../../../sims/beyond-skew.toml");
    let violation = run_unchecked(text).result.violation.unwrap();
    assert_eq!(violation.invariant, Invariant::OneServer);
    // The same scenario with clocks within the skew has no violation.
    run_scenario(&text.replace("clock-bound = \"10s\"", "clock-bound = '500ms'"));
}

/// The node's monotonic clock stands still during the freeze, so by that clock its leases are still
/// valid afterwards. The node is also cut off, so no driver can tell it the real time. It must
/// still not serve these leases, or the checker would find two nodes that serve one partition.
#[test]
fn frozen_node_that_is_cut_off_does_not_serve_expired_leases() {
    let run = run_with_operations(&[
        "at = '30s'\ndo = 'freeze-node'\nnode = 'node1'\nfor = '10s'",
        "at = '30s'\ndo = 'partition'\nfrom = 'node1'\nfor = '20s'",
    ]);
    run.assert_served_within(7.5);
}

#[test]
fn standby_replaces_a_frozen_driver_without_the_loss_of_a_lease() {
    let run = run_with_operations(&["at = '30s'\ndo = 'freeze-driver'\nfor = '10s'"]);
    run.assert_no_elections_after(30.0);
    run.assert_served_within(0.0);
}

#[test]
fn step_of_a_nodes_wall_clock_costs_at_most_a_heartbeat_interval() {
    for step in ["1h", "-1h", "3s"] {
        let run = run_with_operations(&[&format!(
            "at = '30s 10ms'\ndo = 'wrong-clock'\ntarget = 'node1'\nstep = '{step}'\nfor = '10s'"
        )]);
        run.assert_no_elections_after(30.0);
        run.assert_served_within(0.25);
    }
}

#[test]
fn drift_is_safe_up_to_its_bound_only() {
    let text = |ppm| format!("{CLUSTER}[clocks]\nclock-drift = {ppm}");
    run_scenario(&text(500));
    assert_eq!(
        run_unchecked(&text(2_000))
            .result
            .violation
            .unwrap()
            .invariant,
        Invariant::EstimateNotBehind
    );
}

#[test]
fn restart_of_the_only_driver_after_all_clocks_were_set_costs_no_lease() {
    let cluster = CLUSTER.replace("drivers = 2", "drivers = 1");
    for interval_ms in [5_000, 20_000] {
        for step in ["2s", "-2s", "700ms", "1h"] {
            // Try five moments for the restart, spread evenly over the time between two renewals.
            for at_ms in (0..5).map(|fifth| 30_400 + fifth * interval_ms / 10) {
                let run = run_scenario(&format!(
                    "lease-interval = '{interval_ms}ms'\n{cluster}\
                     [[operation]]\nat = '10s 10ms'\ndo = 'wrong-clock'\nstep = '{step}'\nfor = '1d'\n\
                     [[operation]]\nat = '{at_ms}ms'\ndo = 'restart-driver'\ndown = '100ms'\n"
                ));
                run.assert_no_elections_after(10.0);
                // When a node's wall clock jumps, the node can stop serving until the next
                // heartbeat from the driver, at most 250 ms later. That happens even without the
                // restart, so allow an interruption of that length.
                run.assert_served_within(0.26);
            }
        }
    }
}
