//! The named workloads and samples do not exceed their recorded sizes.

use std::collections::BTreeMap;

use leasehold_format::codec::samples::Sample;
use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::workload::Workload;
use serde_json::Value;

#[test]
fn workloads_are_near_their_entropy() {
    let recorded: BTreeMap<String, Value> =
        serde_json::from_str(include_str!("../../data/workloads.json")).unwrap();
    for workload in Workload::ALL {
        let batch = workload.generate();
        let bytes = codec::encode(Format::Columnar, &batch).unwrap();
        let number = |name: &str| recorded[workload.name()][name].as_u64().unwrap();
        let (size, limit) = (bytes.len() as u64, number("columnar_at_most"));
        let entropy = number("entropy_floor_bytes");
        println!(
            "{workload}: {size} bytes, {:.4}",
            size as f64 / entropy as f64
        );
        assert!(size <= limit, "{workload}: {size} bytes, more than {limit}");
        assert!(
            size >= entropy,
            "{workload}: {size} bytes, less than its entropy"
        );
        let decoded = codec::decode(&bytes).unwrap();
        assert_eq!(decoded.format, Format::Columnar);
        assert_eq!(decoded.batch, batch, "{workload}");
        assert_eq!(decoded.batch.dictionary(), batch.dictionary());
    }
}

/// The writer chooses the bases and the layout of holders from estimates. Each file was written
/// with the better choice.
#[test]
fn estimates_find_the_smaller_layout() {
    // The first four files are from simulated clusters whose nodes keep giving up leases. The
    // others are generated.
    let files: [&[u8]; 6] = [
        include_bytes!("../../../samples/month.bin"),
        include_bytes!("../../data/layouts/month-day-5.bin"),
        include_bytes!("../../data/layouts/small.bin"),
        include_bytes!("../../data/layouts/large.bin"),
        include_bytes!("../../data/layouts/one-holder-per-table.bin"),
        include_bytes!("../../data/layouts/many-candidates.bin"),
    ];
    for bytes in files {
        let batch = codec::decode(bytes).unwrap().batch;
        let written = codec::encode(Format::Columnar, &batch).unwrap();
        assert!(codec::decode(&written).unwrap().batch == batch);
        let limit = bytes.len() + bytes.len() / 100;
        assert!(written.len() <= limit, "{} > {limit}", written.len());
    }
}

#[test]
fn small_batch_has_little_overhead() {
    let one = Workload::Steady.with_tables(1);
    let lease = one.leases().next().unwrap();
    let one = LeaseBatch::from_leases([&lease]).unwrap();
    let size = |batch| codec::encode(Format::Columnar, batch).unwrap().len();
    assert!(size(&one) <= 90, "{}", size(&one));
    let empty = LeaseBatch::default();
    assert!(size(&empty) <= 20, "{}", size(&empty));
}

/// The best known sizes are from this format and from others that were tried.
#[test]
fn sample_batches_are_near_the_best_known_sizes() {
    let recorded: BTreeMap<String, BTreeMap<String, usize>> =
        serde_json::from_str(include_str!("../../../samples/sizes.json")).unwrap();
    for sample in Sample::ALL
        .into_iter()
        .filter(|sample| recorded.contains_key(sample.name()))
    {
        let batch = sample.batch().unwrap();
        let size = codec::encode(Format::Columnar, &batch).unwrap().len();
        let recorded = &recorded[sample.name()];
        let best = recorded["best_known_bytes"];
        println!("{sample}: {size} bytes, {:.3}", size as f64 / best as f64);
        let percent = if sample.name() == "restart-storm" {
            110
        } else {
            105
        };
        assert!(100 * size <= percent * best, "{sample}: {size}, not {best}");
        let compact = codec::encode(Format::CompactV2, &batch).unwrap();
        let compressed = zstd::bulk::compress(&compact, 3).unwrap().len();
        assert!(
            size < compressed,
            "{sample}: {size}, but compact-v2 with zstd {compressed}"
        );
    }
}
