//! `leasehold sizes --baseline`: compares two runs over the elapsed time that both have.

mod elapsed;
pub(super) mod page;
pub(super) mod run;
pub(super) mod runs;
mod spans;
mod stops;
pub(super) mod text;
mod verdict;

use std::ops::Range;
use std::time::Duration;

use leasehold_format::model::time::{DurationExt, as_millis};
use leasehold_metadata::reports::gate::{Threshold, Verdict};
use leasehold_metadata::reports::sizes::round_width;
use serde::Serialize;

use crate::commands::sizes::baseline::elapsed::describe_period;
use crate::commands::sizes::baseline::run::{Distribution, Run};
use crate::commands::sizes::baseline::runs::Runs;
use crate::commands::sizes::baseline::spans::Figures;
use crate::output::{CommandError, count, warn};

/// Maximum number of intervals in a comparison.
const MAX_INTERVALS: u64 = 1_000;

/// Two runs side by side. This is also the JSON document.
#[derive(Debug, Serialize)]
pub(crate) struct Comparison {
    #[serde(flatten)]
    total: Interval<Totals>,
    intervals: Vec<Interval<Figures>>,
    /// The elapsed times of the baseline and of this run, including those that were not compared.
    #[serde(skip)]
    periods: [Range<Duration>; 2],
    /// Sentences about stops that only one of the runs has.
    #[serde(skip)]
    stops: Vec<String>,
    /// The result of `--fail-above`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) gate: Option<Verdict>,
}

/// The figures of both runs from one elapsed time until before another.
#[derive(Debug, Serialize)]
struct Interval<T> {
    #[serde(rename = "from_ms", with = "as_millis")]
    from: Duration,
    #[serde(rename = "to_ms", with = "as_millis")]
    to: Duration,
    baseline: T,
    current: T,
}

#[derive(Debug, Serialize)]
struct Totals {
    #[serde(flatten)]
    figures: Figures,
    #[serde(flatten)]
    distribution: Distribution,
}

impl Comparison {
    /// Compares two runs in intervals of `width`, or else in at most `max_intervals` round ones.
    /// `limit` is the value of `--fail-above`.
    pub(super) fn of(
        runs: &Runs,
        width: Option<Duration>,
        max_intervals: u64,
        limit: Option<Threshold>,
    ) -> Result<Self, CommandError> {
        let (baseline, current) = (&runs.baseline, &runs.current);
        for (name, run) in runs.named() {
            if runs.is_damaged(run) {
                warn(format_args!(
                    "the figures of {name} lack batches whose size records were damaged"
                ));
            }
        }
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
            return Err(CommandError::Usage(format!(
                "a comparison has at most {} intervals: choose a wider --by or a shorter range",
                count(MAX_INTERVALS)
            )));
        }
        let totals = |run: &Run| {
            let (figures, distribution) = run.figures_and_distribution(&(from..to))?;
            Ok::<_, CommandError>(Totals {
                figures,
                distribution,
            })
        };
        let total = Interval {
            from,
            to,
            baseline: totals(baseline)?,
            current: totals(current)?,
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
fn usable_period(runs: &Runs) -> Result<Range<Duration>, CommandError> {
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

fn too_coarse(period: &Range<Duration>) -> CommandError {
    CommandError::Usage(format!(
        "the runs can't be compared from {}, because one of them has only sums over a longer time. \
         Compare runs of the same length, save the baseline with a shorter --by, or raise retain-sizes",
        describe_period(period)
    ))
}
