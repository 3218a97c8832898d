//! Key statistics: memory limits, encodings, and proposed table splits.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may panic")]
#![allow(
    clippy::disallowed_methods,
    reason = "processes, servers and stores take real time"
)]

mod golden;
mod malformed;
mod round_trips;
mod samples;
mod split;
mod statistics;
