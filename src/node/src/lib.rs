//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! A node of a cluster, as a state machine without I/O: it accepts the leases that a driver offers,
//! and decides for each request whether it may serve. `leasehold-embed` runs it on sockets, and
//! `leasehold-sim` on a simulated network.
//!
//! Begin at the safety rules: `right.rs` (may this node serve a group now?), `clock.rs` (what time
//! is it on the driver's clock?) and `stale.rs` (which leases count after the store may have lost
//! writes?). [`Node`] is the whole process, and the folder `node/` has its methods:
//!
//! | file | job |
//! |---|---|
//! | `node/connections.rs` | handshakes, received messages and heartbeats |
//! | `node/batches.rs` | applies a batch of leases, and follows its sender |
//! | `node/time.rs` | follows the drivers' clocks, and notices pauses |
//! | `node/offers.rs` | answers offers and handovers, as [`replica`] decides |
//! | `node/requests.rs` | serves requests under the leases |
//!
//! `links.rs` keeps the connections, and `held_leases.rs` keeps the node's leases together with the
//! clock on which they expire.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_types)]
#![warn(unreachable_pub)]

mod clock;
mod held_leases;
mod links;
pub mod load_meter;
mod node;
pub mod pause;
pub mod replica;
mod right;
pub mod service;
mod stale;

pub use crate::node::{Node, NodeConfig, NodeEnd, NodeOutput};
