//! How long each command and each HTTP route takes at a usual size, and at ten times that size.
//! Only for Linux.
//!
//! Each figure is real time: the shortest of 20 rounds, or of as many as begin within half a
//! second. So it includes waiting for the disk, and shows a cached response if the server has one.
//! A change of a running cluster can't be repeated, so it is timed only once, and varies more.
//!
//! `cargo bench --bench commands` takes about four minutes. `-- NAME` runs only the cases or
//! dimensions that contain this text, and `-- --program PATH` times another build of `leasehold`.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a benchmark, not a library"
)]

mod cases;
mod coverage;
mod fixture;
mod program;
#[allow(dead_code, reason = "no figure is a median")]
#[path = "../support/mod.rs"]
mod support;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use cases::{Case, DIMENSIONS, Dimension};
use fixture::Fixture;
use serde_json::json;
use support::{Options, number};

const PROGRAM: &str = env!("CARGO_BIN_EXE_leasehold");

const MAX_ROUNDS: usize = 20;

/// No further round of a case begins after this time.
const TIME_LIMIT: Duration = Duration::from_millis(500);

fn main() {
    let options = Options::from_args();
    let (program, name) = program_and_name();
    if options.test {
        coverage::check(&program);
    }
    let (mut rows, mut results) = (Vec::new(), Vec::new());
    for dimension in DIMENSIONS {
        let cases: Vec<Case> = dimension
            .cases()
            .filter(|case| dimension.name.contains(&name) || case.label().contains(&name))
            .collect();
        if options.test {
            // A test only shows that the cases work, so one size is enough.
            measure(&program, dimension, dimension.test_size, &cases, 1);
            continue;
        }
        let sizes = [dimension.usual_size, 10 * dimension.usual_size];
        let [usual, large] =
            sizes.map(|size| measure(&program, dimension, size, &cases, MAX_ROUNDS));
        let [from, to] = sizes.map(|size| number(size.into(), 0));
        for ((case, usual_ms), large_ms) in cases.iter().zip(usual).zip(large) {
            rows.push(vec![
                format!("`{}`", case.label()),
                format!("{from} → {to} {}", dimension.name),
                number(usual_ms, 1),
                number(large_ms, 1),
                number(large_ms / usual_ms, 1),
            ]);
            results.push(json!({
                "case": case.label(),
                "dimension": dimension.name,
                "sizes": sizes,
                "real_ms": [usual_ms, large_ms],
                "ratio": large_ms / usual_ms,
            }));
        }
    }
    if !options.test {
        assert!(!rows.is_empty(), "no case or dimension contains `{name}`");
        let header = ["case", "size", "usual ms", "tenfold ms", "ratio"];
        options.print(&header, rows.into_iter(), &results.into());
    }
}

/// Reads the program to time, and the text that selects the cases, from the arguments.
fn program_and_name() -> (PathBuf, String) {
    let mut program = PROGRAM.to_owned();
    let mut name = String::new();
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        if argument == "--program" {
            program = arguments.next().unwrap();
        } else if !argument.starts_with('-') {
            name = argument;
        }
    }
    // The program runs in a temporary directory, where a relative path would not work.
    (std::path::absolute(program).unwrap(), name)
}

/// Returns the time of each case at one size, in milliseconds.
fn measure(
    program: &Path,
    dimension: &Dimension,
    size: u32,
    cases: &[Case],
    max_rounds: usize,
) -> Vec<f64> {
    let mut fixture = Fixture::new(program, dimension.cluster, size);
    let mut times = Vec::new();
    for case in cases {
        eprintln!("{size} {}: {}", dimension.name, case.label());
        fixture.prepare(case.setup);
        let rounds = if case.is_change() { 1 } else { max_rounds };
        let start = Instant::now();
        let mut shortest = Duration::MAX;
        for _ in 0..rounds {
            shortest = shortest.min(fixture.time(case));
            if start.elapsed() > TIME_LIMIT {
                break;
            }
        }
        times.push(1e3 * shortest.as_secs_f64());
    }
    times
}
