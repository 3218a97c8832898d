//! `leasehold outages`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, DurationExt};
use leasehold_metadata::outages::Outage;
use leasehold_sim::START_TIME;
use leasehold_test_util::{eventually, wait_until};
use serde_json::{Value, json};
use tempfile::tempdir;

use crate::support::background::BackgroundProcess;
use crate::support::command::{command, json_of, leasehold, outputs_of, stdout_of};
use crate::support::reports::{assert_fits_80_columns, column};

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data");

fn numbers(folder: &Path, arguments: &str) -> Value {
    column(
        &json_of(folder, 0, &format!("{arguments} --json"))["outages"],
        "number",
    )
}

#[test]
fn new_cluster_at_full_speed_has_the_same_outages_whenever_it_starts() {
    let durations = || {
        let folder = tempdir().unwrap();
        let run = ["run", "incidents", "--speed=max", "--listen=127.0.0.1:0"];
        stdout_of(folder.path(), 0, &run);
        let report = json_of(folder.path(), 0, "outages --json");
        let outages = report["outages"].as_array().unwrap().iter();
        outages
            .map(|outage| outage["to_ms"].as_u64().unwrap() - outage["from_ms"].as_u64().unwrap())
            .collect::<Vec<_>>()
    };
    let first = durations();
    assert_eq!(first.len(), 3);
    assert_eq!(first, durations());
}

/// One fault of each kind that `run` can inject, and that lets partitions lose their server.
const SINGLE_FAULTS: &[&str] = &[
    "do = 'crash-node', node = 'node2'",
    "do = 'restart-node', node = 'node2', down = '1s'",
    "do = 'restart-storm', node = 'node2', down = '1s', count = 3",
    "do = 'stop-node', node = 'node2'",
    "do = 'rolling-restart', down = '2s'",
    "do = 'pause-node', node = 'node2', for = '700ms'",
    "do = 'pause-node', node = 'node2', for = '10s'",
    "do = 'freeze-node', node = 'node2', for = '10s'",
    "do = 'slow-node', node = 'node2', delay = '4s', for = '10s'",
    "do = 'fail-service', node = 'node2', for = '10s'",
    "do = 'partition', from = 'node1', to = 'all', for = '10s'",
    "do = 'cut', from = 'node1', to = 'all', for = '10s'",
    "do = 'cut', from = 'all', to = 'node1', for = '10s'",
    "do = 'clog', from = 'all', to = 'node1', for = '10s'",
    "do = 'slow-link', from = 'active', to = 'nodes', delay = '6s', for = '10s'",
    "do = 'wrong-clock', target = 'node2', step = '3s', for = '10s'",
    "do = 'stall-store', for = '10s'",
    "do = 'slow-store', delay = '4s', for = '10s'",
    "do = 'fill-store', for = '10s'",
    "do = 'block-batches', for = '10s'",
    "do = 'restart-driver', down = '10s'",
    "do = 'crash-driver', down = '10s'",
    "do = 'pause-driver', for = '10s'",
    "do = 'freeze-driver', for = '10s'",
];

/// The two commands draw other delays for the store, so their times differ by some milliseconds.
const MAX_DIFFERENCE_MS: u64 = 100;

/// Asserts that the summary of `run`, `outages` and `check` agree about a fault at 30 s, in a run
/// that ends after `seconds`. Returns the number of outages.
fn assert_same_outages(fault: &str, seconds: u64) -> usize {
    let folder = tempdir().unwrap();
    let path = folder.path();
    let scenario =
        format!("duration = '{seconds}s'\ntables = 4\noperation = [{{ at = '30s', {fault} }}]");
    fs::write(path.join("fault.toml"), scenario).unwrap();
    let summary = json_of(
        path,
        0,
        "run fault.toml --speed=max --listen=127.0.0.1:0 --json",
    );
    let listed = json_of(path, 0, "outages --json");
    let checked = json_of(path, 0, "check fault.toml --json --allow-unchecked");
    let [of_run, of_check] = [&listed, &checked]
        .map(|report| serde_json::from_value::<Vec<Outage>>(report["outages"].clone()).unwrap());
    let context = format!("{fault}\nrun: {of_run:#?}\ncheck: {of_check:#?}");
    assert_eq!(summary["outages"], of_run.len(), "{context}");
    assert_eq!(of_run.len(), of_check.len(), "{context}");

    // A run begins at the time of the machine. Its first batch is stored just before the first
    // partition is served.
    let first_batch_ms = &json_of(path, 0, "sizes --json")["summary"]["first_time"];
    let first_served_us = &checked["measures"]["first_served_us"]["min"];
    let run_start = ClusterTime::from_millis(first_batch_ms.as_u64().unwrap())
        - Duration::from_millis(first_served_us.as_u64().unwrap() / 1_000);
    let times_ms = |outage: &Outage, start: ClusterTime| {
        let end = start + Duration::from_secs(seconds);
        [outage.from - start, outage.duration(end)].map(DurationExt::millis)
    };
    let mut longest_ms = 0;
    for (run, check) in of_run.iter().zip(&of_check) {
        assert!(run.is_measured, "{context}");
        let facts = |outage: &Outage| (outage.partitions, outage.cause, outage.to.is_some());
        assert_eq!(facts(run), facts(check), "{context}");
        let checked_ms = times_ms(check, START_TIME);
        for (run_ms, check_ms) in times_ms(run, run_start).into_iter().zip(checked_ms) {
            assert!(run_ms.abs_diff(check_ms) <= MAX_DIFFERENCE_MS, "{context}");
        }
        longest_ms = longest_ms.max(checked_ms[1]);
    }
    // This figure of `check` is measured for each partition, apart from its list of outages.
    let unserved_ms = checked["measures"]["unserved_us"]["max"]
        .as_u64()
        .unwrap_or(0)
        / 1_000;
    for other_ms in [summary["longest_outage_ms"].as_u64().unwrap(), unserved_ms] {
        assert!(
            other_ms.abs_diff(longest_ms) <= MAX_DIFFERENCE_MS,
            "{other_ms} ms, {context}"
        );
    }
    of_run.len()
}

#[test]
fn run_and_check_have_the_same_outages_for_each_kind_of_fault() {
    let counts = SINGLE_FAULTS
        .iter()
        .map(|fault| assert_same_outages(fault, 70));
    assert!(counts.filter(|count| *count > 0).count() >= 18);
}

#[test]
fn run_that_stops_before_the_driver_notices_a_crash_has_its_outage() {
    assert_eq!(assert_same_outages("do = 'crash-node'", 32), 1);
}

#[test]
fn step_of_a_clock_interrupts_a_node_only_until_it_has_measured_the_time() {
    let folder = tempdir().unwrap();
    let fault = "wrong-clock+node2+step+10s+for+20s+at+20s";
    let command = format!("check --tables 4 --for 1m --json --do {fault}");
    let outage = &json_of(folder.path(), 0, &command)["outages"][0];
    let since_start = |name: &str| outage[name].as_u64().unwrap() - START_TIME.millis();
    assert_eq!(since_start("from_ms"), 20_000);
    assert!(since_start("to_ms") < 20_050, "{outage}");
}

#[test]
fn frozen_driver_is_not_taken_for_a_restart_of_the_nodes() {
    let folder = tempdir().unwrap();
    let fault = "check --tables 2 --for 1m --json --do";
    let mut arguments: Vec<_> = fault.split(' ').collect();
    arguments.push("freeze-driver at 20s for 10s");
    let report: Value = serde_json::from_str(&stdout_of(folder.path(), 0, &arguments)).unwrap();
    assert_eq!(
        column(&report["recorded_outages"], "cause"),
        json!(["wrong-clock"])
    );
    assert_eq!(column(&report["outages"], "cause"), json!(["no-driver"]));
}

#[test]
fn night_has_three_outages_that_can_be_selected_and_explained() {
    let folder = tempdir().unwrap();
    let (path, night) = (folder.path(), format!("{DATA}/faults/night.toml"));
    let run = [
        "run",
        &night,
        "--speed=max",
        "--for=45m",
        "--log=info",
        "--listen=127.0.0.1:0",
    ];
    let log = leasehold(path, &run).both_outputs();
    assert!(log.contains("\nThere were 3 outages."), "{log}");
    for line in (1..=3).flat_map(|number| {
        [
            format!("outage {number} began"),
            format!("outage {number} ended"),
        ]
    }) {
        assert_eq!(log.matches(&line).count(), 1, "{log}");
    }
    // The batches of the outages are compacted by now.
    let outages = &json_of(path, 0, "outages --json")["outages"];
    let causes = json!(["node-lost", "store-unavailable", "node-lost"]);
    assert_eq!(column(outages, "cause"), causes);
    assert_eq!(outages[0]["nodes"], json!(["node2"]));
    assert_eq!(outages[1]["partitions"], 5_000);

    assert_eq!(numbers(path, "outages --node node1"), json!([2, 3]));
    assert_eq!(numbers(path, "outages --since 30m --until 22m"), json!([2]));
    assert_eq!(numbers(path, "outages table/7"), json!([1, 2, 3]));
    assert_eq!(numbers(path, "outages table/201/0"), json!([]));

    let details = json_of(path, 0, "outages --explain 1 --json");
    let steps = column(&details["timeline"], "step");
    let steps: Vec<_> = steps.as_array().unwrap().iter().collect();
    let end = ["node-left", "lease-expired", "skew-over", "served"];
    assert_eq!(steps[steps.len() - end.len()..], end);
    let tables = details["tables"].as_array().unwrap().iter();
    let partitions = tables.map(|table| table["partitions"].as_u64().unwrap());
    assert_eq!(details["partitions"], partitions.sum::<u64>());
    let text =
        stdout_of(path, 0, &["outages", "--explain", "1"]) + &stdout_of(path, 0, &["outages"]);
    assert!(text.contains("max-skew = 500ms"), "{text}");
    assert_fits_80_columns(&text);

    assert!(outputs_of(path, 1, &["outages", "--explain", "4"]).contains("not stored"));
    outputs_of(path, 2, &["outages", "--since", "1m", "--until", "2m"]);
    outputs_of(path, 2, &["outages", "table"]);
    outputs_of(path, 2, &["outages", "--node", "nodeX"]);
    let text = leasehold(path, &["outages", "table/201"]).both_outputs();
    assert!(text.contains("table/201 has no lease"), "{text}");
    let text = leasehold(path, &["outages", "table/7", "--since", "1s"]).both_outputs();
    assert_eq!(text, "No recorded outage matches.\n");
    stdout_of(path, 0, &["verify"]);
}

#[test]
fn open_outage_survives_kill_and_ends_in_a_later_run() {
    let folder = tempdir().unwrap();
    let path = folder.path();
    // A replacement of the node would end the outage after some real seconds.
    let scenario = "tables = 4\nreplicas = 1\nreplace-after = 'never'\n\
                    operation = [{ at = '10s', do = 'crash-node' }]";
    fs::write(path.join("crash.toml"), scenario).unwrap();
    let run = ["run", "crash.toml", "--speed=20", "--listen=127.0.0.1:0"];
    let mut process = BackgroundProcess::start(&mut command(path, &run));
    process.wait_for_instance(&path.join("leasehold-data"));
    // The outage is stored long before it gets this cause.
    let open = eventually("the outage is listed", || {
        let outage = json_of(path, 0, "outages table/1 --json")["outages"][0].clone();
        (outage["cause"] == "no-replica")
            .then_some(outage)
            .ok_or("not yet")
    });
    assert_eq!(open["to_ms"], Value::Null);
    assert!(stdout_of(path, 0, &["outages", "--explain", "1"]).contains("so far"));
    process.kill();

    // The crashed node stays down for as long as its scenario continues.
    let run = "run --speed=max --for=1m --listen=127.0.0.1:0";
    for (flags, has_ended) in [("", false), ("--end-operations", true)] {
        stdout_of(path, 0, &format!("{run} {flags}"));
        let outages = &json_of(path, 0, "outages --json")["outages"];
        assert_eq!(column(outages, "from_ms"), json!([open["from_ms"]]));
        assert_eq!(outages[0]["to_ms"].is_u64(), has_ended, "{outages}");
    }
}

#[test]
fn driver_that_becomes_active_finds_the_cause_of_a_listed_outage() {
    let folder = tempdir().unwrap();
    let path = folder.path();
    let scenario = "cluster = { tables = 4 }
        operation = [
            { at = '10s', do = 'stall-store', for = '1m' },
            { at = '11s', do = 'restart-driver', down = '1s' },
        ]";
    fs::write(path.join("away.toml"), scenario).unwrap();
    let run = "run away.toml --speed=50 --for=90s --listen=127.0.0.1:0";
    stdout_of(path, 0, run);
    let outages = &json_of(path, 0, "outages --json")["outages"];
    assert_eq!(column(outages, "cause"), json!(["store-unavailable"]));
}

#[test]
fn outage_that_no_driver_can_record_is_listed_and_survives_kill() {
    let folder = tempdir().unwrap();
    let path = folder.path();
    let scenario =
        "[cluster]\ntables = 4\n[[operation]]\nat = '10s'\ndo = 'restart-driver'\ndown = '9d'";
    fs::write(path.join("down.toml"), scenario).unwrap();
    let run = ["run", "down.toml", "--speed=50", "--listen=127.0.0.1:0"];
    let mut process = BackgroundProcess::start(&mut command(path, &run));
    process.wait_for_instance(&path.join("leasehold-data"));
    let outage = eventually("the outage is listed", || {
        let outage = json_of(path, 0, "outages --json")["outages"][0].clone();
        outage.is_object().then_some(outage).ok_or("not yet")
    });
    let found = ["cause", "partitions", "to_ms"].map(|name| outage[name].clone());
    assert_eq!(found, [json!("no-driver"), json!(100), Value::Null]);

    // It is stored before the next time in the status.
    let shown = || stdout_of(path, 0, &["outages"]);
    let first = shown();
    wait_until("cluster time advances", || shown() != first);
    process.kill();
    stdout_of(
        path,
        0,
        &["run", "--speed=max", "--for=1m", "--listen=127.0.0.1:0"],
    );
    let outages = &json_of(path, 0, "outages --json")["outages"];
    assert_eq!(column(outages, "from_ms"), json!([outage["from_ms"]]));
    let duration_ms = outages[0]["to_ms"].as_u64().unwrap() - outage["from_ms"].as_u64().unwrap();
    assert!(duration_ms > 2_000, "{outages}");
}

#[test]
fn outage_of_the_store_keeps_its_duration_and_cause_after_kill() {
    let folder = tempdir().unwrap();
    let path = folder.path();
    let scenario = "cluster = { tables = 4 }
        operation = [{ at = '10s', do = 'stall-store', for = '9d' }]";
    fs::write(path.join("away.toml"), scenario).unwrap();
    let run = ["run", "away.toml", "--speed=100", "--listen=127.0.0.1:0"];
    let mut process = BackgroundProcess::start(&mut command(path, &run));
    process.wait_for_instance(&path.join("leasehold-data"));
    let has_lasted = |minutes: std::ops::Range<u32>| {
        let table = stdout_of(path, 0, &["outages"]);
        minutes
            .into_iter()
            .any(|minute| table.contains(&format!(">{minute}m")))
    };
    wait_until("it has lasted 4 minutes", || has_lasted(4..60));
    process.kill();
    assert!(has_lasted(1..60));

    stdout_of(
        path,
        0,
        &["run", "--speed=max", "--for=1m", "--listen=127.0.0.1:0"],
    );
    let outage = &json_of(path, 0, "outages --json")["outages"][0];
    let duration_ms = outage["to_ms"].as_u64().unwrap() - outage["from_ms"].as_u64().unwrap();
    assert!(duration_ms > 60_000, "{outage}");
    assert_eq!(outage["cause"], "store-unavailable");
}

/// The periods in which any group was not served: begin, end and groups.
fn true_incidents(truth: &Value) -> Vec<(u64, u64, BTreeSet<&str>)> {
    let time = |period: &Value, name| period[name].as_u64().unwrap();
    let mut periods: Vec<_> = truth["unserved"].as_array().unwrap().iter().collect();
    periods.sort_by_key(|period| time(period, "from_ms"));
    let mut incidents: Vec<(u64, u64, BTreeSet<&str>)> = Vec::new();
    for period in periods {
        let (from, to) = (time(period, "from_ms"), time(period, "to_ms"));
        if incidents.last().is_none_or(|last| last.1 < from) {
            incidents.push((from, to, BTreeSet::new()));
        }
        let last = incidents.last_mut().unwrap();
        last.1 = last.1.max(to);
        last.2.insert(period["group"].as_str().unwrap());
    }
    incidents
}

#[test]
fn histories_of_ignite_have_their_true_outages() {
    let histories = [
        ("driver-change", "no-driver"),
        ("driver-pause", "no-driver"),
        ("graceful-rolling-restart", "node-lost"),
        ("lost-offer", "offer-unanswered"),
        ("node-crash", "node-lost"),
        ("slow-store", "store-slow"),
        ("steady", ""),
        ("stop-prolongation", "lease-moved"),
        ("table-creation", ""),
    ];
    for (name, cause) in histories {
        let (folder, file) = (
            tempdir().unwrap(),
            format!("{DATA}/ignite/histories/{name}"),
        );
        let truth = fs::read(format!("{file}.truth.json")).unwrap();
        let truth = serde_json::from_slice(&truth).unwrap();
        let incidents = true_incidents(&truth);
        fs::copy(format!("{file}.ldb.txt"), folder.path().join("dump")).unwrap();
        let imported = json_of(folder.path(), 0, "import dump --json");
        assert_eq!(imported["outages"], incidents.len(), "{name}");
        let outages = json_of(folder.path(), 0, "outages --json");
        for (outage, (from, to, groups)) in
            outages["outages"].as_array().unwrap().iter().zip(incidents)
        {
            let time = |name| outage[name].as_u64().unwrap();
            assert_eq!(outage["cause"], cause, "{name}");
            assert_eq!(outage["partitions"], groups.len(), "{name}");
            assert!(time("to_ms").abs_diff(to) < 1_000, "{name}: {outage}");
            let is_begin_true = time("from_ms").abs_diff(from) < 100;
            let is_lower_bound = outage["at_least"] == true && time("from_ms") > from;
            assert!(is_begin_true || is_lower_bound, "{name}: {outage}");
        }
    }
}

#[test]
fn missing_lines_of_a_dump_are_no_outage() {
    let dump = fs::read_to_string(format!("{DATA}/ignite/histories/steady.ldb.txt")).unwrap();
    let lines: Vec<_> = dump.split_inclusive('\n').collect();
    let (start, end) = (&lines[..lines.len() - 20], &lines[lines.len() - 4..]);
    let folder = tempdir().unwrap();
    fs::write(folder.path().join("dump"), [start, end].concat().concat()).unwrap();
    let text = leasehold(folder.path(), &["import", "dump"]).both_outputs();
    assert!(text.contains("1 interval without a batch"), "{text}");
    assert_eq!(numbers(folder.path(), "outages"), json!([]));
}
