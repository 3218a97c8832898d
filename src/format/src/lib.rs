//! Leases, batches of leases, and their byte formats: the naive one, the compact one of Apache Ignite 3, a columnar one, and
//! deltas between batches. The crate does no I/O and builds without a C compiler, so it can be used alone to read and
//! write the dumps of a real cluster.
//!
//! Begin at [`LeaseBatch`], [`encode`] and [`decode`]. `codec/compact.rs` is the compact format: a dictionary of nodes, and
//! the leases of each table with times as differences. docs/FORMATS.md has the byte tables.
//!
//! ```
//! use leasehold_format::{Format, HybridTimestamp, Incarnation, Lease, LeaseBatch, NodeId, decode, encode};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let holder = Incarnation { name: "node1".into(), id: NodeId::from_halves(1, 2) };
//! let start = HybridTimestamp::new(1_700_000_000_000, 0)?;
//! let lease = Lease::new("table/1/0".parse()?, &holder, start, start.plus_millis(5_000));
//!
//! let bytes = encode(Format::Compact, &LeaseBatch::from_leases([&lease])?)?;
//! assert_eq!(decode(&bytes)?.batch.leases().next(), Some(lease));
//! # Ok(())
//! # }
//! ```
//!
//! `cargo run -p leasehold-format --example decode` decodes a dump, and prints its size in each format.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[doc(hidden)]
pub mod bom;
pub mod codec;
pub mod model;

pub use crate::codec::{DecodeError, Decoded, EncodeError, Format, decode, encode};
pub use crate::model::batch::LeaseBatch;
pub use crate::model::hlc::HybridTimestamp;
pub use crate::model::ids::{GroupId, Incarnation, NodeId};
pub use crate::model::lease::Lease;
