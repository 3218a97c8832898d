//! How CPU time and memory grow with the numbers of leases and nodes. Runs the program for each
//! figure. Only for Linux.
//!
//! `cargo bench --bench scale` takes about two minutes. `-- --baseline PROGRAM` also runs another
//! build of `leasehold`, and compares. The figures are drawn into `target/scale.svg`.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a benchmark, not a library"
)]

#[path = "support/chart.rs"]
mod chart;
#[allow(dead_code, reason = "the store is in memory")]
#[path = "support/process.rs"]
mod process;
mod support;

use std::process::Command;

use chart::{Panel, Series};
use process::Cost;
use serde_json::json;
use support::{Options, median, number};

const PROGRAM: &str = env!("CARGO_BIN_EXE_leasehold");

const RUN: &str = "run --speed max --format columnar --store memory --listen 127.0.0.1:0";
const CHECK: &str = "check steady --format columnar --jobs 1 --for 10m";

/// Operations of the scenario `table-churn` in an hour. Each changes at most 25 leases.
const OPERATIONS_PER_HOUR: f64 = 300.0;

/// The time of an operation is the difference of two runs, and varies much more than they do. So it
/// is a median.
const OPERATION_ROUNDS: usize = 5;

/// The baseline is not checked with more nodes: its time grows with their square.
const MAX_BASELINE_NODES: u32 = 100;

/// A ratio of two measurements.
struct Comparison {
    name: &'static str,
    unit: &'static str,
    values: [f64; 2],
    /// Memory of the first one.
    megabytes: Option<f64>,
}

impl Comparison {
    fn of(name: &'static str, first: Cost, second: Cost) -> Self {
        Self {
            name,
            unit: "s",
            values: [first.seconds, second.seconds],
            megabytes: Some(first.megabytes),
        }
    }

    fn ratio(&self) -> f64 {
        self.values[0] / self.values[1]
    }
}

fn main() {
    let options = Options::from_args();
    let baseline = std::env::args()
        .skip_while(|argument| argument != "--baseline")
        .nth(1);
    // A test only shows that the commands work.
    let size = |full: u32| {
        if options.test {
            full.div_ceil(100).max(3)
        } else {
            full
        }
    };

    let check = |program: &str, nodes: u32, more: &[&str]| {
        measure(
            program,
            &format!("{CHECK} --tables {} --nodes {}", size(1_000), size(nodes)),
            more,
        )
    };
    let grant = |program: &str, tables: u32| {
        measure(
            program,
            &format!("{RUN} --for 1m --tables {}", size(tables)),
            &[],
        )
    };
    let by_nodes = |program: &str, max: u32| -> Vec<_> {
        let nodes = [3, 10, 30, 100, 300, 1_000]
            .into_iter()
            .filter(|nodes| *nodes <= max);
        nodes
            .map(|nodes| (nodes, check(program, nodes, &[])))
            .collect()
    };
    let by_leases = |program: &str| {
        [1_000, 4_000, 12_000, 40_000]
            .map(|tables| (tables * 25, grant(program, tables)))
            .to_vec()
    };
    let operation_ms = |tables: u32, hours: u32| {
        let (tables, hours) = (size(tables), if options.test { 1 } else { hours });
        let run = |name| {
            measure(
                PROGRAM,
                &format!("{RUN} {name} --for {hours}h --tables {tables}"),
                &[],
            )
            .seconds
        };
        1e3 * (run("table-churn") - run("steady")) / (OPERATIONS_PER_HOUR * f64::from(hours))
    };
    let rounds = 0..if options.test { 1 } else { OPERATION_ROUNDS };
    let rounds = rounds.map(|_| (operation_ms(40_000, 8), operation_ms(1_000, 24)));
    let operations: (Vec<_>, Vec<_>) = rounds.unzip();
    let crash = |nodes| check(PROGRAM, nodes, &["--do", "crash-node node2"]);

    let (nodes, leases) = (by_nodes(PROGRAM, u32::MAX), by_leases(PROGRAM));
    let with = |count| nodes.iter().find(|measured| measured.0 == count).unwrap().1;
    let mut comparisons = vec![
        Comparison::of("check, 100 nodes / 3", with(100), with(3)),
        Comparison::of("check, 1,000 nodes / 100", with(1_000), with(100)),
        Comparison::of(
            "check with a crash, 1,000 nodes / 100",
            crash(1_000),
            crash(100),
        ),
        Comparison {
            name: "operation, 1,000,000 leases / 25,000",
            unit: "ms",
            values: [operations.0, operations.1].map(|mut times| median(&mut times)),
            megabytes: None,
        },
    ];
    let mut series = [
        vec![to_series("this build", &leases)],
        vec![to_series("this build", &nodes)],
    ];
    if let Some(baseline) = &baseline {
        let old_leases = by_leases(baseline);
        let plan = |program| measure(program, &format!("plan --tables {}", size(40_000)), &[]);
        comparisons.extend([
            Comparison::of("grant 1,000,000 / baseline", leases[3].1, old_leases[3].1),
            Comparison::of("plan 1,000,000 / baseline", plan(PROGRAM), plan(baseline)),
        ]);
        series[0].push(to_series("baseline", &old_leases));
        series[1].push(to_series(
            "baseline",
            &by_nodes(baseline, MAX_BASELINE_NODES),
        ));
    }
    print(&options, &comparisons);
    if !options.test {
        draw(series);
    }
}

/// Runs a command until it ends. `more` are arguments that can contain spaces.
fn measure(program: &str, arguments: &str, more: &[&str]) -> Cost {
    process::measure(Command::new(program).args(arguments.split(' ')).args(more))
}

fn print(options: &Options, comparisons: &[Comparison]) {
    let row = |comparison: &Comparison| {
        let [first, second] = comparison
            .values
            .map(|value| format!("{} {}", number(value, 2), comparison.unit));
        let memory = comparison
            .megabytes
            .map_or(String::new(), |megabytes| number(megabytes, 0) + " MB");
        vec![
            comparison.name.to_owned(),
            first,
            second,
            number(comparison.ratio(), 2),
            memory,
        ]
    };
    let object = |comparison: &Comparison| json!({"name": comparison.name, "unit": comparison.unit, "values": comparison.values, "ratio": comparison.ratio(), "megabytes": comparison.megabytes});
    let header = ["CPU time", "first", "second", "ratio", "memory"];
    options.print(
        &header,
        comparisons.iter().map(row),
        &comparisons.iter().map(object).collect(),
    );
}

fn to_series(label: &str, costs: &[(u32, Cost)]) -> Series {
    Series {
        label: label.to_owned(),
        points: costs
            .iter()
            .map(|(size, cost)| (f64::from(*size), cost.seconds))
            .collect(),
    }
}

fn draw([by_leases, by_nodes]: [Vec<Series>; 2]) {
    let panel = |title, x_title, series| Panel {
        title,
        x_title,
        y_title: "CPU time, s",
        series,
    };
    let panels = [
        panel("Grant all leases on 3 nodes", "leases", by_leases),
        panel("Check 25,000 leases for 10 minutes", "nodes", by_nodes),
    ];
    eprintln!("chart: {}", chart::write("scale.svg", &panels).display());
}
