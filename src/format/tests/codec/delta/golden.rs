//! Delta frames equal the golden files.

use leasehold_format::codec::{DeltaFrame, DeltaLog};
use leasehold_format::model::lease::Lease;
use leasehold_format::model::random::SplitMix64;
use leasehold_format::model::workload::Workload;
use leasehold_test_util::golden::{documented_bytes, golden_file};

use crate::delta::support::{Changes, advance, grant, incarnation, nodes, table, ts};

const BASE: u64 = 123_456;

/// A delta log of four different deltas. The snapshot has 100 leases.
fn delta_log() -> (DeltaLog, Vec<(&'static str, Vec<u8>)>) {
    let start = DeltaLog::new(BASE, Workload::Churn.with_tables(4));
    let mut random = SplitMix64::new(2);
    let nodes = nodes(start.batch());
    let common = start.batch().common_expiration();
    let now = common.physical() - 2500;
    let mut frames = Vec::new();
    let mut delta_log = start.clone();
    let mut step = |name, common, changes: &Changes| {
        let frame;
        (delta_log, frame) = advance(&delta_log, common, changes);
        frames.push((name, frame));
        delta_log.batch().clone()
    };

    step("quiet", common.plus_millis(2500), &Changes::new());

    let mut changes = Changes::new();
    for (object, partition) in [(1, 4), (2, 0), (2, 1), (4, 24)] {
        let group = table(object, partition);
        changes.insert(group, Some(grant(&mut random, group, &nodes, now)));
    }
    let batch = step("grants", common.plus_millis(2500), &changes);

    let mut changes = Changes::new();
    let next_common = common.plus_millis(5000);
    for (object, accepted) in [(1, true), (2, false)] {
        let partition = if object == 1 { 4 } else { 1 };
        let group = table(object, partition);
        let lease = batch.lease(batch.get(group).unwrap());
        let answered = Lease {
            expiration: if accepted {
                next_common
            } else {
                lease.start.tick()
            },
            accepted,
            prolongable: accepted,
            proposed_candidate: (!accepted).then(|| "node2".into()),
            ..lease
        };
        changes.insert(group, Some(answered));
    }
    step("answers", next_common, &changes);

    let mut changes = Changes::new();
    for partition in 0..25 {
        changes.insert(table(3, partition), None);
    }
    for partition in 0..3 {
        let group = table(100, 2 * partition);
        let mut lease = grant(&mut random, group, &[incarnation(9, 9)], now);
        lease.proposed_candidate = (partition == 1).then(|| "ein längerer Name".into());
        lease.start = ts(now).tick();
        changes.insert(group, Some(lease));
    }
    step("objects", common.plus_millis(5000).tick(), &changes);
    (start, frames)
}

#[test]
fn frames_equal_the_golden_files() {
    let (start, frames) = delta_log();
    let mut reader = start;
    for (name, written) in frames {
        let golden = golden_file(&format!("tests/data/delta/v1-{name}.bin"), &written);
        assert_eq!(hex::encode(&golden), hex::encode(&written), "{name}");
        DeltaFrame::read(&golden).unwrap();
        reader = reader.apply(&golden).unwrap().0;
    }
    assert_eq!(reader.delta_index(), 4);
}

#[test]
fn documented_bytes_equal_the_encoded_frame() {
    let (name, frame) = &delta_log().1[0];
    assert_eq!(*name, "quiet");
    assert_eq!(documented_bytes("A quiet frame, byte by byte"), *frame);
}
