//! The data model: timestamps, ids, leases and batches of leases.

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
