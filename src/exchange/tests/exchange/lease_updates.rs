//! A node receives exactly its own stored leases, as snapshots or as changes.

use leasehold_exchange::compression::{CompressionLevel, Locality};
use leasehold_exchange::message::{LeasesMessage, PacketEncoding, SentLease};
use leasehold_exchange::node_connection::NodeEvent;
use leasehold_exchange::packet::{PacketKind, SUPPORTED_VERSIONS};
use leasehold_exchange::stats::Direction;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::lease::Lease;
use proptest::prelude::*;

use crate::harness::{CONNECTION, Harness, VERSIONS, at, incarnation, leases, offer, stored};

fn leases_of_node_1(batch: &LeaseBatch) -> Vec<Lease> {
    let leases = batch.rows().iter().map(|row| batch.lease(row));
    leases
        .filter(|lease| lease.holder_id == incarnation(1).id)
        .collect()
}

fn batch(leases: &[Lease]) -> LeaseBatch {
    LeaseBatch::from_leases(leases).unwrap()
}

#[test]
fn renewal_without_changes_is_one_packet_of_constant_size() {
    let mut sizes = Vec::new();
    for leases_held in [4, 40_000] {
        let mut harness = Harness::new(SUPPORTED_VERSIONS.max);
        let mut stored = batch(&leases(&vec![1; leases_held], 5_000));
        harness.publish(10, &stored);
        harness.packets.clear();
        stored.set_common_expiration(at(7_500));
        let update = harness.publish(11, &stored).unwrap();
        assert_eq!(update.batch.common_expiration(), at(7_500));
        assert_eq!(update.batch.len(), leases_held);
        let sent = harness
            .packets
            .iter()
            .filter(|(direction, _)| *direction == Direction::Sent);
        sizes.extend(sent.map(|(_, bytes)| bytes.len()));
    }
    assert_eq!(sizes.len(), 2, "one packet each");
    assert_eq!(sizes[0], sizes[1]);
    assert!(sizes[0] < 64, "{} bytes", sizes[0]);
}

#[test]
fn lease_that_is_not_prolonged_keeps_its_expiration() {
    let mut harness = Harness::new(SUPPORTED_VERSIONS.max);
    let before = leases(&[1, 1, 2], 5_000);
    harness.publish(10, &batch(&before));
    let mut after = leases(&[1, 1, 2], 7_500);
    after[1].expiration = at(5_000);
    let update = harness.publish(11, &batch(&after)).unwrap();
    assert_eq!(leases_of_node_1(&update.batch), after[..2]);
}

#[test]
fn slow_node_gets_missed_revisions_as_one_update() {
    let mut harness = Harness::new(SUPPORTED_VERSIONS.max);
    harness.publish(10, &batch(&leases(&[1, 1, 2], 5_000)));
    for revision in 11..500 {
        let holders = [1, 1 + revision % 2, 2];
        let next = batch(&leases(&holders, 5_000 + revision));
        harness.driver.publish(stored(revision, next));
    }
    harness.packets.clear();
    let last = batch(&leases(&[1, 2, 1], 9_999));
    let update = harness.publish(500, &last).unwrap();
    assert_eq!(leases_of_node_1(&update.batch), leases_of_node_1(&last));
    assert_eq!(harness.packets.len(), 1);
    assert!(harness.driver.close_reason(CONNECTION).is_none());
}

#[test]
fn packet_larger_than_the_send_queue_is_delivered() {
    let mut harness = Harness::new(0);
    let all = batch(&leases(&vec![1; 60_000], 5_000));
    assert_eq!(harness.publish(10, &all).unwrap().batch, all);
    harness.run_for_ms(300);
    for _ in 0..60_000 {
        harness
            .driver
            .offer(harness.now, incarnation(1).id, [offer(1)]);
    }
    harness.run_for_ms(300);
    assert_eq!(
        (
            harness.node.close_reason(),
            harness.driver.close_reason(CONNECTION)
        ),
        (None, None)
    );
}

#[test]
fn large_update_is_split_and_reassembled() {
    for version in VERSIONS {
        let mut harness = Harness::new(version);
        let all = batch(&leases(&vec![1; 150_000], 5_000));
        let update = harness.publish(10, &all).unwrap();
        assert_eq!(update.batch, all);
        assert_eq!(update.changes.len(), 150_000);
        assert!(harness.packets.len() >= 4, "{}", harness.packets.len());
    }
}

#[test]
fn rows_can_have_any_order_and_the_last_of_a_group_counts() {
    for version in VERSIONS {
        let old = batch(&leases(&[1, 1, 1], 5_000));
        let new = batch(&leases(&[1, 1, 1], 7_500));
        let row = |batch: &LeaseBatch, position: usize| {
            let row = &batch.rows()[position];
            (row.group(), Some(SentLease::of(row, batch)))
        };
        let message = LeasesMessage {
            term: 1,
            revision: 10,
            previous: None,
            more: false,
            time: at(2_500),
            common_expiration: at(7_500),
            changes: vec![row(&new, 2), row(&old, 0), row(&new, 1), row(&new, 0)],
        };
        let mut body = Vec::new();
        message.write(version, &incarnation(1), &mut body);
        let encoding = PacketEncoding {
            version,
            level: CompressionLevel::None,
            locality: Locality::Remote,
        };
        let packet = encoding.packet(PacketKind::Leases, body).unwrap();
        let mut harness = Harness::new(version);
        let mut events = Vec::new();
        harness
            .node
            .receive(harness.now, &packet.bytes, &mut events);
        let [NodeEvent::Leases(update, _)] = &events[..] else {
            panic!("{events:?}");
        };
        assert_eq!(update.batch, new);
    }
}

/// A generated lease: the number of its holder (0 for no lease), its own expiration (0 for the
/// batch's common one), whether it is accepted, and whether it has a candidate.
type BatchRow = (u64, u64, bool, bool);

fn batch_rows() -> impl Strategy<Value = Vec<BatchRow>> {
    proptest::collection::vec((0..4u64, 0..3u64, any::<bool>(), any::<bool>()), 0..12)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn update_contains_the_stored_leases(
        version in VERSIONS,
        steps in proptest::collection::vec((batch_rows(), 0..3u64, any::<bool>()), 1..12),
    ) {
        let mut harness = Harness::new(version);
        for (revision, (rows, common, delivered)) in (10..).zip(steps) {
            let mut stored_leases = Vec::new();
            for (position, (holder, own, accepted, has_candidate)) in rows.iter().enumerate() {
                if *holder == 0 {
                    continue;
                }
                let holders = vec![*holder; position + 1];
                let mut lease = leases(&holders, 5_000 + 100 * common).pop().unwrap();
                if *own > 0 {
                    lease.expiration = at(5_000 + 100 * own);
                }
                lease.accepted = *accepted;
                lease.proposed_candidate = has_candidate.then(|| incarnation(*own).name);
                stored_leases.push(lease);
            }
            let next = batch(&stored_leases);
            if delivered {
                let update = harness.publish(revision, &next).unwrap();
                prop_assert_eq!(leases_of_node_1(&update.batch), leases_of_node_1(&next));
                prop_assert_eq!(update.batch.len(), leases_of_node_1(&next).len());
            } else {
                harness.driver.publish(stored(revision, next));
            }
        }
    }
}
