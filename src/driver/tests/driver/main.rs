//! Tests of the placement driver alone, without a network or real nodes. Each test passes inputs to
//! the driver, plays the nodes and the store itself, and checks the outputs. Begin with
//! `harness.rs`, and then read `lease_lifecycle.rs`.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may panic")]
#![allow(
    clippy::disallowed_methods,
    reason = "processes, servers and stores take real time"
)]

mod balance;
mod bulk_grants;
mod handover;
mod harness;
mod health;
mod leadership;
mod lease_lifecycle;
mod lost_leases;
mod negotiation;
mod store_faults;
mod store_outcomes;
