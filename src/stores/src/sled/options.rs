//! [`SledOptions`] says whether opening a sled store may create or defragment it, and how its
//! commits are made durable.

use std::time::Duration;

use crate::sled::space::FreeSpaceFn;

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
    /// Measures the free disk space. Tests replace it.
    pub free_space: FreeSpaceFn,
    /// Keeps transactions and compactions in memory until
    /// [`sync`](leasehold_metastorage::store::Metastorage::sync) is called, they take 4 MiB, or
    /// the store is dropped. A crash loses those that are still in memory. Use this only if no
    /// other process depends on the writes, as in a simulation.
    pub defer_sync: bool,
    /// Syncs small commits in a file of their own, and moves their rows to sled later and
    /// together. That writes fewer bytes. No effect with `defer_sync`.
    pub log_small_commits: bool,
    /// Acknowledges writes without syncing sled's file. It exists only so that the test of
    /// durability can show that it detects a missing sync.
    #[doc(hidden)]
    pub skip_sync: bool,
}

impl Default for SledOptions {
    fn default() -> Self {
        Self {
            create_if_missing: false,
            defragment: true,
            lock_timeout: Duration::from_secs(1),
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
