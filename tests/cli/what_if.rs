//! `run` and `check` on an imported cluster, and the expectations of scenarios.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use leasehold::{Format, Lease, LeaseBatch, encode};
use leasehold_format::model::time::MILLISECOND;
use tempfile::TempDir;

use crate::support::command::{json_of, leasehold, stdout_of};
use crate::support::folders::folder;

const RUN: &str = "run --speed max --for 30s --listen 127.0.0.1:0 --data mine";

/// A folder with the data directory `mine`.
fn imported(input: &[u8]) -> TempDir {
    let folder = folder();
    fs::write(folder.path().join("input"), input).unwrap();
    stdout_of(folder.path(), 0, "import input --data mine");
    folder
}

fn ignite() -> TempDir {
    imported(include_bytes!("../data/metastorage/head-tables.ldb.txt"))
}

fn leases(folder: &Path) -> Vec<Lease> {
    let lines = stdout_of(folder, 0, "decode --data mine");
    lines
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[test]
#[ignore = "slow"]
fn run_prolongs_the_imported_leases() {
    for folder in [
        ignite(),
        imported(include_bytes!("../../src/format/samples/forty-nodes.bin")),
    ] {
        let before = leases(folder.path());
        for _ in 0..2 {
            stdout_of(folder.path(), 0, RUN);
        }
        let after = leases(folder.path());
        assert_eq!(before.len(), after.len());
        for (before, after) in before.into_iter().zip(after) {
            assert!(after.expiration > before.expiration);
            assert_eq!(
                Lease {
                    expiration: after.expiration,
                    ..before
                },
                after
            );
        }
        stdout_of(folder.path(), 0, "verify --data mine");
    }
}

#[test]
fn crash_affects_exactly_the_partitions_of_the_node() {
    let generated = folder();
    stdout_of(
        generated.path(),
        0,
        &format!("{RUN} --tables 30 --partitions 2 --nodes 9 --seed 5"),
    );
    for (folder, node) in [(ignite(), "node-2"), (generated, "node7")] {
        let (before, mut expected) = (leases(folder.path()), BTreeMap::new());
        for lease in before.iter().filter(|lease| *lease.holder_name == *node) {
            *expected.entry(i64::from(lease.group.object())).or_insert(0) += 1;
        }
        let report = json_of(
            folder.path(),
            0,
            &format!("check --data mine --do crash-node+{node} --balance off --seeds 3 --json"),
        );
        let objects = report["measures"]["affected_objects"]
            .as_array()
            .unwrap()
            .iter();
        let affected = objects.map(|object| {
            (
                object["object_id"].as_i64().unwrap(),
                object["affected"].as_i64().unwrap(),
            )
        });
        assert_eq!(affected.collect::<BTreeMap<_, _>>(), expected);
        assert_eq!(
            report["measures"]["holder_changes"],
            3 * expected.values().sum::<i64>()
        );
        assert_eq!(leases(folder.path()), before);
    }
}

#[test]
fn imported_names_work_in_faults_transcripts_and_saved_schedules() {
    let folder = ignite();
    let run =
        |code, flags: &str| stdout_of(folder.path(), code, &format!("check --data mine {flags}"));
    let trace = run(
        0,
        "--do partition+node-3+for+9s --detection 1s --for 30s --replay 1 --trace --node node-3",
    );
    assert!(
        trace.contains(" node-3    EXPIRED") && !trace.contains("node3"),
        "{trace}"
    );
    for wrong in [
        "crash-node+node-4",
        "crash",
        "cut+from",
        "cut+to+east",
        "drop+percent+x",
        "+",
    ] {
        run(2, &format!("--do {wrong}"));
    }
    run(0, "small.toml --seeds 20");
    let first = run(0, "small.toml --replay 4 --save saved.toml");
    assert_eq!(
        run(0, "saved.toml --replay 4")
            .lines()
            .find(|line| line.starts_with("The trace of"))
            .unwrap(),
        first
            .lines()
            .find(|line| line.starts_with("The trace of"))
            .unwrap()
    );
}

#[test]
fn leases_in_every_state_can_be_continued() {
    let mut all = leases(ignite().path());
    all.truncate(64);
    // Each combination of these occurs twice. The other half stays as it is, and determines the
    // time.
    for (bits, lease) in all.iter_mut().take(32).enumerate() {
        lease.accepted = bits & 1 == 0;
        lease.prolongable = bits & 2 == 0;
        lease.proposed_candidate = (bits & 4 != 0).then(|| "node-3".into());
        if bits & 8 != 0 {
            lease.expiration = lease.start.plus(MILLISECOND);
        }
    }
    let folder =
        imported(&encode(Format::CompactV2, &LeaseBatch::from_leases(&all).unwrap()).unwrap());
    for (model, max_us) in [("leasehold", 2_000_000), ("ignite-3", 2_500_000)] {
        let check = format!("check --data mine --model {model}");
        stdout_of(folder.path(), 0, &format!("{check} small.toml --seeds 20"));
        let measures = &json_of(
            folder.path(),
            0,
            &format!("{check} steady --for 20s --json"),
        )["measures"];
        assert_eq!(measures["unserved_at_end"], 0);
        assert!(
            measures["unserved_us"]["max"].as_u64().unwrap() < max_us,
            "{measures}"
        );
    }
    stdout_of(folder.path(), 0, RUN);
    stdout_of(folder.path(), 0, "verify --data mine");
}

#[test]
fn invalid_timings_are_refused_with_a_data_directory_too() {
    let folder = ignite();
    fs::write(folder.path().join("my.toml"), "timings.takeover = '400ms'").unwrap();
    for command in ["check --data mine", "plan --data mine", RUN] {
        stdout_of(folder.path(), 2, &format!("{command} my.toml"));
    }
}

#[test]
fn slow_start_of_the_driver_costs_no_imported_lease() {
    let folder = ignite();
    fs::write(
        folder.path().join("slow.toml"),
        "network.store-latency = '1400ms'",
    )
    .unwrap();
    let report = stdout_of(folder.path(), 0, "check slow.toml --data mine");
    assert!(
        report.contains("All partitions were served all the time"),
        "{report}"
    );
}

#[test]
#[ignore = "slow"]
fn forecast_of_a_day_allows_for_leases_that_get_older() {
    let folder = ignite();
    fs::write(folder.path().join("day.toml"), "duration = '24h'").unwrap();
    let run = |command: &str| {
        json_of(
            folder.path(),
            0,
            &format!("{command} day.toml --data mine --lease-interval 1m --json"),
        )
    };
    let forecast = run("plan")["storage"]["formats"][1]["bytes_per_day"]
        .as_u64()
        .unwrap();
    let written = run("check")["measures"]["written_bytes"].as_u64().unwrap();
    assert!(
        forecast.abs_diff(written) < written / 50,
        "{forecast} {written}"
    );
}

#[test]
fn expectations_decide_the_exit_code() {
    let crash = "operation = [{ at = '11s', do = 'crash-node' }]";
    // Late renewals and partitions that are never served must not pass for lack of values.
    let late = "operation = [{ at = '10s', do = 'slow-store', delay = '3s', for = '2s' }]";
    let no_driver = "operation = [{ at = '10s', do = 'crash-driver', down = '1h' }]";
    let lag = "operation = [{ at = '10s', do = 'cut', to = 'nodes', for = '9s' }]";
    let never = "network.store-latency = '9s'";
    let folder = folder();
    for (scenario, expectation, error) in [
        (crash, "'unserved', at_most = '6s'", ""),
        (crash, "'unserved', at_most = '4s'", "unserved (max) is 5.5"),
        (crash, "'moves', at_least = 1, at_most = 20", ""),
        (crash, "'moves', at_most = 0", "but must be at most 0"),
        (crash, "'expiries', at_most = 0", ""),
        ("", "'unserved', at_most = 0", ""),
        (
            "",
            "'bytes-per-day', at_least = '0.7MB', at_most = '2MB'",
            "",
        ),
        ("", "'bytes-per-day', at_most = '10kB'", "at most 10.00 kB"),
        (late, "'margin', at_least = '1ms'", "margin (min) is 0 µs"),
        (late, "'margin', at_least = '1.5s', percentile = 50", ""),
        (late, "'expiries', at_most = 0", "expiries (max) is 25,"),
        (lag, "'expiries', at_most = 0", "is 25,"),
        (no_driver, "'margin', at_least = '1ms'", "is 0 µs"),
        (no_driver, "'expiries', at_most = 0", "is 25,"),
        (never, "'unserved', at_most = '30s'", "unserved (max)"),
        (never, "'margin', at_least = '1ms'", "margin (min)"),
    ] {
        let file = format!("{scenario}\nexpect = [{{ measure = {expectation} }}]");
        fs::write(folder.path().join("my.toml"), &file).unwrap();
        let output = leasehold(
            folder.path(),
            "check my.toml --tables 1 --format columnar --for 1m --seeds 2",
        );
        assert_eq!(
            output.code,
            i32::from(!error.is_empty()),
            "{file}\n{output:?}"
        );
        assert!(output.stderr.contains(error), "{file}\n{output:?}");
    }
}

#[test]
#[ignore = "slow"]
fn built_in_scenarios_meet_their_expectations() {
    let folder = folder();
    for scenario in json_of(folder.path(), 0, "scenarios --json")
        .as_array()
        .unwrap()
    {
        let name = scenario["name"].as_str().unwrap();
        let file = stdout_of(folder.path(), 0, &format!("scenarios {name}"));
        // It is meant to end with a violation.
        if name == "beyond-skew" {
            continue;
        }
        fs::write(folder.path().join("my.toml"), file).unwrap();
        let shortened = if ["day", "month"].contains(&name) {
            " --for 2h --allow-unchecked"
        } else {
            ""
        };
        let report = json_of(
            folder.path(),
            0,
            &format!("check my.toml --seeds 1..2{shortened} --json"),
        );
        // A shortened run leaves out operations, so it can only show that no limit was exceeded.
        let result = &report["expectations"][0];
        let is_open = !shortened.is_empty() && result["is_inconclusive"] == true;
        assert!(result["is_met"] == true || is_open, "{name}");
    }
}
