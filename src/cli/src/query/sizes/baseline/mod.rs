//! `leasehold sizes --baseline`: compares two runs over the elapsed time that both have.

pub(super) mod run;
pub(super) mod text;

use std::ops::Range;
use std::time::Duration;

use leasehold_format::model::time::{DurationExt, as_millis};
use leasehold_metadata::records::sizes::round_width;
use serde::Serialize;

use crate::args::threshold::Threshold;
use crate::output::{CommandError, count, warn};
use crate::query::sizes::baseline::run::{Distribution, Figures, Run};

/// Maximum number of intervals, because each takes a query of both stores.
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
    pub(super) fn of(
        baseline: &Run,
        current: &Run,
        width: Option<Duration>,
        max_intervals: u64,
    ) -> Result<Self, CommandError> {
        let from = baseline.period.start.max(current.period.start);
        let to = baseline.period.end.min(current.period.end);
        if from >= to {
            return Err(CommandError::Usage(format!(
                "the runs have no elapsed time in common: the baseline has {}, and this range has \
                 {}. Choose another range, or a longer baseline",
                describe_period(&baseline.period),
                describe_period(&current.period)
            )));
        }
        let mut period = from..to;
        for run in [baseline, current] {
            period = run.usable_part(period)?;
            if period.is_empty() {
                return Err(too_coarse(&(from..to)));
            }
        }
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
        // The edges that suit this run can divide a bucket of the baseline.
        if total.baseline.figures.are_rough() {
            return Err(too_coarse(&period));
        }
        let mut intervals = Vec::new();
        let mut start = from;
        while start < to {
            // An interval ends where a bucket of the baseline ends, so that its figures are exact.
            let end = baseline
                .next_edge(start.saturating_add(width).min(to))
                .min(to);
            intervals.push(Interval {
                from: start,
                to: end,
                baseline: baseline.figures(&(start..end))?,
                current: current.figures(&(start..end))?,
            });
            start = end;
        }
        Ok(Self {
            total,
            intervals,
            periods: [baseline.period.clone(), current.period.clone()],
        })
    }

    /// Fails if the stored bytes or the largest batch have grown by more than `threshold`.
    pub(super) fn check(&self, threshold: Threshold) -> Result<(), CommandError> {
        let (old, new) = (self.total.baseline.figures, self.total.current.figures);
        let figures = [
            (
                "the stored bytes",
                Some((old.stored_bytes, new.stored_bytes)),
            ),
            (
                "the largest batch",
                old.largest_bytes.zip(new.largest_bytes),
            ),
        ];
        if old.largest_bytes.is_none() || new.largest_bytes.is_none() {
            warn("the largest batch of this time is not known for both runs, so it is not checked");
        }
        let exceeded = figures.into_iter().filter_map(|(name, values)| {
            let (old, new) = values?;
            let is_exceeded = threshold.is_exceeded_by(old as f64, new as f64);
            is_exceeded.then(|| format!("{name} ({})", text::change(Some(old), Some(new))))
        });
        let exceeded: Vec<_> = exceeded.collect();
        if exceeded.is_empty() {
            return Ok(());
        }
        Err(CommandError::Failed(format!(
            "{} grew by more than {threshold}",
            exceeded.join(" and ")
        )))
    }
}

fn too_coarse(period: &Range<Duration>) -> CommandError {
    CommandError::Usage(format!(
        "the runs can't be compared from {}, because one of them has only sums over a longer time. \
         Compare runs of the same length, save the baseline with a shorter --by, or raise retain-sizes",
        describe_period(period)
    ))
}

fn describe_period(period: &Range<Duration>) -> String {
    format!(
        "{} to {}",
        elapsed_text(period.start),
        elapsed_text(period.end)
    )
}

/// An elapsed time in whole seconds, such as `1d 12h 30s`.
fn elapsed_text(elapsed: Duration) -> String {
    let seconds = elapsed.as_secs();
    let units = [
        (seconds / 86_400, "d"),
        (seconds / 3_600 % 24, "h"),
        (seconds / 60 % 60, "m"),
        (seconds % 60, "s"),
    ];
    let used = units.into_iter().filter(|(number, _)| *number > 0);
    let parts: Vec<_> = used
        .map(|(number, unit)| format!("{number}{unit}"))
        .collect();
    if parts.is_empty() {
        "0s".to_owned()
    } else {
        parts.join(" ")
    }
}
