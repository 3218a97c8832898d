//! `leasehold sizes` on a history of which the older part is merged, and by table.

use std::sync::Arc;
use std::time::Duration;

use leasehold_daemon::status::Status;
use leasehold_daemon::view::View;
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Metastorage, Op, Range, Transaction};
use leasehold_scenario::Scenario;
use leasehold_sim::Simulation;
use serde_json::Value;

use crate::support::cluster;
use crate::support::command::{leasehold, leasehold_on};
use crate::support::folders::stored_cluster;
use crate::support::reports::assert_fits_80_columns;
use crate::support::server::{TestServer, serve_simulation};

/// A history of 45 minutes, in which the rows before 10:20 are merged.
fn merged_history() -> (tempfile::TempDir, TestServer) {
    history_of(Duration::from_secs(45 * 60))
}

/// A history from 2026-03-20 09:46:40 on, in a directory and in a server. The layout is full,
/// because deltas refer to revisions, which the copy in the directory does not keep.
fn history_of(time: Duration) -> (tempfile::TempDir, TestServer) {
    let scenario = "[cluster]\ntables = 2\n[store]\nformat = 'columnar'\nlayout = 'full'\nretain = '1m'\nretain-sizes = '10m'";
    let store = Arc::new(MemoryStore::new());
    let scenario = Scenario::parse(scenario).unwrap();
    let mut simulation = Simulation::new(scenario, store.clone()).unwrap();
    simulation.run_for(time, &mut ()).unwrap();
    let entries = store.range(&Range::default()).unwrap().into_iter();
    let copy = Transaction {
        success: entries
            .map(|entry| Op::Put(entry.key, entry.value))
            .collect(),
        ..Transaction::default()
    };
    let data = tempfile::tempdir().unwrap();
    cluster::open(data.path()).invoke(copy.clone()).unwrap();
    // The server gets a copy too, so that both name the same revisions.
    let served = Arc::new(MemoryStore::new());
    served.invoke(copy).unwrap();
    (
        data,
        TestServer::start(View::new(served, Status::default())),
    )
}

fn sum(items: &Value, field: &str) -> u64 {
    let items = items.as_array().unwrap().iter();
    items.map(|item| item[field].as_u64().unwrap()).sum()
}

#[test]
fn buckets_and_rows_cover_merged_history() {
    let (data, server) = merged_history();
    let sizes = |flags: &str| leasehold_on(data.path(), &format!("sizes {flags}"));
    let mut report = sizes("--by 10m --json").quiet_json();
    // The server has no present leases to measure.
    report.as_object_mut().unwrap().remove("formats").unwrap();
    let by_url = ["sizes", "--by", "10m", "--json", "--url", &server.url];
    let mut served = leasehold(".", &by_url).quiet_json();
    served.as_object_mut().unwrap().remove("formats");
    assert_eq!(served, report);
    let summary = &report["summary"];
    assert_eq!(report["buckets"].as_array().unwrap().len(), 6);
    assert!(sum(&report["buckets"], "batches") > 1_070);
    for field in ["stored_bytes", "naive_bytes", "bookkeeping_bytes"] {
        assert_eq!(summary[field], sum(&report["buckets"], field));
    }
    let csv = sizes("--by 10m --csv").quiet_stdout();
    assert!(csv.starts_with("from,to,batches,") && csv.lines().count() == 7);

    let single = sizes("--json").quiet_json();
    let rows = single["rows"].as_array().unwrap().len();
    assert_eq!(single["summary"], *summary);
    let merged = single["merged"]["batches"].as_u64().unwrap();
    assert_eq!(summary["rows"], merged + rows as u64);
    let csv = sizes("--csv").expect_code(0);
    assert!(csv.stderr.contains("until 2026-03-20 10:19:5"));
    assert_eq!(csv.stdout_text().lines().count(), rows + 1);

    let table = sizes("").quiet_stdout();
    for expected in ["2026-03-20 10:00  ", "█", "stored as columnar: "] {
        assert!(table.contains(expected), "{table}");
    }
    assert!(table.lines().count() <= 24, "{table}");
    assert!(
        sizes("--all")
            .quiet_stdout()
            .contains("new and dropped tables")
    );
    let mut recent = sizes("--since 8m --until 2m --by 2m --json").quiet_json();
    recent.as_object_mut().unwrap().remove("formats");
    let response = ureq::get(format!("{}/v1/sizes?since=8m&until=2m&by=2m", server.url)).call();
    assert_eq!(
        response.unwrap().body_mut().read_json::<Value>().unwrap(),
        recent
    );

    let table = sizes("--by 5m").quiet_stdout();
    let note = "until 2026-03-20 10:19:58 are merged, so buckets there span 10m";
    assert!(table.contains(note), "{table}");
    let warning = sizes("--by 5m --csv").stderr;
    assert!(warning.contains(note), "{warning}");
    assert_fits_80_columns(&table);

    let whole =
        sizes("--since 2026-03-20T10:00 --until 2026-03-20T10:25 --by 1d --json").quiet_json();
    assert_eq!(whole["summary"]["rows"], 600);
    let inside = sizes("--since 2026-03-20T10:05 --by 1h")
        .expect_code(0)
        .stderr;
    assert!(inside.contains("from 2026-03-20 10:00:0"), "{inside}");
    assert_eq!(
        sizes("--since 2027-01-01").quiet_stdout(),
        "No batch is stored in this range.\n"
    );
    for (flags, expected) in [
        ("--revision 5", "add --by table"),
        ("--by table --largest 1", "those of one batch"),
        ("table/1/0", "like table/7"),
        ("--by 0", "at least 1s"),
        ("--by 1ms", "at least 1s"),
        ("--by 1month", "such as 30d"),
        ("--since 1m --until 5m", "the range is empty"),
    ] {
        let printed = sizes(flags).expect_code(2).stderr;
        assert!(printed.contains(expected), "{printed}");
    }
    let deleted = leasehold_on(data.path(), &["leases", "--at", "30m"])
        .expect_code(1)
        .stderr;
    assert!(deleted.contains("is deleted"), "{deleted}");
}

#[test]
fn tables_add_up_to_the_batch() {
    let data = stored_cluster();
    let sizes = |arguments: &str| leasehold_on(data.path(), arguments);
    let all = sizes("sizes --by table --json").quiet_json();
    let server = serve_simulation(120);
    assert_eq!(
        leasehold(
            ".",
            &["sizes", "--by", "table", "--json", "--url", &server.url]
        )
        .quiet_json(),
        all
    );

    let encoded = &sizes("sizes --json").quiet_json()["formats"]["bytes"];
    let zone = sizes("sizes zone/1 --json").quiet_json();
    for answer in [&all, &zone] {
        for format in ["naive", "compact"] {
            let field = format!("{format}_bytes");
            let rest = ["header", "dictionary", "others"]
                .map(|part| answer[part][&field].as_u64().unwrap());
            assert_eq!(
                encoded[format],
                sum(&answer["tables"], &field) + rest.iter().sum::<u64>()
            );
        }
    }
    // The header is what the other parts leave, so its size shows that they are right.
    assert_eq!(all["header"]["naive_bytes"], 4);
    assert_eq!(all["header"]["compact_bytes"], 14);
    assert_eq!(sum(&all["tables"], "leases"), cluster::GROUPS as u64);
    assert_eq!(zone["tables"][0]["table"], "zone/1");
    assert_eq!(zone["tables"][0]["naive_bytes"], 4 * 177);
    let tables = all["tables"].as_array().unwrap();
    assert!(
        tables.is_sorted_by(
            |one, next| one["compact_bytes"].as_u64() >= next["compact_bytes"].as_u64()
        )
    );

    assert_eq!(
        sizes("sizes --by table --revision 8 --json").quiet_json()["revision"],
        8
    );
    assert!(
        sizes("sizes --by table")
            .quiet_stdout()
            .contains("\n3 others ")
    );
    assert!(
        !sizes("sizes --by table --all")
            .quiet_stdout()
            .contains("others")
    );
    assert_eq!(
        sizes("sizes --by table --csv")
            .quiet_stdout()
            .lines()
            .count(),
        1 + 13 + 2
    );
    assert!(
        sizes("sizes table/99")
            .expect_code(1)
            .stderr
            .contains("table/99 has no lease")
    );
}

#[test]
fn each_output_says_that_it_lacks_the_batches_of_a_damaged_pack() {
    let (data, server) = history_of(Duration::from_secs(48 * 60));
    let stored = cluster::open(data.path());
    for store in [&stored, &**server.view.store()] {
        let packs = store.range(&Range::prefix(b"size-packs/")).unwrap();
        let damage = Transaction::put(&packs[0].key, b"damaged".to_vec());
        store.invoke(damage).unwrap();
    }
    drop(stored);
    let range = "between 2026-03-20 10:20:00 and 2026-03-20 10:30:00 UTC";
    for source in ["--data .".to_owned(), format!("--url {}", server.url)] {
        let sizes =
            |flags: &str| leasehold(data.path(), &format!("sizes {flags} {source}")).expect_code(0);
        for flags in ["", "--by 1h", "--last 200"] {
            let text = sizes(flags).stdout_text();
            assert!(text.contains(range), "{text}");
            assert_fits_80_columns(&text);
            let json = sizes(&format!("{flags} --json")).stdout;
            let json: Value = serde_json::from_slice(&json).unwrap();
            assert_eq!(json["damaged"]["from_ms"], 1_774_002_000_000_u64);
            assert!(sizes(&format!("{flags} --csv")).stderr.contains(range));
        }
        for flags in ["--last 1", "--until 2026-03-20T10:20"] {
            assert!(!sizes(flags).both_outputs().contains("damaged"));
        }
    }
}
