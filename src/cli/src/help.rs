//! The list of commands in `leasehold --help`, and the short help of a command.

use std::fmt::Write;

use clap::{Arg, Command};

/// Headings, and the commands below each. A command that is missing here is not listed.
#[rustfmt::skip]
const GROUPS: &[(&str, &[&str])] = &[
    ("Start here", &["run", "sizes", "compare"]),
    ("Test and plan", &["check", "plan", "scenarios", "store-bench"]),
    ("Run a real cluster", &["init", "driver", "node", "nodes", "replay"]),
    ("Look into a cluster", &["leases", "outages", "hot"]),
    ("Manage stored data", &["verify", "backup", "restore", "import"]),
    ("Read and write batches", &["inspect", "decode", "encode"]),
    ("Set up the shell", &["completions", "man"]),
];

/// In the short help.
const MAX_EXAMPLES: usize = 3;

/// Lists the commands below the headings of [`GROUPS`]. clap has only one heading for commands.
pub(crate) fn group_commands(program: Command) -> Command {
    let styles = program.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let names = program.get_subcommands().map(Command::get_name);
    let width = names.map(str::len).max().unwrap_or(0);
    let mut list = String::new();
    for (heading, names) in GROUPS {
        let _ = writeln!(list, "\n{header}{heading}:{header:#}");
        for name in *names {
            let about = program.find_subcommand(name).and_then(Command::get_about);
            let about = about.cloned().unwrap_or_default();
            let _ = writeln!(list, "  {literal}{name:width$}{literal:#}  {about}");
        }
    }
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n{list}\n{header}Options:{header:#}\n{{options}}\n\n\
         `leasehold COMMAND -h` shows the main flags of a command, `--help` all of them."
    );
    program.help_template(template)
}

/// If a command has flags with `hide_short_help`, limits its `-h` to the first sentence of each
/// other flag and to the first examples. `--help` and the manual page keep the full text.
pub(crate) fn shorten(command: Command) -> Command {
    if !command.get_arguments().any(Arg::is_hide_short_help_set) {
        return command;
    }
    let full = command.get_after_help().cloned().unwrap_or_default();
    let mut short = String::new();
    let mut examples = 0;
    for line in full.to_string().lines().take_while(|line| !line.is_empty()) {
        examples += usize::from(line.starts_with("  leasehold"));
        if examples <= MAX_EXAMPLES {
            let _ = writeln!(short, "{line}");
        }
    }
    let name = command.get_name();
    let _ = write!(
        short,
        "\n`leasehold {name} --help` has more flags and details."
    );
    let command = command.after_help(short).after_long_help(full);
    command.mut_args(shorten_flag)
}

fn shorten_flag(flag: Arg) -> Arg {
    let (Some(help), None) = (flag.get_help(), flag.get_long_help()) else {
        return flag;
    };
    let full = help.to_string();
    let (text, default) = full.split_at(full.find(" [default: ").unwrap_or(full.len()));
    let sentence = text.split_once(". ").map_or(text, |(first, _)| first);
    // The manual page has no text for a flag with `hide_short_help`, unless it has a long help.
    flag.help(format!("{sentence}{default}")).long_help(full)
}
