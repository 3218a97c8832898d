//! Outages: when partitions were not served, which ones, and why.
//!
//! The active driver records them from what it can observe: the stored leases, the reports of
//! nodes, and the replies of the store. An import records them from the batches of a dump, with the
//! same code. Both can only estimate the times. A simulation measures them instead, and takes only
//! the explanation from its drivers.
//!
//! [`OutageDetector`] connects these parts:
//!
//! * [`Evidence`] keeps the observations, and `lapses` finds the stored leases that are no longer
//!   served.
//! * `gaps` records for each partition whether it is served. A *gap* in this module is the unserved
//!   time of one partition, and not a missing partition number. The times and the partitions of
//!   each outage follow from these gaps.
//! * `causes` and `recovery` give an outage its cause and its timeline. They never change its start
//!   or its end.
//! * [`OutageLog`] numbers the outages, and keeps the [stored ones](crate::records::outages) in
//!   line with its memory.
//!
//! All times are whole milliseconds, so that an outage is the same in memory and in the store.

mod causes;
mod detector;
mod evidence;
mod gaps;
mod lapses;
mod log;
mod outage;
mod recovery;

pub use crate::outages::detector::OutageDetector;
pub use crate::outages::evidence::{DriverActivity, Evidence};
pub use crate::outages::lapses::{GroupState, Groups};
pub use crate::outages::log::{OutageLog, OutageWrite, StoredOutages};
pub use crate::outages::outage::{
    MAX_PLANNED_MOVE, Outage, OutageCause, OutageProgress, OutageRecord, OutageStep, StepKind,
};
