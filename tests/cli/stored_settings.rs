//! The settings of a data directory, and how files and flags override them.

use std::fs;
use std::path::Path;

use leasehold_daemon::recovery::store_path;
use leasehold_format::model::time::ClusterTime;
use leasehold_metadata::catalog::record::ClusterRecord;
use leasehold_metadata::records::cluster::{RECORD_KEY, read_catalog};
use leasehold_metadata::records::sizes;
use leasehold_metastorage::store::{Metastorage, Transaction};
use leasehold_stores::sled::SledStore;
use serde_json::{Value, json};

use crate::support::command::{json_of, leasehold, stderr_of, stdout_of};
use crate::support::folders::folder;
use crate::support::ignite::{answers, dump_of_three, serve_answers};

const RUN: &str = "run --speed max --listen 127.0.0.1:0 --log error --data d";
const UNUSUAL: &str =
    "--tables 1 --lease-interval 20s --retain 7d --format compact-v2 --layout full";

/// Runs the cluster of the directory `d`. Returns the messages.
fn run(folder: &Path, flags: &str) -> String {
    stderr_of(folder, 0, &format!("{RUN} {flags}"))
}

/// The settings of a forecast for that directory.
fn settings(folder: &Path, flags: &str) -> Value {
    json_of(
        folder,
        0,
        &format!("check --data d --do resign --for 1m --json{flags}"),
    )["settings"]
        .take()
}

fn is_assumed(settings: &Value, name: &str) -> bool {
    settings["assumed"]
        .as_array()
        .unwrap()
        .contains(&json!(name))
}

fn store(folder: &Path) -> SledStore {
    SledStore::open_existing(store_path(&folder.join("d"))).unwrap()
}

fn metadata(folder: &Path) -> ClusterRecord {
    read_catalog(&store(folder))
        .unwrap()
        .unwrap()
        .record()
        .clone()
}

/// The revisions at which the batches and the size records begin.
fn history_start(folder: &Path) -> (u64, u64) {
    let store = store(folder);
    (
        store.compacted_revision().unwrap(),
        sizes::read(&store, ClusterTime::ZERO, None, None).unwrap()[0].revision,
    )
}

#[test]
fn every_answer_shows_the_stored_settings() {
    let folder = folder();
    let path = folder.path();
    run(path, &format!("{UNUSUAL} --for 1m"));
    stdout_of(path, 0, "backup --data d saved");
    stdout_of(path, 0, "restore saved --data restored");
    for command in ["check --seeds 1 --all", "plan"] {
        let answer = stdout_of(path, 0, &format!("{command} --data restored"));
        let (_, rest) = answer.split_once("Settings (* means assumed)").unwrap();
        let settings = rest.split("\n\n").next().unwrap();
        assert!(
            settings.contains("lease-interval 20s") && !settings.contains("20s*"),
            "{settings}"
        );
        assert!(settings.lines().all(|line| line.len() <= 80), "{settings}");
    }
    let crash = json_of(path, 0, "check --data d --do crash-node+node2 --json");
    // The rest of the lease and the skew, but not the wait of a new term.
    assert!(
        (20_000_000..21_000_000)
            .contains(&crash["measures"]["unserved_us"]["max"].as_u64().unwrap())
    );
    assert_eq!(
        crash["settings"]["assumed"],
        json!(["store-latency", "network-delay", "clock-skew"])
    );
}

#[test]
fn run_changes_only_the_given_settings_and_prints_them() {
    let folder = folder();
    let path = folder.path();
    run(path, &format!("{UNUSUAL} --for 1m"));
    let before = metadata(path);
    assert!(!run(path, "--for 15m").contains("changing"));
    for refused in ["--tables 2", "--max-skew 9s"] {
        stdout_of(path, 2, &format!("{RUN} --retain 1s {refused}"));
    }
    assert_eq!((metadata(path), history_start(path).0), (before, 0));

    fs::write(
        path.join("crash.toml"),
        "operation = [{ at = '30s', do = 'restart-node' }]",
    )
    .unwrap();
    let messages = run(
        path,
        "crash.toml --for 1m --lease-interval 2s --max-skew 50ms",
    );
    for change in ["lease-interval from 20s to 2s", "tick from 500ms to 200ms"] {
        assert!(messages.contains(change), "{messages}");
    }
    let messages = run(path, "--for 10s --lease-interval 5s --max-skew 500ms");
    assert!(messages.contains("tick from 200ms to 500ms"), "{messages}");
    // The history has leases that are closer than the present skew.
    stdout_of(path, 0, "verify --data d");
    stdout_of(path, 1, "verify --data d --max-skew 500ms");
}

#[test]
fn defaults_follow_another_model_but_history_is_kept() {
    let folder = folder();
    let path = folder.path();
    run(path, "--tables 1 --format columnar --for 10s");
    let ignite = settings(path, " --model ignite-3");
    assert_eq!(ignite["values"]["format"], "columnar");
    assert_ne!(ignite["values"]["detection"], "1s");
    assert!(is_assumed(&ignite, "detection"));
    assert!(run(path, "--model ignite-3 --for 10s").contains("retain from 10m to 1h"));
    run(path, "--model leasehold --for 10s");
    let values = &settings(path, "")["values"];
    assert_eq!([&values["retain"], &values["detection"]], ["1h", "1s"]);
}

#[test]
fn history_of_unknown_retention_is_kept_until_retain_is_given() {
    let imported = folder();
    fs::write(
        imported.path().join("dump"),
        include_bytes!("../data/metastorage/head-tables.ldb.txt"),
    )
    .unwrap();
    stdout_of(imported.path(), 0, "import dump --data d");
    let path = imported.path();
    let start = history_start(path);
    assert!(run(path, "--for 10s").contains("the cluster is imported"));
    let forecast = settings(path, "");
    let values =
        ["model", "lease-interval", "layout", "retain"].map(|name| &forecast["values"][name]);
    assert_eq!(values, ["ignite-3", "5s", "full", "1h"]);
    assert!(is_assumed(&forecast, "retain"));
    assert!(is_assumed(&forecast, "detection"));

    let messages = run(path, "--for 15m --model leasehold");
    assert!(
        messages.contains("no history is deleted") && !messages.contains("assumed"),
        "{messages}"
    );
    assert_eq!(history_start(path), start);
    assert!(run(path, "--for 2m --retain 30s").contains("retain from unknown to 30s"));
    assert!(history_start(path).0 > start.0);
}

#[test]
fn retention_of_ignite_serves_forecasts_but_deletes_no_import() {
    let mut answers = answers("three");
    answers["configuration-cluster"]["ignite"]["system"]["properties"] =
        json!({"metastorageCompactionDataAvailabilityTime": "60000"});
    let ignite = serve_answers(answers);
    for runs_without_retain in [0, 2] {
        let folder = folder();
        let path = folder.path();
        fs::write(path.join("dump"), dump_of_three()).unwrap();
        stdout_of(path, 0, &format!("import dump --ignite {ignite} --data d"));
        let start = history_start(path);
        for _ in 0..runs_without_retain {
            assert!(run(path, "--for 3m").contains("no history is deleted"));
            assert_eq!(history_start(path), start);
        }
        let forecast = settings(path, "");
        assert_eq!(forecast["values"]["retain"], "1m");
        assert!(!is_assumed(&forecast, "retain"));

        run(path, "--for 2m --retain 1m");
        assert!(history_start(path).0 > start.0);
        assert!(!run(path, "--for 1s").contains("no history is deleted"));
    }
}

#[test]
fn saved_scenario_deletes_no_history_but_a_settings_file_does() {
    let folder = folder();
    let path = folder.path();
    run(path, &format!("{UNUSUAL} --for 1m"));
    stdout_of(
        path,
        0,
        "check --tables 1 --do resign --replay 1 --save saved.toml",
    );
    let messages = run(path, "saved.toml --for 15m");
    assert!(
        messages.contains("`retain` of the scenario is not used"),
        "{messages}"
    );
    assert_eq!(history_start(path).0, 0);
    assert!(run(path, "--config saved.toml --for 15m").contains("retain from 7d to 10m"));
    assert!(history_start(path).0 > 0);
}

#[test]
fn directory_with_a_damaged_cluster_record_is_refused_and_not_changed() {
    let folder = folder();
    let path = folder.path();
    run(path, "--tables 1 --for 10s");
    let damage = Transaction::put(RECORD_KEY, br#"{"seed":1,"nodes":[]}"#.to_vec());
    let revision = store(path).invoke(damage).unwrap().revision;
    for command in [
        RUN,
        "driver --data d --listen 127.0.0.1:0",
        "check --data d",
        "plan --data d",
    ] {
        let output = leasehold(path, command);
        assert!(
            output.code == 1 && output.stderr.contains("is damaged"),
            "{output:?}"
        );
    }
    assert_eq!(store(path).revision().unwrap(), revision);
}

#[test]
fn setting_without_an_effect_is_refused() {
    let folder = folder();
    for (command, setting) in [
        ("driver", "clock-skew = '1ms'"),
        ("driver", "drivers = 2"),
        ("plan", "requests = 5"),
        ("compare", "network-delay = '1ms'"),
    ] {
        fs::write(
            folder.path().join("my.toml"),
            format!("tables = 1\n{setting}"),
        )
        .unwrap();
        let output = leasehold(folder.path(), &format!("{command} --config my.toml"));
        let error = output.stderr;
        assert!(
            output.code == 2 && error.contains("my.toml:2: ") && error.contains("has no effect"),
            "{error}"
        );
    }
}

#[test]
fn repeating_operations_keep_their_schedule_until_they_are_ended() {
    let folder = folder();
    let path = folder.path();
    let scenario = "tables = 1\nrequests = 5\noperation = [\n\
                    { at = '5s', do = 'create-tables', count = 10 },\n\
                    { at = '50s', every = '1m', do = 'create-tables' },\n\
                    { at = '5s', every = '1m', do = 'hotspot', node = 'node3' }]";
    fs::write(path.join("my.toml"), scenario).unwrap();
    run(path, "my.toml --for 30s");
    for (position, tables) in [("30s", 12), ("1m", 12), ("1m 30s", 13)] {
        let continuing = format!("continuing the scenario my.toml at {position},");
        assert!(run(path, "--for 30s").contains(&continuing));
        assert_eq!(metadata(path).tables.last_id, tables);
    }
    let refused = leasehold(path, &format!("{RUN} --nodes 2 --change-cluster --for 1s"));
    assert!(
        refused.stderr.contains("add --end-operations"),
        "{refused:?}"
    );
    assert!(run(path, "--end-operations --for 1s").contains("remaining operations are dropped"));
    run(path, "--for 2m");
    assert_eq!(metadata(path).tables.last_id, 13);
}

#[test]
fn one_file_serves_all_commands() {
    let folder = folder();
    let path = folder.path();
    let file = "tables = 1\nfor = '1m'\nspeed = 'max'\nlisten = '127.0.0.1:0'\nstore = 'memory'\n\
                [timings]\nlease-interval = '10s'";
    fs::write(path.join("my.toml"), file).unwrap();
    stdout_of(path, 0, "run my.toml");
    for command in ["check --all", "check --all --config", "plan --config"] {
        let answer = stdout_of(path, 0, &format!("{command} my.toml"));
        assert!(answer.contains("lease-interval 10s"), "{answer}");
    }
}

#[test]
fn swarm_draws_no_given_setting() {
    let folder = folder();
    let command =
        "check small.toml --store-latency 7ms --detection 4s --replay 3 --save saved.toml --all";
    assert!(stdout_of(folder.path(), 0, command).contains("network-delay random"));
    let saved = fs::read_to_string(folder.path().join("saved.toml")).unwrap();
    assert!(
        saved.contains("store-latency = \"7ms\"") && saved.contains("detection = \"4s\""),
        "{saved}"
    );
}

#[test]
#[ignore = "slow"]
fn swarm_draws_settings_that_fit_the_given_ones() {
    for flags in [
        "--lease-interval 2m --max-skew 20s --seeds 20..21",
        "--detection 0s --seeds 9..10 --for 190s",
        "--model ignite-3 --network-delay 1ms..600ms --seeds 47..48",
    ] {
        stdout_of(
            folder().path(),
            0,
            &format!("check {flags} --allow-unchecked"),
        );
    }
}

#[test]
fn continued_operation_goes_on_with_the_next_node() {
    let folder = folder();
    let scenario = "tables = 1\noperation = [{ at = '20s', every = '1m', do = 'restart-node' }]";
    fs::write(folder.path().join("my.toml"), scenario).unwrap();
    run(folder.path(), "my.toml --for 1m");
    run(folder.path(), "--for 1m");
    let leases = json_of(folder.path(), 0, "leases --data d --holder node2 --json");
    assert_eq!(leases["leases"], json!([]));
}
