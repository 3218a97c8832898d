//! The event loop in real time, and nodes in processes of their own.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may panic")]
#![allow(
    clippy::disallowed_methods,
    reason = "processes, servers and stores take real time"
)]

mod compacted_watch;
mod embedded;
mod event_loop;
mod examples;
mod full_store;
mod history_pins;
#[cfg(unix)]
mod key_statistics;
mod long_history;
mod migration;
mod quota;
mod recovery;
#[cfg(feature = "etcd")]
mod shared_etcd;
mod sidecar;
mod size_history;
mod slow_store;
#[path = "../support/mod.rs"]
mod support;
