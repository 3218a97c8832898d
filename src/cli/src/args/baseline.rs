//! Reads the saved JSON that `--baseline` names, for `compare` and `sizes`.
//!
//! A baseline that can't be used is a usage error, so that a script can tell it from an exceeded
//! threshold by the exit code.

use std::path::Path;

use crate::args::input_file::Input;
use crate::output::CommandError;

/// Reads a file, or standard input for `-`, and parses it. `refuse` makes the error for a file of
/// another kind, from a few words that say what is wrong with it.
pub(crate) fn read<T>(
    path: &Path,
    parse: fn(&[u8]) -> serde_json::Result<T>,
    refuse: impl Fn(&str) -> CommandError,
) -> Result<T, CommandError> {
    let text = Input::new(path.to_owned()).read_text().map_err(unusable)?;
    parse(text.as_bytes()).map_err(|error| {
        // The position and the kind of an error are enough, whereas its message can quote a long
        // value.
        let problem = if error.is_data() {
            "a missing or wrong field"
        } else {
            "invalid JSON"
        };
        refuse(&format!("{problem} in line {}", error.line().max(1)))
    })
}

/// Turns an error in opening a baseline into a usage error.
pub(crate) fn unusable(error: CommandError) -> CommandError {
    CommandError::Usage(format!("--baseline: {}", error.message()))
}
