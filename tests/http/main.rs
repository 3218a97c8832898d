//! The HTTP server and the dashboard.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may panic")]
#![allow(
    clippy::disallowed_methods,
    reason = "processes, servers and stores take real time"
)]

mod backup;
mod client;
mod dashboard;
#[cfg(unix)]
mod driver;
mod events;
mod load;
mod metrics;
mod openapi;
mod operations;
mod peers;
mod proxy;
mod routes;
mod schema;
#[path = "../support/mod.rs"]
mod support;
mod timeline;
