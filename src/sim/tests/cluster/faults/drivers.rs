//! Tests the takeover by a standby when the active driver crashes at any step of its work, is
//! paused, or can't store its batches.

use leasehold_driver::messages::DriverEvent;
use leasehold_sim::cluster::event::ClusterEvent;

use crate::recorded_run::{RecordedRun, run_scenario, run_with_operation, run_with_operations};

fn crash_count(run: &RecordedRun) -> usize {
    run.count(|event| matches!(event, ClusterEvent::DriverDown(_)))
}

#[test]
fn standby_replaces_a_crashed_driver_before_leases_expire() {
    let run = run_with_operation("do = 'crash-driver'\ndown = '20s'");
    assert_eq!(crash_count(&run), 1);
    let active = run.active_after(2, 30.0).unwrap();
    assert!((31.0..32.5).contains(&active), "{active}");
    run.assert_no_elections_after(30.0);
}

#[test]
fn standby_replaces_a_driver_that_crashes_at_any_step_of_a_write() {
    for point in ["before-write", "after-write", "after-ack"] {
        let run = run_with_operation(&format!(
            "do = 'crash-driver'\npoint = '{point}'\ndown = '5s'"
        ));
        assert_eq!(crash_count(&run), 1, "{point}");
        assert!(run.active_after(2, 30.0).is_some(), "{point}");
        run.assert_recovered(6.0);
    }
}

#[test]
fn cluster_recovers_when_the_standby_crashes_during_its_takeover() {
    for point in ["after-takeover", "after-read"] {
        let run = run_with_operations(&[
            &format!("at = '29s'\ndo = 'crash-driver'\ntarget = 'driver2'\npoint = '{point}'"),
            "at = '30s'\ndo = 'crash-driver'\ntarget = 'driver1'\ndown = '4s'",
        ]);
        assert_eq!(crash_count(&run), 2, "{point}");
        assert!(run.active_after(1, 30.0).is_some(), "{point}");
        run.assert_recovered(4.0 + 6.0);
    }
}

#[test]
fn restarts_of_the_active_driver_cost_no_lease() {
    let run =
        run_with_operations(&["at = '10s'\nevery = '10s'\ndo = 'restart-driver'\ndown = '1s'"]);
    assert_eq!(crash_count(&run), 6);
    assert!(run.active_after(1, 10.0).is_some());
    assert!(run.active_after(2, 10.0).is_some());
    run.assert_no_elections_after(10.0);
}

#[test]
fn paused_driver_steps_down_after_it_was_replaced() {
    let run = run_with_operation("do = 'pause-driver'\ntarget = 'driver1'\nfor = '8s'");
    let active = run.active_after(2, 30.0).unwrap();
    assert!(active < 33.0, "{active}");
    let stepped_down = run.driver_event_times(1, |event| *event == DriverEvent::SteppedDown);
    assert!(
        stepped_down.iter().any(|at| (38.0..38.6).contains(at)),
        "{stepped_down:?}"
    );
    run.assert_no_elections_after(30.0);
}

/// From 10 s to 50 s, the active driver can't store batches and the standby reaches no node. No
/// driver can renew leases in that time, so the checker must not report the outage as a violation.
#[test]
fn standby_that_reaches_no_node_takes_over_when_it_does_again() {
    let run = run_with_operations(&[
        "at = '5s'\ndo = 'partition'\nfrom = 'driver2'\nto = 'nodes'\nfor = '45s'",
        "at = '10s'\ndo = 'block-batches'\ntarget = 'driver1'\nfor = '50s'",
    ]);
    let active = run.active_after(2, 10.0).unwrap();
    assert!((50.0..58.0).contains(&active), "{active}");
}

#[test]
fn driver_that_stores_heartbeats_but_no_batches_is_replaced() {
    let run = run_with_operation("do = 'block-batches'\ntarget = 'driver1'\nfor = '40s'");
    // After two lease intervals without a stored batch, the driver stops its heartbeats, so that
    // the standby can take over.
    let active = run.active_after(2, 30.0).unwrap();
    assert!((40.0..48.0).contains(&active), "{active}");
    run.assert_recovered(10.0 + 6.0);
}

/// If two processes claim to be the same node, the driver refuses the one that started earlier.
/// Here node1 restarts while the driver is frozen, which also stops the driver's monotonic clock.
/// If the driver ignored the frozen time when it computes the start of node1's new process, that
/// process would seem to have started before the old one, and would be refused.
#[test]
fn node_that_has_restarted_during_a_freeze_of_the_driver_is_not_dismissed() {
    let run = run_scenario(
        "duration = '2m'
         cluster = { tables = 1, partitions = 3, drivers = 1 }
         operation = [
             { at = '20s', do = 'freeze-driver', for = '60s' },
             { at = '20500ms', do = 'partition', from = 'node1', to = 'drivers', for = '59s' },
             { at = '21s', do = 'restart-node', node = 'node1', down = '1s' },
         ]",
    );
    let is_refusal = |event: &ClusterEvent| match event {
        ClusterEvent::Disconnected(_, reason) => reason.to_string().contains("another process"),
        _ => false,
    };
    assert_eq!(run.count(is_refusal), 0);
}

#[test]
fn standby_takes_over_in_time_after_the_heartbeat_was_deleted() {
    for fault in ["delete-keys", "damage-key"] {
        let run = run_with_operations(&[
            "at = '30100ms'\ndo = 'crash-driver'\ntarget = 'driver1'\ndown = '20s'",
            &format!("at = '30200ms'\ndo = '{fault}'\nprefix = 'lease/beat'"),
        ]);
        let active = run.active_after(2, 30.0).unwrap();
        assert!(active < 32.5, "{fault}: {active}");
    }
}

/// The checker allows an outage after the crash of a driver whose requests are duplicated. This
/// test shows that the outage really happens, and only because of the copies.
#[test]
fn late_copies_of_heartbeats_delay_a_takeover_until_leases_lapse() {
    let with_copies = include_str!("../../data/checker/late-copies-of-heartbeats.toml");
    let lines = with_copies.lines();
    let without_copies: Vec<_> = lines.filter(|line| !line.contains("duplicate")).collect();
    let has_outage = |scenario: &str| {
        (1..6).any(|seed| {
            let run = run_scenario(&format!("seed = {seed}\n{scenario}"));
            !run.longest_interruption().is_zero()
        })
    };
    assert!(has_outage(with_copies));
    assert!(!has_outage(&without_copies.join("\n")));
}
