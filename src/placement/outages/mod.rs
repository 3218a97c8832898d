//! Outages: when partitions were not served, which ones, and why.
//!
//! The active driver records them from what it can observe: the stored leases, the reports of nodes, and the replies of
//! the store. An import records them from the batches of a dump, with the same code.
//!
//! * [`OutageDetector`] finds their begin and their end;
//! * `evidence` keeps the observations from which the cause follows;
//! * [`OutageRecord`] is the result, which [`record::outages`](crate::placement::record::outages) stores;
//! * [`PauseDetector`] runs in a node, which alone knows that it was paused.

mod detector;
mod evidence;
mod outage;
mod pause;

pub use crate::placement::outages::detector::{GroupState, Groups, OutageDetector, StoredOutages};
pub use crate::placement::outages::evidence::DriverState;
pub use crate::placement::outages::outage::{
    Outage, OutageCause, OutageProgress, OutageRecord, Step,
};
pub use crate::placement::outages::pause::PauseDetector;
