//! The generated blocks of docs/BENCHMARKS.md and the README. Each lies between the lines
//! `<!-- NAME -->` and `<!-- end -->`.

use std::collections::BTreeMap;

use crate::measurement::{Output, Outputs, PICTURE};
use crate::table::Table;

const END: &str = "<!-- end -->";

/// The workloads in the table of formats.
const WORKLOADS: [&str; 3] = ["reference", "run", "large"];

/// The cases in the table of commands and routes.
const COMMANDS: [&str; 8] = [
    "`run --leases N --for 20s --speed max --data out`",
    "`compare --leases N --rounds 5`",
    "`plan --leases N`",
    "`sizes --data data`",
    "`backup --data data out`",
    "`GET /metrics`",
    "`GET /v1/sizes`",
    "`GET /v1/leases/{kind}/{object}/{partition}`",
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
        "formats" => table(name).with_rows("workload", &WORKLOADS).to_string(),
        "worst-cases" => tables(outputs, "sweep").remove(1).to_string(),
        "commands" => table(name).with_rows("case", &COMMANDS).to_string(),
        "etcd" => etcd_designs(outputs).to_string(),
        "month" => month(&outputs[name].lines),
        "ignite" | "disk" | "handover" | "history" | "runs" | "scale" | "import" | "listing" => {
            table(name).to_string()
        }
        "headline" => excerpt(&outputs[name], "The workload", "The times are"),
        "renewals" => excerpt(&outputs[name], "layout delta", "The times are"),
        "exchange" => excerpt(&outputs[name], "34,000 leases", "The leases are sent"),
        "sketches" => transcript("console", &outputs[name].command, &outputs[name].lines),
        // The tests of the documents run the commands in `console` blocks, and these take too long.
        "replay" | "longest-step" => {
            transcript("text", &outputs[name].command, &outputs[name].lines)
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

/// A transcript with only a part of the output: from the first line that begins with `from`, until
/// before the next one that begins with `until`.
fn excerpt(output: &Output, from: &str, until: &str) -> String {
    let find = |lines: &[String], start| {
        let position = lines.iter().position(|line| line.starts_with(start));
        position.unwrap_or_else(|| panic!("`{}` has no line `{start}`", output.command))
    };
    let (before, rest) = output.lines.split_at(find(&output.lines, from));
    let mut shown = rest[..find(rest, until)].to_vec();
    shown.pop_if(|line| line.is_empty());
    if !before.is_empty() {
        shown.insert(0, "…".to_owned());
    }
    shown.push("…".to_owned());
    transcript("console", &output.command, &shown)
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

/// The totals from the first table that `sizes` prints for the month, each with the bookkeeping.
fn month(lines: &[String]) -> String {
    // The cells `whole` and `with deltas` of a row. Empty cells don't count.
    let totals = |row: &str, column: usize| -> Vec<&str> {
        let mut table = lines.iter().rev();
        let line = table
            .find(|line| line.starts_with(&format!("{row}  ")))
            .unwrap();
        let cells = line.split("  ").filter(|cell| !cell.is_empty());
        cells.skip(column).take(2).map(str::trim).collect()
    };
    let bookkeeping = parse_bytes(totals("bookkeeping", 1)[0]);
    let mut text =
        "| stored in 30 days | whole batches | with deltas |\n|---|---:|---:|\n".to_owned();
    for format in ["naive", "compact", "columnar"] {
        text += &format!("| `{format}` |");
        for cell in totals(format, 2) {
            let mark = if cell.starts_with('≈') { "≈ " } else { "" };
            text += &format!(" {mark}{} |", format_bytes(parse_bytes(cell) + bookkeeping));
        }
        text.push('\n');
    }
    let duration = lines
        .iter()
        .find(|line| line.starts_with("The run covered"));
    format!(
        "{text}\nEach figure includes {} of bookkeeping. {}\n",
        format_bytes(bookkeeping),
        duration.unwrap()
    )
}

const UNITS: [(&str, f64); 3] = [("TB", 1e12), ("GB", 1e9), ("MB", 1e6)];

fn parse_bytes(cell: &str) -> f64 {
    let (number, unit) = cell.trim_start_matches("≈ ").split_once(' ').unwrap();
    let (_, factor) = UNITS.into_iter().find(|(name, _)| *name == unit).unwrap();
    number.parse::<f64>().unwrap() * factor
}

/// Three digits, because a sum of rounded cells has no more.
fn format_bytes(bytes: f64) -> String {
    let (unit, factor) = UNITS
        .into_iter()
        .find(|(_, factor)| bytes >= *factor)
        .unwrap();
    let number = bytes / factor;
    let decimals = 2 - number.log10() as usize;
    format!("{number:.decimals$} {unit}")
}
