//! The formats of lease batches: golden bytes, round trips, sizes, and malformed input.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may panic")]
#![allow(
    clippy::disallowed_methods,
    reason = "processes, servers and stores take real time"
)]

mod arbitrary;
mod batch_edits;
mod columnar;
mod compact_encoder;
mod delta;
mod malformed_compact;
mod malformed_naive;
mod partition_gaps;
mod renewal_sizes;
mod round_trips;
mod steps;
mod vectors;
mod workloads;
