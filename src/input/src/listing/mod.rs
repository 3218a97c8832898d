//! Reads a *listing*: the leases of another system, as a CSV or as that system's tools print them.
//!
//! No system has a parser of its own. `columns.rs` has the names that they use,
//! [`layout`](crate::layout) the ways to cut a line into fields, and `scan.rs` the rules for lines
//! that are no leases. A [`Listing`] has the leases of one file, and a [`ListingSeries`] finds the
//! changes from one listing to the next.

mod columns;
mod error;
mod header;
mod leases;
mod lines;
mod names;
mod row;
mod row_counts;
mod rows;
mod scan;
mod series;
mod summary;
#[cfg(test)]
mod tests;
mod times;
mod totals;

pub use crate::listing::columns::{ColumnNames, InvalidColumnNames};
pub use crate::listing::error::ListingError;
pub use crate::listing::leases::{Listing, ReadOptions};
pub use crate::listing::series::{ListingChanges, ListingSeries};
pub use crate::listing::summary::{LeftOut, ListingSummary};
