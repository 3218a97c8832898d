//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! Lets the daemon run a simulated cluster in real time and on a real store, for `leasehold run`.
//! The simulator and the daemon don't depend on each other, and this crate joins them.
//!
//! Begin at [`SimulatedCluster`].

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod cluster;
mod operation;
mod outage_writer;

pub use crate::cluster::{SimulatedCluster, process_settings};
pub use crate::operation::parse_operation;
