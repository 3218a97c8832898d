//! `leasehold check` exits with code 0 only if everything was checked, and is in order.

use std::fs;

use serde_json::Value;

use crate::support::command::{leasehold, stdout_of};
use crate::support::folders::folder;

const LIMIT: &str = "expect = [{ measure = 'unserved', at_most = '40s' }]";

/// Checks a small cluster with these settings and operations. Returns the JSON report, after
/// comparing it with the exit code.
fn check(settings: &str, operations: &str, flags: &str) -> Value {
    let folder = folder();
    let scenario = format!(
        "duration = '2m'\ntables = 1\npartitions = 6\n{settings}\noperation = [{operations}]"
    );
    fs::write(folder.path().join("my.toml"), scenario).unwrap();
    let outcome = leasehold(folder.path(), &format!("check my.toml --json {flags}"));
    assert!(outcome.code <= 1, "{outcome:?}");
    let report: Value = serde_json::from_slice(&outcome.stdout).unwrap();
    assert_eq!(report["passed"], outcome.code == 0, "{outcome:?}");
    assert_eq!(report["violation"], Value::Null, "{operations}");
    report
}

fn longest_outage_s(report: &Value) -> u64 {
    report["measures"]["unserved_us"]["max"]
        .as_u64()
        .unwrap_or(0)
        / 1_000_000
}

#[test]
fn operation_that_never_happens_fails_the_check() {
    let crash = "{ at = '20s', do = 'crash-node', node = 'node1' }";
    let deletion = "{ at = '1m', do = 'delete-keys', prefix = 'lease/batch' }";
    assert_eq!(check(LIMIT, crash, "")["passed"], true);
    assert_eq!(check(LIMIT, deletion, "")["passed"], true);
    for (operation, reason) in [
        ("at = '3m', do = 'pause-driver'", "ended before"),
        (
            "at = '1m', do = 'pause-driver', on = 'takeover'",
            "did not occur",
        ),
        (
            "at = '1m', do = 'pause-driver', on = 'write', after = '2m'",
            "did not occur",
        ),
        (
            "at = '1m', do = 'pause-node', node = 'node1'",
            "already down",
        ),
        ("at = '1m', do = 'drop-tables', table = 9", "refused"),
        (
            "at = '1m', do = 'delete-keys', prefix = 'lease/x'",
            "no key",
        ),
        ("at = '1m', do = 'damage-key', prefix = 'lease/x'", "no key"),
        ("at = '118s', do = 'stall-store', for = '1m'", "too soon"),
        (
            "at = '119s', do = 'restart-driver', down = '1h'",
            "too soon",
        ),
        (
            "at = '100s', do = 'rolling-restart', down = '30s'",
            "too soon",
        ),
        (
            "at = '1m', do = 'step-clock', target = 'node2', step = '1h'",
            "clock-bound",
        ),
    ] {
        let operations = format!("{crash}, {{ {operation} }}");
        let report = check(LIMIT, &operations, "--seeds 2");
        assert_eq!(report["passed"], false, "{operation}");
        let unchecked = report["unchecked"].as_array().unwrap();
        assert!(
            unchecked.len() == 1 && unchecked[0].as_str().unwrap().contains(reason),
            "{unchecked:?}"
        );
        assert_eq!(report["expectations"][0]["is_met"], false);
        assert_eq!(
            check(LIMIT, &operations, "--allow-unchecked")["passed"],
            true
        );
    }
}

#[test]
fn drain_that_cannot_move_its_leases_fails_the_check() {
    let drain = |node| format!("{{ at = '30s', do = 'drain-node', node = 'node{node}' }}");
    let crash =
        |down| format!("{{ at = '10s', do = 'restart-node', node = 'node1', down = '{down}' }}");
    for (settings, operations, passes) in [
        ("replicas = 3", drain(2), true),
        ("replicas = 1", drain(2), false),
        ("replicas = 3", [1, 2, 3].map(drain).join(","), false),
        ("nodes = 2", [crash("1h"), drain(2)].join(","), false),
        ("nodes = 2", [crash("40s"), drain(2)].join(","), true),
    ] {
        let report = check(settings, &operations, "");
        assert_eq!(report["passed"], passes, "{settings} {operations}");
        let unchecked = report["unchecked"].to_string();
        assert_eq!(unchecked.contains("keeps leases"), !passes, "{unchecked}");
    }
}

#[test]
fn own_operation_must_happen_among_random_faults_too() {
    let swarm = "swarm = { from = '15s', until = '30s' }\nheal = '40s'";
    let late = "{ at = '50s', do = 'pause-driver' }";
    assert_eq!(check(swarm, "", "--seeds 3")["passed"], true);
    assert_eq!(check(swarm, late, "--seeds 3")["passed"], false);
}

#[test]
fn each_seed_of_the_default_check_passes_alone() {
    let folder = folder();
    // Some of these seeds have too slow a store, or miss most of their renewals.
    for seed in 70..80 {
        stdout_of(folder.path(), 0, &format!("check --replay {seed}"));
    }
}

#[test]
fn limit_is_not_met_by_an_outage_that_the_end_of_the_run_cuts_short() {
    let stall = "{ at = '110s', do = 'stall-store', for = '1m' }";
    let report = check(LIMIT, stall, "");
    assert!(longest_outage_s(&report) < 40);
    assert_eq!(report["passed"], false);
    assert_eq!(report["expectations"][0]["is_inconclusive"], true);
}

#[test]
fn table_that_is_created_at_the_very_end_is_in_no_outage() {
    let report = check(LIMIT, "{ at = '119990ms', do = 'create-tables' }", "");
    assert_eq!(report["measures"]["unserved_at_end"], 6);
    assert_eq!(report["passed"], true);
}

#[test]
fn store_of_ignite_stops_however_it_loses_its_majority() {
    let settings = format!("model = 'ignite-3'\nnodes = 3\ndrivers = 3\n{LIMIT}");
    for fault in [
        "do = 'restart-node', node = 'NODE', down = '50s'",
        "do = 'stop-node', node = 'NODE', down = '50s'",
        "do = 'pause-node', node = 'NODE', for = '50s'",
        "do = 'partition', from = 'NODE', to = 'store', for = '50s'",
        "do = 'cut', from = 'store', to = 'NODE', for = '50s'",
        "do = 'crash-driver', target = 'driverINDEX', down = '50s'",
    ] {
        let of_voter = |index: &str| {
            let fault = fault.replace("NODE", "nodeINDEX").replace("INDEX", index);
            format!("{{ at = '20s', {fault} }}")
        };
        let one = check(&settings, &of_voter("2"), "");
        assert_eq!(one["store_majority"], "kept", "{fault}");
        let two = check(
            &settings,
            &format!("{}, {}", of_voter("2"), of_voter("3")),
            "",
        );
        assert_eq!(two["store_majority"], "lost", "{fault}");
        assert_eq!(two["passed"], false, "{fault}");
        // The remaining node loses its leases too, and all of them come back with the majority.
        assert!((45..70).contains(&longest_outage_s(&two)), "{fault}");
        assert_eq!(two["measures"]["unserved_at_end"], 0, "{fault}");
    }
    // A planned stop is no fault, but it stalls the store for longer than any budget.
    let stop = "{ at = '20s', do = 'stop-node', node = 'node2', down = '5m' }";
    let report = check("model = 'ignite-3'\ndrivers = 2", stop, "--for 6m");
    assert!(report["passed"] == true && longest_outage_s(&report) > 290);
}

#[test]
fn run_stops_the_store_of_ignite_too() {
    let command = "run --listen 127.0.0.1:0 --store memory --speed max --for 2m --tables 1 \
                   --model ignite-3 --drivers 3 --do crash-node+node1 --do crash-node+node2";
    let summary = stdout_of(folder().path(), 0, command);
    assert!(summary.contains("0 of 25 partitions served"), "{summary}");
}

#[test]
fn partition_of_ignite_without_a_majority_meets_no_limit() {
    let restart = "{ at = '20s', do = 'restart-node', node = 'node3', down = '1m' }";
    for (replicas, is_met) in [(3, true), (2, false)] {
        let settings = format!("model = 'ignite-3'\ndrivers = 3\nreplicas = {replicas}\n{LIMIT}");
        let report = check(&settings, restart, "");
        assert_eq!(report["expectations"][0]["is_met"], is_met);
        assert_eq!(report["passed"], is_met);
    }
}

#[test]
fn empty_scenario_is_refused() {
    let folder = folder();
    for text in ["", " \n\n", "# to do\n", "\u{feff}", "[cluster]\n"] {
        fs::write(folder.path().join("my.toml"), text).unwrap();
        for command in [
            "check my.toml",
            "check --config my.toml",
            "run my.toml",
            "plan my.toml",
        ] {
            let outcome = leasehold(folder.path(), command).expect_code(2);
            assert!(outcome.stderr.contains("my.toml is empty"), "{outcome:?}");
        }
    }
}
