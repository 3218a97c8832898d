//! Tests with a store that crashes, stalls, is slow or full, returns corrupted data, or is also
//! written by another program. Some tests disturb the watches through which Ignite's nodes get
//! their leases.

use leasehold_driver::messages::DriverEvent;
use leasehold_format::model::tracker::tracker_events;
use leasehold_sim::cluster::event::ClusterEvent;

use crate::recorded_run::{
    CLUSTER, RecordedRun, run_scenario, run_with_operation, run_with_operations, run_with_watchers,
};

/// Asserts that all 20 leases expired and were granted again later than 30 s into the run, and that
/// no partition was without a lease for more than `max_unleased` seconds.
#[track_caller]
fn assert_all_leases_replaced(run: &RecordedRun, max_unleased: f64) {
    let (elected, expired) = run.elections_after(30.0);
    assert_eq!((elected.len(), expired.len()), (20, 20));
    run.assert_recovered(max_unleased);
}

#[test]
fn cluster_recovers_when_the_store_loses_unsynced_writes() {
    let slow = "at = '30s'\ndo = 'slow-store'\ndelay = '400ms'\nfor = '25s'";
    // The store is slow and the crashes are frequent, so that they hit heartbeats or batches that
    // are written but not yet synced to disk.
    let crash = "at = '31200ms'\nevery = '2100ms'\ndo = 'crash-store'\ndown = '300ms'";
    let run = run_with_operations(&[slow, crash]);
    let crashes = &run.log.store_crashes;
    assert!(crashes.len() > 5);
    let with_loss = crashes.iter().filter(|(kept, last)| kept < last);
    assert!(with_loss.count() > 2, "{crashes:?}");
    run.assert_recovered(10.0);
}

#[test]
fn slow_store_reduces_the_renewal_margin_and_costs_no_lease() {
    let run = run_with_operation("do = 'slow-store'\ndelay = '900ms'\nfor = '20s'");
    let margin = run.result.measures.renewal_margins.min().unwrap();
    assert!((500..1_200).contains(&margin.as_millis()), "{margin:?}");
    run.assert_no_elections_after(30.0);
}

#[test]
fn leases_expire_only_if_the_store_stalls_for_longer_than_a_lease() {
    run_with_operation("do = 'stall-store'\nfor = '1500ms'").assert_no_elections_after(30.0);
    let long = run_with_operation("do = 'stall-store'\nfor = '8s'");
    // The leases outlast at least the first 2 s of the stall, so allow 6 s without a lease for the
    // rest of it. Allow 6 s more for a wait after the stall: the driver can't tell such a long
    // stall from the restore of a backup, which could have erased leases, so it lets no new lease
    // be served until any erased lease would have expired.
    assert_all_leases_replaced(&long, 6.0 + 6.0);
}

#[test]
fn leases_expire_only_if_the_store_is_full_for_longer_than_a_lease() {
    let short = run_with_operation("do = 'fill-store'\nfor = '2s'");
    assert!(short.result.measures.failed_writes > 0);
    short.assert_no_elections_after(30.0);
    let long = run_with_operation("do = 'fill-store'\nfor = '8s'");
    assert_all_leases_replaced(&long, 6.0 + 6.0);
}

#[test]
fn store_that_loses_or_refuses_writes_for_less_than_the_margin_costs_no_lease() {
    for fault in [
        "do = 'crash-store'\ndown = '1900ms'",
        "do = 'fill-store'\nfor = '1900ms'",
    ] {
        // Start the fault at ten moments of one renewal interval. No lease may be lost, which
        // requires that the driver promptly repeats a failed write. The write would also be
        // repeated after a time-out, or by a standby that takes over. To rule these out, the
        // time-out is 20 s, and one of the runs has no standby.
        for at in (30_000..32_500).step_by(250) {
            for drivers in ["drivers = 1", "drivers = 2"] {
                let cluster = CLUSTER.replace("drivers = 2", drivers);
                let scenario = format!(
                    "store-timeout = '20s'\n{cluster}[[operation]]\nat = '{at}ms'\n{fault}\n"
                );
                let (elected, _) = run_scenario(&scenario).elections_after(30.0);
                assert!(elected.is_empty(), "{scenario}");
            }
        }
    }
}

#[test]
fn driver_adopts_the_batch_of_another_writer() {
    let run = run_with_operations(&["at = '5s'\nevery = '2500ms'\ndo = 'concurrent-write'"]);
    assert!(run.result.measures.conflicts > 3);
    let conflicts = run.driver_event_times(1, |event| *event == DriverEvent::WriteConflict);
    assert!(!conflicts.is_empty());
    // The other writer marks some leases as not to be renewed, so these expire and must be granted
    // again.
    let (elected, expired) = run.elections_after(5.0);
    assert!(!expired.is_empty());
    assert_eq!(elected.len(), expired.len());
    assert_eq!(run.result.measures.false_expiries, 0);
}

#[test]
fn lost_acknowledgements_cost_no_lease() {
    let run = run_with_operations(&["at = '10s'\nevery = '4s'\ndo = 'drop-ack'"]);
    let is_unknown = |event: &DriverEvent| matches!(event, DriverEvent::WriteUnknown(_));
    assert!(run.driver_event_times(1, is_unknown).len() > 5);
    run.assert_no_elections_after(5.0);
}

const CREATE_TABLES: &str = "at = '31s'\ndo = 'create-tables'";

/// Measures how late a node receives the leases of new tables. Returns the seconds from the
/// creation of the tables until the last time that the node with this index learned of a lease that
/// began or ended. (Ignite calls the part of a node that watches the leases its *tracker*.)
fn max_tracker_delay(run: &RecordedRun, node: usize) -> f64 {
    let mut created = None;
    let mut max = 0.0_f64;
    for (at, event) in &run.log.events {
        match event {
            ClusterEvent::TablesCreated(_) => created = Some(*at),
            ClusterEvent::LeasesApplied(index, _, _, changes)
                if *index == node && !tracker_events(0, changes).is_empty() =>
            {
                max = max.max(created.map_or(0.0, |created| at - created));
            }
            _ => {}
        }
    }
    max
}

fn resync_count(run: &RecordedRun) -> usize {
    run.count(|event| matches!(event, ClusterEvent::WatchResynced(_)))
}

#[test]
fn lagging_watch_delays_tracker_events_and_costs_no_lease() {
    let lag = "at = '30s'\ndo = 'lag-watch'\ntarget = 'node1'\ndelay = '2s'\nfor = '10s'";
    let run = run_with_watchers(&[lag, CREATE_TABLES]);
    assert!(max_tracker_delay(&run, 0) > max_tracker_delay(&run, 1) + 1.9);
    assert_eq!(run.elections_after(30.0).1, []);
}

#[test]
fn interrupted_watch_resumes_at_its_revision() {
    let cut = "at = '30s'\ndo = 'cut-watch'\ntarget = 'node1'\nfor = '10s'";
    let run = run_with_watchers(&[cut, CREATE_TABLES]);
    assert!(max_tracker_delay(&run, 0) > 8.9);
    assert!(max_tracker_delay(&run, 1) < 8.9);
    assert_eq!(resync_count(&run), 0);
}

#[test]
fn watch_behind_a_compaction_rereads_the_leases() {
    let run = run_with_watchers(&[
        "at = '30s'\ndo = 'cut-watch'\ntarget = 'node1'\nfor = '10s'",
        CREATE_TABLES,
        "at = '39s'\ndo = 'compact-history'",
    ]);
    assert_eq!(resync_count(&run), 1);
    assert!(max_tracker_delay(&run, 0) > 8.9);
    run.assert_served_within(10.0);
}

#[test]
fn corrupted_reads_are_repeated_and_cost_no_lease() {
    let run = run_with_operation("do = 'corrupt-reads'\ncount = 3");
    assert_eq!(run.log.decode_errors, 3);
    run.assert_no_elections_after(30.0);
    // In this second run, the corrupted reads hit the standby, which reads the leases during its
    // takeover.
    let run = run_with_operations(&[
        "at = '30s'\ndo = 'crash-driver'\ndown = '30s'",
        "at = '30s'\ndo = 'corrupt-reads'\ncount = 3",
    ]);
    assert!(run.active_after(2, 30.0).is_some());
    run.assert_no_elections_after(30.0);
}

#[test]
fn drivers_halt_and_overwrite_nothing_if_all_reads_are_corrupted() {
    let run = run_scenario(&format!(
        "{CLUSTER}[[operation]]\nat = '30s'\ndo = 'corrupt-reads'\ncount = 1000\n\
         [[operation]]\nat = '30s'\ndo = 'restart-driver'\ndown = '1s'\n"
    ));
    let is_halted = |event: &DriverEvent| matches!(event, DriverEvent::Halted(_));
    for driver in [1, 2] {
        // A halted driver is restarted, reads corrupted data again, and so halts more than once.
        assert!(run.driver_event_times(driver, is_halted).len() > 1);
    }
    assert!(run.log.updates.last().unwrap().0 < 31.0);
}

#[test]
fn disturbance_that_keeps_repeating_blocks_no_failover_drain_or_new_table() {
    for disturbance in [
        "every = '2s'\ndo = 'stall-store'\nfor = '1600ms'",
        "every = '2s'\ndo = 'clog'\nfrom = 'store'\nto = 'active'\nfor = '1600ms'",
        "every = '12s'\ndo = 'crash-store'\ndown = '1700ms'",
        "every = '5s'\ndo = 'fill-store'\nfor = '1700ms'",
    ] {
        for (action, limit) in [("crash-node", 15.0), ("drain-node", 6.0)] {
            let run = run_with_operations(&[
                &format!("at = '10s'\n{disturbance}"),
                &format!("at = '21s'\ndo = '{action}'\nnode = 'node2'"),
                "at = '24s'\ndo = 'create-tables'",
            ]);
            run.assert_served_within(limit);
            assert_eq!(run.lease_count("node2", 45.0), 0, "{disturbance}");
            assert_eq!(run.leases().len(), 25, "{disturbance}");
            let takeovers = [1, 2].map(|driver| run.active_after(driver, 10.0));
            assert_eq!(takeovers, [None; 2], "{disturbance}");
        }
    }
}
