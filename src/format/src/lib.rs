#![doc = include_str!("../README.md")]
// To read the code, begin at `codec/compact/mod.rs`. `model` has the leases, `codec` their bytes,
// and `quoting` makes a name safe to quote in an error. docs/FORMATS.md has the byte tables of all
// formats.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod codec;
mod injected;
pub mod model;
#[doc(hidden)]
pub mod quoting;

pub use crate::codec::{
    DecodeError, Decoded, DeltaLog, EncodeError, Format, decode, decode_lenient, encode,
};
pub use crate::model::batch::LeaseBatch;
pub use crate::model::hlc::HybridTimestamp;
pub use crate::model::ids::{GroupId, Incarnation, NodeId};
pub use crate::model::lease::{Lease, LeaseRef};
pub use crate::model::time::ClusterTime;
