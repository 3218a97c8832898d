//! Imports the leases of an Apache Ignite 3 cluster into a new store.
//!
//! An [`Importer`] reads a dump of the cluster's metastorage, or single batches. It stores each batch with its revision
//! and its time, finds the outages in them, and describes the cluster, so that simulations can continue from it.
//! `leasehold import --ignite` also reads the REST API of a running cluster.

pub(crate) mod command;
mod configuration;
mod dump;
mod history;
mod importer;
mod metadata;
mod outages;
pub(crate) mod rest;
mod running;
mod summary;

pub use crate::import::configuration::LeaseSettings;
pub use crate::import::dump::{DETECTION_BYTES, is_dump};
pub(crate) use crate::import::importer::NOT_FLUSHED;
pub use crate::import::importer::{ImportError, Importer, MAX_BATCH_BYTES};
pub use crate::import::summary::{DumpCounts, ObjectSummary, Summary};
