//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! Sends the client requests of a CSV file to their leaseholders, for `leasehold replay`. In this
//! crate, a *row* is one such request.
//!
//! Begin at [`Transfer`], the main loop. It does the I/O for the `PartitionWriter` of the crate
//! `exchange`, which collects the rows into a chunk for each node. `parser.rs` reads the rows,
//! [`Routes`] says where they go, and a [`Destination`] sends them to one node.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod destination;
mod error;
mod parser;
mod records;
mod routes;
mod transfer;

pub use crate::destination::Destination;
pub use crate::error::{InputError, ReplayError, Warning};
pub use crate::routes::{FetchRoutes, HolderPage, Peer, Routes};
pub use crate::transfer::{Event, Options, Transfer};
