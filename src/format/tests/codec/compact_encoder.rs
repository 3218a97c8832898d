//! The encoder of `compact` has fast paths for the usual leases. These tests compare it with the
//! plain encoder of `codec::steps`, on batches at the limits of those paths.

use std::collections::BTreeMap;

use leasehold_format::codec::steps::{self, LayoutSteps};
use leasehold_format::codec::{self, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, GroupKind, Incarnation, NodeId};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::random::SplitMix64;

const EXPIRATION: u64 = 1_800_000_000_000;

fn at(physical: u64, logical: u16) -> HybridTimestamp {
    HybridTimestamp::new(physical, logical).unwrap()
}

/// Three tables, each of which is larger than a chunk of rows. The last one has gaps. The leases
/// are up to two years old, and a third of them have a candidate.
fn leases(nodes: u64) -> Vec<Lease> {
    let mut random = SplitMix64::new(nodes);
    let lease = |index: u64| {
        let (table, position) = (index / 1_500, index % 1_500);
        let partition = if table == 2 {
            position * 3 / 2
        } else {
            position
        };
        let group = GroupId::new(GroupKind::Table, table as i32, partition as i64).unwrap();
        let holder = Incarnation {
            name: format!("node{}", index % nodes).into(),
            id: NodeId::from_halves(1, index % nodes),
        };
        let age = random.below(1 << 36) >> random.below(36);
        let logical = (position / 4) as u16;
        let start = at(EXPIRATION - age, logical);
        Lease {
            proposed_candidate: (random.below(3) == 0)
                .then(|| format!("node{}", random.below(nodes)).into()),
            ..Lease::new(group, &holder, start, at(EXPIRATION, 0))
        }
    };
    (0..4_500).map(lease).collect()
}

#[track_caller]
fn assert_equals_plain_encoder(batch: &LeaseBatch) {
    let bytes = codec::encode(Format::Compact.variant_for(batch), batch).unwrap();
    assert!(bytes == steps::encode(LayoutSteps::ALL, batch).unwrap());
    assert!(codec::decode(&bytes).unwrap().batch == *batch);
}

#[test]
fn indexes_of_each_size_are_encoded() {
    for nodes in [1, 8, 9, 127, 128, 256, 300] {
        assert_equals_plain_encoder(&LeaseBatch::from_leases(&leases(nodes)).unwrap());
    }
}

#[test]
fn unused_entries_of_a_large_dictionary_are_left_out() {
    for nodes in [3, 20] {
        let mut batch = LeaseBatch::from_leases(&leases(300)).unwrap();
        let replaced = leases(nodes).into_iter();
        let changes: BTreeMap<_, _> = replaced.map(|lease| (lease.group, Some(lease))).collect();
        batch.edit(changes.iter());
        assert_eq!(batch.dictionary().nodes().len(), 300);
        assert_equals_plain_encoder(&batch);
    }
}

#[test]
fn header_allows_for_own_expirations_after_usual_leases() {
    // The last case has another most frequent expiration than the batch's common one.
    for (count, expiration) in [
        (1, at(EXPIRATION - 100_000, 0)),
        (1, at(EXPIRATION + 100_000, 7)),
        (3_000, at(EXPIRATION + 1, 7)),
    ] {
        let leases = leases(5);
        let mut batch = LeaseBatch::from_leases(&leases).unwrap();
        let last = leases.into_iter().rev().take(count);
        let changes = last.map(|lease| {
            (
                lease.group,
                Some(Lease {
                    expiration,
                    ..lease
                }),
            )
        });
        batch.apply(&changes.collect());
        assert_equals_plain_encoder(&batch);
    }
}
