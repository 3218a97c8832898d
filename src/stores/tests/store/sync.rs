//! Checks in a trace of system calls that the sled store syncs each write before it acknowledges
//! it. A test that kills the process can't detect a missing sync, because the page cache survives.
//!
//! Each value of the child contains its revision. The order in the trace must be: the write of the
//! value ends, an `fdatasync` or `fsync` of the same file begins and ends, the acknowledgement is
//! written. `sync_file_range`, which sled calls itself, is not sufficient, and must never reach the
//! kernel.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use leasehold_metastorage::store::Op;
use leasehold_stores::sled::{SledOptions, SledStore};

use crate::contract::{bytes, run};

/// The environment variable that tells the child process the directory of its store.
const DIRECTORY: &str = "LEASEHOLD_TEST_SYNC_DIRECTORY";
/// If this environment variable is set, the child process does not sync its writes.
const SKIP_SYNC: &str = "LEASEHOLD_TEST_SYNC_SKIP";
const TRANSACTIONS: u64 = 12;

fn marker(revision: u64) -> String {
    format!("<value of revision {revision}>")
}

/// The process to trace. Does nothing without [`DIRECTORY`].
#[test]
fn child_writer() {
    let Some(path) = std::env::var_os(DIRECTORY) else {
        return;
    };
    let options = SledOptions {
        skip_sync: std::env::var_os(SKIP_SYNC).is_some(),
        ..SledOptions::create_if_missing()
    };
    let store = SledStore::open(Path::new(&path), options).unwrap();
    for revision in 1..=TRANSACTIONS {
        // Every second value is large enough to be stored as a chunk. Each ends with a text that
        // identifies its revision in the trace.
        let mut value = vec![b'.'; if revision % 2 == 0 { 20_000 } else { 0 }];
        value.extend(marker(revision).bytes());
        let revision = run(&store, vec![Op::Put(bytes("key"), value.into())]).revision;
        let mut out = std::io::stdout();
        out.write_all(format!("\nacknowledged {revision}.\n").as_bytes())
            .unwrap();
        out.flush().unwrap();
    }
    // Exit without dropping the store, because closing it would sync.
    std::process::exit(0);
}

#[test]
#[ignore = "needs strace"]
fn sync_precedes_each_acknowledgement() {
    let synced = acknowledgements(&trace(false));
    assert_eq!(synced.len() as u64, TRANSACTIONS);
    assert!(synced.values().all(|synced| *synced), "{synced:?}");
    // The check fails for a store that does not sync.
    let unsynced = acknowledgements(&trace(true));
    assert_eq!(unsynced.len() as u64, TRANSACTIONS);
    assert!(unsynced.values().any(|synced| !*synced), "{unsynced:?}");
}

/// The child is a program that only uses the library.
#[test]
#[ignore = "needs strace"]
fn sled_never_makes_the_system_call_that_does_not_sync() {
    let trace = trace(false);
    assert!(trace.contains("pwrite64("));
    assert!(!trace.contains("sync_file_range("));
}

fn trace(skip_sync: bool) -> String {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("trace");
    let mut command = Command::new("strace");
    command
        .args(["-f", "-y", "-s", "2000000", "-o"])
        .arg(&file)
        .args(["-e", "trace=write,pwrite64,fsync,fdatasync,sync_file_range"])
        .arg(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "sync::child_writer",
            "--nocapture",
            "--test-threads=1",
        ])
        .env(DIRECTORY, directory.path().join("store"))
        .stdout(Stdio::null());
    if skip_sync {
        command.env(SKIP_SYNC, "1");
    }
    let status = command.status().expect("strace must be installed");
    assert!(status.success());
    std::fs::read_to_string(file).unwrap()
}

/// The acknowledged revisions in a trace, and whether their values were synced before.
fn acknowledgements(trace: &str) -> BTreeMap<u64, bool> {
    let mut written: BTreeMap<u64, usize> = BTreeMap::new();
    let mut syncs: Vec<(usize, usize)> = Vec::new();
    let mut acknowledged = BTreeMap::new();
    // The unfinished call of each thread, with its line number.
    let mut unfinished: BTreeMap<&str, (&str, usize)> = BTreeMap::new();
    for (now, line) in trace.lines().enumerate() {
        let Some((thread, call)) = line.split_once(' ') else {
            continue;
        };
        let call = call.trim_start();
        if call.ends_with("<unfinished ...>") {
            if let Some(revision) = acknowledged_revision(call) {
                // An acknowledgement counts from the start of its system call, so the sync must
                // have ended by now.
                acknowledged.insert(revision, is_synced(revision, &written, &syncs));
            }
            unfinished.insert(thread, (call, now));
            continue;
        }
        let (call, began) = match unfinished.remove(thread) {
            Some(start) if call.starts_with("<...") => start,
            _ => (call, now),
        };
        if call.starts_with("pwrite64(") && call.contains("/db>") {
            for revision in 1..=TRANSACTIONS {
                if call.contains(&marker(revision)) {
                    // Only the first write counts. sled can write the value again later.
                    written.entry(revision).or_insert(now);
                }
            }
        } else if call.starts_with("fdatasync(") || call.starts_with("fsync(") {
            if call.contains("/db>") && line.ends_with("= 0") {
                syncs.push((began, now));
            }
        } else if let Some(revision) = acknowledged_revision(call) {
            let synced = is_synced(revision, &written, &syncs);
            acknowledged.entry(revision).or_insert(synced);
        }
    }
    acknowledged
}

fn is_synced(revision: u64, written: &BTreeMap<u64, usize>, syncs: &[(usize, usize)]) -> bool {
    let Some(written) = written.get(&revision) else {
        return false;
    };
    syncs.iter().any(|(began, _)| began > written)
}

/// The revision that a system call acknowledges.
fn acknowledged_revision(call: &str) -> Option<u64> {
    let (_, rest) = call.strip_prefix("write(1")?.split_once("acknowledged ")?;
    rest.split_once('.')?.0.parse().ok()
}
