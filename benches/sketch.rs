//! Key statistics: time to collect and merge them, and their transfer in binary form compared with
//! JSON.
//!
//! ```text
//! cargo bench --bench sketch
//! cargo bench --bench sketch -- --json
//! ```
//!
//! Cases and times are those of `leasehold compare --sketches`. Memory is the peak during a
//! transfer, without the statistics themselves. Counting it slows each allocation, so the published
//! times are those of the command.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    reason = "a benchmark, not a library"
)]

#[allow(dead_code, reason = "`timing` computes the medians")]
mod support;

use std::time::Duration;

use leasehold_compare::timing::{measure, task};
use leasehold_sketch::benchmark::{SketchSample, SketchTransfer};
use leasehold_sketch::encoding::Encoding;
use peak_alloc::PeakAlloc;
use serde_json::json;
use support::{Options, number};

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

const HEADER: [&str; 6] = [
    "tables × keys",
    "step",
    "bytes",
    "µs",
    "median",
    "memory, bytes",
];

fn main() {
    let options = Options::from_args();
    let budget = Duration::from_secs(if options.test { 0 } else { 2 });
    let (mut rows, mut results) = (Vec::new(), Vec::new());
    for sample in SketchSample::all().filter(|sample| !options.test || sample.keys <= 100_000) {
        let count = |count: usize| number(count as f64, 0);
        let case = format!(
            "{}, {} × {}",
            sample.kind(),
            count(sample.tables),
            count(sample.keys)
        );
        eprintln!("{case}");
        let snapshot = sample.collect();
        let transfers = [Encoding::Json, Encoding::Binary]
            .map(|encoding| SketchTransfer::new(&snapshot, encoding));
        let [json, octet] = transfers.each_ref().map(SketchTransfer::write);
        assert!(5 * octet < 4 * json, "octet: {octet} bytes, JSON: {json}");
        let mut steps = vec![
            ("collect".to_owned(), None),
            ("copy and merge".to_owned(), None),
        ];
        let mut tasks = vec![
            task(|| sample.collect()),
            task(|| snapshot.keys.clone().merge(&snapshot.keys)),
        ];
        for transfer in &transfers {
            let (write, read) = (|| transfer.write(), || transfer.read().unwrap());
            let (name, (bytes, memory)) = (transfer.name(), peak_memory(write));
            steps.push((format!("encode {name}"), Some((bytes, memory))));
            steps.push((format!("decode {name}"), Some((bytes, peak_memory(read).1))));
            tasks.extend([task(write), task(read)]);
        }
        for ((step, sizes), time) in steps.into_iter().zip(measure(tasks, budget, |_| ())) {
            let (bytes, memory) = sizes.unzip();
            results.push(json!({"case": case, "step": step, "bytes": bytes, "time_s": time, "memory_bytes": memory}));
            let [bytes, memory] = [bytes, memory].map(|size| size.map(count).unwrap_or_default());
            let [min, median] = [time.min, time.median].map(|seconds| number(seconds * 1e6, 1));
            rows.push(vec![case.clone(), step, bytes, min, median, memory]);
        }
    }
    options.print(&HEADER, rows.into_iter(), &results.into());
}

/// Returns the result, and the peak of allocated memory without the result and earlier allocations,
/// bytes.
fn peak_memory<T>(run: impl FnOnce() -> T) -> (T, usize) {
    let before = ALLOCATOR.current_usage();
    ALLOCATOR.reset_peak_usage();
    let result = run();
    let after = ALLOCATOR.current_usage();
    (
        result,
        ALLOCATOR.peak_usage().saturating_sub(before.max(after)),
    )
}
