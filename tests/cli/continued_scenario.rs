//! A scenario that `leasehold run` continues after `--for`, a signal or a kill.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use leasehold_daemon::recovery::store_path;
use leasehold_format::model::random::SplitMix64;
use leasehold_metadata::catalog::record::ClusterRecord;
use leasehold_metadata::outages::OutageCause;
use leasehold_metadata::records;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::records::outages::{self, OutageFilter};
use leasehold_metadata::records::scenario::{self, DEFINITION_KEY, PROGRESS_KEY};
use leasehold_metastorage::store::{Metastorage, Range, Transaction};
use leasehold_scenario::{Definition, Progress, Scenario};
use leasehold_stores::backup::BackupWriter;
use leasehold_stores::sled::SledStore;
use leasehold_test_util::wait_until;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::background::BackgroundProcess;
use crate::support::command::{command, json_of, outputs_of, stdout_of};
use crate::support::processes::start_run;

const RUN: &str = "run --speed max --listen 127.0.0.1:0";

/// The built-in scenarios of a few minutes whose outages don't depend on when their faults hit a
/// renewal, or on which node has got leases.
const SHORT_SCENARIOS: [&str; 13] = [
    "clock-step",
    "failover",
    "flapping-node",
    "handover",
    "hot-spot",
    "incidents",
    "lockstep-renewals",
    "one-fast-clock",
    "restart-storm",
    "slow-store",
    "store-stall",
    "unreachable-node",
    "zone-loss",
];

/// A folder with the scenario `my.toml`, for a cluster with few leases.
fn folder_with(scenario: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    write_scenario(folder.path(), scenario);
    folder
}

fn write_scenario(folder: &Path, scenario: &str) {
    let text = format!("tables = 2\npartitions = 3\n{scenario}");
    fs::write(folder.join("my.toml"), text).unwrap();
}

/// The log and the summary of a successful run.
fn run(folder: &Path, flags: &str) -> String {
    outputs_of(folder, 0, &format!("{RUN} {flags}"))
}

fn assert_has(output: &str, part: &str) {
    let unwrapped = output.replace('\n', " ");
    assert!(unwrapped.contains(part), "no `{part}` in:\n{output}");
}

fn open(folder: &Path, data: &str) -> SledStore {
    SledStore::open_existing(store_path(&folder.join(data))).unwrap()
}

fn record(folder: &Path, data: &str) -> ClusterRecord {
    let catalog = read_catalog(&open(folder, data)).unwrap().unwrap();
    catalog.record().clone()
}

fn progress(folder: &Path, data: &str) -> Progress {
    let progress = scenario::read(&open(folder, data), PROGRESS_KEY);
    progress.unwrap().unwrap()
}

/// The causes of the stored outages, oldest first.
fn outage_causes(folder: &Path, data: &str) -> Vec<OutageCause> {
    let list = outages::list(&open(folder, data), &OutageFilter::default(), &[]).unwrap();
    list.outages.iter().map(|outage| outage.cause).collect()
}

/// Asserts that the directories `whole` and `split` have the same cluster, after the same
/// operations.
fn assert_same_result(folder: &Path) {
    let [whole, split] = ["whole", "split"].map(|data| {
        let record = record(folder, data);
        let members = record.members.iter();
        let members: Vec<_> = members.map(|(name, state)| (name.clone(), state)).collect();
        let progress = progress(folder, data);
        (
            (record.version().number, members),
            (record.tables, record.pinned, record.settings.chosen),
            (progress.position, progress.executed, progress.turns),
            (progress.unstarted, progress.upcoming, progress.crashed),
        )
    });
    assert_eq!(whole, split);
}

/// The nodes that went down, in the order of a log.
fn stopped_nodes(log: &str) -> Vec<&str> {
    let lines = log
        .lines()
        .filter_map(|line| line.split_once("node down node="));
    lines.map(|(_, name)| name).collect()
}

#[test]
fn operation_after_the_stop_runs_in_the_next_run() {
    let folder = folder_with(
        "duration = '4m'\noperation = [{ at = '3m', do = 'stall-store', for = '20s' }]",
    );
    let path = folder.path();
    assert_has(&run(path, "my.toml --for 2m"), "no outage");
    let second = run(path, "--for 2m");
    assert_has(&second, "continuing the scenario my.toml at 2m of 4m");
    assert_has(&second, "There was 1 outage");

    let revision = open(path, "leasehold-data").revision().unwrap();
    for flags in ["my.toml", "--log info"] {
        assert_has(&run(path, flags), "my.toml has already ended, after 4m");
    }
    assert_eq!(open(path, "leasehold-data").revision().unwrap(), revision);
    let later = run(path, "--for 30s");
    assert_has(&later, "at 4m (it ended at 4m), after 1 operation");
    assert_has(&later, "no outage");
    assert_has(&run(path, "my.toml --end-operations"), "There was 1 outage");
}

/// A scenario with this number of harmless operations between 10 s and 50 s, latest first.
fn many_operations(count: u64, fields: &str) -> String {
    let operation = |index| {
        let at = 10_000 + index * 40_000 / count;
        format!(
            "[[operation]]\nat = '{at}ms'\ndo = 'slow-link'\ndelay = '1ms'\nfor = '1ms'\n{fields}\n"
        )
    };
    (0..count).rev().map(operation).collect()
}

#[test]
fn progress_of_a_long_scenario_is_small_and_loses_no_operation() {
    let folder = folder_with(&many_operations(1_000, ""));
    let path = folder.path();
    run(path, "my.toml --for 20s");
    let stored = open(path, "leasehold-data").get(PROGRESS_KEY, None);
    assert!(stored.unwrap().unwrap().value.len() < 500);
    assert_eq!(progress(path, "leasehold-data").executed, 250);
    run(path, "--for 1m");
    assert_eq!(progress(path, "leasehold-data").executed, 1_000);
}

#[test]
fn operations_without_an_effect_between_them_share_a_write_of_the_progress() {
    let folder = folder_with(&many_operations(1_000, "every = '1h'"));
    let path = folder.path();
    run(path, "my.toml --for 1m");
    assert_eq!(progress(path, "leasehold-data").executed, 1_000);
    let stored = open(path, "leasehold-data").get(PROGRESS_KEY, None);
    let writes = stored.unwrap().unwrap().version;
    assert!(writes < 200, "{writes}");
}

/// The scenario `month` in 30 minutes: a day becomes a minute, and the frequent operations come
/// every few seconds.
fn shortened_month() -> String {
    let mut month = Scenario::parse(include_str!("../../sims/month.toml")).unwrap();
    let shorten = |time: Duration| time / if time.as_secs() < 86_400 { 60 } else { 1_440 };
    month.duration = month.duration.map(shorten);
    for operation in &mut month.operations {
        operation.at = shorten(operation.at);
        operation.every = operation.every.map(shorten);
        operation.down = operation.down.min(Some(Duration::from_secs(10)));
    }
    month.to_toml().unwrap()
}

/// Runs the directory `split` for at least this cluster time, and then sends a signal.
fn interrupt(folder: &Path, flags: &str, seconds: u64, signal: &str) {
    // The limited speed leaves time to send the signal long before the end.
    let arguments = format!("run --speed 100 --listen 127.0.0.1:0 --data split {flags}");
    let mut process = BackgroundProcess::start(command(folder, &arguments).stdout(Stdio::null()));
    let instance = process.wait_for_instance(&folder.join("split"));
    wait_until("the time has passed", || {
        let response = ureq::get(format!("{}/v1/status", instance.url)).call();
        let status: Value = response.unwrap().body_mut().read_json().unwrap();
        status["elapsed_ms"].as_u64().unwrap() >= seconds * 1_000
    });
    if signal == "KILL" {
        process.kill();
    } else {
        process.signal(signal);
        process.wait();
    }
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
#[cfg_attr(unix, ignore = "slow")]
fn interrupted_month_has_the_tables_nodes_and_operations_of_a_whole_one() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    fs::write(path.join("month.toml"), shortened_month()).unwrap();
    let first = "month.toml --tables 10 --partitions 2 --nodes 4";
    run(path, &format!("{first} --data whole"));

    let seed = u64::from(std::process::id());
    println!("the moments have the seed {seed}");
    let mut random = SplitMix64::new(seed);
    let mut seconds = || 1 + random.below(60);
    interrupt(path, first, seconds(), "KILL");
    interrupt(path, "month.toml", seconds(), "INT");
    // This run adds the fifth node.
    run(path, &format!("--data split --for {}s", 900 + seconds()));
    interrupt(path, first, seconds(), "KILL");
    interrupt(path, "--log error", seconds(), "KILL");
    assert_has(&run(path, "month.toml --data split"), "of 30m, after ");

    assert_same_result(path);
    let record = record(path, "split");
    assert_eq!((record.tables.last_id, record.members.count()), (70, 5));
    stdout_of(path, 0, "verify --data split");
}

/// Runs a built-in scenario for 4 minutes, once in one piece, and once for each stop. Asserts that
/// the runs leave the same cluster, and that no stop adds an outage to the log.
fn assert_stops_leave_no_trace(name: &str, stops: &[u64]) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let first = format!("{name} --tables 4 --log error");
    run(path, &format!("{first} --data whole --for 240s"));
    let whole = outage_causes(path, "whole");
    for stop in stops {
        println!("{name} stops after {stop} s");
        run(path, &format!("{first} --data split --for {stop}s"));
        let second = run(
            path,
            &format!("--log error --data split --for {}s", 240 - stop),
        );
        // A fault that ends early changes what follows, and the run says so.
        if !second.replace('\n', " ").contains("ends early") {
            assert_same_result(path);
            assert_eq!(outage_causes(path, "split"), whole);
        }
        fs::remove_dir_all(path.join("split")).unwrap();
    }
}

#[test]
fn stop_adds_no_outage_to_the_log() {
    assert_stops_leave_no_trace("slow-store", &[17, 93]);
    assert_stops_leave_no_trace("failover", &[120]);
}

#[test]
#[ignore = "slow"]
fn stop_adds_no_outage_to_the_log_of_a_short_built_in_scenario() {
    for name in SHORT_SCENARIOS {
        assert_stops_leave_no_trace(name, &[17, 47, 93, 120, 151]);
    }
}

#[test]
fn run_without_a_scenario_keeps_its_clients_until_it_says_otherwise() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let requests = || {
        let definition: Option<Definition> =
            scenario::read(&open(path, "leasehold-data"), DEFINITION_KEY).unwrap();
        definition.unwrap().settings.get("requests").cloned()
    };
    run(path, "--tables 2 --requests 200 --for 10s");
    // This flag is refused without clients.
    let second = run(path, "--balance load --for 10s");
    assert!(!second.contains("scenario"), "{second}");
    assert_eq!(requests(), Some(200.into()));
    let third = run(path, "--requests 100 --for 1s");
    assert_has(&third, "changing requests from 200 to 100");
    let last = run(path, "steady --tables 2 --for 1s");
    assert_has(&last, "going back to the default of requests");
    assert_eq!(requests(), None);
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn faults_from_http_continue_like_those_of_a_scenario() {
    for scenario in ["", "steady "] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path();
        let arguments = format!("run {scenario}--tables 2 --listen 127.0.0.1:0");
        let (mut process, url, _) = start_run(&mut command(path, &arguments));
        for operation in [
            r#"{"do": "crash-node", "node": "node2"}"#,
            r#"{"do": "pause-node", "node": "node3", "for": "1h"}"#,
        ] {
            ureq::post(format!("{url}/v1/operations"))
                .send(operation)
                .unwrap();
        }
        let step = r#"{"do": "step-clock", "target": "driver1", "step": "1h"}"#;
        let refused = ureq::post(format!("{url}/v1/operations")).send(step);
        assert!(matches!(refused, Err(ureq::Error::StatusCode(400))));
        process.kill();

        let second = run(path, "--for 20s");
        assert_has(&second, "still down after `crash-node`: node2");
        assert_has(&second, "`pause-node node3 for 1h` was going on");
        assert!(!stdout_of(path, 0, "leases --json").contains("node2"));
        let third = run(path, "--end-operations --for 1s");
        assert_has(&third, "starting again after `crash-node`: node2");
        assert!(!run(path, "--for 1s").contains("crash-node"));
    }
}

/// A kill leaves the store as it was at one of its revisions.
#[test]
fn command_runs_once_after_a_kill_at_any_revision() {
    // With these clocks, the stored time is often ahead of the operations.
    let folder = folder_with(
        "duration = '10s'\nheal = '3s'\nclock-skew = '400ms'\nstore-latency = '30ms'\noperation = [\n\
         { at = '1s', every = '1s', do = 'create-tables' },\n\
         { at = '0s', on = 'active', after = '1500ms', do = 'create-tables', count = 2 }]",
    );
    let path = folder.path();
    run(path, "my.toml --data whole");
    let whole = open(path, "whole");
    let first = whole.get(PROGRESS_KEY, None).unwrap().unwrap();
    let revisions = first.create_revision..whole.revision().unwrap();
    let mut unanswered = BTreeSet::new();
    for revision in revisions {
        let data = format!("killed-{revision}");
        let mut backup = BackupWriter::new(Vec::new(), revision).unwrap();
        let all = Range {
            at: Some(revision),
            ..Range::default()
        };
        for entry in whole.range(&all).unwrap() {
            backup.add(&entry).unwrap();
        }
        fs::write(path.join("saved"), backup.finish().unwrap().1).unwrap();
        stdout_of(path, 0, &format!("restore saved --data {data}"));
        unanswered.extend(progress(path, &data).commands.iter().map(|sent| sent.id));
        let log = run(path, &format!("--data {data}"));
        let tables = record(path, &data).tables.last_id;
        assert_eq!(tables, 6, "revision {revision}: {log}");
    }
    assert_eq!(unanswered.len(), 3);
}

#[test]
fn operations_keep_their_order_and_their_targets() {
    let folder = folder_with(
        "duration = '3m'\nheal = '170s'\nnode-names = ['west', 'east', 'north', 'south']\nnodes = 4\n\
         lease-interval = '4s'\noperation = [\n\
         { at = '30s', every = '20s', do = 'restart-node', down = '1s' },\n\
         { at = '10s', every = '40s', do = 'resign' },\n\
         { at = '12s', do = 'add-node', node = 'center' },\n\
         { at = '15s', do = 'scale-timings', percent = 200 },\n\
         { at = '20s', do = 'remove-node', node = 'east' },\n\
         { at = '63s', every = '20s', do = 'move-assignments', for = '1s' },\n\
         { at = '100s', do = 'pause-node', node = 'east' },\n\
         { at = '105s', on = 'takeover', do = 'create-tables' },\n\
         { at = '140s', do = 'scale-timings', percent = 150 }]",
    );
    let path = folder.path();
    let command = "my.toml --lease-interval 4s --log info";
    let whole = run(path, &format!("{command} --data whole"));
    let mut split = String::new();
    for length in ["45s", "5s", "57s", "10s", "63s"] {
        split += &run(path, &format!("{command} --data split --for {length}"));
    }
    assert!(!split.contains("changing"), "{split}");
    assert!(stopped_nodes(&whole).len() > 5, "{whole}");
    assert_eq!(stopped_nodes(&whole), stopped_nodes(&split));
    assert_same_result(path);
}

#[test]
fn fault_ends_with_its_run_but_a_crashed_node_stays_down() {
    let folder = folder_with(
        "clock-skew = '70ms'\noperation = [{ at = '10s', do = 'crash-node', node = 'node2' },\n\
         { at = '11s', do = 'pause-node', node = 'node1', for = '1s' },\n\
         { at = '25s', do = 'stall-store', for = '1h' },\n\
         { at = '1m', do = 'start-node', node = 'node2' }]",
    );
    let path = folder.path();
    run(path, "my.toml --for 40s");
    let second = run(path, "--for 15s");
    assert_has(&second, "`stall-store for 1h` was going on");
    assert_has(&second, "still down after `crash-node`: node2");
    assert_has(&second, "6 of 6 partitions served");
    assert!(!second.contains("pause-node"), "{second}");
    let leases = stdout_of(path, 0, "leases --json");
    assert!(leases.contains("node1") && !leases.contains("node2"));

    let third = run(path, "--for 10s");
    assert!(!third.contains("was going on"), "{third}");
    assert!(progress(path, "leasehold-data").crashed.is_empty());
}

#[test]
fn operation_at_the_position_waits_for_the_new_driver() {
    let folder = folder_with(
        "duration = '1m'\noperation = [{ at = '20s', do = 'restart-driver' },\n\
         { at = '1s', on = 'active', do = 'create-tables' }]",
    );
    let path = folder.path();
    run(path, "my.toml --for 20s");
    // Only the restart triggers the second operation, when the driver is back after 10 s.
    assert_has(&run(path, "--for 5s --log info"), "driver down");
    assert_eq!(record(path, "leasehold-data").tables.last_id, 2);
}

#[test]
fn interruption_does_not_let_leases_expire() {
    for flags in ["--drivers 2", "--model ignite-3"] {
        let folder = folder_with("duration = '1m'");
        run(folder.path(), &format!("my.toml {flags} --for 19900ms"));
        let starts = || {
            let state = records::read(&open(folder.path(), "leasehold-data"), None);
            let state = state.unwrap().unwrap();
            Vec::from_iter(state.batch().leases().map(|lease| lease.start))
        };
        let before = starts();
        // These runs stop just before a renewal.
        for length in ["2300ms", "2400ms", "2450ms", "10s"] {
            run(folder.path(), &format!("--for {length}"));
        }
        assert_eq!(starts(), before, "{flags}");
    }
}

#[test]
fn changed_file_is_not_continued_and_another_scenario_replaces_it() {
    let scenario = "duration = '1m'\noperation = [{ at = '50s', do = 'create-tables' }]";
    let folder = folder_with(scenario);
    let path = folder.path();
    run(path, "my.toml --for 10s");
    write_scenario(path, &format!("# a comment\n{scenario}"));
    assert_has(&run(path, "./my.toml --for 10s"), "at 10s of 1m");

    write_scenario(path, &scenario.replace("50s", "1s"));
    let refusal = outputs_of(path, 2, &format!("{RUN} my.toml"));
    assert_has(&refusal, "it has changed since it was started");
    assert_has(&refusal, "add --end-operations");
    assert_has(&run(path, "--for 10s"), "warning: ./my.toml has changed");
    assert_eq!(record(path, "leasehold-data").tables.last_id, 2);

    stdout_of(path, 0, "backup saved");
    stdout_of(path, 0, "restore saved --data restored");
    fs::remove_file(path.join("my.toml")).unwrap();
    assert_has(&run(path, "--data restored"), "at 30s of 1m");
    assert_eq!(record(path, "restored").tables.last_id, 3);

    let other = run(path, "steady --tables 2 --partitions 3 --for 1m");
    assert_has(&other, "./my.toml at 30s: its remaining operations are");
    assert_eq!(record(path, "leasehold-data").tables.last_id, 2);
}

#[test]
fn operations_of_a_settings_file_continue_while_its_settings_change() {
    let operations = "operation = [{ at = '5s', do = 'create-tables' }]";
    let folder = folder_with(operations);
    let path = folder.path();
    run(path, "--config my.toml --for 10s");
    write_scenario(path, &format!("retain = '1h'\n{operations}"));
    let second = run(path, "--config my.toml --for 10s");
    assert_has(&second, "changing retain from 10m to 1h");
    assert_eq!(record(path, "leasehold-data").tables.last_id, 3);
    write_scenario(path, &operations.replace("5s", "6s"));
    assert_has(
        &outputs_of(path, 2, &format!("{RUN} --config my.toml --for 1s")),
        "it has changed",
    );
}

#[test]
fn summary_says_where_the_scenario_is_and_when_it_has_ended() {
    let folder = folder_with("duration = '1m'");
    let folder = folder.path();
    assert_has(
        &run(folder, "my.toml --for 20s"),
        "The scenario is at 20s of 1m.",
    );
    assert_has(&run(folder, "--for 15s"), "The scenario is at 35s of 1m.");
    assert_has(&run(folder, "my.toml"), "The scenario has ended.");
    let summary = json_of(folder, 0, "run --listen 127.0.0.1:0 --json");
    assert_eq!(summary["scenario"]["has_ended"], true);
    assert_eq!(summary["elapsed_ms"], 0);
}

#[test]
fn damaged_position_is_found_and_can_be_ended() {
    let folder = folder_with("duration = '1m'");
    let path = folder.path();
    run(path, "my.toml --for 10s");
    let junk = Transaction::put(PROGRESS_KEY, b"junk!".to_vec());
    open(path, "leasehold-data").invoke(junk).unwrap();
    assert_has(&stdout_of(path, 1, "verify"), "scenario/progress");
    assert_has(
        &outputs_of(path, 1, &format!("{RUN} --for 1s")),
        "add --end-operations",
    );
    run(path, "--end-operations --for 1s");
    assert!(!run(path, "--for 1s").contains("scenario"));
}

#[test]
fn added_operations_are_stored_and_happen_once() {
    for scenario in ["--tables 2", "my.toml", "--config my.toml"] {
        let folder = folder_with("operation = [{ at = '5s', do = 'resign' }]");
        let path = folder.path();
        let flags = format!("{scenario} --do create-tables --do create-tables+at+1m+every+1h");
        run(path, &format!("{flags} --for 61s"));
        for flags in [flags.as_str(), scenario, ""] {
            assert_has(
                &run(path, &format!("{flags} --for 61s")),
                "continuing the scenario",
            );
        }
        assert_eq!(record(path, "leasehold-data").tables.last_id, 4);

        let other = format!("{scenario} --do restart-node+at+20s --for 1m");
        let refusal = outputs_of(path, 2, &format!("{RUN} {other}"));
        assert_has(&refusal, "--do can't add to the stored scenario");
        let replaced = run(path, &format!("{other} --end-operations --change-cluster"));
        assert_has(&replaced, "There was 1 outage");
    }
}

#[test]
fn added_operation_finds_the_nodes_of_the_stored_cluster() {
    let folder = folder_with("node-names = ['west', 'east', 'north']");
    let path = folder.path();
    run(path, "my.toml --for 10s");
    assert_has(&run(path, "--do crash-node+east --for 1m"), "1 outage");
    // No operation remains, so others may follow.
    assert_has(&run(path, "--do crash-node+west --for 1m"), "1 outage");
}

#[test]
fn run_and_check_refuse_the_same_operations() {
    let folder = tempfile::tempdir().unwrap();
    for operation in [
        "kill-node",
        "crash-node+node9",
        "start-node",
        "hotspot",
        "resign+at+2m",
    ] {
        let flags = format!("--tables 1 --for 1m --do {operation}");
        let [run, check] =
            [RUN, "check"].map(|command| outputs_of(&folder, 2, &format!("{command} {flags}")));
        assert_eq!(run, check);
    }
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
}

#[test]
fn suggested_check_has_the_added_operations() {
    let folder = folder_with("clock-bound = '5s'\ndrivers = 2");
    let path = folder.path();
    let flags = "--config my.toml --do step-clock+driver1+step+3s+at+11m --for 12m";
    assert_has(
        &run(path, flags),
        "leasehold check --config my.toml --tables 2 --partitions 3 --drivers 2 \
         --do 'step-clock driver1 step 3s at 11m' --for 21m",
    );
}

#[test]
fn scenario_whose_faults_end_has_the_length_that_check_gives_it() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let checked = json_of(path, 0, "check cut-off-holder --json")["cluster_us"].as_u64();
    let summary = json_of(path, 0, &format!("{RUN} cut-off-holder --for 1m --json"));
    assert_eq!(
        summary["scenario"]["duration_ms"],
        checked.unwrap().div_ceil(1_000_000) * 1_000
    );
    let rest = run(path, "");
    assert_has(&rest, "The scenario has ended.");
    assert!(!rest.contains("will not end"), "{rest}");
    assert_has(&run(path, "cut-off-holder"), "has already ended");
}

#[test]
fn each_built_in_scenario_has_an_end() {
    let list = json_of(".", 0, "scenarios --json");
    let scenarios = list.as_array().unwrap().iter();
    for scenario in scenarios.filter(|scenario| scenario["commands"][0] == "run") {
        let name = scenario["name"].as_str().unwrap();
        let command = format!("{RUN} {name} --tables 4 --store memory --for 1s --json");
        let summary = json_of(".", 0, &command);
        assert!(summary["scenario"]["duration_ms"].is_u64(), "{name}");
    }
}

#[test]
fn run_without_an_end_says_so() {
    let arguments = "run --listen 127.0.0.1:0 --store memory --tables 1 --do resign";
    let process = BackgroundProcess::start(command(".", arguments).stdout(Stdio::null()));
    process.wait_for_log("will not end by itself");
}
