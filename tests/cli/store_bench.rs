//! `leasehold store-bench`.

use std::io::{BufRead, BufReader};
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use crate::support::etcd::Etcd;
use crate::support::send_signal;

fn store_bench(address: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_leasehold"));
    command.args(["store-bench", "--store", address]);
    command.args(arguments).env_remove("ETCDCTL_USER");
    command
}

fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Starts an etcd with a limit of 100 operations per transaction.
fn start_etcd() -> Etcd {
    let server = Etcd::start(&["--max-txn-ops=100"]);
    drop(server.open("warm"));
    server
}

fn assert_is_empty(server: &Etcd) {
    assert_eq!(server.etcdctl(&["get", "--prefix", "", "--keys-only"]), "");
    assert_eq!(server.etcdctl(&["lease", "list"]).trim(), "found 0 leases");
}

#[test]
#[ignore = "needs etcd"]
fn all_methods_are_measured_and_leave_no_data() {
    let server = start_etcd();
    let few = ["--leases", "50,210", "--renewals", "2", "--time", "0s"];
    let output = store_bench(&server.address("bench"), &[&few[..], &["--json"]].concat())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", errors(&output));
    assert_is_empty(&server);

    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["complete"], true);
    assert_eq!(report["interval_ms"], 2500);
    assert_eq!(report["puts_per_transaction"], 100);
    let runs = report["runs"].as_array().unwrap();
    assert_eq!(runs.len(), 2);
    let median = runs[1]["ways"][3]["renewal"]["median_ms"].as_f64().unwrap();
    assert_eq!(
        report["write_latency_us"]["p50"],
        (median * 1e3).round() as u64
    );
    for (run, leases, transactions) in [(&runs[0], 50, 1), (&runs[1], 210, 3)] {
        assert_eq!(run["leases"], leases);
        // Name, number of renewals, requests per renewal.
        let wanted = [
            ("batch-naive", 2, 1),
            ("batch-compact-v2", 2, 1),
            ("batch-columnar", 2, 1),
            ("batch-delta", 2, 1),
            ("keys", 2, transactions),
            ("etcd-leases", 2, leases),
            ("etcd-lease-per-holder", 2, 3),
        ];
        let ways = run["ways"].as_array().unwrap();
        assert_eq!(ways.len(), wanted.len());
        for (way, (name, renewals, requests)) in ways.iter().zip(wanted) {
            assert_eq!(way["way"], name);
            assert_eq!(way["renewals"], renewals, "{name}");
            let renewal = &way["renewal"];
            assert_eq!(renewal["requests"], f64::from(requests), "{name}");
            assert_eq!(way["day"]["requests"], 34_560 * requests, "{name}");
            for positive in ["sent_bytes", "received_bytes", "median_ms", "p99_ms"] {
                assert!(renewal[positive].as_f64().unwrap() > 0.0, "{name}: {way}");
            }
            assert!(renewal["etcd_cpu_ms"].is_f64(), "{name}: {way}");
        }
        let sent = |way: usize| ways[way]["renewal"]["sent_bytes"].as_f64().unwrap();
        // A lease takes over 100 bytes in the naive format, and a keep-alive over 10.
        assert!(sent(0) > 100.0 * f64::from(leases), "{run}");
        assert!(sent(5) > 10.0 * f64::from(leases), "{run}");
        // The database grows at least by the batch.
        let grown = ways[0]["renewal"]["database_bytes"].as_f64();
        assert!(grown.unwrap() > 100.0 * f64::from(leases), "{run}");
    }
}

#[test]
#[ignore = "needs etcd"]
fn prefix_in_use_is_refused_and_unchanged() {
    let server = start_etcd();
    server.etcdctl(&["put", "bench/other", "theirs"]);
    let output = store_bench(&server.address("bench"), &[]).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(errors(&output).contains("the prefix bench/ is in use (keys: 1)"));
    assert!(output.stdout.is_empty());
    let there = server.etcdctl(&["get", "--prefix", "", "--print-value-only"]);
    assert_eq!(there, "theirs\n");
}

#[test]
#[ignore = "needs etcd"]
fn interrupted_benchmark_leaves_no_data() {
    let server = start_etcd();
    let mut running = store_bench(
        &server.address("bench"),
        &["--leases", "2000", "--time", "0s"],
    )
    .stdout(Stdio::null())
    .stderr(Stdio::piped())
    .spawn()
    .unwrap();
    let mut lines = BufReader::new(running.stderr.take().unwrap()).lines();
    let granting = lines.find(|line| {
        line.as_ref()
            .unwrap()
            .ends_with("one etcd lease per partition")
    });
    assert!(granting.is_some());
    send_signal(running.id(), "INT");
    let rest: Vec<_> = lines.map(Result::unwrap).collect();
    assert_eq!(running.wait().unwrap().code(), Some(130), "{rest:?}");
    let removing = "interrupted: removing all written keys";
    assert!(rest.iter().any(|line| line == removing), "{rest:?}");
    assert_is_empty(&server);
}
