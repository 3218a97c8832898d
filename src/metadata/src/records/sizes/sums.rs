//! [`SizeSums`]: exact sums of successive size records.
//!
//! Reports add up size records with this type. It is also the content of a *stored bucket*, the
//! value that replaces the old size records of 10 minutes.

use std::time::Duration;

use leasehold_format::model::time::ClusterTime;
use serde::Serialize;

use crate::records::sizes::by_format::ByFormat;
use crate::records::sizes::formats::{ComparedFormats, FormatFigures, FormatSums, LayoutBytes};
use crate::records::sizes::peaks::Peaks;
use crate::records::sizes::row::SizeRecord;
use crate::records::sizes::seconds::MAX_COUNTED_PAUSE;

/// Sums, peaks, the first and last values, and the measured times of successive size records. The
/// result is the same in whichever portions the size records are added. The sums saturate at
/// `u64::MAX`.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct SizeSums {
    pub(crate) totals: Totals,
    pub(crate) first: EndValues,
    pub(crate) last: EndValues,
    /// Whether the first batch was stored [while its process was
    /// starting](SizeRecord::is_startup).
    pub(super) first_is_startup: bool,
    /// Whether size records were left out because they were damaged.
    pub(super) is_incomplete: bool,
    pub(crate) running: RunningSums,
    pub(crate) max_leases: u64,
    pub(crate) largest_bytes: u64,
    /// Batches that were stored whole, in both layouts, with the leases and bytes of the first and
    /// the last.
    pub(crate) whole: Series<[u64; 2]>,
    /// Batches that prolonged leases, with the times of the first and the last.
    pub(crate) renewals: Series<ClusterTime>,
    pub(crate) longest_renewal_gap: Duration,
    /// Bytes of the encoded batches by the purpose of their write, in this order: renewals,
    /// snapshots, changes of holders, and new or dropped tables.
    pub(crate) purposes: [u64; 4],
    /// The batches in each format.
    pub(crate) formats: ByFormat<FormatSums>,
    /// `None` if there are no batches.
    pub(crate) peaks: Option<Peaks>,
}

/// The number and the bytes of some batches. This part of the sums is also known for the buckets of
/// a saved report, so a comparison with a baseline adds up only these.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Totals {
    /// Number of batches.
    pub batches: u64,
    /// Size of all snapshots and deltas.
    pub record_bytes: u64,
    /// Size of all other keys and values.
    pub bookkeeping_bytes: u64,
    /// What the batches would take in the naive format.
    pub naive_bytes: u64,
}

impl Totals {
    /// The totals of a single batch.
    pub(crate) const fn of(size_record: &SizeRecord) -> Self {
        Self {
            batches: 1,
            record_bytes: size_record.record_bytes,
            bookkeeping_bytes: size_record.bookkeeping_bytes,
            naive_bytes: size_record.naive_bytes,
        }
    }

    pub(crate) const fn new(
        batches: u64,
        stored_bytes: u64,
        record_bytes: u64,
        naive_bytes: u64,
    ) -> Self {
        Self {
            batches,
            record_bytes,
            bookkeeping_bytes: stored_bytes.saturating_sub(record_bytes),
            naive_bytes,
        }
    }

    /// Combines each figure with the same figure of `other`.
    pub(crate) fn zip(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            batches: combine(self.batches, other.batches),
            record_bytes: combine(self.record_bytes, other.record_bytes),
            bookkeeping_bytes: combine(self.bookkeeping_bytes, other.bookkeeping_bytes),
            naive_bytes: combine(self.naive_bytes, other.naive_bytes),
        }
    }

    /// A share of each figure, rounded.
    pub(crate) fn scaled(self, share: f64) -> Self {
        self.zip(self, |number, _| (number as f64 * share).round() as u64)
    }

    pub(crate) fn append(&mut self, later: Self) {
        *self = self.zip(later, u64::saturating_add);
    }

    /// Size of all keys and values.
    pub const fn stored_bytes(&self) -> u64 {
        self.record_bytes.saturating_add(self.bookkeeping_bytes)
    }
}

/// The values that the sums keep of their first and of their last size record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct EndValues {
    pub time: ClusterTime,
    pub leases: u64,
    pub stored_bytes: u64,
    pub bookkeeping_bytes: u64,
    pub other_bytes: u64,
    pub naive_bytes: u64,
    pub formats: ByFormat<LayoutBytes>,
}

/// The sums from which the rates per day are calculated.
///
/// Each batch counts together with the time since the batch before it, so the first one does not
/// count. Neither do the batches of a starting process, because the cluster may have been stopped
/// before them, and because they grant leases that are not granted again every day.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct RunningSums {
    pub time: Duration,
    pub batches: u64,
    pub stored_bytes: u64,
    pub bookkeeping_bytes: u64,
    pub naive_bytes: u64,
    pub formats: ByFormat<LayoutBytes>,
}

impl RunningSums {
    fn append(&mut self, later: &Self) {
        self.time = self.time.saturating_add(later.time);
        add(&mut self.batches, later.batches);
        add(&mut self.stored_bytes, later.stored_bytes);
        add(&mut self.bookkeeping_bytes, later.bookkeeping_bytes);
        add(&mut self.naive_bytes, later.naive_bytes);
        for (format, bytes) in self.formats.iter_mut() {
            bytes.append(later.formats[format]);
        }
    }
}

/// The number and bytes of the batches of one kind, such as renewals, and a value of the first and
/// of the last of them. All fields are 0 if there is no such batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Series<T> {
    pub count: u64,
    pub bytes: u64,
    pub first: T,
    pub last: T,
}

impl<T: Copy + Default> Series<T> {
    fn of(size_record: &SizeRecord, value: Option<T>) -> Self {
        value.map_or_else(Self::default, |value| Self {
            count: 1,
            bytes: size_record.record_bytes,
            first: value,
            last: value,
        })
    }

    fn append(&mut self, later: &Self) {
        if self.count == 0 {
            self.first = later.first;
        }
        if later.count > 0 {
            self.last = later.last;
        }
        add(&mut self.count, later.count);
        add(&mut self.bytes, later.bytes);
    }
}

fn add(sum: &mut u64, number: u64) {
    *sum = sum.saturating_add(number);
}

impl From<&SizeRecord> for SizeSums {
    fn from(size_record: &SizeRecord) -> Self {
        let values = EndValues {
            time: size_record.time,
            leases: size_record.leases,
            stored_bytes: size_record.stored_bytes,
            bookkeeping_bytes: size_record.bookkeeping_bytes,
            other_bytes: size_record.other_bytes,
            naive_bytes: size_record.naive_bytes,
            formats: ByFormat::from_fn(|format| LayoutBytes::of(size_record.formats[format])),
        };
        let whole =
            (!size_record.is_delta()).then_some([size_record.leases, size_record.record_bytes]);
        let mut formats = ByFormat::from_fn(|format| {
            FormatSums::of(size_record.formats[format], size_record.naive_bytes)
        });
        if let Some(format) = size_record.whole_format() {
            formats[format].stored_whole = 1;
        }
        Self {
            totals: Totals::of(size_record),
            first: values,
            last: values,
            first_is_startup: size_record.is_startup,
            is_incomplete: false,
            running: RunningSums::default(),
            max_leases: size_record.leases,
            largest_bytes: size_record.record_bytes,
            whole: Series::of(size_record, whole),
            renewals: Series::of(
                size_record,
                size_record.is_renewal().then_some(size_record.time),
            ),
            longest_renewal_gap: Duration::ZERO,
            purposes: split_by_purpose(size_record),
            formats,
            peaks: Some(Peaks::of(size_record)),
        }
    }
}

/// Divides the bytes of a batch among renewals, snapshots, changes of holders, and new or dropped
/// tables. A delta or full batch that changes leases is split between the last two, in proportion
/// to the numbers of changes, even if it also renews.
fn split_by_purpose(size_record: &SizeRecord) -> [u64; 4] {
    let bytes = size_record.record_bytes;
    match size_record.changed {
        _ if size_record.is_snapshot => [0, bytes, 0, 0],
        0 if size_record.is_renewal() || size_record.is_delta() => [bytes, 0, 0, 0],
        0 => [0, bytes, 0, 0],
        changed => {
            let share = u128::from(size_record.changed_for_tables.min(changed));
            let tables = (u128::from(bytes) * share / u128::from(changed)) as u64;
            [0, 0, bytes - tables, tables]
        }
    }
}

impl SizeSums {
    /// Sums up size records in ascending order of time.
    pub fn of(size_records: &[SizeRecord]) -> Self {
        let mut sums = Self::default();
        for size_record in size_records {
            sums.append(&size_record.into());
        }
        sums
    }

    /// The sums of size records that can't be read.
    pub(super) fn of_damaged() -> Self {
        Self {
            is_incomplete: true,
            ..Self::default()
        }
    }

    /// Adds the sums of size records that are later than all those in `self`.
    pub fn append(&mut self, later: &Self) {
        self.is_incomplete |= later.is_incomplete;
        let is_soon = later.first.time - self.last.time <= MAX_COUNTED_PAUSE;
        let bytes_between = if is_soon { later.first.other_bytes } else { 0 };
        if self.totals.batches == 0 {
            self.first = later.first;
            self.first_is_startup = later.first_is_startup;
        } else if later.totals.batches > 0 && !later.first_is_startup {
            self.running.append(&RunningSums {
                time: later.first.time - self.last.time,
                batches: 1,
                stored_bytes: later.first.stored_bytes,
                bookkeeping_bytes: later.first.bookkeeping_bytes,
                naive_bytes: later.first.naive_bytes,
                formats: later.first.formats,
            });
        }
        self.running.append(&later.running);
        if later.totals.batches > 0 {
            self.last = later.last;
        }
        let gap = if self.renewals.count > 0 && later.renewals.count > 0 {
            later.renewals.first - self.renewals.last
        } else {
            Duration::ZERO
        };
        let gap = gap.max(later.longest_renewal_gap);
        self.longest_renewal_gap = self.longest_renewal_gap.max(gap);
        self.max_leases = self.max_leases.max(later.max_leases);
        self.largest_bytes = self.largest_bytes.max(later.largest_bytes);
        self.totals.append(later.totals);
        self.whole.append(&later.whole);
        self.renewals.append(&later.renewals);
        for (sum, bytes) in self.purposes.iter_mut().zip(later.purposes) {
            add(sum, bytes);
        }
        for (format, sums) in self.formats.iter_mut() {
            sums.append(&later.formats[format]);
        }
        match (&mut self.peaks, &later.peaks) {
            (Some(peaks), Some(later)) => peaks.append(later, bytes_between),
            (None, later) => self.peaks.clone_from(later),
            (Some(_), None) => {}
        }
    }

    /// Time of the last size record; zero without size records.
    pub(crate) const fn last_time(&self) -> ClusterTime {
        self.last.time
    }

    /// Size of all deltas, bytes.
    pub(crate) const fn delta_bytes(&self) -> u64 {
        self.totals.record_bytes.saturating_sub(self.whole.bytes)
    }

    /// The size up to which a batch needs no explanation: the median, plus the 1 % by which an
    /// estimate of it can be off.
    pub(crate) fn usual_bytes(&self) -> u64 {
        let Some(Peaks { sizes, .. }) = &self.peaks else {
            return 0;
        };
        let median = sizes.percentile(50).unwrap_or(0);
        let error = if sizes.is_estimate { median / 100 } else { 0 };
        median.saturating_add(error)
    }

    pub(crate) fn formats(&self) -> ComparedFormats {
        ByFormat::from_fn(|format| {
            self.formats[format].figures(self.totals.batches, self.totals.naive_bytes)
        })
    }

    /// The median times of a batch that has `naive_bytes` in the naive format, without sizes.
    pub fn median_times(&self, naive_bytes: u64) -> ComparedFormats {
        ByFormat::from_fn(|format| {
            let [encode_us, decode_us] = self.formats[format].samples.medians(naive_bytes);
            FormatFigures {
                encode_us,
                decode_us,
                ..FormatFigures::default()
            }
        })
    }
}
