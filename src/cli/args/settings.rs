//! The flags of `run`, `driver`, `check`, `plan` and `compare` that are settings of a scenario.

use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches, Command, value_parser};
use serde_json::Value;

use crate::cli::input::{MAX_SETTINGS_BYTES, read_text};
use crate::sim::settings::{Origin, Settings};

/// The commands that take settings.
pub(crate) const COMMANDS: &[&str] = &["run", "driver", "check", "plan", "compare"];
const SIMULATED: &[&str] = &["run", "check", "plan", "compare"];
const WITH_STORE: &[&str] = &["run", "driver", "check", "plan"];
const SIMULATIONS: &[&str] = &["check", "plan"];
const RUN: &[&str] = &["run"];

const HEADING: &str = "Settings (a default applies if no file or stored cluster has a value)";

/// Name of the setting, name of its value, commands, and help.
#[rustfmt::skip]
const FLAGS: &[(&str, &str, &[&str], &str)] = &[
    ("model", "MODEL", SIMULATED,
        "Whose placement driver is simulated: leasehold or ignite-3, which has other defaults. `plan` shows \
         ignite-3,leasehold side by side [default: leasehold]"),
    ("tables", "N", COMMANDS, "Number of tables [default: 1000]"),
    ("partitions", "N", COMMANDS, "Partitions per table [default: 25]"),
    ("zones", "N", COMMANDS,
        "Number of zones. With ignite-3, --tables then counts only tables with leases of their own, by default \
         none [default: 0]"),
    ("zone-partitions", "N", COMMANDS, "Partitions per zone [default: 25]"),
    ("nodes", "N", SIMULATED, "Number of nodes [default: 3]"),
    ("nodes", "N", &["driver"],
     "Minimum number of nodes. More can join. While fewer are connected, a driver that becomes \
      active waits 6 s before it publishes new leases [default: 3]"),
    ("replicas", "N", COMMANDS, "Replicas per partition. At most the number of nodes [default: 3]"),
    ("drivers", "N", SIMULATED, "Number of placement drivers. One is active, the others are on standby [default: 1]"),
    ("lease-interval", "DURATION", COMMANDS,
        "Duration of a lease. Leases are renewed when half of it has passed [default: 5s]"),
    ("max-skew", "DURATION", COMMANDS, "Maximum clock skew. No two clocks of the cluster may differ by more [default: 500ms]"),
    ("detection", "DURATION", WITH_STORE,
        "Time until a node that is down leaves the topology [default: 1s; with ignite-3 23s or more, by --nodes]"),
    ("format", "FORMAT", WITH_STORE,
        "Format of new batches. One of naive, compact-v1-tables-only, compact-v1, compact-v2 or columnar [default: columnar]"),
    ("layout", "LAYOUT", WITH_STORE,
        "Layout: full or delta. With full each batch is stored as a snapshot, with delta most are deltas [default: delta]"),
    ("snapshot-every", "K", COMMANDS, "In the layout delta: write a snapshot in place of the Kth delta. Successive renewals without changes count as one [default: 64]"),
    ("retain", "DURATION", WITH_STORE, "Keep the history of the leases for this cluster time [default: 10m]"),
    ("store-latency", "LATENCY", SIMULATIONS,
        "Time of a write: 20ms, or p50=5ms,p99=200ms,max=1s, or a file from `store-bench --json` [default: 1ms]"),
    ("network-delay", "DURATION", SIMULATIONS, "Delay of a message, one way, or a range [default: 200us..2ms]"),
    ("clock-skew", "DURATION", SIMULATIONS,
        "Largest actual difference between the clocks [default: 0s; in `plan` for leasehold, all that --max-skew \
         allows]"),
    ("seed", "SEED", RUN, "Seed of the random numbers [default: 1]"),
    ("requests", "N", RUN,
        "Simulated client requests per second of cluster time. `leasehold hot` shows their cost [default: 0]"),
    ("balance", "BY", &["run", "driver", "check"], "What leases move for: count (even shares), load or off [default: count]"),
];

/// Whether `-h` shows the flag of a setting.
fn is_main_flag(command: &str, name: &str) -> bool {
    match name {
        "tables" | "partitions" | "nodes" | "replicas" | "lease-interval" => true,
        "format" | "layout" => command == "run",
        "max-skew" => command == "driver",
        "model" | "store-latency" => command == "plan",
        _ => false,
    }
}

/// Adds `--config` and the flags for settings to a command that takes them.
pub(crate) fn add_flags(command: Command) -> Command {
    let command_name = command.get_name().to_owned();
    if !COMMANDS.contains(&&*command_name) {
        return command;
    }
    let flag = |name: &'static str, value: &'static str, help: &'static str| {
        Arg::new(name)
            .long(name)
            .value_name(value)
            .help(help)
            .help_heading(HEADING)
    };
    let help = "TOML file with settings. The flag --x V is the key x = V. It overrides the scenario, and flags \
                override it";
    let config = flag("config", "FILE", help).value_parser(value_parser!(PathBuf));
    let flags = FLAGS
        .iter()
        .filter(|(_, _, commands, _)| commands.contains(&&*command_name));
    command
        .arg(config)
        .args(flags.map(|&(name, value, _, help)| {
            let is_list = command_name == "plan" && name == "model";
            flag(name, value, help)
                .hide_short_help(!is_main_flag(&command_name, name))
                .value_delimiter(is_list.then_some(','))
                .value_parser(move |text: &str| parse_value(name, text))
        }))
}

/// The names and values of the given flags. A list has an entry for each value.
pub(crate) fn given_flags(matches: &ArgMatches) -> Vec<(&'static str, String)> {
    let mut names: Vec<_> = FLAGS.iter().map(|&(name, ..)| name).collect();
    names.dedup();
    let flags = names.into_iter().flat_map(|name| {
        let values = matches.try_get_many::<String>(name).unwrap_or_default();
        values
            .into_iter()
            .flatten()
            .map(move |value| (name, value.clone()))
    });
    flags.collect()
}

fn parse_value(name: &str, text: &str) -> Result<String, String> {
    match Settings::default().set(name, text, Origin::Flag) {
        Ok(()) => Ok(text.to_owned()),
        Err(_) if name == "store-latency" && is_file_name(text) => read_latency(text),
        Err(error) => Err(error.to_string()),
    }
}

fn is_file_name(latency: &str) -> bool {
    Path::new(latency).exists()
        || !(latency.contains('=') || humantime::parse_duration(latency).is_ok())
}

/// The percentiles in a report of `store-bench`.
fn read_latency(file: &str) -> Result<String, String> {
    let text = read_text(Path::new(file), MAX_SETTINGS_BYTES).map_err(|error| {
        format!("it is no duration, such as 20ms, and can't be read as a file: {error}")
    })?;
    let report: Value = serde_json::from_str(&text).unwrap_or_default();
    match ["p50", "p99", "max"].map(|name| report["write_latency_us"][name].as_u64()) {
        [Some(p50), Some(p99), Some(max)] => Ok(format!("p50={p50}us,p99={p99}us,max={max}us")),
        _ => Err(
            "the file has no `write_latency_us`: write it with `leasehold store-bench --json`"
                .to_owned(),
        ),
    }
}
