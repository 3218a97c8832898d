//! [`SizeSummary`]: the sums of size records with their means and rates, as commands and the HTTP
//! API show them.

use std::time::Duration;

use leasehold_format::codec::record::header_size;
use leasehold_format::model::time::{ClusterTime, DurationExt, as_millis};
use leasehold_text::percentile::MIN_SAMPLES_FOR_P99;
use serde::{Deserialize, Serialize};

use crate::outages::Outage;
use crate::records::sizes::commits::CommitFigures;
use crate::records::sizes::formats::ComparedFormats;
use crate::records::sizes::row::{DELTA_FORMAT, SizeRecord};
use crate::records::sizes::seconds::BusiestSecond;
use crate::records::sizes::sums::{EndValues, SizeSums};
use crate::reports::explanation::ExplainedBatch;

/// Sums of some size records. Unknown values are null.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct SizeSummary {
    /// Number of stored batches, including those whose size records have been merged.
    pub rows: u64,
    /// Number of batches that renewed leases.
    pub renewals: u64,
    /// Time of the first batch, milliseconds since the Unix epoch.
    #[serde(default, with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "Option<u64>", !default))]
    pub first_time: Option<ClusterTime>,
    /// Time of the last batch, milliseconds since the Unix epoch.
    #[serde(default, with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "Option<u64>", !default))]
    pub last_time: Option<ClusterTime>,
    /// Longest time between two successive renewals, milliseconds.
    #[serde(rename = "longest_renewal_gap_ms", default, with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "Option<u64>", !default))]
    pub longest_renewal_gap: Option<Duration>,
    /// Size of all keys and values that were stored, bytes: the sum of `record_bytes` and
    /// `bookkeeping_bytes`.
    pub stored_bytes: u64,
    /// Size of the stored snapshots and deltas, bytes.
    pub record_bytes: u64,
    /// The forms in which the batches were stored: some of `naive`, `compact`, `columnar` and
    /// `delta`.
    pub stored_as: Vec<String>,
    /// Number of whole batches.
    pub snapshots: u64,
    /// Size of the stored whole batches, bytes.
    pub snapshot_bytes: u64,
    /// Number of deltas.
    pub deltas: u64,
    /// Size of the stored deltas, bytes.
    pub delta_bytes: u64,
    /// Size of everything that is stored besides the batches, bytes: keys, heartbeats, size
    /// records, outages and the cluster record.
    pub bookkeeping_bytes: u64,
    /// Size of all batches in the naive format, bytes.
    pub naive_bytes: u64,
    /// The batches in three formats.
    pub formats: ComparedFormats,
    /// Average size of the record of a renewal, bytes.
    pub mean_renewal_bytes: Option<f64>,
    /// `stored_bytes` divided by the number of batches.
    pub mean_stored_bytes: Option<f64>,
    /// The first of the batches with the most `record_bytes`.
    pub largest: Option<ExplainedBatch>,
    /// The median size of a snapshot or delta, bytes.
    pub median_bytes: Option<u64>,
    /// The 99th percentile of these sizes, bytes. Null with fewer than 100 batches.
    pub p99_bytes: Option<u64>,
    /// Whether the median and the 99th percentile are estimates, because merging has not kept each
    /// size. They are then off by less than 1 %, unless a release before 0.4.0 has merged them.
    #[serde(default)]
    pub percentiles_are_estimates: bool,
    /// The second in which the most bytes were stored.
    pub busiest_second: Option<BusiestSecond>,
    /// How long the store took to commit the batches.
    pub commits: Option<CommitFigures>,
    /// `naive_bytes` divided by `stored_bytes`.
    pub ratio: Option<f64>,
    /// The time of which the rates per day are the mean, milliseconds. It is the time from the
    /// first batch to the last, without the times in which the cluster was stopped or starting. If
    /// it is less than a minute, this field and the rates are null.
    #[serde(rename = "rate_period_ms", default, with = "as_millis")]
    #[cfg_attr(feature = "schemars", schemars(with = "Option<u64>", !default))]
    pub rate_period: Option<Duration>,
    /// Number of batches per day.
    pub batches_per_day: Option<f64>,
    /// Size of all that is stored in a day, bytes.
    pub stored_bytes_per_day: Option<f64>,
    /// The part of `stored_bytes_per_day` that is bookkeeping.
    pub bookkeeping_bytes_per_day: Option<f64>,
    /// Size of a day's batches in the naive format, bytes.
    pub naive_bytes_per_day: Option<f64>,
    /// `stored_bytes`, by what they were written for.
    pub bytes_by_purpose: BytesByPurpose,
    /// The leases at the start.
    pub first: Option<RangeEnd>,
    /// The leases at the end.
    pub last: Option<RangeEnd>,
}

/// The stored bytes, by the reason for which they were written. If a batch changes both holders and
/// tables, its bytes are split in proportion to the numbers of these changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct BytesByPurpose {
    /// Records that only renew leases.
    pub renewals: u64,
    /// Whole batches of the layout `delta`, and others that neither change nor renew a lease.
    pub snapshots: u64,
    /// Records that end leases of existing tables, or grant the next ones.
    pub holder_changes: u64,
    /// Records with the first leases of new tables, or that remove those of dropped tables.
    pub tables: u64,
    /// Everything that is stored besides the batches.
    pub bookkeeping: u64,
}

/// The leases at one end of a range of time.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct RangeEnd {
    /// Number of leases.
    pub leases: u64,
    /// Size of a lease in a whole batch of the stored format, bytes. If the range has deltas, it
    /// is an estimate, and null unless the range has snapshots that all have one format.
    pub bytes_per_lease: Option<f64>,
    /// Size of a lease in the naive format, bytes.
    pub naive_bytes_per_lease: Option<f64>,
}

const MS_PER_DAY: f64 = 86_400_000.0;

/// Shortest period for the rates per day. A few seconds say nothing about a day.
const MIN_RATE_PERIOD: Duration = Duration::from_secs(60);

impl SizeSummary {
    /// Sums up size records in ascending order of time.
    pub fn of(size_records: &[SizeRecord]) -> Self {
        Self::new(&SizeSums::of(size_records), &[])
    }

    /// The summary of `sums`, without the times of commits. `outages` are those that the
    /// explanation of the largest batch may name, ordered by their start.
    pub fn new(sums: &SizeSums, outages: &[Outage]) -> Self {
        let Some(peaks) = &sums.peaks else {
            return Self::default();
        };
        // A rounded size can be above the largest one.
        let size_at = |percent| Some(peaks.sizes.percentile(percent)?.min(sums.largest_bytes));
        let stored_bytes = sums.totals.stored_bytes();
        let running = sums.running;
        let period = Some(running.time).filter(|period| *period >= MIN_RATE_PERIOD);
        let per_day = |total: u64| Some(divide(total, period?.millis())? * MS_PER_DAY);
        let end = |values: EndValues, whole| RangeEnd {
            leases: values.leases,
            bytes_per_lease: bytes_per_lease(sums, values, whole),
            naive_bytes_per_lease: divide(values.naive_bytes, values.leases),
        };
        let mut formats = sums.formats();
        for (format, figures) in formats.iter_mut() {
            let bytes = running.formats[format];
            let whole = sums.formats[format].with_unknown(bytes.whole, sums.totals.naive_bytes);
            figures.bytes_per_day = whole.and_then(per_day);
            figures.bytes_per_day_with_deltas =
                figures.bytes_with_deltas.and(per_day(bytes.with_deltas));
        }
        let [renewals, snapshots, holder_changes, tables] = sums.purposes;
        Self {
            rows: sums.totals.batches,
            renewals: sums.renewals.count,
            first_time: Some(sums.first.time),
            last_time: Some(sums.last.time),
            longest_renewal_gap: (sums.renewals.count > 1).then_some(sums.longest_renewal_gap),
            stored_bytes,
            record_bytes: sums.totals.record_bytes,
            stored_as: stored_forms(sums),
            formats,
            snapshots: sums.whole.count,
            snapshot_bytes: sums.whole.bytes,
            deltas: sums.totals.batches.saturating_sub(sums.whole.count),
            delta_bytes: sums.delta_bytes(),
            bookkeeping_bytes: sums.totals.bookkeeping_bytes,
            naive_bytes: sums.totals.naive_bytes,
            mean_renewal_bytes: divide(sums.renewals.bytes, sums.renewals.count),
            mean_stored_bytes: divide(stored_bytes, sums.totals.batches),
            largest: Some(ExplainedBatch::new(
                &peaks.largest,
                sums.usual_bytes(),
                outages,
            )),
            median_bytes: size_at(50),
            p99_bytes: size_at(99).filter(|_| sums.totals.batches >= MIN_SAMPLES_FOR_P99 as u64),
            percentiles_are_estimates: peaks.sizes.is_estimate,
            busiest_second: Some(peaks.seconds.busiest(peaks.is_partly_unknown)),
            commits: None,
            ratio: divide(sums.totals.naive_bytes, stored_bytes),
            rate_period: period,
            batches_per_day: per_day(running.batches),
            stored_bytes_per_day: per_day(running.stored_bytes),
            bookkeeping_bytes_per_day: per_day(running.bookkeeping_bytes),
            naive_bytes_per_day: per_day(running.naive_bytes),
            bytes_by_purpose: BytesByPurpose {
                renewals,
                snapshots,
                holder_changes,
                tables,
                bookkeeping: sums.totals.bookkeeping_bytes,
            },
            first: Some(end(sums.first, sums.whole.first)),
            last: Some(end(sums.last, sums.whole.last)),
        }
    }
}

/// The size of a lease at one end of a range, in a whole batch of the stored format. `whole` has
/// the leases and the bytes of the whole batch that is nearest to that end.
fn bytes_per_lease(sums: &SizeSums, end: EndValues, whole: [u64; 2]) -> Option<f64> {
    if sums.whole.count == sums.totals.batches {
        let [leases, bytes] = whole;
        return divide(bytes, leases);
    }
    // Among deltas, the nearest snapshot can be days away.
    let mut formats = sums.formats.iter();
    let (format, _) = formats.find(|(_, total)| total.stored_whole == sums.whole.count.max(1))?;
    let bytes = Some(end.formats[format].whole).filter(|bytes| *bytes > 0)?;
    divide(bytes.saturating_add(header_size(format) as u64), end.leases)
}

fn stored_forms(sums: &SizeSums) -> Vec<String> {
    let mut forms = Vec::new();
    for (format, sums) in sums.formats.iter() {
        if sums.stored_whole > 0 {
            forms.push(format.name().to_owned());
        }
    }
    if sums.totals.batches > sums.whole.count {
        forms.push(DELTA_FORMAT.to_owned());
    }
    forms
}

/// `None` if `b` is 0.
fn divide(a: u64, b: u64) -> Option<f64> {
    (b > 0).then(|| a as f64 / b as f64)
}

#[cfg(test)]
mod tests {
    use leasehold_format::codec::Format;
    use leasehold_format::model::hlc::HybridTimestamp;

    use super::*;
    use crate::records::request::{RecordKind, WriteCause};

    /// A size record in which half of `stored_bytes` is the encoded batch.
    fn size_record(time: u64, cause: &str, stored_bytes: u64) -> SizeRecord {
        let time = HybridTimestamp::new(time, 0).unwrap();
        let kind = (RecordKind::Full, Format::CompactV2);
        let naive_bytes = stored_bytes.saturating_mul(10);
        let mut size_record = SizeRecord::new(
            time,
            WriteCause::default(),
            kind,
            3,
            stored_bytes / 2,
            naive_bytes,
        );
        cause.clone_into(&mut size_record.cause);
        size_record.bookkeeping_bytes = stored_bytes / 2;
        size_record.stored_bytes = stored_bytes;
        size_record
    }

    #[test]
    fn summary_without_period_has_no_daily_rates() {
        assert_eq!(SizeSummary::of(&[]), SizeSummary::default());
        let one = SizeSummary::of(&[size_record(7, "grant", 100)]);
        assert_eq!(one.mean_stored_bytes, Some(100.0));
        assert_eq!(one.stored_bytes_per_day, None);
    }

    #[test]
    fn summary_counts_renewals_with_other_causes() {
        let size_records = [
            size_record(1_000, "renewal", 100),
            size_record(2_000, "grant", 100),
            size_record(3_500, "renewal+deny", 100),
            size_record(4_000, "publish", 100),
            size_record(65_000, "renewal", 200),
        ];
        let summary = SizeSummary::of(&size_records);
        assert_eq!((summary.rows, summary.renewals), (5, 3));
        assert_eq!(
            summary.longest_renewal_gap,
            Some(Duration::from_millis(61_500))
        );
        assert_eq!((summary.stored_bytes, summary.naive_bytes), (600, 6_000));
        assert_eq!(summary.ratio, Some(10.0));
        let per_day = summary.stored_bytes_per_day.unwrap();
        let expected = 500.0 / 64_000.0 * MS_PER_DAY;
        assert!((per_day - expected).abs() < 1.0, "{per_day}");
    }

    #[test]
    fn daily_rates_leave_out_starts_and_the_time_before_them() {
        const DAY: u64 = 86_400_000;
        let startup = |time| {
            let mut size_record = size_record(time, "grant", 1_000_000);
            size_record.is_startup = true;
            size_record
        };
        let summary = SizeSummary::of(&[
            startup(1),
            startup(1_000),
            size_record(31_000, "renewal", 100),
            startup(DAY),
            size_record(DAY + 30_000, "renewal", 100),
        ]);
        assert_eq!(summary.rate_period, Some(Duration::from_secs(60)));
        assert_eq!(summary.stored_bytes_per_day.unwrap().round(), 288_000.0);
        assert_eq!(summary.batches_per_day.unwrap().round(), 2_880.0);
    }

    #[test]
    fn summary_of_extreme_rows_does_not_overflow() {
        let size_records = [
            size_record(9, "renewal", u64::MAX),
            size_record(3, "renewal", u64::MAX),
        ];
        let summary = SizeSummary::of(&size_records);
        assert_eq!(summary.longest_renewal_gap, Some(Duration::ZERO));
        assert_eq!(summary.stored_bytes_per_day, None);
    }
}
