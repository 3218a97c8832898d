//! A [`Node`](crate::node::Node) with a socket to each driver, in `leasehold node` or in another program.
//!
//! * [`embedded`] is its public interface, with the [`events`] of its leases;
//! * `runtime` runs it: sockets, timers, log; `address` is that of its server for a driver;
//! * [`handle`] gives other threads access to it, [`statistics`] has the JSON of its HTTP API.

mod address;
pub mod embedded;
pub mod events;
pub mod handle;
#[cfg(feature = "program")]
pub mod health_check;
mod runtime;
#[cfg(feature = "program")]
pub mod statistics;

pub use crate::runtime::node::runtime::NodeError;
pub(crate) use crate::runtime::node::runtime::random_seed;
