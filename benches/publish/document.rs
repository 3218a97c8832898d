//! The generated blocks of docs/BENCHMARKS.md. Each lies between the lines `<!-- NAME -->` and
//! `<!-- end -->`.

use std::collections::BTreeMap;

use crate::measurement::{Outputs, PICTURE};
use crate::table::Table;

const END: &str = "<!-- end -->";

/// The workloads in the table of formats.
const WORKLOADS: [&str; 9] = [
    "reference",
    "run",
    "month",
    "ignite",
    "steady",
    "churn",
    "large",
    "forty-nodes",
    "restart-storm",
];

/// The cases in the table of commands and routes.
const COMMANDS: [&str; 16] = [
    "`run --leases N --for 20s --speed max --data out`",
    "`compare --leases N --rounds 5`",
    "`plan --leases N`",
    "`check steady --tables 200 --nodes N --for 1m`",
    "`sizes --data data`",
    "`leases --data data`",
    "`verify --data data`",
    "`backup --data data out`",
    "`decode batch`",
    "`replay requests.csv --url {url}`",
    "`GET /metrics`",
    "`GET /v1/sizes`",
    "`GET /v1/sizes/tables`",
    "`GET /v1/batches/{revision}`",
    "`GET /v1/leases/{kind}/{object}/{partition}`",
    "`DELETE /v1/nodes/{node}`",
];

/// Returns the document with all blocks made from the outputs.
pub fn fill(document: &str, outputs: &Outputs) -> String {
    let mut filled = String::new();
    let mut lines = document.lines();
    while let Some(line) = lines.next() {
        filled += &format!("{line}\n");
        if let Some(name) = line
            .strip_prefix("<!-- ")
            .and_then(|rest| rest.strip_suffix(" -->"))
        {
            assert!(
                lines.any(|line| line == END),
                "the block `{name}` has no end"
            );
            filled += &format!("{}{END}\n", block(name, outputs));
        }
    }
    filled
}

fn block(name: &str, outputs: &Outputs) -> String {
    let table = |name| tables(outputs, name).remove(0);
    match name {
        "origin" => origins(outputs),
        "summary" => summary(outputs),
        "formats" => table(name).with_rows("workload", &WORKLOADS).to_string(),
        "worst-cases" => tables(outputs, "sweep").remove(1).to_string(),
        "commands" => table(name).with_rows("case", &COMMANDS).to_string(),
        "etcd" => etcd_designs(outputs).to_string(),
        "sweep" | "ignite" | "disk" | "handover" | "runs" | "scale" | "import" | "listing" => {
            table(name).to_string()
        }
        "steps" | "exchange" | "sketches" => {
            transcript("console", &outputs[name].command, &outputs[name].lines)
        }
        "renewals" => {
            let lines = &outputs[name].lines;
            let first = lines
                .iter()
                .position(|line| line.starts_with("layout delta"));
            let shown = [&["…".to_owned()], &lines[first.unwrap()..]].concat();
            transcript("console", &outputs[name].command, &shown)
        }
        // The tests of the documents run the commands in `console` blocks, and these take too long.
        "replay" => transcript("text", &outputs[name].command, &outputs[name].lines),
        "month" => format!("```text\n{}\n```\n", outputs[name].lines.join("\n")),
        "long-run" => {
            let shown = [&outputs[name].lines[..8], &["…".to_owned()]].concat();
            transcript("text", &outputs[name].command, &shown)
        }
        _ => panic!("there is no block `{name}`"),
    }
}

fn tables(outputs: &Outputs, name: &str) -> Vec<Table> {
    Table::parse_all(&outputs[name].lines.join("\n"))
}

fn transcript(language: &str, command: &str, lines: &[String]) -> String {
    format!("```{language}\n$ {command}\n{}\n```\n", lines.join("\n"))
}

/// A sentence for each commit and machine. It names their measurements if there are several.
fn origins(outputs: &Outputs) -> String {
    let mut names = BTreeMap::<_, Vec<&str>>::new();
    // The picture is not part of this document.
    for (name, output) in outputs.iter().filter(|(name, _)| *name != PICTURE) {
        let origin = &output.origin;
        let (day, _) = origin.date.split_once('T').unwrap();
        let sentence = format!(
            "Measured at commit {} on {day}, with {} cores of {}",
            origin.commit, origin.cores, origin.processor
        );
        names.entry(sentence).or_default().push(name);
    }
    let mut text = String::new();
    for (sentence, measurements) in &names {
        if names.len() == 1 {
            text += &format!("{sentence}.\n");
        } else {
            text += &format!("* {sentence}: {}.\n", measurements.join(", "));
        }
    }
    text
}

fn etcd_designs(outputs: &Outputs) -> Table {
    let columns = [
        "design",
        "requests",
        "bytes sent",
        "median ms",
        "etcd CPU ms",
        "database bytes",
    ];
    let table = tables(outputs, "etcd").remove(0);
    table
        .with_rows("leases", &["25,000"])
        .with_columns(&columns)
}

/// A cell of the first table that `sizes` prints for the month. Empty cells don't count as a
/// column.
fn month_cell<'a>(outputs: &'a Outputs, row: &str, column: usize) -> &'a str {
    let lines = outputs["month"].lines.iter();
    let line = lines
        .skip_while(|line| !line.contains("latest batch"))
        .find(|line| line.starts_with(row));
    let mut cells = line.unwrap().split("  ").filter(|cell| !cell.is_empty());
    cells.nth(column).unwrap().trim()
}

/// The main results: a table of the formats, and a table that compares leasehold with etcd's own
/// leases.
fn summary(outputs: &Outputs) -> String {
    format!(
        "{}\n{}",
        summary_of_formats(outputs),
        summary_against_etcd(outputs)
    )
}

fn summary_of_formats(outputs: &Outputs) -> String {
    const FORMATS: [&str; 3] = ["naive", "compact", "columnar"];
    let table = |name| tables(outputs, name).remove(0);
    let mut text = "| | `naive` | `compact` | `columnar` |\n|---|---:|---:|---:|\n".to_owned();
    let mut add_row = |name: &str, cells: [&str; 3]| {
        text += &format!("| {name} | {} |\n", cells.join(" | "));
    };

    let formats = table("formats").with_rows("workload", &["reference"]);
    let formats = formats.with_columns(&["format", "bytes", "encode µs", "decode µs"]);
    for (name, column) in [
        (
            "size of [the generated batch `reference`](#formats) of 25,000 leases, bytes",
            "bytes",
        ),
        ("shortest time to encode that batch, µs", "encode µs"),
        ("shortest time to decode that batch, µs", "decode µs"),
    ] {
        add_row(name, FORMATS.map(|format| formats.cell(format, column)));
    }

    let month = |row, column| month_cell(outputs, row, column);
    add_row(
        "size of a batch of 34,000 leases after [a simulated month](#a-month)",
        FORMATS.map(|format| month(format, 1)),
    );
    add_row(
        "all batches of that month, if each is stored whole",
        FORMATS.map(|format| month(format, 2)),
    );
    add_row(
        "all batches of that month, stored with deltas",
        ["", "", month("stored", 1)],
    );
    text
}

fn summary_against_etcd(outputs: &Outputs) -> String {
    let mut text = "| median for 25,000 partitions, ms | leasehold | one etcd lease per node |\n|---|---:|---:|\n".to_owned();
    let designs = etcd_designs(outputs);
    text += &format!(
        "| [renewal](#leases-on-an-etcd) of all leases (leasehold stores a delta in etcd) | {} | {} |\n",
        designs.cell("one batch, layout delta", "median ms"),
        designs.cell("one etcd lease per holder", "median ms"),
    );
    let handover = tables(outputs, "handover").remove(0);
    for (name, trial) in [
        (
            "[outage](#handover-against-etcd) after the planned stop of a node",
            "planned stop",
        ),
        (
            "outage after `kill -9`, with the default leases of 5 s (etcd: 1 s)",
            "kill -9",
        ),
        (
            "outage after `kill -9`, with leases of 500 ms and clocks within 20 ms (etcd: 1 s)",
            "kill -9, short leases",
        ),
    ] {
        let median = |system| handover.cell(&format!("{trial}: {system}"), "median ms");
        text += &format!(
            "| {name} | {} | {} |\n",
            median("leasehold"),
            median("etcd")
        );
    }
    text
}
