//! [`SledOptions`]: how to open a store.

use std::path::Path;
use std::time::Duration;

use crate::sled::space::FreeSpaceFn;

/// Size of sled's segments. It can't change: sled opens a database only with the size that it was
/// created with.
const SEGMENT_BYTES: usize = 512 << 10;

/// Size of sled's page cache. It can take several times this amount of memory.
const CACHE_BYTES: u64 = 16 << 20;

/// How to open a store.
#[derive(Clone, Debug)]
pub struct SledOptions {
    /// Creates the store if the directory contains none.
    pub create_if_missing: bool,
    /// Replaces sled's file with a smaller one if it is mostly free.
    pub defragment: bool,
    /// How long to wait for the lock of the directory. sled may release it only some time after a
    /// store was closed.
    pub lock_timeout: Duration,
    /// Interval at which sled reclaims mostly empty segments, at least 1 ms. The directory grows
    /// if many writes happen in between.
    pub cleanup_interval: Duration,
    /// Measures the free disk space. Tests replace it.
    pub free_space: FreeSpaceFn,
    /// Keeps transactions and compactions in memory until
    /// [`sync`](leasehold_metastorage::store::Metastorage::sync) is called, they take 4 MiB, or
    /// the store is dropped. A crash loses the newest ones. Only for a store on whose writes
    /// no other process depends.
    pub defer_sync: bool,
    /// Syncs small commits in a file of their own, and moves their rows to sled later and
    /// together. That writes fewer bytes. No effect with `defer_sync`.
    pub log_small_commits: bool,
    /// Acknowledges writes before they are on disk. Only for the test of the test for durability.
    #[doc(hidden)]
    pub skip_sync: bool,
}

impl Default for SledOptions {
    fn default() -> Self {
        Self {
            create_if_missing: false,
            defragment: true,
            lock_timeout: Duration::from_secs(1),
            cleanup_interval: Duration::from_millis(250),
            free_space: |path| fs2::available_space(path),
            defer_sync: false,
            log_small_commits: false,
            skip_sync: false,
        }
    }
}

impl SledOptions {
    /// The default options with `create_if_missing`.
    pub fn create_if_missing() -> Self {
        Self {
            create_if_missing: true,
            ..Self::default()
        }
    }
}

/// The settings of sled for a directory.
pub(crate) fn sled_config(path: &Path, cleanup_interval: Duration) -> ::sled::Config {
    let cleanup_ms = u64::try_from(cleanup_interval.as_millis()).unwrap_or(u64::MAX);
    ::sled::Config::new()
        .path(path)
        .cache_capacity(CACHE_BYTES)
        .segment_size(SEGMENT_BYTES)
        .flush_every_ms(Some(cleanup_ms.max(1)))
}
