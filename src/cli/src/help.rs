//! The list of commands in `leasehold --help`, and which flags the help of a command shows.
//!
//! The texts themselves are the doc comments of the clap types. The functions here rearrange them:
//! they group the commands, shorten `-h`, and hide flags that a command can't use.

use std::fmt::Write;
use std::io;

use clap::builder::StyledStr;
use clap::{Arg, ArgGroup, Command};

use crate::args::settings;
use crate::args::store::ETCD_HEADING;
use crate::output::wrapped_text;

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

/// Maximum number of examples that `-h` shows. `--help` shows all of them.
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

/// Hides the flags that a command can't use, and the examples with them. It still parses these
/// flags, so that its error can say why they don't work.
pub(crate) fn hide_unusable(command: Command) -> Command {
    let name = command.get_name().to_owned();
    let has_etcd = cfg!(feature = "etcd") && name != "run";
    let command = command.mut_args(|flag| {
        let is_unusable = match flag.get_long() {
            Some("allow-faults") => name == "driver",
            Some("model") => name == "driver" || name == "init",
            _ => flag.get_help_heading() == Some(ETCD_HEADING) && !has_etcd,
        };
        if is_unusable { flag.hide(true) } else { flag }
    });
    match command.get_after_help().filter(|_| !has_etcd) {
        Some(examples) => {
            let examples = without_etcd_examples(&examples.to_string());
            command.after_help(examples)
        }
        None => command,
    }
}

fn without_etcd_examples(examples: &str) -> String {
    let mut kept = Vec::new();
    let mut continues_dropped = false;
    for line in examples.lines() {
        let is_dropped = continues_dropped || line.contains("--store etcd");
        continues_dropped = is_dropped && line.ends_with('\\');
        if !is_dropped {
            kept.push(line);
        }
    }
    kept.join("\n")
}

/// Shortens `run --help`. It only names the flags for tokens and TLS, which few simulations need,
/// and has only the first sentence of most settings. The manual page keeps the full text.
pub(crate) fn abridge_run(program: Command) -> Command {
    const NAMED: [&str; 8] = [
        "token-file",
        "reader-token-file",
        "admin-token-file",
        "cert-file",
        "key-file",
        "trusted-ca-file",
        "client-cert-auth",
        "insecure-transport",
    ];
    program.mut_subcommand("run", |run| {
        let note = wrapped_text(&format!(
            "To serve other machines, use --{}. The manual page has details on these flags and on the \
             settings: see `leasehold man --help`.",
            NAMED.join(", --")
        ));
        let examples = run.get_after_long_help().cloned().unwrap_or_default();
        run.after_long_help(format!("{note}\n\n{examples}"))
            .mut_args(|flag| match flag.get_long() {
                Some(name) if NAMED.contains(&name) => flag.hide(true),
                // These two settings keep their full help, because the sentences after the first
                // one list the possible values.
                Some("balance" | "layout") => flag,
                _ if flag.get_help_heading() == Some(settings::HEADING) => flag.long_help(None),
                _ => flag,
            })
    })
}

/// Prints a help without the empty lines that clap puts between the flags.
pub(crate) fn print_compact(help: &StyledStr) -> io::Result<()> {
    /// The indentation of the description of a flag.
    const DESCRIPTION: &str = "          ";
    let help = help.ansi().to_string();
    let mut compact = String::new();
    let mut previous = "";
    let mut lines = help.lines().peekable();
    while let Some(line) = lines.next() {
        let is_between_flags = line.trim().is_empty()
            && previous.starts_with(DESCRIPTION)
            && lines.peek().is_some_and(|next| next.starts_with(' '));
        if !is_between_flags {
            let _ = writeln!(compact, "{line}");
        }
        previous = line;
    }
    // Print through clap, because it removes the colour codes if the output does not support them.
    Command::new("leasehold")
        .override_help(compact)
        .print_help()
}

/// A copy of a command without its hidden flags, for generating completion scripts, which would
/// otherwise offer these flags.
pub(crate) fn without_hidden(command: &Command) -> Command {
    let flags: Vec<_> = command
        .get_arguments()
        .filter(|flag| !flag.is_hide_set())
        .collect();
    let groups = command.get_groups().map(|group| {
        let is_shown = |id: &&clap::Id| flags.iter().any(|flag| flag.get_id() == *id);
        ArgGroup::new(group.get_id()).args(group.get_args().filter(is_shown))
    });
    let mut shown = Command::new(command.get_name().to_owned())
        .about(command.get_about().cloned().unwrap_or_default())
        .visible_aliases(command.get_visible_aliases().map(str::to_owned))
        .groups(groups)
        .args(flags.iter().copied())
        .subcommands(command.get_subcommands().map(without_hidden));
    if let Some(version) = command.get_version() {
        shown = shown.version(version.to_owned()).propagate_version(true);
    }
    shown
}
