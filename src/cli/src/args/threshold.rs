//! [`Limits`]: the value of `--fail-above`, which commands with a `--baseline` share.

use std::fmt;

/// How much the sizes and the times may grow. A kind of figure without a limit is not checked.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Limits {
    pub size: Option<Threshold>,
    pub time: Option<Threshold>,
}

impl Limits {
    /// Parses `5%`, which limits both kinds, or a list such as `size=0%,time=20%`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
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
    pub(crate) fn parse_size(text: &str) -> Result<Threshold, String> {
        let limits = Self::parse(text)?;
        let names_time = text.contains('=') && limits.time.is_some();
        limits.size.filter(|_| !names_time).ok_or_else(|| {
            "this command compares only sizes: remove time=, and check the times with `leasehold compare`".to_owned()
        })
    }
}

/// How much a figure may grow, relative to its baseline, before a command fails.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Threshold {
    percent: f64,
}

impl Threshold {
    /// Parses a percentage such as `5%`, `2.5` or `0`.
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
