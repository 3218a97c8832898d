//! The results of a scenario's expectations as a table and as an error.
//!
//! An expectation is an `[[expect]]` table in a scenario: a limit for a measured value, such as the
//! longest outage. The simulator evaluates the expectations, and `check` fails if one is not met.

use std::time::Duration;

use leasehold_scenario::{Limit, Measure, Unit};
use leasehold_sim::expectations::ExpectationResult;
use leasehold_text::duration::precise_duration;

use crate::output::{CommandError, Table, bytes, count, warn};

pub(crate) fn to_text(results: &[ExpectationResult]) -> String {
    let mut text = Table::of(results)
        .left("expectation", name)
        .left("limit", limit)
        .right("measured", measured)
        .left("", |result| {
            let state = if result.is_met {
                "met"
            } else if result.is_inconclusive {
                "NOT SHOWN"
            } else {
                "NOT MET"
            };
            state.to_owned()
        })
        .text();
    if results
        .iter()
        .any(|result| result.measure == Measure::BytesPerDay)
    {
        text += "bytes-per-day counts only batches. `plan` and `sizes` also count bookkeeping.\n";
    }
    text
}

/// For each expectation that is not met, its worst seed and the command that replays this seed.
pub(crate) fn describe_worst_seeds(
    results: &[ExpectationResult],
    replay_command: impl Fn(u64) -> String,
) -> String {
    let mut text = String::new();
    for result in results.iter().filter(|result| !result.is_met) {
        if let Some(seed) = result.worst_seed {
            text += &format!(
                "For {}, the worst is seed {seed}. To replay it:\n  {}\n",
                name(result),
                replay_command(seed)
            );
        }
    }
    text
}

/// The measured value and the limit of an expectation, as a sentence without a full stop.
pub(crate) fn describe(result: &ExpectationResult) -> String {
    let conjunction = if result.is_failed() { "but" } else { "and" };
    format!(
        "{} is {}, {conjunction} must be {}",
        name(result),
        measured(result),
        limit(result)
    )
}

/// An error with a line for each expectation that has failed.
pub(crate) fn to_result(results: &[ExpectationResult]) -> Result<(), CommandError> {
    let failed = results.iter().filter(|result| result.is_failed());
    let unmet: Vec<_> = failed.map(describe).collect();
    if unmet.is_empty() {
        Ok(())
    } else {
        Err(CommandError::Failed(unmet.join("\n       ")))
    }
}

/// Warns of a percentile that lets most margins be below the limit, which its author probably did
/// not intend.
pub(crate) fn warn_of_weak_limits(results: &[ExpectationResult]) {
    for result in results.iter().filter(|result| result.is_met) {
        let rest = 100.0 - result.percentile;
        let is_minimum = matches!(result.limit, Limit::AtLeast(_));
        if result.measure == Measure::Margin && is_minimum && rest < 50.0 {
            warn(format!(
                "{} allows most margins to be lower: did you mean percentile = {rest:.1}?",
                name(result)
            ));
        }
    }
}

fn name(result: &ExpectationResult) -> String {
    let measure = result.measure.name();
    match result.percentile {
        0.0 => format!("{measure} (min)"),
        100.0 => format!("{measure} (max)"),
        percentile => format!("{measure} (p{percentile})"),
    }
}

pub(crate) fn limit(result: &ExpectationResult) -> String {
    match result.limit {
        Limit::AtLeast(min) => format!("at least {}", quantity(min, result.unit)),
        Limit::AtMost(max) => format!("at most {}", quantity(max, result.unit)),
    }
}

fn measured(result: &ExpectationResult) -> String {
    match result.measured {
        Some(value) => quantity(value, result.unit),
        None => "unknown (no renewal)".to_owned(),
    }
}

fn quantity(value: u64, unit: Unit) -> String {
    match unit {
        Unit::Microseconds => precise_duration(Duration::from_micros(value)),
        Unit::Bytes => bytes(value as f64),
        Unit::Leases => count(value),
    }
}
