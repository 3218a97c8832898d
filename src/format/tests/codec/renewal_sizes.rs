//! Size of stored renewals: one snapshot, then deltas.

use leasehold_format::codec::{self, DeltaLog, Format};
use leasehold_format::model::workload::{RenewalGenerator, Workload};

/// Sizes of the snapshot and of each delta, in bytes.
fn stored_sizes(workload: Workload, changed: usize, renewals: usize) -> (usize, Vec<usize>) {
    let batch = workload.generate();
    let snapshot = codec::encode(Format::Columnar, &batch).unwrap();
    let batch = codec::decode(&snapshot).unwrap().batch;
    // The revision of a store that has run for weeks.
    let mut writer = DeltaLog::new(100_000_000, batch.clone());
    let mut reader = DeltaLog::new(100_000_000, batch.clone());
    let mut deltas = Vec::new();
    for renewal in RenewalGenerator::new(64, batch, changed).take(renewals) {
        let (next, frame) = writer
            .make_delta(renewal.batch.clone(), &renewal.changed)
            .unwrap();
        (reader, _) = reader.apply(&frame).unwrap();
        assert_eq!(*reader.batch(), renewal.batch);
        deltas.push(frame.len());
        writer = next;
    }
    (snapshot.len(), deltas)
}

#[test]
fn renewal_without_changes_takes_at_most_32_bytes_at_any_size() {
    for workload in [Workload::Steady, Workload::Large] {
        let (_, deltas) = stored_sizes(workload, 0, 100);
        assert!(deltas.iter().all(|bytes| *bytes <= 32), "{deltas:?}");
    }
}

#[test]
fn renewals_with_25_changes_take_at_most_600_bytes_on_average() {
    let (snapshot, deltas) = stored_sizes(Workload::Steady, 25, 63);
    let total = snapshot + deltas.iter().sum::<usize>();
    assert!(total / 64 <= 600, "{} bytes on average", total / 64);
    // 3 bytes for each new lease, and 32 bytes.
    assert!(
        deltas.iter().all(|bytes| *bytes <= 25 * 3 + 32),
        "{deltas:?}"
    );
}
