//! Tests a sled store with a long history: it is deleted in small slices, defragmentation returns
//! its space to the disk, and a kill during either loses nothing.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use leasehold_format::model::random::SplitMix64;
use leasehold_metastorage::store::{Metastorage, Op, Range, Revision};
use leasehold_stores::sled::{SledOptions, SledStore, disk_size};
use leasehold_test_util::TIMEOUT;
use leasehold_test_util::database::open_database;

use super::{bytes, open, open_deferred, open_logged, put};
use crate::contract::run;

/// The environment variable that tells a child process the directory of its store.
const DIRECTORY: &str = "LEASEHOLD_TEST_HISTORY_DIRECTORY";

const REVISIONS: Revision = 6_000;

/// The value that these tests write at a revision. Every hundredth one is large enough for four
/// chunks.
fn value(revision: Revision) -> Vec<u8> {
    let len = if revision.is_multiple_of(100) {
        400_000
    } else {
        30
    };
    vec![revision as u8; len]
}

/// Writes 24 MB of history, and compacts all of it. Most of it is not deleted yet.
fn write_compacted_history(path: &Path) {
    let store = open_deferred(path);
    for revision in 1..=REVISIONS {
        let batch = Op::Put(bytes("batch"), value(revision).into());
        let size = Op::Put(bytes(&format!("sizes/{revision:05}")), bytes("row"));
        run(&store, vec![batch, size]);
    }
    store.sync().unwrap();
    store.compact(REVISIONS).unwrap();
}

fn assert_has_last_values(store: &SledStore) {
    assert_eq!(store.revision(), Ok(REVISIONS));
    let batch = store.get(b"batch", None).unwrap().unwrap();
    assert!(*batch.value == value(REVISIONS));
    let sizes = store.range(&Range::prefix(b"sizes/")).unwrap();
    assert_eq!(sizes.len() as u64, REVISIONS);
}

/// Counts sled's rows of three kinds: the chunks and spacers of large values, the lists of changed
/// keys, and the versions of keys.
fn count_rows(path: &Path) -> [usize; 3] {
    let db = open_database(path);
    [b'c', b'e', b'k'].map(|table| db.scan_prefix([table]).count())
}

const ROWS_WITHOUT_HISTORY: [usize; 3] = [9 + 4 * 19, 0, 1 + REVISIONS as usize];

fn spawn_child(test: &str, path: &Path) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test, "--nocapture", "--test-threads=1"])
        .env(DIRECTORY, path)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Runs a test in a process of its own, and asserts that it exists and passes.
fn run_child(test: &str, path: &Path) {
    let output = spawn_child(test, path).wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("1 passed"), "{text}");
}

#[test]
fn deletion_continues_after_a_start_and_the_next_start_returns_the_space() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    write_compacted_history(path);
    let full_size = disk_size(path).unwrap();
    // This is enough space to delete history, but not to defragment. Otherwise one of these starts
    // could defragment a file that still has some history, and the result would be too small for
    // another defragmentation.
    let little_space = SledOptions {
        free_space: |_| Ok(16 << 20),
        log_small_commits: true,
        ..super::options()
    };
    // The store stays open for longer each time, so a slow machine needs only a few more starts.
    let mut open_for = Duration::from_millis(200);
    loop {
        let store = SledStore::open(path, little_space.clone()).unwrap();
        std::thread::sleep(open_for);
        // History is deleted in slices of 2,048 rows, plus the rest of the last revision. At most
        // two slices are written to sled together, which gives this limit.
        assert!(store.max_slice_rows() < 4_500, "{}", store.max_slice_rows());
        drop(store);
        if count_rows(path) == ROWS_WITHOUT_HISTORY {
            break;
        }
        open_for *= 2;
        assert!(
            open_for < TIMEOUT,
            "the history is not deleted without a request"
        );
    }
    assert!(disk_size(path).unwrap() > full_size / 2);
    let store = open_logged(path);
    let size = disk_size(path).unwrap();
    assert!(size < full_size / 4, "{size} of {full_size} bytes");
    assert_has_last_values(&store);
    assert_eq!(put(&store, "batch", value(100)), REVISIONS + 1);
    drop(store);
    assert_eq!(open(path).revision(), Ok(REVISIONS + 1));
}

/// The process of [`space_of_rewritten_pages_is_reused`]. Does nothing without [`DIRECTORY`].
///
/// sled reuses a segment of its file only after all threads of the process have left the crossbeam
/// epoch in which it was written. Another test that waits in a call of sled would delay that, so
/// this process runs no other test.
#[test]
fn child_that_writes_small_rows() {
    let Some(path) = std::env::var_os(DIRECTORY) else {
        return;
    };
    let store = open_deferred(Path::new(&path));
    for revision in 1..=60_000 {
        put(&store, &format!("sizes/{revision:05}"), [7; 40]);
        // sled also can't reuse a segment while its background writes lag behind. A sync waits for
        // them, so with frequent syncs the size does not depend on the speed of the disk.
        if revision % 500 == 0 {
            store.sync().unwrap();
        }
    }
}

/// sled writes a page of small rows several times while it fills it. It reuses that space only
/// because the store lets it clean its segments.
#[test]
fn space_of_rewritten_pages_is_reused() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    run_child("sled::history::child_that_writes_small_rows", path);
    let size = disk_size(path).unwrap();
    // The size is about 15 MB with the cleaning, and 23 MB without it.
    assert!(size < 20_000_000, "{size} bytes");
}

#[test]
fn file_that_is_in_use_is_not_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let store = open_logged(path);
    for _ in 0..30 {
        put(&store, "batch", value(100));
    }
    drop(store);
    // A defragmentation would replace `db` with a new file, which would then differ from this hard
    // link to the old one.
    fs::hard_link(path.join("db"), path.join("leasehold.link")).unwrap();
    put(&open_logged(path), "batch", value(200));
    assert!(fs::read(path.join("db")).unwrap() == fs::read(path.join("leasehold.link")).unwrap());
}

/// The process that [`kills_during_deletion_and_defragmentation_lose_nothing`] kills. Does nothing
/// without [`DIRECTORY`].
#[test]
fn child_that_deletes_and_defragments() {
    let Some(path) = std::env::var_os(DIRECTORY) else {
        return;
    };
    println!("\nopening");
    open_logged(Path::new(&path)).finish_compaction().unwrap();
    drop(open_logged(Path::new(&path)));
}

#[test]
#[ignore = "slow"]
fn kills_during_deletion_and_defragmentation_lose_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    write_compacted_history(path);
    // A start between two kills may defragment the file before all history is deleted, so the final
    // file need not be minimal. It is not defragmented again while it is at most 8 MiB plus three
    // times the remaining data, which is below 1 MiB.
    let max_size = (8 + 3) << 20;
    assert!(disk_size(path).unwrap() > 2 * max_size);
    let mut random = SplitMix64::new(1);
    // Each child has more time, until one finishes.
    for kills in 0.. {
        let mut child = spawn_child("sled::history::child_that_deletes_and_defragments", path);
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        lines.find(|line| line.as_ref().unwrap() == "opening");
        std::thread::sleep(Duration::from_millis(10 * kills + random.below(10)));
        if let Some(status) = child.try_wait().unwrap() {
            assert!(status.success());
            assert!(kills > 3, "killed too late to show anything");
            break;
        }
        child.kill().unwrap();
        child.wait().unwrap();
        // A copy, because opening the store would do the work of the next child.
        let copy = SledStore::open_to_read(path, super::options(), |_| {}).unwrap();
        assert_has_last_values(&copy);
    }
    let size = disk_size(path).unwrap();
    assert!(size < max_size, "{size} bytes");
    assert_eq!(count_rows(path), ROWS_WITHOUT_HISTORY);
}

#[test]
fn value_of_an_unfinished_commit_is_removed_at_the_start() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    put(&open(path), "batch", value(100));
    let before = count_rows(path);
    let db = open_database(path);
    for row in db.scan_prefix(b"c") {
        let (mut key, record) = row.unwrap();
        // Copy the chunk to revision 2, as if a commit had crashed after writing it. Byte 8 of the
        // row key is the lowest byte of the revision.
        key[8] = 2;
        db.insert(key, record).unwrap();
    }
    drop(db);
    let batch = open(path).get(b"batch", None).unwrap().unwrap();
    assert!(*batch.value == value(100));
    assert_eq!(count_rows(path), before);
}

/// The process of [`large_values_are_written_less_than_twice`]. It counts its own bytes, so it runs
/// no other test. Does nothing without [`DIRECTORY`].
#[test]
#[cfg(target_os = "linux")]
fn child_that_counts_written_bytes() {
    let Some(path) = std::env::var_os(DIRECTORY) else {
        return;
    };
    let store = open_deferred(Path::new(&path));
    for revision in 1..=300 {
        put(&store, "batch", value(100));
        if revision % 10 == 0 && revision > 100 {
            store.compact(revision - 100).unwrap();
        }
    }
    store.finish_compaction().unwrap();
    store.sync().unwrap();
    let counters = fs::read_to_string("/proc/self/io").unwrap();
    let mut lines = counters.lines();
    let written = lines.find_map(|line| line.strip_prefix("wchar: "));
    let factor = written.unwrap().parse::<f64>().unwrap() / (300.0 * 400_000.0);
    assert!(factor < 2.0, "sled has written {factor} times the values");
    let blobs = fs::read_dir(Path::new(&path).join("blobs")).unwrap();
    assert_eq!(blobs.count(), 0);
}

#[test]
#[cfg(target_os = "linux")]
fn large_values_are_written_less_than_twice() {
    let directory = tempfile::tempdir().unwrap();
    run_child(
        "sled::history::child_that_counts_written_bytes",
        directory.path(),
    );
}
