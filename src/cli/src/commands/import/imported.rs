//! [`Imported`]: what `leasehold import` reports, as text or as JSON.

use leasehold_import::{ChangeCounts, Summary};
use leasehold_input::listing::ListingSummary;
use leasehold_metadata::catalog::imported_listings::ImportedListings;
use serde::Serialize;

/// The result of an import.
pub(super) struct Imported {
    pub summary: Summary,
    /// `None` for a cluster of Ignite.
    pub list: Option<ImportedList>,
}

/// What the summary says about a list of leases, in addition to the [`Summary`].
#[derive(Default, Serialize)]
pub(super) struct ImportedList {
    /// The size of a single list in `naive`.
    #[serde(skip)]
    pub naive_bytes: u64,
    /// Sentences on how the list was read.
    #[serde(skip)]
    pub notes: Vec<String>,
    /// `None` for JSON lines. The lines that several listings have left out are added up.
    pub listing: Option<ListingSummary>,
    /// `None` for a single file.
    pub listings: Option<ImportedListings>,
    /// The listings that differ from the one before them.
    pub changes: Vec<ChangeCounts>,
}
