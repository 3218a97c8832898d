//! `leasehold sizes` names the largest batches and their causes.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::browser::Browser;
use crate::support::command::{json_of, leasehold, stderr_of, stdout_of};
use crate::support::folders::folder;
use crate::support::reports::assert_fits_80_columns;

const RUN: &str = "run --tables 40 --speed max --listen 127.0.0.1:0 --retain 1m";

/// Runs a simulation in the directory `data`.
pub(crate) fn run(folder: &Path, data: &str, flags: &str) {
    leasehold(folder, &format!("{RUN} --data {data} {flags}")).expect_code(0);
}

pub(crate) fn folder_with_short_retention() -> TempDir {
    let folder = folder();
    fs::write(folder.path().join("short.toml"), "retain-sizes = '1m'").unwrap();
    folder
}

pub(crate) fn sizes(folder: &TempDir, flags: &str) -> Value {
    json_of(folder, 0, &format!("sizes {flags} --json"))
}

#[test]
fn largest_batch_has_its_true_cause_also_after_merging() {
    let folder = folder_with_short_retention();
    let cases = [
        (
            "create-tables+count+8",
            "200 new leases were not accepted yet, after 8 tables were created. Recent operation: create-tables.",
        ),
        (
            "crash-node+node2",
            "because node2 was down. This was during outage 1 (node-lost). Recent operation: crash-node.",
        ),
        (
            "rolling-restart",
            "was stopping. Recent operation: rolling-restart.",
        ),
        (
            "drain-node+node3",
            "because node3 was being drained. Recent operation: drain-node.",
        ),
        (
            "resign+node1+count+50",
            "because node1 was giving up leases. Recent operation: resign.",
        ),
    ];
    for (index, (operation, cause)) in cases.into_iter().enumerate() {
        let flags = format!("--for 28m --balance off --do {operation}+at+2m");
        let [merged, kept] = ["merged", "kept"].map(|name| format!("{name}{index}"));
        run(
            folder.path(),
            &merged,
            &format!("{flags} --config short.toml"),
        );
        run(folder.path(), &kept, &flags);
        let merged = sizes(&folder, &format!("--data {merged} --largest 1"));
        let kept = sizes(&folder, &format!("--data {kept}"));

        let rows = kept["rows"].as_array().unwrap().iter().rev();
        let truth = rows.max_by_key(|row| row["record_bytes"].as_u64()).unwrap();
        let largest = &merged["largest"][0];
        assert!(largest["time"].as_u64() <= merged["merged"]["last_time"].as_u64());
        let elapsed = |batch: &Value, report: &Value| {
            batch["time"].as_u64().unwrap() - report["start_ms"].as_u64().unwrap()
        };
        assert_eq!(elapsed(largest, &merged), elapsed(truth, &kept));
        assert_eq!(largest["record_bytes"], truth["record_bytes"]);
        assert_eq!(kept["summary"]["largest"]["revision"], truth["revision"]);
        assert_eq!(
            largest["explanation"],
            kept["summary"]["largest"]["explanation"]
        );
        let explanation = largest["explanation"].as_str().unwrap();
        assert!(explanation.ends_with(cause), "{operation}: {explanation}");
    }
}

#[test]
fn default_output_and_list_fit_the_terminal() {
    let folder = folder_with_short_retention();
    run(
        folder.path(),
        "d",
        "--for 39m --format columnar --config short.toml --do restart-node+at+2m",
    );
    let text = stdout_of(&folder, 0, "sizes --data d");
    assert!(text.lines().count() <= 24, "{text}");
    assert_fits_80_columns(&text);
    for part in [
        "Largest batch: ",
        "p99 ",
        "≥ a lower bound",
        " commit ",
        " slowest",
    ] {
        assert!(text.contains(part), "{text}");
    }
    assert!(stdout_of(&folder, 0, "sizes --data d --all").contains("Busiest second: "));
    let seconds = stdout_of(&folder, 0, "sizes --data d --since 2m --by 5s");
    assert!(!seconds.contains("slowest"), "{seconds}");
    let list = stdout_of(&folder, 0, "sizes --data d --largest 3");
    assert_fits_80_columns(&list);
    assert!(list.contains("are merged, so the list has only"), "{list}");
    let csv = stdout_of(&folder, 0, "sizes --data d --since 30s --largest 3 --csv");
    assert_eq!(csv.lines().count(), 4, "{csv}");
}

#[test]
fn stall_of_the_store_is_the_slowest_commit_of_its_minute() {
    let folder = folder();
    // A renewal is sent within 2.5 s, so it waits for at least 57.5 s.
    run(
        folder.path(),
        "d",
        "--for 9m --do stall-store+at+7m+for+60s",
    );
    let report = sizes(&folder, "--data d --by 1m");
    let commits = &report["summary"]["commits"];
    assert!(commits["slowest_us"].as_f64() > Some(57e6), "{commits}");
    let elapsed = commits["slowest_time"].as_u64().unwrap() - report["start_ms"].as_u64().unwrap();
    assert!((415_000..425_000).contains(&elapsed), "{elapsed}");
    let buckets = report["buckets"].as_array().unwrap();
    let is_slow = |bucket: &&Value| bucket["commits"]["slowest_us"] == commits["slowest_us"];
    let slow: Vec<_> = buckets.iter().filter(is_slow).collect();
    assert_eq!(slow.len(), 1);
    let minute = slow[0]["from_ms"].as_u64()..slow[0]["to_ms"].as_u64();
    assert!(minute.contains(&commits["slowest_time"].as_u64()));
}

#[test]
fn range_combines_with_each_listing() {
    let folder = folder();
    run(folder.path(), "d", "--for 50s --do create-tables+at+30s");
    let all = sizes(&folder, "--data d");
    let rows = all["rows"].as_array().unwrap();
    let range = format!(
        "--data d --since {} --until {}",
        rows[3]["time"], rows[8]["time"]
    );
    assert_eq!(
        sizes(&folder, &format!("{range} --last 2"))["rows"],
        json!(rows[6..8])
    );
    assert_eq!(
        sizes(&folder, &format!("{range} --last 9"))["rows"],
        json!(rows[3..8])
    );
    let largest = sizes(&folder, &format!("{range} --largest 9"));
    assert_eq!(largest["largest"].as_array().unwrap().len(), 5);
    assert_eq!(
        sizes(&folder, &format!("{range} --by table"))["revision"],
        rows[7]["revision"]
    );
    assert_eq!(
        sizes(&folder, &format!("{range} --baseline d"))["baseline"]["batches"],
        5
    );
}

#[test]
fn replaced_leases_do_not_get_the_reason_of_others_that_are_ending() {
    let folder = folder();
    run(
        folder.path(),
        "d",
        "--nodes 5 --for 90s --format columnar --do resign+node1+count+100+at+1m",
    );
    let report = sizes(&folder, "--data d --since 40s --largest 20");
    let mut batches = report["largest"].as_array().unwrap().clone();
    batches.sort_by_key(|batch| batch["revision"].as_u64());
    let explanations: Vec<_> = batches
        .iter()
        .map(|batch| batch["explanation"].as_str().unwrap())
        .collect();
    let first_with = |words| {
        explanations
            .iter()
            .find(|text| text.contains(words))
            .unwrap()
    };
    assert!(
        first_with("not renewed").contains("giving up"),
        "{explanations:#?}"
    );
    assert!(
        first_with("replaced").starts_with("100 leases"),
        "{explanations:#?}"
    );
    assert!(
        !first_with("replaced").contains("balance"),
        "{explanations:#?}"
    );
}

/// Writes `sizes.html` for a run in which a node with the name `<b>x` crashes.
fn write_page(folder: &TempDir) {
    let flags = "--for 9m --do add-node+<b>x+at+10s --do crash-node+<b>x+at+6m";
    run(folder.path(), "d", flags);
    stdout_of(folder, 0, "sizes --data d --since 5m --html sizes.html");
}

#[test]
fn page_keeps_names_as_text_and_replaces_no_file() {
    let folder = folder();
    write_page(&folder);
    let page = fs::read_to_string(folder.path().join("sizes.html")).unwrap();
    assert!(page.contains("because &lt;b&gt;x was down") && !page.contains("<b>"));
    let error = stderr_of(&folder, 1, "sizes --data d --html sizes.html");
    assert!(error.contains("--force"), "{error}");
}

#[test]
#[ignore = "needs Chromium and chromedriver"]
fn page_marks_the_largest_batch_and_fits_a_phone() {
    let folder = folder();
    write_page(&folder);
    let browser = Browser::open();
    browser.emulate_phone(360);
    browser.visit(&format!("file://{}/sizes.html", folder.path().display()));
    browser.wait("document.querySelector('circle.peak').textContent.includes('<b>x was down')");
    browser.wait("document.documentElement.scrollWidth <= 360");
    assert_eq!(browser.errors(), Vec::<String>::new());
}
