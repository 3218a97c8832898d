//! `leasehold scenarios`, `completions` and `man`, and loading of scenarios by name or file.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;
use leasehold_daemon::data_directory::check_outside_store;
use leasehold_format::model::ids::shorten;
use leasehold_metadata::config::Origin;
use leasehold_scenario::{FileError, Scenario, SettingsFile, Source, did_you_mean};
use leasehold_stores::files::NewDirectories;
use serde::Serialize;

use crate::args::input_file::{MAX_SCENARIO_BYTES, read_text, refuse_directory};
use crate::build_info;
use crate::output::{self, CommandError, Context, file};

/// List the built-in scenarios, or print one as a template
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold scenarios
  leasehold scenarios failover > my.toml   a copy to edit and to check")]
pub(crate) struct Scenarios {
    /// Print this scenario as a TOML file
    name: Option<String>,
    /// Print JSON
    #[arg(long, conflicts_with = "name")]
    json: bool,
}

impl Scenarios {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        if let Some(name) = &self.name {
            let (_, text) = find(name).ok_or_else(|| unknown_scenario(name))?;
            return output::print(text);
        }
        let mut known = Vec::new();
        for (name, text) in build_info::scenarios() {
            let scenario = Scenario::parse(text)?;
            let commands = match scenario.validate_for_real_store() {
                Ok(()) => RUN_AND_CHECK,
                Err(_) => CHECK_ONLY,
            };
            let about = scenario.description;
            known.push(BuiltInScenario {
                name,
                about,
                commands,
            });
        }
        if self.json {
            return output::print_json(&known);
        }
        output::print(&to_text(&known))
    }
}

const RUN_AND_CHECK: &[&str] = &["run", "check"];
const CHECK_ONLY: &[&str] = &["check"];

#[derive(Serialize)]
struct BuiltInScenario {
    name: &'static str,
    about: String,
    /// The commands that accept the scenario.
    commands: &'static [&'static str],
}

fn to_text(known: &[BuiltInScenario]) -> String {
    let width = known.iter().map(|row| row.name.len()).max().unwrap_or(0);
    let mut text = String::new();
    for (head, commands) in [
        ("for `leasehold run` and `leasehold check`", RUN_AND_CHECK),
        (
            "for `leasehold check` only: they need a simulated store",
            CHECK_ONLY,
        ),
    ] {
        let _ = writeln!(text, "{head}:");
        for row in known.iter().filter(|row| row.commands == commands) {
            let _ = writeln!(text, "  {:<width$}  {}", row.name, row.about);
        }
    }
    text
}

fn find(name: &str) -> Option<&'static (&'static str, &'static str)> {
    build_info::scenarios()
        .iter()
        .find(|(known, _)| *known == name)
}

fn is_built_in(name: &str) -> bool {
    find(name).is_some()
}

/// The name, path and checksum of a loaded scenario, which `run` stores so that it can continue the
/// scenario later. `None` for a file that has only settings, without operations or an end.
pub(crate) fn source(name: &str, file: &SettingsFile) -> Option<Source> {
    let is_scenario = ["operation", "duration", "heal"]
        .iter()
        .any(|key| file.settings.is_given(key));
    is_scenario.then(|| Source {
        name: name.to_owned(),
        path: absolute_path(Path::new(name)).filter(|_| !is_built_in(name)),
        checksum: Some(Source::checksum_of(&file.settings)),
        is_built_in: is_built_in(name),
    })
}

/// The path under which a later run finds a file again. `None` for a pipe, and for a path that is
/// not valid UTF-8.
pub(crate) fn absolute_path(path: &Path) -> Option<PathBuf> {
    let path = path.canonicalize().ok()?;
    (path.is_file() && path.to_str().is_some()).then_some(path)
}

/// Loads a built-in scenario by name, or a file by path. `flags` are the keys that the file may
/// have in addition to its settings.
pub(crate) fn load(name: &str, flags: &[&str]) -> Result<SettingsFile, CommandError> {
    let is_path = name.contains(['/', '\\', '.']) || Path::new(name).exists();
    let (text, origin) = match find(name) {
        Some((_, text)) => ((*text).to_owned(), Origin::BuiltIn),
        None if is_path => {
            refuse_directory(Path::new(name))?;
            let text = read_text(Path::new(name), MAX_SCENARIO_BYTES).map_err(|error| {
                CommandError::Usage(format!("can't read the scenario {name}: {error}"))
            })?;
            (text, Origin::File)
        }
        None => return Err(unknown_scenario(name)),
    };
    let file =
        SettingsFile::parse(&text, origin, flags).map_err(|FileError { line, reason }| {
            CommandError::Usage(format!("{name}:{line}: {reason}"))
        })?;
    refuse_empty(name, &file)?;
    Ok(file)
}

/// Fails for a file without any key. Such a file is usually left by a command that has failed, and
/// would silently stand for a cluster without faults.
pub(crate) fn refuse_empty(name: &str, file: &SettingsFile) -> Result<(), CommandError> {
    if file.lines.is_empty() && file.others.is_empty() {
        return Err(CommandError::Usage(format!(
            "{name} is empty, or has only comments: add a setting or an operation. `leasehold \
             scenarios failover` prints an example"
        )));
    }
    Ok(())
}

/// Reads a stored scenario from its source again. `None` if that was a pipe, or is no longer valid.
pub(crate) fn reload(source: &Source, flags: &[&str]) -> Option<Scenario> {
    let name = match &source.path {
        Some(path) if path.is_file() => path.to_str()?,
        None if is_built_in(&source.name) => &source.name,
        _ => return None,
    };
    Scenario::from_settings(&load(name, flags).ok()?.settings).ok()
}

/// Warns if an operation steps a clock further than the simulated clocks can go.
pub(crate) fn warn_of_limited_steps(scenario: &Scenario) {
    let bound = scenario.clock_bound();
    let mut operations = scenario.operations.iter();
    if operations.any(|operation| operation.steps_clock_beyond(bound)) {
        output::warn(format!(
            "clocks stay within {} ms: for a larger step, set `clock-bound` in a scenario",
            bound.as_millis()
        ));
    }
}

fn unknown_scenario(name: &str) -> CommandError {
    let names = build_info::scenarios().iter().map(|(known, _)| *known);
    let hint = did_you_mean(" ", name, names);
    CommandError::Usage(format!(
        "there is no scenario `{}`:{hint} `leasehold scenarios` lists the built-in ones; for a file, \
         give a path that ends with .toml",
        shorten(name)
    ))
}

/// Print a shell completion script
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold completions bash \\
      > ~/.local/share/bash-completion/completions/leasehold
  leasehold completions zsh > ~/.zfunc/_leasehold   with ~/.zfunc in zsh's fpath
  leasehold completions fish > ~/.config/fish/completions/leasehold.fish")]
pub(crate) struct Completions {
    /// Shell to complete for
    #[arg(value_enum)]
    shell: Shell,
}

impl Completions {
    pub(crate) fn run(self, mut program: Command) -> Result<(), CommandError> {
        let name = program.get_name().to_owned();
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut program, name, &mut script);
        output::print(&String::from_utf8_lossy(&script))
    }
}

/// Print the manual page, or write all pages into a directory
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold man | man -l -
  leasehold man ~/.local/share/man/man1             then: man leasehold-run")]
pub(crate) struct Manual {
    /// Write one page per command into this directory. It is created if missing
    #[arg(value_name = "DIR")]
    directory: Option<PathBuf>,
}

impl Manual {
    pub(crate) fn run(self, program: Command) -> Result<(), CommandError> {
        let mut program = program.disable_help_subcommand(true);
        program.build();
        let Some(directory) = &self.directory else {
            return output::print(&String::from_utf8_lossy(&page(program)?.1));
        };
        check_outside_store(directory)?;
        let _created = NewDirectories::create(directory).context(directory.display())?;
        let commands: Vec<_> = program.get_subcommands().cloned().collect();
        for command in [program].into_iter().chain(commands) {
            let (name, page) = page(command)?;
            file::write(&directory.join(name), &page, true)?;
        }
        Ok(())
    }
}

/// File name and text of a command's manual page.
fn page(command: Command) -> Result<(String, Vec<u8>), CommandError> {
    // The page of a subcommand has its full name: `leasehold-run`.
    let name = command.get_display_name().unwrap_or(command.get_name());
    let name = name.to_owned();
    let page = Man::new(command.name(name));
    let mut text = Vec::new();
    page.render(&mut text).context("the manual page")?;
    let text = String::from_utf8_lossy(&text);
    Ok((page.get_filename(), with_examples(&text).into_bytes()))
}

/// Moves the examples to a section EXAMPLES and keeps their line breaks.
fn with_examples(page: &str) -> String {
    let Some((before, examples)) = page.split_once(".SH EXTRA\n") else {
        return page.to_owned();
    };
    let (examples, after) = examples.split_once(".SH ").unwrap_or((examples, ""));
    let headings = ["Examples:\n", "Example:\n"];
    let text = headings
        .iter()
        .find_map(|heading| examples.strip_prefix(heading));
    let text = text.unwrap_or(examples);
    format!("{before}.SH EXAMPLES\n.nf\n{text}.fi\n.SH {after}")
}
