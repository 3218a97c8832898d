//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! Sends the client requests of a CSV file to their leaseholders, for `leasehold replay`.
//!
//! Begin at [`Transfer`], the loop that does the I/O of a `PartitionWriter`. `parser.rs` reads the
//! rows, [`Routes`] says where they go, and a [`Destination`] sends them to one node.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod destination;
mod error;
mod parser;
mod routes;
mod transfer;

pub use crate::destination::Destination;
pub use crate::error::{InputError, ReplayError, Warning};
pub use crate::routes::{FetchRoutes, HolderPage, Peer, Routes};
pub use crate::transfer::{Event, Options, Transfer};
