//! After any sequence of edits a batch equals a map of leases with the same edits.

use std::collections::BTreeMap;

use leasehold_format::codec::{self, Format, naive_size};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::diff;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, GroupKind, Incarnation, NodeId};
use leasehold_format::model::lease::Lease;
use proptest::prelude::*;

/// A generated lease: the holder's node number, how often that node has restarted, the expiration,
/// and whether the lease is accepted.
type Draft = (u64, u64, u64, bool);

#[derive(Clone, Debug)]
struct Edit {
    /// Leases to set (`Some`) and to remove (`None`).
    changes: BTreeMap<(i32, i64), Option<Draft>>,
    /// The new common expiration. It is set before `changes` are applied.
    common: Option<u64>,
}

fn edit() -> impl Strategy<Value = Edit> {
    let group = (1..4i32, 0..4i64);
    let draft = (1..4u64, 0..3u64, 1000..1004u64, any::<bool>());
    let changes = prop::collection::btree_map(group, prop::option::weighted(0.8, draft), 0..6);
    (changes, prop::option::of(1000..1010u64))
        .prop_map(|(changes, common)| Edit { changes, common })
}

fn ts(physical: u64) -> HybridTimestamp {
    HybridTimestamp::new(physical, 0).unwrap()
}

fn holder(number: u64, restarts: u64) -> Incarnation {
    Incarnation {
        name: format!("node{number}").into(),
        id: NodeId::from_halves(number, restarts),
    }
}

/// Leases, and whether they have the common expiration.
type Model = BTreeMap<GroupId, (Lease, bool)>;

proptest! {
    #[test]
    fn batch_equals_a_map_after_any_edits(edits in prop::collection::vec(edit(), 1..12)) {
        let mut batch = LeaseBatch::default();
        let mut model = Model::new();
        for edit in edits {
            let before = batch.clone();
            if let Some(common) = edit.common {
                // If a lease had the new common expiration as its own one, `set_common_expiration`
                // would require an edit of that lease too.
                let common = ts(common);
                let is_used = batch.rows().iter().any(|row| row.own_expiration() == Some(common));
                if !is_used {
                    batch.set_common_expiration(common);
                }
            }
            let common = batch.common_expiration();
            let mut changes = BTreeMap::new();
            for ((object, partition), change) in &edit.changes {
                let group = GroupId::new(GroupKind::Table, *object, *partition).unwrap();
                let lease = change.map(|(number, restarts, expiration, accepted)| {
                    let holder = holder(number, restarts);
                    Lease {
                        group,
                        holder_name: holder.name,
                        holder_id: holder.id,
                        start: ts(500 + restarts),
                        expiration: if expiration > 1000 { ts(expiration) } else { common },
                        accepted,
                        prolongable: number != 2,
                        proposed_candidate: (number == 2).then(|| "heir".into()),
                    }
                });
                match &lease {
                    Some(lease) => {
                        model.insert(group, (lease.clone(), lease.expiration == common));
                    }
                    None => {
                        model.remove(&group);
                    }
                }
                changes.insert(group, lease);
            }
            batch.apply(&changes);

            for (lease, follows) in model.values_mut() {
                lease.expiration = if *follows { common } else { lease.expiration };
            }
            let expected: Vec<Lease> = model.values().map(|(lease, _)| lease.clone()).collect();
            prop_assert_eq!(batch.leases().collect::<Vec<_>>(), expected.clone());

            // The dictionary has no entries of removed leases.
            let fresh = LeaseBatch::from_leases(&expected).unwrap();
            prop_assert_eq!(batch.dictionary(), fresh.dictionary());
            prop_assert_eq!(diff(&batch, &fresh), vec![]);

            let naive = codec::encode(Format::Naive, &batch).unwrap();
            prop_assert_eq!(naive.len(), naive_size(&batch));
            let compact = codec::encode(Format::CompactV2, &batch).unwrap();
            prop_assert_eq!(&compact, &codec::encode(Format::CompactV2, &fresh).unwrap());
            prop_assert_eq!(&codec::decode(&compact).unwrap().batch, &batch);

            for change in diff(&before, &batch) {
                let group = change.old.or(change.new).unwrap().group;
                prop_assert!(changes.contains_key(&group));
            }
        }
    }
}
