//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! Statistics of the keys that clients request, in bounded memory, and their compact binary
//! encoding. Nodes collect them, and drivers merge them to find hot keys and split points. Begin at
//! [`statistics`], then read `binary.rs`.
//!
//! In this crate, a *snapshot* is the statistics of one node for one time window, not a stored
//! batch. The *weight* of a key is the cost of its requests.
//!
//! * [`statistics`]: the statistics of a node. For each table they have quantiles by weight
//!   ([`quantiles`]) or a sample of the distinct keys (`distinct`);
//! * [`sampler`]: collects them from the requests of a window;
//! * [`encoding`]: encodes the statistics of a node as binary data or as JSON, chunk by chunk;
//! * [`benchmark`]: statistics on which the encodings are compared;
//! * [`split`]: merges the statistics of several nodes, finds hot keys, and proposes where to split
//!   a table.
//!
//! The crate `datasketches`, which computes quantiles, uses its own random numbers: the same keys
//! do not always result in the same sketch. The trace of a simulation must therefore not depend on
//! the contents of a sketch.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod benchmark;
mod binary;
mod chunks;
mod distinct;
pub mod encoding;
mod json;
pub mod key;
pub mod quantiles;
pub mod sampler;
pub mod split;
pub mod statistics;
