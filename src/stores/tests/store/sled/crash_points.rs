//! The files that a crash or a failed write leaves at one point, built by hand, and what the next
//! open makes of them. The steps are numbered as in `src/sled/database/recovery.rs`.
//!
//! The tables list all points with their tests, some of which are in other files. The tests whose
//! names begin with `kill` end a real process at random times, and `power_loss.rs` covers the
//! writes that a loss of power can undo.
//!
//! | time of the crash | what is left | what the next start does | test |
//! |---|---|---|---|
//! | while sled creates the files of a new store | an incomplete `conf`, and a missing or empty `db` | removes `conf`, and creates the store | `store_opens_after_sled_was_killed_during_creation_or_snapshot` |
//! | later during the creation of a store | sled's files, but perhaps no marker, commit log or revision file | creates the missing files (only a command that creates stores, such as `run`, adds the marker) | `interrupted_creation_is_completed` |
//! | in any commit, when only its chunks have been written | chunks to which no row refers | removes the chunks (step 6) | `value_of_an_unfinished_commit_is_removed_at_the_start` |
//! | in a direct commit, before the sync has ended | all of the write batch, or none of it | opens at the new revision or at the previous revision | `killed_process_loses_no_acknowledged_revision` |
//! | while a commit is appended to the commit log | a part of the commit at the end of the log | cuts off that part (step 6) | `logged_commits_are_read_again_and_an_incomplete_one_is_cut_off` |
//! | between a logged commit and the next move | commits that are only in the commit log | loads these commits into the overlay (step 2) | `logged_commits_are_read_again_and_an_incomplete_one_is_cut_off` |
//! | between a deferred commit and the next move | nothing of that commit, except perhaps its chunks | opens with the state of the last move | `deferred_commits_are_lost_together` |
//! | after a sync, before the revision file is on disk | an outdated, empty or missing revision file | writes the file again (step 5) | `revision_file_can_be_outdated_but_not_damaged` |
//! | in a move, before the write batch is on disk | the whole commit log, and all or part of the redo file | discards the redo file, and reads the commit log | `redo_file_is_ignored_after_a_crash` |
//! | in a move, before the commit log is emptied | commits that are both in sled and in the log, and perhaps the redo file | skips these commits in the log (step 2) | `logged_commits_that_sled_has_are_skipped` |
//! | while old history is deleted | partly deleted history, and the revision up to which it must be deleted | continues to delete from the oldest revision (step 7) | `interrupted_compaction_is_resumed`, `kills_during_deletion_and_defragmentation_lose_nothing` |
//! | during a start, while sled writes its own index file | `snap.*.generating` | removes this file before it opens sled | `store_opens_after_sled_was_killed_during_creation_or_snapshot` |
//! | during a start, in steps 1 to 3 | a suspect store that is partly repaired, and the redo file | repeats these steps | `failed_move_is_completed_from_the_redo_file`, `incomplete_transaction_is_removed_after_a_failed_write` |
//! | during a start, between steps 3 and 4 | a redo file that has already been applied | discards the redo file | `logged_commits_that_sled_has_are_skipped` |
//! | during defragmentation, before the new file is renamed | `leasehold.defragment/` and the old file, perhaps without sled's index file | reads the old file, removes the directory, and defragments again | `interrupted_defragmentation_leaves_a_complete_file`, `kills_during_deletion_and_defragmentation_lose_nothing` |
//! | during defragmentation, after the new file is renamed | `leasehold.defragment/` and the new file, without sled's index file | reads the new file, and removes the directory | `interrupted_defragmentation_leaves_a_complete_file` |
//! | in a restore, before the final write, which sets the store's revision | a suspect store with some or all rows of the backup | removes the rows, so that the store is empty (step 3) | `interrupted_import_leaves_an_empty_store` |
//! | in a restore, after the final write | a suspect store with all rows | keeps the rows, and marks the store as complete | `restore_is_kept_once_its_revision_is_written` |
//! | before the command `restore` or `import` has finished | a store in the temporary directory `.restoring-*` | reports that the directory is unfinished, and does not open that store | `interrupted_restore_leaves_no_data` |
//!
//! After any failed write, the store rejects all requests until it is opened again. If it was a
//! write to sled that failed or panicked, the store also marks itself as suspect.
//!
//! | what failed | what is left | what the next start does | test |
//! |---|---|---|---|
//! | writing chunks | some of the chunks, and perhaps earlier commits in the commit log | removes the chunks, and keeps the earlier commits | `logged_commits_are_kept_after_a_failed_write_of_a_large_value`, `store_recovers_from_a_full_disk` |
//! | the write batch of a direct commit | some rows of the commit | removes these rows (step 3) | `incomplete_transaction_is_removed_after_a_failed_write` |
//! | the sync of a direct commit | perhaps all rows of the commit | keeps the revision if it is complete (step 3) | `complete_transaction_is_kept_after_a_failed_write` |
//! | the write batch or the sync of a move | some changes of the move, and the redo file | completes the move (step 1) | `failed_move_is_completed_from_the_redo_file` |
//! | writing the commit log or the redo file | the same files as after a crash, in a store that is not suspect | recovers as it does after a crash | `logged_commits_are_read_again_and_an_incomplete_one_is_cut_off`, `redo_file_is_ignored_after_a_crash` |
//! | a move, followed by a crash of the machine before the redo file is synced | a suspect store, and an incomplete redo file | refuses to open the store | `failed_move_with_an_invalid_redo_file_is_refused` |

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
    let lines = include_str!("crash_points.rs").lines();
    let comment = lines.map_while(|line| line.strip_prefix("//!").map(str::trim));
    let is_point = |line: &&str| line.matches(" | ").count() == 3 && !line.ends_with("| test |");
    let points: Vec<_> = comment.filter(is_point).collect();
    assert!(!points.is_empty());
    for point in points {
        let (_, tests) = point.trim_end_matches(" |").rsplit_once(" | ").unwrap();
        for test in tests.split(", ") {
            let function = format!("\nfn {}() {{", test.trim_matches('`'));
            assert!(code.contains(&function), "there is no test {test}");
        }
    }
}
