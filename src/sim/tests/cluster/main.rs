//! Simulates whole clusters. A checker verifies the invariants at each event.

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
    //! One test or more for each kind of fault.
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
