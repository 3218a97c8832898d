//! Why a listing is refused.

use std::io;

use leasehold_format::model::batch::BatchError;
use leasehold_text::numbers::count;
use thiserror::Error;

use crate::json_lines::MAX_LEASES;
use crate::layout::MAX_TITLE_LINES;

/// Why a text is not a listing of leases.
#[derive(Debug, Error)]
pub enum ListingError {
    /// A line is invalid.
    #[error("line {number}, {why}")]
    Line {
        /// The number of the line, from 1.
        number: u32,
        /// The column if there is one, what is wrong, and what to do.
        why: String,
    },
    /// The listing has a line for each value.
    #[error(
        "each value is on a line of its own: print a table or a CSV instead, with a line for each lease"
    )]
    Vertical,
    /// The header is not among the first lines.
    #[error("more than {} lines above the header: remove some", MAX_TITLE_LINES - 1)]
    TooManyTitles,
    /// There are no rows.
    #[error(
        "no leases: expected a table with a row for each lease, such as a CSV of table,partition,holder"
    )]
    NoLeases,
    /// There are rows, but none of them is a lease. The text says why.
    #[error("no leases. {0}")]
    AllLeftOut(String),
    /// All times of this column can be read in two ways.
    #[error(
        "{0}: all values are ambiguous, because they can be Unix seconds or dates without separators: write them like 2026-03-20T09:30:00Z"
    )]
    DatesOrSeconds(&'static str),
    /// The listings of a series have too many names together.
    #[error(
        "the listings up to this one have more than {} different partitions or holders, the limit of an import: import fewer listings",
        count(MAX_LEASES)
    )]
    SeriesTooLarge,
    /// The leases are no valid batch.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The input can't be read.
    #[error(transparent)]
    Io(#[from] io::Error),
}
