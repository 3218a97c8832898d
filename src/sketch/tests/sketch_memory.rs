//! Encoding and decoding hold no second copy of a snapshot. The test measures allocations of the
//! whole process, so it has a binary of its own.

#![allow(clippy::unwrap_used, clippy::expect_used)]

#[path = "sketch/samples.rs"]
#[allow(dead_code, reason = "only a part is used")]
mod samples;

use std::sync::Arc;

use leasehold_format::model::ids::ObjectId;
use leasehold_sketch::encoding::{Encoding, chunks};
use leasehold_sketch::statistics::{KeyStatistics, StatisticsMode};
use peak_alloc::PeakAlloc;
use samples::{decode, encode, snapshot};

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

fn long_keys(mode: StatisticsMode, tables: i32, keys: u64) -> KeyStatistics {
    let mut statistics = KeyStatistics::new(mode, 1 << 30);
    for table in 0..tables {
        for key in 0..keys {
            let text = format!("{key:0120}");
            statistics.add(ObjectId::table(table), text.as_bytes(), 1);
        }
    }
    statistics
}

/// Returns the result, and the peak of temporary memory in bytes. Memory of the result does not
/// count.
fn temporary_memory<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let before = MEMORY.current_usage();
    MEMORY.reset_peak_usage();
    let result = work();
    let after = MEMORY.current_usage();
    (result, MEMORY.peak_usage() - before.max(after))
}

#[test]
fn transfer_needs_little_temporary_memory() {
    for mode in [StatisticsMode::Weight, StatisticsMode::Distinct] {
        for (tables, keys) in [(1, 100_000), (1000, 200)] {
            let sent = snapshot(long_keys(mode, tables, keys));
            let (length, encoding_memory) = temporary_memory(|| {
                let chunks = chunks(Arc::clone(&sent), None, Encoding::Binary);
                chunks.map(|chunk| chunk.len()).sum::<usize>()
            });
            let bytes = encode(&sent, Encoding::Binary);
            assert_eq!(bytes.len(), length);
            drop(sent);
            let (received, decoding_memory) =
                temporary_memory(|| decode(&bytes, Encoding::Binary, 64 * 1024).unwrap());
            let limit = length / 10 + (2 << 20);
            println!(
                "{mode:?}, {tables} tables, {length} bytes: \
                 {encoding_memory} bytes to encode, {decoding_memory} to decode"
            );
            assert!(length > 200_000 && received.keys.tables().len() == tables as usize);
            assert!(encoding_memory <= limit && decoding_memory <= limit);
        }
    }
}
