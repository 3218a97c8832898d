//! **This crate is internal.** Its API can change in any release, so use the package `leasehold` instead.
//!
//! The placement driver, as a state machine without I/O: it grants, renews and moves leases, and describes each write to
//! the metastorage as a request. `leasehold-daemon` runs it on sockets and a real store, and `leasehold-sim` in a
//! simulated cluster.
//!
//! Begin at `ledger/`, the safety rules. `renewal.rs` decides when leases are renewed, and [`Driver`] is the whole process.
//!
//! The driver calls no store. The crate `leasehold-metadata` defines what is stored, and executes the driver's requests
//! for the code that runs it.
//!
//! # Clocks
//!
//! | name | clock | purpose |
//! |---|---|---|
//! | `time` | hybrid logical clock, a [`HybridTimestamp`](leasehold_format::model::hlc::HybridTimestamp) | all that is stored or sent: starts and expirations of leases, heartbeats |
//! | `now` | monotonic clock, milliseconds | time-outs and pauses of this process |
//! | `physical` | the machine's clock, milliseconds since the Unix epoch. It can be wrong and step back | moves the hybrid clock forward, and shows which nodes have a wrong clock |
//!
//! **Cluster time** is what correct clocks show. The `time` of a correct process differs from it by at
//! most the maximum skew.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_types)]
#![warn(unreachable_pub)]

pub mod clock;
mod driver;
pub mod election;
mod injected;
mod leadership;
mod leases;
mod ledger;
mod member_changes;
pub mod membership;
pub mod messages;
mod moves;
pub mod offers;
pub mod placement;
mod record_sync;
mod recorder;
mod renewal;
mod replica_scan;
mod roster;
mod step;
pub mod store_call;
mod store_link;
mod takeover;
mod wait_monitor;
mod writer;

pub use crate::driver::{Driver, DriverClocks, DriverConfig, DriverInput, DriverOutput};
