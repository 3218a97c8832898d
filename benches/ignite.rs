//! The serializer of Apache Ignite 3.1.0 under JMH, against `compact`, on the workload `reference`.
//!
//! `cargo bench --bench ignite` takes a minute. It needs a JDK and Maven, which downloads Ignite and JMH. Without them, the
//! row of Java says so. It fails unless both write the same bytes.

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

use leasehold::{Format, Lease, LeaseBatch, decode_as, encode};
use leasehold_compare::timing::retain_freed_memory;
use leasehold_format::model::workload::Workload;
use serde::Serialize;
use serde_json::Value;
use sha2::{Digest, Sha256};
use support::{Options, number};

const JAVA_SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/java");

/// Five iterations of 2 s to warm up, and five to measure.
const JMH_OPTIONS: &str = "-wi 5 -w 2s -i 5 -r 2s -foe true -rf json -rff results.json";

/// Time for which each function in Rust is repeated.
const RUST_TIME: Duration = Duration::from_secs(5);

/// The variant that Ignite 3.1.0 writes.
const FORMAT: Format = Format::CompactV1;

const HEADER: [&str; 5] = [
    "",
    "encode µs",
    "decode µs",
    "Java / this, encode",
    "Java / this, decode",
];

#[derive(Clone, Copy, Serialize)]
struct Times {
    encode_us: f64,
    decode_us: f64,
}

fn main() {
    let options = Options::from_args();
    let has_java = !options.test && ["mvn", "javac", "java"].into_iter().all(is_installed);
    let java = has_java.then(measure_java);
    let [with_objects, with_rows] = measure_rust(if options.test {
        Duration::ZERO
    } else {
        RUST_TIME
    });
    let row = |name: &str, times: Times| {
        let ratios = java.map(|java| {
            [
                java.encode_us / times.encode_us,
                java.decode_us / times.decode_us,
            ]
        });
        let mut row = vec![
            name.to_owned(),
            number(times.encode_us, 0),
            number(times.decode_us, 0),
        ];
        row.extend(ratios.map_or_else(Default::default, |ratios| {
            ratios.map(|ratio| number(ratio, 1))
        }));
        row
    };
    let java_row = match java {
        Some(times) => row("Ignite 3.1.0", times),
        None => [
            "Ignite 3.1.0: not measured, it needs a JDK and Maven",
            "",
            "",
            "",
            "",
        ]
        .map(str::to_owned)
        .to_vec(),
    };
    let rows = [
        java_row,
        row("`compact`, from and to owned `Lease` values", with_objects),
        row("`compact`, from and to sorted rows", with_rows),
    ];
    let json =
        serde_json::json!({"java": java, "with_objects": with_objects, "with_rows": with_rows});
    options.print(&HEADER, rows.into_iter(), &json);
}

fn is_installed(program: &str) -> bool {
    let result = Command::new(program).arg("--version").output();
    !result.is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

/// The means of JMH.
fn measure_java() -> Times {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let sources = Path::new(JAVA_SOURCES);
    let class_path = directory.join("class-path");
    output_of(
        Command::new("mvn")
            .args(["-B", "-q", "dependency:build-classpath", "-f"])
            .arg(sources)
            .arg(format!("-Dmdep.outputFile={}", class_path.display())),
    );
    let class_path = format!(".:{}", fs::read_to_string(class_path).unwrap());
    let tool = |name: &str| {
        let mut command = Command::new(name);
        command.current_dir(directory).args(["-cp", &class_path]);
        command
    };
    output_of(
        tool("javac")
            .args([
                "-d",
                ".",
                "-processor",
                "org.openjdk.jmh.generators.BenchmarkProcessor",
            ])
            .arg(sources.join("LeaseBatchBenchmark.java")),
    );
    let log = output_of(
        tool("java")
            .arg("org.openjdk.jmh.Main")
            .args(JMH_OPTIONS.split(' ')),
    );

    let bytes = encode(FORMAT, &Workload::Reference.generate()).unwrap();
    let digest = format!(
        "{} bytes, {}",
        bytes.len(),
        hex::encode(Sha256::digest(&bytes))
    );
    assert!(
        log.contains(&digest),
        "Java has not written {digest}:\n{log}"
    );

    let results = fs::read_to_string(directory.join("results.json")).unwrap();
    let results: Vec<Value> = serde_json::from_str(&results).unwrap();
    let mean = |method: &str| {
        let name = format!("bench.LeaseBatchBenchmark.{method}");
        let result = results.iter().find(|result| result["benchmark"] == name);
        result.unwrap()["primaryMetric"]["score"].as_f64().unwrap()
    };
    Times {
        encode_us: mean("encode"),
        decode_us: mean("decode"),
    }
}

/// The means with objects and with rows.
fn measure_rust(time: Duration) -> [Times; 2] {
    let _heap = retain_freed_memory();
    let batch = Workload::Reference.generate();
    let leases: Vec<Lease> = batch.leases().collect();
    let bytes = encode(FORMAT, &batch).unwrap();
    let decode = || decode_as(FORMAT, black_box(&bytes)).unwrap().batch;
    let with_objects = Times {
        encode_us: mean_us(time, || {
            encode(
                FORMAT,
                &LeaseBatch::from_leases(black_box(&leases)).unwrap(),
            )
        }),
        decode_us: mean_us(time, || decode().leases().collect::<Vec<_>>()),
    };
    let with_rows = Times {
        encode_us: mean_us(time, || encode(FORMAT, black_box(&batch))),
        decode_us: mean_us(time, decode),
    };
    [with_objects, with_rows]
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
