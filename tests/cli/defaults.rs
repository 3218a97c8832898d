//! `run`, `plan`, `check` and `compare` have one set of defaults, and their help states it.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use leasehold_test_util::wait_until;
use serde_json::{Value, json};

use crate::support::background::BackgroundProcess;
use crate::support::command::{command, json_of, leasehold, stdout_of};
use crate::support::flags::SLOW_STORE;
use crate::support::folders::folder;

const RUN: &str = "run --speed max --listen 127.0.0.1:0 --json";

/// The commands whose defaults are typed. The scenario `empty.toml` has only a duration.
const COMMANDS: [&str; 5] = [
    "run --speed max --listen 127.0.0.1:0 --json --for 6s",
    "plan --json",
    "check empty.toml --json",
    "compare --steps --json",
    "compare --json",
];

/// Each flag of a command with the default that its help states, except for the flags that the
/// command line has.
fn stated_defaults(command: &str) -> Vec<String> {
    let words: Vec<_> = command.split(' ').collect();
    let help = stdout_of(".", 0, &format!("{} --help", words[0]));
    let mut defaults = Vec::new();
    for entry in help.split("\n      --").skip(1) {
        let entry = entry.split_whitespace().collect::<Vec<_>>().join(" ");
        let flag = format!("--{}", entry.split(' ').next().unwrap());
        let Some((_, default)) = entry.split_once("[default: ") else {
            continue;
        };
        let (default, _) = default.split_once(']').unwrap();
        let value = match default.trim_start_matches("the scenario's value, or ") {
            "delta with columnar, else full" => "full",
            "all of --max-skew, or 0s with ignite-3" => "500ms",
            "etcd's 1.5MiB, or no limit with ignite-3" => "1.5MiB",
            "etcd's 2GiB, or no limit with ignite-3" => "2GiB",
            "0.1 % of the leases" => "25",
            value => value,
        };
        // The other descriptions name no single value, such as "the number of CPU cores".
        if !value.contains(' ') && !words.contains(&flag.as_str()) {
            defaults.push(format!("{flag} {value}"));
        }
    }
    assert!(defaults.len() > 10, "{help}");
    defaults
}

/// Removes what depends on the machine or on the date, and the list of the settings that were not
/// typed.
fn remove_variable_fields(value: &mut Value, is_measured: &dyn Fn(&str) -> bool) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| name != "assumed" && !is_measured(name));
            for field in fields.values_mut() {
                remove_variable_fields(field, is_measured);
            }
        }
        Value::Array(items) => {
            for item in items {
                remove_variable_fields(item, is_measured);
            }
        }
        _ => {}
    }
}

/// The results of a command in a new folder.
fn results(command: &str) -> Value {
    let folder = folder();
    fs::write(folder.path().join("empty.toml"), "duration = '6s'").unwrap();
    let mut report = json_of(folder.path(), 0, command);
    if command.starts_with("run") {
        let stored = &report["stored"];
        return json!({
            "stored_as": stored["stored_as"],
            "batches": stored["rows"],
            "renewal_bytes": stored["bytes_by_purpose"]["renewals"],
            "table_bytes": stored["bytes_by_purpose"]["tables"],
            "served": report["served"],
            "outages": report["outages"],
        });
    }
    remove_variable_fields(&mut report, &|name| {
        if command.starts_with("compare") {
            [
                "encode", "decode", "copy", "rounds", "date", "busy", "faults", "_us", "_ns",
            ]
            .iter()
            .any(|part| name.contains(part))
        } else {
            ["real_us", "time_ms"].contains(&name)
        }
    });
    report
}

#[test]
fn typing_all_defaults_changes_no_result() {
    // The last command measures times for seconds.
    for command in &COMMANDS[..4] {
        let flags = stated_defaults(command).join(" ");
        let typed = format!("{command} {flags}");
        assert_eq!(results(&typed), results(command), "{typed}");
    }
}

/// Splits the flags in two by each bit of their indexes. For any two flags, one of these halves
/// has the first but not the second.
fn halves(flags: &[String]) -> Vec<String> {
    let mut halves = Vec::new();
    for bit in 0..flags.len().next_power_of_two().ilog2() {
        let mut pair = [Vec::new(), Vec::new()];
        for (index, flag) in flags.iter().enumerate() {
            pair[(index >> bit) & 1].push(flag.as_str());
        }
        halves.extend(pair.map(|half| half.join(" ")));
    }
    halves
}

/// A typed flag could change the default of another one, which does not show if both are typed.
#[test]
#[ignore = "slow"]
fn typing_some_defaults_changes_no_result() {
    for command in COMMANDS {
        let expected = results(command);
        for flags in halves(&stated_defaults(command)) {
            let typed = format!("{command} {flags}");
            assert_eq!(results(&typed), expected, "{typed}");
        }
    }
}

#[test]
fn simulations_store_whole_compact_batches() {
    let folder = folder();
    let path = folder.path();
    fs::write(path.join("my.toml"), "tables = 2\nduration = '6s'").unwrap();
    for flags in ["--tables 2 --for 6s", "my.toml", "my.toml --layout full"] {
        let summary = json_of(path, 0, &format!("{RUN} --store memory {flags}"));
        assert_eq!(
            summary["stored"]["stored_as"],
            json!(["compact"]),
            "{flags}"
        );
    }
    for command in [
        &format!("plan --tables 2 {SLOW_STORE}"),
        &format!("plan my.toml {SLOW_STORE}"),
        "check my.toml",
    ] {
        let report = json_of(path, 0, &format!("{command} --json"));
        let values = &report["settings"]["values"];
        assert_eq!(values["format"], "compact", "{command}");
        assert_eq!(values["layout"], "full", "{command}");
    }
    let forecast = stdout_of(path, 0, "plan --tables 2");
    assert!(forecast.contains("As columnar with deltas, the default of real clusters"));
}

#[test]
fn real_cluster_stores_deltas_unless_another_format_is_given() {
    let folder = folder();
    for (flags, expected) in [
        ("--data a", "stored as columnar with deltas\n"),
        ("--data b --layout full", "stored as columnar\n"),
        ("--data c --format compact", "stored as compact\n"),
        (
            "--data d --snapshot-every 8",
            "stored as columnar with deltas\n",
        ),
        (
            "--data a --change-cluster --format compact",
            "stored as compact\n",
        ),
    ] {
        let output = stdout_of(folder.path(), 0, &format!("init --tables 2 {flags}"));
        assert!(output.contains(expected), "{flags}: {output}");
    }
}

#[test]
fn format_has_the_same_layout_in_each_built_in_scenario() {
    for scenario in json_of(".", 0, "scenarios --json").as_array().unwrap() {
        let name = scenario["name"].as_str().unwrap();
        let folder = folder();
        for (format, layout) in [("compact", "full"), ("columnar", "delta")] {
            // The saved scenario has the settings after any random ones are drawn. It is written
            // before the run.
            let check = format!("check {name} --format {format} --replay 1 --save {format}.toml");
            let file = folder.path().join(format!("{format}.toml"));
            let _process =
                BackgroundProcess::start(command(folder.path(), &check).stdout(Stdio::null()));
            wait_until("the scenario is saved", || file.exists());
            let saved = fs::read_to_string(file).unwrap();
            assert!(saved.contains(&format!("layout = \"{layout}\"")), "{check}");
        }
    }
}

#[test]
fn setting_without_an_effect_is_refused_or_named() {
    let folder = folder();
    let path = folder.path();
    let run = format!("{RUN} --store memory --for 1s");
    for command in [run.as_str(), "plan", "check steady --for 10s"] {
        let command = format!("{command} --tables 2");
        let refused = leasehold(path, &format!("{command} --zone-partitions 8"));
        assert_eq!(refused.code, 2, "{command}");
        fs::write(path.join("unused.toml"), "zone-partitions = 8").unwrap();
        let output = leasehold(path, &format!("{command} --config unused.toml"));
        let warning = output.stderr;
        assert_eq!(output.code, 0, "{warning}");
        assert!(
            warning.contains("`zone-partitions` has no effect"),
            "{command}: {warning}"
        );
    }
}

#[test]
fn built_in_scenario_keeps_its_expectations_unless_a_flag_changes_it() {
    let path = Path::new(".");
    let same = json_of(
        path,
        0,
        "check slow-store --json --nodes 3 --format compact --for 5m",
    );
    assert_eq!(same["expectations"].as_array().unwrap().len(), 2);
    let changed = leasehold(path, "check slow-store --nodes 4");
    assert!(
        changed
            .stderr
            .contains("expectations of slow-store are not checked")
    );
}
