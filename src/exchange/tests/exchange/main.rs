//! The exchange protocol between a driver and its nodes.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may panic")]
#![allow(
    clippy::disallowed_methods,
    reason = "processes, servers and stores take real time"
)]

mod appended_fields;
mod chunks;
mod golden;
mod harness;
mod lease_updates;
mod lifecycle;
mod malformed;
mod partition_writer;
