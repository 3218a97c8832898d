//! The compact formats write a byte for each partition without a lease, up to a size limit.

use leasehold_format::codec::{self, EncodeError, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::GroupId;
use leasehold_test_util::vectors::vectors;

fn only_partition(partition: u32) -> LeaseBatch {
    let mut lease = vectors()[1].leases[0].clone();
    lease.group = lease.group.with_partition(partition);
    LeaseBatch::from_leases(&[lease]).unwrap()
}

#[test]
fn gap_of_a_million_partitions_round_trips() {
    let batch = only_partition(1_000_000);
    let bytes = codec::encode(Format::CompactV2, &batch).unwrap();
    assert!(bytes.len() > 1_000_000);
    assert_eq!(codec::decode(&bytes).unwrap().batch, batch);
}

#[test]
fn gap_of_gigabytes_is_not_encoded() {
    let batch = only_partition(GroupId::MAX_PARTITION);
    for format in [Format::CompactV1, Format::CompactV2] {
        let result = codec::encode(format, &batch);
        assert!(matches!(result, Err(EncodeError::TooLarge { .. })));
    }
    let naive = codec::encode(Format::Naive, &batch).unwrap();
    assert_eq!(codec::decode(&naive).unwrap().batch, batch);
}
