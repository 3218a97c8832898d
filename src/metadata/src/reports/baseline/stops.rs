//! [`Stop`]: a time in which a cluster stored nothing because no process was running.
//!
//! A stop ends with the batches of a starting process. An outage inside a simulation has no such
//! batches, so it is no stop.

use std::ops::Range;
use std::time::Duration;

use leasehold_format::model::time::{ClusterTime, MILLISECOND};

use crate::reports::baseline::spans::Span;
use crate::reports::summary::SizeSummary;

/// The renewal interval of a run that is too short to show its own.
const DEFAULT_RENEWAL_INTERVAL: Duration = Duration::from_millis(2_500);

/// One stop, or all stops in the part of a run of which only sums are kept.
#[derive(Clone, Debug)]
pub(super) struct Stop {
    /// An elapsed time that contains the stop. With sums, it is longer than the stop.
    pub period: Range<Duration>,
    /// The time for which renewals are missing. It can be zero after a quick restart.
    pub length: Duration,
    is_exact: bool,
}

impl Stop {
    pub(super) fn overlaps(&self, period: &Range<Duration>) -> bool {
        self.period.start < period.end && period.start <= self.period.end
    }

    /// The least and the most of the stop that can be in `period`.
    pub(super) fn length_in(&self, period: &Range<Duration>) -> Range<Duration> {
        let end = self.period.end.min(period.end);
        let inside = end.saturating_sub(self.period.start.max(period.start));
        let whole = self.period.end.saturating_sub(self.period.start);
        let least = self.length.saturating_sub(whole.saturating_sub(inside));
        least.min(inside)..self.length.min(inside)
    }

    /// Whether the stop is longer than a start or a late renewal can make it seem.
    pub(super) fn is_noticeable(&self, renewal_interval: Duration) -> bool {
        if self.is_exact {
            self.length > renewal_interval / 4
        } else {
            self.length > jitter(renewal_interval)
        }
    }

    /// Whether the `other` run was stopped at the same time, and for as long. `own` has all stops
    /// of this stop's run.
    pub(super) fn has_match(&self, own: &[Self], other: &[Self], tolerance: Duration) -> bool {
        let others: Vec<_> = other
            .iter()
            .filter(|stop| stop.is_near(self, tolerance))
            .collect();
        // The sums of one run can hold several stops of the other.
        let own = own
            .iter()
            .filter(|stop| others.iter().any(|other| other.is_near(stop, tolerance)));
        let difference = total(own).abs_diff(total(others.iter().copied()));
        !others.is_empty() && difference <= tolerance
    }

    fn is_near(&self, other: &Self, tolerance: Duration) -> bool {
        self.period.start <= other.latest_start() + tolerance
            && other.period.start <= self.latest_start() + tolerance
    }

    const fn latest_start(&self) -> Duration {
        if self.is_exact {
            self.period.start
        } else {
            self.period.end
        }
    }
}

fn total<'a>(stops: impl Iterator<Item = &'a Stop>) -> Duration {
    let lengths = stops.map(|stop| stop.length);
    lengths.fold(Duration::ZERO, Duration::saturating_add)
}

/// How far the last batches of two runs can be apart if the runs end at the same time. One of them
/// can have one more renewal, but not two.
pub(super) fn jitter(renewal_interval: Duration) -> Duration {
    renewal_interval * 7 / 4
}

/// The usual time between two renewals of a run that lasts for `length`. It is never zero.
pub(super) fn renewal_interval(
    spans: &[Span],
    summary: &SizeSummary,
    length: Duration,
) -> Duration {
    let renewals = spans
        .iter()
        .filter(|span| span.single.is_some_and(|batch| batch.is_renewal));
    let pairs = renewals.clone().zip(renewals.skip(1));
    let mut gaps: Vec<_> = pairs
        .filter(|(_, later)| later.single.is_some_and(|batch| !batch.is_startup))
        .map(|(earlier, later)| later.times.start - earlier.times.start)
        .collect();
    gaps.sort_unstable();
    let median = gaps.get(gaps.len().saturating_sub(1) / 2).copied();
    let mean = || {
        let without_gap = || Some(length.saturating_sub(summary.longest_renewal_gap?));
        let count = u32::try_from(summary.renewals.saturating_sub(1)).ok()?;
        let running = summary.rate_period.or_else(without_gap)?;
        running.min(length).checked_div(count)
    };
    let interval = median.or_else(mean).filter(|interval| !interval.is_zero());
    interval.unwrap_or(DEFAULT_RENEWAL_INTERVAL)
}

/// Finds the stops of a run whose elapsed time counts from `start`.
pub(super) fn find(
    spans: &[Span],
    summary: &SizeSummary,
    start: ClusterTime,
    renewal_interval: Duration,
) -> Vec<Stop> {
    let (Some(first), Some(last)) = (spans.first(), spans.last()) else {
        return Vec::new();
    };
    let is_startup = |span: &Span| span.single.is_some_and(|batch| batch.is_startup);
    let mut stops = Vec::new();
    // The part of the time that `rate_period` leaves out and that single batches explain.
    let mut explained = Duration::ZERO;
    let mut previous_end = first.times.start + MILLISECOND;
    for group in spans.chunk_by(|earlier, later| is_startup(earlier) && is_startup(later)) {
        let Some(span) = group.last() else { continue };
        if is_startup(span) {
            let pause = span.times.end - previous_end;
            explained = explained.saturating_add(pause);
            let length = pause.saturating_sub(renewal_interval);
            let from = previous_end - start;
            stops.push(Stop {
                period: from..from + length,
                length,
                is_exact: true,
            });
        }
        previous_end = span.times.end;
    }

    let sums = &spans[..spans.partition_point(|span| span.single.is_none())];
    if sums.is_empty() {
        return stops;
    }
    let whole = last.times.end - first.times.start;
    let pause = match summary.rate_period {
        Some(running) => whole.saturating_sub(running),
        // The sums of a short run don't tell a stop from an outage, so a gap counts as a stop.
        None => longest_hole(sums).max(summary.longest_renewal_gap.unwrap_or_default()),
    };
    let length = pause.saturating_sub(explained.saturating_add(renewal_interval));
    if let Some(times) = locate(sums, length, renewal_interval) {
        let stop = Stop {
            period: times.start - start..times.end - start,
            length,
            is_exact: false,
        };
        stops.insert(0, stop);
    }
    stops
}

fn longest_hole(sums: &[Span]) -> Duration {
    let pairs = sums.iter().zip(sums.iter().skip(1));
    let holes = pairs.map(|(earlier, later)| later.times.start - earlier.times.end);
    holes.max().unwrap_or_default()
}

/// The part of the time of `sums` that contains stops of this `length`: from the first to the last
/// place where renewals are missing. If too few are missing, it is the whole time.
fn locate(
    sums: &[Span],
    length: Duration,
    renewal_interval: Duration,
) -> Option<Range<ClusterTime>> {
    let whole = sums.first()?.times.start..sums.last()?.times.end;
    let mut found: Option<Range<ClusterTime>> = None;
    let mut missing = Duration::ZERO;
    let mut previous_end = whole.start;
    for span in sums {
        let batches = u32::try_from(span.totals.batches).unwrap_or(u32::MAX);
        let unused = (span.times.end - previous_end)
            .saturating_sub(renewal_interval.saturating_mul(batches));
        if unused > jitter(renewal_interval) {
            missing = missing.saturating_add(unused);
            let from = found.map_or(previous_end - renewal_interval, |times| times.start);
            found = Some(from..span.times.end);
        }
        previous_end = span.times.end;
    }
    Some(found.filter(|_| missing >= length / 2).unwrap_or(whole))
}
