//! [`SizeReport`]: the sizes of the batches of a range of time, for `leasehold sizes` and the HTTP
//! API.
//!
//! A report divides its range into intervals, its *buckets*, whose width the caller chooses. These
//! differ from the *stored buckets*, which have the sums of the old size records of 10 minutes
//! each.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, DurationExt, MILLISECOND, as_millis};
use leasehold_metastorage::store::{Metastorage, Revision, StoreError};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::outages::Outage;
use crate::records::outages::{self, OutageFilter};
use crate::records::sizes::bucket::{MERGED_BUCKET, bucket_start};
use crate::records::sizes::commits::{self, CommitFigures, CommitWindow};
use crate::records::sizes::formats::ComparedFormats;
use crate::records::sizes::parts::{Part, first_time, for_each_part};
use crate::records::sizes::peaks::Peak;
use crate::records::sizes::row::SizeRecord;
use crate::records::sizes::sums::SizeSums;
use crate::records::{ReadError, RecordError};
use crate::reports::explanation::ExplainedBatch;
use crate::reports::summary::SizeSummary;

/// Maximum number of buckets (intervals of time) in a report. It is enough for a year in buckets of
/// 10 minutes, which needs 52,560.
pub const MAX_BUCKETS: u64 = 60_000;

/// Smallest width of a bucket.
pub const MIN_BUCKET: Duration = Duration::from_secs(1);

/// Round widths in seconds, from 1 s to 4 days. Each is a multiple of the one before, so buckets
/// can be joined.
const ROUND_WIDTHS: [u64; 15] = [
    1, 5, 10, 30, 60, 300, 600, 1_800, 3_600, 7_200, 21_600, 43_200, 86_400, 172_800, 345_600,
];

/// The next width in [`ROUND_WIDTHS`], or twice `width` if there is none.
fn next_round_width(width: Duration) -> Duration {
    let mut widths = ROUND_WIDTHS.into_iter().map(Duration::from_secs);
    widths.find(|next| *next > width).unwrap_or(2 * width)
}

/// The smallest round width of which at most `count` cover a time of this `length`.
pub fn round_width(length: Duration, count: u64) -> Duration {
    let mut width = MIN_BUCKET;
    while width.times(count.max(1)) < length {
        width = next_round_width(width);
    }
    width
}

/// How wide the buckets of a report are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BucketWidth {
    /// This width, in whole milliseconds and at least [`MIN_BUCKET`].
    Fixed(Duration),
    /// The smallest round width with which the stored part of the range has at most this many
    /// buckets.
    ForCount(u64),
}

/// What a report covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SizeRequest {
    /// The report has the batches that were written at this time or later.
    pub since: ClusterTime,
    /// The report has the batches that were written before this time.
    pub until: Option<ClusterTime>,
    /// How wide its buckets are.
    pub width: BucketWidth,
    /// How many of the largest batches it lists.
    pub largest: usize,
}

impl SizeRequest {
    /// Asks for a range of time in one bucket.
    pub const fn between(since: ClusterTime, until: Option<ClusterTime>) -> Self {
        Self {
            since,
            until,
            width: BucketWidth::ForCount(1),
            largest: 0,
        }
    }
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
    /// The largest batches, if the request asks for them. Batches of the same size are ordered by
    /// time. Merged size records can contribute only one batch for each 10 minutes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub largest: Vec<ExplainedBatch>,
    /// Time of the first batch that the cluster has stored, even if it is before the range.
    #[serde(rename = "start_ms", default, with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "Option<u64>", !default))]
    pub start: Option<ClusterTime>,
    /// The batches whose size records have been merged. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merged: Option<MergedRange>,
    /// Present if the sums lack batches, because their size records are damaged, or were damaged
    /// when they were merged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damaged: Option<DamagedRange>,
}

/// Sizes of the batches of a range that were written from `from_ms` until before `to_ms`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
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
    /// The batches in three formats.
    pub formats: ComparedFormats,
    /// The batch that has `largest_bytes`.
    pub largest: Option<ExplainedBatch>,
    /// How long the store took to commit the batches. Null if no such time is stored.
    pub commits: Option<CommitFigures>,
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
    /// Sums up the batches of a range. Reads in pages at the latest revision, which must not be
    /// compacted meanwhile. May block.
    ///
    /// # Errors
    /// See [`ReportError`].
    pub fn read(store: &dyn Metastorage, request: SizeRequest) -> Result<Self, ReportError> {
        let at = store.revision()?;
        let mut reader = ReportReader {
            request,
            buckets: Buckets::new(request.width)?,
            largest: BTreeMap::new(),
            commits: Vec::new(),
            merged: None,
            damaged: None,
        };
        for_each_part(store, at, request.since, request.until, |part| {
            reader.add(part)
        })?;
        let ReportReader {
            buckets,
            mut commits,
            ..
        } = reader;
        let total = &buckets.total;
        let mut outages = Vec::new();
        if total.totals.batches > 0 {
            outages = read_outages(store, total)?;
            if request.until.is_some() {
                commits.extend(read_later_commits(store, at, total.last.time)?);
            }
        }
        let commits = commits::sorted(commits);
        let mut summary = SizeSummary::new(total, &outages);
        summary.commits = commit_figures(total, &commits);
        let largest = reader.largest.values();
        let usual_bytes = total.usual_bytes();
        Ok(Self {
            by: buckets.by,
            buckets: buckets
                .list
                .iter()
                .map(|bucket| bucket.figures(usual_bytes, &outages, &commits))
                .collect(),
            summary,
            largest: largest
                .map(|peak| ExplainedBatch::new(peak, usual_bytes, &outages))
                .collect(),
            start: first_time(store, at)?,
            merged: reader.merged,
            damaged: reader.damaged,
        })
    }
}

/// The summary that a report would give of these successive size records. It reads the outages and
/// the times of commits from the store. May block.
///
/// # Errors
/// If the store can't be read.
pub fn summarize(
    store: &dyn Metastorage,
    size_records: &[SizeRecord],
) -> Result<SizeSummary, StoreError> {
    let sums = SizeSums::of(size_records);
    if sums.totals.batches == 0 {
        return Ok(SizeSummary::default());
    }
    let mut commits = read_later_commits(store, store.revision()?, sums.last.time)?;
    commits.extend(size_records.iter().flat_map(SizeRecord::commits));
    Ok(SizeSummary {
        commits: commit_figures(&sums, &commits::sorted(commits)),
        ..SizeSummary::new(&sums, &read_outages(store, &sums)?)
    })
}

/// The outages in the time of some batches, ordered by their start.
fn read_outages(store: &dyn Metastorage, sums: &SizeSums) -> Result<Vec<Outage>, StoreError> {
    let filter = OutageFilter {
        since: sums.first.time,
        until: Some(sums.last.time + MILLISECOND),
        ..OutageFilter::default()
    };
    match outages::list(store, &filter, &[]) {
        Ok(list) => Ok(list.outages),
        Err(ReadError::Store(error)) => Err(error),
        // An outage of a newer release must not hide the sizes.
        Err(ReadError::Record(_)) => Ok(Vec::new()),
    }
}

/// Reads the times of the commits up to the batch of the time `last`, as far as they are stored
/// with later batches. That happens at the latest with the first batch of the next 10 minutes.
fn read_later_commits(
    store: &dyn Metastorage,
    at: Revision,
    last: ClusterTime,
) -> Result<Vec<CommitWindow>, StoreError> {
    let until = bucket_start(last) + 2 * MERGED_BUCKET;
    let mut commits = Vec::new();
    for_each_part(store, at, last, Some(until), |part| {
        match part {
            Part::Merged(bucket) => commits.extend(&bucket.commits),
            Part::Single(size_record) => commits.extend(&size_record.commits),
            Part::Damaged(_) | Part::Unreadable(_) => {}
        }
        Ok::<_, StoreError>(())
    })?;
    Ok(commits)
}

fn commit_figures(sums: &SizeSums, commits: &[CommitWindow]) -> Option<CommitFigures> {
    CommitFigures::of(
        commits,
        sums.totals.batches,
        sums.first.time,
        sums.last.time,
    )
    .filter(|_| sums.totals.batches > 0)
}

/// A report while it is read.
struct ReportReader {
    request: SizeRequest,
    buckets: Buckets,
    /// The largest batches so far. Batches of the same size are ordered by their number in the
    /// range.
    largest: BTreeMap<(Reverse<u64>, u64), Peak>,
    commits: Vec<CommitWindow>,
    merged: Option<MergedRange>,
    damaged: Option<DamagedRange>,
}

impl ReportReader {
    fn add(&mut self, part: Part<'_>) -> Result<(), ReportError> {
        match part {
            Part::Single(size_record) => {
                self.commits.extend(&size_record.commits);
                self.add_sums(&size_record.into(), MILLISECOND)?;
            }
            Part::Merged(bucket) => {
                let sums = &bucket.sums;
                let is_in_range = sums.totals.batches > 0
                    && sums.last.time >= self.request.since
                    && self
                        .request
                        .until
                        .is_none_or(|until| sums.first.time < until);
                if is_in_range {
                    self.commits.extend(&bucket.commits);
                    self.add_sums(sums, MERGED_BUCKET)?;
                    let total = &self.buckets.total;
                    self.merged = Some(MergedRange {
                        first_time: total.first.time,
                        last_time: total.last.time,
                        batches: total.totals.batches,
                    });
                }
            }
            Part::Damaged(from) => self.add_damage(from),
            Part::Unreadable(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn add_sums(&mut self, sums: &SizeSums, step: Duration) -> Result<(), ReportError> {
        if let Some(peaks) = sums.peaks.as_ref().filter(|_| self.request.largest > 0) {
            let key = (
                Reverse(peaks.largest.bytes()),
                self.buckets.total.totals.batches,
            );
            self.largest.insert(key, peaks.largest.clone());
            if self.largest.len() > self.request.largest {
                self.largest.pop_last();
            }
        }
        self.buckets.add(sums, step)
    }

    /// Notes that size records are missing in the 10 minutes that begin at `from`.
    fn add_damage(&mut self, from: ClusterTime) {
        // The report also reads packs just after the end of its range, because the key of a pack
        // has the time of its last size record. Their damage does not concern the report.
        if self.request.until.is_some_and(|until| from >= until) {
            return;
        }
        let to = from + MERGED_BUCKET;
        let damaged = self.damaged.get_or_insert(DamagedRange { from, to });
        damaged.from = damaged.from.min(from);
        damaged.to = damaged.to.max(to);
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
}

struct Bucket {
    from: ClusterTime,
    to: ClusterTime,
    sums: SizeSums,
}

impl Buckets {
    fn new(width: BucketWidth) -> Result<Self, ReportError> {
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
        })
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

    /// Changes to the next round width, and joins the existing buckets accordingly.
    fn widen(&mut self) {
        self.by = next_round_width(self.by);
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

impl Bucket {
    /// `usual_bytes` is the usual size of a batch in the whole report.
    fn figures(
        &self,
        usual_bytes: u64,
        outages: &[Outage],
        commits: &[CommitWindow],
    ) -> SizeBucket {
        let sums = &self.sums;
        // A batch can stand out among its neighbours in a cluster that grows later, and all batches
        // of a short bucket can stand out in the report.
        let usual_bytes = usual_bytes.min(sums.usual_bytes());
        SizeBucket {
            from: self.from,
            to: self.to,
            batches: sums.totals.batches,
            leases: sums.max_leases,
            stored_bytes: sums.totals.stored_bytes(),
            record_bytes: sums.totals.record_bytes,
            formats: sums.formats(),
            naive_bytes: sums.totals.naive_bytes,
            largest_bytes: sums.largest_bytes,
            bookkeeping_bytes: sums.totals.bookkeeping_bytes,
            largest: sums
                .peaks
                .as_ref()
                .map(|peaks| ExplainedBatch::new(&peaks.largest, usual_bytes, outages)),
            commits: commit_figures(sums, commits),
        }
    }
}
