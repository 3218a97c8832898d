//! **This crate is internal.** Its API can change in any release, so use the package `leasehold`
//! instead.
//!
//! Fills a new store with leases from elsewhere, and describes their cluster, so that simulations
//! can continue from it. The leases come from a list, or from Apache Ignite 3: from a dump of its
//! metastorage, from single batches, or made up for the running cluster that a [`RestApi`] shows.
//!
//! Begin at [`Importer`], which passes each input to the module for its kind:
//!
//! * `list.rs` imports a list of the leases of any system, which the crate `input` has read;
//! * `ignite/` reads a dump or the REST API, and finds the outages in a dump;
//! * `writer.rs` takes the batches and the warnings of both, and `history.rs` stores each batch
//!   with its revision, its time and its size record;
//! * `record.rs` derives the nodes and tables of the cluster record.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod error;
mod history;
mod ignite;
mod importer;
mod list;
mod record;
mod summary;
mod writer;

pub use crate::error::ImportError;
pub use crate::ignite::configuration::LeaseSettings;
pub use crate::ignite::dump::{DETECTION_BYTES, NOT_FLUSHED, is_dump};
pub use crate::ignite::rest::RestApi;
pub use crate::importer::Importer;
pub use crate::summary::{DumpCounts, ObjectSummary, Summary};
pub use crate::writer::MAX_BATCH_BYTES;
