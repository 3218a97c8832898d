//! `LeaseBatchView` finds the same leases as a decoded batch.

use leasehold_format::codec::{self, Format, LeaseBatchView};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::{GroupId, GroupKind};
use leasehold_format::model::workload::Workload;
use proptest::prelude::*;

use crate::arbitrary::any_batch;

/// Checks that a view finds every `step`-th lease of a batch.
fn check_present_groups(batch: &LeaseBatch, step: usize) {
    let bytes = codec::encode(Format::Columnar, batch).unwrap();
    let view = LeaseBatchView::open(&bytes).unwrap();
    assert_eq!(view.lease_count(), batch.len());
    assert_eq!(view.common_expiration(), batch.common_expiration());
    assert_eq!(view.dictionary(), batch.dictionary());
    let rows = batch.rows().contiguous();
    for (index, row) in rows.iter().enumerate().step_by(step) {
        assert_eq!(view.row(row.group()).unwrap(), Some(*row), "row {index}");
        assert_eq!(view.to_lease(row), batch.lease(row));
    }
    let objects = rows.chunk_by(|a, b| a.group().same_object(b.group()));
    for object in objects.step_by(step) {
        let group = object[0].group();
        let leases = view.leases_of(group.kind(), group.object()).unwrap();
        let expected: Vec<_> = object.iter().map(|row| batch.lease(row)).collect();
        assert_eq!(leases, expected);
    }
}

/// Looks up groups that the batch may or may not have.
fn check_nearby_groups(batch: &LeaseBatch) {
    let bytes = codec::encode(Format::Columnar, batch).unwrap();
    let view = LeaseBatchView::open(&bytes).unwrap();
    for group in nearby_groups(batch) {
        assert_eq!(
            view.row(group).unwrap().as_ref(),
            batch.get(group),
            "{group}"
        );
        let has_object = batch
            .rows()
            .iter()
            .any(|row| row.group().same_object(group));
        let leases = view.leases_of(group.kind(), group.object()).unwrap();
        assert_eq!(!leases.is_empty(), has_object, "{group}");
    }
}

/// Groups next to those of the batch, and at the limits of their ranges.
fn nearby_groups(batch: &LeaseBatch) -> Vec<GroupId> {
    let mut groups = Vec::new();
    for kind in [GroupKind::Table, GroupKind::Zone] {
        for object in [i32::MIN, -1, 0, 1, 2, 3, 101, 107, 108, 400, i32::MAX] {
            for partition in [0, 1, 24, 25, 599, 600, GroupId::MAX_PARTITION] {
                groups.push(GroupId::first_of(kind, object).with_partition(partition));
            }
        }
    }
    for row in batch.rows().iter().step_by(5) {
        let group = row.group();
        groups.push(group.with_partition(group.partition().saturating_sub(1)));
        groups.push(group.with_partition((group.partition() + 1).min(GroupId::MAX_PARTITION)));
        groups.push(GroupId::first_of(
            group.kind(),
            group.object().wrapping_add(1),
        ));
        groups.push(GroupId::first_of(
            group.kind(),
            group.object().wrapping_sub(1),
        ));
    }
    groups
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 128,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    #[ignore = "slow"]
    fn view_equals_any_batch(batch in any_batch()) {
        check_present_groups(&batch, 1 + batch.len() / 200);
        check_nearby_groups(&batch);
    }
}

#[test]
fn view_equals_the_workloads() {
    for workload in [
        Workload::Reference,
        Workload::Steady,
        Workload::Churn,
        Workload::Failover,
    ] {
        let batch = workload.with_tables(400);
        check_present_groups(&batch, 5);
        check_nearby_groups(&batch);
    }
}

#[test]
fn other_formats_have_no_view() {
    let payload = codec::encode(Format::CompactV2, &Workload::Steady.with_tables(1)).unwrap();
    assert!(LeaseBatchView::open(&payload).is_err());
}
