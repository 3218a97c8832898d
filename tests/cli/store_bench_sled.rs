//! `leasehold store-bench --store sled`.

use leasehold_test_util::{RunningProcess, send_signal, wait_until};
use serde_json::Value;

use crate::backup::{command, failure_of, file_names, stdout_of};

#[test]
fn batches_are_measured_and_leave_no_files() {
    let folder = tempfile::tempdir().unwrap();
    let arguments = "store-bench --store sled --leases 50 --renewals 2 --time 0s --json";
    let report = stdout_of(folder.path(), &arguments.split(' ').collect::<Vec<_>>());
    let report: Value = serde_json::from_str(&report).unwrap();
    let ways = report["runs"][0]["ways"].as_array().unwrap();
    let renewals: Vec<_> = ways.iter().map(|way| way["renewals"].clone()).collect();
    assert_eq!(renewals, [2, 2, 2, 2]);
    assert!(ways[0]["renewal"]["stored_bytes"].as_u64() > Some(5000));
    let latency =
        ["p50", "p99", "max"].map(|name| report["write_latency_us"][name].as_u64().unwrap());
    assert!(latency.is_sorted());
    assert!(file_names(folder.path()).is_empty());

    let text = failure_of(
        folder.path(),
        &["store-bench", "--store=sled", "--dir=x"],
        1,
    );
    assert!(text.contains("can't create a directory in x"), "{text}");
    failure_of(folder.path(), &["store-bench", "--store=memory"], 2);
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn interrupted_benchmark_leaves_no_files() {
    let folder = tempfile::tempdir().unwrap();
    let arguments = ["store-bench", "--store=sled", "--renewals=100000"];
    let mut bench = RunningProcess(command(folder.path(), &arguments).spawn().unwrap());
    wait_until("a store", || !file_names(folder.path()).is_empty());
    send_signal(bench.0.id(), "INT");
    assert_eq!(bench.0.wait().unwrap().code(), Some(130));
    assert!(file_names(folder.path()).is_empty());
}
