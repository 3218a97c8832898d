//! [`SizeSums`]: exact sums of successive size records.
//!
//! Reports add up size records with this type. It is also the content of a *stored bucket*, the
//! value that replaces the old size records of 10 minutes.

use std::time::Duration;

use leasehold_format::codec::reader::{self, Reader, invalid};
use leasehold_format::codec::{DecodeError, Format};
use leasehold_format::model::time::{ClusterTime, DurationExt};

use crate::records::sizes::formats::{ComparedFormats, FormatFigures, FormatSums};
use crate::records::sizes::row::SizeRecord;
use crate::records::sizes::samples::TimeSamples;

/// First byte of a stored bucket. Earlier builds have written lower ones.
pub(super) const BUCKET_TAG: u8 = 5;

/// The bits in the second byte of a stored bucket.
const STARTUP_FLAG: u8 = 1;
const INCOMPLETE_FLAG: u8 = 2;

/// Sums, maxima, the first and last values, and the measured times of successive size records. The
/// result is the same in whichever portions the size records are added. The sums saturate at
/// `u64::MAX`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SizeSums {
    pub(super) batches: u64,
    pub(super) first: EndValues,
    pub(super) last: EndValues,
    /// Whether the first batch was stored [while its process was
    /// starting](SizeRecord::is_startup).
    first_is_startup: bool,
    /// Whether size records were left out because they were damaged.
    pub(super) is_incomplete: bool,
    pub(super) running: RunningSums,
    pub(super) max_leases: u64,
    pub(super) largest_bytes: u64,
    pub(super) naive_bytes: u64,
    pub(super) bookkeeping_bytes: u64,
    pub(super) delta_bytes: u64,
    /// Batches that were stored whole, in both layouts, with the leases and bytes of the first and
    /// the last.
    pub(super) whole: Series<[u64; 2]>,
    /// Batches that prolonged leases, with the times of the first and the last.
    pub(super) renewals: Series<ClusterTime>,
    pub(super) longest_renewal_gap: Duration,
    /// Bytes of the encoded batches by the purpose of their write, in this order: renewals,
    /// snapshots, changes of holders, and new or dropped tables.
    pub(super) purposes: [u64; 4],
    /// Number of batches that were stored whole in `naive`, `compact` and `columnar`.
    pub(super) whole_by_format: [u64; 3],
    /// The whole batches in `naive`, `compact` and `columnar`.
    formats: [FormatSums; 3],
}

/// The values that the sums keep of their first and of their last size record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct EndValues {
    pub time: ClusterTime,
    pub leases: u64,
    pub stored_bytes: u64,
    pub naive_bytes: u64,
}

/// The sums from which the rates per day are calculated.
///
/// Each batch counts together with the time since the batch before it, so the first one does not
/// count. Neither do the batches of a starting process, because the cluster may have been stopped
/// before them, and because they grant leases that are not granted again every day.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct RunningSums {
    pub time: Duration,
    pub batches: u64,
    pub stored_bytes: u64,
    pub naive_bytes: u64,
}

impl RunningSums {
    fn append(&mut self, later: &Self) {
        self.time = self.time.saturating_add(later.time);
        add(&mut self.batches, later.batches);
        add(&mut self.stored_bytes, later.stored_bytes);
        add(&mut self.naive_bytes, later.naive_bytes);
    }
}

/// The number and bytes of the batches of one kind, such as renewals, and a value of the first and
/// of the last of them. All fields are 0 if there is no such batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Series<T> {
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
            naive_bytes: size_record.naive_bytes,
        };
        let whole =
            (!size_record.is_delta()).then_some([size_record.leases, size_record.record_bytes]);
        Self {
            batches: 1,
            first: values,
            last: values,
            first_is_startup: size_record.is_startup,
            is_incomplete: false,
            running: RunningSums::default(),
            max_leases: size_record.leases,
            largest_bytes: size_record.record_bytes,
            naive_bytes: size_record.naive_bytes,
            bookkeeping_bytes: size_record.bookkeeping_bytes,
            delta_bytes: if size_record.is_delta() {
                size_record.record_bytes
            } else {
                0
            },
            whole: Series::of(size_record, whole),
            renewals: Series::of(
                size_record,
                size_record.is_renewal().then_some(size_record.time),
            ),
            longest_renewal_gap: Duration::ZERO,
            purposes: split_by_purpose(size_record),
            whole_by_format: match size_record.whole_format() {
                None => [0, 0, 0],
                Some(Format::Naive) => [1, 0, 0],
                Some(Format::Columnar) => [0, 0, 1],
                Some(_) => [0, 1, 0],
            },
            formats: size_record
                .formats
                .to_array()
                .map(|figures| FormatSums::of(figures, size_record.naive_bytes)),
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
        if self.batches == 0 {
            self.first = later.first;
            self.first_is_startup = later.first_is_startup;
        } else if later.batches > 0 && !later.first_is_startup {
            self.running.append(&RunningSums {
                time: later.first.time - self.last.time,
                batches: 1,
                stored_bytes: later.first.stored_bytes,
                naive_bytes: later.first.naive_bytes,
            });
        }
        self.running.append(&later.running);
        if later.batches > 0 {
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
        add(&mut self.batches, later.batches);
        add(&mut self.naive_bytes, later.naive_bytes);
        add(&mut self.bookkeeping_bytes, later.bookkeeping_bytes);
        add(&mut self.delta_bytes, later.delta_bytes);
        self.whole.append(&later.whole);
        self.renewals.append(&later.renewals);
        for (sum, bytes) in self.purposes.iter_mut().zip(later.purposes) {
            add(sum, bytes);
        }
        for (sum, batches) in self.whole_by_format.iter_mut().zip(later.whole_by_format) {
            add(sum, batches);
        }
        for (sums, later) in self.formats.iter_mut().zip(&later.formats) {
            sums.append(later);
        }
    }

    /// Time of the last size record; zero without size records.
    pub(crate) const fn last_time(&self) -> ClusterTime {
        self.last.time
    }

    /// Size of all snapshots and deltas, bytes.
    pub(crate) const fn record_bytes(&self) -> u64 {
        self.whole.bytes.saturating_add(self.delta_bytes)
    }

    /// Size of all keys and values, bytes.
    pub(super) const fn stored_bytes(&self) -> u64 {
        self.record_bytes().saturating_add(self.bookkeeping_bytes)
    }

    pub(super) fn formats(&self) -> ComparedFormats {
        self.formats
            .each_ref()
            .map(|sums| sums.figures(self.batches, self.naive_bytes))
            .into()
    }

    /// The median times of a batch that has `naive_bytes` in the naive format, without sizes.
    pub fn median_times(&self, naive_bytes: u64) -> ComparedFormats {
        let times = self.formats.each_ref().map(|sums| {
            let [encode_us, decode_us] = sums.samples.medians(naive_bytes);
            FormatFigures {
                encode_us,
                decode_us,
                ..FormatFigures::default()
            }
        });
        times.into()
    }

    /// All numbers but the samples, in the order in which they are stored.
    fn numbers(&mut self) -> impl Iterator<Item = &mut dyn StoredNumber> {
        let whole = &mut self.whole;
        let renewals = &mut self.renewals;
        let ends = [&mut self.first, &mut self.last].into_iter().flat_map(
            |values| -> [&mut dyn StoredNumber; 4] {
                [
                    &mut values.time,
                    &mut values.leases,
                    &mut values.stored_bytes,
                    &mut values.naive_bytes,
                ]
            },
        );
        let formats = self.formats.iter_mut().flat_map(|sums| {
            [
                &mut sums.bytes,
                &mut sums.unknown_naive_bytes,
                &mut sums.estimates,
            ]
        });
        let sums: [&mut dyn StoredNumber; _] = [
            &mut self.batches,
            &mut self.max_leases,
            &mut self.largest_bytes,
            &mut self.naive_bytes,
            &mut self.bookkeeping_bytes,
            &mut self.delta_bytes,
            &mut whole.count,
            &mut whole.bytes,
            &mut renewals.count,
            &mut renewals.bytes,
            &mut renewals.first,
            &mut renewals.last,
            &mut self.longest_renewal_gap,
            &mut self.running.time,
            &mut self.running.batches,
            &mut self.running.stored_bytes,
            &mut self.running.naive_bytes,
        ];
        let rest = whole
            .first
            .iter_mut()
            .chain(&mut whole.last)
            .chain(&mut self.whole_by_format)
            .chain(formats);
        sums.into_iter()
            .chain(self.purposes.iter_mut().map(|number| number as _))
            .chain(ends)
            .chain(rest.map(|number| number as _))
    }

    /// Encodes the sums as a bucket, the stored value that replaces the old size records of 10
    /// minutes. The result has no checksum yet.
    pub fn encode(mut self) -> Vec<u8> {
        let mut flags = 0;
        if self.first_is_startup {
            flags |= STARTUP_FLAG;
        }
        if self.is_incomplete {
            flags |= INCOMPLETE_FLAG;
        }
        let mut value = vec![BUCKET_TAG, flags];
        for number in self.numbers() {
            reader::put(&mut value, number.get() as i64);
        }
        for format in &self.formats {
            format.samples.encode(&mut value);
        }
        value
    }

    /// Decodes sums that [`encode`](Self::encode) has written.
    ///
    /// # Errors
    /// If the bytes are not valid, or the sums contradict each other.
    pub fn decode(value: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(value);
        match reader.u8("tag")? {
            BUCKET_TAG => {}
            tag => return Err(invalid(0, "tag", format!("{tag} instead of {BUCKET_TAG}"))),
        }
        let flags = reader.u8("flags")?;
        if flags & !(STARTUP_FLAG | INCOMPLETE_FLAG) != 0 {
            return Err(invalid(1, "flags", format!("{flags} has unknown bits")));
        }
        let mut sums = Self {
            first_is_startup: flags & STARTUP_FLAG != 0,
            is_incomplete: flags & INCOMPLETE_FLAG != 0,
            ..Self::default()
        };
        for number in sums.numbers() {
            number.set(reader.varint("sums")? as u64);
        }
        for format in &mut sums.formats {
            format.samples = TimeSamples::decode(&mut reader)?;
        }
        reader.finish("sums")?;
        let purposes = sums.purposes.into_iter().fold(0, u64::saturating_add);
        let is_consistent = purposes == sums.record_bytes()
            && sums.batches >= sums.whole.count.max(sums.renewals.count).max(1)
            && sums.first.time <= sums.last.time;
        // A bucket has no batches only if all its size records were damaged.
        if is_consistent || sums == Self::of_damaged() {
            Ok(sums)
        } else {
            Err(invalid(2, "sums", "they contradict each other"))
        }
    }
}

/// A field of a stored bucket. Times and durations are stored in milliseconds.
trait StoredNumber {
    fn get(&self) -> u64;
    fn set(&mut self, number: u64);
}

impl StoredNumber for u64 {
    fn get(&self) -> u64 {
        *self
    }

    fn set(&mut self, number: u64) {
        *self = number;
    }
}

impl StoredNumber for Duration {
    fn get(&self) -> u64 {
        self.millis()
    }

    fn set(&mut self, number: u64) {
        *self = Self::from_millis(number);
    }
}

impl StoredNumber for ClusterTime {
    fn get(&self) -> u64 {
        self.millis()
    }

    fn set(&mut self, number: u64) {
        *self = Self::from_millis(number.min(Self::MAX.millis()));
    }
}
