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
//!
//! # Accuracy
//!
//! The record of a real driver can differ from the truth in these ways:
//!
//! * A time from a report can be wrong by half a second, and an outage of less than a second can be
//!   missed.
//! * A node that is cut off looks like a crashed one, but serves until its leases expire. Its
//!   outage is recorded as starting some seconds too early. If only its reports get lost, the
//!   outage is false.
//! * An outage during a freeze of the driver's machine is recorded as too short, and is marked as a
//!   lower bound.
//! * An outage can briefly include partitions that were served, after lost writes or while a lease
//!   has expired only on the driver's clock.
//! * If a driver crashes before it has stored an outage, the next driver records it only if it is
//!   still going on, and may count new partitions too.
//! * A restore erases the newest part of the log. A driver that stays active stores the open
//!   outages and its last 16 ended ones again.
//! * After a restore, an outage can start too early, lack newer tables, or have the cause
//!   `unknown`. If all leases are lost and all processes have restarted, no outage is recorded.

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
