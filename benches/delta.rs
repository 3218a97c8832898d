//! Delta frames: a renewal that changes no lease, one that changes some, and the first after a
//! snapshot.
//!
//! `cargo bench --bench delta`; `-- quiet` for a part.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    reason = "a benchmark, not a library"
)]

use std::collections::BTreeMap;
use std::hint::black_box;
use std::time::Duration;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use leasehold_format::codec::DeltaLog;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, Incarnation};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::workload::Workload;

/// Tables of 25 partitions: 1,000, 25,000 and 1,000,000 leases.
const TABLES: [u32; 3] = [40, 1000, 40_000];

/// Grants `count` random leases again. Returns the new batch and their groups.
fn granted(batch: &LeaseBatch, count: usize) -> (LeaseBatch, Vec<GroupId>) {
    let mut random = SplitMix64::new(count as u64);
    let common = batch.common_expiration().plus(Duration::from_millis(2500));
    let now = common.time() - Duration::from_secs(5);
    let mut changes = BTreeMap::new();
    while changes.len() < count {
        let row = batch
            .rows()
            .get(random.below(batch.len() as u64) as usize)
            .unwrap();
        let nodes = batch.dictionary().nodes().len() as u64;
        let (id, name) = batch.dictionary().node(random.below(nodes) as u32);
        let start = HybridTimestamp::from_time(now + Duration::from_millis(random.below(50)));
        let name = name.clone();
        let holder = Incarnation { name, id };
        let expiration = start.plus(Duration::from_secs(120));
        let lease = Lease {
            accepted: false,
            ..Lease::new(row.group(), &holder, start, expiration)
        };
        changes.insert(row.group(), Some(lease));
    }
    let mut next = batch.clone();
    next.set_common_expiration(common);
    next.apply(&changes);
    (next, changes.into_keys().collect())
}

fn delta(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("quiet");
    group.sample_size(20);
    group.measurement_time(Duration::from_millis(500));
    group.warm_up_time(Duration::from_millis(200));
    for tables in TABLES {
        let delta_log = DeltaLog::new(7, Workload::Steady.with_tables(tables));
        let leases = delta_log.batch().len();
        let mut next = delta_log.batch().clone();
        next.set_common_expiration(next.common_expiration().plus(Duration::from_millis(2500)));
        let (_, frame) = delta_log.make_delta(next.clone(), &[]).unwrap();
        group.bench_function(BenchmarkId::new("advance", leases), |bencher| {
            bencher.iter(|| black_box(&delta_log).make_delta(next.clone(), &[]).unwrap());
        });
        group.bench_function(BenchmarkId::new("apply", leases), |bencher| {
            bencher.iter(|| black_box(&delta_log).apply(&frame).unwrap());
        });
    }
    group.finish();

    let mut group = criterion.benchmark_group("changed/25000");
    group.sample_size(20);
    group.measurement_time(Duration::from_millis(500));
    group.warm_up_time(Duration::from_millis(200));
    let delta_log = DeltaLog::new(7, Workload::Steady.generate());
    for count in [25, 1000] {
        let (next, changed) = granted(delta_log.batch(), count);
        let (_, frame) = delta_log.make_delta(next.clone(), &changed).unwrap();
        group.throughput(Throughput::Elements(count as u64));
        group.bench_function(BenchmarkId::new("advance", count), |bencher| {
            bencher.iter(|| {
                black_box(&delta_log)
                    .make_delta(next.clone(), &changed)
                    .unwrap()
            });
        });
        group.bench_function(BenchmarkId::new("apply", count), |bencher| {
            bencher.iter(|| black_box(&delta_log).apply(&frame).unwrap());
        });
    }
    group.finish();

    let mut group = criterion.benchmark_group("start");
    group.sample_size(10);
    group.measurement_time(Duration::from_millis(600));
    group.warm_up_time(Duration::from_millis(200));
    for tables in TABLES {
        let batch = Workload::Steady.with_tables(tables);
        group.throughput(Throughput::Elements(batch.len() as u64));
        group.bench_function(BenchmarkId::new("new", batch.len()), |bencher| {
            bencher.iter(|| DeltaLog::new(7, black_box(batch.clone())));
        });
    }
    group.finish();
}

criterion_group!(benches, delta);
criterion_main!(benches);
