//! `leasehold compare --sketches`: key statistics as octets against JSON.

use leasehold_compare::sketches::{Entry, compare};
use leasehold_sketch::benchmark::SketchSample;
use serde_json::json;

use crate::formats::compare::times::{micros_json, print_results, with_progress};
use crate::output::{CommandError, Table, count, counted, decimal, print};

/// Measures the first sample, or with `all` or `json` each one.
pub(super) fn run(all: bool, json: bool) -> Result<(), CommandError> {
    let mut entries = Vec::new();
    for sample in SketchSample::all() {
        let pair = with_progress(|on_progress| compare(sample, on_progress));
        let pair = pair.map_err(|error| CommandError::Failed(error.to_string()))?;
        let keys = counted(sample.keys as u64, "key");
        if !all && !json {
            return print(&text(&pair, &keys));
        }
        if !json {
            let separator = if entries.is_empty() { "" } else { "\n" };
            let kind = sample.kind();
            let tables = counted(sample.tables as u64, "table");
            print(&format!(
                "{separator}{kind}: {keys} in {tables}\n{}",
                text(&pair, "encoding")
            ))?;
        }
        entries.extend(pair);
    }
    if json {
        let entries = entries.iter().map(|entry| {
            json!({
                "statistics": entry.sample.kind(),
                "tables": entry.sample.tables,
                "keys": entry.sample.keys,
                "encoding": entry.encoding,
                "bytes": entry.bytes,
                "ratio_to_json": entry.ratio_to_json,
                "encode_us": micros_json(entry.encode),
                "decode_us": micros_json(entry.decode),
            })
        });
        return print_results(json!({"sketches": entries.collect::<Vec<_>>()}));
    }
    Ok(())
}

fn text(entries: &[Entry], title: &str) -> String {
    Table::of(entries)
        .left(title, |entry| entry.encoding.to_owned())
        .right("bytes", |entry| count(entry.bytes as u64))
        .right("of json", |entry| decimal(entry.ratio_to_json, 2))
        .time("encode µs", |entry| entry.encode)
        .time("decode µs", |entry| entry.decode)
        .text()
}
