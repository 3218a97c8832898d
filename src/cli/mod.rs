//! The command line: argument parsing and one module per command or group of commands.
//!
//! Exit codes: 0 success, 1 failure, 2 wrong command line. If signal N ends a command before it is
//! finished, the code is 128 + N, so 130 after Ctrl-C. Results go to standard output, messages to
//! standard error. If the reader closes standard output early (`| head`), a command ends with 0.

mod args;
mod backup;
mod basis;
mod check;
mod driver;
mod formats;
mod help;
mod import;
mod init;
mod input;
mod live;
mod node;
mod outage_table;
mod output;
mod output_queue;
mod plan;
mod query;
mod replay;
mod run;
mod scenarios;
mod service;
mod signals;
mod store_bench;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::cli::args::given::Given;
use crate::cli::backup::{Backup, Restore};
use crate::cli::check::Check;
use crate::cli::driver::Driver;
use crate::cli::formats::compare::Compare;
use crate::cli::formats::inspect::Inspect;
use crate::cli::formats::{Decode, Encode};
use crate::cli::import::Import;
use crate::cli::init::Init;
use crate::cli::node::Node;
use crate::cli::output::{CommandError, USAGE_EXIT_CODE};
use crate::cli::plan::Plan;
use crate::cli::query::leases::Leases;
use crate::cli::query::load::Hot;
use crate::cli::query::nodes::Nodes;
use crate::cli::query::outages::Outages;
use crate::cli::query::sizes::Sizes;
use crate::cli::query::verify::Verify;
use crate::cli::replay::Replay;
use crate::cli::run::Run;
use crate::cli::scenarios::{Completions, Manual, Scenarios};
use crate::cli::store_bench::StoreBench;

/// A lease manager for cluster metadata: simulate it, run it and measure it
#[derive(Debug, Parser)]
#[command(
    name = "leasehold",
    version = version(),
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
    Driver(Box<Driver>),
    Node(Node),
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
    Compare(Compare),
    StoreBench(StoreBench),
    Completions(Completions),
    Man(Manual),
}

impl Command {
    fn run(self, given: Given) -> Result<(), CommandError> {
        match self {
            Self::Run(command) => command.run(given),
            Self::Init(command) => command.run(&given),
            Self::Driver(command) => command.run(&given),
            Self::Node(command) => command.run(),
            Self::Replay(command) => command.run(),
            Self::Check(command) => command.run(given),
            Self::Plan(command) => command.run(&given),
            Self::Scenarios(command) => command.run(),
            Self::Sizes(command) => command.run(),
            Self::Outages(command) => command.run(),
            Self::Leases(command) => command.run(),
            Self::Hot(command) => command.run(),
            Self::Nodes(command) => command.run(),
            Self::Verify(command) => command.run(),
            Self::Backup(command) => command.run(),
            Self::Restore(command) => command.run(),
            Self::Import(command) => command.run(),
            Self::Decode(command) => command.run(),
            Self::Encode(command) => command.run(),
            Self::Inspect(command) => command.run(),
            Self::Compare(command) => command.run(&given),
            Self::StoreBench(command) => command.run(),
            Self::Completions(command) => command.run(program()),
            Self::Man(command) => command.run(program()),
        }
    }
}

/// Runs the command that the arguments of this process name.
pub fn main() -> ExitCode {
    let (arguments, given) = match parse_arguments() {
        Ok(arguments) => arguments,
        Err(exit_code) => return exit_code,
    };
    let exit_code = match arguments.command.run(given) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            live::wait_for_removal();
            // A full queue would drop the error.
            output_queue::flush();
            error.report()
        }
    };
    output_queue::flush();
    exit_code
}

/// The release, and the optional features that this build has.
fn version() -> String {
    let features = [
        ("etcd", cfg!(feature = "etcd")),
        ("tls", cfg!(feature = "tls")),
        ("zstd", cfg!(feature = "zstd")),
    ];
    let enabled: Vec<_> = features
        .into_iter()
        .filter_map(|(name, is_on)| is_on.then_some(name))
        .collect();
    format!(
        "{} (features: {})",
        env!("CARGO_PKG_VERSION"),
        enabled.join(", ")
    )
}

/// The command line. A negative number is a value, not a flag: the error is then that of the value.
fn program() -> clap::Command {
    help::group_commands(Arguments::command()).mut_subcommands(|command| {
        let command = help::shorten(args::settings::add_flags(command));
        args::environment::add_variables(command).mut_args(|arg| {
            let has_value = arg.get_action().takes_values();
            arg.allow_negative_numbers(has_value)
        })
    })
}

/// Parses the command line and its settings files. Prints errors, `--help` and
/// `--version`, and then returns the exit code.
fn parse_arguments() -> Result<(Arguments, Given), ExitCode> {
    let mut program = args::environment::remove_unused(program());
    let matches = program
        .clone()
        .try_get_matches()
        .map_err(print_clap_error)?;
    let given = Given::read(&mut program, &matches).map_err(CommandError::report)?;
    let matches = program.try_get_matches().map_err(print_clap_error)?;
    let arguments = Arguments::from_arg_matches(&matches).map_err(print_clap_error)?;
    Ok((arguments, given))
}

fn print_clap_error(error: clap::Error) -> ExitCode {
    // An error is ignored: the output is closed.
    let _ = error.print();
    match error.use_stderr() {
        true => ExitCode::from(USAGE_EXIT_CODE),
        false => ExitCode::SUCCESS,
    }
}
