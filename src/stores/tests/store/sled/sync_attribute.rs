//! The attribute `S`, which makes the kernel sync each write of sled: which files get it, and when.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use leasehold_metastorage::store::{Op, StoreError};
use leasehold_stores::sled::{SledOptions, SledStore};
use rustix::fs::{IFlags, ioctl_getflags};
use tempfile::TempDir;

use super::{large_value, open, options, put};
use crate::contract::{bytes, run};

/// The usual temporary directory may be in memory, where files have no such attribute.
fn directory_on_disk() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

fn has_attribute(path: &Path) -> bool {
    let flags = ioctl_getflags(File::open(path).unwrap());
    flags.is_ok_and(|flags| flags.contains(IFlags::SYNC))
}

#[test]
#[ignore = "needs ext4 or XFS"]
fn copied_file_gets_the_attribute_through_a_link() {
    let directory = directory_on_disk();
    let path = directory.path().join("store");
    put(&open(&path), "a", large_value(1));
    let copy = directory.path().join("copy");
    fs::copy(path.join("db"), &copy).unwrap();
    fs::remove_file(path.join("db")).unwrap();
    std::os::unix::fs::symlink(&copy, path.join("db")).unwrap();
    assert!(!has_attribute(&copy));
    let _store = open(&path);
    assert!(has_attribute(&copy));
}

#[test]
#[ignore = "needs ext4 or XFS"]
fn refused_open_leaves_the_attribute_of_a_store_in_use() {
    let directory = directory_on_disk();
    let _store = open(directory.path());
    let options = SledOptions {
        lock_timeout: Duration::ZERO,
        ..options()
    };
    let second = SledStore::open(directory.path(), options);
    assert!(matches!(second, Err(StoreError::Locked(_))), "{second:?}");
    assert!(has_attribute(&directory.path().join("db")));
}

#[test]
#[ignore = "needs ext4 or XFS"]
fn files_of_large_pages_inherit_the_attribute() {
    let directory = directory_on_disk();
    let store = open(directory.path());
    // Long keys that differ only at their end make an index page very large.
    let key = |number| bytes(&format!("{}{number:04}", "\0".repeat(1_000)));
    let puts = (0..1_500).map(|number| Op::Put(key(number), bytes("value")));
    run(&store, puts.collect());
    let blobs = fs::read_dir(directory.path().join("blobs")).unwrap();
    let blobs: Vec<_> = blobs.map(|blob| blob.unwrap().path()).collect();
    assert!(!blobs.is_empty());
    assert!(blobs.iter().all(|blob| has_attribute(blob)));
}

#[test]
fn temporary_stores_do_not_get_the_attribute() {
    let store = SledStore::create_temporary().unwrap();
    assert!(!has_attribute(&store.path().join("db")));

    let directory = directory_on_disk();
    drop(open(directory.path()));
    let copy = SledStore::open_to_read(directory.path(), options(), |_| {}).unwrap();
    // The copy's `db` has no name any more.
    assert!(!has_attribute(&copy.path().join("blobs")));
}
