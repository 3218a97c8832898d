//! Runs the hand-written scenarios in `tests/data/safety/`. Each is a *schedule* of faults that
//! attacks one step of the safety argument in ARCHITECTURE.md.
//!
//! Most of them must be safe. The *excluded* ones break an assumption of that argument, so they
//! must end in a violation, and `check` must name the broken assumption.

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::AtomicBool;

use leasehold_metastorage::memory::MemoryStore;
use leasehold_scenario::Scenario;
use leasehold_sim::campaign::run;
use leasehold_sim::check::{Invariant, Violation};
use leasehold_sim::explanation::Explanation;

/// The scenarios that end in a violation because they break an assumption of the safety argument.
/// Each entry has the name of the file, and a part of the message with which `check` names that
/// assumption.
const EXCLUDED: [(&str, &str); 3] = [
    ("standby-misses-timings", "has lost longer timings"),
    ("unread-record", "has lost longer timings"),
    ("restore-during-freeze", "a driver's clock may be behind"),
];

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/safety");

fn read(path: impl AsRef<Path>) -> Scenario {
    Scenario::parse(&std::fs::read_to_string(path).unwrap()).unwrap()
}

/// Runs a scenario. Returns its violation, if any, and a message for each assumption of the safety
/// argument that the run may have broken.
fn check(scenario: &Scenario) -> (Option<Violation>, Vec<String>) {
    let mut explanation = Explanation::new(None);
    let stop = AtomicBool::new(false);
    let result = run(
        scenario,
        MemoryStore::new_crashable,
        &stop,
        &mut explanation,
    );
    (result.unwrap().violation, explanation.broken_assumptions())
}

/// Runs each scenario in [`FOLDER`] once for each offset, which is added to the scenario's seed,
/// and asserts that there is no violation.
/// The scenarios in [`EXCLUDED`] are skipped.
fn assert_safe(offsets: Range<u64>) {
    for file in std::fs::read_dir(FOLDER).unwrap() {
        let path = file.unwrap().path();
        let name = path.file_stem().unwrap();
        if EXCLUDED.iter().any(|(excluded, _)| name == *excluded) {
            continue;
        }
        let scenario = read(&path);
        for seed in offsets.clone().map(|offset| scenario.seed + offset) {
            let (violation, _) = check(&scenario.for_seed(seed));
            assert_eq!(violation, None, "seed {seed} of {path:?}");
        }
    }
}

#[test]
fn schedules_are_safe() {
    assert_safe(0..3);
}

#[test]
#[ignore = "slow"]
fn schedules_are_safe_with_200_seeds() {
    assert_safe(3..200);
}

#[test]
fn excluded_schedules_fail_and_name_the_broken_assumption() {
    for (name, expected) in EXCLUDED {
        let (violation, broken) = check(&read(format!("{FOLDER}/{name}.toml")));
        assert_eq!(violation.unwrap().invariant, Invariant::OneServer, "{name}");
        assert!(broken.concat().contains(expected), "{broken:?}");
    }
}

/// Runs a small cluster with a comma-separated list of operations. Returns a message for each
/// assumption of the safety argument that they break.
fn broken_by(operations: &str) -> Vec<String> {
    let mut scenario = Scenario::parse("duration = '25s'\ntables = 1\ndrivers = 2").unwrap();
    scenario.operations = operations
        .split(',')
        .map(|text| text.parse().unwrap())
        .collect();
    let (_, broken) = check(&scenario);
    broken
}

#[test]
fn loss_before_a_freeze_or_a_change_of_timings_breaks_no_assumption() {
    for later in ["freeze-driver at 20s", "scale-timings at 20s percent 200"] {
        let broken = broken_by(&format!("restore-store at 10s age 1s down 1ms, {later}"));
        assert!(broken.is_empty(), "{later}: {broken:?}");
    }
}

#[test]
fn each_excluded_combination_of_faults_is_named() {
    for (operations, expected) in [
        (
            "freeze-driver at 10s, delete-keys at 20s",
            "while a driver's clock may be behind",
        ),
        (
            "freeze-driver at 10s, wrong-clock driver1 at 12s",
            "the wall clock of a frozen machine",
        ),
    ] {
        let broken = broken_by(operations);
        assert!(
            broken.concat().contains(expected),
            "{operations}: {broken:?}"
        );
    }
}
