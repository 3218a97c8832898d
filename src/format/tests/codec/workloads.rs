//! The named workloads and samples in every format.

use std::collections::BTreeMap;

use leasehold_format::codec::samples::Sample;
use leasehold_format::codec::{self, EncodeError, Format};
use leasehold_format::model::workload::Workload;
use serde_json::Value;
use sha2::{Digest, Sha256};

#[test]
fn workloads_have_the_recorded_sizes_and_digests() {
    let recorded: BTreeMap<String, Value> =
        serde_json::from_str(include_str!("../data/workloads.json")).unwrap();
    let mut compared = 0;
    for workload in Workload::ALL {
        let recorded = &recorded[workload.name()];
        let batch = workload.generate();
        assert_eq!(Some(batch.len() as u64), recorded["leases"].as_u64());
        for format in Format::ALL {
            let Some(expected) = recorded.get(format.name()) else {
                continue;
            };
            compared += 1;
            let bytes = codec::encode(format, &batch).unwrap();
            let name = format!("{workload} in {format}");
            assert_eq!(
                Some(bytes.len() as u64),
                expected["bytes"].as_u64(),
                "{name}"
            );
            let digest = hex::encode(Sha256::digest(&bytes));
            assert_eq!(Some(digest.as_str()), expected["sha256"].as_str(), "{name}");
            assert_eq!(codec::decode(&bytes).unwrap().batch, batch, "{name}");
        }
    }
    assert_eq!(compared, 8);
}

#[test]
fn sample_batches_round_trip_in_every_supporting_format() {
    let mut sizes = Vec::new();
    for sample in Sample::ALL {
        if matches!(sample, Sample::Synthetic(_)) {
            continue;
        }
        let batch = sample.batch().unwrap();
        sizes.push((sample.name(), batch.len()));
        for format in Format::ALL {
            let name = format!("{sample} in {format}");
            match codec::encode(format, &batch) {
                Ok(bytes) => assert_eq!(codec::decode(&bytes).unwrap().batch, batch, "{name}"),
                Err(EncodeError::ZonesNotSupported { .. }) => assert_eq!(sample.name(), "zones"),
                Err(EncodeError::TooManyIdsForV1 { .. }) => {}
                Err(error) => panic!("{name}: {error}"),
            }
        }
    }
    let expected = [
        ("ignite", 25_000),
        ("run", 25_000),
        ("month", 34_000),
        ("pauses", 25_000),
        ("forty-nodes", 50_000),
        ("table-churn", 25_025),
        ("restart-storm", 500),
        ("creations", 18_225),
        ("zones", 24_500),
    ];
    assert_eq!(sizes, expected);
}
