//! Tests with a node or a driver that is running but can't do its work, for example because its
//! link is slow or cut in one direction. Another process must take over that work, unless it has
//! the same problem.

use std::time::Duration;

use leasehold_driver::messages::DriverEvent;
use leasehold_sim::cluster::event::ClusterEvent;

use crate::recorded_run::{CLUSTER, RecordedRun, run_scenario, run_with_operations};

fn count(run: &RecordedRun, matches: impl Fn(&DriverEvent) -> bool) -> usize {
    run.count(|event| matches!(event, ClusterEvent::Driver(_, event) if matches(event)))
}

fn takeovers(run: &RecordedRun) -> usize {
    count(run, |event| matches!(event, DriverEvent::Active { .. })) - 1
}

#[test]
fn holder_that_gets_no_renewals_loses_its_leases() {
    // node1 can send but not receive. With a detection time of 20 s, the driver sees from node1's
    // reports that the renewals don't arrive, and emits one `Stalled` event. With 1 s, the driver
    // considers node1 down before that, and emits none.
    for (detection, stalls) in [("1s", 0), ("20s", 1)] {
        let run = run_with_cut(detection, "node1");
        assert_eq!(
            count(&run, |event| matches!(event, DriverEvent::Stalled(_))),
            stalls
        );
        assert!(run.lease_count("node1", 10.0) > 0);
        assert_eq!(run.lease_count("node1", 25.0), 0);
        run.assert_served_within(15.0);
    }
}

fn run_with_cut(detection: &str, nodes: &str) -> RecordedRun {
    run_scenario(&format!(
        "detection = '{detection}'\n{CLUSTER}[[operation]]\n\
         at = '10s'\ndo = 'cut'\nfrom = 'drivers'\nto = '{nodes}'\nfor = '40s'"
    ))
}

#[test]
fn no_lease_moves_if_no_node_gets_renewals() {
    let run = run_with_cut("1m", "nodes");
    assert_eq!(run.result.measures.holder_changes, 0);
    assert_eq!(takeovers(&run), 0);
}

#[test]
fn far_node_serves_or_leaves_its_groups_to_others() {
    for delay in ["150ms", "900ms", "1500ms", "4s"] {
        for at in ["0s", "20s"] {
            let run = run_with_operations(&[&format!(
                "at = '{at}'\ndo = 'slow-node'\nnode = 'node1'\ndelay = '{delay}'\nfor = '1m'"
            )]);
            run.assert_served_within(15.0);
            assert!(run.result.measures.first_served.max() < Some(Duration::from_secs(15)));
            assert!(run.result.measures.holder_changes <= 20, "{delay} {at}");
        }
    }
}

#[test]
fn driver_that_reaches_no_node_is_replaced() {
    let fault = "at = '20s'\ndo = 'partition'\nfrom = 'driver1'\nto = 'nodes'\nfor = '1m'";
    let run = run_with_operations(&[fault]);
    assert!(run.active_after(2, 20.0).is_some());
    let warnings = count(&run, |event| {
        matches!(event, DriverEvent::ReachesMoreNodes { own: 3, active: 0 })
    });
    assert_eq!((warnings, takeovers(&run)), (1, 1));
    run.assert_served_within(15.0);
}

#[test]
fn drivers_with_the_same_fault_do_not_replace_each_other() {
    for nodes in ["nodes", "node1"] {
        let run = run_with_operations(&[&format!(
            "at = '10s'\ndo = 'partition'\nfrom = 'drivers'\nto = '{nodes}'\nfor = '40s'"
        )]);
        assert!(takeovers(&run) <= 1, "{nodes}: {}", takeovers(&run));
        assert_eq!(run.result.measures.unserved_at_end, 0);
    }
}

#[test]
fn crash_of_the_active_driver_costs_no_lease() {
    let run = run_with_operations(&["at = '30s'\ndo = 'crash-driver'\ndown = '1m'"]);
    assert_eq!(takeovers(&run), 1);
    run.assert_served_within(0.0);
}

fn slow_replies(drivers: &str, delay: &str) -> String {
    format!(
        "at = '10s'\ndo = 'slow-link'\nfrom = 'store'\nto = '{drivers}'\ndelay = '{delay}'\nfor = '40s'"
    )
}

#[test]
fn driver_with_a_slow_link_to_the_store_is_replaced() {
    for delay in ["2400ms", "4s", "8s"] {
        let run = run_with_operations(&[&slow_replies("driver1", delay)]);
        assert!(
            run.active_after(2, 10.0).is_some_and(|at| at < 20.0),
            "{delay}"
        );
        let warnings = count(&run, |event| matches!(event, DriverEvent::StoreSlow(true)));
        assert_eq!((warnings, takeovers(&run)), (1, 1), "{delay}");
        run.assert_served_within(15.0);
    }
}

#[test]
fn equally_slow_drivers_do_not_replace_each_other() {
    for delay in ["1s", "1900ms", "2100ms", "4s"] {
        let slow_store = format!("at = '10s'\ndo = 'slow-store'\ndelay = '{delay}'\nfor = '40s'");
        for fault in [slow_replies("drivers", delay), slow_store] {
            // One takeover is allowed. A sudden change of the delay can make the standby see a long
            // pause between two heartbeats, and conclude that the active driver has failed.
            let run = run_with_operations(&[&fault]);
            assert!(takeovers(&run) <= 1, "{fault}: {}", takeovers(&run));
        }
    }
}
