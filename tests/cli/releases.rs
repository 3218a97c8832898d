//! What earlier releases have stored opens whole, and the scenario of a newer one is not replaced.
//! `tests/data/releases/README.md` describes the data.

use std::fs;
use std::path::{Path, PathBuf};

use leasehold_metadata::catalog::settings::HistoryCompaction;
use leasehold_metadata::records::cluster::read_catalog;
use leasehold_metadata::records::scenario::{self, DEFINITION_KEY, PROGRESS_KEY};
use leasehold_metastorage::store::{Metastorage, Transaction};
use leasehold_scenario::{Definition, Progress};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::cluster;
use crate::support::command::{json_of, outputs_of};
use crate::support::folders::folder;

const RUN: &str = "run --data d --speed max --listen 127.0.0.1:0";

fn releases() -> Vec<PathBuf> {
    let all = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/releases");
    let entries = fs::read_dir(all).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let releases: Vec<_> = paths.filter(|path| path.is_dir()).collect();
    assert!(releases.len() >= 9, "{releases:?}");
    releases
}

/// A backup of an earlier release, restored into the directory `d`.
struct Restored {
    folder: TempDir,
    /// What that release has answered.
    expected: Value,
}

impl Restored {
    /// Restores the backup with this name of each release that has one.
    fn of_each_release(name: &str) -> impl Iterator<Item = (PathBuf, Self)> {
        releases().into_iter().filter_map(move |release| {
            let answers = fs::read(release.join("answers.json")).unwrap();
            let answers: Value = serde_json::from_slice(&answers).unwrap();
            let expected = answers.get(name)?.clone();
            println!("{name} of {}", release.display());
            let folder = folder();
            let backup = release.join(format!("{name}.backup"));
            fs::copy(backup, folder.path().join("backup")).unwrap();
            let restored = Self { folder, expected };
            restored.succeed("restore backup --data d --yes");
            Some((release, restored))
        })
    }

    fn succeed(&self, arguments: &str) -> String {
        outputs_of(self.folder.path(), 0, arguments)
    }

    fn ask(&self, query: &str) -> Value {
        json_of(self.folder.path(), 0, &format!("{query} --data d --json"))
    }

    /// The figures that must never change.
    fn answers(&self) -> Value {
        let select = |rows: &Value, fields: &[&str]| -> Value {
            let of_row = |row: &Value| -> Value {
                let values = fields.iter().map(|field| row.pointer(field).unwrap());
                values.cloned().collect()
            };
            rows.as_array().unwrap().iter().map(of_row).collect()
        };
        let sizes = ["/from_ms", "/batches", "/stored_bytes", "/naive_bytes"];
        let outages = ["/from_ms", "/to_ms", "/partitions"];
        let leases = ["/lease/group", "/lease/holder_name", "/lease/start"];
        json!({
            "hours": select(&self.ask("sizes --by 1h")["buckets"], &sizes),
            "outages": select(&self.ask("outages")["outages"], &outages),
            "leases": select(&self.ask("leases")["leases"], &leases),
        })
    }

    /// Verifies a cluster that has run on. Only the last of its earlier hours may have grown.
    fn assert_past_is_unchanged(&self) {
        self.succeed("verify --data d");
        let answers = self.answers();
        let (last, earlier) = self.expected["hours"]
            .as_array()
            .unwrap()
            .split_last()
            .unwrap();
        let hours = answers["hours"].as_array().unwrap();
        assert_eq!(hours[..earlier.len()], *earlier);
        assert!(hours[earlier.len()][2].as_u64() >= last[2].as_u64());
        let outages = self.expected["outages"].as_array().unwrap();
        assert!(answers["outages"].as_array().unwrap().starts_with(outages));
    }
}

#[test]
fn each_backup_gives_the_answers_of_its_release() {
    for name in ["whole", "deltas", "real", "imported", "listed"] {
        for (_, restored) in Restored::of_each_release(name) {
            restored.succeed("verify --data d");
            assert_eq!(restored.answers(), restored.expected);
        }
    }
}

#[test]
fn named_scenario_continues_and_merges_the_earlier_size_records() {
    for (_, restored) in Restored::of_each_release("whole") {
        let flags = "--tables 4 --partitions 2 --format compact --layout full";
        fs::write(
            restored.folder.path().join("short.toml"),
            "retain-sizes = '1m'",
        )
        .unwrap();
        let messages =
            restored.succeed(&format!("{RUN} month {flags} --config short.toml --for 3h"));
        let position = "continuing the scenario month at 1d";
        assert!(messages.contains(position), "{messages}");
        assert!(messages.contains("after 202 operations"), "{messages}");
        restored.assert_past_is_unchanged();
        let merged = &restored.ask("sizes --by 1h")["merged"];
        let last_hour = &restored.expected["hours"][27][0];
        assert!(
            merged["last_time"].as_u64() > last_hour.as_u64(),
            "{merged}"
        );

        // Release 0.1.0 would delete the size records that have added fields.
        let store = cluster::open(&restored.folder.path().join("d"));
        let needs = read_catalog(&store)
            .unwrap()
            .unwrap()
            .record()
            .needs
            .clone();
        assert_eq!(needs.unwrap().to_string(), "0.2.0");
    }
}

#[test]
fn stored_operations_repeat_without_naming_their_scenario() {
    for (_, restored) in Restored::of_each_release("deltas") {
        // The second run continues from what the first one has stored.
        for _ in 0..2 {
            restored.succeed(&format!("{RUN} --for 124s"));
        }
        restored.assert_past_is_unchanged();
        let count = |answers: &Value| answers["outages"].as_array().unwrap().len();
        assert_eq!(count(&restored.answers()), count(&restored.expected) + 4);
    }
}

#[test]
fn each_remaining_operation_of_a_stopped_scenario_runs_once() {
    let mut count = 0;
    for (_, restored) in Restored::of_each_release("halfway") {
        let tables = || restored.ask("leases")["leases"].as_array().unwrap().len();
        assert_eq!(tables(), restored.expected["tables"]);
        restored.succeed(RUN);
        assert_eq!(tables(), restored.expected["tables_at_end"]);
        count += 1;
    }
    assert_eq!(count, 2);
}

#[test]
fn largest_batches_and_slow_commits_are_kept() {
    let (_, mut restored) = Restored::of_each_release("peaks").next().unwrap();
    // That release has not said that the time of its last commit is unknown.
    restored.expected["/summary/commits"]["slowest_is_lower_bound"] = true.into();
    restored.succeed("verify --data d");
    let report = restored.ask("sizes --largest 5");
    for (pointer, expected) in restored.expected.as_object().unwrap() {
        assert_eq!(report.pointer(pointer), Some(expected), "{pointer}");
    }
}

#[test]
fn sizes_with_deltas_and_assumed_ages_are_kept() {
    let (_, restored) = Restored::of_each_release("layouts").next().unwrap();
    restored.succeed("verify --data d");
    let report = restored.ask("sizes --by 1h");
    for (pointer, expected) in restored.expected.as_object().unwrap() {
        assert_eq!(report.pointer(pointer), Some(expected), "{pointer}");
    }
    let text = restored.succeed("sizes --data d");
    assert!(text.contains("ages of up to 2d for 30 leases"), "{text}");
}

#[test]
fn history_of_listings_is_kept() {
    let (_, restored) = Restored::of_each_release("history").next().unwrap();
    restored.succeed("verify --data d");
    let report = restored.ask("sizes --by 1h");
    for (pointer, expected) in restored.expected.as_object().unwrap() {
        assert_eq!(report.pointer(pointer), Some(expected), "{pointer}");
    }
    let text = restored.succeed("sizes --data d");
    assert!(text.contains("4 listings, taken 10s apart"), "{text}");
    let messages = restored.succeed(&format!("{RUN} --for 1m"));
    assert!(messages.contains("39 of 39 partitions"), "{messages}");
    restored.succeed("verify --data d");
}

#[test]
fn earlier_sizes_with_deltas_are_known_only_where_deltas_were_stored() {
    for (_, restored) in Restored::of_each_release("deltas") {
        let summary = &restored.ask("sizes --by 1h")["summary"];
        let formats = &summary["formats"];
        assert_eq!(
            formats["columnar"]["bytes_with_deltas"],
            summary["record_bytes"]
        );
        assert!(formats["naive"]["bytes_with_deltas"].as_u64() > summary["record_bytes"].as_u64());
    }
    for (_, restored) in Restored::of_each_release("whole") {
        let formats = &restored.ask("sizes --by 1h")["summary"]["formats"];
        assert_eq!(
            formats["compact"].get("bytes_with_deltas"),
            Some(&Value::Null)
        );
        let text = restored.succeed("sizes --data d");
        assert!(text.contains("- an unknown figure"), "{text}");
    }
}

#[test]
fn driver_continues_a_real_cluster() {
    for (_, restored) in Restored::of_each_release("real") {
        let messages = restored.succeed("driver --data d --listen 127.0.0.1:0 --for 100ms");
        assert!(messages.contains("listening on"), "{messages}");
        restored.assert_past_is_unchanged();
    }
}

#[test]
fn simulation_renews_the_leases_of_an_imported_list() {
    let (_, restored) = Restored::of_each_release("listed").next().unwrap();
    let messages = restored.succeed(&format!("{RUN} --for 1m"));
    assert!(
        messages.contains("30 of 30 partitions served"),
        "{messages}"
    );
    restored.assert_past_is_unchanged();
    assert_eq!(restored.answers()["leases"], restored.expected["leases"]);
}

#[test]
fn choice_of_who_compacts_and_doubt_of_an_import_are_kept() {
    for (release, restored) in Restored::of_each_release("real") {
        let store = cluster::open(&restored.folder.path().join("d"));
        let catalog = read_catalog(&store).unwrap().unwrap();
        let is_external =
            catalog.settings().store.history_compaction == HistoryCompaction::External;
        assert_eq!(is_external, release.ends_with("0.3.0"));
    }
    for (release, restored) in Restored::of_each_release("imported") {
        let has_doubt = restored.ask("leases").get("doubt").is_some();
        assert_eq!(has_doubt, release.ends_with("0.3.0"));
    }
}

/// Each field of the stored scenario has a value here, so none can change its name or its unit.
#[test]
fn stored_scenario_has_known_json() {
    let definition = json!({
        "started_at": 1, "source": {"name": "a.toml", "path": "/a.toml", "checksum": 2},
        "settings": {"duration": "1m"}, "added_operations": ["resign at 3s"],
        "original": {"nodes": ["node1"], "detection_ms": 4, "timings": {
            "lease_interval_ms": 5, "tick_ms": 6, "acceptance_limit_ms": 7, "max_skew_ms": 8,
            "heartbeat_ms": 9, "takeover_ms": 10, "safe_time_ms": 11
        }}
    });
    let progress = json!({
        "position": 1, "time": 2, "pause": 3, "had_active_driver": true, "has_stopped": true,
        "executed": 4, "turns": 5, "ends": {"6": 7, "8": null}, "crashed": ["node1"],
        "unstarted": 17, "upcoming": [{"operation": 9, "position": 10}],
        "waiting": [{"operation": 11, "position": 12}],
        "commands": [{"operation": 13, "id": 14, "change": {"node": ["drain", "node2"]}}],
        "distrusted": [{"name": "node3", "until": 15}],
        "requested": [{"description": "resign", "end": 16}]
    });
    let advice = "a stored layout has changed: keep a reader for the old one, and add test data";
    let parsed: Definition = serde_json::from_value(definition.clone()).expect(advice);
    assert_eq!(json!(parsed), definition, "{advice}");
    let parsed: Progress = serde_json::from_value(progress.clone()).expect(advice);
    assert_eq!(json!(parsed), progress, "{advice}");
}

/// A user's file must have the checksum that an earlier release has stored for it. Otherwise `run`
/// would refuse the file as changed.
#[test]
fn scenario_file_has_a_known_checksum() {
    let folder = folder();
    let text = "duration = '1s'\n[cluster]\ntables = 1\n[[operation]]\nat = '9ms'\ndo = 'resign'";
    fs::write(folder.path().join("a.toml"), text).unwrap();
    outputs_of(folder.path(), 0, &format!("{RUN} a.toml"));
    let store = cluster::open(&folder.path().join("d"));
    let definition: Definition = scenario::read(&store, DEFINITION_KEY).unwrap().unwrap();
    assert_eq!(definition.source.unwrap().checksum, Some(703_628_434));
}

#[test]
fn scenario_of_a_newer_release_is_refused_and_kept() {
    for (key, object, field) in [
        (PROGRESS_KEY, "", "later"),
        (DEFINITION_KEY, "/original", "later"),
        (DEFINITION_KEY, "/settings", "later"),
        (DEFINITION_KEY, "/settings/operation/0", "do"),
    ] {
        let folder = folder();
        let path = folder.path();
        outputs_of(path, 0, &format!("{RUN} failover --tables 1 --for 1s"));
        let store = cluster::open(&path.join("d"));
        let mut value: Value = scenario::read(&store, key).unwrap().unwrap();
        value.pointer_mut(object).unwrap()[field] = json!("later");
        let write = Transaction {
            success: vec![scenario::put(key, &value).unwrap()],
            ..Transaction::default()
        };
        let revision = store.invoke(write).unwrap().revision;
        drop(store);
        for flags in ["--for 1s", "--for 1s --end-operations"] {
            let error = outputs_of(path, 1, &format!("{RUN} {flags}"));
            assert!(error.contains("needs a newer release"), "{error}");
        }
        assert_eq!(cluster::open(&path.join("d")).revision().unwrap(), revision);
    }
}
