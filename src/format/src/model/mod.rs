//! The data model: timestamps, ids, leases and batches of leases. Drivers, nodes and all byte
//! formats share these types.
//!
//! A batch keeps each lease as a compact *row*, which refers to its holder by an index into the
//! batch's *dictionary*. Most leases are renewed together, so the batch stores their *common
//! expiration* once. Only the other leases have an *own expiration*.

pub mod batch;
pub mod dictionary;
pub mod diff;
pub mod digest;
#[doc(hidden)]
pub mod group_map;
#[doc(hidden)]
pub mod group_set;
pub mod hlc;
#[doc(hidden)]
pub mod identity;
pub mod ids;
pub mod lease;
mod pages;
#[doc(hidden)]
pub mod random;
pub mod row;
mod row_builder;
pub mod rows;
#[cfg(feature = "measure")]
pub mod shape;
#[doc(hidden)]
pub mod time;
#[doc(hidden)]
pub mod topology;
#[doc(hidden)]
pub mod tracker;
#[cfg(feature = "measure")]
pub mod workload;
