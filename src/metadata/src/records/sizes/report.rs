//! [`SizeReport`]: the sizes of the batches of a range of time, for `leasehold sizes` and the HTTP
//! API.
//!
//! A report divides its range into intervals, its *buckets*, whose width the caller chooses. These
//! differ from the *stored buckets*, which have the sums of the old size records of 10 minutes
//! each. A report reads the stored buckets, then the packs, and then the size records that still
//! have their own keys.

use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, DurationExt, MILLISECOND, as_millis};
use leasehold_metastorage::store::{Entry, Metastorage, Range, StoreError};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::records::keys::{
    RecordError, SIZE_BUCKET_PREFIX, SIZE_PACK_PREFIX, SIZE_PREFIX, time_in_key, time_range,
};
use crate::records::read::ReadError;
use crate::records::sizes::bucket::{MERGED_BUCKET, StoredBucket, bucket_start};
use crate::records::sizes::formats::ComparedFormats;
use crate::records::sizes::read::{for_each_entry, pack_range, size_records_in_pack};
use crate::records::sizes::row::SizeRecord;
use crate::records::sizes::summary::SizeSummary;
use crate::records::sizes::sums::SizeSums;

/// Maximum number of buckets (intervals of time) in a report. It is enough for a year in buckets of
/// 10 minutes, which needs 52,560.
pub const MAX_BUCKETS: u64 = 60_000;

/// Smallest width of a bucket.
pub const MIN_BUCKET: Duration = Duration::from_secs(1);

/// Round widths in seconds, from 1 s to 28 days. Each is a multiple of the one before, so buckets
/// can be joined.
const ROUND_WIDTHS: [u64; 16] = [
    1, 5, 10, 30, 60, 300, 600, 1_800, 3_600, 7_200, 21_600, 43_200, 86_400, 172_800, 345_600,
    2_419_200,
];

/// How wide the buckets of a report are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BucketWidth {
    /// This width, in whole milliseconds and at least [`MIN_BUCKET`].
    Fixed(Duration),
    /// The smallest round width with which the stored part of the range has at most this many
    /// buckets.
    ForCount(u64),
}

/// Sizes of the batches of a range of time. Times are milliseconds since the Unix epoch.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct SizeReport {
    /// Width of the buckets, milliseconds. Where size records have been merged, it is rounded up
    /// to a multiple of 10 minutes.
    #[serde(rename = "by_ms", with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "u64"))]
    pub by: Duration,
    /// The buckets that have batches, oldest first.
    pub buckets: Vec<SizeBucket>,
    /// Sums of all buckets.
    pub summary: SizeSummary,
    /// The batches whose size records have been merged. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merged: Option<MergedRange>,
    /// Present if the sums lack batches, because their size records are damaged, or were damaged
    /// when they were merged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damaged: Option<DamagedRange>,
}

/// Sizes of the batches of a range that were written from `from_ms` until before `to_ms`.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct SizeBucket {
    /// Start, milliseconds since the Unix epoch.
    #[serde(rename = "from_ms", with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "u64"))]
    pub from: ClusterTime,
    /// End, milliseconds since the Unix epoch.
    #[serde(rename = "to_ms", with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "u64"))]
    pub to: ClusterTime,
    /// Number of batches.
    pub batches: u64,
    /// Largest number of leases.
    pub leases: u64,
    /// Size of all keys and values that were stored, bytes: the sum of `record_bytes` and
    /// `bookkeeping_bytes`.
    pub stored_bytes: u64,
    /// Size of the stored snapshots and deltas, bytes.
    pub record_bytes: u64,
    /// Size of all batches in the naive format, bytes.
    pub naive_bytes: u64,
    /// Size of the largest stored snapshot or delta, bytes.
    pub largest_bytes: u64,
    /// Size of everything else, bytes: keys, heartbeats, size records, outages and the cluster
    /// record.
    pub bookkeeping_bytes: u64,
    /// The whole batches in three formats.
    pub formats: ComparedFormats,
}

/// The batches of a report whose size records have been merged into sums of 10 minutes. Such a sum
/// can't be divided, so the report may include batches from outside the requested range.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct MergedRange {
    /// Time of the first batch, milliseconds since the Unix epoch.
    #[serde(with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "u64"))]
    pub first_time: ClusterTime,
    /// Time of the last batch, milliseconds since the Unix epoch.
    #[serde(with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "u64"))]
    pub last_time: ClusterTime,
    /// Number of batches.
    pub batches: u64,
}

/// A range of time that contains all damaged size records of a report. It begins and ends at
/// multiples of 10 minutes, and can also contain intact records.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct DamagedRange {
    /// Start, milliseconds since the Unix epoch.
    #[serde(rename = "from_ms", with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "u64"))]
    pub from: ClusterTime,
    /// End, milliseconds since the Unix epoch.
    #[serde(rename = "to_ms", with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "u64"))]
    pub to: ClusterTime,
}

/// Why there is no report.
#[derive(Debug, Error)]
pub enum ReportError {
    /// The width is below [`MIN_BUCKET`].
    #[error("a bucket must be at least 1s wide")]
    TooNarrow,
    /// The range has more than [`MAX_BUCKETS`] buckets with batches.
    #[error("the range has more than 60,000 buckets: choose wider buckets or a shorter range")]
    TooManyBuckets,
    /// The store can't be read, or a value is not valid.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<StoreError> for ReportError {
    fn from(error: StoreError) -> Self {
        Self::Read(error.into())
    }
}

impl From<RecordError> for ReportError {
    fn from(error: RecordError) -> Self {
        Self::Read(error.into())
    }
}

impl SizeReport {
    /// Sums up the batches written at `since` or later and before `until`. Reads in pages at the
    /// latest revision, which must not be compacted meanwhile. May block.
    ///
    /// # Errors
    /// See [`ReportError`].
    pub fn read(
        store: &dyn Metastorage,
        since: ClusterTime,
        until: Option<ClusterTime>,
        width: BucketWidth,
    ) -> Result<Self, ReportError> {
        let mut buckets = Buckets::new(width, until)?;
        let at = Some(store.revision()?);
        let range = |prefix, since| Range {
            at,
            ..time_range(prefix, since, until)
        };
        let stored_buckets = range(SIZE_BUCKET_PREFIX, bucket_start(since));
        for_each_entry(store, stored_buckets, |entry| {
            let bucket = RecordError::skip_lost(StoredBucket::from_entry(entry));
            let Some(StoredBucket { sums, .. }) = bucket.transpose()? else {
                buckets.add_damage(SIZE_BUCKET_PREFIX, entry);
                return Ok(());
            };
            if sums.is_incomplete {
                buckets.add_damage(SIZE_BUCKET_PREFIX, entry);
            }
            let is_in_range = sums.batches > 0
                && sums.last.time >= since
                && until.is_none_or(|until| sums.first.time < until);
            if is_in_range {
                buckets.add(&sums, MERGED_BUCKET)
            } else {
                Ok(())
            }
        })?;
        let merged = (buckets.total.batches > 0).then_some(MergedRange {
            first_time: buckets.total.first.time,
            last_time: buckets.total.last.time,
            batches: buckets.total.batches,
        });
        let size_records = range(SIZE_PREFIX, since);
        let packs = Range {
            at,
            ..pack_range(since, until)
        };
        for_each_entry(store, packs, |pack| {
            match size_records_in_pack(pack, &size_records) {
                Ok(entries) => entries
                    .iter()
                    .try_for_each(|entry| buckets.add_size_record(entry)),
                Err(error) if error.is_loss() => {
                    buckets.add_damage(SIZE_PACK_PREFIX, pack);
                    Ok(())
                }
                Err(error) => Err(error.into()),
            }
        })?;
        for_each_entry(store, size_records, |entry| buckets.add_size_record(entry))?;
        Ok(Self {
            by: buckets.by,
            summary: SizeSummary::from(&buckets.total),
            buckets: buckets.list.iter().map(SizeBucket::from).collect(),
            merged,
            damaged: buckets.damaged,
        })
    }
}

/// The buckets of a report while it is read.
struct Buckets {
    by: Duration,
    /// With [`BucketWidth::ForCount`], the buckets are widened whenever the report would need more
    /// than this number. `None` for a fixed width.
    max_count: Option<u64>,
    list: Vec<Bucket>,
    total: SizeSums,
    /// The end of the requested range.
    until: Option<ClusterTime>,
    damaged: Option<DamagedRange>,
}

struct Bucket {
    from: ClusterTime,
    to: ClusterTime,
    sums: SizeSums,
}

impl Buckets {
    fn new(width: BucketWidth, until: Option<ClusterTime>) -> Result<Self, ReportError> {
        let (by, max_count) = match width {
            BucketWidth::Fixed(by) if by < MIN_BUCKET => return Err(ReportError::TooNarrow),
            BucketWidth::Fixed(by) => (by, None),
            BucketWidth::ForCount(count) => (MIN_BUCKET, Some(count.clamp(1, MAX_BUCKETS))),
        };
        Ok(Self {
            by,
            max_count,
            list: Vec::new(),
            total: SizeSums::default(),
            until,
            damaged: None,
        })
    }

    fn add_size_record(&mut self, entry: &Entry) -> Result<(), ReportError> {
        match RecordError::skip_lost(SizeRecord::from_entry(entry)) {
            Some(size_record) => self.add(&SizeSums::from(&size_record?), MILLISECOND),
            None => {
                self.add_damage(SIZE_PREFIX, entry);
                Ok(())
            }
        }
    }

    /// Notes that size records are missing in the 10 minutes around the time in a key.
    fn add_damage(&mut self, prefix: &[u8], entry: &Entry) {
        let Some(from) = time_in_key(prefix, &entry.key).map(bucket_start) else {
            return;
        };
        // The report also reads packs just after the end of its range, because the key of a pack
        // has the time of its last size record. Their damage does not concern the report.
        if self.until.is_some_and(|until| from >= until) {
            return;
        }
        let to = from + MERGED_BUCKET;
        let damaged = self.damaged.get_or_insert(DamagedRange { from, to });
        damaged.from = damaged.from.min(from);
        damaged.to = damaged.to.max(to);
    }

    /// Adds the sums of the next batches. `step` is their resolution in time: 10 minutes for merged
    /// size records, and a millisecond for a single one. The width of their bucket is rounded up to
    /// a multiple of it.
    fn add(&mut self, sums: &SizeSums, step: Duration) -> Result<(), ReportError> {
        self.total.append(sums);
        let first = self.total.first.time;
        let last = self.total.last.time;
        while let Some(max_count) = self.max_count
            && (self.by < step || last - first.floor_to(self.by) >= self.by.times(max_count))
        {
            self.widen();
        }
        let width = self.by.next_multiple_of(step);
        self.push(sums, width);
        if self.list.len() as u64 > MAX_BUCKETS {
            Err(ReportError::TooManyBuckets)
        } else {
            Ok(())
        }
    }

    /// Changes to the next width in [`ROUND_WIDTHS`], or doubles the largest, and joins the
    /// existing buckets accordingly.
    fn widen(&mut self) {
        let mut widths = ROUND_WIDTHS.into_iter().map(Duration::from_secs);
        let next = widths.find(|width| *width > self.by);
        self.by = next.unwrap_or(2 * self.by);
        for bucket in std::mem::take(&mut self.list) {
            self.push(&bucket.sums, self.by);
        }
    }

    fn push(&mut self, sums: &SizeSums, width: Duration) {
        let time = sums.first.time;
        let previous_end = match self.list.last_mut() {
            Some(last) if time < last.to => return last.sums.append(sums),
            last => last.map_or(ClusterTime::ZERO, |last| last.to),
        };
        let start = time.floor_to(width);
        self.list.push(Bucket {
            // The previous bucket can have another width.
            from: start.max(previous_end),
            to: start + width,
            sums: sums.clone(),
        });
    }
}

impl From<&Bucket> for SizeBucket {
    fn from(bucket: &Bucket) -> Self {
        let sums = &bucket.sums;
        Self {
            from: bucket.from,
            to: bucket.to,
            batches: sums.batches,
            leases: sums.max_leases,
            stored_bytes: sums.stored_bytes(),
            record_bytes: sums.record_bytes(),
            formats: sums.formats(),
            naive_bytes: sums.naive_bytes,
            largest_bytes: sums.largest_bytes,
            bookkeeping_bytes: sums.bookkeeping_bytes,
        }
    }
}
