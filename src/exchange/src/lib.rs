//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! Exchange: versioned, compressed packets between the placement driver and the nodes.
//!
//! The driver sends each node the stored leases that the node holds, and offers it new ones. The
//! node replies to the offers. This crate does no I/O: its types take received bytes and the
//! current time, and return the bytes to send.
//!
//! ```text
//! driver                                                        node
//! stored leases ─► Endpoint ─► DriverConnection ══packets══ NodeConnection ─► leases, offers
//!       replies ◄────┘                                          └◄─ replies, stops
//! ```
//!
//! * [`endpoint`]: all connections of a driver's process
//! * [`driver_connection`], [`node_connection`]: the two sides of a connection; [`connection`]:
//!   what they share
//! * [`message`]: messages and their layouts
//! * [`packet`]: packet header, checksums and protocol versions; [`compression`]: packet bodies
//! * [`partition_writer`], [`chunk`]: client requests on their way to the leaseholders. They do not
//!   use these connections
//! * [`config`]: settings; [`stats`]: peers and traffic
//!
//! Begin at [`packet`] for the versions and the compression, and at [`partition_writer`] for the
//! chunks. docs/FORMATS.md specifies all bytes.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_types)]
#![warn(unreachable_pub)]

pub mod chunk;
pub mod compression;
pub mod config;
pub mod connection;
pub mod driver_connection;
pub mod endpoint;
pub mod message;
pub mod node_connection;
pub mod packet;
pub mod partition_writer;
pub mod stats;
#[cfg(feature = "zstd")]
mod zstandard;

/// Replaces the module in a build without Zstandard.
#[cfg(not(feature = "zstd"))]
mod zstandard {
    pub(crate) const IS_SUPPORTED: bool = false;

    pub(crate) fn compress(_: &[u8]) -> Option<Vec<u8>> {
        None
    }

    pub(crate) fn decompress(_: &[u8], _: usize) -> Option<Vec<u8>> {
        None
    }
}
