//! The sled store: directories and locks, full disks, damage, and the rows on disk.

mod crash_points;
mod damaged_rows;
mod directory;
mod full_disk;
mod history;
#[cfg(unix)]
mod links;
mod restore;
mod rows;
#[cfg(target_os = "linux")]
mod write_sync;

use std::path::Path;
use std::time::Duration;

use leasehold_format::model::random::SplitMix64;
use leasehold_metastorage::store::{Bytes, Metastorage, Op, Revision, StoreError};
use leasehold_stores::sled::{SledOptions, SledStore};
use leasehold_test_util::database::open_database;

use crate::contract::{bytes, run};

pub(crate) fn options() -> SledOptions {
    SledOptions {
        lock_timeout: Duration::from_secs(20),
        ..SledOptions::create_if_missing()
    }
}

pub(crate) fn open(path: &Path) -> SledStore {
    SledStore::open(path, options()).unwrap()
}

pub(crate) fn open_existing(path: &Path) -> Result<SledStore, StoreError> {
    let options = SledOptions {
        create_if_missing: false,
        ..options()
    };
    SledStore::open(path, options)
}

pub(crate) fn open_deferred(path: &Path) -> SledStore {
    let options = SledOptions {
        defer_sync: true,
        ..options()
    };
    SledStore::open(path, options).unwrap()
}

pub(crate) fn open_logged(path: &Path) -> SledStore {
    let options = SledOptions {
        log_small_commits: true,
        ..options()
    };
    SledStore::open(path, options).unwrap()
}

fn put(store: &dyn Metastorage, key: &str, value: impl Into<Bytes>) -> Revision {
    run(store, vec![Op::Put(bytes(key), value.into())]).revision
}

/// 50,000 bytes, which are stored in a chunk.
fn large_value(seed: u64) -> Vec<u8> {
    let mut random = SplitMix64::new(seed);
    (0..50_000).map(|_| random.next() as u8).collect()
}
