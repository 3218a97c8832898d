//! A figure has one meaning: all commands agree about it, and it counts only what its name says.

use std::fs;
use std::path::Path;
use std::process::Command;

use leasehold_daemon::status::Status;
use leasehold_test_util::eventually;
use serde_json::Value;

use crate::support::command::{command, json_of, run_command, stdout_of};
use crate::support::folders::folder;
use crate::support::processes::start_run;

const RUN: &str = "run --speed max --listen 127.0.0.1:0";

fn number(document: &Value, path: &str) -> f64 {
    document.pointer(path).and_then(Value::as_f64).expect(path)
}

/// Checks that all values are within 1 % of the expected one.
fn assert_close(name: &str, expected: f64, values: &[f64]) {
    let is_close = |value: &f64| (value / expected - 1.0).abs() < 0.01;
    assert!(
        values.iter().all(is_close),
        "{name}: {values:?} instead of {expected}"
    );
}

/// Starts an instance, and returns two statuses of its steady state that are many renewals apart.
fn statuses(folder: &Path, arguments: &str) -> [Status; 2] {
    let (_process, url, _) = start_run(&mut command(folder, arguments));
    let after = |renewals| {
        eventually("leases are renewed", || {
            let mut response = ureq::get(format!("{url}/v1/status")).call().unwrap();
            let status: Status = response.body_mut().read_json().unwrap();
            Some(status)
                .filter(|status| status.renewals > renewals)
                .ok_or("not yet")
        })
    };
    let first = after(3);
    let last = after(first.renewals + 200);
    [first, last]
}

#[test]
#[ignore = "slow"]
fn all_commands_agree_about_a_cluster_with_unusual_settings() {
    const TIMINGS: &str = "--lease-interval 17300ms --max-skew 730ms";
    const STORE: &str = "--format compact-v2 --layout full";
    let folder = folder();
    let folder = folder.path();
    // From an age of 35 minutes on, the size of a lease stays the same for days.
    let cluster = "--tables 53 --partitions 17 --nodes 5 --for 50m";
    let run = stdout_of(
        folder,
        0,
        &format!("{RUN} --data mine {cluster} {TIMINGS} {STORE}"),
    );
    let on_directory = |command: &str| format!("{command} --data mine");
    let expect = "expect = [{ measure = 'margin', at_least = 0 }, { measure = 'bytes-per-day', at_least = 0 }]";
    fs::write(folder.join("my.toml"), expect).unwrap();
    let [sizes, compare, plan, check] = [
        "sizes --since 10m",
        "compare",
        "plan",
        "check my.toml --for 1h",
    ]
    .map(|command| json_of(folder, 0, &(on_directory(command) + " --json")));
    let [first, status] = statuses(folder, &on_directory(RUN));
    let [compared, planned] = [&compare["formats"], &plan["storage"]["formats"]].map(|formats| {
        let mut formats = formats.as_array().unwrap().iter();
        formats.find(|cost| cost["format"] == "compact-v2").unwrap()
    });

    assert!(run.contains("901 of 901 partitions"), "{run}");
    let leases = [
        number(&sizes, "/rows/0/leases"),
        number(&compare, "/leases"),
        number(&plan, "/settings/leases"),
        number(&check, "/measures/unserved_per_group_us/count"),
        status.leases as f64,
    ];
    assert_eq!(leases, [901.0; 5]);

    // Leases are due after 8.65 s, and renewed at the next tick.
    let elapsed = (status.time - first.time) as f64 / 1e3;
    let intervals = [
        86_400.0 / number(&sizes, "/summary/batches_per_day"),
        86_400.0 / number(&plan, "/storage/batches_per_day"),
        3_600.0 / number(&check, "/measures/batches"),
        elapsed / (status.renewals - first.renewals) as f64,
    ];
    assert_close("renewal interval", 9.0, &intervals);

    let margins = [
        number(&plan, "/margin/left_us") / 1e6,
        number(&check, "/measures/margins_us/min") / 1e6,
        number(&check, "/expectations/0/measured") / 1e6,
        status.margin_ms.unwrap() as f64 / 1e3,
    ];
    assert_close("margin", 17.3 - 9.0 - 0.73, &margins);

    let bytes = status.record_bytes as f64;
    let stored = number(&sizes, "/summary/stored_bytes");
    let share_of_records = number(&sizes, "/summary/record_bytes") / stored;
    let per_renewal = [
        number(&sizes, "/summary/mean_renewal_bytes"),
        number(compared, "/bytes"),
        number(planned, "/bytes_per_renewal"),
        number(&check, "/measures/written_bytes") / number(&check, "/measures/batches"),
    ];
    assert_close("bytes per renewal", bytes, &per_renewal);
    let per_day = [
        number(&sizes, "/summary/stored_bytes_per_day") * share_of_records,
        number(planned, "/bytes_per_day") - number(planned, "/bookkeeping_bytes_per_day"),
        number(&check, "/expectations/1/measured"),
        (status.snapshot_bytes - first.snapshot_bytes) as f64 * 86_400.0 / elapsed,
    ];
    assert_close("bytes per day", bytes * 86_400.0 / 9.0, &per_day);
    assert_close(
        "bytes per day with bookkeeping",
        number(&sizes, "/summary/stored_bytes_per_day"),
        &[number(planned, "/bytes_per_day")],
    );
}

#[test]
fn heal_adds_no_fault() {
    let check = "check tests/data/faults/heal-without-faults.toml --seeds 20 --all";
    let report = stdout_of(".", 0, check);
    assert!(!report.contains("effects of the faults"), "{report}");
}

#[test]
fn lease_that_ends_as_planned_is_no_expiry() {
    for arguments in [
        "tests/data/faults/planned-stop.toml",
        "--tables 1 --nodes 1 --do stop-node",
        "--tables 1 --nodes 5 --replicas 2 --do move-assignments+count+25",
    ] {
        let check = format!("check {arguments} --seeds 5 --json");
        let measures = &json_of(".", 0, &check)["measures"];
        let gaps = ["unserved_us", "planned_moves_us"]
            .map(|name| measures[name]["count"].as_u64().unwrap());
        assert_ne!(gaps, [0, 0], "{arguments}");
        for name in ["expiries", "false_expiries", "missed_renewals"] {
            assert_eq!(measures[name], 0, "{arguments}: {name}");
        }
    }
}

#[test]
fn running_cluster_counts_a_crash_as_expiry_but_no_planned_stop() {
    let folder = folder();
    for model in ["leasehold", "ignite-3"] {
        for (action, has_expiries) in [("stop-node", false), ("restart-node", true)] {
            let scenario = format!("tables = 1\noperation = [{{ at = '20s', do = '{action}' }}]");
            fs::write(folder.path().join("my.toml"), scenario).unwrap();
            let run = format!("{RUN} my.toml --store memory --model {model}");
            let [_, status] = statuses(folder.path(), &run);
            assert_eq!(
                (status.outages, status.expired > 0),
                ((has_expiries || model == "ignite-3").into(), has_expiries),
                "{model}: {action}"
            );
        }
    }
}

#[test]
fn injected_delay_of_the_store_lowers_the_margin_of_a_running_cluster() {
    let folder = folder();
    let scenario = "tables = 1\noperation = [{ at = '10s', do = 'slow-store', delay = '1200ms', for = '1000d' }]";
    fs::write(folder.path().join("my.toml"), scenario).unwrap();
    let check = json_of(folder.path(), 0, "check my.toml --json");
    let [_, status] = statuses(folder.path(), &format!("{RUN} my.toml --store memory"));
    let margins = [
        number(&check, "/measures/margins_us/p50") / 1e6,
        status.margin_ms.unwrap() as f64 / 1e3,
    ];
    assert_close("margin", 2.0 - 1.2, &margins);
}

#[test]
fn crash_at_the_start_of_a_continued_run_is_an_outage() {
    let folder = folder();
    let scenario = "operation = [{ at = '0s', do = 'crash-node' }]";
    fs::write(folder.path().join("my.toml"), scenario).unwrap();
    let run = |flags| stdout_of(folder.path(), 0, &format!("{RUN} --for 1m {flags}"));
    run("--tables 1");
    let summary = run("my.toml");
    assert!(summary.contains("\nThere was 1 outage,"), "{summary}");
}

#[test]
fn rate_is_that_of_the_selected_range() {
    let folder = folder();
    let scenario = include_str!("../data/faults/late-rolling-restart.toml");
    fs::write(folder.path().join("my.toml"), scenario).unwrap();
    stdout_of(
        folder.path(),
        0,
        &format!("{RUN} my.toml --tables 100 --for 61m"),
    );
    let sizes = json_of(folder.path(), 0, "sizes --since 1h --json");
    let [hour, day] = ["stored_bytes", "stored_bytes_per_day"]
        .map(|name| number(&sizes, &format!("/summary/{name}")));
    assert_close("bytes per day", 24.0 * hour, &[day]);
}

#[test]
#[ignore = "needs faketime"]
fn rate_leaves_out_the_time_in_which_the_cluster_was_stopped() {
    let folder = folder();
    let mut rates = Vec::new();
    for day in ["2027-01-01", "2027-01-03"] {
        let mut faketime = Command::new("faketime");
        faketime
            .args([day, env!("CARGO_BIN_EXE_leasehold")])
            .args(format!("{RUN} --tables 4 --format columnar --for 5m").split(' '))
            .env("DONT_FAKE_MONOTONIC", "1")
            .current_dir(folder.path());
        run_command(&mut faketime).expect_code(0);
        let sizes = json_of(folder.path(), 0, "sizes --json");
        rates.push(number(&sizes, "/summary/batches_per_day"));
    }
    assert_close("batches per day", 34_560.0, &rates);
}

#[test]
fn latest_batch_has_the_size_that_it_would_be_stored_with_although_deltas_keep_old_nodes() {
    let folder = folder();
    let folder = folder.path();
    let scenario = "tables = 4\noperation = [{ at = '10s', every = '20s', do = 'restart-node' }]";
    fs::write(folder.join("my.toml"), scenario).unwrap();
    let run = format!("{RUN} my.toml --for 65s --format compact");
    stdout_of(folder, 0, &format!("{run} --layout full --data whole"));
    let whole = json_of(folder, 0, "sizes --data whole --last 1 --json");
    let stored = number(&whole, "/rows/0/formats/compact/bytes");

    let summary = json_of(folder, 0, &format!("{run} --layout delta --json"));
    let sizes = json_of(folder, 0, "sizes --last 1 --json");
    let by_table = json_of(folder, 0, "sizes --by table --json");
    let compared = json_of(folder, 0, "compare --steps --data leasehold-data --json");
    let shown = [
        number(&summary, "/format_sample/formats/1/bytes"),
        number(&sizes, "/formats/bytes/compact"),
        number(&sizes, "/rows/0/formats/compact/bytes"),
        number(&by_table, "/batch/compact_bytes"),
        number(&compared, "/compact_bytes"),
    ];
    assert_close("latest batch", stored, &shown);
}

#[test]
fn removing_nodes_with_leases_is_an_outage() {
    let folder = folder();
    let run = |flags| {
        stdout_of(
            folder.path(),
            0,
            &format!("{RUN} --for 1m --tables 4 {flags}"),
        )
    };
    for _ in 0..2 {
        assert!(run("--nodes 4").contains("no outage"));
    }
    let summary = run("--nodes 2 --change-cluster");
    assert!(summary.contains("\nThere was 1 outage,"), "{summary}");
    // The history still has the leases of a removed node.
    stdout_of(folder.path(), 0, "leases --holder node4 --at 90s");
    stdout_of(folder.path(), 2, "leases --holder node4");
}
