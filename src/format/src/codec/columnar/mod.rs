//! The format `columnar`: one column per field, entropy-coded. It is the smallest format, and a
//! table can be read without decoding the others.
//!
//! Holder and start of a lease depend on each other: after a restart, all leases of a node are
//! young. One key therefore encodes both. Leases that a node got at the same time have the same key
//! in all tables.
//!
//! `encode` and `view` write and read batches. They consist of columns (`column`), which store each
//! key as the symbol of a bin (`bins`) and raw bits. An entropy coder (`rans`) compresses the
//! symbols. Terms:
//!
//! * **run**: leases of consecutive partitions of one table or zone;
//! * **base**: the time to which the starts of a run are relative;
//! * **assignment**: a combination of holder, candidate and flags (`assignments`).
//!
//! Own expirations (`expirations`) and the logical parts of timestamps (`logicals`) follow the
//! leases.

mod assignments;
mod bins;
mod column;
mod counting;
mod encode;
mod estimate;
mod expirations;
pub mod header;
mod logicals;
mod positions;
mod rans;
mod selection;
mod series;
mod view;

pub(crate) use crate::codec::columnar::encode::encode;
pub(crate) use crate::codec::columnar::header::MAGIC;
pub use crate::codec::columnar::view::LeaseBatchView;
#[cfg(feature = "measure")]
pub(crate) use crate::codec::columnar::view::for_each_part;
pub(crate) use crate::codec::columnar::view::{decode, decode_verified};

/// A start less than this many milliseconds after the base of its run is stored as the offset from
/// the base. Any other start is stored in full. A full start is never below this value, so a reader
/// can distinguish the two.
pub(crate) const MAX_START_OFFSET: u64 = 8192;
