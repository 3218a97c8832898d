//! Size of delta frames.

use leasehold_format::codec::{DeltaFrame, DeltaLog};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::ids::GroupId;
use leasehold_format::model::lease::Lease;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::workload::Workload;

use crate::delta::support::{Changes, advance, grant, nodes, random_groups, table};

/// The common expiration after the next renewal.
fn next_expiration(delta_log: &DeltaLog) -> HybridTimestamp {
    delta_log.batch().common_expiration().plus_millis(2500)
}

#[test]
fn delta_without_changes_takes_at_most_31_bytes() {
    let batch = Workload::Steady.with_tables(1);
    for (base, expected) in [(1 << 20, 24), (1 << 35, 27), (i64::MAX as u64, 30)] {
        let delta_log = DeltaLog::new(base, batch.clone());
        let (_, frame) = advance(&delta_log, next_expiration(&delta_log), &Changes::new());
        assert_eq!(frame.len(), expected);
    }
    // The largest revision, and more deltas than are written between two snapshots.
    let mut delta_log = DeltaLog::new(i64::MAX as u64, batch);
    let mut largest = 0;
    for _ in 0..(1 << 14) - 1 {
        let frame;
        (delta_log, frame) = advance(&delta_log, next_expiration(&delta_log), &Changes::new());
        largest = largest.max(frame.len());
    }
    assert!(largest <= 31, "{largest}");
}

#[test]
fn new_lease_takes_three_bytes() {
    let batch = Workload::Steady.generate();
    let nodes = nodes(&batch);
    for base in [1, 1 << 21, (1 << 28) - 1] {
        for count in [1, 2, 3, 25, 1000, 8333, 25_000] {
            let mut random = SplitMix64::new(count as u64);
            let delta_log = DeltaLog::new(base, batch.clone());
            let now = batch.common_expiration().physical() - 2500;
            let groups = random_groups(&mut random, &batch, count);
            let leases = |group: &GroupId| (*group, Some(grant(&mut random, *group, &nodes, now)));
            let changes: Changes = groups.iter().map(leases).collect();
            let (writer, frame) = advance(&delta_log, next_expiration(&delta_log), &changes);
            println!("base {base}: {count} new leases: {} bytes", frame.len());
            assert!(frame.len() <= 3 * count + 32, "{count}: {}", frame.len());
            let (reader, reported) = delta_log.apply(&frame).unwrap();
            assert_eq!(reader.batch(), writer.batch());
            assert_eq!(reported.len(), count);
        }
    }
}

#[test]
fn renewal_with_25_granted_and_25_accepted_leases_takes_185_bytes() {
    let mut random = SplitMix64::new(99);
    let batch = Workload::Steady.generate();
    let nodes = nodes(&batch);
    let mut delta_log = DeltaLog::new(123_456, batch);
    let (mut total, mut largest) = (0, 0);
    let mut granted: Vec<GroupId> = Vec::new();
    for _ in 0..64 {
        let common = next_expiration(&delta_log);
        let now = common.physical() - 5000;
        let mut changes = Changes::new();
        // The leases granted in the previous renewal are accepted.
        for group in granted.drain(..) {
            let lease = Lease {
                expiration: common,
                accepted: true,
                ..delta_log
                    .batch()
                    .lease(delta_log.batch().get(group).unwrap())
            };
            changes.insert(group, Some(lease));
        }
        for group in random_groups(&mut random, delta_log.batch(), 25) {
            changes.insert(group, Some(grant(&mut random, group, &nodes, now)));
            granted.push(group);
        }
        let (next, frame) = advance(&delta_log, common, &changes);
        assert_eq!(delta_log.apply(&frame).unwrap().0.batch(), next.batch());
        total += frame.len();
        largest = largest.max(frame.len());
        delta_log = next;
    }
    println!("64 renewals, 25 granted and 25 accepted: {total} bytes, largest {largest}");
    assert!(total <= 64 * 185, "{total}");
}

#[test]
fn created_and_dropped_tables_take_few_bytes() {
    let mut random = SplitMix64::new(5);
    let batch = Workload::Steady.generate();
    let nodes = nodes(&batch);
    let delta_log = DeltaLog::new(1, batch);
    let now = next_expiration(&delta_log).physical() - 5000;
    let mut changes = Changes::new();
    for object in 1001..=1010 {
        for partition in 0..25 {
            let group = table(object, partition);
            changes.insert(group, Some(grant(&mut random, group, &nodes, now)));
        }
    }
    let (created, frame) = advance(&delta_log, next_expiration(&delta_log), &changes);
    println!("10 new tables of 25 partitions: {} bytes", frame.len());
    assert!(frame.len() <= 32 + 250 * 5 / 4 + 32, "{}", frame.len());
    let dropped = changes.keys().map(|group| (*group, None)).collect();
    let (_, frame) = advance(&created, next_expiration(&created), &dropped);
    println!("10 dropped tables: {} bytes", frame.len());
    assert!(frame.len() <= 64, "{}", frame.len());
    assert_eq!(DeltaFrame::read(&frame).unwrap().removed.len(), 250);
}
