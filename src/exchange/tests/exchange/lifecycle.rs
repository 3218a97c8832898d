//! Connections: handshake, messages, replacement, time-outs and closing.

use std::time::Duration;

use leasehold_exchange::connection::CloseReason;
use leasehold_exchange::message::NodeMessage;
use leasehold_exchange::node_connection::NodeEvent;
use leasehold_exchange::packet::{SUPPORTED_VERSIONS, VersionRange};
use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::ids::Incarnation;
use leasehold_format::model::time::ClusterTime;

use crate::harness::{
    CONNECTION, Harness, VERSIONS, incarnation, leases, offer, offer_answer, stop_prolongation,
};

#[test]
fn offers_answers_and_stop_requests_are_delivered() {
    for version in VERSIONS {
        let mut harness = Harness::new(version);
        harness.deliver_packets();
        assert_eq!(harness.node.version(), Some(version));
        let offers: Vec<_> = (0..3).map(offer).collect();
        for offer in &offers {
            harness
                .driver
                .offer(harness.now, incarnation(1).id, [offer.clone()]);
        }
        let not_connected = incarnation(2).id;
        assert_eq!(
            harness.driver.offer(harness.now, not_connected, [offer(0)]),
            None
        );
        let answers: Vec<_> = (0..2).map(offer_answer).collect();
        let stops: Vec<_> = (0..2).map(stop_prolongation).collect();
        for answer in &answers {
            harness.node.answer_offer(harness.now, answer.clone());
        }
        for stop in &stops {
            harness.node.stop_prolongation(harness.now, stop.clone());
        }
        harness.run_for_ms(10);
        let received = harness.node_events.iter().find_map(|event| match event {
            NodeEvent::Offers(offers) => Some(offers),
            _ => None,
        });
        assert_eq!(received, Some(&offers));
        let messages = &harness.node_messages;
        assert!(messages.contains(&NodeMessage::OfferAnswers(answers)));
        assert!(messages.contains(&NodeMessage::StopProlongations(stops)));
    }
}

#[test]
fn standby_driver_sends_no_leases() {
    let mut harness = Harness::new(SUPPORTED_VERSIONS.max);
    harness.driver.set_active(false);
    let batch = LeaseBatch::from_leases(&leases(&[1], 9)).unwrap();
    assert!(harness.publish(5, &batch).is_none());
    assert!(harness.driver.set_active(true));
    harness.deliver_packets();
    let Some(NodeEvent::Leases(update, _)) = harness.node_events.last() else {
        panic!("the last event is not a lease update");
    };
    assert_eq!(update.revision, 5);
}

#[test]
fn connection_without_a_common_version_is_closed() {
    let mut harness = Harness::connect(
        incarnation(1),
        VersionRange { min: 1, max: 1 },
        VersionRange { min: 0, max: 0 },
    );
    harness.deliver_packets();
    let reason = "the driver speaks exchange versions 1, the node 0: upgrade the node";
    assert_eq!(
        harness.node.close_reason(),
        Some(&CloseReason::ByPeer(reason.to_owned()))
    );
    assert!(harness.driver.close_reason(CONNECTION).is_some());
    assert!(harness.node_messages.is_empty());
}

/// If the earlier connection belongs to another process of the node, the driver sends that process
/// a `Close` packet with the reason. If the same process reconnects, the earlier connection is
/// dropped silently.
#[test]
fn new_connection_replaces_the_earlier_one_of_the_node() {
    const SECOND_CONNECTION: u64 = 2;
    let restarted = Incarnation {
        id: incarnation(7).id,
        ..incarnation(1)
    };
    for (node, earlier_is_notified) in [(incarnation(1), false), (restarted, true)] {
        let mut harness = Harness::new(SUPPORTED_VERSIONS.max);
        harness.deliver_packets();
        let mut second = Harness::connect(node, SUPPORTED_VERSIONS, SUPPORTED_VERSIONS);
        harness
            .driver
            .add_connection(harness.now, ClusterTime::ZERO, SECOND_CONNECTION);
        while let Some(bytes) = second.node.poll_transmit(second.now) {
            let messages = &mut harness.node_messages;
            harness
                .driver
                .receive(harness.now, SECOND_CONNECTION, &bytes, messages);
        }
        harness.deliver_packets();
        assert_eq!(
            harness.driver.close_reason(CONNECTION),
            Some(&CloseReason::Replaced)
        );
        assert_eq!(
            matches!(harness.node.close_reason(), Some(CloseReason::ByPeer(_))),
            earlier_is_notified
        );
        assert_eq!(harness.driver.close_reason(SECOND_CONNECTION), None);
        let (peer, reason) = harness.driver.remove_connection(CONNECTION).unwrap();
        let node = peer.unwrap().node;
        assert_eq!((node, reason), (incarnation(1), CloseReason::Replaced));
    }
}

#[test]
fn replaced_process_does_not_replace_its_successor() {
    let successor = Incarnation {
        id: incarnation(7).id,
        ..incarnation(1)
    };
    let mut harness = Harness::new(SUPPORTED_VERSIONS.max);
    harness.deliver_packets();
    let mut connect = |node, id| {
        let mut other = Harness::connect(node, SUPPORTED_VERSIONS, SUPPORTED_VERSIONS);
        harness
            .driver
            .add_connection(harness.now, ClusterTime::ZERO, id);
        while let Some(bytes) = other.node.poll_transmit(other.now) {
            harness
                .driver
                .receive(harness.now, id, &bytes, &mut Vec::new());
        }
        while harness
            .driver
            .poll_transmit(harness.now, ClusterTime::ZERO, id)
            .is_some()
        {}
    };
    connect(successor, 2);
    connect(incarnation(1), 3);
    assert_eq!(harness.driver.close_reason(2), None);
    assert_eq!(harness.driver.close_reason(3), Some(&CloseReason::Replaced));
}

#[test]
fn idle_connection_times_out_on_both_sides() {
    let mut harness = Harness::new(SUPPORTED_VERSIONS.max);
    harness.run_for_ms(20_000);
    assert_eq!(
        (
            harness.node.close_reason(),
            harness.driver.close_reason(CONNECTION)
        ),
        (None, None)
    );
    let later = harness.now + Duration::from_secs(5);
    harness.driver.check_timeouts(later, CONNECTION);
    assert!(matches!(
        harness.driver.close_reason(CONNECTION),
        Some(CloseReason::IdleTimeout(_))
    ));
    harness.node.poll_transmit(later);
    assert!(matches!(
        harness.node.close_reason(),
        Some(CloseReason::IdleTimeout(_))
    ));
}

#[test]
fn leaving_node_sends_its_reason() {
    let mut harness = Harness::new(0);
    harness.deliver_packets();
    harness.node.leave();
    harness.node.finish("all leases have expired");
    harness.deliver_packets();
    assert!(harness.node_messages.contains(&NodeMessage::Leaving));
    let reason = "all leases have expired".to_owned();
    assert_eq!(
        harness.driver.close_reason(CONNECTION),
        Some(&CloseReason::ByPeer(reason))
    );
    assert_eq!(harness.node.close_reason(), Some(&CloseReason::Done));
}
