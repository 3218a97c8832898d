//! Time of a put until it is acknowledged, and of a read, in memory and on disk.
#![allow(
    missing_docs,
    reason = "criterion's macros write undocumented functions"
)]
#![allow(
    clippy::unwrap_used,
    reason = "a measurement that can't continue fails"
)]

use std::time::Duration;

use criterion::{BatchSize, Criterion, criterion_group, criterion_main};
use leasehold_metastorage::memory::MemoryStore;
use leasehold_metastorage::store::{Bytes, Metastorage, Op, Range, Transaction};
use leasehold_stores::sled::{SledOptions, SledStore};

/// A heartbeat, and batches of the reference and the steady workload in compact-v1.
const SIZES: [(&str, usize); 3] = [("small", 16), ("reference", 126_503), ("steady", 193_636)];

/// Measures puts and then reads of a value of each size, in each store.
fn measure(criterion: &mut Criterion) {
    let directory = tempfile::tempdir().unwrap();
    let sled = SledStore::open(directory.path(), SledOptions::create_if_missing()).unwrap();
    let memory = MemoryStore::new();
    let stores: [(&str, &dyn Metastorage); 2] = [("memory", &memory), ("sled", &sled)];
    for (size_name, size) in SIZES {
        let value = Bytes::from(vec![7; size]);
        for (store_name, store) in stores {
            criterion.bench_function(&format!("put/{store_name}/{size_name}"), |bencher| {
                bencher.iter_batched(
                    || {
                        // Keeps the history short. Not measured.
                        let revision = store.revision().unwrap();
                        if revision % 32 == 0 {
                            store.compact(revision).unwrap();
                        }
                        value.clone()
                    },
                    |value| put(store, value),
                    BatchSize::PerIteration,
                );
            });
            criterion.bench_function(&format!("get/{store_name}/{size_name}"), |bencher| {
                bencher.iter(|| store.range(&Range::prefix(b"leases")).unwrap());
            });
        }
    }
}

fn put(store: &dyn Metastorage, value: Bytes) {
    let transaction = Transaction {
        success: vec![Op::Put(Bytes::from(b"leases".as_slice()), value)],
        ..Transaction::default()
    };
    store.invoke(transaction).unwrap();
}

criterion_group! {
    name = benches;
    config = Criterion::default()
        .sample_size(20)
        .measurement_time(Duration::from_secs(2));
    targets = measure
}
criterion_main!(benches);
