//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! The implementations of the metastorage that do I/O: [`sled`] on a local disk, and `etcd` with
//! the feature of that name. [`backup`] copies any store to a file and back, [`atomic_file`]
//! replaces files safely, and [`temporary`] has directories that don't outlast a killed process.
//!
//! Begin at [`sled::SledStore`]; `sled/database/mod.rs` commits a transaction, and the files beside
//! it compact the history and recover after a crash.
//! `src/stores/tests/store/contract.rs` runs the same tests on each implementation, also on the one
//! in memory. docs/STORE.md describes the guarantees.

// `sled/write_sync.rs` has the only exception.
#![deny(unsafe_code)]
#![warn(unreachable_pub)]

pub mod atomic_file;
pub mod backup;
#[cfg(feature = "etcd")]
pub mod etcd;
pub mod etcd_options;
pub mod files;
pub mod links;
pub mod retry;
pub mod sled;
pub mod temporary;
#[cfg(unix)]
pub mod users;
