//! Helpers that the tests of several crates share: waits, child processes, golden files, the test
//! vectors of Apache Ignite 3, and etcd servers. The helpers that need the whole program are in
//! `tests/support`.

#![forbid(unsafe_code)]
#![allow(missing_docs, reason = "only tests use this crate")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may panic")]
#![allow(
    clippy::disallowed_methods,
    reason = "processes, servers and stores take real time"
)]

pub mod colours;
#[cfg(feature = "sled")]
pub mod database;
#[cfg(feature = "etcd")]
pub mod etcd;
pub mod golden;
mod port;
mod process;
pub mod proxy;
pub mod vectors;
mod wait;

pub use crate::port::free_port;
pub use crate::process::{RunningProcess, send_signal};
pub use crate::wait::{TIMEOUT, eventually, wait_until};
