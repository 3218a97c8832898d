//! [`Threshold`]: the value of `--fail-above`, which commands with a `--baseline` share.

use std::fmt;

/// How much a figure may grow, relative to its baseline, before a command fails.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Threshold {
    percent: f64,
}

impl Threshold {
    /// Parses a percentage such as `5%`, `2.5` or `0`. This is the flag's value parser.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let number = text.strip_suffix('%').unwrap_or(text).trim_end();
        match number.parse::<f64>() {
            Ok(percent) if percent.is_finite() && percent.is_sign_positive() => {
                Ok(Self { percent })
            }
            _ => Err("expected a percentage of at least 0, such as 5% or 2.5".to_owned()),
        }
    }

    /// Whether `value` is more than this percentage above `baseline`. Any growth from a baseline of
    /// zero exceeds the threshold.
    pub(crate) fn is_exceeded_by(self, baseline: f64, value: f64) -> bool {
        // A division would round, so that a growth of exactly the threshold could exceed it.
        (value - baseline) * 100.0 > baseline * self.percent
    }
}

impl fmt::Display for Threshold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} %", self.percent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_sign_is_optional() {
        for text in ["2.5", "2.5%", "2.5 %"] {
            assert_eq!(Threshold::parse(text).unwrap().to_string(), "2.5 %");
        }
        for text in ["", "%", "5%%", "-1", "-0", "nan", "inf", "five"] {
            assert!(Threshold::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_growth_beyond_the_threshold_exceeds_it() {
        let threshold = Threshold::parse("7").unwrap();
        let values = [0.0, 100.0, 107.0, 108.0];
        assert_eq!(
            values.map(|value| threshold.is_exceeded_by(100.0, value)),
            [false, false, false, true]
        );
        assert!(threshold.is_exceeded_by(0.0, 1.0));
        assert!(!threshold.is_exceeded_by(0.0, 0.0));
    }
}
