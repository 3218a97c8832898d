//! [`main`]: parses the command line, and runs a command.
//!
//! Each command is a clap type in its own module, with a method `run`. This module lists the
//! commands, adds the flags and help texts that are built at run time, and turns the result into an
//! exit code.

use std::ffi::OsStr;
use std::panic;
use std::path::Path;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use leasehold_embed::clock::wall_clock;
use leasehold_format::model::time::WallTime;
use leasehold_stores::sled::is_catching_panic;

use crate::args::files::NamedFiles;
use crate::args::input_file::suggest_data_flag;
use crate::args::user_settings::{UserSettings, flag_names};
use crate::args::{self, usage};
use crate::commands::backup::Backup;
use crate::commands::check::args::Check;
use crate::commands::compare;
use crate::commands::compare::args::Compare;
use crate::commands::decode::Decode;
use crate::commands::driver::DriverArgs;
use crate::commands::encode::Encode;
use crate::commands::hot::Hot;
use crate::commands::import::Import;
use crate::commands::init::Init;
use crate::commands::inspect::args::Inspect;
use crate::commands::leases::Leases;
use crate::commands::node::NodeArgs;
use crate::commands::nodes::Nodes;
use crate::commands::outages::Outages;
use crate::commands::plan::args::Plan;
use crate::commands::replay::Replay;
use crate::commands::restore::Restore;
use crate::commands::run::Run;
use crate::commands::scenarios::{Completions, Manual, Scenarios};
use crate::commands::sizes::Sizes;
use crate::commands::store_bench::StoreBench;
use crate::commands::verify::Verify;
use crate::output::{CommandError, USAGE_EXIT_CODE, queue};
use crate::signals::{self, abort};
use crate::{build_info, help};

/// A lease manager for cluster metadata: simulate it, run it and measure it
#[derive(Debug, Parser)]
#[command(
    name = "leasehold",
    version = build_info::version(),
    propagate_version = true,
    max_term_width = 80
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Run(Box<Run>),
    Init(Box<Init>),
    Driver(Box<DriverArgs>),
    Node(NodeArgs),
    Replay(Replay),
    Check(Check),
    Plan(Plan),
    Scenarios(Scenarios),
    Sizes(Sizes),
    Outages(Outages),
    Leases(Leases),
    Hot(Hot),
    Nodes(Nodes),
    Verify(Verify),
    Backup(Backup),
    Restore(Restore),
    Import(Import),
    Decode(Decode),
    Encode(Encode),
    Inspect(Inspect),
    #[command(visible_alias = "bench")]
    Compare(Box<Compare>),
    StoreBench(StoreBench),
    Completions(Completions),
    Man(Manual),
}

impl Command {
    /// Whether exit code 1 must mean that a figure has grown by more than `--fail-above`.
    const fn is_gate(&self) -> bool {
        match self {
            Self::Compare(command) => command.is_gate(),
            Self::Sizes(command) => command.is_gate(),
            _ => false,
        }
    }

    /// Whether the command only prints what exists, so that its reader may stop at any line. The
    /// exit code of every other command reports a verdict, a measurement or a change.
    const fn only_prints(&self) -> bool {
        match self {
            Self::Scenarios(_)
            | Self::Outages(_)
            | Self::Leases(_)
            | Self::Hot(_)
            | Self::Decode(_)
            | Self::Completions(_)
            | Self::Man(_) => true,
            Self::Sizes(command) => !command.is_gate(),
            Self::Nodes(command) => command.only_prints(),
            Self::Inspect(command) => command.only_prints(),
            _ => false,
        }
    }

    fn run(self, given: UserSettings) -> Result<(), CommandError> {
        // Only `node` can run with a wrong date on this machine, because it takes its time from the
        // drivers.
        if !matches!(self, Self::Node(_)) {
            check_wall_clock()?;
        }
        match self {
            Self::Run(command) => command.run(given, &flag_names(&program())),
            Self::Init(command) => command.run(&given),
            Self::Driver(command) => command.run(&given),
            Self::Node(command) => command.run(),
            Self::Replay(command) => command.run(),
            Self::Check(command) => command.run(given),
            Self::Plan(command) => command.run(&given),
            Self::Scenarios(command) => command.run(),
            Self::Sizes(command) => command.run(&given.files),
            Self::Outages(command) => command.run(),
            Self::Leases(command) => command.run(),
            Self::Hot(command) => command.run(),
            Self::Nodes(command) => command.run(),
            Self::Verify(command) => command.run(),
            Self::Backup(command) => command.run(&given.files),
            Self::Restore(command) => command.run(),
            Self::Import(command) => command.run(),
            Self::Decode(command) => command.run(),
            Self::Encode(command) => command.run(&given.files),
            Self::Inspect(command) => command.run(),
            Self::Compare(command) => command.run(&given),
            Self::StoreBench(command) => command.run(),
            Self::Completions(command) => command.run(help::without_hidden(&program())),
            Self::Man(command) => command.run(program()),
        }
    }
}

/// Checks that timestamps can represent the machine's time. With a time before 1970, sled would
/// also panic.
fn check_wall_clock() -> Result<(), CommandError> {
    /// A round date safely before the year 6429, in which timestamps overflow.
    const END_OF_YEAR_6000: WallTime = WallTime::from_millis(127_206_115_200_000);

    let time = match wall_clock().floor_millis() {
        WallTime::ZERO => "before 1970",
        now if now >= END_OF_YEAR_6000 => "after the year 6000",
        _ => return Ok(()),
    };
    Err(CommandError::Failed(format!(
        "this machine's clock shows a time {time}: set the clock"
    )))
}

/// Runs the command that the arguments of this process name. Reports give `commit` as the source of
/// this build. `scenarios` has the name and the TOML text of each built-in scenario.
pub fn main(commit: &'static str, scenarios: &'static [(&str, &str)]) -> ExitCode {
    build_info::set(commit, scenarios);
    hide_caught_panics_of_sled();
    // This comes first, because even parsing the arguments can wait for a settings file.
    if let Err(error) = signals::catch(abort::abort) {
        return CommandError::with_context("can't catch signals", error).report();
    }
    if let Some(result) = compare::new_process::run_job_if_given() {
        return result.map_or_else(CommandError::report, |()| ExitCode::SUCCESS);
    }
    let (arguments, given) = match parse_arguments() {
        Ok(arguments) => arguments,
        Err(exit_code) => return exit_code,
    };
    let only_prints = arguments.command.only_prints();
    let is_gate = arguments.command.is_gate();
    let exit_code = match arguments.command.run(given) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            abort::wait_for_removal();
            // Let the queue of log lines drain first, because a full queue would drop the error
            // message.
            queue::flush();
            match error {
                CommandError::OutputClosed if only_prints => ExitCode::SUCCESS,
                CommandError::Failed(message) if is_gate => {
                    CommandError::Undecided(message).report()
                }
                error => error.report(),
            }
        }
    };
    queue::flush();
    exit_code
}

/// Sets a panic hook that is silent for the panics of sled that a store returns as errors.
/// Otherwise a stack trace would precede the error about damaged files. All other panics are
/// printed as usual, with their location.
#[allow(clippy::disallowed_methods, reason = "this is the program")]
fn hide_caught_panics_of_sled() {
    let print_panic = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        if !is_catching_panic() {
            print_panic(panic);
        }
    }));
}

/// Builds the clap definition of the whole command line. A negative number is parsed as a value, so
/// that the error says that the value is invalid, and not that the flag is unknown. A value
/// from a fixed set can have any letter case, as it can in a settings file.
///
/// It is public for the test that keeps a snapshot of all flags.
pub fn program() -> clap::Command {
    help::group_commands(Arguments::command()).mut_subcommands(|command| {
        let command = compare::args::describe_settings(args::settings::add_flags(command));
        let command = help::shorten(help::hide_unusable(command));
        args::environment::add_variables(command).mut_args(|arg| {
            let has_value = arg.get_action().takes_values();
            arg.allow_negative_numbers(has_value).ignore_case(has_value)
        })
    })
}

/// Parses the command line and its settings files. Prints errors, `--help` and
/// `--version`, and then returns the exit code.
fn parse_arguments() -> Result<(Arguments, UserSettings), ExitCode> {
    let mut program = help::abridge_run(args::environment::remove_unused(program()));
    let matches = program
        .clone()
        .try_get_matches()
        .map_err(|error| print_clap_error(with_data_tip(error, &program)))?;
    let mut given = UserSettings::read(&mut program, &matches).map_err(CommandError::report)?;
    let matches = program.try_get_matches().map_err(print_clap_error)?;
    let arguments = Arguments::from_arg_matches(&matches).map_err(print_clap_error)?;
    if let Some((_, matches)) = matches.subcommand() {
        let scenario = given.scenario.as_deref().map(Path::new);
        let scenario = scenario.filter(|path| path.is_file());
        given.files = NamedFiles::new(matches, scenario);
    }
    Ok((arguments, given))
}

/// Adds a tip to the error for a command line such as `sizes DIR`, which lacks `--data`.
fn with_data_tip(mut error: clap::Error, program: &clap::Command) -> clap::Error {
    let words: Vec<_> = std::env::args_os().skip(1).collect();
    let Some(command) = words.first().and_then(|name| program.find_subcommand(name)) else {
        return error;
    };
    let flag = |word: &OsStr| {
        let name = word.to_str()?.strip_prefix("--")?;
        command
            .get_arguments()
            .find(|flag| flag.get_long() == Some(name))
    };
    // `compare DIR` is valid.
    if flag("--data".as_ref()).is_none() || command.get_name() == "compare" {
        return error;
    }
    let mut pairs = words.iter().zip(words.iter().skip(1));
    let directory = pairs.find(|(previous, word)| {
        let is_value = flag(previous).is_some_and(|flag| flag.get_action().takes_values());
        !is_value && command.find_subcommand(word).is_none() && Path::new(word).is_dir()
    });
    if let Some((_, directory)) = directory {
        let tip = suggest_data_flag(Path::new(directory)).into();
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
    }
    error
}

/// Prints a usage error, the help or the version. Returns the exit code.
fn print_clap_error(error: clap::Error) -> ExitCode {
    // An error of printing is ignored: the output is closed.
    let _ = match error.kind() {
        ErrorKind::DisplayHelp => help::print_compact(&error.render()),
        ErrorKind::DisplayVersion | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            error.print()
        }
        _ => return CommandError::Usage(usage::message(&error)).report(),
    };
    if error.use_stderr() {
        ExitCode::from(USAGE_EXIT_CODE)
    } else {
        ExitCode::SUCCESS
    }
}
