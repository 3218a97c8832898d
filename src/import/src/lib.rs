//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! Imports the leases of an Apache Ignite 3 cluster into a new store.
//!
//! An [`Importer`] reads a dump of the cluster's metastorage, or single batches. It stores each
//! batch with its revision and its time, finds the outages in them, and describes the cluster, so
//! that simulations can continue from it. With a [`RestApi`] it also reads a running cluster.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod history;
mod ignite;
mod importer;
mod record;
mod summary;

pub use crate::ignite::configuration::LeaseSettings;
pub use crate::ignite::dump::DETECTION_BYTES;
pub use crate::ignite::dump::is_dump;
pub use crate::ignite::rest::RestApi;
pub use crate::importer::{ImportError, Importer, MAX_BATCH_BYTES, NOT_FLUSHED};
pub use crate::summary::{DumpCounts, ObjectSummary, Summary};
