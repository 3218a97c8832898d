//! `leasehold sizes` on a history of which the older part is merged.

use std::sync::Arc;
use std::time::Duration;

use leasehold_daemon::view::{Status, View};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Metastorage, Op, Range, Transaction};
use leasehold_scenario::Scenario;
use leasehold_sim::Simulation;
use serde_json::Value;

use crate::queries::{failure, json, run, run_on, text};
use crate::support::cluster;
use crate::support::server::TestServer;

/// 45 minutes from 2026-03-20 09:46:40. The rows before 10:20 are merged. The layout is full, because
/// deltas refer to revisions, which the copy in the directory does not keep.
fn merged_history() -> (tempfile::TempDir, TestServer) {
    let scenario =
        "[cluster]\ntables = 2\n[store]\nlayout = 'full'\nretain = '1m'\nretain-sizes = '10m'";
    let store = Arc::new(MemoryStore::new());
    let scenario = Scenario::parse(scenario).unwrap();
    let mut simulation = Simulation::new(scenario, store.clone()).unwrap();
    let time = Duration::from_secs(45 * 60);
    simulation.run_for(time, &mut ()).unwrap();
    let entries = store.range(&Range::default()).unwrap().into_iter();
    let copy = Transaction {
        success: entries
            .map(|entry| Op::Put(entry.key, entry.value))
            .collect(),
        ..Transaction::default()
    };
    let data = tempfile::tempdir().unwrap();
    cluster::open(data.path()).invoke(copy).unwrap();
    (data, TestServer::start(View::new(store, Status::default())))
}

fn sum(items: &Value, field: &str) -> u64 {
    let items = items.as_array().unwrap().iter();
    items.map(|item| item[field].as_u64().unwrap()).sum()
}

#[test]
fn buckets_and_rows_cover_merged_history() {
    let (data, server) = merged_history();
    let sizes = |flags: &str| {
        let arguments: Vec<_> = ["sizes"]
            .into_iter()
            .chain(flags.split_whitespace())
            .collect();
        run_on(data.path(), &arguments)
    };
    let mut report = json(&sizes("--by 10m --json"));
    // The server has no present leases to measure.
    report.as_object_mut().unwrap().remove("formats").unwrap();
    let by_url = ["sizes", "--by", "10m", "--json", "--url", &server.url];
    let mut served = json(&run(&by_url));
    served.as_object_mut().unwrap().remove("formats");
    assert_eq!(served, report);
    let summary = &report["summary"];
    assert_eq!(report["buckets"].as_array().unwrap().len(), 6);
    assert!(sum(&report["buckets"], "batches") > 1_070);
    for field in ["stored_bytes", "naive_bytes", "bookkeeping_bytes"] {
        assert_eq!(summary[field], sum(&report["buckets"], field));
    }
    let csv = text(&sizes("--by 10m --csv"));
    assert!(csv.starts_with("from_ms,to_ms,batches,") && csv.lines().count() == 7);

    let single = json(&sizes("--json"));
    let rows = single["rows"].as_array().unwrap().len();
    assert_eq!(single["summary"], *summary);
    let merged = single["merged"]["batches"].as_u64().unwrap();
    assert_eq!(summary["rows"], merged + rows as u64);
    let csv = sizes("--csv");
    assert!(failure(&csv, 0).contains("until 2026-03-20 10:19:5"));
    assert_eq!(
        String::from_utf8(csv.stdout).unwrap().lines().count(),
        rows + 1
    );

    let table = text(&sizes(""));
    for expected in [
        "2026-03-20 09:50  ",
        "█",
        "buckets of 10m",
        "new and dropped tables",
    ] {
        assert!(table.contains(expected), "{table}");
    }
    let table = text(&sizes("--by 5m"));
    assert!(
        table.contains("Until 2026-03-20 10:19:58 the rows are merged"),
        "{table}"
    );
    assert!(
        table.lines().all(|line| line.chars().count() <= 80),
        "{table}"
    );

    let whole = json(&sizes(
        "--since 2026-03-20T10:00 --until 2026-03-20T10:25 --by 1d --json",
    ));
    assert_eq!(whole["summary"]["rows"], 600);
    let inside = failure(&sizes("--since 2026-03-20T10:05 --by 1h"), 0);
    assert!(inside.contains("from 2026-03-20 10:00:0"), "{inside}");
    assert_eq!(
        text(&sizes("--since 2027-01-01")),
        "No batch is stored in this range.\n"
    );
    for (flags, expected) in [
        ("--by 0", "at least 1s"),
        ("--by 1ms", "at least 1s"),
        ("--by 1month", "such as 30d"),
        ("--since 1m --until 5m", "the range is empty"),
    ] {
        let printed = failure(&sizes(flags), 2);
        assert!(printed.contains(expected), "{printed}");
    }
    let deleted = failure(&run_on(data.path(), &["leases", "--at", "30m"]), 1);
    assert!(deleted.contains("is deleted"), "{deleted}");
}
