//! `leasehold store-bench --store sled`.

use leasehold_test_util::wait_until;

use crate::support::background::BackgroundProcess;
use crate::support::command::{command, json_of, outputs_of};
use crate::support::folders::file_names;

#[test]
fn batches_are_measured_and_leave_no_files() {
    let folder = tempfile::tempdir().unwrap();
    let arguments = "store-bench --store sled --leases 50 --renewals 2 --time 0s --json";
    let report = json_of(folder.path(), 0, arguments);
    let ways = report["runs"][0]["ways"].as_array().unwrap();
    let renewals: Vec<_> = ways.iter().map(|way| way["renewals"].clone()).collect();
    assert_eq!(renewals, [2, 2, 2, 2]);
    assert!(ways[0]["renewal"]["stored_bytes"].as_u64() > Some(5000));
    let latency = ["p50", "max"].map(|name| report["write_latency_us"][name].as_u64().unwrap());
    assert!(latency.is_sorted());
    assert!(report["write_latency_us"]["p99"].is_null());
    assert!(file_names(folder.path()).is_empty());

    // Without a 99th percentile, a simulation takes the slowest write for it.
    std::fs::write(folder.path().join("disk.json"), report.to_string()).unwrap();
    let check = "check --tables 1 --for 6s --seeds 1 --store-latency disk.json --do pause-node+at+1s+for+1s";
    json_of(folder.path(), 0, &format!("{check} --json"));

    let text = outputs_of(
        folder.path(),
        1,
        &["store-bench", "--store=sled", "--dir=x"],
    );
    assert!(text.contains("can't create a directory in x"), "{text}");
    outputs_of(folder.path(), 2, &["store-bench", "--store=memory"]);
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn interrupted_benchmark_leaves_no_files() {
    let folder = tempfile::tempdir().unwrap();
    let arguments = ["store-bench", "--store=sled", "--renewals=100000"];
    let mut bench = BackgroundProcess::start(&mut command(folder.path(), &arguments));
    wait_until("a store", || !file_names(folder.path()).is_empty());
    bench.signal("INT");
    assert_eq!(bench.wait(), 130);
    assert!(file_names(folder.path()).is_empty());
}
