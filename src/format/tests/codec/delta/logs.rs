//! The delta logs of a writer and a reader stay equal over any sequence of edits.

use std::collections::BTreeMap;

use leasehold_format::codec::{self, DeltaFrame, DeltaLog, Format};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::diff::diff;
use leasehold_format::model::digest::Digest;
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::{GroupId, GroupKind};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::workload::Workload;
use proptest::prelude::*;

use crate::delta::support::{Changes, advance, grant, incarnation, table, ts};

/// An edit of one lease.
#[derive(Clone, Debug)]
enum Change {
    Remove,
    Set {
        /// The holder's node number, and how often that node has restarted.
        holder: (u64, u64),
        start: (u64, u16),
        expiration: Option<(u64, u16)>,
        flags: (bool, bool),
        candidate: Option<u64>,
    },
    /// Inverts `accepted`.
    ToggleAccepted,
    /// The lease is listed as changed, but is not.
    Unchanged,
}

#[derive(Clone, Debug)]
struct Edit {
    common: (u64, u16),
    changes: BTreeMap<GroupId, Change>,
    /// A table or zone to create with this number of partitions. 0 drops it.
    object: Option<(GroupKind, i32, i64)>,
}

fn group() -> impl Strategy<Value = GroupId> {
    let kind = prop_oneof![3 => Just(GroupKind::Table), 1 => Just(GroupKind::Zone)];
    let object = prop_oneof![Just(i32::MIN), -2..4i32, Just(i32::MAX)];
    (kind, object, 0..4i64)
        .prop_map(|(kind, object, partition)| GroupId::new(kind, object, partition).unwrap())
}

fn time() -> impl Strategy<Value = (u64, u16)> {
    let logical = prop_oneof![3 => Just(0u16), 1 => Just(7), 1 => Just(u16::MAX)];
    let physical = prop_oneof![
        8 => 1000..1006u64,
        1 => Just(1),
        1 => Just((1 << 47) - 1),
        1 => 121_000..121_006u64
    ];
    (physical, logical)
}

fn change() -> impl Strategy<Value = Change> {
    let set = (
        (1..4u64, 0..3u64),
        time(),
        prop::option::of(time()),
        any::<(bool, bool)>(),
        prop::option::weighted(0.2, 0..6u64),
    );
    let set = set.prop_map(
        |(holder, start, expiration, flags, candidate)| Change::Set {
            holder,
            start,
            expiration,
            flags,
            candidate,
        },
    );
    prop_oneof![
        2 => Just(Change::Remove),
        6 => set,
        2 => Just(Change::ToggleAccepted),
        1 => Just(Change::Unchanged)
    ]
}

fn edit() -> impl Strategy<Value = Edit> {
    let changes = prop::collection::btree_map(group(), change(), 0..8);
    let object = (group(), 0..9i64)
        .prop_map(|(group, partitions)| (group.kind(), group.object(), partitions));
    (time(), changes, prop::option::weighted(0.3, object)).prop_map(|(common, changes, object)| {
        Edit {
            common,
            changes,
            object,
        }
    })
}

fn timestamp((physical, logical): (u64, u16)) -> HybridTimestamp {
    HybridTimestamp::new(physical, logical).unwrap()
}

/// The lease of a group as it would be if the batch's common expiration were `common`. A lease with
/// an own expiration keeps it.
fn lease_at(batch: &LeaseBatch, group: GroupId, common: HybridTimestamp) -> Option<Lease> {
    let row = batch.get(group)?;
    Some(Lease {
        expiration: row.expiration(common),
        ..batch.lease(row)
    })
}

/// Converts an edit to changes of a batch.
fn changes(batch: &LeaseBatch, edit: &Edit) -> Changes {
    let common = timestamp(edit.common);
    let mut changes = Changes::new();
    if let Some((kind, object, partitions)) = edit.object {
        for partition in 0..partitions {
            let group = GroupId::new(kind, object, partition).unwrap();
            let holder = incarnation(1 + partition as u64 % 3, 0);
            let lease = Lease {
                accepted: false,
                ..Lease::new(group, &holder, ts(1003), ts(121_003))
            };
            changes.insert(group, Some(lease));
        }
        if partitions == 0 {
            let of_object = |group: &GroupId| group.kind() == kind && group.object() == object;
            let groups = batch.rows().iter().map(|row| row.group());
            changes.extend(groups.filter(of_object).map(|group| (group, None)));
        }
    }
    for (group, change) in &edit.changes {
        let lease = match change {
            Change::Remove => None,
            Change::Set {
                holder,
                start,
                expiration,
                flags,
                candidate,
            } => {
                let holder = incarnation(holder.0, holder.1);
                let expiration = expiration.map_or(common, timestamp);
                Some(Lease {
                    accepted: flags.0,
                    prolongable: flags.1,
                    proposed_candidate: candidate.map(|number| format!("node{number}").into()),
                    ..Lease::new(*group, &holder, timestamp(*start), expiration)
                })
            }
            Change::ToggleAccepted => lease_at(batch, *group, common).map(|mut lease| {
                lease.accepted ^= true;
                lease
            }),
            Change::Unchanged => lease_at(batch, *group, common),
        };
        changes.insert(*group, lease);
    }
    changes
}

/// Adds the leases whose own expiration equals the new common one. `set_common_expiration` requires
/// this.
fn add_affected_leases(batch: &LeaseBatch, common: HybridTimestamp, changes: &mut Changes) {
    for row in batch.rows() {
        if row.own_expiration() == Some(common) {
            let unchanged = || lease_at(batch, row.group(), common);
            changes.entry(row.group()).or_insert_with(unchanged);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn reader_follows_writer(
        start in prop::collection::btree_map(group(), change(), 0..20),
        edits in prop::collection::vec(edit(), 1..24),
        base in any::<u64>(),
        shuffled in any::<bool>(),
    ) {
        let mut batch = LeaseBatch::default();
        let first = Edit { common: edits[0].common, changes: start, object: None };
        batch.set_common_expiration(timestamp(edits[0].common));
        batch.apply(&changes(&batch, &first));
        let mut writer = DeltaLog::new(base, batch.clone());
        let leases: Vec<_> = batch.owned_leases().collect();
        // A decoded batch can have another dictionary and another common expiration.
        let read = if shuffled {
            LeaseBatch::from_leases(leases.iter().rev()).unwrap()
        } else {
            codec::decode(&codec::encode(Format::CompactV2, &batch).unwrap()).unwrap().batch
        };
        let mut reader = DeltaLog::new(base, read);
        prop_assert_eq!(reader.digest(), writer.digest());
        let mut held = writer.batch().clone();
        for edit in edits {
            let common = timestamp(edit.common);
            let mut changes = changes(&held, &edit);
            add_affected_leases(&held, common, &mut changes);
            held.set_common_expiration(common);
            held.apply(&changes);
            let groups: Vec<GroupId> = changes.keys().copied().collect();
            let (written, frame) = writer.make_delta(held.clone(), &groups).unwrap();
            let (read, reported) = reader.apply(&frame).unwrap();
            prop_assert_eq!(read.batch(), written.batch());
            prop_assert_eq!(read.batch().common_expiration(), common);
            prop_assert_eq!(read.digest(), written.digest());
            prop_assert_eq!(Digest::of(read.batch()), written.digest());
            prop_assert_eq!(Digest::of(written.batch()), written.digest());
            prop_assert_eq!((read.snapshot_revision(), read.delta_index()), (base, written.delta_index()));
            prop_assert_eq!(&reported, &diff(writer.batch(), written.batch()));
            prop_assert_eq!(&reported, &diff(reader.batch(), read.batch()));
            // A writer can follow a log too, although its batch has another dictionary.
            let (followed, changes) = writer.apply(&frame).unwrap();
            prop_assert_eq!(followed.batch(), written.batch());
            prop_assert_eq!(&changes, &reported);
            let rows = |delta_log: &DeltaLog| {
                let own = delta_log.batch().rows().iter().map(|row| row.own_expiration());
                own.collect::<Vec<_>>()
            };
            prop_assert_eq!(rows(&read), rows(&written));
            let delta = DeltaFrame::read(&frame).unwrap();
            prop_assert_eq!((delta.snapshot_revision, delta.delta_index), (base, written.delta_index()));
            if delta.is_renewal_only() {
                prop_assert!(read.batch().shares_rows_with(reader.batch()));
            }
            (writer, reader) = (written, read);
        }
        // After the next snapshot both delta logs have the same digest again.
        let fresh = DeltaLog::new(base, writer.batch().clone());
        let read = DeltaLog::new(base, reader.batch().clone());
        prop_assert_eq!(read.digest(), fresh.digest());
        prop_assert_eq!(Digest::of(fresh.batch()), fresh.digest());
        prop_assert_eq!(fresh.batch(), writer.batch());
    }
}

#[test]
fn chains_are_independent_of_format_and_dictionary() {
    let batch = Workload::Churn.with_tables(10);
    let mut writer = DeltaLog::new(7, batch.clone());
    let reversed: Vec<_> = batch.leases().collect();
    let reversed = LeaseBatch::from_leases(reversed.iter().rev()).unwrap();
    assert_ne!(reversed.dictionary(), batch.dictionary());
    let mut readers = vec![DeltaLog::new(7, reversed)];
    for format in Format::ALL {
        let bytes = codec::encode(format, &batch).unwrap();
        readers.push(DeltaLog::new(7, codec::decode(&bytes).unwrap().batch));
    }
    for round in 0..5 {
        let group = batch.rows().get(40 * round).unwrap().group();
        let common = batch.common_expiration().plus_millis(2500 * round as u64);
        let holder = incarnation(77, round as u64);
        let lease = Lease {
            holder_name: holder.name,
            holder_id: holder.id,
            proposed_candidate: Some("node3".into()),
            ..lease_at(writer.batch(), group, common).unwrap()
        };
        let changes = Changes::from([(group, Some(lease)), (table(1, round as i64), None)]);
        let frame;
        (writer, frame) = advance(&writer, common, &changes);
        for reader in &mut readers {
            *reader = reader.apply(&frame).unwrap().0;
            assert_eq!(reader.batch(), writer.batch());
        }
    }
}

#[test]
fn renewal_without_changes_shares_the_rows() {
    let batch = Workload::Steady.with_tables(10);
    let writer = DeltaLog::new(7, batch.clone());
    let reader = DeltaLog::new(7, batch.clone());
    assert!(writer.batch().shares_rows_with(&batch));
    let common = batch.common_expiration().plus_millis(2500);
    let (written, frame) = advance(&writer, common, &Changes::new());
    let (read, reported) = reader.apply(&frame).unwrap();
    assert_eq!(reported, []);
    assert!(read.batch().shares_rows_with(reader.batch()));
    assert!(written.batch().shares_rows_with(writer.batch()));
}

/// In a new cluster no lease has the common expiration yet. The encoder therefore writes another
/// common expiration than the batch has.
#[test]
fn snapshot_of_new_leases_starts_equal_chains() {
    let mut held = LeaseBatch::default();
    let mut changes = Changes::new();
    for partition in 0..10 {
        let mut random = SplitMix64::new(partition);
        let group = table(1, partition as i64);
        let lease = Lease {
            start: ts(1000),
            expiration: ts(121_000),
            ..grant(&mut random, group, &[incarnation(1, 1)], 1000)
        };
        changes.insert(group, Some(lease));
    }
    held.apply(&changes);
    assert_eq!(held.common_expiration(), HybridTimestamp::MIN);
    let mut writer = DeltaLog::new(7, held.clone());
    assert_eq!(writer.batch().common_expiration(), ts(121_000));
    let stored = codec::encode(Format::CompactV2, &held).unwrap();
    let mut reader = DeltaLog::new(7, codec::decode(&stored).unwrap().batch);
    // The accepted lease gets the common expiration. The others keep their own.
    let accepted = table(1, 4);
    let leases = writer.batch().owned_leases().map(|mut lease| {
        if lease.group == accepted {
            lease.accepted = true;
            lease.expiration = ts(6000);
        }
        (lease.group, Some(lease))
    });
    let mut changes: Changes = leases.collect();
    for renewal in 0..3 {
        let mut held = writer.batch().clone();
        held.set_common_expiration(ts(6000 + 2500 * renewal));
        held.apply(&changes);
        let groups: Vec<GroupId> = std::mem::take(&mut changes).into_keys().collect();
        let frame;
        (writer, frame) = writer.make_delta(held.clone(), &groups).unwrap();
        (reader, _) = reader.apply(&frame).unwrap();
        assert_eq!(reader.batch(), &held);
        let rows = reader.batch().rows().iter();
        let own = rows.filter_map(|row| row.own_expiration());
        assert_eq!(own.collect::<Vec<_>>(), [ts(121_000); 9]);
    }
}

/// If the new common expiration equals the own one of a row, the row keeps its own until it is
/// edited.
#[test]
fn own_expiration_equal_to_the_common_one_is_kept_until_edited() {
    let mut batch = Workload::Steady.with_tables(1);
    let common = batch.common_expiration();
    let moved = common.plus_millis(2500);
    let group = batch.rows().get(3).unwrap().group();
    let lease = lease_at(&batch, group, moved).unwrap();
    batch.apply(&Changes::from([(group, Some(lease.clone()))]));
    let delta_log = DeltaLog::new(7, batch);
    for edited in [true, false] {
        let mut changes = Changes::new();
        if edited {
            changes.insert(group, Some(lease.clone()));
        }
        let (writer, frame) = advance(&delta_log, moved, &changes);
        let (reader, reported) = delta_log.apply(&frame).unwrap();
        assert_eq!(reported, []);
        for side in [&writer, &reader] {
            let own = side.batch().get(group).unwrap().own_expiration();
            assert_eq!(own, (!edited).then_some(moved));
            assert_eq!(Digest::of(side.batch()), side.digest());
        }
        // The next renewal prolongs the lease only if it was edited.
        let (writer, frame) = advance(&writer, moved.plus_millis(1), &Changes::new());
        let (reader, _) = reader.apply(&frame).unwrap();
        assert_eq!(reader.batch(), writer.batch());
        let lease = reader.batch().lease(reader.batch().get(group).unwrap());
        assert_eq!(lease.expiration == moved, !edited);
    }
}
