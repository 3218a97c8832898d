//! What the sled store writes and keeps for a cluster with 25,000 leases.
//!
//! `cargo bench --bench store_size` prints what a renewal writes in three formats. It simulates a
//! quiet cluster on sled, with a sync for each commit as in real time. Only for Linux.
//!
//! `cargo bench --bench store_size -- DIRECTORY [RENEWALS]` prints time, disk space
//! and memory for an hour: 1,440 renewals of 193,636 bytes with a size record each, and 5
//! heartbeats after each renewal. The history of 240 renewals is kept, and compacted after every
//! 12th renewal. If the variable `ROWS` is set, it also measures a store with a million small rows.
#![allow(
    clippy::unwrap_used,
    reason = "a measurement that can't continue fails"
)]
#![allow(clippy::disallowed_methods, reason = "it measures time")]

#[allow(dead_code, reason = "the store runs in this process")]
#[path = "support/process.rs"]
mod process;
#[allow(dead_code, reason = "the figures are means")]
mod support;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use leasehold_format::model::random::SplitMix64;
use leasehold_metadata::records::is_batch_key;
use leasehold_metastorage::store::{Metastorage, Op, Transaction};
use leasehold_scenario::Scenario;
use leasehold_sim::Simulation;
use leasehold_stores::sled::{SledOptions, SledStore, disk_size};
use serde::Serialize;
use support::{Options, number};

const RENEWALS: usize = 1440;
const HEARTBEATS_PER_RENEWAL: usize = 5;
const RETAINED_RENEWALS: usize = 240;
const RENEWALS_PER_COMPACTION: usize = 12;
const BATCH_BYTES: usize = 193_636;
const SMALL_ROWS: u64 = 1_000_000;

fn main() {
    let mut arguments = std::env::args()
        .skip(1)
        .filter(|argument| !argument.starts_with('-'));
    let Some(path) = arguments.next().map(PathBuf::from) else {
        return print_renewals();
    };
    let options = SledOptions::create_if_missing();
    let renewals = arguments
        .next()
        .map_or(RENEWALS, |count| count.parse().unwrap());
    measure(path.join("hour"), &options, |store| renew(store, renewals));
    if std::env::var_os("ROWS").is_some() {
        measure(path.join("rows"), &options, write_small_rows);
    }
}

/// The means of a renewal.
#[derive(Serialize)]
struct RenewalCost {
    name: &'static str,
    /// Size of the snapshot or delta.
    record_bytes: f64,
    /// Size of the keys and values of all transactions.
    logical_bytes: f64,
    /// The bytes that the process passes to the kernel.
    written_bytes: f64,
    /// Number of commits.
    commits: f64,
}

fn print_renewals() {
    let costs = [
        measure_renewal("naive", "format = 'naive', layout = 'full'", 10),
        measure_renewal("compact", "format = 'compact', layout = 'full'", 20),
        measure_renewal("delta", "format = 'columnar', layout = 'delta'", 600),
    ];
    let rows = costs.iter().map(|cost| {
        vec![
            cost.name.to_owned(),
            number(cost.record_bytes, 0),
            number(cost.logical_bytes, 0),
            number(cost.written_bytes, 0),
            number(cost.written_bytes / cost.logical_bytes, 1),
            number(cost.commits, 2),
        ]
    });
    let header = [
        "per renewal",
        "record",
        "logical bytes",
        "written bytes",
        "written / logical",
        "commits",
    ];
    Options::from_args().print(&header, rows, &serde_json::json!(costs));
}

/// Measures some minutes, after the first compaction.
fn measure_renewal(name: &'static str, settings: &str, minutes: u32) -> RenewalCost {
    let directory = tempfile::tempdir().unwrap();
    let mut options = SledOptions::create_if_missing();
    options.log_small_commits = true;
    let store = Arc::new(SledStore::open(&directory, options).unwrap());
    let scenario = Scenario::parse(&format!("store = {{ {settings}, retain = '2m' }}")).unwrap();
    let mut simulation = Simulation::new(scenario, store.clone()).unwrap();
    simulation
        .run_for(Duration::from_secs(240), &mut ())
        .unwrap();
    let mut watch = store.watch(b"", store.revision().unwrap() + 1).unwrap();
    let written_before = process::written_bytes();
    let (mut renewals, mut record, mut logical, mut commits) = (0, 0, 0, 0);
    for _ in 0..minutes * 6 {
        let compacted = store.compacted_revision().unwrap();
        simulation
            .run_for(Duration::from_secs(10), &mut ())
            .unwrap();
        commits += u32::from(store.compacted_revision().unwrap() > compacted);
        while let Some(event) = watch.next(Duration::ZERO).unwrap() {
            commits += 1;
            for change in event.changes {
                let value = change.entry.map_or(0, |entry| entry.value.len());
                logical += change.key.len() + value;
                if is_batch_key(&change.key) {
                    renewals += 1;
                    record += value;
                }
            }
        }
    }
    let mean = |total: f64| total / f64::from(renewals);
    RenewalCost {
        name,
        record_bytes: mean(record as f64),
        logical_bytes: mean(logical as f64),
        written_bytes: mean(process::written_bytes() - written_before),
        commits: mean(commits.into()),
    }
}

/// Fills a store, and prints what that takes.
fn measure(path: PathBuf, options: &SledOptions, fill: impl FnOnce(&SledStore)) {
    let store = SledStore::open(&path, options.clone()).unwrap();
    let start = Instant::now();
    fill(&store);
    println!("written in {:?}", start.elapsed());
    println!("{} MB on disk", disk_size(&path).unwrap() >> 20);
    let blobs = std::fs::read_dir(path.join("blobs")).unwrap();
    println!("{} files in blobs/", blobs.count());
    drop(store);
    let start = Instant::now();
    drop(SledStore::open(&path, options.clone()).unwrap());
    println!("opened and closed in {:?}", start.elapsed());
    let megabytes = process::peak_megabytes(std::process::id()).unwrap();
    println!("peak memory {megabytes:.0} MB");
}

fn renew(store: &SledStore, renewals: usize) {
    let mut random = SplitMix64::new(1);
    let mut batch: Vec<u8> = (0..BATCH_BYTES).map(|_| random.next() as u8).collect();
    let mut revisions = Vec::new();
    let mut max_size = 0;
    for renewal in 0..renewals {
        batch[..8].copy_from_slice(&random.next().to_le_bytes());
        let size_key = format!("sizes/{renewal:08}");
        let size_record = put(size_key.as_bytes(), b"{\"bytes\":193636,\"format\":1}");
        revisions.push(run(store, vec![put(b"leases", &batch), size_record]));
        for _ in 0..HEARTBEATS_PER_RENEWAL {
            run(store, vec![put(b"beat", &random.next().to_le_bytes())]);
        }
        if renewal >= RETAINED_RENEWALS && renewal % RENEWALS_PER_COMPACTION == 0 {
            store
                .compact(revisions[renewal - RETAINED_RENEWALS])
                .unwrap();
            let size = disk_size(store.path()).unwrap();
            max_size = max_size.max(size);
            if renewal % RENEWALS == 0 {
                println!("after {renewal} renewals: {} MB on disk", size >> 20);
            }
        }
    }
    println!("{renewals} renewals: at most {} MB on disk", max_size >> 20);
}

fn write_small_rows(store: &SledStore) {
    println!("{SMALL_ROWS} small rows:");
    for first in (0..SMALL_ROWS).step_by(1000) {
        let rows = first..first + 1000;
        let puts = rows.map(|row| put(format!("sizes/{row:08}").as_bytes(), b"{\"bytes\":193636}"));
        let revision = run(store, puts.collect());
        if first % 10_000 == 0 {
            store.compact(revision).unwrap();
        }
    }
}

fn put(key: &[u8], value: &[u8]) -> Op {
    Op::Put(key.into(), value.into())
}

fn run(store: &SledStore, success: Vec<Op>) -> u64 {
    let transaction = Transaction {
        success,
        ..Transaction::default()
    };
    store.invoke(transaction).unwrap().revision
}
