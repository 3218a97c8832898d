//! One run says what each format would store, both whole and with deltas. The truth is a run that
//! really stores so.

use std::fs;

use serde_json::Value;
use tempfile::TempDir;

use crate::support::command::{json_of, leasehold, stdout_of};
use crate::support::folders::folder;
use crate::support::reports::assert_fits_80_columns;

const FORMATS: [&str; 3] = ["naive", "compact", "columnar"];
const QUICK: &str = "--speed max --listen 127.0.0.1:0";

/// A small cluster whose leases change often enough for several snapshots in 10 minutes.
const BUSY: &str = "--tables 4 --snapshot-every 16 --do resign+count+3+at+20s+every+45s";

fn run(folder: &TempDir, data: &str, flags: &str) -> String {
    let command = format!("run {QUICK} --data {data} {flags}");
    leasehold(folder.path(), &command)
        .expect_code(0)
        .stdout_text()
}

fn summary(folder: &TempDir, data: &str) -> Value {
    json_of(folder, 0, &format!("sizes --data {data} --by 1d --json"))["summary"].take()
}

fn number(value: &Value) -> f64 {
    value
        .as_f64()
        .unwrap_or_else(|| panic!("{value} is no number"))
}

#[track_caller]
fn assert_near(said: &Value, truth: &Value, share: f64) {
    let error = number(said) / number(truth) - 1.0;
    assert!(error.abs() <= share, "{said} instead of {truth}");
}

#[test]
fn each_run_knows_what_the_others_store_with_deltas() {
    for scenario in [
        format!("{BUSY} --for 10m"),
        "incidents --tables 4".to_owned(),
    ] {
        let folder = folder();
        let summary_of = |format: &str, layout: &str| {
            let data = format!("{format}-{layout}");
            run(
                &folder,
                &data,
                &format!("{scenario} --format {format} --layout {layout}"),
            );
            summary(&folder, &data)
        };
        let whole = summary_of("compact", "full");
        let real = FORMATS.map(|format| summary_of(format, "delta"));
        for (format, truth) in FORMATS.into_iter().zip(&real) {
            assert!(number(&truth["snapshots"]) > 2.0, "{truth}");
            let own = &truth["formats"][format];
            assert_eq!(own["bytes_with_deltas"], truth["record_bytes"]);
            assert_eq!(own["is_estimate_with_deltas"], false);
            assert_eq!(whole["formats"][format]["is_estimate_with_deltas"], true);
            for other in real.iter().chain([&whole]) {
                let said = &other["formats"][format]["bytes_with_deltas"];
                assert_near(said, &truth["record_bytes"], 0.02);
            }
            assert_near(
                &whole["bookkeeping_bytes"],
                &truth["bookkeeping_bytes"],
                0.1,
            );
        }
    }
}

#[test]
fn neither_a_restart_nor_another_format_moves_the_snapshots() {
    let folder = folder();
    let in_two_parts = |data: &str, first: &str, second: &str| {
        run(&folder, data, &format!("{BUSY} --for 4m {first}"));
        run(&folder, data, &format!("--for 6m {second}"));
        summary(&folder, data)
    };
    let truth = in_two_parts("truth", "--format naive --layout delta", "");
    for (data, first, second) in [
        ("whole", "--format compact", ""),
        ("other-format", "--format compact", "--format naive"),
        ("other-layout", "--format compact", "--layout delta"),
        ("to-deltas", "--format compact", "--format columnar"),
        ("from-deltas", "--format columnar", "--format compact"),
    ] {
        let summary = in_two_parts(data, first, second);
        let said = &summary["formats"]["naive"]["bytes_with_deltas"];
        assert_near(said, &truth["record_bytes"], 0.01);
    }
}

#[test]
fn merging_changes_no_figure_of_a_format() {
    let folder = folder();
    fs::write(folder.path().join("short.toml"), "retain-sizes = '1m'").unwrap();
    for (data, layout) in [("whole", "full"), ("deltas", "delta")] {
        let flags = format!("{BUSY} --layout {layout} --retain 1m --for 25m");
        run(&folder, data, &flags);
        let before = json_of(&folder, 0, &format!("sizes --data {data} --by 10m --json"));
        run(&folder, data, "--config short.toml --for 15m");
        // The last 10 minutes have got more batches since.
        let until = &before["buckets"].as_array().unwrap().last().unwrap()["from_ms"];
        let command = format!("sizes --data {data} --by 10m --until {until} --json");
        let after = json_of(&folder, 0, &command);
        assert_eq!(after["merged"]["batches"], after["summary"]["rows"]);
        for (index, bucket) in after["buckets"].as_array().unwrap().iter().enumerate() {
            assert_eq!(bucket["formats"], before["buckets"][index]["formats"]);
            assert!(bucket["formats"]["naive"]["bytes_with_deltas"].is_u64());
        }
    }
}

#[test]
fn stored_bytes_per_day_are_those_of_the_format_and_the_bookkeeping() {
    let folder = folder();
    for (layout, field) in [
        ("full", "bytes_per_day"),
        ("delta", "bytes_per_day_with_deltas"),
    ] {
        // Unlike the later batches, the first ones have half of the leases.
        let flags = "--tables 4 --format columnar --for 70s --do create-tables+count+4+at+9s";
        run(&folder, layout, &format!("{flags} --layout {layout}"));
        let summary = summary(&folder, layout);
        let sum = number(&summary["formats"]["columnar"][field])
            + number(&summary["bookkeeping_bytes_per_day"]);
        assert_near(&sum.into(), &summary["stored_bytes_per_day"], 1e-9);
    }
}

#[test]
fn bytes_per_lease_are_those_of_the_last_batch_and_not_of_its_snapshot() {
    let folder = folder();
    let [whole, deltas] = ["full", "delta"].map(|layout| {
        run(
            &folder,
            layout,
            &format!("--tables 40 --for 40m --layout {layout}"),
        );
        summary(&folder, layout)
    });
    assert_eq!(deltas["snapshots"], 1);
    let truth = &whole["last"]["bytes_per_lease"];
    assert!(number(truth) > 1.1 * number(&whole["first"]["bytes_per_lease"]));
    assert_near(&deltas["last"]["bytes_per_lease"], truth, 0.02);
}

#[test]
fn one_screen_says_what_deltas_would_save() {
    let folder = folder();
    let printed = run(&folder, "d", "--tables 40 --for 70s");
    let text = stdout_of(&folder, 0, "sizes --data d --html sizes.html");
    let page = fs::read_to_string(folder.path().join("sizes.html")).unwrap();
    for output in [&printed, &text, &page] {
        for part in [
            "with deltas",
            "With deltas, compact would store ≈ ",
            "% of it bookkeeping",
            "≈ marks an estimate",
        ] {
            assert!(output.contains(part), "{part}: {output}");
        }
    }
    assert!(text.lines().count() <= 24, "{text}");
    assert_fits_80_columns(&text);
    let row = text
        .lines()
        .find(|line| line.starts_with("compact "))
        .unwrap();
    let latest: Vec<_> = row.split_whitespace().skip(1).take(2).collect();
    let flat = text.replace('\n', " ");
    assert!(
        flat.contains(&format!("Median {}.", latest.join(" "))),
        "{text}"
    );
    assert!(
        flat.contains("It has the usual size.") && !flat.contains("Busiest"),
        "{text}"
    );
}

#[test]
fn heartbeats_of_an_outage_make_no_second_busy() {
    let folder = folder();
    let busiest = |minutes: u32| {
        let outage = format!(
            "--do restart-node+node1+down+{minutes}m+at+20s --for {}m",
            minutes + 1
        );
        let data = format!("down{minutes}");
        run(
            &folder,
            &data,
            &format!("--tables 4 --nodes 1 --drivers 2 --format columnar {outage}"),
        );
        summary(&folder, &data)["busiest_second"]["stored_bytes"].take()
    };
    assert_near(&busiest(20), &busiest(1), 0.2);
}
