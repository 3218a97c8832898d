//! Sizes of the stored batches over time, for `leasehold sizes` and the dashboard.
//!
//! Each batch is stored with a [`SizeRecord`]. To save space, size records pass through three
//! stages as they age:
//!
//! 1. A new size record has its own key.
//! 2. When its batch is compacted, the size records of the same 10 minutes are put into one value,
//!    a *pack*, without loss.
//! 3. Later the pack is *merged* into a *bucket*, which keeps only the [`SizeSums`] of these 10
//!    minutes.
//!
//! A [`SizeReport`] sums up all three stages for a range of time.
//!
//! The process that executes a write completes the size record with what the driver does not know:
//! the [`UnrecordedBytes`] of other writes, the [`FormatFigures`] of the formats that are not
//! stored, and whether the process is still starting.

mod estimator;
mod formats;
mod merge;
pub mod pack;
mod read;
mod report;
mod row;
mod samples;
mod summary;
mod sums;
mod unrecorded;

pub use crate::records::sizes::estimator::SizeEstimator;
pub use crate::records::sizes::formats::{ComparedFormats, FormatFigures};
pub use crate::records::sizes::merge::MERGED_BUCKET;
pub(crate) use crate::records::sizes::merge::{decode_bucket, merge_transaction};
pub(crate) use crate::records::sizes::read::{for_each_entry, read_last};
pub use crate::records::sizes::read::{read, read_page};
pub use crate::records::sizes::report::{
    BucketWidth, DamagedRange, MAX_BUCKETS, MIN_BUCKET, MergedRange, ReportError, SizeBucket,
    SizeReport,
};
pub(crate) use crate::records::sizes::row::DELTA_FORMAT;
pub use crate::records::sizes::row::SizeRecord;
pub use crate::records::sizes::samples::median_time;
pub use crate::records::sizes::summary::{RangeEnd, SizeSummary};
pub use crate::records::sizes::sums::SizeSums;
pub use crate::records::sizes::unrecorded::UnrecordedBytes;
