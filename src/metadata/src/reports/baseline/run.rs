//! [`Run`]: one side of a comparison, which is a store or a saved `sizes --json`.
//!
//! Two runs have different clocks, so their batches are matched by *elapsed time*, which counts
//! from the first batch that the cluster has stored. A run is read once, so an interval takes no
//! query.

use std::ops::Range;
use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, MILLISECOND};
use serde::Serialize;

use crate::reports::baseline::spans::{self, Bounds, Figures, MAX_ERROR, Span};
use crate::reports::baseline::stops::{self, Stop};
use crate::reports::export::SavedSizes;
use crate::reports::sizes::{DamagedRange, SizeBucket, SizeReport, SizeRequest};
use crate::reports::summary::SizeSummary;

const SECOND: Duration = Duration::from_secs(1);

/// The batches of one run.
pub struct Run {
    /// The time of the first batch of the cluster.
    start: ClusterTime,
    /// The elapsed time for which the run has batches.
    pub(super) period: Range<Duration>,
    /// An elapsed time that contains all damaged size records.
    pub(super) damaged: Option<Range<Duration>>,
    pub(super) renewal_interval: Duration,
    pub(super) stops: Vec<Stop>,
    spans: Vec<Span>,
    /// The document, unless the run is a store.
    saved: Option<SavedSizes>,
}

/// The sums of a run in the compared period, and the figures that don't follow from sums.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct RunTotals {
    /// The sums.
    #[serde(flatten)]
    pub figures: Figures,
    /// The size of the median batch.
    pub median_bytes: Option<u64>,
    /// The 99th percentile of the sizes.
    pub p99_bytes: Option<u64>,
    /// The most bytes that were stored in one second.
    pub busiest_second_bytes: Option<u64>,
    /// Whether a percentile or the busiest second is an estimate or only a lower bound.
    pub distribution_is_estimate: bool,
}

impl Run {
    /// `None` if the run has no batches.
    fn new(
        spans: Vec<Span>,
        summary: &SizeSummary,
        start: Option<ClusterTime>,
        damaged: Option<DamagedRange>,
    ) -> Option<Self> {
        let times = times_of(summary)?;
        let start = start.unwrap_or(times.start);
        let renewal_interval = stops::renewal_interval(&spans, summary, times.end - times.start);
        Some(Self {
            start,
            period: times.start - start..times.end - start,
            damaged: damaged.map(|damaged| damaged.from - start..damaged.to - start),
            renewal_interval,
            stops: stops::find(&spans, summary, start, renewal_interval),
            spans,
            saved: None,
        })
    }

    /// The batches of a store: the `rows` that it still has, and the `buckets` of the merged ones.
    /// `report` covers all of them. `None` if there are no batches.
    pub fn of_store(
        mut rows: Vec<Span>,
        buckets: &[SizeBucket],
        report: &SizeReport,
    ) -> Option<Self> {
        let times = times_of(&report.summary)?;
        if let Some(merged) = report.merged {
            rows.retain(|row| row.times.start > merged.last_time);
        }
        let spans = spans::join(buckets, rows, &report.summary, &times);
        Self::new(spans, &report.summary, report.start, report.damaged)
    }

    /// The batches of a saved `sizes --json`. `None` if there are none.
    pub fn of_saved(saved: SavedSizes) -> Option<Self> {
        let times = times_of(&saved.summary)?;
        let (buckets, rows) = match &saved.rows {
            Some(rows) => (
                &saved.merged_buckets,
                rows.iter().map(Span::of_row).collect(),
            ),
            None => (&saved.buckets, Vec::new()),
        };
        let buckets = buckets.as_deref().unwrap_or_default();
        let spans = spans::join(buckets, rows, &saved.summary, &times);
        let mut run = Self::new(spans, &saved.summary, saved.start, saved.damaged)?;
        run.saved = Some(saved);
        Some(run)
    }

    pub(super) const fn is_saved(&self) -> bool {
        self.saved.is_some()
    }

    pub(super) fn elapsed(&self, time: ClusterTime) -> Duration {
        time - self.start
    }

    /// The index of the first span that ends after an elapsed time.
    fn index_at(&self, elapsed: Duration) -> usize {
        let time = self.start + elapsed;
        self.spans.partition_point(|span| span.times.end <= time)
    }

    /// The elapsed time of the first batch from `elapsed` on. `None` if that is part of a sum.
    pub(super) fn batch_from(&self, elapsed: Duration) -> Option<Duration> {
        let span = self.spans.get(self.index_at(elapsed))?;
        span.single.map(|_| span.times.start - self.start)
    }

    /// The elapsed time of the last batch before `elapsed`. `None` if that is part of a sum.
    pub(super) fn batch_before(&self, elapsed: Duration) -> Option<Duration> {
        let span = self.spans.get(self.index_at(elapsed).checked_sub(1)?)?;
        span.single.map(|_| span.times.start - self.start)
    }

    pub(super) fn has_batches_in(&self, period: &Range<Duration>) -> bool {
        let first = self.spans.get(self.index_at(period.start));
        first.is_some_and(|span| span.times.start < self.start + period.end)
    }

    /// The elapsed time of the sum that has batches both before and after `elapsed`.
    fn sum_divided_at(&self, elapsed: Duration) -> Option<Range<Duration>> {
        let span = self.spans.get(self.index_at(elapsed))?;
        let period = span.times.start - self.start..span.times.end - self.start;
        (period.start < elapsed && elapsed < period.end).then_some(period)
    }

    /// The first elapsed time from `elapsed` on at which the figures can be divided exactly.
    pub(super) fn next_edge(&self, elapsed: Duration) -> Duration {
        self.sum_divided_at(elapsed).map_or(elapsed, |sum| sum.end)
    }

    /// For how many seconds of `period` the cluster was running. The bounds are above zero.
    pub(super) fn running_seconds(&self, period: &Range<Duration>) -> Bounds {
        let length = period.end.saturating_sub(period.start).as_secs_f64();
        // The cluster runs for a while after its last batch.
        let ended = period
            .end
            .saturating_sub(self.period.end + self.renewal_interval / 2);
        let mut bounds = Bounds {
            low: length - ended.as_secs_f64(),
            high: length,
        };
        let stops = self.stops.iter();
        for stop in stops.filter(|stop| stop.is_noticeable(self.renewal_interval)) {
            let stopped = stop.length_in(period);
            bounds.low -= stopped.end.as_secs_f64();
            bounds.high -= stopped.start.as_secs_f64();
        }
        let least = MILLISECOND.as_secs_f64();
        Bounds {
            low: bounds.low.max(least),
            high: bounds.high.max(least),
        }
    }

    /// Returns `period`. If its figures would be [rough](Figures::are_rough), returns the longest
    /// part of it that divides no bucket instead, which can be empty.
    pub(super) fn usable_part(&self, period: Range<Duration>) -> Range<Duration> {
        if !self.figures(&period).are_rough() {
            return period;
        }
        let last = self.sum_divided_at(period.end);
        self.next_edge(period.start)..last.map_or(period.end, |sum| sum.start)
    }

    pub(super) fn figures(&self, period: &Range<Duration>) -> Figures {
        spans::add_up(&self.spans, &self.times(period), self.renewal_interval)
    }

    /// The request for the sizes of a period.
    pub(super) fn request(&self, period: &Range<Duration>) -> SizeRequest {
        let times = self.times(period);
        SizeRequest::between(times.start, Some(times.end))
    }

    /// The totals of a period, from a `summary` that covers at least its time.
    pub(super) fn totals(&self, period: &Range<Duration>, mut summary: SizeSummary) -> RunTotals {
        let times = self.times(period);
        let mut figures = self.figures(period);
        if let Some(rows) = self.saved.as_ref().and_then(|saved| saved.rows.as_ref()) {
            let first = rows.partition_point(|row| row.time < times.start);
            let end = rows.partition_point(|row| row.time < times.end);
            if (end - first) as u64 == figures.totals.batches {
                summary = SizeSummary::of(&rows[first..end]);
            }
        }
        // The summary can cover more than the period. Its peaks count only if they are inside.
        let largest = summary
            .largest
            .as_ref()
            .filter(|batch| times.contains(&batch.time));
        figures.largest_bytes = largest
            .map(|batch| batch.record_bytes)
            .or(figures.largest_bytes);
        let second = summary
            .busiest_second
            .filter(|second| second.time < times.end && times.start < second.time + SECOND);
        let other_batches = summary.rows.abs_diff(figures.totals.batches);
        let is_close = other_batches as f64 <= MAX_ERROR * figures.totals.batches as f64;
        RunTotals {
            figures,
            median_bytes: summary.median_bytes.filter(|_| is_close),
            p99_bytes: summary.p99_bytes.filter(|_| is_close),
            busiest_second_bytes: second.map(|second| second.stored_bytes),
            distribution_is_estimate: summary.percentiles_are_estimates
                || other_batches > 0
                || second.is_some_and(|second| second.is_lower_bound),
        }
    }

    fn times(&self, period: &Range<Duration>) -> Range<ClusterTime> {
        self.start + period.start..self.start + period.end
    }
}

/// The time from the first batch until just after the last one.
fn times_of(summary: &SizeSummary) -> Option<Range<ClusterTime>> {
    Some(summary.first_time?..summary.last_time? + MILLISECOND)
}
