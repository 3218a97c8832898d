//! Sizes of the stored batches over time, for `leasehold sizes` and the dashboard.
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
//! A [`SizeReport`] sums up all three stages for a range of time. `layout.rs` explains how the
//! stored values can grow.
//!
//! The process that executes a write completes the size record with what the driver does not know:
//! the [`UnrecordedBytes`] of other writes, the [`FormatFigures`] of the formats that are not
//! stored, the batch's [`DeltaPosition`], the times of earlier commits, and whether the process is
//! still starting.

mod bucket;
mod bucket_numbers;
mod by_format;
mod commits;
mod deltas;
mod earlier_buckets;
mod estimator;
mod events;
mod explanation;
mod formats;
mod layout;
mod merge;
pub mod pack;
mod parts;
mod peaks;
mod read;
mod record_layout;
mod report;
mod row;
mod samples;
mod seconds;
mod size_counts;
mod summary;
mod sums;
mod unrecorded;

pub use crate::records::sizes::bucket::{MERGED_BUCKET, StoredBucket};
pub use crate::records::sizes::by_format::ByFormat;
pub use crate::records::sizes::commits::{CommitFigures, CommitWindow, PendingCommits};
pub use crate::records::sizes::deltas::{DeltaEstimator, DeltaPosition, UnstoredLog};
pub use crate::records::sizes::estimator::{MIN_BULK_CHANGES, SizeEstimator};
pub use crate::records::sizes::events::{Event, EventKind};
pub use crate::records::sizes::explanation::ExplainedBatch;
pub use crate::records::sizes::formats::{ComparedFormats, FormatFigures};
pub use crate::records::sizes::layout::LayoutError;
pub(crate) use crate::records::sizes::merge::merge_transaction;
pub(crate) use crate::records::sizes::read::for_each_entry;
pub use crate::records::sizes::read::{read, read_last, read_page};
pub use crate::records::sizes::report::{
    BucketWidth, DamagedRange, MAX_BUCKETS, MIN_BUCKET, MergedRange, ReportError, SizeBucket,
    SizeReport, SizeRequest, round_width, summarize,
};
pub(crate) use crate::records::sizes::row::DELTA_FORMAT;
pub use crate::records::sizes::row::SizeRecord;
pub use crate::records::sizes::seconds::BusiestSecond;
pub use crate::records::sizes::summary::{RangeEnd, SizeSummary};
pub use crate::records::sizes::sums::SizeSums;
pub use crate::records::sizes::unrecorded::UnrecordedBytes;
