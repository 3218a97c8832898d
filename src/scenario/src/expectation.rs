//! The `[[expect]]` tables of a scenario file. Each [`Expectation`] sets limits for a value that a
//! simulation measures, such as the unserved time of a partition. This file only parses the limits,
//! and the crate `sim` checks them.

use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::setting::parse_bytes;
use leasehold_text::duration;
use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use crate::error::ScenarioError;
use crate::sections;

/// An `[[expect]]` table of a scenario file.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Expectation {
    /// What is measured.
    #[serde(deserialize_with = "sections::in_any_case")]
    pub measure: Measure,
    /// The percentile of the values that must be within the limits, 0 to 100. By default all
    /// values must.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub percentile: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none", alias = "at-least")]
    at_least: Option<Quantity>,
    #[serde(skip_serializing_if = "Option::is_none", alias = "at-most")]
    at_most: Option<Quantity>,
}

/// A limit as written in the file.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a whole number from 0, or a text such as \"7s\" or \"50MB\""
)]
enum Quantity {
    Number(u64),
    Text(String),
}

/// An inclusive limit, in the [`Unit`] of its measure.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Limit {
    /// A lower limit.
    AtLeast(u64),
    /// An upper limit.
    AtMost(u64),
}

impl Expectation {
    /// The lower limit, the upper limit or both, converted to the unit of the measure.
    ///
    /// # Errors
    /// If there is no limit, a limit has the wrong unit, the lower one is above the upper one, or
    /// the percentile is out of range.
    pub fn limits(&self) -> Result<Vec<Limit>, ScenarioError> {
        let invalid = |reason: &str| Err(ScenarioError::Invalid(reason.to_owned()));
        if let Some(percentile) = self.percentile
            && !(0.0..=100.0).contains(&percentile)
        {
            return invalid(&format!("percentile = {percentile} is outside 0..=100"));
        }
        let value = |limit: &Option<Quantity>| {
            let value = limit.as_ref().map(|limit| self.value(limit));
            value.transpose().map_err(ScenarioError::Invalid)
        };
        match (value(&self.at_least)?, value(&self.at_most)?) {
            (None, None) => invalid("it has no limit: add `at_most` or `at_least`"),
            (Some(min), Some(max)) if min > max => invalid("`at_least` is more than `at_most`"),
            (min, max) => Ok(min
                // A renewal that is too late is measured as a margin of 0. So the lower limit of a
                // margin is at least 1 µs, or `at_least = 0` would accept late renewals.
                .map(|min| min.max((self.measure == Measure::Margin).into()))
                .map(Limit::AtLeast)
                .into_iter()
                .chain(max.map(Limit::AtMost))
                .collect()),
        }
    }

    fn value(&self, quantity: &Quantity) -> Result<u64, String> {
        let expected = |what| format!("the limit of `{}` must be {what}", self.measure.name());
        let no_duration = || expected("a duration, such as \"1500ms\"");
        match (self.measure.unit(), quantity) {
            (Unit::Microseconds, Quantity::Number(1..)) => Err(no_duration()),
            (_, Quantity::Number(number)) => Ok(*number),
            (Unit::Microseconds, Quantity::Text(text)) => duration::parse(text)
                .map(|time| time.micros())
                .map_err(|_| no_duration()),
            (Unit::Bytes, Quantity::Text(text)) => {
                parse_bytes(text).map_err(|error| error.to_string())
            }
            (Unit::Leases, Quantity::Text(_)) => Err(expected("a number without quotes")),
        }
    }
}

/// A value that a simulation measures.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, IntoStaticStr)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum Measure {
    /// The length of each interruption in which no node served a partition.
    Unserved,
    /// The margin of each renewal.
    Margin,
    /// Size of the batches of each run, scaled to 24 hours.
    BytesPerDay,
    /// Number of leases of each run that went to another node.
    Moves,
    /// Number of leases of each run that expired on a running holder.
    Expiries,
}

/// Unit of a [`Measure`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Unit {
    /// A time.
    Microseconds,
    /// A size.
    Bytes,
    /// A number of leases.
    Leases,
}

impl Measure {
    /// Name in scenarios and reports.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Unit of its values and limits.
    pub const fn unit(self) -> Unit {
        match self {
            Self::Unserved | Self::Margin => Unit::Microseconds,
            Self::BytesPerDay => Unit::Bytes,
            Self::Moves | Self::Expiries => Unit::Leases,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(text: &str) -> Result<Vec<Limit>, ScenarioError> {
        let expectation: Result<Expectation, _> = toml::from_str(&text.replace(", ", "\n"));
        expectation
            .map_err(|error| ScenarioError::Invalid(error.to_string()))?
            .limits()
    }

    #[test]
    fn limits_have_the_unit_of_their_measure() {
        let both = limits("measure = 'margin', at_least = '1.5s', at_most = '2s'");
        assert_eq!(
            both.unwrap(),
            [Limit::AtLeast(1_500_000), Limit::AtMost(2_000_000)]
        );
        assert_eq!(
            limits("measure = 'margin', at_least = 0").unwrap(),
            [Limit::AtLeast(1)]
        );
        let size = limits("measure = 'bytes-per-day', at_most = '1.5 MiB'");
        assert_eq!(size.unwrap(), [Limit::AtMost(1_572_864)]);
    }

    #[test]
    fn invalid_expectations_are_refused() {
        for (text, reason) in [
            ("measure = 'moves'", "no limit"),
            ("measure = 'moves', at_most = '5s'", "without quotes"),
            ("measure = 'moves', at_most = -1", "from 0"),
            ("measure = 'moves', at_most = 1, at_least = 2", "more than"),
            (
                "measure = 'moves', at_most = 1, percentile = nan",
                "outside",
            ),
            ("measure = 'margin', at_least = 5", "a duration"),
            ("measure = 'bytes-per-day', at_most = '5s'", "not a size"),
        ] {
            assert!(
                limits(text).unwrap_err().to_string().contains(reason),
                "{text}"
            );
        }
    }
}
