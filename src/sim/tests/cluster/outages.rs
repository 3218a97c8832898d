//! Tests the outage log, in which the drivers record each outage with its cause, its partitions and
//! its duration. The simulator knows the injected faults and what the nodes really served, so the
//! tests compare the log with that.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metadata::outages::OutageCause::{self, *};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_scenario::Scenario;
use leasehold_sim::campaign::Campaign;
use leasehold_sim::outages::OutageScore;

use crate::recorded_run::{RecordedRun, run_scenario, run_with_operations, run_with_watchers};

/// Asserts that the drivers have recorded exactly one outage, and that it has this cause. Its
/// number of partitions must equal what the simulator has measured, and its duration must be right
/// to within a second.
#[track_caller]
fn assert_outage(run: &RecordedRun, cause: OutageCause) {
    let measures = &run.result.measures;
    let [outage] = &measures.recorded_outages[..] else {
        panic!("{cause}: {:?}", measures.recorded_outages);
    };
    let affected = measures
        .object_outages
        .values()
        .map(|outage| outage.affected);
    let expected = (cause, affected.map(u64::from).sum::<u64>());
    assert_eq!((outage.cause, outage.partitions), expected, "{outage:?}");
    let actual = measures.unserved.max().unwrap().floor_millis();
    let error = (outage.to.unwrap() - outage.from).abs_diff(actual);
    assert!(
        error <= Duration::from_secs(1),
        "{outage:?} has lasted {actual:?}"
    );
}

/// Runs 20 partitions on 3 nodes for 2 minutes, and asserts that no invariant is violated.
/// `settings` are TOML lines that continue the section `[cluster]`, and each operation is the TOML
/// lines of one `[[operation]]`.
fn run_with(settings: &str, operations: &[&str]) -> RecordedRun {
    let cluster = format!(
        "duration = '2m'\nbalance = 'off'\n[cluster]\ntables = 4\npartitions = 5\n{settings}\n"
    );
    let operations = operations
        .iter()
        .map(|operation| format!("[[operation]]\n{operation}\n"));
    run_scenario(&(cluster + &operations.collect::<String>()))
}

fn score_of(scenario: &Scenario, seeds: u64) -> OutageScore {
    let campaign = Campaign {
        scenario,
        store_factory: MemoryStore::new_crashable,
        jobs: 2,
        stop: &AtomicBool::new(false),
    };
    let summary = campaign.run(0..seeds, |_| true).unwrap();
    assert_eq!(summary.failed, None);
    summary.measures.outage_score
}

/// node2 crashes while three of its leases are being handed over. These three are not renewed any
/// more, so they expire one renewal interval before its other leases. The driver must still record
/// a single outage.
#[test]
fn crash_during_a_move_is_one_outage() {
    for at in ["29s", "30s", "31s", "31500ms", "32s", "32400ms", "33s"] {
        let crash = format!("at = '{at}'\ndo = 'crash-node'\nnode = 'node2'");
        let resign = "at = '28s'\ndo = 'resign'\nnode = 'node2'\ncount = 3";
        let run = run_with("", &[resign, &crash]);
        let outages = &run.result.measures.recorded_outages;
        assert_eq!(outages.len(), 1, "{at}: {outages:?}");
    }
}

#[test]
#[ignore = "slow"]
fn single_faults_are_listed_with_a_cause_that_fits() {
    let scenario = Scenario::parse(include_str!("../../../../sims/one-fault.toml")).unwrap();
    let score = score_of(&scenario, 1_000);
    let (listed, fitting) = score.fitting();
    assert!(score.long_periods > 150, "{score:#?}");
    assert!(100 * score.listed >= 99 * score.long_periods, "{score:#?}");
    assert_eq!(fitting, listed, "{score:#?}");
    assert_eq!((score.without_operation, score.spurious), (0, 0));
}

/// Nodes regularly report to the driver which leases they have. On a slow network, such a report
/// can disagree with the driver's view just after an outage: it was sent before the new leases
/// reached the node, or it arrives before the driver learns that these leases are stored. The
/// driver must not record a second outage because of such a report.
#[test]
fn end_of_an_outage_is_no_further_outage() {
    for fault in ["stall-store", "pause-driver"] {
        let scenario = format!(
            "duration = '1m30s'
             cluster = {{ tables = 4 }}
             network = {{ network-delay = '10ms..200ms' }}
             operation = [{{ at = '30s', do = '{fault}', for = '12s' }}]"
        );
        let score = score_of(&Scenario::parse(&scenario).unwrap(), 50);
        assert_eq!((score.recorded, score.listed), (50, 50), "{fault}");
    }
}

/// While the store stalls, the node with the fastest clock reports expired leases before they have
/// expired on the driver's clock. The recorded cause must still be the store, and not that node.
#[test]
fn no_node_is_blamed_for_leases_that_the_store_has_not_renewed() {
    let scenario = "duration = '1m30s'
        cluster = { tables = 4 }
        clocks = { clock-skew = '400ms' }
        operation = [{ at = '30s', do = 'stall-store', for = '12s' }]";
    let score = score_of(&Scenario::parse(scenario).unwrap(), 20);
    assert_eq!((score.recorded, score.fitting()), (20, (20, 20)));
}

/// node2 stops receiving batches at a time when all its leases are still offers. So it never learns
/// that they were stored as accepted, and never serves them. Offers expire only after two minutes,
/// so judging by the expiration that node2 reports, it seems up to date. The driver must record the
/// outage anyway.
#[test]
fn holder_that_never_receives_its_accepted_leases_is_stalled() {
    let scenario = "duration = '1m'
        cluster = { tables = 4 }
        model = 'ignite-3'
        failures = { catch-up = '3s' }
        operation = [{ at = '1s', do = 'cut-watch', target = 'node2', for = '40s' }]";
    let score = score_of(&Scenario::parse(scenario).unwrap(), 20);
    assert_eq!((score.recorded, score.spurious), (20, 0));
}

/// The replies of the store are so late that the leases expire as far as the driver knows. But the
/// nodes watch the store, and have got each renewal in time.
#[test]
fn late_reply_to_a_renewal_is_no_outage_if_the_nodes_watch_the_store() {
    let scenario = "duration = '1m'
        cluster = { tables = 4, drivers = 2 }
        model = 'ignite-3'
        store-timeout = '3750ms'
        [[operation]]
        at = '31551ms'
        do = 'slow-link'
        from = 'store'
        to = 'active'
        for = '11s'
        delay = '3610ms'";
    let run = run_scenario(scenario);
    assert_eq!(run.result.measures.recorded_outages, []);
}

#[test]
fn faults_of_nodes_and_store_have_their_cause_and_duration() {
    let cases = [
        (NodeLost, "do = 'crash-node'\nnode = 'node1'"),
        (
            NodeRestarted,
            "do = 'restart-node'\nnode = 'node1'\ndown = '300ms'",
        ),
        (
            NodePaused,
            "do = 'pause-node'\nnode = 'node1'\nfor = '1100ms'",
        ),
        (StoreSlow, "do = 'stall-store'\nfor = '4500ms'"),
        (StoreUnavailable, "do = 'stall-store'\nfor = '20s'"),
        (StoreUnavailable, "do = 'fill-store'\nfor = '6s'"),
        (
            StoreLostWrites,
            "do = 'delete-keys'\nprefix = 'lease/delta/'",
        ),
    ];
    for (cause, operation) in cases {
        let run = run_with_operations(&[&format!("at = '31800ms'\n{operation}")]);
        assert_outage(&run, cause);
    }
}

#[test]
fn outage_of_a_crash_begins_with_the_crash_also_with_short_leases() {
    for (interval_ms, at_ms) in [
        (500, 10_020),
        (500, 10_230),
        (2_000, 10_100),
        (2_000, 10_900),
    ] {
        let run = run_scenario(&format!(
            "duration = '30s'\ntables = 4\n\
                 lease-interval = '{interval_ms}ms'\nmax-skew = '20ms'\n\
                 operation = [{{ at = '{at_ms}ms', do = 'crash-node', node = 'node1' }}]"
        ));
        let measures = &run.result.measures;
        let actual = measures.unserved.max().unwrap().floor_millis();
        let recorded = measures.recorded_outages[0].duration(ClusterTime::ZERO);
        // The driver only knows that the node crashed at some time between its last report and the
        // time when the next one was due. So allow an error of half that period, which is a quarter
        // of the lease interval, plus 20 ms for messages.
        assert!(
            recorded.abs_diff(actual) <= Duration::from_millis(interval_ms / 4 + 20),
            "{recorded:?} of {actual:?}"
        );
    }
}

/// node1 is paused. If the driver considers node1 down just before node1 resumes, the driver can
/// record two outages: one for the pause, and one for the move of node1's leases. So the test
/// compares the sum of the recorded outages with the real outage.
#[test]
fn pause_below_a_second_is_listed_with_short_leases() {
    for pause_ms in [300, 400, 600, 900] {
        for seed in 0..10 {
            let scenario = format!(
                "seed = {seed}\nduration = '15s'\ntables = 4\n\
                 lease-interval = '500ms'\nmax-skew = '20ms'\n\
                 operation = [{{ at = '10s', do = 'pause-node', node = 'node1', for = '{pause_ms}ms' }}]"
            );
            let measures = run_scenario(&scenario).result.measures;
            let actual = measures.unserved.max().unwrap().floor_millis();
            let recorded: Duration = measures
                .recorded_outages
                .iter()
                .map(|outage| outage.duration(ClusterTime::ZERO))
                .sum();
            assert!(
                recorded.abs_diff(actual) <= Duration::from_millis(145),
                "{recorded:?} of {actual:?}: {scenario}"
            );
        }
    }
}

#[test]
fn move_that_waits_for_a_driver_is_not_listed_as_planned() {
    let run = run_with(
        "drivers = 2",
        &[
            "at = '30s'\ndo = 'drain-node'\nnode = 'node1'",
            "at = '33s'\ndo = 'crash-driver'",
        ],
    );
    assert_outage(&run, NoDriver);
}

#[test]
fn other_causes_are_told_apart() {
    let crash = "at = '30s'\ndo = 'restart-node'\nnode = 'node1'\ndown = '40s'";
    assert_outage(&run_with("replicas = 1", &[crash]), NoReplica);
    let stop = "at = '30s'\ndo = 'stop-node'\nnode = 'node1'";
    let measures = run_with("[network]\nstore-latency = '1100ms'", &[stop])
        .result
        .measures;
    assert_eq!(measures.recorded_outages[0].cause, NodeStopped);
    let lag = "at = '30s'\ndo = 'cut-watch'\ntarget = 'node1'\nfor = '8s'";
    assert_outage(&run_with_watchers(&[lag]), NodeStalled);
    let run = run_with("[failures]\ncatch-up = '30s'", &[crash]);
    assert_outage(&run, OfferUnanswered);
    for operation in [
        "'restart-driver'\ndown = '20s'",
        "'pause-driver'\nfor = '20s'",
    ] {
        let operation = format!("at = '30s'\ndo = {operation}");
        assert_outage(&run_with("", &[&operation]), NoDriver);
    }
}

#[test]
fn next_driver_continues_an_open_outage() {
    let crash = "at = '30s'\ndo = 'restart-node'\nnode = 'node1'\ndown = '40s'";
    let takeover = "at = '50s'\ndo = 'restart-driver'\ndown = '1m'";
    let run = run_with("replicas = 1\ndrivers = 2", &[crash, takeover]);
    assert_outage(&run, NoReplica);
}

#[test]
fn driver_that_starts_while_the_store_is_away_records_that() {
    let stall = "at = '30s'\ndo = 'stall-store'\nfor = '40s'";
    let restart = "at = '40s'\ndo = 'restart-driver'\ndown = '1s'";
    assert_outage(&run_with("", &[stall, restart]), StoreUnavailable);
}

#[test]
fn incident_during_a_long_outage_is_listed_by_itself() {
    let crash = "at = '30s'\ndo = 'crash-node'\nnode = 'node1'";
    let stall = "at = '60s'\ndo = 'stall-store'\nfor = '20s'";
    let outages = run_with("replicas = 1", &[crash, stall])
        .result
        .measures
        .recorded_outages;
    let found: Vec<_> = outages
        .iter()
        .map(|outage| (outage.cause, outage.to.is_some()))
        .collect();
    assert_eq!(found, [(NoReplica, false), (StoreUnavailable, true)]);
    assert_eq!(outages[0].partitions + outages[1].partitions, 20);
}

#[test]
fn changes_of_tables_planned_moves_and_takeovers_are_no_outages() {
    let operations = [
        "at = '20s'\ndo = 'create-tables'",
        "at = '30s'\ndo = 'drop-tables'",
        "at = '40s'\ndo = 'resign'\ncount = 3",
        "at = '50s'\ndo = 'pause-driver'\nfor = '20s'",
    ];
    let run = run_with_operations(&operations);
    assert_eq!(run.result.measures.recorded_outages, []);
}

#[test]
fn outage_of_a_node_without_renewals_starts_when_its_leases_expire() {
    let cut = "at = '20s'\ndo = 'cut'\nfrom = 'drivers'\nto = 'node1'\nfor = '1m'";
    assert_outage(
        &run_with("[failures]\ndetection = '20s'", &[cut]),
        NodeStalled,
    );
}

/// All nodes are cut off from the driver. It has no reachable node to move the leases to, so it
/// keeps renewing them in the store, and they never expire there. But the renewals don't reach the
/// nodes, which stop serving, and the driver must record that outage.
#[test]
fn outage_of_silent_nodes_is_recorded_before_they_leave_the_topology() {
    for fault in ["do = 'partition'", "do = 'cut'"] {
        let cut = format!("at = '20s'\n{fault}\nfrom = 'drivers'\nto = 'nodes'\nfor = '40s'");
        assert_outage(
            &run_with("[failures]\ndetection = '1m'", &[&cut]),
            NodeStalled,
        );
    }
}

#[test]
fn crash_is_recorded_in_full_while_drivers_have_no_watch() {
    let cut = "at = '30s'\ndo = 'cut-watch'\ntarget = 'drivers'\nfor = '1m'";
    assert_outage(
        &run_with("", &[cut, "at = '31s'\ndo = 'crash-node'"]),
        NodeLost,
    );
}

#[test]
fn partitions_without_a_replica_have_an_outage_of_their_own() {
    let crash = "at = '30s'\ndo = 'crash-node'";
    let measures = run_with("replicas = 2", &[crash, crash]).result.measures;
    let [moved, stranded] = &measures.recorded_outages[..] else {
        panic!("{:?}", measures.recorded_outages)
    };
    assert_eq!((moved.cause, stranded.cause), (NodeLost, NoReplica));
    assert!(moved.duration(ClusterTime::MAX) < Duration::from_secs(8) && stranded.to.is_none());
    assert_eq!(stranded.unserved, measures.unserved_at_end);
    assert_eq!(
        moved.partitions + stranded.partitions,
        measures.unserved.count()
    );
}

#[test]
fn open_outage_counts_the_partitions_that_are_still_not_served() {
    let (crash, start) = (
        "at = '30s'\ndo = 'crash-node'",
        "at = '45s'\ndo = 'start-node'\nnode = 'node1'",
    );
    let measures = run_with("replicas = 1", &[crash, crash, start])
        .result
        .measures;
    let outage = &measures.recorded_outages[0];
    assert_eq!(outage.unserved, measures.unserved_at_end);
    assert!(
        (1..outage.partitions).contains(&outage.unserved),
        "{outage:?}"
    );
}

#[test]
fn crash_during_a_planned_stop_is_recorded_from_the_crash_on() {
    let operations = [
        "at = '21100ms'\ndo = 'stop-node'\nnode = 'node1'",
        "at = '21500ms'\ndo = 'crash-node'\nnode = 'node1'",
    ];
    assert_outage(&run_with("", &operations), NodeStopped);
}

#[test]
fn offers_that_a_crashed_driver_leaves_open_are_an_outage() {
    let operations = [
        "at = '20s'\ndo = 'drain-node'\nnode = 'node1'",
        "at = '20s'\non = 'grant'\nafter = '20ms'\ndo = 'crash-driver'\ntarget = 'active'\ndown = '1m'",
    ];
    // The crash must hit the driver while offers are unanswered. In a handover with the current
    // exchange, the successor sends Ready in advance and needs no offer. So use version 1 of the
    // exchange, in which each moved lease is offered.
    let settings = "drivers = 2\nexchange-version = 1\n[failures]\ncatch-up = '500ms'";
    assert_outage(&run_with(settings, &operations), NoDriver);
}

/// A backup is restored just after an outage has ended. The test tries several ages of the backup,
/// so that one restore erases only the write that marked the outage as ended. The driver must
/// repeat that write. Otherwise the outage record would stay open, which the checker reports as a
/// violation.
#[test]
fn end_of_an_outage_is_stored_again_if_a_restore_loses_only_that() {
    let crash = "at = '20s'\ndo = 'crash-node'";
    for age_ms in 5..=10 {
        let restore = format!(
            "at = '21s'\non = 'publish'\nafter = '10ms'\ndo = 'restore-store'\ndown = '1ms'\nage = '{age_ms}ms'"
        );
        let run = run_with("", &[crash, &restore]);
        assert_eq!(run.result.violation, None, "{age_ms}");
    }
}

/// Cluster time stands still while the only driver is frozen, but node1 measures its whole pause.
#[test]
fn pause_during_a_freeze_of_the_driver_is_not_dated_before_it_began() {
    for (freeze, pause) in [("4s", "3900ms"), ("4s", "1s"), ("2s", "3s"), ("9s", "2s")] {
        let run = run_scenario(&format!(
            "duration = '50s'\ntables = 1\ndrivers = 1\noperation = [\
             {{ at = '20s', do = 'freeze-driver', for = '{freeze}' }},\
             {{ at = '20s', do = 'pause-node', node = 'node1', for = '{pause}' }}]"
        ));
        let measures = &run.result.measures;
        let began = measures.outages[0].from;
        let recorded = &measures.recorded_outages;
        for outage in recorded {
            assert!(
                outage.from + Duration::from_millis(500) > began,
                "{outage:?}"
            );
        }
        let paused = recorded.iter().find(|outage| outage.cause == NodePaused);
        assert!(
            paused.is_some_and(|outage| outage.at_least),
            "{freeze}, {pause}: {recorded:?}"
        );
    }
}
