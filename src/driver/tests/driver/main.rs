//! Unit tests of the lease protocol: a test passes inputs to a placement driver or a replica, and
//! checks the outputs.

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
