//! Tests that the scenario files in `sims/` show the behaviour for which they were written. To keep
//! the tests fast, each is limited to 10 tables and 10 minutes.

use std::path::Path;
use std::time::Duration;

use leasehold_format::model::time::DEFAULT_MAX_SKEW;
use leasehold_metadata::records::verify::verify;
use leasehold_scenario::Scenario;
use leasehold_sim::cluster::event::ClusterEvent;

use crate::recorded_run::{RecordedRun, run_scenario};

pub(crate) fn run_file(name: &str) -> RecordedRun {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../sims");
    let text = std::fs::read_to_string(folder.join(format!("{name}.toml"))).unwrap();
    let mut scenario = Scenario::parse(&text).unwrap();
    scenario.cluster.tables = scenario.cluster.tables.min(10);
    let max_duration = Duration::from_secs(600);
    scenario.duration = scenario.duration.map(|duration| duration.min(max_duration));
    run_scenario(&scenario.to_toml().unwrap())
}

#[test]
fn groups_get_their_leases_back_in_time() {
    // The number beside each scenario is the longest time, in seconds, that the test allows a
    // partition to be without a lease.
    for (name, max_unleased) in [
        ("clock-step", 3.0),
        ("cut-off-holder", 3.0),
        ("day", 10.0),
        ("failover", 3.0),
        ("late-offer", 13.1),
        ("restart-storm", 3.1),
        ("rolling-restart", 3.0),
        ("store-stall", 12.0),
    ] {
        run_file(name).assert_recovered(max_unleased);
    }
}

#[test]
fn steady_cluster_loses_no_lease() {
    let run = run_file("steady");
    let (elected, expired) = run.elections_after(0.0);
    assert_eq!((elected.len(), expired.len()), (250, 0));
}

#[test]
fn table_churn_removes_leases_of_dropped_tables() {
    let run = run_file("table-churn");
    let created = run.count(|event| matches!(event, ClusterEvent::TablesCreated(_)));
    let dropped = run.count(|event| matches!(event, ClusterEvent::TablesDropped(_)));
    assert!(created >= 5 && dropped >= 5, "{created} {dropped}");
    // The test runs 10 tables with 25 partitions each. Allow 25 more leases, because those of the
    // table that was dropped last might not have expired yet.
    let leases = run.leases().len();
    assert!(leases <= 250 + 25, "{leases}");
}

#[test]
fn thundering_herd_replaces_only_leases_of_lost_nodes() {
    let run = run_file("thundering-herd");
    let (_, expired) = run.elections(59.0..179.0);
    assert!(expired.iter().all(|lease| *lease.holder_name == *"node1"));
    // At `heal`, the simulator can crash one more node permanently. So this second check, which
    // runs to the end of the scenario, accepts expired leases of any node that went down, not only
    // of node1.
    let (_, expired) = run.elections_after(59.0);
    let is_lost = |name: &str| {
        run.count(|event| matches!(event, ClusterEvent::NodeDown(lost) if **lost == *name)) > 0
    };
    assert!(expired.iter().all(|lease| is_lost(&lease.holder_name)));
    assert!(!expired.is_empty());
    assert_eq!(run.result.measures.false_expiries, 0);
    run.assert_recovered(7.0);
}

#[test]
fn lockstep_renewals_keep_a_margin_while_the_store_is_slow() {
    let run = run_file("lockstep-renewals");
    let margin = run.result.measures.renewal_margins.min();
    assert!(margin > Some(Duration::ZERO));
    // Look only at the time before `heal`. At `heal`, the simulator can crash a node permanently,
    // whose leases then rightly expire.
    let (elected, expired) = run.elections(5.0..299.0);
    assert_eq!((elected.len(), expired.len()), (0, 0));
}

#[test]
fn node_with_a_fast_clock_keeps_its_leases() {
    let run = run_file("one-fast-clock");
    assert!(run.lease_count("node1", 59.0) > 0);
    run.assert_no_elections_after(59.0);
}

#[test]
fn flapping_node_gets_no_leases() {
    let run = run_file("flapping-node");
    assert!(run.lease_count("node1", 59.0) > 0);
    for at in [120.0, 180.0, 240.0, 299.0] {
        assert_eq!(run.lease_count("node1", at), 0, "after {at} s");
    }
    run.assert_recovered(3.0);
}

#[test]
fn unreachable_node_loses_its_leases_and_gets_no_new_ones() {
    let run = run_file("unreachable-node");
    let before = run.lease_count("node1", 59.0);
    assert!(before > 0);
    assert_eq!(run.lease_count("node1", 209.0), 0);
    let updates = run.log.updates.iter();
    let (_, update) = updates.take_while(|(at, _)| *at <= 209.0).last().unwrap();
    assert!(update.batch.rows().iter().all(|row| row.is_accepted()));
    run.assert_recovered(3.0);
}

#[test]
fn driver_recognizes_its_own_writes_after_lost_acknowledgements() {
    for name in ["watch-lag", "lost-ack"] {
        let measures = run_file(name).result.measures;
        assert!(measures.unknown_outcomes > 10, "{name}");
        assert!(measures.conflicts > 0, "{name}");
        assert_eq!(measures.unserved_at_end, 0, "{name}");
    }
}

#[test]
fn watchers_behind_a_compaction_reread_the_leases() {
    let run = run_file("compaction-lag");
    assert!(run.count(|event| matches!(event, ClusterEvent::WatchResynced(_))) > 0);
    run.assert_served_within(20.0);
}

#[test]
fn two_drivers_take_over_from_each_other() {
    let run = run_file("two-drivers");
    assert!(run.active_after(1, 1.0).is_some());
    assert!(run.active_after(2, 1.0).is_some());
    assert_eq!(run.result.measures.unserved_at_end, 0);
}

#[test]
fn slow_store_costs_no_lease() {
    let run = run_file("slow-store");
    assert!(run.result.measures.unknown_outcomes > 10);
    assert_eq!(run.result.measures.false_expiries, 0);
    run.assert_no_elections_after(20.0);
}

#[test]
fn driver_becomes_active_although_the_store_is_slow_from_its_start() {
    let run = run_scenario(include_str!(
        "../../../../tests/data/faults/late-start.toml"
    ));
    assert!(run.active_after(2, 30.0).is_some());
    run.assert_recovered(15.0);
}

#[test]
fn takeover_time_within_the_variation_of_the_network_is_refused() {
    let text = include_str!("../../../../tests/data/faults/two-drivers-replace-each-other.toml");
    let error = Scenario::parse(text).unwrap_err().to_string();
    assert!(error.contains("takeover = 300ms must be above"), "{error}");
    let run = run_scenario(&text.replace("\"300ms\"", "'700ms'"));
    assert_eq!(run.active_after(2, 5.0).or(run.active_after(1, 5.0)), None);
}

#[test]
fn loss_of_an_availability_zone_costs_as_much_as_a_crash() {
    run_file("zone-loss").assert_served_within(7.3);
}

#[test]
fn upgrade_scenario_runs_all_releases() {
    let run = run_file("upgrade");
    assert_eq!(run.result.measures.unserved_at_end, 0);
    let scenario = Scenario::parse(include_str!("../../../../sims/upgrade.toml")).unwrap();
    let operations = scenario.operations.iter();
    let versions: Vec<_> = operations
        .filter_map(|operation| operation.version)
        .collect();
    assert!([0, 1, 2].iter().all(|version| versions.contains(version)));
}

/// In a handover, the next lease starts without the usual wait for the maximum skew, because the
/// old holder has sent Done. `verify` accepts such an early start if it finds the Done in the
/// store. But history compaction keeps only the last stored Done, while it keeps all deltas since
/// the snapshot. So the store can show a handover whose Done is gone, and `verify` must not report
/// that as overlapping leases.
#[test]
fn verify_finds_nothing_after_handovers_that_are_older_than_the_history() {
    let text =
        "tables = 4\nretain = '1m'\noperation = [{ at = '20s', every = '20s', do = 'resign' }]";
    let store = std::sync::Arc::new(leasehold_metastorage::memory::MemoryStore::new());
    let mut simulation =
        leasehold_sim::Simulation::new(Scenario::parse(text).unwrap(), store).unwrap();
    let mut compacted = 0;
    for minute in 1..=15 {
        simulation
            .run_for(std::time::Duration::from_secs(60), &mut ())
            .unwrap();
        let report = verify(simulation.store(), DEFAULT_MAX_SKEW).unwrap();
        assert_eq!(report.damage, [], "minute {minute}");
        compacted = report.compacted;
    }
    assert!(compacted > 0);
}
