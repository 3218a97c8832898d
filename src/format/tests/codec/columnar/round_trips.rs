//! Any batch round-trips, including its dictionary.

use leasehold_format::codec::{self, EncodeError, Format, breakdown, record};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::{HybridTimestamp, MAX_PHYSICAL};
use leasehold_format::model::ids::{GroupId, GroupKind, NodeId};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::row::Row;
use leasehold_format::model::workload::{Workload, WorkloadConfig};
use proptest::prelude::*;

use crate::arbitrary::any_batch;

/// Encodes and decodes a batch. Returns the encoded bytes.
fn round_trip(batch: &LeaseBatch) -> Vec<u8> {
    let bytes = codec::encode(Format::Columnar, batch).unwrap();
    let decoded = codec::decode(&bytes).unwrap();
    assert_eq!(decoded.batch, *batch);
    assert_eq!(decoded.batch.rows(), batch.rows());
    assert_eq!(decoded.batch.dictionary(), batch.dictionary());
    assert_eq!(decoded.batch.common_expiration(), batch.common_expiration());
    assert_eq!(
        codec::encode(Format::Columnar, &decoded.batch).unwrap(),
        bytes
    );
    let parts = breakdown::analyze_sizes(None, &bytes).unwrap().sizes;
    assert_eq!(
        parts.iter().map(|(_, size)| size).sum::<usize>(),
        bytes.len()
    );
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_batch_round_trips(batch in any_batch()) {
        let bytes = round_trip(&batch);
        let record = record::encode_record(Format::Columnar, &bytes).unwrap();
        prop_assert_eq!(&record, &bytes, "a columnar record is the payload");
        prop_assert!(record::is_record(&record));
        let opened = record::decode_record(&record).unwrap();
        prop_assert_eq!(opened.format, Format::Columnar);
        prop_assert_eq!(opened.decode().unwrap().batch, batch);
    }
}

#[test]
fn own_expiration_equal_to_the_common_one_round_trips() {
    let mut batch = Workload::Churn.with_tables(40);
    let own = batch.rows().iter().find_map(Row::own_expiration).unwrap();
    batch.set_common_expiration(own);
    let bytes = codec::encode(Format::Columnar, &batch).unwrap();
    assert_eq!(codec::decode(&bytes).unwrap().batch, batch);
}

#[test]
fn generated_clusters_round_trip() {
    for (seed, share, failover) in [(1, 0, true), (2, 50, true), (3, 300, false), (4, 900, true)] {
        for (tables, partitions, nodes) in [(1, 1, 1), (700, 3, 2), (90, 25, 5), (3, 1500, 70)] {
            let plan = WorkloadConfig {
                tables,
                partitions,
                nodes,
                churn: (share > 0).then_some(share),
                failover: failover && nodes > 2,
                ..WorkloadConfig::new(seed)
            };
            round_trip(&plan.generate());
        }
    }
}

#[test]
fn id_with_two_names_is_rejected() {
    let batch = WorkloadConfig::new(9).generate();
    let mut leases: Vec<_> = batch.leases().take(2).collect();
    leases[1].holder_id = leases[0].holder_id;
    leases[0].holder_name = "one";
    leases[1].holder_name = "two";
    let batch = LeaseBatch::from_leases(&leases).unwrap();
    let error = codec::encode(Format::Columnar, &batch).unwrap_err();
    assert_eq!(
        error,
        EncodeError::IdWithTwoNames {
            group: leases[1].group,
            id: leases[0].holder_id,
            first: "one".into(),
            second: "two".into(),
        }
    );
}

/// With thousands of nodes, holders and candidates are in separate columns.
#[test]
fn thousands_of_nodes_round_trip() {
    for (nodes, share) in [(900, 900), (9000, 0), (9000, 500)] {
        let plan = WorkloadConfig {
            nodes,
            churn: (share > 0).then_some(share),
            ..WorkloadConfig::new(17)
        };
        round_trip(&plan.generate());
    }
}

#[test]
fn random_table_ids_and_starts_round_trip() {
    let mut random = SplitMix64::new(5);
    let lease = |_| Lease {
        group: GroupId::new(GroupKind::Table, random.next() as i32, 0).unwrap(),
        holder_name: "a".into(),
        holder_id: NodeId::from_halves(1, 2),
        start: HybridTimestamp::new(random.below(MAX_PHYSICAL), 1).unwrap(),
        expiration: HybridTimestamp::new(9000, 0).unwrap(),
        accepted: true,
        prolongable: true,
        proposed_candidate: None,
    };
    let mut leases: Vec<Lease> = (0..30_000).map(lease).collect();
    leases.sort_by_key(|lease| lease.group);
    leases.dedup_by_key(|lease| lease.group);
    round_trip(&LeaseBatch::from_leases(&leases).unwrap());
}
