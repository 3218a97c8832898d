//! `leasehold compare --baseline`. The tests change the saved times by many orders of magnitude, so
//! that no result depends on the speed of the machine.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::support::command::{join_wrapped_lines, json_of, leasehold, stdout_of};
use crate::support::folders::folder;
use crate::support::reports::assert_fits_80_columns;

/// The output of `compare --tables 1 --json` of that release.
const SAVED_BY_0_3_0: &str = include_str!("../data/compare-0.3.0.json");

const COMPARE: &str = "compare --tables 1 --rounds 5 --baseline saved.json";

/// Saves a report in which all formats in the list `field` were very slow, after `change` has
/// edited those named `columnar`.
fn save(folder: &Path, mut report: Value, field: &str, change: impl Fn(&mut Value)) {
    for format in report[field].as_array_mut().unwrap() {
        for time in ["encode_us", "decode_us"] {
            format[time] = json!({"min": 1e9, "median": 1e9});
        }
        if format["format"] == "columnar" {
            change(format);
        }
    }
    fs::write(folder.join("saved.json"), report.to_string()).unwrap();
}

fn save_single(folder: &Path, change: impl Fn(&mut Value)) {
    save(folder, SAVED_BY_0_3_0.parse().unwrap(), "formats", change);
}

fn halve_size(format: &mut Value) {
    format["bytes"] = json!(format["bytes"].as_u64().unwrap() / 2);
}

#[test]
fn size_fails_only_above_the_threshold() {
    let folder = folder();
    let path = folder.path();
    save_single(path, |_| {});
    let report = stdout_of(path, 0, &format!("{COMPARE} --fail-above 0"));
    assert!(
        report.contains("no size has changed, and 10 times"),
        "{report}"
    );

    save_single(path, halve_size);
    let report = stdout_of(path, 0, &format!("{COMPARE} --all"));
    assert_eq!(report.matches("LARGER").count(), 1, "{report}");
    for name in ["\ncompact (owned) ", "\ndelta (1 new, every 64) "] {
        assert!(report.contains(name), "{report}");
    }
    stdout_of(path, 0, &format!("{COMPARE} --fail-above 110%"));
    let output = leasehold(path, &format!("{COMPARE} --fail-above 90")).expect_code(1);
    assert!(
        output.stderr.contains("the size of columnar: +10"),
        "{output:?}"
    );
    assert_fits_80_columns(&output.stdout_text());
}

#[test]
fn time_fails_only_beyond_the_noise() {
    let folder = folder();
    let path = folder.path();
    let command = format!("{COMPARE} --fail-above 5% --json");
    save_single(path, |format| {
        format["decode_us"] = json!({"min": 1e-6, "median": 1e-6});
    });
    let report = json_of(path, 1, &command);
    let differences = report["baseline"]["differences"].as_array().unwrap().iter();
    let exceeding = differences.filter(|row| row["exceeds_threshold"] == true);
    let names: Vec<_> = exceeding
        .map(|row| [&row["format"], &row["figure"]])
        .collect();
    assert_eq!(names, [["columnar", "decode_us"]]);

    // The median is the same as before, but this baseline is noisier than any change.
    save_single(path, |format| {
        format["decode_us"] = json!({"min": -1e9, "median": 1e-6});
    });
    json_of(path, 0, &command);
}

#[test]
fn sweep_compares_each_batch_with_its_own_baseline() {
    let folder = folder();
    let path = folder.path();
    let sweep = "compare --tables 1 --rounds 5 --age 5s,30d";
    let report = json_of(path, 0, &format!("{sweep} --json"));
    save(path, report, "results", |format| {
        if format["age_ms"] != 5_000 {
            halve_size(format);
        }
    });
    let output = leasehold(
        path,
        &format!("{sweep} --baseline saved.json --fail-above 0"),
    )
    .expect_code(1);
    assert_eq!(output.stderr.matches("the size of").count(), 1);
    assert!(
        output.stderr.contains("columnar with --age 30d"),
        "{output:?}"
    );
}

#[test]
fn file_of_another_kind_or_batch_is_a_usage_error() {
    let folder = folder();
    let path = folder.path();
    for (file, flags) in [
        ("one.json", "--tables 1 --rounds 5"),
        ("sweep.json", "--leases 25,50 --rounds 5"),
        ("steps.json", "--tables 1 --steps"),
    ] {
        let report = stdout_of(path, 0, &format!("compare {flags} --json"));
        fs::write(path.join(file), report).unwrap();
    }
    save_single(path, |format| format["bytes"] = Value::Null);
    fs::write(path.join("old.json"), SAVED_BY_0_3_0).unwrap();
    for (flags, reason) in [
        ("missing.json", "--baseline: missing.json"),
        ("small.toml", "(invalid JSON in line"),
        ("steps.json", "not a saved comparison"),
        ("saved.json --tables 1", "lacks its size"),
        ("one.json --tables 1 --age 30d", "with --tables 1 --age 30d"),
        (
            "old.json --tables 2",
            "has 25 leases, but this batch has 50",
        ),
        ("old.json --workload run", "but this batch is \"run\""),
        (
            "sweep.json --leases 25,75 --rounds 5",
            "lacks the batch \"75 leases\"",
        ),
        ("one.json --tables 1 --leases 25", "the report of one batch"),
        ("one.json --steps", "cannot be used with --steps"),
        ("one.json --csv", "cannot be used with --csv"),
        ("one.json --fail-above much", "a percentage"),
    ] {
        let output = leasehold(path, &format!("compare --baseline {flags}")).expect_code(2);
        assert!(
            join_wrapped_lines(&output.stderr).contains(reason),
            "{output:?}"
        );
    }
    stdout_of(path, 2, "compare --fail-above 5");
}
