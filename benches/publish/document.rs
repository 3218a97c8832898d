//! The generated blocks of docs/BENCHMARKS.md. Each lies between the lines `<!-- NAME -->` and `<!-- end -->`.

use std::collections::BTreeMap;

use crate::measurement::{Outputs, PICTURE};
use crate::table::Table;

const END: &str = "<!-- end -->";

/// The workloads in the table of formats.
const WORKLOADS: [&str; 8] = [
    "reference",
    "run",
    "ignite",
    "steady",
    "churn",
    "large",
    "forty-nodes",
    "restart-storm",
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
        "etcd" => etcd_designs(outputs).to_string(),
        "sweep" | "ignite" | "disk" | "handover" | "runs" | "scale" | "import" => {
            table(name).to_string()
        }
        "steps" | "own-leases" | "exchange" | "sketches" => {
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

/// A cell of the first table that `sizes` prints for the month. Empty cells don't count as a column.
fn month_cell<'a>(outputs: &'a Outputs, row: &str, column: usize) -> &'a str {
    let lines = outputs["month"].lines.iter();
    let line = lines
        .skip_while(|line| !line.contains("latest batch"))
        .find(|line| line.starts_with(row));
    let mut cells = line.unwrap().split("  ").filter(|cell| !cell.is_empty());
    cells.nth(column).unwrap().trim()
}

fn summary(outputs: &Outputs) -> String {
    let table = |name| tables(outputs, name).remove(0);
    let mut text = "| 25,000 leases | leasehold | peers |\n|---|---|---|\n".to_owned();
    let mut add_row = |name: &str, own: String, peers: &[String]| {
        text += &format!("| {name} | {own} | {} |\n", peers.join("; "));
    };

    let formats = table("formats").with_rows("workload", &["reference"]);
    let formats = formats.with_columns(&["format", "bytes", "write µs", "read µs"]);
    let peers = ["compact", "naive", "pco"];
    let bytes = |format| format!("`{format}` {}", formats.cell(format, "bytes"));
    add_row(
        "bytes of [the ticket's batch](#formats)",
        bytes("columnar"),
        &peers.map(bytes),
    );
    let times = |format| {
        let [write, read] = ["write µs", "read µs"].map(|column| formats.cell(format, column));
        format!("`{format}` {write} and {read}")
    };
    add_row(
        "µs to write it and to read it",
        times("columnar"),
        &peers.map(times),
    );

    let month = |row, column| month_cell(outputs, row, column);
    let batch = |format| format!("`{format}` {}", month(format, 1));
    add_row(
        "a batch after [a month](#a-month), grown to 34,000 leases",
        batch("columnar"),
        &["compact", "naive"].map(batch),
    );
    let total = |format| format!("`{format}` {}", month(format, 2));
    add_row(
        "stored in that month",
        format!("`columnar` with deltas {}", month("stored", 1)),
        &["compact", "naive"].map(total),
    );

    let disk = table("disk");
    let written = |format| format!("`{format}` {}", disk.cell(format, "written bytes"));
    let name = "bytes [written to disk](#a-renewal-on-disk) for a renewal";
    add_row(name, written("delta"), &["compact", "naive"].map(written));

    let designs = etcd_designs(outputs);
    let time = |design| format!("{design} {}", designs.cell(design, "median ms"));
    let peers = [
        "one key per lease",
        "one etcd lease per partition",
        "one etcd lease per holder",
    ];
    let name = "ms for a renewal [on etcd](#leases-on-an-etcd)";
    add_row(
        name,
        designs
            .cell("one batch, layout delta", "median ms")
            .to_owned(),
        &peers.map(time),
    );

    let handover = table("handover");
    for end in ["planned stop", "kill -9"] {
        let median = |system| {
            handover
                .cell(&format!("{end}: {system}"), "median ms")
                .to_owned()
        };
        let name = format!("ms [not served](#handover-against-etcd) after a {end}");
        add_row(
            &name,
            median("leasehold"),
            &[format!("etcd's leases {}", median("etcd"))],
        );
    }
    text
}
