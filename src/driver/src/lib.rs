//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! The placement driver, as a state machine without I/O: it grants, renews and moves leases, and
//! describes each write to the metastorage as a request. `leasehold-daemon` runs it on sockets and
//! a real store, and `leasehold-sim` in a simulated cluster.
//!
//! Begin at `ledger/`, the safety rules. `renewal.rs` decides when leases are renewed, and
//! [`Driver`] is the whole process.
//!
//! The driver calls no store. The crate `leasehold-metadata` defines what is stored, and executes
//! the driver's requests for the code that runs it.
//!
//! # Clocks
//!
//! | name | type | clock | purpose |
//! |---|---|---|---|
//! | `now` | `LocalTime` | the monotonic clock | time-outs and pauses of this process |
//! | `wall_clock` | `WallTime` | the machine's clock, which can be wrong and can be set | the source of `physical`. Only [`Driver`] reads it |
//! | `physical` | `ClusterTime` | the driver's reading of cluster time: the wall clock with a [correction](clock). It can step back | moves the hybrid clock forward, and shows which nodes have a wrong clock |
//! | `time` | `HybridTimestamp`, or its `ClusterTime` | the hybrid logical clock, whose timestamps only grow | all that is stored or sent: starts and expirations of leases, heartbeats, outages |
//!
//! **Cluster time** is the clock on which leases start and expire. The readings of two correct
//! processes differ by at most the maximum skew. [`leasehold_format::model::time`] describes the
//! types.
//!
//! Timestamps and settings have whole milliseconds, so [`Driver`] rounds `now` and `physical` down
//! to a millisecond for the placement driver. Connections and the detection of failed nodes use the
//! exact times.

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
