//! The commands with their flags, values and environment variables, and the keys of settings files.
//!
//! The flags come from the parser's definition and not from the help, which hides the flags for
//! etcd in a build without that feature.

use std::fs;

use clap::{Arg, Command};

use super::names::{Names, SNAPSHOTS};
use crate::support::command::json_of;

/// The documented values of the flags whose parsers can't list their values.
const UNLISTED_VALUES: &[(&str, &str)] = &[
    ("compare --workload", "reference steady churn failover"),
    ("compare --workload", "large ignite run pauses forty-nodes"),
    ("compare --workload", "table-churn restart-storm creations"),
    ("compare --workload", "zones month"),
    ("run --balance", "count load off"),
    ("run --format", "naive compact columnar"),
    ("run --layout", "full delta"),
    ("run --model", "leasehold ignite-3"),
    ("run --replace-after", "never"),
    ("run --speed", "max"),
    ("run --store", "sled memory"),
    ("sizes --by", "table"),
];

/// All commands with their full names, such as `nodes drain`.
fn commands() -> Vec<(String, Command)> {
    let mut program = leasehold_cli::program();
    // This copies the global flags of a command to its subcommands.
    program.build();
    let mut commands = Vec::new();
    collect_subcommands("", &program, &mut commands);
    commands
}

fn collect_subcommands(prefix: &str, parent: &Command, commands: &mut Vec<(String, Command)>) {
    for command in parent.get_subcommands() {
        if command.get_name() != "help" {
            let name = format!("{prefix}{}", command.get_name());
            collect_subcommands(&format!("{name} "), command, commands);
            commands.push((name, command.clone()));
        }
    }
}

fn add_argument(names: &mut Names, command: &str, argument: &Arg) {
    let name = match (argument.get_long(), argument.get_index()) {
        (Some("help" | "version"), _) => return,
        (Some(long), _) => format!("{command} --{long}"),
        (None, index) => format!("{command} <argument {}>", index.unwrap()),
    };
    if argument.get_action().takes_values() {
        names.add_typed(&name, "value");
        for value in argument.get_possible_values() {
            names.add(&format!("{name} = {}", value.get_name()));
        }
    } else {
        names.add_typed(&name, "switch");
    }
    if let Some(short) = argument.get_short() {
        names.add(&format!("{name} as -{short}"));
    }
    if let Some(variable) = argument.get_env() {
        names.add(&format!("{name} from {}", variable.display()));
    }
}

#[test]
fn commands_and_flags_are_kept() {
    let mut names = Names::default();
    for (name, command) in commands() {
        names.add(&name);
        for alias in command.get_all_aliases() {
            names.add(&format!("{name} as {alias}"));
        }
        for argument in command.get_arguments() {
            add_argument(&mut names, &name, argument);
        }
    }
    let mut program = leasehold_cli::program();
    for (flag, values) in UNLISTED_VALUES {
        for value in values.split(' ') {
            let line = format!("leasehold {flag} {value}");
            if program.try_get_matches_from_mut(line.split(' ')).is_ok() {
                names.add(&format!("{flag} = {value}"));
            }
        }
    }
    names.assert_keeps_snapshot("command-line.txt");
}

#[test]
fn settings_and_built_in_scenarios_are_kept() {
    let mut names = Names::default();
    for key in leasehold_scenario::keys() {
        names.add(&format!("setting {}", key.name));
        if !key.section.is_empty() {
            let name = key.name_in(key.section).unwrap();
            names.add(&format!("setting [{}] {name}", key.section));
        }
    }
    let scenarios = json_of(".", 0, "scenarios --json");
    for scenario in scenarios.as_array().unwrap() {
        names.add(&format!("scenario {}", scenario["name"].as_str().unwrap()));
    }
    names.assert_keeps_snapshot("settings.txt");
}

/// A test fails unless it produces every line of its snapshot. So a line that begins with a command
/// and its flag proves that a test runs them.
#[test]
fn every_json_and_csv_output_has_a_snapshot() {
    if std::env::var_os("LEASEHOLD_WRITE_GOLDEN").is_some() {
        // The other tests are rewriting the snapshots.
        return;
    }
    let mut lines = Vec::new();
    for file in fs::read_dir(SNAPSHOTS).unwrap() {
        let path = file.unwrap().path();
        if !path.ends_with("command-line.txt") {
            let text = fs::read_to_string(path).unwrap();
            lines.extend(text.lines().map(str::to_owned));
        }
    }
    for (name, command) in commands() {
        for flag in command.get_arguments().filter_map(Arg::get_long) {
            if flag == "json" || flag == "csv" {
                let output = format!("{name} --{flag}");
                assert!(
                    lines.iter().any(|line| line.starts_with(&output)),
                    "no snapshot has the output of `{output}`: run it in \
                     tests/cli/interface/{flag}.rs, and regenerate the snapshots"
                );
            }
        }
    }
}
