//! Sizes of the stored batches over time.
//!
//! Each batch is stored with a [`SizeRow`]. Old rows are merged into buckets of 10 minutes, so each batch is in exactly
//! one row or one bucket. [`SizeSums`] are the sums of both, and a [`SizeReport`] has them for a range of time.

mod merge;
mod read;
mod report;
mod row;
mod summary;
mod sums;

pub use crate::records::sizes::merge::MERGED_BUCKET_MS;
pub(crate) use crate::records::sizes::merge::{decode_bucket, merge_transaction};
pub(crate) use crate::records::sizes::read::{for_each_entry, read_last};
pub use crate::records::sizes::read::{read, read_page};
pub use crate::records::sizes::report::{
    BucketWidth, MAX_BUCKETS, MIN_BUCKET_MS, MergedRange, ReportError, SizeBucket, SizeReport,
};
pub(crate) use crate::records::sizes::row::DELTA_FORMAT;
pub use crate::records::sizes::row::SizeRow;
pub use crate::records::sizes::summary::{RangeEnd, SizeSummary};
pub use crate::records::sizes::sums::SizeSums;
