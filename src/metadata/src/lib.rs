//! The metadata of a cluster, as the metastorage keeps it. Drivers, commands and the simulator all read and write it
//! through this crate. It calls the store that it is given, but uses no clock, thread, file or socket.
//!
//! * [`catalog`]: the tables, members and settings of a cluster;
//! * [`records`]: the keys and values of leases, sizes and outages;
//! * [`outages`]: how outages and their causes are found.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod catalog;
pub mod outages;
pub mod records;
pub mod text;
