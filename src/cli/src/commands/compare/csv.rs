//! The output of `leasehold compare --csv`: a line for each batch and format.

use std::io::{self, Write};

use leasehold_compare::codec::CodecResult;
use leasehold_compare::sweep::Point;
use leasehold_text::csv::write_csv;

use crate::commands::compare::results::{MeasuredBatch, Results};

/// The columns that a format fills only if it can store the batch.
const FIGURES: [&str; 9] = [
    "bytes",
    "encode_min_us",
    "encode_median_us",
    "encode_p99_us",
    "decode_min_us",
    "decode_median_us",
    "decode_p99_us",
    "rounds",
    "machine_was_busy",
];

pub(super) fn write(out: &mut impl Write, results: &Results) -> io::Result<()> {
    // A spreadsheet would take such a file name for a formula.
    let source = if results.name.starts_with(['=', '+', '-', '@', '\t', '\r']) {
        format!("./{}", results.name)
    } else {
        results.name.clone()
    };
    let mut header = Vec::from_iter(results.extra_column().map(Point::field));
    header.extend(["leases", "format"]);
    header.extend(FIGURES);
    header.extend(["batch", "error"]);
    let rows = results.batches.iter().flat_map(|batch| {
        let codecs = batch.overview.times.results.iter();
        codecs.map(|codec| line(batch, codec, &source))
    });
    write_csv(out, &header.join(","), rows)
}

fn line(batch: &MeasuredBatch, codec: &CodecResult, source: &str) -> Vec<String> {
    let point = batch.point.unless_leases();
    let mut cells = Vec::from_iter(point.map(|point| point.number().to_string()));
    cells.extend([batch.overview.leases.to_string(), codec.name.clone()]);
    match &codec.result {
        Ok(measured) => {
            cells.push(measured.bytes.to_string());
            for timing in [measured.encode, measured.decode] {
                let p99 = timing.p99.map(micros).unwrap_or_default();
                cells.extend([micros(timing.min), micros(timing.median), p99]);
            }
            let rounds = batch.overview.times.rounds;
            let was_busy = rounds.was_busy().map(|was_busy| was_busy.to_string());
            cells.extend([rounds.count.to_string(), was_busy.unwrap_or_default()]);
            cells.extend([source.to_owned(), String::new()]);
        }
        Err(error) => {
            cells.extend(FIGURES.map(|_| String::new()));
            cells.extend([source.to_owned(), error.to_string()]);
        }
    }
    cells
}

fn micros(seconds: f64) -> String {
    format!("{:.3}", seconds * 1e6)
}
