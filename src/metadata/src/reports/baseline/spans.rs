//! [`Span`]: the sums of some batches, and the [`Figures`] that follow from them for a period.
//!
//! A period can end inside a span. The figures are then estimates, and come with bounds.

use std::ops::Range;
use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, MILLISECOND};
use serde::Serialize;

use crate::records::SizeRecord;
use crate::records::sizes::Totals;
use crate::reports::sizes::SizeBucket;
use crate::reports::summary::SizeSummary;

/// The largest error with which the totals of two runs are shown, as a share of their batches or
/// their bytes.
pub(super) const MAX_ERROR: f64 = 0.01;

/// Successive batches of which only the sums are known: a single one, a bucket, or all merged ones.
#[derive(Clone)]
pub struct Span {
    /// The time of the batches.
    pub times: Range<ClusterTime>,
    pub(super) totals: Totals,
    /// `None` unless the span is a single batch.
    pub(super) single: Option<SingleBatch>,
    /// No batch of the span is larger than this.
    max_bytes: u64,
    /// The time of a batch that has `max_bytes`. `None` if all batches may be smaller.
    largest_time: Option<ClusterTime>,
}

/// Why a single batch was written.
#[derive(Clone, Copy)]
pub(super) struct SingleBatch {
    pub is_renewal: bool,
    pub is_startup: bool,
}

/// The lowest and the highest value that a figure can have.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Bounds {
    pub low: f64,
    pub high: f64,
}

/// The figures of a run in a period.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Figures {
    /// The sums of the batches.
    #[serde(flatten)]
    pub totals: Totals,
    /// Size of all keys and values.
    pub stored_bytes: u64,
    /// Size of the largest batch, if that is known.
    pub largest_bytes: Option<u64>,
    /// Whether these figures are estimates, because an end of the period is inside a bucket.
    pub is_estimate: bool,
    #[serde(skip)]
    pub(super) stored_bounds: Bounds,
    #[serde(skip)]
    pub(super) largest_bounds: Bounds,
}

impl Figures {
    /// Whether the figures can be off by more than [`MAX_ERROR`].
    pub(super) fn are_rough(&self) -> bool {
        self.stored_bounds.high - self.stored_bounds.low > MAX_ERROR * self.stored_bytes as f64
    }
}

impl Span {
    /// The span of a single batch.
    pub fn of_row(row: &SizeRecord) -> Self {
        Self {
            times: row.time..row.time + MILLISECOND,
            totals: Totals::of(row),
            single: Some(SingleBatch {
                is_renewal: row.is_renewal(),
                is_startup: row.is_startup,
            }),
            max_bytes: row.record_bytes,
            largest_time: Some(row.time),
        }
    }

    /// All batches of the bucket are in the time `all`.
    fn of_bucket(bucket: &SizeBucket, all: &Range<ClusterTime>) -> Self {
        let times = bucket.from.max(all.start)..bucket.to.min(all.end);
        let largest = bucket.largest.as_ref();
        Self {
            totals: Totals::new(
                bucket.batches,
                bucket.stored_bytes,
                bucket.record_bytes,
                bucket.naive_bytes,
            ),
            single: None,
            max_bytes: bucket.largest_bytes,
            largest_time: Some(largest.map_or(times.start, |batch| batch.time)),
            times,
        }
    }

    pub(super) fn length(&self) -> Duration {
        self.times.end - self.times.start
    }

    /// The most bytes that can have been stored in a `part` of the span's time. That part has its
    /// share of the renewals, and perhaps all other batches, and each can be as large as the
    /// largest.
    fn most_bytes_in(&self, part: Duration, renewal_interval: Duration) -> f64 {
        let batches = self.totals.batches as f64;
        let renewals = self.length().div_duration_f64(renewal_interval);
        let irregular = (batches - renewals).abs().round();
        let most_batches = part.div_duration_f64(renewal_interval).ceil() + irregular;
        let bookkeeping = self.totals.bookkeeping_bytes as f64;
        let batch_bytes = self.max_bytes as f64 + bookkeeping / batches.max(1.0);
        (most_batches * batch_bytes).min(self.totals.stored_bytes() as f64)
    }
}

/// The spans of a run in the order of time: its `buckets`, and then the single batches `rows`.
/// `summary` has the sums of the run, whose time is `all`.
pub(super) fn join(
    buckets: &[SizeBucket],
    rows: Vec<Span>,
    summary: &SizeSummary,
    all: &Range<ClusterTime>,
) -> Vec<Span> {
    let before_rows = all.start..rows.first().map_or(all.end, |row| row.times.start);
    let buckets = buckets.iter();
    let mut spans: Vec<_> = buckets
        .map(|bucket| Span::of_bucket(bucket, &before_rows))
        .filter(|span| !span.times.is_empty())
        .collect();
    // Releases up to 0.7.0 saved no buckets of the merged batches, but the summary includes them.
    let whole = Totals::new(
        summary.rows,
        summary.stored_bytes,
        summary.record_bytes,
        summary.naive_bytes,
    );
    let listed = spans.iter().chain(&rows);
    let unlisted = listed.fold(whole, |rest, span| {
        rest.zip(span.totals, u64::saturating_sub)
    });
    let times = spans.last().map_or(all.start, |span| span.times.end)..before_rows.end;
    let largest = summary.largest.as_ref();
    let rest = Span {
        totals: unlisted,
        single: None,
        max_bytes: largest.map_or(summary.record_bytes, |batch| batch.record_bytes),
        largest_time: largest
            .map(|batch| batch.time)
            .filter(|time| times.contains(time)),
        times,
    };
    if unlisted.batches > 0 && !rest.times.is_empty() {
        spans.push(rest);
    }
    spans.extend(rows);
    spans
}

/// Adds up the spans in a range of time. A span that is only partly inside counts in proportion.
pub(super) fn add_up(
    spans: &[Span],
    times: &Range<ClusterTime>,
    renewal_interval: Duration,
) -> Figures {
    let mut figures = Figures::default();
    let mut is_largest_known = true;
    let first = spans.partition_point(|span| span.times.end <= times.start);
    let inside = spans.iter().skip(first);
    for span in inside.take_while(|span| span.times.start < times.end) {
        let length = span.length();
        let overlap = span.times.end.min(times.end) - span.times.start.max(times.start);
        let is_whole = overlap == length;
        let share = overlap.div_duration_f64(length);
        let totals = span.totals;
        figures.totals.append(if is_whole {
            totals
        } else {
            totals.scaled(share)
        });
        figures.is_estimate |= !is_whole;

        let (stored, bounds) = (
            span.totals.stored_bytes() as f64,
            &mut figures.stored_bounds,
        );
        if is_whole {
            bounds.low += stored;
            bounds.high += stored;
        } else {
            let most = span.most_bytes_in(overlap, renewal_interval);
            let outside = span.most_bytes_in(length.saturating_sub(overlap), renewal_interval);
            bounds.low += (stored - outside).min(most);
            bounds.high += most;
        }

        let bounds = &mut figures.largest_bounds;
        bounds.high = bounds.high.max(span.max_bytes as f64);
        if span.largest_time.is_some_and(|time| times.contains(&time)) {
            bounds.low = bounds.low.max(span.max_bytes as f64);
            figures.largest_bytes = figures.largest_bytes.max(Some(span.max_bytes));
        }
        is_largest_known &= span.largest_time.is_some();
    }
    is_largest_known |= figures.largest_bounds.low >= figures.largest_bounds.high;
    figures.largest_bytes = figures.largest_bytes.filter(|_| is_largest_known);
    figures.stored_bytes = figures.totals.stored_bytes();
    figures
}
