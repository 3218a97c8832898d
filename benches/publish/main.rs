//! Measures all tables and charts of docs/BENCHMARKS.md, stores the results in
//! docs/benchmarks.json, and writes them into that document and the README. Also takes the README's
//! picture of the dashboard. Only for Linux.
//!
//! ```sh
//! # Measure everything, which takes up to an hour on a quiet machine.
//! cargo bench --features etcd --bench publish
//! # Measure only these tables, and keep the others.
//! cargo bench --features etcd --bench publish -- formats sweep
//! # Write the documents from the stored results.
//! cargo bench --features etcd --bench publish -- --stored
//! # Check that the documents have the stored results.
//! cargo test --features etcd --bench publish
//! ```
//!
//! It needs protoc, etcd, curl, jq, GNU time, chromium and chromedriver, and for Ignite's times a
//! JDK and Maven.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    reason = "a benchmark, not a library"
)]

mod document;
mod measurement;
mod table;

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use measurement::{ALL, Origin, Outputs, PICTURE};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const DOCUMENTS: [&str; 2] = ["README.md", "docs/BENCHMARKS.md"];
const RESULTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/benchmarks.json");

/// The measurements that also draw a chart of their name.
const CHARTS: [&str; 2] = ["formats", "scale"];

fn main() -> ExitCode {
    let (flags, names): (Vec<_>, Vec<_>) = std::env::args()
        .skip(1)
        .partition(|argument| argument.starts_with('-'));
    let has_flag = |flag: &str| flags.iter().any(|given| given == flag);
    let mut outputs: Outputs = serde_json::from_slice(&fs::read(RESULTS).unwrap()).unwrap();
    // This comes first, so that `cargo test` also checks that the origin can be read.
    let origin = Origin::current();
    // `cargo test` does not pass this flag.
    if !has_flag("--bench") {
        return check_documents(&outputs);
    }
    let known = ALL.map(|(name, _)| name);
    if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
        eprintln!(
            "error: there is no measurement `{name}`: choose from {}",
            known.join(", ")
        );
        return ExitCode::from(2);
    }
    let mut failed = Vec::new();
    if !has_flag("--stored") {
        failed = measure(&names, &origin, &mut outputs);
    }
    if !failed.is_empty() {
        let failed = failed.join(" ");
        eprintln!("error: these have failed, and keep their earlier results: {failed}");
    }
    for name in DOCUMENTS {
        let path = Path::new(ROOT).join(name);
        let document = fs::read_to_string(&path).unwrap();
        fs::write(path, document::fill(&document, &outputs)).unwrap();
        println!("{name} has the results of docs/benchmarks.json");
    }
    ExitCode::from(u8::from(!failed.is_empty()))
}

/// Runs the measurements with these names, or all, and stores their outputs and charts. Returns
/// those that have failed.
fn measure(names: &[String], origin: &Origin, outputs: &mut Outputs) -> Vec<&'static str> {
    let mut selected = ALL.to_vec();
    selected.retain(|(name, _)| names.is_empty() || names.iter().any(|given| given == name));
    let (mut charts, mut failed) = (Vec::new(), Vec::new());
    for (index, (name, measurement)) in selected.iter().enumerate() {
        eprintln!(
            "\n== {} of {}: {}",
            index + 1,
            selected.len(),
            measurement.command()
        );
        let Some(output) = measurement.run(origin) else {
            failed.push(*name);
            continue;
        };
        outputs.insert((*name).to_owned(), output);
        if CHARTS.contains(name) {
            let temporary = Path::new(env!("CARGO_TARGET_TMPDIR"));
            charts.push(temporary.with_file_name(format!("{name}.svg")));
        } else if *name == PICTURE {
            charts.push(Path::new(ROOT).join("target/dashboard-light.png"));
        }
    }
    // Only now, because a changed file would change the commit that the later benchmarks are built
    // with.
    fs::write(
        RESULTS,
        serde_json::to_string_pretty(outputs).unwrap() + "\n",
    )
    .unwrap();
    for chart in charts {
        let published = Path::new(ROOT)
            .join("docs")
            .join(chart.file_name().unwrap());
        fs::copy(chart, published).unwrap();
    }
    failed
}

fn check_documents(outputs: &Outputs) -> ExitCode {
    for (name, measurement) in ALL {
        assert_eq!(
            outputs[name].command,
            measurement.command(),
            "measure `{name}` again"
        );
    }
    for name in DOCUMENTS {
        let document = fs::read_to_string(Path::new(ROOT).join(name)).unwrap();
        if document::fill(&document, outputs) != document {
            eprintln!(
                "error: {name} differs from docs/benchmarks.json: run \
                 `cargo bench --features etcd --bench publish -- --stored`"
            );
            return ExitCode::FAILURE;
        }
        println!("{name} has the results of docs/benchmarks.json: ok");
    }
    ExitCode::SUCCESS
}
