//! Sizes of the stored batches over time.
//!
//! Each batch is stored with a [`SizeRecord`]. When the batch is compacted, the rows of its 10
//! minutes are packed into one value without loss. Later that pack is merged into a bucket, which
//! has only their [`SizeSums`]. A [`SizeReport`] sums up rows, packs and buckets for a range of
//! time.
//!
//! The process that executes a write adds what the driver does not know to its row: the
//! [`UnrecordedBytes`] of other writes, the [`FormatFigures`] of the formats that are not stored,
//! and whether the process is still starting.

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
