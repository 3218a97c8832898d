//! [`UserSettings`]: the settings of the scenario, the file of `--config` and the flags.
//!
//! Keys of a file that are no settings of a scenario, such as `listen`, become defaults of the
//! command's flags.
//!
//! `program.rs` therefore parses the command line twice: first to find the files, and then again
//! with the defaults from these files. The commands get the result as their parameter `given`.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use leasehold_metadata::catalog::error::SettingError;
use leasehold_metadata::catalog::limits::FixedLimits;
use leasehold_metadata::config::{Origin, Settings, Surroundings};
use leasehold_metadata::start::StartError;
use leasehold_scenario::{FileError, OtherKey, ScenarioError, SettingsFile, Source};
use toml::Value;

use crate::args::files::NamedFiles;
use crate::args::input_file::{MAX_SCENARIO_BYTES, read_text};
use crate::args::settings::{COMMANDS, affects, given_flags};
use crate::args::store::StoreChoice;
use crate::args::usage::describe_source;
use crate::commands::scenarios;
use crate::output::CommandError;

/// The settings that the user has given in flags and files, and where they came from.
#[derive(Clone, Debug, Default)]
pub(crate) struct UserSettings {
    pub settings: Settings,
    /// Name or file of the scenario.
    pub scenario: Option<String>,
    /// The file of `--config`.
    pub config: Option<String>,
    /// The origin of the operations, which `run` stores so that a later run can continue them. It
    /// is the scenario, or else the file of `--config`. `None` if the files contain only settings.
    pub source: Option<Source>,
    /// Names and values of the flags for settings.
    pub flags: Vec<(&'static str, String)>,
    /// The keys in the files that are not settings of a scenario, such as `listen`. Keys that the
    /// command line overrides are left out.
    pub other_keys: Vec<String>,
    /// The files that the command uses.
    pub files: NamedFiles,
}

impl UserSettings {
    /// Collects the settings from the scenario, the file of `--config` and the flags. Keys of these
    /// files that are not settings, such as `listen`, become defaults of the flags in `program`.
    ///
    /// Each file is read only once, because it may be a pipe.
    pub(crate) fn read(program: &mut Command, matches: &ArgMatches) -> Result<Self, CommandError> {
        let command = matches.subcommand();
        let Some((command, matches)) = command.filter(|(name, _)| COMMANDS.contains(name)) else {
            return Ok(Self::default());
        };
        let mut given = Self {
            scenario: matches.try_get_one("scenario").unwrap_or_default().cloned(),
            flags: given_flags(matches),
            ..Self::default()
        };
        let flags = flag_names(program);
        let mut files = Vec::new();
        if let Some(path) = matches.get_one::<PathBuf>("config") {
            let (file, scenario) = read_config(path, &flags)?;
            let config = path.display().to_string();
            if let Some((key, line)) = file.lines.iter().find(|(key, _)| !affects(key, command)) {
                let name = key.name;
                return Err(CommandError::Usage(format!(
                    "{config}:{line}: `{name}` has no effect on `leasehold {command}`: remove it"
                )));
            }
            given.scenario = given.scenario.or(scenario);
            // Without a scenario or `--do`, `check` runs this file instead of its random faults.
            if command == "check" && given.scenario.is_none() && !matches.contains_id("texts") {
                scenarios::refuse_empty(&config, &file)?;
            }
            given.config = Some(config.clone());
            if file.settings.is_given("operation") {
                given.source = Some(Source {
                    name: config.clone(),
                    path: scenarios::absolute_path(path),
                    checksum: None,
                    is_built_in: false,
                });
            }
            files.push((config, file));
        }
        if let Some(name) = &given.scenario {
            let file = scenarios::load(name, &flags)?;
            let is_limit = |name| FixedLimits::KEYS.iter().any(|limit| limit.name == name);
            // Commands other than `check` can simply skip the random faults and the expectations of
            // a scenario. They refuse a `[limits]` section, because it would change their results.
            if command != "check"
                && let Some((key, line)) = file.lines.iter().find(|(key, _)| is_limit(key.name))
            {
                return Err(CommandError::Usage(format!(
                    "{name}:{line}: only `leasehold check` can change the limit `{}`: remove the section [limits]",
                    key.name
                )));
            }
            given.source = scenarios::source(name, &file).or(given.source);
            files.insert(0, (name.clone(), file));
        }
        for (name, file) in files {
            given.settings.add_layer(&file.settings)?;
            for key in &file.others {
                if !is_on_command_line(matches, &key.name) {
                    given.other_keys.push(key.name.clone());
                }
                if !is_for_command(key, command) {
                    continue;
                }
                set_default(program, command, key).map_err(|why| {
                    CommandError::Usage(format!("{name}:{}: {}: {why}", key.line, key.name))
                })?;
            }
        }
        for (name, value) in &given.flags {
            given.settings.set(name, value.as_str(), Origin::Flag);
        }
        Ok(given)
    }

    /// Returns a copy of these settings for each value of `--model`, or a single copy without that
    /// flag.
    pub(crate) fn for_each_model(&self) -> Result<Vec<Self>, CommandError> {
        let mut all = Vec::new();
        for (name, model) in self.flags.iter().filter(|(name, _)| *name == "model") {
            let same = self.flags.iter().filter(|(_, value)| value == model);
            if same.count() > 1 {
                return Err(CommandError::Usage(format!(
                    "--model has {model} twice: remove one"
                )));
            }
            let mut given = self.clone();
            given.settings.set(name, model.as_str(), Origin::Flag);
            all.push(given);
        }
        if all.is_empty() {
            all.push(self.clone());
        }
        Ok(all)
    }

    /// The error for invalid settings, with the name of their file.
    pub(crate) fn error(&self, error: impl Display) -> CommandError {
        CommandError::Usage(match (&self.scenario, &self.config) {
            (Some(name), Some(file)) => format!("scenario {name} with {file}: {error}"),
            (Some(name), None) => format!("scenario {name}: {error}"),
            (None, Some(file)) => format!("{file}: {error}"),
            (None, None) => error.to_string(),
        })
    }

    /// Checks that the timings in `settings` fit together. The error suggests values that work, and
    /// names the user's scenario or settings file.
    pub(crate) fn check_timings(
        &self,
        settings: &Settings,
        surroundings: Surroundings,
    ) -> Result<(), CommandError> {
        settings
            .check_timings(surroundings)
            .map_err(|error| self.error(error))
    }

    /// Converts an error from starting a cluster. If the cause is an invalid setting, the message
    /// names the user's scenario or settings file.
    pub(crate) fn start_error(&self, error: StartError) -> CommandError {
        match error {
            StartError::Setting(error) => self.error(error),
            error => error.into(),
        }
    }
}

impl From<SettingError> for CommandError {
    fn from(error: SettingError) -> Self {
        Self::Usage(error.to_string())
    }
}

impl From<ScenarioError> for CommandError {
    fn from(error: ScenarioError) -> Self {
        Self::Usage(error.to_string())
    }
}

/// The names of the flags that a file can have as keys.
pub(crate) fn flag_names(program: &Command) -> Vec<&str> {
    let commands = COMMANDS
        .iter()
        .filter_map(|name| program.find_subcommand(name));
    let flags = commands
        .flat_map(Command::get_arguments)
        .filter_map(Arg::get_long);
    // `leases` means another thing in `compare` than in `run` and `plan`, and the other commands
    // would ignore it.
    flags
        .filter(|name| !["config", "leases"].contains(name))
        .collect()
}

/// Whether a key of a file means the same as the flag of `command` with its name.
fn is_for_command(key: &OtherKey, command: &str) -> bool {
    match (key.name.as_str(), command) {
        // In a file, `cluster-id` tells a driver which cluster to expect. `init` must not get it,
        // because there the flag begins a new generation of that cluster.
        ("cluster-id" | "yes", "init") => false,
        ("store", "init") => key.value.as_str().map(str::parse) != Some(Ok(StoreChoice::Sled)),
        // The key `store` names the store of the cluster, so it is not passed to `check`, whose
        // `--store` selects the store of its simulations.
        ("store", _) => matches!(command, "run" | "driver"),
        _ => true,
    }
}

/// Whether the command line has the flag with this name.
fn is_on_command_line(matches: &ArgMatches, name: &str) -> bool {
    let id = name.replace('-', "_");
    matches.ids().any(|other| *other == *id)
        && matches.value_source(&id) == Some(ValueSource::CommandLine)
}

/// Reads the file of `--config`, and the scenario that it names.
fn read_config(
    path: &Path,
    flags: &[&str],
) -> Result<(SettingsFile, Option<String>), CommandError> {
    let usage = |why: String| CommandError::Usage(format!("{}:{why}", path.display()));
    let text = read_text(path, MAX_SCENARIO_BYTES).map_err(|why| usage(format!(" {why}")))?;
    let file = SettingsFile::parse(&text, Origin::Config, &[flags, &["scenario"]].concat());
    let file = file.map_err(|FileError { line, reason }| usage(format!("{line}: {reason}")))?;
    let scenario = file.others.iter().find(|key| key.name == "scenario");
    let scenario = scenario.map(|key| {
        let name = key.value.as_str().map(str::to_owned);
        name.ok_or_else(|| usage(format!("{}: scenario: expected a name in quotes", key.line)))
    });
    Ok((file, scenario.transpose()?))
}

/// Makes the value of a key from a settings file the default of the flag with the same name. If
/// `command` has no such flag, the key is meant for another command and is ignored.
fn set_default(program: &mut Command, command: &str, key: &OtherKey) -> Result<(), String> {
    if let Some(command) = program.find_subcommand_mut(command) {
        let flag = command
            .get_arguments()
            .find(|arg| arg.get_long() == Some(&key.name));
        let Some(flag) = flag else { return Ok(()) };
        let value = to_argument_value(flag, &key.value)?;
        if flag.get_action().takes_values() {
            check_value(command, &key.name, &value)?;
        }
        *command = command
            .clone()
            .mut_arg(flag.get_id(), |flag| flag.default_value(value));
    }
    Ok(())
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
fn check_value(command: &Command, flag: &str, value: &str) -> Result<(), String> {
    let line = [command.get_name(), &format!("--{flag}={value}")];
    let Err(error) = command.clone().try_get_matches_from(line) else {
        return Ok(());
    };
    match error.kind() {
        // Only this one flag was parsed here. Missing and conflicting arguments are found later,
        // when the whole command line is parsed.
        ErrorKind::MissingRequiredArgument | ErrorKind::ArgumentConflict => Ok(()),
        _ => Err(reason(&error)),
    }
}

/// The reason of a clap error, without the usage text.
fn reason(error: &clap::Error) -> String {
    if let Some(source) = std::error::Error::source(error) {
        return describe_source(source);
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
