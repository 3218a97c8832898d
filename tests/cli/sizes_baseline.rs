//! `leasehold sizes --baseline` compares two runs, and with `--fail-above` passes only if it would
//! have seen a growth.

use std::fs;
use std::time::{Duration, Instant};

use leasehold_metadata::records::SizeRecord;
use leasehold_metadata::reports::summary::SizeSummary;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::sizes_peaks::{folder_with_short_retention, run, sizes};
use crate::support::command::{json_of, stderr_of, stdout_of};
use crate::support::folders::folder;
use crate::support::reports::assert_fits_80_columns;

fn save(folder: &TempDir, file: &str, report: &Value) {
    fs::write(folder.path().join(file), report.to_string()).unwrap();
}

/// Checks the exit code of a gate with the limit 5 %, and that its reasons contain `reason`.
#[track_caller]
fn assert_gate(folder: &TempDir, flags: &str, code: i32, reason: &str) {
    let report = json_of(
        folder,
        code,
        &format!("sizes {flags} --fail-above 5% --json"),
    );
    let gate = &report["gate"];
    assert_eq!(
        gate["outcome"],
        ["passed", "failed", "undecided"][code as usize]
    );
    assert!(gate.to_string().contains(reason), "{flags}: {gate}");
}

/// The flag `--since` or `--until` for this many seconds after the first batch in `data`.
fn at(folder: &TempDir, flag: &str, data: &str, seconds: u64) -> String {
    let start = sizes(folder, &format!("--data {data} --last 1"))["start_ms"].as_u64();
    format!("--{flag} {}", start.unwrap() + 1_000 * seconds)
}

#[test]
fn baseline_is_aligned_by_elapsed_time_in_each_of_its_forms() {
    let folder = folder();
    run(folder.path(), "before", "--for 6m");
    run(
        folder.path(),
        "after",
        "--for 8m --do create-tables+count+8+at+4m10s",
    );
    for (file, flags) in [("rows.json", ""), ("buckets.json", "--by 10s")] {
        let saved = stdout_of(&folder, 0, &format!("sizes --data before {flags} --json"));
        fs::write(folder.path().join(file), saved).unwrap();
    }
    let before = sizes(&folder, "--data before")["summary"].clone();
    for baseline in ["before", "rows.json", "buckets.json"] {
        let compared = sizes(
            &folder,
            &format!("--data after --baseline {baseline} --by 2m"),
        );
        assert_eq!(compared["baseline"]["stored_bytes"], before["stored_bytes"]);
        assert_eq!(compared["baseline"]["median_bytes"], before["median_bytes"]);
        let intervals = compared["intervals"].as_array().unwrap();
        let is_equal = |interval: &Value| {
            interval["baseline"]["record_bytes"] == interval["current"]["record_bytes"]
        };
        let equal: Vec<_> = intervals.iter().map(is_equal).collect();
        assert_eq!((equal[0], equal.last()), (true, Some(&false)), "{compared}");
        assert!(
            intervals
                .iter()
                .all(|interval| interval["baseline"]["is_estimate"] == false)
        );

        let command = format!("sizes --data after --baseline {baseline}");
        assert_fits_80_columns(&stdout_of(
            &folder,
            2,
            &format!("{command} --fail-above 50%"),
        ));
        let error = stderr_of(&folder, 1, &format!("{command} --fail-above 15"));
        assert!(
            error.contains("the largest batch (+") && !error.contains("stored"),
            "{error}"
        );
        stdout_of(&folder, 0, &format!("{command} --until 4m --fail-above 2"));
    }
    stdout_of(
        &folder,
        2,
        "sizes --data before --baseline after --fail-above 1",
    );
}

#[test]
fn baseline_is_not_judged_by_a_share_of_a_sum_that_has_a_later_peak() {
    let folder = folder_with_short_retention();
    run(
        folder.path(),
        "long",
        "--for 70m --config short.toml --do create-tables+count+400+at+36m",
    );
    run(folder.path(), "half", "--for 35m");
    run(folder.path(), "short", "--for 20s");
    for flags in ["--data long --baseline half", "--data half --baseline long"] {
        let compared = json_of(&folder, 2, &format!("sizes {flags} --fail-above 2% --json"));
        for figure in ["batches", "record_bytes", "largest_bytes"] {
            let [old, new] =
                ["baseline", "current"].map(|run| compared[run][figure].as_f64().unwrap());
            assert!((new / old - 1.0).abs() < 0.01, "{figure}: {compared}");
        }
        assert!(compared["to_ms"].as_u64() > Some(24 * 60_000), "{compared}");
    }
    let saved = stdout_of(&folder, 0, "sizes --data long --by 10000d --json");
    fs::write(folder.path().join("one-sum.json"), saved).unwrap();
    let error = stderr_of(&folder, 2, "sizes --data short --baseline one-sum.json");
    assert!(error.contains("can't be compared"), "{error}");
}

#[test]
fn unusable_baseline_gets_an_error_that_says_why() {
    let folder = folder();
    run(folder.path(), "short", "--for 10s");
    run(folder.path(), "long", "--for 30m --format columnar");
    let tables = stdout_of(&folder, 0, "sizes --data short --by table --json");
    fs::write(folder.path().join("tables.json"), tables).unwrap();
    for (flags, expected) in [
        (
            "--baseline tables.json",
            "tables.json is not the output of `leasehold sizes --json`",
        ),
        ("--baseline missing", "missing: "),
        ("--baseline short --since 1m", "no elapsed time in common"),
        ("--baseline long --by 1s", "at most 1,000 intervals"),
        ("--fail-above 5", "--baseline"),
        ("--baseline short --by table", "those of one batch"),
    ] {
        let error = stderr_of(&folder, 2, &format!("sizes --data long {flags}"));
        assert!(error.contains(expected), "{flags}: {error}");
    }
}

#[test]
fn runs_of_different_lengths_pass_only_in_a_range_that_both_have() {
    let folder = folder();
    run(folder.path(), "long", "--for 6m");
    run(folder.path(), "almost", "--for 5m58s");
    run(folder.path(), "short", "--for 2m");
    run(
        folder.path(),
        "grown",
        "--for 2m --do create-tables+count+20+at+1m",
    );
    assert_gate(&folder, "--data almost --baseline long", 0, "");
    assert_gate(
        &folder,
        "--data short --baseline long",
        2,
        "this run has batches only",
    );
    assert_gate(
        &folder,
        "--data long --baseline short",
        2,
        "the baseline has batches only",
    );
    assert_gate(
        &folder,
        "--data grown --baseline long",
        1,
        "the stored bytes (+",
    );
    for (data, baseline) in [("short", "long"), ("long", "short")] {
        for (seconds, code) in [(100, 0), (200, 2)] {
            let until = at(&folder, "until", data, seconds);
            assert_gate(
                &folder,
                &format!("--data {data} --baseline {baseline} {until}"),
                code,
                "",
            );
        }
    }
    assert_gate(&folder, "--data short --baseline long --since 1m", 0, "");
    assert_gate(&folder, "--data short --baseline long --since 1h", 2, "");
    save(
        &folder,
        "end.json",
        &sizes(&folder, "--data long --since 1m"),
    );
    assert_gate(
        &folder,
        "--data long --baseline end.json",
        2,
        "the baseline has batches only",
    );
    assert!(
        sizes(&folder, "--data short --baseline long")
            .get("gate")
            .is_none()
    );
}

#[test]
fn stop_is_neither_a_growth_nor_hides_one_but_an_outage_is_compared() {
    let folder = folder();
    run(folder.path(), "steady", "--for 5m");
    let grow = "--for 5m --do create-tables+count+20+at";
    run(folder.path(), "early", &format!("{grow}+30s"));
    run(folder.path(), "late", &format!("{grow}+2m"));
    // A simulation is never stopped, so the saved sizes of one get a stop from 98 s to 200 s.
    let mut saved = sizes(&folder, "--data steady");
    let rows = saved["rows"].as_array_mut().unwrap();
    rows.drain(41..81);
    rows[41]["is_startup"] = json!(true);
    let rows: Vec<SizeRecord> = serde_json::from_value(json!(rows)).unwrap();
    saved["summary"] = json!(SizeSummary::of(&rows));
    save(&folder, "rows.json", &saved);
    // With only sums, the summary shows that there was a stop, but not when.
    saved["rows"] = json!([]);
    save(&folder, "sum.json", &saved);
    for baseline in ["rows.json", "sum.json"] {
        for data in ["steady", "late"] {
            let flags = format!("--data {data} --baseline {baseline}");
            assert_gate(
                &folder,
                &flags,
                2,
                "the baseline was stopped for about 1m 4",
            );
        }
    }
    assert_gate(
        &folder,
        "--data early --baseline rows.json",
        1,
        "the stored bytes (+",
    );
    assert_gate(
        &folder,
        "--data steady --baseline rows.json --since 1m",
        0,
        "",
    );

    run(
        folder.path(),
        "stalled",
        "--for 5m --do stall-store+at+1m+for+2m",
    );
    assert_gate(
        &folder,
        "--data steady --baseline stalled",
        1,
        "the stored bytes (+",
    );
}

#[test]
fn default_json_of_merged_batches_is_a_baseline() {
    let folder = folder_with_short_retention();
    let flags = "--for 2h --partitions 2 --config short.toml";
    run(folder.path(), "before", flags);
    run(folder.path(), "same", flags);
    run(
        folder.path(),
        "grown",
        &format!("{flags} --do create-tables+count+20+at+20m"),
    );
    let mut saved = sizes(&folder, "--data before");
    save(&folder, "before.json", &saved);
    for (data, code) in [("same", 0), ("grown", 1)] {
        let since = at(&folder, "since", data, 1_000);
        let until = at(&folder, "until", data, 5_500);
        for range in ["", &since, &until, &format!("{since} {until}")] {
            assert_gate(
                &folder,
                &format!("--data {data} --baseline before.json {range}"),
                code,
                "",
            );
        }
    }

    // Earlier releases saved only one sum of the merged batches.
    saved
        .as_object_mut()
        .unwrap()
        .remove("merged_buckets")
        .unwrap();
    save(&folder, "earlier.json", &saved);
    assert_gate(&folder, "--data same --baseline earlier.json", 0, "");
    assert_gate(&folder, "--data grown --baseline earlier.json", 1, "");
    saved["summary"]["largest"] = Value::Null;
    save(&folder, "earlier.json", &saved);
    assert_gate(
        &folder,
        "--data same --baseline earlier.json",
        2,
        "not known for both runs",
    );
}

#[test]
fn batches_that_a_damaged_baseline_lacks_are_no_growth() {
    let folder = folder();
    run(folder.path(), "d", "--for 5m");
    let mut saved = sizes(&folder, "--data d");
    let lost: Vec<_> = saved["rows"]
        .as_array_mut()
        .unwrap()
        .drain(40..80)
        .collect();
    saved["summary"]["rows"] = json!(saved["rows"].as_array().unwrap().len());
    saved["damaged"] = json!({"from_ms": lost[0]["time"], "to_ms": lost[39]["time"]});
    save(&folder, "damaged.json", &saved);
    assert_gate(&folder, "--data d --baseline damaged.json", 2, "damaged");
    assert_gate(
        &folder,
        "--data d --baseline damaged.json --since 1m",
        0,
        "",
    );
}

#[test]
fn intervals_do_not_read_the_outages_again() {
    let folder = folder();
    run(
        folder.path(),
        "d",
        "--for 1h --partitions 3 --do pause-node+for+7s+at+10s+every+12s",
    );
    let time_of = |width: &str| {
        let start = Instant::now();
        stdout_of(
            &folder,
            0,
            &format!("sizes --data d --baseline d --by {width}"),
        );
        start.elapsed()
    };
    let (few, many) = (time_of("1h"), time_of("4s"));
    assert!(
        many < 10 * few + Duration::from_secs(2),
        "{few:?}, {many:?}"
    );
}

#[test]
fn page_begins_with_the_verdict_whatever_it_is() {
    let folder = folder();
    run(folder.path(), "before", "--for 2m");
    run(folder.path(), "short", "--for 1m");
    run(
        folder.path(),
        "grown",
        "--for 2m --do create-tables+count+20+at+1m",
    );
    let page_of = |flags: &str, code| {
        let command = format!("sizes --baseline before --html page.html --force {flags}");
        stdout_of(&folder, code, &command);
        fs::read_to_string(folder.path().join("page.html")).unwrap()
    };
    for (data, code, class) in [
        ("before", 0, "passed"),
        ("grown", 1, "failed"),
        ("short", 2, "undecided"),
    ] {
        let page = page_of(&format!("--data {data} --fail-above 5%"), code);
        let parts = [
            &format!(r#"id="gate" class="{class}""#),
            r#"id="totals""#,
            r#"id="intervals""#,
        ];
        assert!(parts.map(|part| page.find(part).unwrap()).is_sorted());
    }
    assert!(!page_of("--data grown", 0).contains(r#"id="gate""#));
}
