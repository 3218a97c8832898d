//! Compares the measured values of a campaign with the expectations of its scenario.

use leasehold_format::model::time::DurationExt;
use leasehold_scenario::{Expectation, Limit, Measure, Unit};
use serde::Serialize;

use crate::campaign::{CampaignSummary, RunTotals};

/// One limit of an expectation, and the value that was measured for it.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct ExpectationResult {
    /// What was measured.
    pub measure: Measure,
    /// Unit of `limit` and `measured`.
    pub unit: Unit,
    /// The percentile that was compared: 0 is the minimum, 100 the maximum.
    pub percentile: f64,
    /// The limit.
    #[serde(flatten)]
    pub limit: Limit,
    /// The value; times have a precision of 0.1 %. `None` for the margin if there was no renewal.
    pub measured: Option<u64>,
    /// Whether there is a value, and it is within the limit.
    pub is_met: bool,
}

/// Evaluates each limit of valid expectations.
pub fn evaluate(expectations: &[Expectation], summary: &CampaignSummary) -> Vec<ExpectationResult> {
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
            let measured = measured(summary, measure, percentile);
            let is_met = measured.is_some_and(|value| allowed.contains(&value));
            results.push(ExpectationResult {
                measure,
                unit: measure.unit(),
                percentile,
                limit,
                measured,
                is_met,
            });
        }
    }
    results
}

fn measured(summary: &CampaignSummary, measure: Measure, percentile: f64) -> Option<u64> {
    let metrics = &summary.measures;
    let of_runs = |value: fn(&RunTotals) -> u64| {
        let mut values: Vec<_> = summary.totals.values().map(value).collect();
        values.sort_unstable();
        let rank = (percentile * values.len() as f64 / 100.0).ceil() as usize;
        values.get(rank.saturating_sub(1)).copied()
    };
    match measure {
        Measure::Unserved => {
            let mut times = metrics.unserved.clone();
            times.add(&metrics.never_served);
            times.add(&metrics.planned_moves);
            Some(times.percentile(percentile).unwrap_or_default().micros())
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
