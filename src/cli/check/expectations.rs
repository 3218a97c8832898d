//! The results of a scenario's expectations as a table and as an error.

use crate::cli::output::{CommandError, Table, bytes, count, precise_duration};
use crate::cluster::scenario::{Limit, Unit};
use crate::sim::expectations::ExpectationResult;

pub(crate) fn to_text(results: &[ExpectationResult]) -> String {
    if results.is_empty() {
        return String::new();
    }
    Table::of(results)
        .left("expectation", name)
        .left("limit", limit)
        .right("measured", measured)
        .left("", |it| {
            if it.is_met { "met" } else { "NOT MET" }.to_owned()
        })
        .text()
}

/// An error with a line for each expectation that is not met.
pub(crate) fn to_result(results: &[ExpectationResult]) -> Result<(), CommandError> {
    let describe = |it| {
        format!(
            "{} is {}, but must be {}",
            name(it),
            measured(it),
            limit(it)
        )
    };
    let unmet: Vec<_> = results
        .iter()
        .filter(|it| !it.is_met)
        .map(describe)
        .collect();
    match unmet.is_empty() {
        true => Ok(()),
        false => Err(CommandError::Failed(unmet.join("\n       "))),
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

fn limit(result: &ExpectationResult) -> String {
    match result.limit {
        Limit::AtLeast(min) => format!("at least {}", quantity(min, result.unit)),
        Limit::AtMost(max) => format!("at most {}", quantity(max, result.unit)),
    }
}

fn measured(result: &ExpectationResult) -> String {
    (result.measured).map_or("unknown (no renewal)".to_owned(), |value| {
        quantity(value, result.unit)
    })
}

fn quantity(value: u64, unit: Unit) -> String {
    match unit {
        Unit::Microseconds => precise_duration(value),
        Unit::Bytes => bytes(value as f64),
        Unit::Leases => count(value),
    }
}
