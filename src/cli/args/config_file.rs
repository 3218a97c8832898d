//! The settings file of `--config`: a TOML file whose keys are the names of the flags.
//!
//! The values of the file become the defaults of the clap command. So the command line overrides
//! the file, and the file overrides the built-in defaults.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command};
use toml::{Spanned, Value};

use crate::cli::input::{MAX_SETTINGS_BYTES, read_text};
use crate::cli::output::CommandError;
use crate::cluster::scenario::nearest_name;

/// Id and long flag of the argument that names the file.
const CONFIG_ARGUMENT: &str = "config";

/// The subcommand and its settings file, if `--config` is given.
pub(crate) fn config_file(matches: &ArgMatches) -> Option<(&str, PathBuf)> {
    let (name, matches) = matches.subcommand()?;
    let file = matches.try_get_one::<PathBuf>(CONFIG_ARGUMENT).ok()??;
    Some((name, file.clone()))
}

/// Sets the values of the file as defaults of the subcommand `name`.
pub(crate) fn apply(program: Command, name: &str, file: &Path) -> Result<Command, CommandError> {
    let usage = |why: String| CommandError::Usage(format!("{}{why}", file.display()));
    let text = read_text(file, MAX_SETTINGS_BYTES).map_err(|why| usage(format!(": {why}")))?;
    let Some(command) = program.find_subcommand(name) else {
        return Ok(program);
    };
    let settings = parse_settings(command, &text);
    let settings = settings.map_err(|(line, why)| usage(format!(":{line}: {why}")))?;
    Ok(program.mut_subcommand(name, |command| {
        (settings.into_iter()).fold(command, |command, (id, value)| {
            command.mut_arg(id, |argument| argument.default_value(value))
        })
    }))
}

/// The id of an argument, and its value as on the command line.
type Setting = (String, String);

/// Parses the settings. An error has the number of its line, from 1.
fn parse_settings(command: &Command, text: &str) -> Result<Vec<Setting>, (usize, String)> {
    let line = |offset: usize| {
        let before = text.bytes().take(offset);
        1 + before.filter(|byte| *byte == b'\n').count()
    };
    let table: BTreeMap<Spanned<String>, Spanned<Value>> =
        toml::from_str(text).map_err(|error| {
            let begin = error.span().map_or(0, |span| span.start);
            (line(begin), error.message().to_owned())
        })?;
    let mut settings = Vec::new();
    for (key, value) in &table {
        let at = line(key.span().start);
        let name = key.get_ref();
        let argument = find_argument(command, name).map_err(|why| (at, why))?;
        let value = to_argument_value(argument, value.get_ref());
        let value = value.and_then(|value| check_value(command, argument, &value).map(|()| value));
        let value = value.map_err(|why| (at, format!("{name}: {why}")))?;
        settings.push((argument.get_id().to_string(), value));
    }
    Ok(settings)
}

/// The key of an argument in the file: its long flag, or its id if it is positional.
fn setting_name(argument: &Arg) -> String {
    match argument.get_long() {
        Some(long) => long.to_owned(),
        None => argument.get_id().as_str().replace('_', "-"),
    }
}

fn find_argument<'a>(command: &'a Command, name: &str) -> Result<&'a Arg, String> {
    let known = || {
        let arguments = command.get_arguments();
        arguments.filter(|argument| {
            let prints = matches!(
                argument.get_action(),
                ArgAction::Help | ArgAction::HelpShort | ArgAction::HelpLong | ArgAction::Version
            );
            !prints && argument.get_id() != CONFIG_ARGUMENT
        })
    };
    if let Some(argument) = known().find(|argument| setting_name(argument) == name) {
        return Ok(argument);
    }
    let nearest = nearest_name(name, known().map(setting_name));
    let nearest = nearest.map_or(String::new(), |name| format!("; did you mean `{name}`?"));
    Err(format!("there is no setting `{name}`{nearest}"))
}

/// Converts a TOML value to a value for the command line.
fn to_argument_value(argument: &Arg, value: &Value) -> Result<String, String> {
    let found = value.type_str();
    match (argument.get_action().takes_values(), value) {
        (false, Value::Boolean(on)) => Ok(on.to_string()),
        (false, _) => Err(format!("expected true or false, got {found}")),
        (true, Value::String(text)) => Ok(text.clone()),
        (true, Value::Integer(number)) => Ok(number.to_string()),
        (true, Value::Float(number)) => Ok(number.to_string()),
        (true, _) => Err(format!("expected a string or a number, got {found}")),
    }
}

/// Checks the value of an argument with the parser of the command.
fn check_value(command: &Command, argument: &Arg, value: &str) -> Result<(), String> {
    if !argument.get_action().takes_values() {
        return Ok(());
    }
    let name = command.get_name().to_owned();
    let line = match argument.get_long() {
        Some(long) => vec![name, format!("--{long}={value}")],
        None => vec![name, "--".to_owned(), value.to_owned()],
    };
    let Err(error) = command.clone().try_get_matches_from(line) else {
        return Ok(());
    };
    match error.kind() {
        // The final parse checks required and conflicting arguments.
        ErrorKind::MissingRequiredArgument | ErrorKind::ArgumentConflict => Ok(()),
        _ => Err(reason(&error)),
    }
}

/// The reason of a clap error, without the usage text.
fn reason(error: &clap::Error) -> String {
    if let Some(source) = std::error::Error::source(error) {
        return source.to_string();
    }
    let given = match error.get(ContextKind::InvalidValue) {
        Some(ContextValue::String(given)) if !given.is_empty() => format!("`{given}`"),
        _ => "an empty value".to_owned(),
    };
    match error.get(ContextKind::ValidValue) {
        Some(ContextValue::Strings(valid)) if !valid.is_empty() => {
            format!("{given} is not one of {}", valid.join(", "))
        }
        _ => format!("{given} is not valid"),
    }
}
