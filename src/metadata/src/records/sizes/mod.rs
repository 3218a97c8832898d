//! How the sizes of the batches are stored, and merged as they age.
//!
//! Each batch is stored with a [`SizeRecord`]. To save space, size records pass through three
//! stages as they age:
//!
//! 1. A new size record has its own key.
//! 2. When its batch is compacted, the size records of the same 10 minutes are put into one value,
//!    a *pack*, without loss.
//! 3. Later the pack is *merged* into a *bucket*, which keeps only the [`SizeSums`] of these 10
//!    minutes. They include the size record of the largest batch.
//!
//! `parts.rs` visits all three stages for the [`reports`](crate::reports). `layout.rs` explains how
//! the stored values can grow.
//!
//! The process that executes a write completes the size record with what the driver does not know:
//! the [`UnrecordedBytes`] of other writes, the [`FormatFigures`] of the formats that are not
//! stored, the batch's [`DeltaPosition`], the times of earlier commits, and whether the process is
//! still starting.

pub(crate) mod bucket;
mod bucket_numbers;
mod by_format;
pub(crate) mod commits;
mod deltas;
mod earlier_buckets;
mod estimator;
pub(crate) mod formats;
mod layout;
mod merge;
pub mod pack;
pub(crate) mod parts;
pub(crate) mod peaks;
mod read;
mod record_layout;
pub(crate) mod row;
mod samples;
pub(crate) mod seconds;
mod size_counts;
pub(crate) mod sums;
mod unrecorded;

pub use crate::records::sizes::bucket::{MERGED_BUCKET, StoredBucket};
pub use crate::records::sizes::by_format::ByFormat;
pub use crate::records::sizes::commits::{CommitFigures, CommitWindow, PendingCommits};
pub use crate::records::sizes::deltas::{DeltaEstimator, DeltaPosition, UnstoredLog};
pub use crate::records::sizes::estimator::{MIN_BULK_CHANGES, SizeEstimator};
pub use crate::records::sizes::formats::{ComparedFormats, FormatFigures};
pub use crate::records::sizes::layout::LayoutError;
pub(crate) use crate::records::sizes::merge::merge_transaction;
pub(crate) use crate::records::sizes::read::for_each_entry;
pub use crate::records::sizes::read::{read, read_last, read_page};
pub(crate) use crate::records::sizes::row::DELTA_FORMAT;
pub use crate::records::sizes::row::SizeRecord;
pub use crate::records::sizes::seconds::BusiestSecond;
pub use crate::records::sizes::sums::{SizeSums, Totals};
pub use crate::records::sizes::unrecorded::UnrecordedBytes;
