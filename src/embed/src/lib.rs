//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! A node of a real cluster on tokio: it connects the state machine of `leasehold-node` to its
//! drivers by sockets, with the clocks of this machine. `leasehold node` runs it, and so can any
//! other program.
//!
//! Begin at [`EmbeddedNode`], the interface for a program, and [`events`]. `runtime.rs` is the loop
//! that runs the node, on a thread of its own. [`handle`] gives other threads access to it, and
//! [`statistics`] has the JSON of its HTTP API.
//!
//! Drivers and commands use the transport of this crate too: [`sockets`], [`http_client`], [`tls`]
//! and [`bearer`] tokens. [`reload`] reads certificates and tokens again when their files change.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod address;
pub mod bearer;
pub mod clock;
pub mod embedded;
pub mod events;
pub mod handle;
pub mod health_check;
pub mod http_client;
pub mod reload;
mod runtime;
pub mod sockets;
pub mod statistics;
pub mod tls;

use std::pin::Pin;

pub use crate::embedded::{EmbeddedNode, NodeOptions};
pub use crate::events::LeaseEvent;
pub use crate::runtime::{NodeError, random_seed};

/// A future whose type is erased.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
