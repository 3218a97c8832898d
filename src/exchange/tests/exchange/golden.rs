//! The packets of each protocol version equal the golden files. Other bytes need a new version,
//! because nodes and drivers of different releases exchange packets.

use std::fmt::Write;

use leasehold_exchange::message::{HeartbeatStatus, NodeMessage};
use leasehold_exchange::node_connection::NodeEvent;
use leasehold_exchange::packet::PacketKind;
use leasehold_exchange::stats::Direction;
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::lease::{LeaseId, Prepare, StopProlongation};
use leasehold_test_util::golden::golden_file;

use crate::harness::{
    Harness, VERSIONS, at, incarnation, leases, offer, offer_answer, stop_prolongation,
};

/// A transcript with every kind of packet.
fn transcript(version: u8) -> String {
    let mut harness = Harness::new(version);
    harness.deliver_packets();
    let mut before = leases(&[1, 2, 1, 1], 5_000);
    before[2].accepted = false;
    before[2].expiration = at(125_000);
    let mut first = LeaseBatch::from_leases(&before).unwrap();
    harness.publish(10, &first);
    first.set_common_expiration(at(7_500));
    harness.publish(11, &first);
    let mut after = leases(&[2, 1, 1, 1], 10_000);
    after[3].prolongable = false;
    after[3].proposed_candidate = Some(incarnation(2).name);
    harness.publish(12, &LeaseBatch::from_leases(&after).unwrap());
    let now = harness.now;
    for partition in 0..3 {
        harness
            .driver
            .offer(now, incarnation(1).id, [offer(partition)]);
    }
    for partition in 0..2 {
        harness.node.answer_offer(now, offer_answer(partition));
    }
    for partition in 0..2 {
        harness
            .node
            .stop_prolongation(now, stop_prolongation(partition));
    }
    if version >= 2 {
        let (group, start) = (offer(0).lease.group, offer(0).lease.start);
        let (leases, sent) = ([LeaseId { group, start }], at(11_000));
        let prepare = Prepare {
            leases: leases.into(),
            sent,
        };
        harness.driver.prepare(incarnation(1).id, prepare.clone());
        harness.node.ready(&leases);
        let stop = StopProlongation {
            start: Some(start),
            ..stop_prolongation(2)
        };
        harness.node.stop_prolongation(now, stop.clone());
        let status = HeartbeatStatus {
            done_until: Some(at(10_000)),
            ..HeartbeatStatus::default()
        };
        harness.node.set_status(status);
        harness.node.request_heartbeat(now);
        harness.run_for_ms(10);
        let (events, messages) = (&harness.node_events, &harness.node_messages);
        assert!(
            events
                .iter()
                .any(|event| matches!(event, NodeEvent::Prepare(event) if *event == prepare))
        );
        assert!(messages.iter().any(
            |message| matches!(message, NodeMessage::Ready(message) if *message.leases == leases)
        ));
        assert!(
            messages
                .iter()
                .any(|message| matches!(message, NodeMessage::StopProlongations(message) if message.contains(&stop)))
        );
        assert!(
            messages
                .iter()
                .any(|message| matches!(message, NodeMessage::Heartbeat(message) if message.status == Some(status)))
        );
    }
    harness.run_for_ms(10);
    harness.node.leave();
    harness.node.finish("all leases have expired");
    harness.deliver_packets();
    let mut text = String::new();
    for (direction, packet) in harness.packets {
        let from = match direction {
            Direction::Sent => "driver",
            Direction::Received => "node",
        };
        let kind = PacketKind::ALL[packet[3] as usize];
        writeln!(text, "{from} {kind} {}", hex::encode(packet)).unwrap();
    }
    text
}

#[test]
fn packets_equal_the_golden_files() {
    for version in VERSIONS {
        let current = transcript(version);
        let path = format!("tests/data/version-{version}.txt");
        let golden = String::from_utf8(golden_file(&path, current.as_bytes())).unwrap();
        for (golden, current) in golden.lines().zip(current.lines()) {
            assert_eq!(golden, current, "version {version}");
        }
        assert_eq!(
            golden.lines().count(),
            current.lines().count(),
            "version {version}"
        );
    }
}
