//! The files that a crash or a failed write leaves at one point, built by hand, and what the next
//! open makes of them. The tables in "Recovery" of docs/STORE.md list all points with their tests.

use std::fs;
use std::path::{Path, PathBuf};

use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Metastorage, Range, Revision, StoreError};
use leasehold_stores::backup::{BackupReader, export};
use leasehold_stores::sled::SledStore;
use sled::IVec;
use tempfile::TempDir;

use super::rows::mark_suspect;
use super::{
    large_value, open, open_database, open_deferred, open_existing, open_logged, options, put,
};

const LOG: &str = "leasehold.log";
const REDO: &str = "leasehold.redo";
const REVISION: &str = "leasehold.revision";

/// Writes revisions up to `last`. Each sets the same key to its number.
fn write_until(store: &dyn Metastorage, last: Revision) {
    for revision in store.revision().unwrap() + 1..=last {
        assert_eq!(put(store, "key", revision.to_le_bytes()), revision);
    }
}

/// Checks that a store is at revision `last`, with all values of [`write_until`] that are not
/// compacted.
fn assert_is_at(store: &SledStore, last: Revision) {
    assert_eq!(store.revision(), Ok(last));
    for revision in store.compacted_revision().unwrap().max(1)..=last {
        let entry = store.get(b"key", Some(revision)).unwrap().unwrap();
        assert_eq!(*entry.value, revision.to_le_bytes());
    }
}

/// Copies the files of an idle store. The copy is what a kill at this moment would leave.
fn copy_of(store: &Path) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for file in fs::read_dir(store).unwrap().map(Result::unwrap) {
        if file.path().is_file() {
            fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
        }
    }
    copy
}

fn all_rows(store: &Path) -> Vec<(IVec, IVec)> {
    open_database(store).iter().map(Result::unwrap).collect()
}

#[test]
fn interrupted_creation_is_completed() {
    // The files in the order of their creation.
    let files = ["leasehold.store", LOG, REVISION];
    for created in 0..files.len() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        drop(open(path));
        for missing in &files[created..] {
            fs::remove_file(path.join(missing)).unwrap();
        }
        write_until(&open(path), 1);
        assert!(files.iter().all(|file| path.join(file).exists()));
        assert_is_at(&open_existing(path).unwrap(), 1);
    }
}

#[test]
fn logged_commits_are_read_again_and_an_incomplete_one_is_cut_off() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_logged(directory.path());
    write_until(&store, 3);
    let before = copy_of(directory.path());
    write_until(&store, 4);
    let log = fs::read(directory.path().join(LOG)).unwrap();
    for (missing_bytes, revision) in [(0, 4), (1, 3), (50, 3)] {
        // Start from the files before commit 4, so that the revision file still says 3, as after a
        // crash during that commit.
        let crashed = copy_of(before.path());
        fs::write(crashed.path().join(LOG), &log[..log.len() - missing_bytes]).unwrap();
        let recovered = open_logged(crashed.path());
        assert_is_at(&recovered, revision);
        // The recovery must have cut off the incomplete commit. Otherwise these commits would
        // follow it in the log, and the next start would refuse the store.
        write_until(&recovered, 6);
        let crashed_again = copy_of(crashed.path());
        assert_is_at(&open(crashed_again.path()), 6);
    }
}

#[test]
fn deferred_commits_are_lost_together() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_deferred(directory.path());
    write_until(&store, 3);
    store.sync().unwrap();
    write_until(&store, 6);
    store.compact(5).unwrap();
    let crashed = copy_of(directory.path());
    let recovered = open(crashed.path());
    assert_eq!(recovered.compacted_revision(), Ok(0));
    assert_is_at(&recovered, 3);
}

/// The files of a store before and after it writes its logged commits to sled. That write adds
/// revisions 4 to 6, and deletes the history before revision 5.
struct Move {
    /// The files before the move. The log has the new commits.
    before: TempDir,
    /// The files after the move.
    after: TempDir,
    /// Each row of sled that the move changes, with its new value, or `None` if it is removed.
    changes: Vec<(IVec, Option<IVec>)>,
}

impl Move {
    fn new() -> Self {
        let after = tempfile::tempdir().unwrap();
        write_until(&open(after.path()), 3);
        let store = open_logged(after.path());
        write_until(&store, 6);
        store.compact(5).unwrap();
        let before = copy_of(after.path());
        drop(store);
        let old_rows = all_rows(copy_of(before.path()).path());
        let new_rows = all_rows(after.path());
        let mut changes = Vec::new();
        for row in new_rows.iter().filter(|row| !old_rows.contains(row)) {
            changes.push((row.0.clone(), Some(row.1.clone())));
        }
        for (key, _) in old_rows {
            if new_rows.iter().all(|(new_key, _)| *new_key != key) {
                changes.push((key, None));
            }
        }
        assert!(changes.iter().any(|(_, record)| record.is_none()));
        Self {
            before,
            after,
            changes,
        }
    }

    /// The content of the redo file during the move.
    fn redo(&self) -> Vec<u8> {
        let mut content = Vec::new();
        for (key, record) in &self.changes {
            content.push(u8::from(record.is_some()));
            for field in [key, &record.clone().unwrap_or_default()] {
                content.extend((field.len() as u32).to_le_bytes());
                content.extend(field.iter());
            }
        }
        let checksum = crc32fast::hash(&[REDO.as_bytes(), &content].concat());
        content.extend(checksum.to_le_bytes());
        content
    }
}

#[test]
fn redo_file_is_ignored_after_a_crash() {
    let moved = Move::new();
    let redo = moved.redo();
    for length in [0, redo.len() / 2, redo.len()] {
        let crashed = copy_of(moved.before.path());
        fs::write(crashed.path().join(REDO), &redo[..length]).unwrap();
        let store = open_logged(crashed.path());
        assert_eq!(store.compacted_revision(), Ok(5));
        assert_is_at(&store, 6);
        assert!(!crashed.path().join(REDO).exists());
    }
}

#[test]
fn logged_commits_that_sled_has_are_skipped() {
    let moved = Move::new();
    for reopen in [open, open_logged, open_deferred] {
        let crashed = copy_of(moved.after.path());
        let path = crashed.path();
        fs::copy(moved.before.path().join(LOG), path.join(LOG)).unwrap();
        fs::write(path.join(REDO), moved.redo()).unwrap();
        assert_is_at(&reopen(path), 6);
        // Reading the log again has brought back no deleted row, and has not added to the stored
        // total size.
        assert_eq!(all_rows(path), all_rows(moved.after.path()));
        write_until(&reopen(path), 8);
        assert_is_at(&open(path), 8);
    }
}

#[test]
fn failed_move_is_completed_from_the_redo_file() {
    let moved = Move::new();
    let count = moved.changes.len();
    for applied in [0..0, 0..count / 2, count / 2..count, 0..count] {
        let failed = copy_of(moved.before.path());
        let path = failed.path();
        let db = open_database(path);
        for (key, record) in &moved.changes[applied] {
            match record {
                Some(record) => db.insert(key, record).unwrap(),
                None => db.remove(key).unwrap(),
            };
        }
        drop(db);
        // Empty the commit log. With `defer_sync` commits are not logged, so the redo file alone
        // must be enough.
        fs::write(path.join(LOG), []).unwrap();
        fs::write(path.join(REDO), moved.redo()).unwrap();
        let [marker, _] = mark_suspect(path);
        assert_is_at(&open(path), 6);
        assert!(marker.exists() && !path.join(REDO).exists());
        assert_eq!(all_rows(path), all_rows(moved.after.path()));
    }
}

#[test]
fn failed_move_with_an_invalid_redo_file_is_refused() {
    let moved = Move::new();
    let path = moved.before.path();
    let redo = moved.redo();
    fs::write(path.join(REDO), &redo[..redo.len() - 1]).unwrap();
    let [_, suspect] = mark_suspect(path);
    let refused = open_existing(path).unwrap_err();
    assert!(matches!(refused, StoreError::Damaged(_)), "{refused}");
    assert!(refused.to_string().contains(REDO), "{refused}");
    assert!(suspect.exists() && path.join(REDO).exists());
}

#[test]
fn logged_commits_are_kept_after_a_failed_write_of_a_large_value() {
    let moved = Move::new();
    let path = moved.before.path();
    // The failed write has left one chunk of a large value for revision 7, which was never
    // committed.
    let chunk = [&b"c"[..], &7_u64.to_be_bytes(), &[0; 8]].concat();
    open_database(path).insert(&chunk, large_value(7)).unwrap();
    mark_suspect(path);
    assert_is_at(&open_logged(path), 6);
    assert_eq!(open_database(path).get(chunk), Ok(None));
}

#[test]
fn interrupted_defragmentation_leaves_a_complete_file() {
    let moved = Move::new();
    for is_renamed in [false, true] {
        // In this copy, revisions 4 to 6 are only in the commit log. They must survive with the old
        // and with the new `db`.
        let crashed = copy_of(moved.before.path());
        let path = crashed.path();
        let new = path.join("leasehold.defragment");
        let db = open_database(&new);
        for (key, record) in all_rows(path) {
            db.insert(key, record).unwrap();
        }
        db.flush().unwrap();
        drop(db);
        for file in files_in(path) {
            if file.file_stem().is_some_and(|stem| stem == "snap") {
                fs::remove_file(file).unwrap();
            }
        }
        if is_renamed {
            fs::rename(new.join("db"), path.join("db")).unwrap();
        }
        assert_is_at(&open_logged(path), 6);
        assert!(!new.exists());
    }
}

#[test]
fn restore_is_kept_once_its_revision_is_written() {
    let original = MemoryStore::new();
    put(&original, "large", large_value(1));
    write_until(&original, 6);
    let (_, backup) = export(&original, Vec::new(), |_, _| ()).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let backup = BackupReader::new(&*backup).unwrap();
    SledStore::restore(path, options(), backup, |_, _| ()).unwrap();
    let [marker, _] = mark_suspect(path);
    fs::write(path.join(REVISION), []).unwrap();
    let store = open(path);
    assert_is_at(&store, 6);
    assert_eq!(
        store.range(&Range::default()),
        original.range(&Range::default())
    );
    assert!(marker.exists());
}

fn files_in(directory: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(directory).unwrap();
    files.map(|file| file.unwrap().path()).collect()
}

#[test]
fn each_documented_point_names_tests_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut code = String::new();
    for folder in [
        "src/stores/tests/store",
        "src/stores/tests/store/sled",
        "tests/cli",
    ] {
        for file in files_in(&root.join(folder))
            .iter()
            .filter(|file| file.is_file())
        {
            code += &fs::read_to_string(file).unwrap();
        }
    }
    let document = fs::read_to_string(root.join("docs/STORE.md")).unwrap();
    let (_, section) = document.split_once("\n### Recovery\n").unwrap();
    let (section, _) = section.split_once("\n### ").unwrap();
    let is_point = |line: &&str| line.matches(" | ").count() == 3 && !line.ends_with("| test |");
    let points: Vec<_> = section.lines().filter(is_point).collect();
    assert!(!points.is_empty());
    for point in points {
        let (_, tests) = point.trim_end_matches(" |").rsplit_once(" | ").unwrap();
        for test in tests.split(", ") {
            let function = format!("\nfn {}() {{", test.trim_matches('`'));
            assert!(code.contains(&function), "there is no test {test}");
        }
    }
}
