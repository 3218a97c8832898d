//! The metastorages: a contract for all of them, and tests of each.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may panic")]
#![allow(
    clippy::disallowed_methods,
    reason = "processes, servers and stores take real time"
)]

mod backup;
mod contract;
mod crash_recovery;
mod damaged_files;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(target_os = "linux")]
mod power_loss;
mod sled;
mod sync;
