//! The serializer of Apache Ignite 3.1.0 under JMH, against `compact`, on the workload `reference`.
//!
//! `cargo bench --bench ignite` takes four minutes. It needs a JDK and Maven, which downloads
//! Ignite and JMH. Without them, the row of Java says so. It fails unless both write the same
//! bytes.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a benchmark, not a library"
)]

#[allow(dead_code, reason = "the times are means")]
mod support;

use std::fs;
use std::hint::black_box;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use leasehold::{Format, Lease, LeaseBatch, LeaseRef, decode_as, encode};
use leasehold_compare::timing::retain_freed_memory;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::workload::Workload;
use serde::Serialize;
use serde_json::Value;
use sha2::{Digest, Sha256};
use support::{Options, number};
use tempfile::TempDir;

const JAVA_SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/java");

/// Java and Rust take turns this many times, so that a slow minute of the machine affects both.
const TURNS: usize = 5;

/// Five iterations of 1 s to warm up, and two to measure.
const JMH_OPTIONS: &str = "-wi 5 -w 1s -i 2 -r 1s -foe true -rf json -rff results.json";

/// Time for which each function in Rust is repeated in a turn.
const RUST_TIME: Duration = Duration::from_secs(1);

/// The variant that Ignite 3.1.0 writes.
const FORMAT: Format = Format::CompactV1;

const HEADER: [&str; 6] = [
    "from and to",
    "input",
    "encode µs",
    "decode µs",
    "Java / this, encode",
    "Java / this, decode",
];

const JAVA: &str = "Ignite 3.1.0, list of objects";

#[derive(Clone, Copy, Serialize)]
struct Times {
    name: &'static str,
    is_shuffled: bool,
    encode_us: f64,
    decode_us: f64,
}

fn main() {
    let options = Options::from_args();
    let has_java = !options.test && ["mvn", "javac", "java"].into_iter().all(is_installed);
    let java = has_java.then(Java::compile);
    let time = if options.test {
        Duration::ZERO
    } else {
        RUST_TIME
    };
    let mut turns = Vec::new();
    for turn in 1..=TURNS {
        eprintln!("turn {turn} of {TURNS}");
        let mut results = Vec::new();
        for is_shuffled in [false, true] {
            let batch = reference(is_shuffled);
            if let Some(java) = &java {
                results.push(java.measure(&batch, is_shuffled));
            }
            results.extend(measure_rust(&batch, is_shuffled, time));
        }
        turns.push(results);
    }
    let results = means(&turns);
    let mut rows: Vec<_> = results.iter().map(|times| row(times, &results)).collect();
    if !has_java {
        let mut row = vec![String::new(); HEADER.len()];
        row[0] = "Ignite 3.1.0: not measured, it needs a JDK and Maven".to_owned();
        rows.push(row);
    }
    options.print(&HEADER, rows.into_iter(), &serde_json::json!(results));
}

/// The workload `reference`, with its leases in the order in which Java has them.
fn reference(is_shuffled: bool) -> LeaseBatch {
    let batch = Workload::Reference.generate();
    let mut leases: Vec<_> = batch.leases().collect();
    if is_shuffled {
        let mut random = SplitMix64::new(0);
        for last in (1..leases.len()).rev() {
            leases.swap(last, (random.next() % (last as u64 + 1)) as usize);
        }
    }
    LeaseBatch::from_leases(leases).unwrap()
}

/// The mean of each result over all turns.
fn means(turns: &[Vec<Times>]) -> Vec<Times> {
    let mut means = turns[0].clone();
    for (index, mean) in means.iter_mut().enumerate() {
        let results = || turns.iter().map(|turn| turn[index]);
        mean.encode_us = results().map(|times| times.encode_us).sum::<f64>() / TURNS as f64;
        mean.decode_us = results().map(|times| times.decode_us).sum::<f64>() / TURNS as f64;
    }
    means
}

fn row(times: &Times, all: &[Times]) -> Vec<String> {
    let input = if times.is_shuffled {
        "shuffled"
    } else {
        "sorted"
    };
    let mut row = vec![
        times.name.to_owned(),
        input.to_owned(),
        number(times.encode_us, 0),
        number(times.decode_us, 0),
    ];
    let is_rival = |java: &&Times| java.name == JAVA && java.is_shuffled == times.is_shuffled;
    if let Some(java) = all.iter().find(is_rival) {
        row.push(number(java.encode_us / times.encode_us, 1));
        row.push(number(java.decode_us / times.decode_us, 1));
    }
    row.resize(HEADER.len(), String::new());
    row
}

fn is_installed(program: &str) -> bool {
    let result = Command::new(program).arg("--version").output();
    !result.is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

/// The compiled benchmark of Ignite's serializer.
struct Java {
    directory: TempDir,
    class_path: String,
}

impl Java {
    fn compile() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let sources = Path::new(JAVA_SOURCES);
        let class_path = directory.path().join("class-path");
        output_of(
            Command::new("mvn")
                .args(["-B", "-q", "dependency:build-classpath", "-f"])
                .arg(sources)
                .arg(format!("-Dmdep.outputFile={}", class_path.display())),
        );
        let class_path = format!(".:{}", fs::read_to_string(class_path).unwrap());
        let java = Self {
            directory,
            class_path,
        };
        output_of(
            java.tool("javac")
                .args([
                    "-d",
                    ".",
                    "-processor",
                    "org.openjdk.jmh.generators.BenchmarkProcessor",
                ])
                .arg(sources.join("LeaseBatchBenchmark.java")),
        );
        java
    }

    fn tool(&self, name: &str) -> Command {
        let mut command = Command::new(name);
        command
            .current_dir(&self.directory)
            .args(["-cp", &self.class_path]);
        command
    }

    /// The means of JMH. Panics unless Java writes the bytes of `batch`.
    fn measure(&self, batch: &LeaseBatch, is_shuffled: bool) -> Times {
        let log = output_of(
            self.tool("java")
                .arg("org.openjdk.jmh.Main")
                .args(JMH_OPTIONS.split(' '))
                .args(["-p", &format!("shuffled={is_shuffled}")]),
        );

        let bytes = encode(FORMAT, batch).unwrap();
        let digest = format!(
            "{} bytes, {}",
            bytes.len(),
            hex::encode(Sha256::digest(&bytes))
        );
        assert!(
            log.contains(&digest),
            "Java has not written {digest}:\n{log}"
        );

        let results = fs::read_to_string(self.directory.path().join("results.json")).unwrap();
        let results: Vec<Value> = serde_json::from_str(&results).unwrap();
        let mean = |method: &str| {
            let name = format!("bench.LeaseBatchBenchmark.{method}");
            let result = results.iter().find(|result| result["benchmark"] == name);
            result.unwrap()["primaryMetric"]["score"].as_f64().unwrap()
        };
        Times {
            name: JAVA,
            is_shuffled,
            encode_us: mean("encode"),
            decode_us: mean("decode"),
        }
    }
}

/// The means for each form of the leases. They include freeing all that was allocated.
fn measure_rust(batch: &LeaseBatch, is_shuffled: bool, time: Duration) -> Vec<Times> {
    let _heap = retain_freed_memory();
    let borrowed: Vec<LeaseRef<'_>> = batch.leases().collect();
    let owned: Vec<Lease> = batch.owned_leases().collect();
    let bytes = encode(FORMAT, batch).unwrap();
    let write = |batch: &LeaseBatch| encode(FORMAT, batch).unwrap();
    let read = || decode_as(FORMAT, black_box(&bytes)).unwrap().batch;
    let mut results = vec![
        Times {
            name: "leasehold, list of `LeaseRef`",
            is_shuffled,
            encode_us: mean_us(time, || {
                write(&LeaseBatch::from_leases(black_box(&borrowed)).unwrap())
            }),
            decode_us: mean_us(time, || {
                black_box(read().leases().collect::<Vec<_>>());
            }),
        },
        Times {
            name: "leasehold, list of owned `Lease`",
            is_shuffled,
            encode_us: mean_us(time, || {
                write(&LeaseBatch::from_leases(black_box(&owned)).unwrap())
            }),
            decode_us: mean_us(time, || read().owned_leases().collect::<Vec<_>>()),
        },
    ];
    if !is_shuffled {
        results.push(Times {
            name: "leasehold, `LeaseBatch`",
            is_shuffled,
            encode_us: mean_us(time, || write(black_box(batch))),
            decode_us: mean_us(time, read),
        });
    }
    results
}

/// Repeats a function alone for some time, as JMH does. Returns its mean time.
fn mean_us<T>(time: Duration, function: impl Fn() -> T) -> f64 {
    let start = Instant::now();
    let mut calls = 0;
    while calls == 0 || start.elapsed() < time {
        drop(black_box(function()));
        calls += 1;
    }
    start.elapsed().as_secs_f64() * 1e6 / f64::from(calls)
}

fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    let program = command.get_program().display();
    assert!(
        output.status.success(),
        "{program} has failed:\n{text}{errors}"
    );
    text
}
