//! Where the password of `--user` comes from. It is never part of the command line, because all
//! users of a machine can read that.

use std::path::Path;

use crate::args::input_file::{MAX_SETTINGS_BYTES, read_text};
use crate::output::CommandError;

/// Refuses `--user NAME:PASSWORD`. The message names `variable` as a place for the password.
pub(super) fn check_has_no_password(user: &str, variable: &str) -> Result<(), CommandError> {
    if user.contains(':') {
        return Err(CommandError::Usage(format!(
            "--user must have no password, because other users can see the command line: set it \
             with --password-file or {variable}"
        )));
    }
    Ok(())
}

/// The first line of `file`, or else the value of the environment variable.
pub(super) fn read_password(file: Option<&Path>, variable: &str) -> Result<String, CommandError> {
    let Some(file) = file else {
        return env_variable(variable).ok_or_else(|| {
            CommandError::Usage(format!(
                "the user has no password: set it with --password-file or {variable}"
            ))
        });
    };
    let text = read_text(file, MAX_SETTINGS_BYTES).map_err(|error| {
        let file = file.display();
        CommandError::Usage(format!("can't read the password file {file}: {error}"))
    })?;
    Ok(text.lines().next().unwrap_or_default().to_owned())
}

/// The value of an environment variable, unless it is empty.
pub(super) fn env_variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
