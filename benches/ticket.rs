//! The four benchmarks of IGNITE-23496, which encode and decode a batch in `naive` and `compact`,
//! and the same two for `columnar`. The ticket has no leases, so they use our generated workload
//! `reference`.
//!
//! `cargo bench --bench ticket` writes a report with plots to `target/criterion/report/index.html`.
//! `-- --save-baseline NAME` keeps the results, and `-- --baseline NAME` compares with them.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    reason = "a benchmark, not a library"
)]

use std::hint::black_box;
use std::time::Duration;

use criterion::measurement::WallTime;
use criterion::{BenchmarkGroup, Criterion, SamplingMode, criterion_group, criterion_main};
use leasehold_compare::timing::retain_freed_memory;
use leasehold_format::codec::{self, Format};
use leasehold_format::model::workload::Workload;

fn ticket(criterion: &mut Criterion) {
    let _heap_top = retain_freed_memory();
    let batch = Workload::Reference.generate();

    let mut group = start_group(criterion, "encode");
    for format in Format::COMPARED {
        group.bench_function(format.name(), |bencher| {
            bencher.iter(|| codec::encode(format, black_box(&batch)).unwrap());
        });
    }
    group.finish();

    let mut group = start_group(criterion, "decode");
    for format in Format::COMPARED {
        let bytes = codec::encode(format, &batch).unwrap();
        let variant = format.variant_for(&batch);
        group.bench_function(format.name(), |bencher| {
            bencher.iter(|| codec::decode_as(variant, black_box(&bytes)).unwrap());
        });
    }
    group.finish();
}

/// The report has one plot with all benchmarks of a group.
fn start_group<'a>(criterion: &'a mut Criterion, name: &str) -> BenchmarkGroup<'a, WallTime> {
    let mut group = criterion.benchmark_group(name);
    // Linear sampling needs 5,050 iterations, which would exceed the measurement time for `naive`.
    group.sampling_mode(SamplingMode::Flat);
    group
}

/// With criterion's defaults, a slow machine needs two minutes, half of them for the statistics and
/// the plots.
fn config() -> Criterion {
    Criterion::default()
        .warm_up_time(Duration::from_secs(1))
        .nresamples(10_000)
}

criterion_group! {
    name = benches;
    config = config();
    targets = ticket
}
criterion_main!(benches);
