//! `--age` has one meaning in all commands, and no report forgets that ages are assumed.

use std::fs;

use serde_json::Value;
use tempfile::TempDir;

use crate::support::command::{json_of, leasehold, stdout_of};
use crate::support::folders::folder;

const DAY_MS: u64 = 86_400_000;

/// A folder with `list.csv`, which has 1,000 leases without times.
fn folder_with_listing() -> TempDir {
    let folder = folder();
    let rows = (0..1_000).map(|n| format!("{},{},node{}\n", n / 25 + 1, n % 25, n * n / 7 % 3));
    let csv = format!("table,partition,holder\n{}", rows.collect::<String>());
    fs::write(folder.path().join("list.csv"), csv).unwrap();
    folder
}

fn compare(folder: &TempDir, flags: &str) -> Value {
    json_of(folder, 0, &format!("compare {flags} --rounds 5 --json"))
}

fn columnar_bytes(report: &Value) -> f64 {
    let mut formats = report["formats"].as_array().unwrap().iter();
    let columnar = formats.find(|row| row["format"] == "columnar").unwrap();
    columnar["bytes"].as_f64().unwrap()
}

#[test]
fn age_spreads_the_starts_of_each_workload_like_those_of_a_listing() {
    let folder = folder_with_listing();
    let listed = columnar_bytes(&compare(&folder, "list.csv --age 20d"));
    for workload in ["reference", "steady", "ignite"] {
        let report = compare(
            &folder,
            &format!("--workload {workload} --tables 40 --age 20d"),
        );
        let days = report["granted_within_ms"]
            .as_u64()
            .unwrap()
            .div_ceil(DAY_MS);
        assert_eq!(days, 20, "{workload}");
        let ratio = columnar_bytes(&report) / listed;
        assert!((0.9..1.15).contains(&ratio), "{workload}: {ratio}");
    }
}

#[test]
fn all_commands_give_a_listing_the_same_ages() {
    let folder = folder_with_listing();
    for (name, flag, max_age_ms) in [("month", "", 30 * DAY_MS), ("day", "--age 1d", DAY_MS)] {
        let truth = compare(&folder, &format!("list.csv {flag}"));
        assert_eq!(truth["assumed_starts"]["max_age_ms"], max_age_ms);
        stdout_of(&folder, 0, &format!("import list.csv {flag} --data {name}"));
        let imported = compare(&folder, &format!("--data {name}"));
        assert_eq!(imported["assumed_starts"], truth["assumed_starts"]);
        let encode = format!("encode list.csv {flag} --format columnar -o {name}.bin");
        leasehold(folder.path(), &encode).expect_code(0);
        for report in [imported, compare(&folder, &format!("{name}.bin"))] {
            assert_eq!(report["granted_within_ms"], truth["granted_within_ms"]);
        }
    }
    let warned = leasehold(
        folder.path(),
        "encode day.bin --age 1d --format naive -o again.bin",
    );
    assert!(warned.expect_code(0).stderr.contains("--age has no effect"));
}

#[test]
fn reports_on_an_import_say_that_its_ages_are_assumed() {
    let folder = folder_with_listing();
    stdout_of(&folder, 0, "import list.csv --age 2d --data mine");
    for command in [
        "compare --rounds 5",
        "plan",
        "run --for 10s --speed max --listen 127.0.0.1:0 --do create-tables+at+5s",
        "sizes",
    ] {
        let text = stdout_of(&folder, 0, &format!("{command} --data mine"));
        let note = "assumed random ages of up to 2d for 1,000 leases";
        assert!(text.contains(note), "{command}: {text}");
    }
}
