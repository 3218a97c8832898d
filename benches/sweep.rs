//! Where the formats are slow: times relative to `naive` for batches with the features of real
//! clusters, and the worst case of each format. The output is Markdown.
//!
//! `cargo bench --bench sweep`; `-- logical nodes` for the batches with one of these words in their
//! name; `-- --json`.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    reason = "a benchmark, not a library"
)]

#[path = "support/shapes.rs"]
mod shapes;
#[allow(dead_code, reason = "the tables are Markdown")]
mod support;
#[path = "support/sweep.rs"]
mod sweep;

use std::time::Duration;

use support::Options;

/// Time for the rounds of one batch.
const BUDGET: Duration = Duration::from_secs(1);

fn main() {
    let options = Options::from_args();
    let arguments = std::env::args().skip(1);
    let words: Vec<String> = arguments.filter(|word| !word.starts_with('-')).collect();
    let mut batches = shapes::batches();
    if !words.is_empty() {
        batches.retain(|(name, _)| words.iter().any(|word| name.contains(word)));
    }
    let mut budget = BUDGET;
    if options.test {
        batches.truncate(2);
        budget = Duration::ZERO;
    }
    let measure = |(name, batch)| sweep::measure_case(name, &batch, budget);
    let cases: Vec<_> = batches.into_iter().map(measure).collect();
    if options.json {
        println!("{}", serde_json::to_string_pretty(&cases).unwrap());
    } else {
        println!("{}", sweep::table_of_cases(&cases));
        print!("{}", sweep::table_of_worst_cases(&cases));
    }
}
