//! The flags of `run`, `init`, `driver`, `check`, `plan` and `compare` that are settings of a
//! scenario.
//!
//! The settings themselves are defined in other crates, each as a `Key` with a name and a help
//! text. This module decides which command has a flag for which key, and adds these flags to clap
//! at run time.

use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches, Command, value_parser};
use leasehold_metadata::catalog::setting::{Key, Scope};
use leasehold_metadata::catalog::settings::StoreSettings;
use leasehold_scenario::{Scenario, keys};
use leasehold_text::duration;
use serde_json::Value;

use crate::args::input_file::{MAX_SETTINGS_BYTES, read_text};

pub(crate) const HEADING: &str =
    "Settings (a default applies if no file or stored cluster has a value)";

/// The commands that take settings.
pub(crate) const COMMANDS: &[&str] = &["run", "init", "driver", "check", "plan", "compare"];

/// The commands that have a real or simulated store.
const WITH_STORE: &[&str] = &["run", "init", "driver", "check", "plan"];

/// The commands with a simulated network.
const SIMULATIONS: &[&str] = &["check", "plan"];

/// The name of the value of a setting's flag in the help of `command`. The flag has the same name
/// as the setting. `None` if the command has no such flag.
fn value_name(command: &str, key: &Key) -> Option<&'static str> {
    let (value_name, commands): (_, &[_]) = match key.name {
        "tables" | "partitions" | "zones" | "zone-partitions" | "nodes" => ("N", COMMANDS),
        "replicas" => ("N", WITH_STORE),
        "drivers" => ("N", &["run", "check", "plan"]),
        "model" => ("MODEL", COMMANDS),
        "lease-interval" | "max-skew" => ("DURATION", WITH_STORE),
        "snapshot-every" => ("K", COMMANDS),
        "format" => ("FORMAT", WITH_STORE),
        "layout" => ("LAYOUT", WITH_STORE),
        "retain" | "detection" | "replace-after" => ("DURATION", WITH_STORE),
        "history-compaction" => ("WHO", &["init", "driver"]),
        "balance" => ("BY", &["run", "init", "driver", "check"]),
        "network-delay" | "clock-skew" => ("DURATION", SIMULATIONS),
        "store-latency" => ("LATENCY", SIMULATIONS),
        "seed" => ("SEED", &["run"]),
        "requests" => ("N", &["run"]),
        _ => return None,
    };
    commands.contains(&command).then_some(value_name)
}

/// Whether one of the [`COMMANDS`] has a flag for a setting.
pub(crate) fn has_flag(command: &str, key: &Key) -> bool {
    value_name(command, key).is_some()
}

/// The default of a setting, as the help of a command states it.
fn describe_default(command: &str, key: &Key, defaults: &Value) -> String {
    let default = match (command, key.name) {
        ("init" | "driver", "format") => StoreSettings::of_real_cluster().format.to_string(),
        ("plan", "clock-skew") => "all of --max-skew, or 0s with ignite-3".to_owned(),
        (_, "layout") => "delta with columnar, else full".to_owned(),
        _ => key.text(defaults),
    };
    // The default scenario of `check` sets its own small cluster, and chooses most other settings
    // at random, so the usual default seldom applies.
    if command == "check" {
        format!("the scenario's value, or {default}")
    } else {
        default
    }
}

/// Whether a setting has an effect on one of the [`COMMANDS`].
pub(crate) fn affects(key: &Key, command: &str) -> bool {
    match key.scope {
        Scope::Cluster | Scope::Shape => true,
        Scope::Process => command != "compare",
        Scope::StoredWorld => !matches!(command, "init" | "driver"),
        Scope::World => !matches!(command, "init" | "driver" | "compare"),
        Scope::Workload => matches!(command, "run" | "check"),
        Scope::Check => command == "check",
    }
}

/// Whether `-h` shows the flag of a setting.
fn is_main_flag(command: &str, name: &str) -> bool {
    match name {
        "tables" | "partitions" | "nodes" | "replicas" => command != "driver",
        "lease-interval" => true,
        "format" | "layout" => command == "run",
        "max-skew" | "replace-after" => matches!(command, "init" | "driver"),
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
    let flag = |name: &'static str, value: &'static str, help: String| {
        Arg::new(name)
            .long(name)
            .value_name(value)
            .help(help)
            .help_heading(HEADING)
    };
    let help = "TOML file with settings. Its keys have the names of the flags, so `tables = 40` means \
                --tables 40. The file overrides the scenario, and flags override the file";
    let config = flag("config", "FILE", help.to_owned()).value_parser(value_parser!(PathBuf));
    let flags = keys().filter_map(|key| Some((key, value_name(&command_name, key)?)));
    let defaults = serde_json::json!(Scenario::default());
    command.arg(config).args(flags.map(|(key, value_name)| {
        let name = key.name;
        let only = if command_name == "driver" && key.scope == Scope::Shape {
            ". Only with --store memory"
        } else {
            ""
        };
        let default = describe_default(&command_name, key, &defaults);
        let help = format!("{}{only} [default: {default}]", key.help());
        let is_list = matches!(
            (command_name.as_str(), name),
            ("plan", "model") | ("compare", "nodes" | "partitions")
        );
        flag(name, value_name, help)
            .hide_short_help(!is_main_flag(&command_name, name))
            .value_delimiter(is_list.then_some(','))
            .value_parser(move |text: &str| parse_value(key, text))
    }))
}

/// The names and values of the given flags. A list has an entry for each value.
pub(crate) fn given_flags(matches: &ArgMatches) -> Vec<(&'static str, String)> {
    let mut flags = Vec::new();
    for key in keys().filter(|key| COMMANDS.iter().any(|command| has_flag(command, key))) {
        if let Ok(Some(values)) = matches.try_get_many::<String>(key.name) {
            flags.extend(values.map(|value| (key.name, value.clone())));
        }
    }
    flags
}

fn parse_value(key: &Key, text: &str) -> Result<String, String> {
    match key.check(&text.into()) {
        Ok(()) => Ok(text.to_owned()),
        Err(_) if key.name == "store-latency" && is_file_name(text) => read_latency(text),
        Err(error) => Err(error.to_string()),
    }
}

fn is_file_name(latency: &str) -> bool {
    Path::new(latency).exists() || !(latency.contains('=') || duration::parse(latency).is_ok())
}

/// Reads the write latency from a JSON report of `store-bench`, and returns it as a value for
/// `--store-latency`.
fn read_latency(file: &str) -> Result<String, String> {
    let text = read_text(Path::new(file), MAX_SETTINGS_BYTES).map_err(|error| {
        format!("it is not a duration such as 20ms, and can't be read as a file: {error}")
    })?;
    let report: Value = serde_json::from_str(&text).unwrap_or_default();
    match ["p50", "p99", "max"].map(|name| report["write_latency_us"][name].as_u64()) {
        [Some(p50), p99, Some(max)] => {
            // A report of few renewals has no 99th percentile.
            let p99 = p99.unwrap_or(max);
            Ok(format!("p50={p50}us,p99={p99}us,max={max}us"))
        }
        _ => Err(
            "the file has no `write_latency_us`: write it with `leasehold store-bench --json`"
                .to_owned(),
        ),
    }
}
