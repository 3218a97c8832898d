//! [`Run`]: one side of a comparison, which is a store or a saved `sizes --json`.
//!
//! Two runs have different clocks, so their batches are matched by *elapsed time*, which counts
//! from the first batch that the cluster has stored.

use std::borrow::Cow;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use leasehold_daemon::recovery::store_path;
use leasehold_format::model::time::{ClusterTime, MILLISECOND};
use leasehold_metadata::records::sizes::{BucketWidth, SizeBucket, SizeRequest, SizeSummary};
use leasehold_stores::sled::is_store;
use leasehold_text::size_records::SavedSizes;
use serde::Serialize;

use crate::baseline_file;
use crate::output::CommandError;
use crate::query::{Source, open_data};

const SECOND: Duration = Duration::from_secs(1);

/// A store is asked for up to this many buckets, so that only a small part of them reaches beyond
/// a period.
const BUCKETS_PER_QUERY: u64 = 1_000;

/// The largest error with which the totals of two runs are compared, as a share of their batches,
/// their bytes or their time.
const MAX_ERROR: f64 = 0.01;

pub(crate) struct Run {
    /// The time of the first batch of the cluster.
    start: ClusterTime,
    /// The elapsed time for which the run has batches.
    pub period: Range<Duration>,
    /// Whether some size records are damaged, so that the figures lack their batches.
    pub is_incomplete: bool,
    data: RunData,
}

#[allow(clippy::large_enum_variant, reason = "a comparison has only two runs")]
enum RunData {
    Store(Source),
    Saved(SavedSizes, Vec<Span>),
}

/// The figures of a run in a period.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Figures {
    pub batches: u64,
    pub stored_bytes: u64,
    pub record_bytes: u64,
    pub bookkeeping_bytes: u64,
    pub naive_bytes: u64,
    pub largest_bytes: Option<u64>,
    /// Whether these figures are estimates, because an end of the period is inside a bucket.
    pub is_estimate: bool,
    /// The stored bytes of the buckets that an end of the period divides. Any part of them can be
    /// inside it.
    #[serde(skip)]
    uncertain_bytes: u64,
}

impl Figures {
    /// Whether the figures can be off by more than [`MAX_ERROR`].
    pub(super) fn are_rough(&self) -> bool {
        self.uncertain_bytes as f64 > MAX_ERROR * self.stored_bytes as f64
    }
}

/// The figures of a period that don't follow from sums.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Distribution {
    pub median_bytes: Option<u64>,
    pub p99_bytes: Option<u64>,
    pub busiest_second_bytes: Option<u64>,
    /// Whether one of the three figures is an estimate or only a lower bound.
    pub distribution_is_estimate: bool,
}

impl Run {
    /// The batches of a store in a range of cluster time. `None` if there are none.
    pub(crate) fn of_store(
        source: Source,
        since: ClusterTime,
        until: Option<ClusterTime>,
    ) -> Result<Option<Self>, CommandError> {
        let report = source.size_report(SizeRequest::between(since, until))?;
        let Some(times) = times_of(&report.summary) else {
            return Ok(None);
        };
        let start = report.start.unwrap_or(times.start);
        // Merged size records can reach beyond the range.
        let first = times.start.max(since);
        let end = times.end.min(until.unwrap_or(ClusterTime::MAX));
        Ok(Some(Self {
            start,
            period: first - start..end - start,
            is_incomplete: report.damaged.is_some(),
            data: RunData::Store(source),
        }))
    }

    /// Opens a data directory, or reads a saved `sizes --json`. `None` if it has no batches.
    pub(crate) fn open(path: &Path) -> Result<Option<Self>, CommandError> {
        if path.is_dir() {
            if !is_store(&store_path(path)) {
                return Err(CommandError::Usage(format!(
                    "--baseline {} has no store: give the data directory of a run",
                    path.display()
                )));
            }
            return Self::of_store(
                open_data(path).map_err(baseline_file::unusable)?,
                ClusterTime::ZERO,
                None,
            );
        }
        let saved = baseline_file::read(path, SavedSizes::parse, |why| {
            CommandError::Usage(format!(
                "--baseline {} is not the output of `leasehold sizes --json` ({why}): give such a \
                 file, without --by table or --baseline, or give a data directory",
                path.display()
            ))
        })?;
        let Some(times) = times_of(&saved.summary) else {
            return Ok(None);
        };
        let start = saved.start.unwrap_or(times.start);
        let spans = spans_of_saved(&saved, &times);
        Ok(Some(Self {
            start,
            period: times.start - start..times.end - start,
            is_incomplete: saved.damaged.is_some(),
            data: RunData::Saved(saved, spans),
        }))
    }

    /// The first elapsed time from `elapsed` on at which the figures of a saved run can be divided
    /// exactly.
    pub(super) fn next_edge(&self, elapsed: Duration) -> Duration {
        let RunData::Saved(_, spans) = &self.data else {
            return elapsed;
        };
        let time = self.start + elapsed;
        match spans.get(spans.partition_point(|span| span.times.end <= time)) {
            Some(span) if span.times.start < time => span.times.end - self.start,
            _ => elapsed,
        }
    }

    /// Returns `period`. If its figures would be [rough](Figures::are_rough), returns the longest
    /// part of it that divides no bucket instead, which can be empty.
    pub(super) fn usable_part(
        &self,
        period: Range<Duration>,
    ) -> Result<Range<Duration>, CommandError> {
        let times = self.times(&period);
        let (spans, _) = self.read(&times)?;
        if !add_up(&spans, &times).are_rough() {
            return Ok(period);
        }
        let divided_at = |time| {
            spans
                .iter()
                .find(|span| span.times.start < time && time < span.times.end)
        };
        let start = divided_at(times.start).map_or(times.start, |span| span.times.end);
        let end = divided_at(times.end).map_or(times.end, |span| span.times.start);
        Ok(start - self.start..end - self.start)
    }

    pub(super) fn figures(&self, period: &Range<Duration>) -> Result<Figures, CommandError> {
        let times = self.times(period);
        Ok(add_up(&self.read(&times)?.0, &times))
    }

    pub(super) fn figures_and_distribution(
        &self,
        period: &Range<Duration>,
    ) -> Result<(Figures, Distribution), CommandError> {
        let times = self.times(period);
        let (spans, mut summary) = self.read(&times)?;
        let mut figures = add_up(&spans, &times);
        if let RunData::Saved(
            SavedSizes {
                rows: Some(rows), ..
            },
            _,
        ) = &self.data
        {
            let first = rows.partition_point(|row| row.time < times.start);
            let end = rows.partition_point(|row| row.time < times.end);
            if (end - first) as u64 == figures.batches {
                summary = Cow::Owned(SizeSummary::of(&rows[first..end]));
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
        let other_batches = summary.rows.abs_diff(figures.batches);
        let is_close = other_batches as f64 <= MAX_ERROR * figures.batches as f64;
        let distribution = Distribution {
            median_bytes: summary.median_bytes.filter(|_| is_close),
            p99_bytes: summary.p99_bytes.filter(|_| is_close),
            busiest_second_bytes: second.map(|second| second.stored_bytes),
            distribution_is_estimate: summary.percentiles_are_estimates
                || other_batches > 0
                || second.is_some_and(|second| second.is_lower_bound),
        };
        Ok((figures, distribution))
    }

    /// The spans that cover at least these times, and their summary.
    fn read(
        &self,
        times: &Range<ClusterTime>,
    ) -> Result<(Cow<'_, [Span]>, Cow<'_, SizeSummary>), CommandError> {
        match &self.data {
            RunData::Saved(saved, spans) => Ok((spans.into(), Cow::Borrowed(&saved.summary))),
            RunData::Store(source) => {
                let report = source.size_report(SizeRequest {
                    width: BucketWidth::ForCount(BUCKETS_PER_QUERY),
                    ..SizeRequest::between(times.start, Some(times.end))
                })?;
                let spans = times_of(&report.summary)
                    .map_or(Vec::new(), |all| spans_of_buckets(&report.buckets, &all));
                Ok((spans.into(), Cow::Owned(report.summary)))
            }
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

/// Batches of which only the sums are known: a single one, a bucket, or all merged ones.
#[derive(Clone)]
struct Span {
    times: Range<ClusterTime>,
    batches: u64,
    stored_bytes: u64,
    record_bytes: u64,
    naive_bytes: u64,
    /// The size of the largest batch, and its time. `None` if they are not known.
    largest: Option<(u64, ClusterTime)>,
}

/// `all` is the time of all batches in the buckets.
fn spans_of_buckets(buckets: &[SizeBucket], all: &Range<ClusterTime>) -> Vec<Span> {
    let span = |bucket: &SizeBucket| {
        let times = bucket.from.max(all.start)..bucket.to.min(all.end);
        let time = bucket.largest.as_ref().map_or(times.start, |b| b.time);
        Span {
            times,
            batches: bucket.batches,
            stored_bytes: bucket.stored_bytes,
            record_bytes: bucket.record_bytes,
            naive_bytes: bucket.naive_bytes,
            largest: Some((bucket.largest_bytes, time)),
        }
    };
    buckets.iter().map(span).collect()
}

fn spans_of_saved(saved: &SavedSizes, all: &Range<ClusterTime>) -> Vec<Span> {
    let Some(rows) = &saved.rows else {
        return spans_of_buckets(saved.buckets.as_deref().unwrap_or_default(), all);
    };
    let rows = rows.iter().map(|row| Span {
        times: row.time..row.time + MILLISECOND,
        batches: 1,
        stored_bytes: row.stored_bytes,
        record_bytes: row.record_bytes,
        naive_bytes: row.naive_bytes,
        largest: Some((row.record_bytes, row.time)),
    });
    let mut spans: Vec<_> = rows.collect();
    // The batches that were merged have no rows, but the summary includes them.
    let (summary, listed) = (&saved.summary, add_up(&spans, all));
    if summary.rows > listed.batches {
        let end = spans.first().map_or(all.end, |span| span.times.start);
        let largest = summary.largest.as_ref().filter(|batch| batch.time < end);
        let merged = Span {
            times: all.start..end,
            batches: summary.rows - listed.batches,
            stored_bytes: summary.stored_bytes.saturating_sub(listed.stored_bytes),
            record_bytes: summary.record_bytes.saturating_sub(listed.record_bytes),
            naive_bytes: summary.naive_bytes.saturating_sub(listed.naive_bytes),
            largest: largest.map(|batch| (batch.record_bytes, batch.time)),
        };
        spans.insert(0, merged);
    }
    spans
}

/// Adds up the spans in a range of time. A span that is only partly inside counts in proportion.
fn add_up(spans: &[Span], times: &Range<ClusterTime>) -> Figures {
    let mut figures = Figures::default();
    let mut is_largest_known = true;
    let first = spans.partition_point(|span| span.times.end <= times.start);
    let inside = spans.iter().skip(first);
    for span in inside.take_while(|span| span.times.start < times.end) {
        let length = span.times.end - span.times.start;
        let overlap = span.times.end.min(times.end) - span.times.start.max(times.start);
        let is_whole = overlap == length;
        let add = |sum: &mut u64, number: u64| {
            let part = (number as f64 * overlap.div_duration_f64(length)).round() as u64;
            *sum = sum.saturating_add(if is_whole { number } else { part });
        };
        add(&mut figures.batches, span.batches);
        add(&mut figures.stored_bytes, span.stored_bytes);
        add(&mut figures.record_bytes, span.record_bytes);
        add(&mut figures.naive_bytes, span.naive_bytes);
        let largest = span.largest.filter(|(_, time)| times.contains(time));
        figures.largest_bytes = figures.largest_bytes.max(largest.map(|(bytes, _)| bytes));
        is_largest_known &= span.largest.is_some();
        figures.is_estimate |= !is_whole;
        // Two runs of the same length can end a moment apart, which must not cost the last bucket.
        if overlap.div_duration_f64(length) < 1.0 - MAX_ERROR {
            figures.uncertain_bytes = figures.uncertain_bytes.saturating_add(span.stored_bytes);
        }
    }
    figures.largest_bytes = figures.largest_bytes.filter(|_| is_largest_known);
    figures.bookkeeping_bytes = figures.stored_bytes.saturating_sub(figures.record_bytes);
    figures
}
