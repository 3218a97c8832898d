//! What all drivers of a cluster share.

pub mod balance;
pub mod rules;
pub mod storage_policy;
