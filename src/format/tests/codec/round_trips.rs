//! Random batches round-trip in every format that supports them.

use leasehold_format::codec::{self, EncodeError, Format, breakdown, naive_row_size, naive_size};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::GroupKind;
use leasehold_format::model::lease::Lease;
use proptest::prelude::*;

use crate::arbitrary::any_batch;

/// The leases that a format supports. The compact formats write a byte for each missing partition.
fn supported_leases(format: Format, batch: &LeaseBatch) -> Vec<Lease> {
    let tables_only = matches!(format, Format::Naive | Format::CompactV1TablesOnly);
    let leases = batch.owned_leases().filter(|lease| {
        let group = lease.group;
        let is_supported = !tables_only || group.kind() == GroupKind::Table;
        is_supported && (format == Format::Columnar || group.partition() < 1000)
    });
    leases.collect()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn batch_round_trips_in_every_supporting_format(batch in any_batch()) {
        for format in Format::ALL {
            let leases = supported_leases(format, &batch);
            let batch = LeaseBatch::from_leases(leases.iter().rev()).unwrap();
            let bytes = match codec::encode(format, &batch) {
                Ok(bytes) => bytes,
                Err(EncodeError::TooManyIdsForV1 { names, ids }) => {
                    prop_assert!(names <= 8 && ids > 8 && format != Format::CompactV2);
                    continue;
                }
                Err(error) => panic!("{error}"),
            };
            let decoded = codec::decode(&bytes).unwrap();
            prop_assert_eq!(decoded.format, format);
            prop_assert_eq!(&decoded.batch, &batch);
            prop_assert_eq!(&codec::encode(format, &decoded.batch).unwrap(), &bytes);
            let parts = breakdown::analyze_sizes(None, &bytes).unwrap().sizes;
            prop_assert_eq!(parts.iter().map(|(_, size)| size).sum::<usize>(), bytes.len());
            if format == Format::Naive {
                let rows = leases.iter().map(|lease| {
                    let candidate = lease.proposed_candidate.as_ref().map(|name| name.len());
                    naive_row_size(lease.holder_name.len(), candidate)
                });
                prop_assert_eq!(bytes.len(), 4 + rows.sum::<usize>());
                prop_assert_eq!(bytes.len(), naive_size(&batch));
                prop_assert!(decoded.batch.leases().eq(leases.into_iter().rev()), "the stored order");
            }
        }
    }
}
