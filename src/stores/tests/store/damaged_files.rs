//! Damaged files of a sled store: opening and reading succeed or fail with `Damaged`, and never
//! panic.

use std::fs;
use std::path::Path;

use leasehold_format::model::random::SplitMix64;
use leasehold_metastorage::store::{Metastorage, Op, Range, ReasonKind, StoreError};

use crate::contract::run;
use crate::sled::{open, open_existing, open_logged};

const TRANSACTIONS: u64 = 60;

fn fill(path: &Path) {
    let store = open(path);
    for number in 0..TRANSACTIONS as u8 {
        let large = vec![number; 40_000];
        let key = [b'k', number % 7];
        let ops = vec![
            Op::Put(b"large"[..].into(), large.into()),
            Op::Put(key[..].into(), [number][..].into()),
        ];
        run(&store, ops);
    }
}

/// Reads all revisions of the large value. Returns the number of keys.
fn read(path: &Path) -> Result<usize, StoreError> {
    let store = open_existing(path)?;
    let compacted = store.compacted_revision()?;
    for revision in compacted + 1..=store.revision()? {
        store.get(b"large", Some(revision))?;
    }
    // sled treats a damaged byte as the end of its log. The store must refuse to open then, so a
    // store that has opened has all revisions.
    assert_eq!(store.revision()?, TRANSACTIONS);
    Ok(store.range(&Range::default())?.len())
}

/// Copies the files of a store, with or without sled's snapshot.
fn copy_files(from: &Path, to: &Path, with_snapshot: bool) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let snapshot = entry.file_name().to_string_lossy().starts_with("snap.");
        if entry.path().is_file() && (with_snapshot || !snapshot) {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

#[test]
fn store_with_a_flipped_bit_is_read_or_refused() {
    let folder = tempfile::tempdir().unwrap();
    let intact = folder.path().join("intact");
    fill(&intact);
    assert_eq!(read(&intact), Ok(8));
    let mut random = SplitMix64::new(7);
    let mut refused = 0;
    for round in 0..48 {
        let copy = folder.path().join(format!("{round}"));
        copy_files(&intact, &copy, round % 2 == 0);
        let db = copy.join("db");
        let mut bytes = fs::read(&db).unwrap();
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() as u64;
        let position = random.below(used) as usize;
        bytes[position] ^= 1 << random.below(8);
        fs::write(&db, bytes).unwrap();
        match read(&copy) {
            Ok(_) => {}
            Err(StoreError::Damaged(_)) => refused += 1,
            Err(other) => panic!("byte {position}: {other:?}"),
        }
    }
    assert!(refused > 5, "only {refused} of 48 were detected");
}

/// Instead of truncating sled's log, this test combines an earlier copy of the store with the later
/// revision file, which has the same effect.
#[test]
fn truncated_log_is_refused_until_the_revision_file_is_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let [earlier, intact] = ["earlier", "intact"].map(|name| folder.path().join(name));
    fill(&intact);
    copy_files(&intact, &earlier, true);
    fill(&intact);
    let revision_file = earlier.join("leasehold.revision");
    fs::copy(intact.join("leasehold.revision"), &revision_file).unwrap();
    for _ in 0..2 {
        let refused = open_existing(&earlier);
        let Err(StoreError::Damaged(error)) = refused else {
            panic!("{refused:?}")
        };
        assert_eq!(error.kind(), ReasonKind::LostRevisions);
        assert!(
            error.message().contains("revisions 61 to 120 are lost"),
            "{error}"
        );
        assert!(
            error
                .message()
                .contains(&revision_file.display().to_string()),
            "{error}"
        );
    }
    // By deleting the revision file, an operator accepts the loss, and the store opens again.
    fs::remove_file(&revision_file).unwrap();
    assert_eq!(read(&earlier), Ok(8));
    assert!(revision_file.exists());
    assert_eq!(read(&earlier), Ok(8));
}

#[test]
fn damaged_commit_log_is_refused_and_left_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    let [running, killed] = ["running", "killed"].map(|name| folder.path().join(name));
    let store = open_logged(&running);
    for number in 0..20 {
        let put = Op::Put(b"key"[..].into(), [number][..].into());
        run(&store, vec![put]);
    }
    copy_files(&running, &killed, true);
    let log_file = killed.join("leasehold.log");
    let intact = fs::read(&log_file).unwrap();
    // Empty the revision file, as a crash of the machine may do. The damage must then be detected
    // from the commit log alone.
    fs::write(killed.join("leasehold.revision"), []).unwrap();
    let is_refused = || matches!(open_existing(&killed), Err(StoreError::Damaged(_)));
    for position in [0, 3, 30, intact.len() / 2] {
        let mut damaged = intact.clone();
        damaged[position] ^= 1;
        fs::write(&log_file, &damaged).unwrap();
        assert!(is_refused(), "{position}");
        assert_eq!(fs::read(&log_file).unwrap(), damaged);
    }
    fs::remove_file(&log_file).unwrap();
    assert!(is_refused() && !log_file.exists());

    let with_torn_tail = [&intact[..], &intact[..37]].concat();
    fs::write(&log_file, with_torn_tail).unwrap();
    let repaired = open_existing(&killed).unwrap();
    assert_eq!(repaired.revision(), Ok(20));
}

#[test]
fn revision_file_can_be_outdated_but_not_damaged() {
    let folder = tempfile::tempdir().unwrap();
    let intact = folder.path().join("intact");
    fill(&intact);
    let revision_file = intact.join("leasehold.revision");
    let written = fs::read(&revision_file).unwrap();
    assert_eq!(written.len(), 12);
    assert_eq!(written[..8], TRANSACTIONS.to_le_bytes());
    // After a crash the file can be outdated, empty or missing.
    let mut outdated = 59u64.to_le_bytes().to_vec();
    let checked = [b"leasehold.revision", &outdated[..]].concat();
    outdated.extend(crc32fast::hash(&checked).to_le_bytes());
    for valid in [&outdated[..], &[]] {
        fs::write(&revision_file, valid).unwrap();
        assert_eq!(read(&intact), Ok(8));
        assert_eq!(fs::read(&revision_file).unwrap(), written);
    }
    fs::remove_file(&revision_file).unwrap();
    assert_eq!(read(&intact), Ok(8));
    assert_eq!(fs::read(&revision_file).unwrap(), written);
    let mut longer = written.clone();
    longer.push(0);
    let mut flipped = written.clone();
    flipped[3] ^= 1;
    for invalid in [&written[..11], &longer, &flipped] {
        fs::write(&revision_file, invalid).unwrap();
        let refused = open_existing(&intact);
        assert!(matches!(refused, Err(StoreError::Damaged(_))));
    }
}
