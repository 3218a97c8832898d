//! The data model: timestamps, ids, leases, batches of leases, cluster topology and protocol
//! timings.

pub mod batch;
pub mod dictionary;
pub mod diff;
pub mod digest;
pub(crate) mod duration;
pub mod group_map;
pub mod hlc;
pub mod identity;
pub mod ids;
pub mod lease;
pub mod row;
pub mod rows;
pub mod setting;
pub mod timings;
pub mod topology;
pub mod tracker;
pub mod workload;
