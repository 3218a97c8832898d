//! Compares the metrics of runs with the *expectations* of their scenario. An expectation is a
//! limit that the author of a scenario sets, for example on how long a partition may be unserved.
//! Unlike an invariant, it is evaluated only at the end: once for each run, and once for all seeds
//! together (see `campaign.rs`).

use std::time::Duration;

use leasehold_format::model::time::DurationExt;
use leasehold_scenario::{Expectation, Limit, Measure, Unit};
use serde::Serialize;

use crate::measure::{Distribution, RunMetrics};
use crate::worst_moments::Moment;

/// One limit of an expectation, and the value that was measured for it.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct ExpectationResult {
    /// The quantity that the expectation limits, such as the margin of renewals.
    pub measure: Measure,
    /// Unit of `limit` and `measured`.
    pub unit: Unit,
    /// The percentile that was compared: 0 is the minimum, 100 the maximum.
    pub percentile: f64,
    /// The lowest or the highest value that the scenario allows.
    #[serde(flatten)]
    pub limit: Limit,
    /// The measured value at `percentile`. The minimum and the maximum are exact, and other
    /// percentiles of times have a precision of 0.1%. It is `None` if there was nothing to
    /// measure, which happens if the limit is on the margin of renewals and no
    /// lease was renewed.
    pub measured: Option<u64>,
    /// Whether the runs have shown that the limit holds. A missing value does not meet any limit.
    pub is_met: bool,
    /// Whether the measured value is within the limit, but does not show that the limit holds, for
    /// example because a run ended during an outage. `is_met` is then false.
    pub is_inconclusive: bool,
    /// The seed of the single run with the worst value for this limit, so that the user can replay
    /// it. If several runs are equally bad, it is the lowest of their seeds.
    pub worst_seed: Option<u64>,
    /// The moment in the run of `worst_seed` that came closest to the limit, or went furthest
    /// beyond it. For a limit on a number of events, it is the first of them. `None` if there is
    /// no such moment, as for the bytes per day.
    #[serde(skip)]
    pub worst_moment: Option<Moment>,
}

impl ExpectationResult {
    /// Whether the measured value is outside the limit, or missing.
    pub const fn is_failed(&self) -> bool {
        !self.is_met && !self.is_inconclusive
    }

    pub(crate) fn has_same_limit(&self, other: &Self) -> bool {
        self.measure == other.measure
            && self.percentile == other.percentile
            && self.limit == other.limit
    }

    /// Whether this run has done worse than the `other` run for the same limit. A run without a
    /// renewal counts as having the worst margin. In a tie, the lower seed counts as worse, so the
    /// order in which runs finish does not matter.
    pub(crate) fn is_worse_than(&self, other: &Self) -> bool {
        let order = match self.limit {
            Limit::AtLeast(_) => other.measured.cmp(&self.measured),
            Limit::AtMost(_) => self.measured.cmp(&other.measured),
        };
        self.is_failed()
            .cmp(&other.is_failed())
            .then(self.is_inconclusive.cmp(&other.is_inconclusive))
            .then(order)
            .then(other.worst_seed.cmp(&self.worst_seed))
            .is_gt()
    }
}

/// The quantities that have a single value for a whole run. If a scenario limits a percentile of
/// such a quantity, the percentile is taken over all runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RunTotals {
    /// The total size of the batches that the run has stored, extrapolated to 24 hours.
    pub bytes_per_day: u64,
    /// How often a partition got an accepted lease on another node than before.
    pub holder_changes: u64,
    /// How many leases lapsed, because their running holder got no renewal in time.
    pub expiries: u64,
}

impl RunTotals {
    pub(crate) fn of(measures: &RunMetrics, elapsed: Duration) -> Self {
        let days = elapsed.micros().max(1) as f64 / 86_400e6;
        Self {
            bytes_per_day: (measures.written_bytes as f64 / days).round() as u64,
            holder_changes: measures.holder_changes,
            expiries: measures.expiries,
        }
    }
}

/// Returns one result for each limit of the expectations. `metrics` has the combined values of one
/// or more runs, and `totals` has one entry for each of these runs. Panics if an expectation is
/// invalid, which the validation of the scenario rules out.
pub(crate) fn evaluate(
    expectations: &[Expectation],
    metrics: &RunMetrics,
    totals: &[RunTotals],
) -> Vec<ExpectationResult> {
    let mut results = Vec::new();
    for expectation in expectations {
        #[expect(
            clippy::expect_used,
            reason = "a scenario with invalid limits is refused"
        )]
        let limits = expectation.limits().expect("the expectation is valid");
        for limit in limits {
            let (worst, allowed) = match limit {
                Limit::AtLeast(min) => (0.0, min..=u64::MAX),
                Limit::AtMost(max) => (100.0, 0..=max),
            };
            let measure = expectation.measure;
            let percentile = expectation.percentile.unwrap_or(worst);
            let measured = measured(metrics, totals, measure, percentile);
            let is_within = measured.is_some_and(|value| allowed.contains(&value));
            let is_inconclusive = is_within
                && matches!((measure, limit), (Measure::Unserved, Limit::AtMost(max))
                    if could_outages_exceed(metrics, percentile, max));
            results.push(ExpectationResult {
                measure,
                unit: measure.unit(),
                percentile,
                limit,
                measured,
                is_met: is_within && !is_inconclusive,
                is_inconclusive,
                worst_seed: None,
                worst_moment: metrics.worst_moments.for_limit(measure, limit),
            });
        }
    }
    results
}

/// The lengths of all times in which a partition was not served.
fn interruptions(metrics: &RunMetrics) -> Distribution {
    let mut times = metrics.unserved.clone();
    times.add(&metrics.never_served);
    times.add(&metrics.planned_moves);
    times
}

/// Whether this percentile of the interruptions could be above `max` microseconds, although the
/// measured one is not. An interruption that the end of a run has cut short can have any length.
fn could_outages_exceed(metrics: &RunMetrics, percentile: f64, max: u64) -> bool {
    if metrics.has_lost_group_majority {
        return true;
    }
    let times = interruptions(metrics);
    let open_percent = 100.0 * metrics.open_outages as f64 / times.count().max(1) as f64;
    let worst_case = percentile + open_percent;
    worst_case > 100.0
        || times
            .percentile(worst_case)
            .is_some_and(|time| time.micros() > max)
}

fn measured(
    metrics: &RunMetrics,
    totals: &[RunTotals],
    measure: Measure,
    percentile: f64,
) -> Option<u64> {
    let of_runs = |value: fn(&RunTotals) -> u64| {
        let mut values: Vec<_> = totals.iter().map(value).collect();
        values.sort_unstable();
        let rank = (percentile * values.len() as f64 / 100.0).ceil() as usize;
        values.get(rank.saturating_sub(1)).copied()
    };
    match measure {
        Measure::Unserved => {
            let time = interruptions(metrics).percentile(percentile);
            Some(time.unwrap_or_default().micros())
        }
        Measure::Margin => metrics
            .renewal_margins
            .percentile(percentile)
            .map(DurationExt::micros),
        Measure::BytesPerDay => of_runs(|run| run.bytes_per_day),
        Measure::Moves => of_runs(|run| run.holder_changes),
        Measure::Expiries => of_runs(|run| run.expiries),
    }
}
