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
        format["fixed_work_us"].take();
        if format["format"] == "columnar" {
            change(format);
        }
    }
    report["processor"] =
        json_of(folder, 0, "compare --leases 1 --rounds 5 --json")["processor"].take();
    fs::write(folder.join("saved.json"), report.to_string()).unwrap();
}

fn save_single(folder: &Path, change: impl Fn(&mut Value)) {
    save(folder, SAVED_BY_0_3_0.parse().unwrap(), "formats", change);
}

/// Changes the saved report.
fn edit(folder: &Path, change: impl Fn(&mut Value)) {
    let file = folder.join("saved.json");
    let mut report = fs::read_to_string(&file).unwrap().parse().unwrap();
    change(&mut report);
    fs::write(file, report.to_string()).unwrap();
}

fn shorten_decoding(format: &mut Value) {
    format["decode_us"] = json!({"min": 1e-6, "median": 1e-6});
}

/// The error of a command that must end with this code.
fn error_of(folder: &Path, code: i32, command: &str) -> String {
    join_wrapped_lines(&leasehold(folder, command).expect_code(code).stderr)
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
    let report = stdout_of(path, 0, &format!("{COMPARE} --all --fail-above size=110"));
    assert_eq!(report.matches("LARGER").count(), 1, "{report}");
    for name in ["\ncompact (owned) ", "\ndelta (1 new, every 64) "] {
        assert!(report.contains(name), "{report}");
    }
    for limits in ["110%", "size=110%,time=0%", "time=0%"] {
        stdout_of(path, 0, &format!("{COMPARE} --fail-above {limits}"));
    }
    let output = leasehold(path, &format!("{COMPARE} --fail-above 90")).expect_code(1);
    assert!(
        output
            .stderr
            .contains("The size of columnar has grown: +10"),
        "{output:?}"
    );
    assert_fits_80_columns(&output.stdout_text());
}

/// Other tests can keep the machine busy, and then the right answer is that the gate can't tell.
#[test]
fn longer_time_fails_after_new_processes_have_measured_it() {
    let folder = folder();
    let path = folder.path();
    save_single(path, shorten_decoding);
    stdout_of(path, 0, &format!("{COMPARE} --fail-above size=0%"));
    let output = leasehold(path, &format!("{COMPARE} --fail-above 5% --json"));
    assert!(output.stderr.contains("new processes"), "{output:?}");
    let report: Value = output.stdout_text().parse().unwrap();
    if report["gate"]["outcome"] == "undecided" {
        let error = output.expect_code(2).stderr;
        assert!(error.contains("too busy to compare times"), "{error}");
        return;
    }
    output.expect_code(1);
    let differences = report["baseline"]["differences"].as_array().unwrap().iter();
    let exceeding = differences.filter(|row| row["exceeds_threshold"] == true);
    let names: Vec<_> = exceeding
        .map(|row| [&row["format"], &row["figure"]])
        .collect();
    assert_eq!(names, [["columnar", "decode_us"]]);
}

/// The saved median stays very long, so only the fastest round has grown.
#[test]
fn growth_that_the_median_lacks_is_unsure() {
    let folder = folder();
    let path = folder.path();
    save_single(path, |format| format["decode_us"]["min"] = json!(1e-6));
    let output = leasehold(path, &format!("{COMPARE} --fail-above 5%")).expect_code(2);
    let error = join_wrapped_lines(&output.stderr);
    if error.contains("too busy to compare times") {
        return;
    }
    let doubt = "The time to decode columnar may have grown by more than 5 %";
    assert!(error.contains(doubt), "{error}");
    let report = output.stdout_text();
    assert_eq!(report.matches(" unsure\n").count(), 1, "{report}");
    assert!(report.contains("A growth is unsure if"), "{report}");
}

#[test]
fn times_that_cannot_be_compared_neither_pass_nor_fail() {
    let folder = folder();
    let path = folder.path();
    for (field, value, reason) in [
        (
            "processor",
            json!("Other 9000"),
            "another processor, Other 9000",
        ),
        ("machine_was_busy", json!(true), "from a busy machine"),
    ] {
        for change in [shorten_decoding, |_: &mut Value| {}] {
            save_single(path, change);
            edit(path, |report| report[field] = value.clone());
            let error = error_of(path, 2, &format!("{COMPARE} --fail-above 5%"));
            assert!(error.contains(reason), "{error}");
            assert!(error_of(path, 0, COMPARE).contains(reason));
            stdout_of(path, 0, &format!("{COMPARE} --fail-above size=0%"));
        }
        save_single(path, halve_size);
        edit(path, |report| report[field] = value.clone());
        stdout_of(path, 1, &format!("{COMPARE} --fail-above 5%"));
    }
}

#[test]
fn gate_cannot_tell_if_it_could_have_missed_a_growth() {
    let folder = folder();
    let path = folder.path();
    save_single(path, |_| {});
    edit(path, |report| {
        report["fixed_work_us"] = json!({"min": 30, "median": 60});
    });
    for (flags, reason) in [
        (
            "--fail-above 5%",
            "noise could hide a growth in 10 of the times",
        ),
        ("--fail-above size=0 --changed 2", "lacks delta (2 new"),
        ("--fail-above size=0 --html none/page.html", "page.html"),
    ] {
        let error = error_of(path, 2, &format!("{COMPARE} {flags}"));
        assert!(error.contains(reason), "{error}");
    }
    let missing = "compare missing.csv --baseline saved.json";
    stdout_of(path, 1, missing);
    stdout_of(path, 2, &format!("{missing} --fail-above 5%"));
}

#[test]
fn batch_is_known_by_its_leases() {
    let folder = folder();
    let path = folder.path();
    fs::write(path.join("a.csv"), "1,0,ann\n1,1,bob\n1,2,ann\n").unwrap();
    fs::copy(path.join("a.csv"), path.join("copy.csv")).unwrap();
    let saved = stdout_of(path, 0, "compare a.csv --rounds 5 --json");
    let gate = "--rounds 5 --baseline saved.json --fail-above size=0%";
    for has_checksum in [false, true] {
        fs::write(path.join("saved.json"), &saved).unwrap();
        if !has_checksum {
            edit(path, |report| report["leases_checksum"] = Value::Null);
        }
        stdout_of(path, 0, &format!("compare ./copy.csv {gate}"));
        stdout_of(path, 2, &format!("compare a.csv --age 1h {gate}"));
    }
    fs::write(path.join("a.csv"), "1,0,ann\n1,1,ann\n1,2,bob\n").unwrap();
    let error = error_of(path, 2, &format!("compare a.csv {gate}"));
    assert!(error.contains("leases of this batch differ"), "{error}");
}

/// Saved baselines have this checksum, so a later release must give the same one.
#[test]
fn checksum_of_the_leases_never_changes() {
    let report = json_of(".", 0, "compare --workload month --rounds 5 --json");
    assert_eq!(report["leases_checksum"], "42507d3ab9bd");
}

#[test]
fn page_begins_with_the_verdict_and_then_has_both_runs() {
    let folder = folder();
    let path = folder.path();
    save_single(path, halve_size);
    edit(path, |report| report["processor"] = json!("<b>"));
    for (limits, code, outcome) in [
        ("size=110", 0, "passed"),
        ("5", 1, "failed"),
        ("110", 2, "undecided"),
    ] {
        let flags = format!("--fail-above {limits} --html page.html --force --json");
        let report = json_of(path, code, &format!("{COMPARE} {flags}"));
        assert_eq!(report["gate"]["outcome"], outcome);
        let page = fs::read_to_string(path.join("page.html")).unwrap();
        let (verdict, rest) = page.split_once(r#"<section id="baseline">"#).unwrap();
        assert!(verdict.contains(&format!(r#"</h1><div id="gate" class="{outcome}">"#)));
        for list in ["growths", "doubts"] {
            for reason in report["gate"][list].as_array().unwrap() {
                assert!(verdict.contains(&reason.as_str().unwrap().replace("<b>", "&lt;b&gt;")));
            }
        }
        assert!(rest.contains("<th>baseline</th><th>now</th>") && rest.contains("LARGER"));
        assert!(!page.contains("<b>"));
    }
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
    assert_eq!(output.stderr.matches("The size of").count(), 1);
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
        (
            "one.json --tables 1 --age 30d",
            "leases of this batch differ",
        ),
        (
            "old.json --tables 2",
            "has 25 leases, but this batch has 50",
        ),
        (
            "old.json --tables 1 --age 1h",
            "leases of this batch differ",
        ),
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
