//! `LEASEHOLD_*`: addresses, names and credentials from the environment.
//!
//! clap treats a variable like a given flag. But one environment serves many commands, so a
//! variable is ignored where it would conflict with the command line.

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};

use crate::args::store::StoreChoice;

const PREFIX: &str = "LEASEHOLD_";

/// The flags that select a cluster, in order of precedence. A command that is not one of the
/// [`SERVERS`] uses only the first of them that has a value.
const SOURCES: &[&str] = &["url", "store", "data"];

/// The flags for a token and for TLS. A command that is not one of the [`SERVERS`] needs them only
/// to connect to a `--url`.
const CREDENTIALS: &[&str] = &["token-file", "cert-file", "key-file", "trusted-ca-file"];

/// The flag that allows plain text. It applies to the password of etcd too, so a command uses its
/// variable with any source.
const INSECURE_TRANSPORT: &str = "insecure-transport";

/// Flags that have an environment variable only in the commands that run a server ([`SERVERS`]).
const SERVER_FLAGS: &[&str] = &[
    "listen",
    "driver",
    "name",
    "host",
    "availability-zone",
    "advertise",
    "service-health",
    "cluster-id",
    "reader-token-file",
    "admin-token-file",
    "client-cert-auth",
    "log",
    "log-format",
];

const SERVERS: &[&str] = &["run", "driver", "node"];

/// Commands that also work without an existing cluster. They ignore `LEASEHOLD_URL`,
/// `LEASEHOLD_STORE` and `LEASEHOLD_DATA`, because a variable that was set for other commands must
/// not change what they compute.
const WITHOUT_SOURCE: &[&str] = &[
    "check",
    "plan",
    "compare",
    "decode",
    "inspect",
    "store-bench",
];

/// Lets a command read its flags from environment variables, for example `--url` from
/// `LEASEHOLD_URL`. The help shows the names of the variables, but never their values.
pub(crate) fn add_variables(command: Command) -> Command {
    let name = command.get_name();
    let is_server = SERVERS.contains(&name);
    let has_source = !WITHOUT_SOURCE.contains(&name);
    // The credentials of `import` are for a server of Ignite.
    let has_credentials = name != "import";
    command.mut_args(|flag| {
        let name = long(&flag);
        let is_for_credentials = CREDENTIALS.contains(&name) || name == INSECURE_TRANSPORT;
        let has_variable = (has_credentials && is_for_credentials)
            || (has_source && SOURCES.contains(&name))
            || (is_server && SERVER_FLAGS.contains(&name));
        if !has_variable {
            return flag;
        }
        let variable = format!("{PREFIX}{}", name.to_uppercase().replace('-', "_"));
        // If the flag has a separate text for `--help`, only that text names the variable, to keep
        // `-h` short.
        let flag = match flag
            .get_long_help()
            .map(|help| format!("{help} [env: {variable}]"))
        {
            Some(help) => flag.long_help(help).hide_env(true),
            None => flag.hide_env_values(true),
        };
        flag.env(variable)
    })
}

/// Makes clap ignore the environment variables that are empty, or that conflict with the command
/// line of this process. To find those, it first parses the command line without any variables.
pub(crate) fn remove_unused(program: Command) -> Command {
    if !std::env::vars_os().any(|(name, _)| name.to_string_lossy().starts_with(PREFIX)) {
        return program;
    }
    let keep = |command: Command, used: &[&str]| {
        command.mut_args(|flag| {
            if used.contains(&long(&flag)) {
                flag
            } else {
                flag.env(None)
            }
        })
    };
    let without = program.clone().ignore_errors(true);
    let without = without.mut_subcommands(|command| keep(command, &[]));
    let matches = without.try_get_matches().unwrap_or_default();
    program.mut_subcommands(|command| match matches.subcommand() {
        Some((name, matches)) if name == command.get_name() => {
            let mut built = command.clone();
            built.build();
            keep(command, &used_variables(&built, matches))
        }
        _ => command,
    })
}

/// The names of the flags that take their value from the environment. `matches` is the command
/// line, parsed without environment variables.
fn used_variables<'a>(command: &'a Command, matches: &ArgMatches) -> Vec<&'a str> {
    let (given, others): (Vec<_>, Vec<_>) = command.get_arguments().partition(|flag| {
        matches.ids().any(|id| {
            id == flag.get_id()
                && matches.value_source(id.as_str()) == Some(ValueSource::CommandLine)
        })
    });
    let excludes = |a: &Arg, b: &Arg| command.get_arg_conflicts_with(a).contains(&b);
    let usable = others.into_iter().filter(|flag| {
        let value = flag.get_env().and_then(std::env::var_os);
        let conflicts = |other: &&Arg| excludes(other, flag) || excludes(flag, other);
        value.is_some_and(|value| !value.is_empty()) && !given.iter().any(conflicts)
    });
    let mut used: Vec<_> = usable.map(long).collect();
    if !SERVERS.contains(&command.get_name()) {
        // `LEASEHOLD_STORE` selects a cluster only if it names an etcd. With sled, the data
        // directory selects the cluster.
        let is_etcd = std::env::var(format!("{PREFIX}STORE")).is_ok_and(|store| {
            !matches!(store.parse(), Ok(StoreChoice::Sled | StoreChoice::Memory))
        });
        used.retain(|name| *name != "store" || is_etcd);
        let mut given = given.into_iter().map(long);
        let given = given.find(|name| SOURCES.contains(name));
        let source = given.or(SOURCES.iter().copied().find(|name| used.contains(name)));
        used.retain(|name| {
            *name == INSECURE_TRANSPORT
                || source == Some(if SOURCES.contains(name) { name } else { "url" })
        });
    }
    used
}

fn long(flag: &Arg) -> &str {
    flag.get_long().unwrap_or_default()
}
