//! `leasehold compare --sketches`: key statistics as octets against JSON.

use std::time::Duration;

use leasehold_sketch::benchmark::{SketchSample, SketchTransfer};
use leasehold_sketch::encoding::Encoding;
use serde_json::json;

use crate::formats::compare::times::{measure, micros_json, print_results};
use crate::output::{CommandError, Context, Table, count, counted, decimal, print};
use crate::timing::{Timing, task};

/// For both encodings of one sample.
const MAX_SAMPLE_TIME: Duration = Duration::from_millis(700);

struct Entry {
    sample: SketchSample,
    encoding: &'static str,
    bytes: usize,
    ratio_to_json: f64,
    serialize: Timing,
    deserialize: Timing,
}

/// Measures the first sample, or with `all` or `json` each one.
pub(super) fn run(all: bool, json: bool) -> Result<(), CommandError> {
    let mut entries = Vec::new();
    for sample in SketchSample::all() {
        let pair = compare(sample)?;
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
                "serialize_us": micros_json(entry.serialize),
                "deserialize_us": micros_json(entry.deserialize),
            })
        });
        return print_results(json!({"sketches": entries.collect::<Vec<_>>()}));
    }
    Ok(())
}

fn compare(sample: SketchSample) -> Result<[Entry; 2], CommandError> {
    let snapshot = sample.collect();
    let transfers =
        [Encoding::Json, Encoding::Binary].map(|encoding| SketchTransfer::new(&snapshot, encoding));
    let mut tasks = Vec::new();
    for transfer in &transfers {
        transfer.read().context(transfer.name())?;
        tasks.extend([task(|| transfer.write()), task(|| transfer.read())]);
    }
    let mut next = measure(tasks, MAX_SAMPLE_TIME);
    let json_bytes = transfers[0].write();
    Ok(transfers.map(|transfer| {
        let bytes = transfer.write();
        Entry {
            sample,
            encoding: transfer.name(),
            bytes,
            ratio_to_json: bytes as f64 / json_bytes as f64,
            serialize: next(),
            deserialize: next(),
        }
    }))
}

fn text(entries: &[Entry], title: &str) -> String {
    Table::of(entries)
        .left(title, |entry| entry.encoding.to_owned())
        .right("bytes", |entry| count(entry.bytes as u64))
        .right("of json", |entry| decimal(entry.ratio_to_json, 2))
        .time("write µs", |entry| entry.serialize)
        .time("read µs", |entry| entry.deserialize)
        .text()
}
