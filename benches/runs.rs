//! CPU time, memory and disk of whole runs at full speed, and of checks. Only for Linux.
//!
//! `cargo bench --bench runs` takes about four minutes, 3 GB of memory, and 2 GB in the temporary
//! directory. `-- --baseline PROGRAM` also runs another build of `leasehold`, and compares.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a benchmark, not a library"
)]

#[path = "support/process.rs"]
mod process;
mod support;

use std::process::Command;

use leasehold_stores::sled::disk_size;
use process::{Cost, measure};
use serde_json::json;
use support::{Options, median, number};

const PROGRAM: &str = env!("CARGO_BIN_EXE_leasehold");

/// The commands, and how often each is run. A `run` gets `--speed max`.
const COMMANDS: [(&str, usize); 7] = [
    ("run --for 1d --format columnar", 3),
    ("run --for 3d --format columnar", 3),
    ("run --for 1h --format compact", 3),
    ("run --for 30m --format naive", 1),
    (
        "run --for 10m --format columnar --store memory --tables 400000 --nodes 1000",
        1,
    ),
    ("check day --jobs 1", 1),
    ("check --seeds 1000", 1),
];

/// A test only shows that the measurement works.
const TEST_COMMANDS: [(&str, usize); 1] = [("run --for 1m --tables 10", 1)];

fn main() {
    let options = Options::from_args();
    let baseline = std::env::args()
        .skip_while(|argument| argument != "--baseline")
        .nth(1);
    let commands: &[_] = if options.test {
        &TEST_COMMANDS
    } else {
        &COMMANDS
    };
    let (mut rows, mut results) = (Vec::new(), Vec::new());
    for &(arguments, rounds) in commands {
        let (mut runs, mut ratios) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            let (cost, disk_bytes) = run(PROGRAM, arguments);
            runs.push((cost, disk_bytes));
            if let Some(baseline) = &baseline {
                ratios.push(cost.seconds / run(baseline, arguments).0.seconds);
            }
        }
        runs.sort_by(|(a, _), (b, _)| a.seconds.total_cmp(&b.seconds));
        let (cost, disk_bytes) = runs[rounds / 2];
        let ratio = baseline.is_some().then(|| median(&mut ratios));
        let written_bytes = disk_bytes.map(|_| cost.written_bytes);
        let megabytes =
            |bytes: Option<f64>| bytes.map_or(String::new(), |bytes| number(bytes / 1e6, 0));
        let mut row = vec![
            format!("`{arguments}`"),
            number(cost.seconds, 1),
            number(cost.real_seconds, 1),
            number(cost.megabytes, 0),
            megabytes(written_bytes),
            megabytes(disk_bytes),
        ];
        row.extend(ratio.map(|ratio| number(ratio, 2)));
        rows.push(row);
        results.push(json!({
            "command": arguments,
            "cpu_s": cost.seconds,
            "real_s": cost.real_seconds,
            "megabytes": cost.megabytes,
            "written_bytes": written_bytes,
            "disk_bytes": disk_bytes,
            "cpu_of_baseline": ratio,
        }));
    }
    let mut header = vec![
        "command",
        "CPU s",
        "real s",
        "memory MB",
        "written MB",
        "on disk MB",
    ];
    if baseline.is_some() {
        header.push("CPU / baseline");
    }
    options.print(&header, rows.into_iter(), &results.into());
}

/// Runs a command in a new directory. Also returns the size of its store in bytes, if it has one on
/// disk.
fn run(program: &str, arguments: &str) -> (Cost, Option<f64>) {
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new(program);
    command.args(arguments.split(' ')).current_dir(&directory);
    if arguments.starts_with("run") {
        command.args(["--speed", "max", "--listen", "127.0.0.1:0"]);
    }
    let cost = measure(&mut command);
    let disk_bytes = disk_size(&directory.path().join("leasehold-data/store"));
    (cost, disk_bytes.ok().map(|bytes| bytes as f64))
}
