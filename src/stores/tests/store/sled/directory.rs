//! Creating, locking and reopening a store's directory.

use std::error::Error;
use std::time::Duration;
use std::{fs, io};

use leasehold_metastorage::store::{Metastorage, ReasonKind, StoreError};
use leasehold_stores::sled::{SledOptions, SledStore};

use super::{large_value, open, open_database, options, put};

fn kind(error: &StoreError) -> ReasonKind {
    error.reason().unwrap().kind()
}

#[test]
fn error_of_the_file_system_is_the_source_and_is_named_once() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let refused = SledStore::open(file.path(), options()).unwrap_err();
    assert_eq!(kind(&refused), ReasonKind::Io);
    let source: &io::Error = refused.source().unwrap().downcast_ref().unwrap();
    let path = file.path().display();
    let expected = format!("store unavailable: cannot read {path}: {source}");
    assert_eq!(refused.to_string(), expected);
}

#[test]
fn store_is_created_only_on_request() {
    let directory = tempfile::tempdir().unwrap();
    let missing = directory.path().join("missing");
    let refused = SledStore::open_existing(&missing).unwrap_err();
    assert!(refused.to_string().contains("missing"), "{refused}");
    assert_eq!(kind(&refused), ReasonKind::NoStore);
    assert!(!missing.exists());
    let refused = SledStore::open_existing(directory.path()).unwrap_err();
    assert!(matches!(refused, StoreError::Unavailable(_)), "{refused}");
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    drop(open(&missing));
    let existing = SledOptions {
        create_if_missing: false,
        ..options()
    };
    assert!(SledStore::open(&missing, existing).is_ok());
}

#[test]
fn directory_with_unknown_files_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("thesis.tex"), "").unwrap();
    let refused = SledStore::open(directory.path(), options()).unwrap_err();
    assert!(refused.to_string().contains("thesis.tex"), "{refused}");
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    // Files of the daemon are accepted.
    fs::remove_file(directory.path().join("thesis.tex")).unwrap();
    fs::write(directory.path().join("leasehold.url"), "").unwrap();
    drop(open(directory.path()));
}

#[test]
fn database_of_another_program_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    open_database(directory.path())
        .insert("theirs", "precious")
        .unwrap();
    for _ in 0..2 {
        let refused = SledStore::open(directory.path(), options()).unwrap_err();
        assert!(matches!(refused, StoreError::Unavailable(_)), "{refused}");
    }
    let exists = |name: &str| directory.path().join(name).exists();
    assert!(!exists("leasehold.store") && !exists("leasehold.revision"));
    assert_eq!(open_database(directory.path()).len(), 1);
}

#[test]
fn unknown_format_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path()));
    let db = open_database(directory.path());
    let mut record = 1u64.to_le_bytes().to_vec();
    let checksum = crc32fast::hash(&[b"mformat".as_slice(), &record].concat());
    record.extend(checksum.to_le_bytes());
    db.insert("mformat", record).unwrap();
    drop(db);
    let refused = SledStore::open(directory.path(), options()).unwrap_err();
    assert!(refused.to_string().contains("has format 1"), "{refused}");
    assert_eq!(kind(&refused), ReasonKind::OtherFormat);
}

#[test]
fn store_without_its_database_is_damaged() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path()));
    drop(open_database(directory.path()));
    for file in ["db", "conf"] {
        fs::remove_file(directory.path().join(file)).unwrap();
    }
    let refused = SledStore::open(directory.path(), options()).unwrap_err();
    assert!(matches!(refused, StoreError::Damaged(_)), "{refused}");
}

#[test]
fn opening_waits_for_the_lock_until_its_timeout() {
    let directory = tempfile::tempdir().unwrap();
    let holder = open(directory.path());
    let no_wait = SledOptions {
        lock_timeout: Duration::ZERO,
        ..options()
    };
    let refused = SledStore::open(directory.path(), no_wait).unwrap_err();
    let path = directory.path().display().to_string();
    assert!(
        matches!(&refused, StoreError::Locked(error) if error.message().contains(&path)),
        "{refused}"
    );
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| SledStore::open(directory.path(), options()).map(drop));
        std::thread::sleep(Duration::from_millis(10));
        drop(holder);
        assert_eq!(waiting.join().unwrap(), Ok(()));
    });
}

#[test]
fn store_opens_after_sled_was_killed_during_creation_or_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store");
    // Interrupted during creation: the settings are incomplete, and the database is missing. After
    // a loss of power, it can also be empty.
    for has_database in [false, true] {
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(path.join("blobs")).unwrap();
        let settings = "segment_size: 524288\nuse_compression: false\nvers";
        fs::write(path.join("conf"), settings).unwrap();
        if has_database {
            fs::write(path.join("db"), "").unwrap();
        }
        put(&open(&path), "a", large_value(1));
    }
    // sled was killed while it wrote a snapshot of its page table. It would read this unfinished
    // file first and fail, unless the store removes it.
    for content in ["", "half a snapshot, long enough to be checked"] {
        fs::write(path.join("snap.00FFFFFFFFFFFFFF.generating"), content).unwrap();
        let store = open(&path);
        assert_eq!(
            *store.get(b"a", None).unwrap().unwrap().value,
            large_value(1)
        );
    }
}

/// Another thread that takes the lock can delete the copy. sled must not open it at that time.
#[cfg(unix)]
#[test]
fn guard_of_a_temporary_copy_is_held_until_sled_has_opened_it() {
    use std::cell::{Cell, OnceCell};
    use std::path::{Path, PathBuf};

    /// Counts the guards that end after the copy was opened, which unlinks its file `db`.
    struct Guard<'a>(&'a OnceCell<PathBuf>, &'a Cell<u32>);

    impl Drop for Guard<'_> {
        fn drop(&mut self) {
            let Self(copy, ended_after_open) = self;
            let has = |name| copy.get().unwrap().join(name).exists();
            if has("conf") && !has("db") {
                ended_after_open.set(ended_after_open.get() + 1);
            }
        }
    }

    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path()));
    let (copy, ended_after_open) = (OnceCell::new(), Cell::new(0));
    let lock = || Guard(&copy, &ended_after_open);
    let on_create = |_guard, path: &Path| copy.set(path.to_owned()).unwrap();
    SledStore::open_to_read_guarded(directory.path(), options(), lock, on_create).unwrap();
    assert_eq!(ended_after_open.get(), 1);
}
