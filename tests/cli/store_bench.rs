//! `leasehold store-bench`.

use std::process::{Command, Stdio};

use leasehold_test_util::etcd::Etcd;
use leasehold_test_util::{send_signal, wait_until};
use serde_json::Value;

use crate::support::command::{command, run_command, wait_for_outcome};

fn store_bench(address: &str, arguments: &[&str]) -> Command {
    let mut command = command(".", &["store-bench", "--store", address]);
    command.args(arguments);
    command
}

/// Starts an etcd with a limit of 100 operations per transaction.
fn start_etcd() -> Etcd {
    let server = Etcd::start(&["--max-txn-ops=100"]);
    drop(server.open("warm"));
    server
}

fn assert_is_empty(server: &Etcd) {
    assert_eq!(server.etcdctl(&["get", "--prefix", "", "--keys-only"]), "");
}

#[test]
#[ignore = "needs etcd"]
fn batches_are_measured_and_leave_no_data() {
    let server = start_etcd();
    // More size records than one transaction can delete.
    let few = ["--leases", "50,10000", "--renewals", "140", "--time", "0s"];
    let output = run_command(store_bench(&server.address("bench"), &few).arg("--json"));
    assert_eq!(output.code, 0, "{}", output.stderr);
    assert_is_empty(&server);

    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let runs = report["runs"].as_array().unwrap();
    assert_eq!(runs.len(), 2);
    let ways = runs[0]["ways"].as_array().unwrap();
    let names: Vec<_> = ways.iter().map(|way| &way["way"]).collect();
    assert_eq!(
        names,
        [
            "batch-naive",
            "batch-compact-v2",
            "batch-columnar",
            "batch-delta"
        ]
    );
    assert!(ways.iter().all(|way| way["renewals"] == 140));
    // This batch is above etcd's limit for requests.
    assert!(runs[1]["ways"][0]["unfit"].is_string(), "{report}");
    let median = runs[1]["ways"][3]["renewal"]["median_ms"].as_f64().unwrap();
    assert_eq!(
        report["write_latency_us"]["p50"],
        (median * 1e3).round() as u64
    );
}

#[test]
#[ignore = "needs etcd"]
fn prefix_in_use_is_refused_and_unchanged() {
    let server = start_etcd();
    server.etcdctl(&["put", "bench/other", "theirs"]);
    let output = run_command(&mut store_bench(&server.address("bench"), &[]));
    assert_eq!(output.code, 1, "{output:?}");
    assert!(output.stderr.contains("the prefix bench/ is in use"));
    assert!(output.stdout.is_empty());
    let there = server.etcdctl(&["get", "--prefix", "", "--print-value-only"]);
    assert_eq!(there, "theirs\n");
}

#[test]
#[ignore = "needs etcd"]
fn interrupted_benchmark_leaves_no_data() {
    let server = start_etcd();
    let running = store_bench(
        &server.address("bench"),
        &["--leases", "50", "--renewals", "100000"],
    )
    .stdout(Stdio::null())
    .stderr(Stdio::piped())
    .spawn()
    .unwrap();
    wait_until("a key", || {
        !server
            .etcdctl(&["get", "--prefix", "", "--keys-only"])
            .is_empty()
    });
    send_signal(running.id(), "INT");
    let output = wait_for_outcome(running);
    assert_eq!(output.code, 130, "{}", output.stderr);
    assert!(
        output
            .stderr
            .contains("interrupted: removing all written keys")
    );
    assert_is_empty(&server);
}
