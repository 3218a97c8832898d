//! A command that refuses timings names values that it accepts.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use crate::support::command::{leasehold, stdout_of};
use crate::support::folders::folder;

const RUN: &str = "run --speed max --for 1s --listen 127.0.0.1:0 --tables 1";

/// Runs a command that must be refused, and then again with each proposal of the error. `file` is
/// the one line of `--config`.
fn follow_advice(folder: &Path, command: &str, flags: &str, file: &str) {
    fs::write(folder.join("my.toml"), file).unwrap();
    let output = leasehold(folder, format!("{command} --config my.toml {flags}").trim());
    let error = output.stderr;
    assert_eq!(output.code, 2, "{command}: {error}");
    let (_, advice) = error.split_once("This works:").expect(&error);
    for proposal in advice.split("Or this:") {
        let mut file: BTreeMap<_, _> = file.split_once(" = ").into_iter().collect();
        let mut command = format!("{command} --config my.toml");
        for line in proposal.lines().map(str::trim) {
            if line.starts_with("--") {
                command += &format!(" {line}");
            } else {
                file.extend(line.split_once(" = "));
            }
        }
        for flag in flags.split(' ').collect::<Vec<_>>().chunks_exact(2) {
            if !command.contains(flag[0]) {
                command += &format!(" {} {}", flag[0], flag[1]);
            }
        }
        let lines: Vec<_> = file
            .iter()
            .map(|(name, value)| format!("{name} = {value}\n"))
            .collect();
        fs::write(folder.join("my.toml"), lines.concat()).unwrap();
        let _ = fs::remove_dir_all(folder.join("new"));
        stdout_of(folder, 0, &command);
    }
}

#[test]
fn each_command_accepts_the_timings_that_it_proposes() {
    let folder = folder();
    let path = folder.path();
    stdout_of(
        path,
        0,
        &format!("{RUN} --data stored --lease-interval 20s"),
    );
    let new = &format!("{RUN} --data new");
    let stored = &format!("{RUN} --data stored");
    let init = "init --data new --tables 1";
    let driver = "driver --store memory --tables 1 --listen 127.0.0.1:0 --for 1ms";
    let check = "check --tables 1 --do resign --seeds 1 --allow-unchecked";
    let plan = "plan --tables 1 --sweep detection=1s..2s:2";
    for (command, flags, file) in [
        (&**new, "--lease-interval 2s", ""),
        (new, "--drivers 2", "network-delay = '1ms..2s'"),
        (stored, "--max-skew 9s", ""),
        (
            init,
            "--lease-interval 1s --detection 5ms",
            "tick = '400ms'",
        ),
        (driver, "--lease-interval 100ms", ""),
        (check, "--replace-after 1ms", "takeover = '9s'"),
        (check, "--model ignite-3 --lease-interval 1s", ""),
        (plan, "--max-skew 1h", ""),
    ] {
        follow_advice(path, command, flags, file);
    }
    // In a forecast, `max-skew` must also cover the clocks.
    let error = leasehold(path, "plan --lease-interval 2s --clock-skew 200ms").stderr;
    assert!(!error.contains("--max-skew 150ms"), "{error}");
    assert!(error.contains("--lease-interval 3750ms"), "{error}");
}

#[test]
fn compare_ignores_any_timings() {
    let folder = folder();
    let path = folder.path();
    let file = "lease-interval = '200ms'\nmax-skew = '1h'\ndetection = '1d'";
    fs::write(path.join("my.toml"), file).unwrap();
    stdout_of(
        path,
        0,
        "compare --tables 1 --partitions 1 --all --config my.toml",
    );
}

#[test]
fn short_help_says_when_leases_are_renewed() {
    let help = stdout_of(folder().path(), 0, "run -h");
    let words: Vec<_> = help.split_whitespace().collect();
    assert!(words.join(" ").contains("renewed at half this interval"));
}
