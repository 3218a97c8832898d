//! The [`Limits`] and the [`Verdict`] of `--fail-above`, which `compare` and `sizes` share.
//!
//! A command with that flag is a *gate*. It passes only if it has compared everything, and would
//! have seen a growth above the limit. It fails if it has found such a growth. Otherwise it can't
//! tell. `cli/output/gate.rs` turns the verdict into the exit code.

use std::fmt;

use serde::Serialize;

/// What a gate has found. This is also the field `gate` of the JSON reports.
#[derive(Debug, Serialize)]
pub struct Verdict {
    /// The result.
    pub outcome: Outcome,
    /// A sentence for each figure that has grown by more than its limit.
    growths: Vec<String>,
    /// A sentence for each reason why such a growth could have been missed.
    doubts: Vec<String>,
}

/// The three answers of a gate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// No figure has grown by more than its limit.
    Passed,
    /// A figure has grown by more than its limit.
    Failed,
    /// Such a growth could have been missed.
    Undecided,
}

impl Verdict {
    /// A growth fails the gate even if there are doubts about other figures.
    pub const fn new(growths: Vec<String>, doubts: Vec<String>) -> Self {
        let outcome = if !growths.is_empty() {
            Outcome::Failed
        } else if !doubts.is_empty() {
            Outcome::Undecided
        } else {
            Outcome::Passed
        };
        Self {
            outcome,
            growths,
            doubts,
        }
    }

    /// The outcome as a sentence.
    pub const fn headline(&self) -> &'static str {
        match self.outcome {
            Outcome::Passed => "Passed: nothing has grown by more than --fail-above allows.",
            Outcome::Failed => "Failed: a figure has grown by more than --fail-above allows.",
            Outcome::Undecided => {
                "Can't tell whether a figure has grown by more than --fail-above."
            }
        }
    }

    /// The sentences for the growths, and then those for the doubts.
    pub fn reasons(&self) -> impl Iterator<Item = &str> {
        self.growths.iter().chain(&self.doubts).map(String::as_str)
    }

    /// The last line of a text report. The reasons go to standard error.
    pub fn text(&self) -> String {
        format!("{}\n", self.headline())
    }
}

/// How much the sizes and the times may grow. A kind of figure without a limit is not checked.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Limits {
    /// The limit for sizes.
    pub size: Option<Threshold>,
    /// The limit for times.
    pub time: Option<Threshold>,
}

impl Limits {
    /// Parses `5%`, which limits both kinds, or a list such as `size=0%,time=20%`.
    pub fn parse(text: &str) -> Result<Self, String> {
        if !text.contains('=') {
            let both = Some(Threshold::parse(text)?);
            return Ok(Self {
                size: both,
                time: both,
            });
        }
        let mut limits = Self::default();
        for part in text.split(',') {
            let (kind, percent) = part.split_once('=').unwrap_or_default();
            let kind = kind.trim().to_lowercase();
            let limit = match kind.as_str() {
                "size" => &mut limits.size,
                "time" => &mut limits.time,
                _ => return Err("expected 5%, or limits such as size=0%,time=20%".to_owned()),
            };
            if limit.replace(Threshold::parse(percent)?).is_some() {
                return Err(format!("{kind} has two limits: remove one"));
            }
        }
        Ok(limits)
    }

    /// Parses `5%` or `size=5%`, for a command that compares no times.
    pub fn parse_size(text: &str) -> Result<Threshold, String> {
        let limits = Self::parse(text)?;
        let names_time = text.contains('=') && limits.time.is_some();
        limits.size.filter(|_| !names_time).ok_or_else(|| {
            "this command compares only sizes: remove time=, and check the times with `leasehold compare`".to_owned()
        })
    }
}

/// How much a figure may grow, relative to its baseline, before a command fails.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Threshold {
    percent: f64,
}

impl Threshold {
    /// Parses a percentage such as `5%`, `2.5` or `0`.
    pub fn parse(text: &str) -> Result<Self, String> {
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
    pub fn is_exceeded_by(self, baseline: f64, value: f64) -> bool {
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
    fn sizes_and_times_can_have_their_own_limits() {
        let percent = |percent| Some(Threshold { percent });
        for (text, size, time) in [
            ("5%", percent(5.0), percent(5.0)),
            ("size=0%,time=20%", percent(0.0), percent(20.0)),
            ("Time = 20, size=1 %", percent(1.0), percent(20.0)),
            ("size=0%", percent(0.0), None),
            ("time=3", None, percent(3.0)),
        ] {
            assert_eq!(Limits::parse(text), Ok(Limits { size, time }), "{text}");
        }
        for text in ["size=", "speed=1", "size=1,size=2", "5,time=1", "1,2"] {
            assert!(Limits::parse(text).is_err(), "{text}");
        }
        let sizes = ["5", "size=5", "time=5", "size=5,time=5"].map(Limits::parse_size);
        assert_eq!(
            sizes.map(Result::ok),
            [percent(5.0), percent(5.0), None, None]
        );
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
