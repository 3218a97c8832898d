//! Malformed packets close the connection with a protocol error, and have no other effect.

use leasehold_exchange::connection::CloseReason;
use leasehold_exchange::message::{HeartbeatStatus, NodeMessage};
use leasehold_exchange::node_connection::NodeEvent;
use leasehold_exchange::packet::{HANDOVER_VERSION, PacketKind, encode_packet};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::lease::{LeaseId, Prepare, StopProlongation};
use leasehold_format::model::time::ClusterTime;
use proptest::prelude::*;

use crate::harness::{
    CONNECTION, Harness, VERSIONS, at, incarnation, leases, offer, offer_answer, stop_prolongation,
};

/// A connection over which lease updates, offers and answers were sent, and the messages of a
/// handover if the version has them.
fn connection_with_traffic(version: u8) -> Harness {
    let mut harness = Harness::new(version);
    harness.publish(5, &LeaseBatch::from_leases(&leases(&[1, 2, 1], 9)).unwrap());
    let now = harness.now;
    harness.driver.offer(now, incarnation(1).id, [offer(1)]);
    harness.node.answer_offer(now, offer_answer(1));
    harness.node.stop_prolongation(now, stop_prolongation(1));
    if version >= HANDOVER_VERSION {
        send_handover_messages(&mut harness);
    }
    harness.run_for_ms(300);
    harness
}

fn send_handover_messages(harness: &mut Harness) {
    let offered = offer(1).lease;
    let lease = LeaseId {
        group: offered.group,
        start: offered.start,
    };
    let prepare = Prepare {
        leases: [lease].into(),
        sent: at(11_000),
    };
    harness.driver.prepare(incarnation(1).id, prepare);
    harness.node.ready(&[lease]);
    let stop = StopProlongation {
        start: Some(lease.start),
        ..stop_prolongation(2)
    };
    harness.node.stop_prolongation(harness.now, stop);
    harness.node.set_status(HeartbeatStatus {
        done_until: Some(at(10_000)),
        ..HeartbeatStatus::default()
    });
}

fn is_protocol_error(reason: Option<&CloseReason>) -> bool {
    matches!(reason, Some(CloseReason::ProtocolError(_)))
}

fn receive_on_both_sides(harness: &mut Harness, packet: &[u8]) {
    let now = harness.now;
    harness.node.receive(now, packet, &mut harness.node_events);
    harness
        .driver
        .receive(now, CONNECTION, packet, &mut harness.node_messages);
}

/// The other tests in this file damage the packets of `connection_with_traffic`. A kind of packet
/// that is missing there would go untested.
#[test]
fn traffic_of_the_newest_version_has_the_packets_of_a_handover() {
    let packets = connection_with_traffic(*VERSIONS.end()).packets;
    let kinds: Vec<_> = packets
        .iter()
        .map(|(_, packet)| PacketKind::ALL[packet[3] as usize])
        .collect();
    for kind in [PacketKind::Prepare, PacketKind::Ready] {
        assert!(kinds.contains(&kind), "{kind} is not in {kinds:?}");
    }
}

#[test]
fn packet_with_a_flipped_bit_closes_the_connection() {
    for version in VERSIONS {
        for (_, packet) in connection_with_traffic(version).packets {
            for bit in 0..8 * packet.len() {
                let mut damaged = packet.to_vec();
                damaged[bit / 8] ^= 1 << (bit % 8);
                let mut harness = Harness::new(version);
                harness.deliver_packets();
                harness.node_events.clear();
                harness.node_messages.clear();
                receive_on_both_sides(&mut harness, &damaged);
                // After a damaged packet, the driver drops the connection without sending anything,
                // not even a `Close` packet.
                let sent = harness
                    .driver
                    .poll_transmit(harness.now, ClusterTime::ZERO, CONNECTION);
                assert_eq!(sent, None);
                assert!(is_protocol_error(harness.node.close_reason()));
                assert!(is_protocol_error(harness.driver.close_reason(CONNECTION)));
                assert!(harness.node_events.is_empty() && harness.node_messages.is_empty());
            }
        }
    }
}

#[test]
fn connection_without_hello_is_closed() {
    for version in VERSIONS {
        let mut harness = Harness::new(version);
        let mut packet = Vec::new();
        encode_packet(0, PacketKind::Leaving, &[], &mut packet).unwrap();
        let messages = &mut harness.node_messages;
        harness
            .driver
            .receive(harness.now, CONNECTION, &packet, messages);
        harness.deliver_packets();
        assert!(!harness.node_messages.contains(&NodeMessage::Leaving));
        assert_eq!(
            harness.node.close_reason(),
            Some(&CloseReason::ByPeer(
                "expected a `hello` packet first".to_owned()
            ))
        );
    }
}

#[test]
fn change_without_its_snapshot_closes_the_connection() {
    // Version 0 sends only snapshots.
    for version in VERSIONS.filter(|version| *version > 0) {
        let mut first = Harness::new(version);
        first.publish(5, &LeaseBatch::from_leases(&leases(&[1, 2], 9)).unwrap());
        first.packets.clear();
        first.publish(6, &LeaseBatch::from_leases(&leases(&[1, 1], 9)).unwrap());
        let mut other = Harness::new(version);
        other.deliver_packets();
        let (_, change) = first.packets.pop().unwrap();
        other
            .node
            .receive(other.now, &change, &mut other.node_events);
        other.discard_packets();
        assert!(
            is_protocol_error(other.node.close_reason()),
            "{:?}",
            other.node.close_reason()
        );
        assert!(
            !other
                .node_events
                .iter()
                .any(|event| matches!(event, NodeEvent::Leases(_, _)))
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000 * VERSIONS.len() as u32))]

    /// The packet header is valid, the body is random or a modified valid one.
    #[test]
    fn no_packet_body_causes_a_panic(
        version in VERSIONS,
        kind in 0..PacketKind::ALL.len(),
        method in prop_oneof![Just(0x02u8), Just(0x82), Just(0x90), any::<u8>()],
        body in proptest::collection::vec(any::<u8>(), 0..200),
        edits in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        packet_index in any::<prop::sample::Index>(),
        random_body in any::<bool>(),
    ) {
        let mut harness = Harness::new(version);
        harness.deliver_packets();
        let valid = connection_with_traffic(version).packets;
        let (kind, body) = if random_body {
            (PacketKind::ALL[kind], [vec![method], body].concat())
        } else {
            let packet = &valid[packet_index.index(valid.len())].1;
            let mut body = packet[16..].to_vec();
            for (place, byte) in edits.iter().filter(|_| !body.is_empty()).collect::<Vec<_>>() {
                let place = place.index(body.len());
                body[place] = *byte;
            }
            (PacketKind::ALL[packet[3] as usize], body)
        };
        let mut packet = Vec::new();
        encode_packet(version, kind, &body, &mut packet).unwrap();
        receive_on_both_sides(&mut harness, &packet);
    }
}
