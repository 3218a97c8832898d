//! Tests the optional fields at the end of `welcome` and heartbeat (`beat`) packets. A receiver
//! must accept a packet without them, and one with further fields that it does not know.

use std::time::Duration;

use leasehold_exchange::compression::{Compression, CompressionLevel};
use leasehold_exchange::config::ConnectionConfig;
use leasehold_exchange::connection::CloseReason;
use leasehold_exchange::message::{HeartbeatStatus, NodeMessage};
use leasehold_exchange::node_connection::NodeEvent;
use leasehold_exchange::packet::{PacketKind, encode_packet};
use leasehold_format::model::lease::{AppliedLeases, Pause};
use leasehold_format::model::time::SignedDuration;
use leasehold_test_util::golden::golden_file;

use crate::harness::{CONNECTION, Harness, at, offer_answer};

/// Bytes of a packet's header.
const HEADER: usize = 16;

fn status() -> HeartbeatStatus {
    HeartbeatStatus {
        done_until: None,
        is_service_down: false,
        sent: Some(at(7_000)),
        last_driver_time: Some(at(6_000)),
        last_offer_time: None,
        leases: AppliedLeases {
            batch_time: Some(at(5_000)),
            expiration: Some(at(10_000)),
            held_until: Some(at(4_000)),
        },
        served: 25,
        ahead_of_machine: SignedDuration::from_millis(-2),
        ahead_of_cluster: None,
        pause: None,
    }
}

/// Runs a handshake. The harness then has these packets: `hello`, `welcome`, a heartbeat of the
/// driver, a heartbeat of the node, and the driver's reply to it.
fn handshake() -> Harness {
    let mut harness = Harness::new(1);
    harness.driver.reconfigure(
        harness.now,
        ConnectionConfig {
            lease_interval: Duration::from_millis(5_000),
            ..harness.driver.config().clone()
        },
    );
    harness.node.set_status(status());
    harness.deliver_packets();
    harness
}

#[test]
fn fields_equal_the_golden_file_and_are_delivered() {
    let harness = handshake();
    let lines = harness.packets[1..4]
        .iter()
        .map(|(_, packet)| hex::encode(packet) + "\n");
    let current: String = lines.collect();
    let golden = golden_file("tests/data/appended-fields.hex", current.as_bytes());
    assert_eq!(String::from_utf8(golden).unwrap(), current);
    let [NodeEvent::Welcome(welcome), .., NodeEvent::Time(_)] = &harness.node_events[..] else {
        panic!("{:?}", harness.node_events);
    };
    assert_eq!(welcome.lease_interval, Duration::from_secs(5));
    let Some(NodeMessage::Heartbeat(heartbeat)) = harness.node_messages.last() else {
        panic!("{:?}", harness.node_messages);
    };
    assert_eq!(heartbeat.status, Some(status()));
}

/// Whether the receiver keeps its connection open after a packet with this kind and body.
fn is_accepted(kind: PacketKind, body: &[u8]) -> bool {
    let (mut harness, mut packet) = (Harness::new(1), Vec::new());
    let reason = if kind == PacketKind::Welcome {
        encode_packet(0, kind, body, &mut packet).unwrap();
        harness.node.receive(harness.now, &packet, &mut Vec::new());
        harness.discard_packets();
        harness.node.close_reason()
    } else {
        harness.deliver_packets();
        encode_packet(1, kind, body, &mut packet).unwrap();
        harness
            .driver
            .receive(harness.now, CONNECTION, &packet, &mut Vec::new());
        harness.driver.close_reason(CONNECTION)
    };
    assert!(
        matches!(reason, None | Some(CloseReason::ProtocolError(_))),
        "{reason:?}"
    );
    reason.is_none()
}

#[test]
fn body_may_end_only_before_an_appended_field() {
    let packets = handshake().packets;
    for (kind, index, lengths) in [
        (PacketKind::Welcome, 1, &[59][..]),
        (PacketKind::Heartbeat, 3, &[25, 97]),
    ] {
        let body = &packets[index].1[HEADER..];
        let accepted = (0..=body.len()).filter(|length| is_accepted(kind, &body[..*length]));
        assert_eq!(accepted.collect::<Vec<_>>(), lengths);
        // A later release may append more.
        assert!(is_accepted(kind, &[body, &[0xFF; 3]].concat()));
    }
}

#[test]
fn pause_is_appended_to_the_status() {
    let mut harness = Harness::new(1);
    let (duration_ms, ended_ago_ms) = (1_200, 3);
    let pause = Some(Pause {
        duration: Duration::from_millis(duration_ms),
        ended_ago: Duration::from_millis(ended_ago_ms),
    });
    harness
        .node
        .set_status(HeartbeatStatus { pause, ..status() });
    harness.deliver_packets();
    let appended = &harness.packets[3].1[HEADER + 97..];
    assert_eq!(hex::encode(appended), "b0040000000000000300000000000000");
}

#[test]
fn status_with_an_invalid_time_closes_the_connection() {
    let packets = handshake().packets;
    for field in 0..6 {
        let mut body = packets[3].1[HEADER..].to_vec();
        body[25 + 8 * field..][..8].fill(0xFF);
        assert!(!is_accepted(PacketKind::Heartbeat, &body), "{field}");
    }
}

#[test]
fn node_compresses_as_the_driver_does() {
    for (level, method) in CompressionLevel::ALL.into_iter().zip(Compression::ALL) {
        let mut harness = Harness::new(2);
        let mut config = harness.driver.config().clone();
        config.lease_interval = Duration::from_secs(5);
        config.batching.compression = level;
        harness.driver.reconfigure(harness.now, config);
        harness.deliver_packets();
        for row in 0..8_192 {
            let mut answer = offer_answer(row);
            answer.sent = at(70_000 + (row * row % 64) as u64);
            harness.node.answer_offer(harness.now, answer);
        }
        let packet = harness.node.poll_transmit(harness.now).unwrap();
        assert_eq!(packet[HEADER], method as u8, "{level}");
    }
}
