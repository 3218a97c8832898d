//! Encoding and decoding a batch in every format, to compare two commits: see docs/COMPARE.md.
//! The bench `formats` compares the formats with each other.
//!
//! `cargo bench --bench codec`; `-- reference/25000` for a part; `-- --noplot` saves the time for
//! the report.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    reason = "a benchmark, not a library"
)]

use std::hint::black_box;
use std::time::Duration;

use criterion::measurement::WallTime;
use criterion::{
    BenchmarkGroup, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main,
};
use leasehold_compare::timing::retain_freed_memory;
use leasehold_format::codec::samples::Sample;
use leasehold_format::codec::{self, Format, LeaseBatchView};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::GroupKind;
use leasehold_format::model::workload::Workload;

const WORKLOADS: [Workload; 3] = [Workload::Reference, Workload::Steady, Workload::Churn];
/// Tables of 25 partitions: 1,000, 25,000 and 1,000,000 leases.
const TABLES: [u32; 3] = [40, 1000, 40_000];
const FORMATS: [Format; 4] = [
    Format::Naive,
    Format::CompactV1,
    Format::CompactV2,
    Format::Columnar,
];

fn codec(criterion: &mut Criterion) {
    let _heap_top = retain_freed_memory();
    for workload in WORKLOADS {
        for tables in TABLES {
            let batch = workload.with_tables(tables);
            let leases = batch.len();
            let mut group = criterion.benchmark_group(format!("{workload}/{leases}"));
            group.throughput(Throughput::Elements(leases as u64));
            group.sample_size(10);
            let milliseconds = if leases > 100_000 { 600 } else { 300 };
            group.measurement_time(Duration::from_millis(milliseconds));
            group.warm_up_time(Duration::from_millis(100));
            let id = |way: &str, step: &str| BenchmarkId::new(way, step);

            group.bench_function(id("rows", "to_vec"), |bencher| {
                bencher.iter(|| black_box(batch.rows()).contiguous().into_owned());
            });
            for format in FORMATS {
                encode_and_decode(&mut group, format, &batch);
            }
        }
    }
}

/// Batches like those of running clusters, in the newest formats only.
fn live(criterion: &mut Criterion) {
    for sample in Sample::ALL {
        if matches!(sample, Sample::Synthetic(_)) {
            continue;
        }
        let batch = sample.batch().unwrap();
        let mut group = criterion.benchmark_group(format!("{sample}/{}", batch.len()));
        group.throughput(Throughput::Elements(batch.len() as u64));
        group.sample_size(10);
        group.measurement_time(Duration::from_millis(300));
        group.warm_up_time(Duration::from_millis(100));
        for format in [Format::CompactV2, Format::Columnar] {
            encode_and_decode(&mut group, format, &batch);
        }
    }
}

fn encode_and_decode(group: &mut BenchmarkGroup<'_, WallTime>, format: Format, batch: &LeaseBatch) {
    let bytes = codec::encode(format, batch).unwrap();
    group.bench_function(BenchmarkId::new(format.name(), "encode"), |bencher| {
        bencher.iter(|| codec::encode(format, black_box(batch)).unwrap());
    });
    group.bench_function(BenchmarkId::new(format.name(), "decode"), |bencher| {
        bencher.iter(|| codec::decode_as(format, black_box(&bytes)).unwrap());
    });
}

/// One table of 25,000 leases, the batch opened for it.
fn view(criterion: &mut Criterion) {
    for workload in [
        Workload::Reference,
        Workload::Steady,
        Workload::Churn,
        Workload::Failover,
    ] {
        let bytes = codec::encode(Format::Columnar, &workload.generate()).unwrap();
        let mut group = criterion.benchmark_group(format!("{workload}/25000"));
        group.measurement_time(Duration::from_millis(300));
        group.warm_up_time(Duration::from_millis(100));
        let mut table = 0;
        group.bench_function(BenchmarkId::new("columnar", "one table"), |bencher| {
            bencher.iter(|| {
                table = table % 1000 + 1;
                let view = LeaseBatchView::open(black_box(&bytes)).unwrap();
                view.leases_of(GroupKind::Table, table).unwrap()
            });
        });
    }
}

criterion_group!(benches, codec, live, view);
criterion_main!(benches);
