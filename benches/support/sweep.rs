//! Measures `compact` and `columnar` against `naive` for batches of many shapes, and formats the
//! results.

use std::time::Duration;

use leasehold::{Format, LeaseBatch, decode, encode};
use leasehold_compare::timing::{measure, task};
use serde::Serialize;

use crate::support::number;

const FORMATS: [Format; 3] = [Format::Naive, Format::Compact, Format::Columnar];

/// The results for one batch.
#[derive(Serialize)]
pub struct Case {
    pub name: &'static str,
    pub naive: Cost,
    pub compact: Cost,
    pub columnar: Cost,
}

/// The size of a batch in one format, and the minimum times to encode and decode it.
#[derive(Clone, Copy, Serialize)]
pub struct Cost {
    pub bytes: usize,
    pub serialize_s: f64,
    pub deserialize_s: f64,
}

/// Measures one batch in interleaved rounds that take about `budget`.
pub fn measure_case(name: &'static str, batch: &LeaseBatch, budget: Duration) -> Case {
    let formats = FORMATS.map(|format| format.variant_for(batch));
    let encoded = formats.map(|format| encode(format, batch).unwrap());
    let mut tasks = Vec::new();
    for (format, bytes) in formats.into_iter().zip(&encoded) {
        assert!(decode(bytes).unwrap().batch == *batch, "{name} in {format}");
        tasks.push(task(move || encode(format, batch).unwrap()));
        tasks.push(task(move || decode(bytes).unwrap()));
    }
    let times = measure(tasks, budget, |_| ());
    let cost = |index: usize| Cost {
        bytes: encoded[index].len(),
        serialize_s: times[2 * index].min,
        deserialize_s: times[2 * index + 1].min,
    };
    Case {
        name,
        naive: cost(0),
        compact: cost(1),
        columnar: cost(2),
    }
}

/// A column of times relative to `naive`.
struct Ratio {
    title: &'static str,
    of: fn(&Case) -> f64,
}

const RATIOS: [Ratio; 4] = [
    Ratio {
        title: "encode `compact`",
        of: |case| case.compact.serialize_s / case.naive.serialize_s,
    },
    Ratio {
        title: "decode `compact`",
        of: |case| case.compact.deserialize_s / case.naive.deserialize_s,
    },
    Ratio {
        title: "encode `columnar`",
        of: |case| case.columnar.serialize_s / case.naive.serialize_s,
    },
    Ratio {
        title: "decode `columnar`",
        of: |case| case.columnar.deserialize_s / case.naive.deserialize_s,
    },
];

/// A Markdown table with a row for each case: its times relative to `naive`, and its sizes.
pub fn table_of_cases(cases: &[Case]) -> String {
    let titles = RATIOS.map(|ratio| ratio.title).join(" | ");
    let mut table = format!("| batch | {titles} | bytes of `compact` | bytes of `columnar` |\n");
    table += "|---|---:|---:|---:|---:|---:|---:|\n";
    for case in cases {
        let ratios = RATIOS.map(|ratio| number((ratio.of)(case), 2)).join(" | ");
        let sizes = [case.compact, case.columnar].map(|cost| number(cost.bytes as f64, 0));
        table += &format!("| {} | {ratios} | {} |\n", case.name, sizes.join(" | "));
    }
    table
}

/// A Markdown table with the slowest case for encoding and for decoding each format.
pub fn table_of_worst_cases(cases: &[Case]) -> String {
    let mut table = "| | worst batch | time relative to `naive` |\n|---|---|---:|\n".to_owned();
    for Ratio { title, of } in RATIOS {
        if let Some(worst) = cases.iter().max_by(|a, b| of(a).total_cmp(&of(b))) {
            table += &format!("| {title} | {} | {} |\n", worst.name, number(of(worst), 2));
        }
    }
    table
}
