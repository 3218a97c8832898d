//! Delta frames: the changes from one stored state of the leases to the next.
//!
//! If a renewal only prolongs leases, a single number changes: the common expiration. Storing all
//! leases again would be wasteful. A **delta log** is a stored snapshot, which is a whole batch in
//! any format, and the deltas 1, 2, 3, … after it. Writer and readers each keep a [`DeltaLog`]. The
//! writer calls [`DeltaLog::make_delta`] and stores the frame; a reader calls [`DeltaLog::apply`]
//! with the frame.
//!
//! A frame contains the revision of its snapshot, its number in the log and the digest of the
//! resulting state. It therefore applies to exactly one state. Any other frame is an error and
//! leaves the reader's state unchanged.
//!
//! A frame is a stored record with its own magic and checksum. Its header consists of bytes, its
//! body is a bit stream. [`DeltaFrame`] has the content of both.

mod columns;
mod dictionary;
mod frame;
mod log;
mod rows;

pub use crate::codec::delta::columns::{DeltaLease, Grant, OwnExpiration};
pub use crate::codec::delta::frame::{DeltaError, DeltaFrame, MAGIC, is_delta, update_checksum};
pub use crate::codec::delta::log::DeltaLog;
