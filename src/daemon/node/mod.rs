//! The process of `leasehold node`: a [`Node`](crate::node::Node) with a socket to each driver.
//!
//! * `runtime` runs it: sockets, timers, log; `address` is that of its server for a driver;
//! * [`handle`] gives the node's server access to it, [`statistics`] has the JSON of the HTTP API.

mod address;
pub mod handle;
mod runtime;
pub mod statistics;

pub(crate) use crate::daemon::node::runtime::random_seed;
pub use crate::daemon::node::runtime::{NodeError, NodeRuntime};
