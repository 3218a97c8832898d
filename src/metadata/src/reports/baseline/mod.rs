//! [`Comparison`]: two runs side by side, over the elapsed time that both have, for
//! `leasehold sizes --baseline`. `verdict.rs` decides `--fail-above`.

pub mod elapsed;
pub mod run;
pub mod runs;
pub mod spans;
mod stops;
mod verdict;

use std::ops::Range;
use std::time::Duration;

use leasehold_format::model::time::{DurationExt, as_millis};
use leasehold_text::numbers::count;
use serde::Serialize;

use crate::reports::baseline::elapsed::describe_period;
use crate::reports::baseline::run::RunTotals;
use crate::reports::baseline::runs::{ComparisonError, Runs};
use crate::reports::baseline::spans::Figures;
use crate::reports::gate::{Threshold, Verdict};
use crate::reports::sizes::{SizeRequest, round_width};
use crate::reports::summary::SizeSummary;

/// Returns a summary of a run that covers at least the time of a request.
pub type Summarize<'a, E> = dyn Fn(SizeRequest) -> Result<SizeSummary, E> + 'a;

/// Maximum number of intervals in a comparison.
const MAX_INTERVALS: u64 = 1_000;

/// Two runs side by side. This is also the JSON document.
#[derive(Debug, Serialize)]
pub struct Comparison {
    /// The whole time that is compared.
    #[serde(flatten)]
    pub total: Interval<RunTotals>,
    /// The parts of that time.
    pub intervals: Vec<Interval<Figures>>,
    /// The elapsed times of the baseline and of this run, including those that were not compared.
    #[serde(skip)]
    pub periods: [Range<Duration>; 2],
    /// Sentences about stops that only one of the runs has.
    #[serde(skip)]
    pub stops: Vec<String>,
    /// The result of `--fail-above`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gate: Option<Verdict>,
}

/// The figures of both runs from one elapsed time until before another.
#[derive(Debug, Serialize)]
pub struct Interval<T> {
    /// The start.
    #[serde(rename = "from_ms", with = "as_millis")]
    pub from: Duration,
    /// The end.
    #[serde(rename = "to_ms", with = "as_millis")]
    pub to: Duration,
    /// The figures of the baseline.
    pub baseline: T,
    /// The figures of this run.
    pub current: T,
}

impl Comparison {
    /// Compares two runs in intervals of `width`, or else in at most `max_intervals` round ones.
    /// `limit` is the value of `--fail-above`.
    pub fn of<E: From<ComparisonError>>(
        runs: &Runs,
        [of_baseline, of_current]: [&Summarize<E>; 2],
        width: Option<Duration>,
        max_intervals: u64,
        limit: Option<Threshold>,
    ) -> Result<Self, E> {
        let (baseline, current) = (&runs.baseline, &runs.current);
        // Rough figures are good enough for the gate if even their worst case is within the limit.
        // They are shown only if there are no better ones.
        let is_within_limit =
            limit.is_some_and(|limit| verdict::rules_out_growth(runs, &runs.common, limit));
        let period = match usable_period(runs) {
            Err(_) if is_within_limit => runs.common.clone(),
            period => period?,
        };
        let judged = if is_within_limit {
            &runs.common
        } else {
            &period
        };
        let (from, to) = (period.start, period.end);
        let width = width.unwrap_or_else(|| round_width(to - from, max_intervals));
        if (to - from).millis().div_ceil(width.millis()) > MAX_INTERVALS {
            return Err(ComparisonError(format!(
                "a comparison has at most {} intervals: choose a wider --by or a shorter range",
                count(MAX_INTERVALS)
            ))
            .into());
        }
        let total = Interval {
            from,
            to,
            baseline: baseline.totals(&period, of_baseline(baseline.request(&period))?),
            current: current.totals(&period, of_current(current.request(&period))?),
        };
        let mut intervals = Vec::new();
        let mut start = from;
        while start < to {
            let mut end = start.saturating_add(width).min(to);
            if baseline.is_saved() {
                // An interval ends where a saved bucket ends, so that its figures are exact.
                end = baseline.next_edge(end).min(to);
            }
            intervals.push(Interval {
                from: start,
                to: end,
                baseline: baseline.figures(&(start..end)),
                current: current.figures(&(start..end)),
            });
            start = end;
        }
        let stops = runs.unmatched_stops().into_iter();
        Ok(Self {
            total,
            intervals,
            periods: [baseline.period.clone(), current.period.clone()],
            stops: stops
                .map(|(name, stop)| verdict::describe_stop(name, &stop.period, stop.length))
                .collect(),
            gate: limit.map(|limit| verdict::judge(runs, judged, limit)),
        })
    }
}

/// The common time of the runs, without the sums at its ends that would make its figures rough.
fn usable_period(runs: &Runs) -> Result<Range<Duration>, ComparisonError> {
    let mut period = runs.common.clone();
    for (_, run) in runs.named() {
        period = run.usable_part(period);
        if period.is_empty() {
            return Err(too_coarse(&runs.common));
        }
    }
    // The edges that suit this run can divide a sum of the baseline, so that nothing is gained.
    if runs.baseline.figures(&period).are_rough() {
        period = runs.common.clone();
    }
    Ok(period)
}

fn too_coarse(period: &Range<Duration>) -> ComparisonError {
    ComparisonError(format!(
        "the runs can't be compared from {}, because one of them has only sums over a longer time. \
         Compare runs of the same length, save the baseline with a shorter --by, or raise retain-sizes",
        describe_period(period)
    ))
}
