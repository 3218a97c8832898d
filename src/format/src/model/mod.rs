//! The data model: timestamps, ids, leases, batches of leases and the cluster topology.

pub mod batch;
pub mod dictionary;
pub mod diff;
pub mod digest;
pub mod group_map;
pub mod hlc;
pub mod identity;
pub mod ids;
pub mod lease;
pub mod row;
pub mod rows;
pub mod shape;
pub mod time;
pub mod topology;
pub mod tracker;
pub mod workload;
