//! [`Verdict`]: the result of `--fail-above`, which `compare` and `sizes` share.
//!
//! A command with that flag is a *gate*. It passes only if it has compared everything, and would
//! have seen a growth above the limit. It fails if it has found such a growth. Otherwise it can't
//! tell, and that includes each error that keeps it from comparing.

use serde::Serialize;

use crate::output::{CommandError, warn};

/// What a gate has found. This is also the field `gate` of the JSON reports.
#[derive(Debug, Serialize)]
pub(crate) struct Verdict {
    pub outcome: Outcome,
    /// A sentence for each figure that has grown by more than its limit.
    growths: Vec<String>,
    /// A sentence for each reason why such a growth could have been missed.
    doubts: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    Passed,
    Failed,
    Undecided,
}

impl Verdict {
    /// A growth fails the gate even if there are doubts about other figures.
    pub(crate) const fn new(growths: Vec<String>, doubts: Vec<String>) -> Self {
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

    pub(crate) const fn headline(&self) -> &'static str {
        match self.outcome {
            Outcome::Passed => "Passed: nothing has grown by more than --fail-above allows.",
            Outcome::Failed => "Failed: a figure has grown by more than --fail-above allows.",
            Outcome::Undecided => {
                "Can't tell whether a figure has grown by more than --fail-above."
            }
        }
    }

    pub(crate) fn reasons(&self) -> impl Iterator<Item = &str> {
        self.growths.iter().chain(&self.doubts).map(String::as_str)
    }

    /// The last line of a text report. [`finish`] gives the reasons.
    pub(crate) fn text(&self) -> String {
        format!("{}\n", self.headline())
    }

    /// The exit code, and the reasons for standard error.
    fn to_result(&self) -> Result<(), CommandError> {
        let reasons = self.reasons().collect::<Vec<_>>().join("\n");
        match self.outcome {
            Outcome::Passed => Ok(()),
            Outcome::Failed => Err(CommandError::AboveLimit(format!(
                "worse than the baseline by more than --fail-above allows:\n{reasons}"
            ))),
            Outcome::Undecided => Err(CommandError::Undecided(format!(
                "can't tell whether a figure has grown by more than --fail-above:\n{reasons}"
            ))),
        }
    }
}

/// The result of a command that has tried to write its reports, with the result `output`. A verdict
/// other than a pass decides the exit code, even if a report could not be written.
pub(crate) fn finish(
    verdict: Option<&Verdict>,
    output: Result<(), CommandError>,
) -> Result<(), CommandError> {
    let Some(Err(error)) = verdict.map(Verdict::to_result) else {
        return output;
    };
    if let Err(CommandError::Failed(message)) = output {
        warn(message);
    }
    Err(error)
}
