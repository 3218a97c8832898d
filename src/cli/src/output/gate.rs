//! The exit code of a command with `--fail-above`: 0 if its gate has passed, 1 if it has failed,
//! and 2 if it can't tell. That includes each error that keeps the command from comparing.

use leasehold_metadata::reports::gate::{Outcome, Verdict};

use crate::output::{CommandError, warn};

/// The result of a command that has tried to write its reports, with the result `output`. A verdict
/// other than a pass decides the exit code, even if a report could not be written.
pub(crate) fn finish(
    verdict: Option<&Verdict>,
    output: Result<(), CommandError>,
) -> Result<(), CommandError> {
    let Some(verdict) = verdict else {
        return output;
    };
    let reasons = verdict.reasons().collect::<Vec<_>>().join("\n");
    let error = match verdict.outcome {
        Outcome::Passed => return output,
        Outcome::Failed => CommandError::AboveLimit(format!(
            "worse than the baseline by more than --fail-above allows:\n{reasons}"
        )),
        Outcome::Undecided => CommandError::Undecided(format!(
            "can't tell whether a figure has grown by more than --fail-above:\n{reasons}"
        )),
    };
    if let Err(CommandError::Failed(message)) = output {
        warn(message);
    }
    Err(error)
}
