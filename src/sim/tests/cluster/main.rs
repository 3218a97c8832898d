//! Tests of whole clusters in the simulator. Most of them run a short scenario through the helpers
//! in `recorded_run.rs`. The checker then verifies all invariants at each event, so a test can fail
//! even if it has no assertion of its own.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may panic")]
#![allow(
    clippy::disallowed_methods,
    reason = "processes, servers and stores take real time"
)]

mod balance;
mod campaign;
mod damage;
mod layout;
mod node_and_drivers;
mod faults {
    //! At least one test for each kind of fault that the simulator can inject.
    mod admin_operations;
    mod clocks;
    mod cluster_record;
    mod drivers;
    mod handover;
    mod impaired;
    mod large_batches;
    mod lost_writes;
    mod network;
    mod node_connections;
    mod nodes;
    mod replacement;
    mod store;
    mod timings;
}
mod ignite;
mod outages;
mod plan;
mod recorded_run;
mod renewals;
mod safety;
mod scenarios;
mod serving;
mod write_outcomes;
