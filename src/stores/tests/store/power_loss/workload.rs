//! The writes of the traced process, and the check of what is left of them. The content of each
//! revision follows from the seed, so the check needs to know only which one was acknowledged last.

use std::io::Write;
use std::path::Path;
use std::process::Command;

use leasehold_format::model::random::SplitMix64;
use leasehold_metastorage::store::{Metastorage, Op, Revision};
use leasehold_stores::sled::{SledOptions, SledStore};

use crate::contract::{bytes, run};

const STORE_VARIABLE: &str = "LEASEHOLD_TEST_POWER_LOSS_STORE";
const COMMITS_VARIABLE: &str = "LEASEHOLD_TEST_POWER_LOSS_COMMITS";

/// After this revision, the workload deletes its history and opens the store again, so that the
/// store is defragmented.
pub(super) const DEFRAGMENTED_REVISION: Revision = 180;
pub(super) const LAST_REVISION: Revision = 240;

/// The workload syncs deferred commits and deletes history once in this many revisions.
const REVISIONS_PER_SYNC: Revision = 12;

const MAX_SMALL_VALUE_BYTES: u64 = 4_000;
const MAX_LARGE_VALUE_BYTES: u64 = 600_000;

/// How the store makes its commits durable.
#[derive(Clone, Copy, Debug)]
pub(super) enum Commits {
    Direct,
    Logged,
    Deferred,
}

#[derive(Clone, Copy)]
pub(super) struct Workload {
    pub commits: Commits,
    pub seed: u64,
}

/// The process to trace. Does nothing without [`STORE_VARIABLE`].
#[test]
fn child_writer() {
    let Some(path) = std::env::var_os(STORE_VARIABLE) else {
        return;
    };
    let commits = match std::env::var(COMMITS_VARIABLE).unwrap().as_str() {
        "Direct" => Commits::Direct,
        "Logged" => Commits::Logged,
        _ => Commits::Deferred,
    };
    let seed = std::env::var(super::SEED_VARIABLE).unwrap();
    let seed = seed.parse().unwrap();
    Workload { commits, seed }.run(Path::new(&path));
}

impl Workload {
    /// Makes a command such as strace start the process that runs this workload.
    pub(super) fn append_to(self, command: &mut Command, store: &Path) {
        command
            .arg(std::env::current_exe().unwrap())
            .args(["--exact", "power_loss::workload::child_writer"])
            .env(STORE_VARIABLE, store)
            .env(COMMITS_VARIABLE, format!("{:?}", self.commits))
            .env(super::SEED_VARIABLE, self.seed.to_string());
    }

    fn open(self, path: &Path) -> SledStore {
        let options = SledOptions {
            log_small_commits: matches!(self.commits, Commits::Logged),
            defer_sync: matches!(self.commits, Commits::Deferred),
            ..crate::sled::options()
        };
        SledStore::open(path, options).unwrap()
    }

    fn run(self, path: &Path) {
        let store = self.open(path);
        for revision in 1..=DEFRAGMENTED_REVISION {
            self.commit(&store, revision);
        }
        store.finish_compaction().unwrap();
        assert!(store.needs_defragmentation().unwrap());
        drop(store);
        let store = self.open(path);
        for revision in DEFRAGMENTED_REVISION + 1..=LAST_REVISION {
            self.commit(&store, revision);
        }
    }

    fn commit(self, store: &SledStore, revision: Revision) {
        let put = |(key, value): (&str, Vec<u8>)| Op::Put(bytes(key), value.into());
        let puts = self.writes(revision).into_iter().map(put).collect();
        assert_eq!(run(store, puts).revision, revision);
        if !store.defers_sync() {
            acknowledge(revision);
        }
        if revision.is_multiple_of(REVISIONS_PER_SYNC) {
            store.sync().unwrap();
            acknowledge(revision);
            store.compact(compacted_after(revision)).unwrap();
        }
    }

    /// The keys and values that a revision writes.
    fn writes(self, revision: Revision) -> [(&'static str, Vec<u8>); 2] {
        let mut random = SplitMix64::new(SplitMix64::hash(self.seed, &revision.to_string()));
        let max_bytes = if random.below(2) == 0 {
            MAX_SMALL_VALUE_BYTES
        } else {
            MAX_LARGE_VALUE_BYTES
        };
        let batch = random.next().to_le_bytes();
        let batch = batch.repeat(random.below(max_bytes) as usize / batch.len());
        [("batch", batch), ("beat", revision.to_le_bytes().to_vec())]
    }

    /// Checks that a store has all revisions up to `durable`, apart from compacted history, that
    /// each of its revisions is whole, and that it accepts a write.
    pub(super) fn check(self, path: &Path, durable: Revision) {
        let store = self.open(path);
        let last = store.revision().unwrap();
        assert!(last >= durable, "the store is at revision {last}");
        let compacted = store.compacted_revision().unwrap();
        let max_compacted = (0..=last).step_by(REVISIONS_PER_SYNC as usize);
        assert!(Some(compacted) <= max_compacted.map(compacted_after).max());
        for revision in (compacted + 1).min(last).max(1)..=last {
            for (key, value) in self.writes(revision) {
                let entry = store.get(key.as_bytes(), Some(revision)).unwrap().unwrap();
                assert_eq!(entry.mod_revision, revision);
                assert!(*entry.value == value, "{key} differs at {revision}");
            }
        }
        store.check_pages().unwrap();
        let put = Op::Put(bytes("beat"), bytes("after the loss"));
        assert_eq!(run(&store, vec![put]).revision, last + 1);
    }
}

/// The revision up to which the workload deletes history after it has synced `revision`. The
/// history gets longer, so that sled's file grows while parts of it are reused.
fn compacted_after(revision: Revision) -> Revision {
    if revision == DEFRAGMENTED_REVISION {
        revision - 1
    } else if revision < DEFRAGMENTED_REVISION {
        revision / 2
    } else {
        DEFRAGMENTED_REVISION.midpoint(revision)
    }
}

/// Reports that a revision is durable, in a single system call.
fn acknowledge(revision: Revision) {
    let line = format!("durable {revision}\n");
    std::io::stdout().write_all(line.as_bytes()).unwrap();
}

/// Returns the revision in a line that [`acknowledge`] has written.
pub(super) fn parse_acknowledgement(line: Vec<u8>) -> Option<Revision> {
    let line = String::from_utf8(line).ok()?;
    line.split_once("durable ")?.1.trim_end().parse().ok()
}
