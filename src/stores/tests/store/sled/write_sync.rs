//! The attribute `S`, which makes the kernel sync each write to a file: which files have it.

use std::fs::{self, File};
use std::path::Path;

use leasehold_metastorage::store::Op;
use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
use tempfile::TempDir;

use super::{large_value, open, put};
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
fn file_of_an_earlier_release_loses_the_attribute() {
    let directory = directory_on_disk();
    put(&open(directory.path()), "a", large_value(1));
    let path = directory.path().join("db");
    let db = File::open(&path).unwrap();
    ioctl_setflags(&db, ioctl_getflags(&db).unwrap() | IFlags::SYNC).unwrap();
    assert!(has_attribute(&path));
    let _store = open(directory.path());
    assert!(!has_attribute(&path));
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
