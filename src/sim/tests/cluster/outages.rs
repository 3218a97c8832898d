//! The outages that drivers record, compared with the injected faults and with what the nodes
//! served.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metadata::outages::OutageCause::{self, *};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_scenario::Scenario;
use leasehold_sim::campaign::Campaign;
use leasehold_sim::outages::OutageScore;

use crate::recorded_run::{RecordedRun, run_scenario, run_with_operations, run_with_watchers};

/// Asserts that a run has one outage, and that its cause, its partitions and its duration are the
/// true ones.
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

/// Runs 20 groups on 3 nodes for 2 minutes.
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

/// The leases that are being moved expire a renewal before the others.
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

/// Over a slow network, nodes can report before their new leases arrive, or before the driver knows
/// that these are stored.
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

/// The node with the fastest clock reports expired leases before they have expired on the driver's
/// clock.
#[test]
fn no_node_is_blamed_for_leases_that_the_store_has_not_renewed() {
    let scenario = "duration = '1m30s'
        cluster = { tables = 4 }
        clocks = { clock-skew = '400ms' }
        operation = [{ at = '30s', do = 'stall-store', for = '12s' }]";
    let score = score_of(&Scenario::parse(scenario).unwrap(), 20);
    assert_eq!((score.recorded, score.fitting()), (20, (20, 20)));
}

/// The batch that the node has applied last has no accepted lease, so its common expiration is two
/// minutes ahead.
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
        // Half of the longest time between two reports, and some time for messages.
        assert!(
            recorded.abs_diff(actual) <= Duration::from_millis(interval_ms / 4 + 20),
            "{recorded:?} of {actual:?}"
        );
    }
}

/// A node that is lost just before its pause ends can have two outages: the pause, and the move of
/// its leases.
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

/// The driver prolongs the leases all the time, because no other replica could take them.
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
    // Nodes of this version can't be prepared for a lease, so a move needs an offer.
    let settings = "drivers = 2\nexchange-version = 1\n[failures]\ncatch-up = '500ms'";
    assert_outage(&run_with(settings, &operations), NoDriver);
}

/// The checker fails each of these runs in which the outage stays open in the store.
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
