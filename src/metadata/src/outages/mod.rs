//! Outages: when partitions were not served, which ones, and why.
//!
//! The active driver records them from what it can observe: the stored leases, the reports of nodes, and the replies of
//! the store. An import records them from the batches of a dump, with the same code.
//!
//! * [`OutageDetector`] finds their begin and their end;
//! * `evidence` keeps the observations from which the cause follows;
//! * [`OutageRecord`] is the result, which [`record::outages`](crate::records::outages) stores.

mod detector;
mod evidence;
mod outage;

pub use crate::outages::detector::{
    GroupState, Groups, MAX_PLANNED_MOVE_MS, OutageDetector, StoredOutages,
};
pub use crate::outages::evidence::DriverState;
pub use crate::outages::outage::{Outage, OutageCause, OutageProgress, OutageRecord, OutageStep};
