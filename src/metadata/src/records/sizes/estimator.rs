//! [`SizeEstimator`]: the sizes that successive batches would have in `compact` and `columnar`.
//!
//! A size record compares the formats, although its batch is stored in only one of them. So the
//! process that executes the writes estimates the other sizes from *samples*, a few batches that it
//! really encodes.
//!
//! While each batch changes at least [`MIN_BULK_CHANGES`] leases, a new sample is taken only once
//! half of the leases have changed. A sample takes about as long as encoding two snapshots, and the
//! time of a commit leaves that delay out.

use std::time::Duration;

use leasehold_format::codec::breakdown::count_gaps;
use leasehold_format::codec::reader::varint_len;
use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::time::{ClusterTime, DurationExt};

use crate::catalog::tables::MAX_GROUPS;
use crate::records::sizes::by_format::ByFormat;
use crate::records::sizes::formats::{ComparedFormats, scale};

/// A sample is used until changes or ageing may have moved a size by this much.
const MAX_DRIFT_PERCENT: u64 = 5;

/// The bytes that the change of one lease usually adds to a batch, because the lease then has a
/// start that it shares with no other lease.
const BYTES_PER_CHANGE: u64 = 4;

/// The bytes that even a single change can add to a batch in `columnar`, because it may need
/// another column.
const BYTES_PER_COLUMN: u64 = 64;

/// A batch with at least this many changes is a step of a larger change, such as the first grants
/// of a cluster with millions of leases. A sample after each step would take time in proportion to
/// the square of the leases.
pub const MIN_BULK_CHANGES: u32 = 50_000;

/// A sample is used for at most this much cluster time.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(3_600);

/// Estimates the sizes of successive batches, because encoding each of them in every format would
/// take too long.
///
/// It encodes some batches, the samples, and scales their sizes to the number of leases in the
/// batches that follow. It takes a new sample as soon as the last one may be off by 5 %, except in
/// the middle of a very large change. That depends only on the batches, so the estimates are the
/// same on every machine and at every speed.
#[derive(Debug, Default)]
pub struct SizeEstimator {
    sample: Option<SizeSample>,
}

impl SizeEstimator {
    /// Returns the sizes of the next batch, in which `changed` leases have changed other than by a
    /// renewal. The result has no encoding or decoding times. A size is missing if the format can't
    /// store the batch.
    pub fn estimate(&mut self, batch: &LeaseBatch, changed: u32) -> ComparedFormats {
        if let Some(sample) = &mut self.sample {
            sample.changed_since += u64::from(changed);
        }
        self.sample.take_if(|sample| {
            let is_postponed =
                changed >= MIN_BULK_CHANGES && sample.changed_since < sample.leases / 2;
            !is_postponed && sample.is_outdated(batch)
        });
        let sample = self.sample.get_or_insert_with(|| SizeSample::of(batch));
        let mut formats = ComparedFormats::default();
        for (format, bytes) in sample.bytes.iter() {
            let figures = &mut formats[format];
            figures.bytes = bytes.map(|bytes| {
                // Batches without leases all have the same size.
                scale(bytes, batch.len() as u64, sample.leases).unwrap_or(bytes)
            });
            figures.is_estimate = figures.bytes.is_some();
        }
        formats
    }

    /// Forgets the sample. Call this if the next batch does not follow the last one, because other
    /// batches were stored in between.
    pub fn reset(&mut self) {
        self.sample = None;
    }
}

/// The real sizes of one batch.
#[derive(Debug)]
struct SizeSample {
    /// `None` for a format that can't store the batch, and for `naive`, which needs no estimate.
    bytes: ByFormat<Option<u64>>,
    leases: u64,
    own_expirations: u64,
    /// The sample is outdated when renewals have moved the common expiration (the one that all
    /// renewed leases share) to this time, because older leases take more bytes in `compact`.
    aged_at: ClusterTime,
    /// Number of changes of leases since the sample.
    changed_since: u64,
}

impl SizeSample {
    fn of(batch: &LeaseBatch) -> Self {
        // After deltas, the batch's dictionary of nodes can have entries that no lease uses. A
        // snapshot would leave them out.
        let whole = batch.clone().normalized();
        let size = |format| match format {
            Format::Naive => None,
            // `compact` has a byte for each missing partition, so a single lease can take hundreds
            // of megabytes.
            Format::Compact if count_gaps(batch) as u64 > MAX_GROUPS => None,
            _ => Some(
                codec::encode(format.variant_for(&whole), &whole)
                    .ok()?
                    .len() as u64,
            ),
        };
        Self {
            bytes: ByFormat::from_fn(size),
            leases: batch.len() as u64,
            own_expirations: count_own_expirations(batch),
            aged_at: aged_at(batch),
            changed_since: 0,
        }
    }

    fn is_outdated(&self, batch: &LeaseBatch) -> bool {
        // The leases of a node that is down are not renewed. That does not count as a change, but
        // the batch grows, because each of them then needs an expiration of its own.
        let not_renewed = count_own_expirations(batch).abs_diff(self.own_expirations);
        let drift_bytes = match self.changed_since + not_renewed {
            0 => 0,
            changes => BYTES_PER_COLUMN + changes * BYTES_PER_CHANGE,
        };
        let has_changed = self
            .bytes
            .iter()
            .filter_map(|(_, bytes)| *bytes)
            .any(|bytes| drift_bytes * 100 > bytes * MAX_DRIFT_PERCENT);
        has_changed || batch.common_expiration().time() >= self.aged_at
    }
}

fn count_own_expirations(batch: &LeaseBatch) -> u64 {
    let counts = batch.own_expirations().map(|(_, _, count)| count as u64);
    counts.sum()
}

/// The time at which renewals alone will have made a batch noticeably larger, as a value of the
/// expiration that its renewed leases share.
///
/// `compact` stores the duration of each lease as a varint, which needs another byte after 16 s, 35
/// minutes and 3 days. A lease takes at least 4 bytes, so the batch has grown by at most 5 % when a
/// fifth of the leases has reached such a step.
fn aged_at(batch: &LeaseBatch) -> ClusterTime {
    let expiration = batch.common_expiration().time();
    let mut steps = Vec::with_capacity(batch.len());
    for row in batch.rows().iter() {
        let start = row.start().time();
        let duration = expiration - start;
        let bytes = varint_len(duration.millis() as i64);
        // A byte of a varint has 7 bits, and the varint of a duration stores that number plus 1.
        steps.push(start + Duration::from_millis((1 << (7 * bytes)) - 1));
    }
    let latest = expiration + MAX_SAMPLE_AGE;
    if steps.is_empty() {
        return latest;
    }
    let (_, step, _) = steps.select_nth_unstable(batch.len() / 5);
    latest.min(*step)
}

#[cfg(test)]
mod tests {
    use leasehold_format::model::workload::Workload;

    use super::*;

    /// Estimates the next batch, and compares the result with the real sizes.
    fn assert_is_near(estimator: &mut SizeEstimator, batch: &LeaseBatch, changed: u32) {
        let formats = estimator.estimate(batch, changed);
        for format in [Format::Compact, Format::Columnar] {
            let figures = formats[format];
            let real = codec::encode(format.variant_for(batch), &batch.clone().normalized())
                .unwrap()
                .len();
            let error = figures.bytes.unwrap() as f64 / real as f64 - 1.0;
            assert!(error.abs() <= 0.05, "{format}: {figures:?}, really {real}");
        }
    }

    #[test]
    fn estimates_follow_a_cluster_that_changes_in_each_batch() {
        let mut estimator = SizeEstimator::default();
        for tables in (0..100).chain((0..99).rev()) {
            assert_is_near(&mut estimator, &Workload::Steady.with_tables(tables), 25);
        }
    }

    #[test]
    fn large_change_in_many_steps_takes_few_samples_and_one_after_its_end() {
        let mut estimator = SizeEstimator::default();
        let mut samples = Vec::new();
        for tables in (8_000..20_000).step_by(1_000) {
            estimator.estimate(&Workload::Steady.with_tables(tables), MIN_BULK_CHANGES);
            samples.push(estimator.sample.as_ref().unwrap().leases);
        }
        samples.dedup();
        assert_eq!(samples, [200_000, 250_000, 325_000, 425_000]);
        assert_is_near(&mut estimator, &Workload::Steady.with_tables(19_000), 0);
        assert_eq!(estimator.sample.unwrap().leases, 475_000);
    }

    #[test]
    fn estimates_follow_the_age_of_the_leases_with_few_samples() {
        let mut estimator = SizeEstimator::default();
        let mut batch = Workload::Reference.with_tables(10);
        let mut samples = Vec::new();
        for _ in 0..1_000 {
            batch.set_common_expiration(batch.common_expiration().plus_millis(2_500));
            assert_is_near(&mut estimator, &batch, 0);
            samples.push(estimator.sample.as_ref().unwrap().aged_at);
        }
        samples.dedup();
        assert!(samples.len() < 10, "{samples:?}");
    }
}
