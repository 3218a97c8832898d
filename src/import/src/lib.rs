//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! Fills a new store with leases from elsewhere, and describes their cluster, so that simulations
//! can continue from it. The leases come from a list, or from Apache Ignite 3: from a dump of its
//! metastorage, from single batches, or made up for the running cluster that a [`RestApi`] shows.
//!
//! Begin at [`ListImporter`] or [`Importer`]:
//!
//! * `list.rs` imports the leases of any system, which the crate `input` has read, and
//!   `list_writer.rs` stores their batches;
//! * `ignite/` reads a dump or the REST API, and finds the outages in a dump. `writer.rs` takes
//!   their batches and warnings, and `history.rs` stores each batch at its original revision;
//! * `record.rs` derives the nodes and tables of the cluster record.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod error;
mod history;
mod ignite;
mod importer;
mod list;
mod list_writer;
mod record;
mod summary;
mod writer;

pub use crate::error::ImportError;
pub use crate::ignite::configuration::LeaseSettings;
pub use crate::ignite::dump::{DETECTION_BYTES, NOT_FLUSHED, is_dump};
pub use crate::ignite::rest::RestApi;
pub use crate::importer::Importer;
pub use crate::list::ListImporter;
pub use crate::summary::{ChangeCounts, DumpCounts, ObjectSummary, Summary};
pub use crate::writer::MAX_BATCH_BYTES;
