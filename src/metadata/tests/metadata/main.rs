//! Tests of the stored cluster, on a store in memory.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may panic")]

mod capacity;
mod driver_start;
mod init;
mod newer;
mod outages;
mod peaks;
mod restore;
mod settings;
mod sizes;
mod stored_bytes;
mod support;
