//! `leasehold compare --sketches`: compares the size and the speed of the binary encoding of key
//! statistics with those of JSON.

use leasehold_compare::sketches::{Entry, compare};
use leasehold_compare::table::{TableRow, format_table};
use leasehold_sketch::benchmark::SketchSample;
use serde_json::{Value, json};

use crate::commands::compare::times::{
    micros_json, percentiles_text, print_results, print_warnings, with_progress, with_rounds,
};
use crate::output::{CommandError, counted, print};

/// Measures both encodings on a sample of key statistics, and prints the result. With `all` or
/// `json` it measures every sample instead of only the first.
pub(super) fn run(all: bool, rounds: Option<u32>, json: bool) -> Result<(), CommandError> {
    let mut entries = Vec::new();
    for sample in SketchSample::all() {
        let pair = with_progress(|on_progress| compare(sample, rounds, on_progress));
        let pair = pair.map_err(|error| CommandError::Failed(error.to_string()))?;
        if !json {
            let separator = if entries.is_empty() { "" } else { "\n" };
            print(&format!("{separator}{}", text(&pair, rounds)))?;
        }
        entries.extend(pair);
        if !all && !json {
            break;
        }
    }
    if json {
        print_results(json!({"sketches": entries.iter().map(to_json).collect::<Value>()}))?;
    }
    let rounds: Vec<_> = entries.iter().map(|entry| entry.rounds).collect();
    print_warnings(&rounds, !json)
}

fn to_json(entry: &Entry) -> Value {
    let figures = json!({
        "statistics": entry.sample.kind(),
        "tables": entry.sample.tables,
        "keys": entry.sample.keys,
        "encoding": entry.encoding,
        "bytes": entry.measured.bytes,
        "ratio_to_json": entry.ratio_to_json,
        "encode_us": micros_json(entry.measured.encode),
        "decode_us": micros_json(entry.measured.decode),
    });
    with_rounds(entry.rounds, figures)
}

fn text(pair: &[Entry; 2], given_rounds: Option<u32>) -> String {
    let [Entry { sample, rounds, .. }, _] = pair;
    let measured = pair
        .each_ref()
        .map(|entry| (entry.encoding.to_owned(), entry.measured));
    format!(
        "{} in {} ({}):\n{}The times are medians of {} rounds, without a network.\n{}",
        counted(sample.keys as u64, "key"),
        counted(sample.tables as u64, "table"),
        sample.kind(),
        format_table(
            "encoding",
            "json",
            &TableRow::against_first(measured.clone())
        ),
        rounds.count,
        percentiles_text(given_rounds, "encoding", &measured)
    )
}
