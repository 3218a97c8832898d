//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! The metadata of a cluster, as the metastorage keeps it. Drivers, commands and the simulator all
//! read and write it through this crate. It calls the store that it is given, but uses no clock,
//! thread, file or socket.
//!
//! * [`catalog`]: the tables, members and settings of a cluster;
//! * [`config`]: how flags, files and the stored settings combine;
//! * [`start`]: the rules of `init`, of starting a process, and of `restore`;
//! * [`records`]: the keys and values of leases, sizes and outages;
//! * [`outages`]: how outages and their causes are found;
//! * [`reports`]: the figures that commands and the HTTP API show, such as the sizes of a range of
//!   time, the cause of a large batch (`reports/explanation.rs`), and the comparison of two runs.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_types)]
#![warn(unreachable_pub)]

pub mod catalog;
pub mod config;
mod json;
pub mod outages;
pub mod records;
mod release;
pub mod reports;
pub mod start;
