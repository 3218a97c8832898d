//! Time and memory for reading large listings and a day of small ones, with `leasehold encode` and
//! `leasehold import`.
//!
//! `cargo bench --bench listing`. Only for Linux. Needs 3 GB in the temporary directory.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a benchmark, not a library"
)]

#[allow(dead_code, reason = "the time is real time")]
#[path = "support/process.rs"]
mod process;
#[allow(dead_code, reason = "each command runs once")]
mod support;

use std::error::Error;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use leasehold_format::model::random::SplitMix64;
use serde_json::json;
use support::{Options, number};

const PARTITIONS: u64 = 1_000;
const NODES: u64 = 50;

/// One in this many leases moves from one listing to the next.
const LEASES_PER_MOVE: u64 = 100;

/// A way to print leases.
struct Shape {
    name: &'static str,
    header: &'static str,
    /// The line for a table, a partition, a holder and a start in Unix milliseconds.
    line: fn(u64, u64, u64, u64) -> String,
}

const CSV_WITH_TIMES: Shape = Shape {
    name: "CSV with times",
    header: "table,partition,holder,start,expiration\n",
    line: |table, partition, holder, start| {
        let start = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(start));
        format!("table{table},{partition},node{holder},{start},2026-04-01T00:00:00Z")
    },
};

const CSV: Shape = Shape {
    name: "CSV",
    header: "table,partition,holder\n",
    line: |table, partition, holder, _| format!("table{table},{partition},node{holder}"),
};

const KAFKA: Shape = Shape {
    name: "Kafka",
    header: "",
    line: |table, partition, holder, _| {
        format!(
            "\tTopic: topic{table}\tPartition: {partition}\tLeader: {holder}\tReplicas: {holder}\tIsr: {holder}"
        )
    },
};

const KUBECTL: Shape = Shape {
    name: "kubectl",
    header: "NAMESPACE   NAME              HOLDER   AGE\n",
    line: |table, partition, holder, _| {
        format!("team-{table:<7}lock-{table:04}-{partition:<8}pod-{holder:<5}41d")
    },
};

const ENCODE: &str = "encode --format compact -o batch.bin";
const IMPORT: &str = "import";
const IMPORT_HISTORY: &str = "import --every 1m";

fn main() -> Result<(), Box<dyn Error>> {
    let (mut rows, mut results) = (Vec::new(), Vec::new());
    for (shape, leases, files, command) in [
        (CSV, 1_000_000, 1, ENCODE),
        (CSV_WITH_TIMES, 1_000_000, 1, ENCODE),
        (KAFKA, 1_000_000, 1, ENCODE),
        (KUBECTL, 1_000_000, 1, ENCODE),
        (CSV_WITH_TIMES, 4_000_000, 1, ENCODE),
        (CSV_WITH_TIMES, 1_000_000, 1, IMPORT),
        (KAFKA, 25_000, 1_440, IMPORT_HISTORY),
        (KUBECTL, 25_000, 1_440, IMPORT_HISTORY),
    ] {
        let folder = tempfile::tempdir()?;
        let mut program = Command::new(env!("CARGO_BIN_EXE_leasehold"));
        program.args(command.split(' ')).current_dir(&folder);
        let mut bytes = 0;
        for minute in 0..files {
            let name = format!("{minute:04}.txt");
            bytes += write_listing(&folder.path().join(&name), &shape, leases, minute)?;
            program.arg(name);
        }
        let cost = process::measure(&mut program);
        let command = command.split(' ').next().unwrap();
        rows.push(vec![
            format!("`{command}`, {}", shape.name),
            number(files as f64, 0),
            number(leases as f64, 0),
            number(bytes as f64 / 1e6, 0),
            number(cost.real_seconds, 2),
            number(cost.megabytes, 0),
        ]);
        results.push(json!({
            "command": command,
            "shape": shape.name,
            "files": files,
            "leases": leases,
            "file_bytes": bytes,
            "real_s": cost.real_seconds,
            "megabytes": cost.megabytes,
        }));
    }
    let header = [
        "command and file",
        "files",
        "leases",
        "input MB",
        "real s",
        "memory MB",
    ];
    Options::from_args().print(&header, rows.into_iter(), &results.into());
    Ok(())
}

/// Returns the size of the file.
fn write_listing(
    path: &Path,
    shape: &Shape,
    leases: u64,
    minute: u64,
) -> Result<u64, Box<dyn Error>> {
    let mut out = BufWriter::new(File::create(path)?);
    out.write_all(shape.header.as_bytes())?;
    let mut random = SplitMix64::new(1);
    for index in 0..leases {
        let moves = (minute + index % LEASES_PER_MOVE) / LEASES_PER_MOVE;
        let holder = (random.below(NODES) + moves) % NODES;
        let start = 1_774_000_000_000 + random.below(86_400_000);
        let line = (shape.line)(index / PARTITIONS, index % PARTITIONS, holder, start);
        writeln!(out, "{line}")?;
    }
    let file = out.into_inner()?;
    file.sync_all()?;
    Ok(file.metadata()?.len())
}
