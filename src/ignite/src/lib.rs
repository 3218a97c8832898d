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

mod configuration;
mod dump;
mod history;
mod importer;
mod outages;
mod record;
mod rest;
mod running;
mod summary;

pub use crate::configuration::LeaseSettings;
pub use crate::dump::{DETECTION_BYTES, is_dump};
pub use crate::importer::{ImportError, Importer, MAX_BATCH_BYTES, NOT_FLUSHED};
pub use crate::rest::RestApi;
pub use crate::summary::{DumpCounts, ObjectSummary, Summary};
