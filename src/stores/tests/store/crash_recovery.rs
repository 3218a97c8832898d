//! Kills a process with SIGKILL while it writes to a sled store and compacts it, 100 times at
//! random points. After each kill the store must open with every acknowledged revision, and without
//! incomplete ones. Every second process defers its syncs, and acknowledges a revision only after
//! one.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use leasehold_format::model::random::SplitMix64;
use leasehold_metastorage::store::{Bytes, Metastorage, Op, Range, Revision};
use leasehold_stores::sled::SledStore;

use crate::contract::run;
use crate::sled::{open, open_deferred, open_logged};

/// The environment variable that tells the child process the directory of its store.
const DIRECTORY: &str = "LEASEHOLD_TEST_KILL_DIRECTORY";
/// If this environment variable is set, the child process opens its store with `defer_sync`.
const DEFERRED: &str = "LEASEHOLD_TEST_KILL_DEFERRED";
/// A child that defers its syncs writes this many revisions between two of them. That is more than
/// [`KEPT_REVISIONS`], so some revisions are compacted before they are synced.
const REVISIONS_PER_SYNC: Revision = 15;
const DEFAULT_KILLS: u64 = 100;
/// The environment variable that overrides [`DEFAULT_KILLS`]. The number is also the seed for the
/// times of the kills.
const KILLS: &str = "LEASEHOLD_TEST_KILLS";
/// Number of revisions that the child does not compact.
const KEPT_REVISIONS: Revision = 8;
const LARGE_VALUE_BYTES: usize = 190_000;

/// The transaction that the child writes at a revision. It depends only on the revision, so that
/// the parent can verify it. It puts a small or large value, the revision itself and some new keys,
/// and deletes an earlier key.
fn operations(revision: Revision) -> Vec<Op> {
    let mut random = SplitMix64::new(revision);
    let large = random.below(2) == 0;
    let size = if large {
        LARGE_VALUE_BYTES + random.below(5000) as usize
    } else {
        100
    };
    let batch: Vec<u8> = (0..size).map(|_| random.next() as u8).collect();
    let number = Bytes::from(revision.to_le_bytes().as_slice());
    let mut ops = vec![
        Op::Put(Bytes::from(b"leases".as_slice()), batch.into()),
        Op::Put(Bytes::from(b"last".as_slice()), number.clone()),
    ];
    ops.extend(row_keys(revision).map(|row| Op::Put(row, number.clone())));
    if revision > 20 {
        let old = revision - 20;
        ops.push(Op::Delete(row_key(old, 0)));
    }
    ops
}

/// The one to three new keys that the child's transaction creates at a revision.
fn row_keys(revision: Revision) -> impl Iterator<Item = Bytes> {
    (0..=revision % 3).map(move |row| row_key(revision, row))
}

fn row_key(revision: Revision, row: u64) -> Bytes {
    format!("rows/{revision:08}/{row}").into_bytes().into()
}

/// The process to kill. Does nothing without [`DIRECTORY`].
#[test]
fn child_writer() {
    let Some(path) = std::env::var_os(DIRECTORY) else {
        return;
    };
    let (store, revisions_per_sync) = match std::env::var_os(DEFERRED) {
        Some(_) => (open_deferred(Path::new(&path)), REVISIONS_PER_SYNC),
        // This child uses the commit log. Its large values still go straight to sled, so the kills
        // hit both.
        None => (open_logged(Path::new(&path)), 1),
    };
    let mut out = std::io::stdout();
    let mut report = |what: &str, revision: Revision| {
        // A single write call, so that the parent never reads a partial line as a complete one.
        out.write_all(format!("\n{what} {revision}\n").as_bytes())
            .unwrap();
        out.flush().unwrap();
    };
    loop {
        let revision = store.revision().unwrap() + 1;
        assert_eq!(run(&store, operations(revision)).revision, revision);
        if revision.is_multiple_of(5) && revision > KEPT_REVISIONS {
            store.compact(revision - KEPT_REVISIONS).unwrap();
        }
        if revision.is_multiple_of(revisions_per_sync) {
            store.sync().unwrap();
            report("acknowledged", revision);
            report("compacted", store.compacted_revision().unwrap());
        }
    }
}

#[test]
#[ignore = "slow"]
fn killed_process_loses_no_acknowledged_revision() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store");
    let kills = std::env::var(KILLS).map_or(DEFAULT_KILLS, |kills| kills.parse().unwrap());
    let mut random = SplitMix64::new(kills);
    let mut before = Progress::default();
    // On a busy machine the child needs longer for its first write. So the longest delay before a
    // kill grows whenever a child has written nothing, and shrinks otherwise.
    let (mut without_progress, mut max_us) = (0, 150_000);
    for kill in 0..kills {
        let (after, is_deferred) = (Duration::from_micros(random.below(max_us)), kill % 2 == 1);
        let seen = run_and_kill(&path, after, is_deferred, before);
        without_progress += u64::from(seen == before);
        max_us = if seen == before {
            (max_us + max_us / 4).min(5_000_000)
        } else {
            (max_us - max_us / 16).max(150_000)
        };
        let store = if kill % 4 < 2 {
            open(&path)
        } else {
            open_logged(&path)
        };
        let (revision, compacted) = (
            store.revision().unwrap(),
            store.compacted_revision().unwrap(),
        );
        assert!(revision >= seen.acknowledged, "{revision} of {seen:?}");
        assert!(compacted >= seen.compacted, "{compacted} of {seen:?}");
        let in_flight = if is_deferred { REVISIONS_PER_SYNC } else { 1 };
        assert!(
            revision <= seen.acknowledged + in_flight,
            "{revision} of {seen:?}"
        );
        verify(&store, revision, compacted);
        before = Progress {
            acknowledged: revision,
            compacted,
        };
    }
    println!("{kills} kills, {without_progress} before the first write, last: {before:?}");
    assert!(
        without_progress < kills / 2,
        "killed too early to show anything"
    );
    assert!(before.acknowledged > kills, "{before:?}");
    assert!(before.compacted > 0);
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Progress {
    acknowledged: Revision,
    compacted: Revision,
}

/// Runs the child for some time and kills it. Returns what it has reported.
fn run_and_kill(path: &Path, after: Duration, is_deferred: bool, before: Progress) -> Progress {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "crash_recovery::child_writer",
            "--nocapture",
            "--test-threads=1",
        ])
        .env(DIRECTORY, path)
        .envs(is_deferred.then_some((DEFERRED, "1")))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let out = child.stdout.take().unwrap();
    let seen = std::thread::scope(|scope| {
        let reader = scope.spawn(|| read_progress(out, before));
        std::thread::sleep(after);
        child.kill().unwrap();
        reader.join().unwrap()
    });
    child.wait().unwrap();
    seen
}

/// Reads the child's output to its end.
fn read_progress(out: impl std::io::Read, before: Progress) -> Progress {
    let mut seen = before;
    let mut lines = BufReader::new(out);
    let mut line = String::new();
    while lines.read_line(&mut line).unwrap() > 0 {
        // The last line can be incomplete.
        if let Some(line) = line.strip_suffix('\n') {
            if let Some(revision) = line.strip_prefix("acknowledged ") {
                let revision = revision.parse().unwrap();
                assert!(revision > seen.acknowledged);
                seen.acknowledged = revision;
            } else if let Some(revision) = line.strip_prefix("compacted ") {
                seen.compacted = revision.parse().unwrap();
            }
        }
        line.clear();
    }
    seen
}

/// Checks the events of all revisions that are not compacted, and the current entries.
fn verify(store: &SledStore, revision: Revision, compacted: Revision) {
    let mut watch = store.watch(b"", compacted + 1).unwrap();
    for expected in compacted + 1..=revision {
        let event = watch.next(Duration::ZERO).unwrap().unwrap();
        assert_eq!(event.revision, expected, "missing revision");
        let mut ops = operations(expected);
        ops.sort_by(|one, other| key(one).cmp(key(other)));
        assert_eq!(event.changes.len(), ops.len(), "revision {expected}");
        for (change, op) in event.changes.iter().zip(&ops) {
            let value = change.entry.as_ref().map(|entry| &entry.value);
            let (key, expected_value) = match op {
                Op::Put(key, value) => (key, Some(value)),
                Op::Delete(key) | Op::Get(key) | Op::GetPrefix(key) => (key, None),
            };
            assert!(
                &change.key == key && value == expected_value,
                "revision {expected}"
            );
        }
    }
    assert_eq!(watch.next(Duration::ZERO), Ok(None));
    let found = store.range(&Range::prefix(b"rows/")).unwrap();
    let mut expected_keys: Vec<Bytes> = Vec::new();
    for written in 1..=revision {
        let deleted = written + 20 <= revision;
        expected_keys.extend(row_keys(written).skip(usize::from(deleted)));
    }
    assert_eq!(found.len(), expected_keys.len());
    assert!(
        found
            .iter()
            .zip(&expected_keys)
            .all(|(row, key)| row.key == *key)
    );
    let last = store.get(b"last", None).unwrap().map(|entry| entry.value);
    let expected = (revision > 0).then(|| Bytes::from(revision.to_le_bytes().as_slice()));
    assert_eq!(last, expected);
}

fn key(op: &Op) -> &Bytes {
    let (Op::Put(key, _) | Op::Delete(key) | Op::Get(key) | Op::GetPrefix(key)) = op;
    key
}
