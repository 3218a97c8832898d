//! Tests what the driver does between granting a lease and publishing it: it repeats the offer
//! until the node answers, follows a redirect to another node, and replaces an offer that can't
//! succeed.

use leasehold_driver::messages::Input;
use leasehold_format::model::lease::{GrantDecision, LeaseGrantedResponse};
use leasehold_format::model::topology::Topology;
use leasehold_metadata::catalog::storage_policy::StorageFormat;

use crate::harness::{Harness, TICK, at, ms, node, single_driver_config};

#[test]
fn offer_is_repeated_at_each_tick_until_the_candidate_answers() {
    let mut harness = Harness::with_offer();
    let first = harness.offers[0].1.clone();
    harness.advance(ms(1500));
    assert_eq!(harness.offers.len(), 4);
    for (_, offer) in &harness.offers {
        assert_eq!((offer.group, offer.start), (first.group, first.start));
    }
    harness.accept_offers();
    harness.advance(ms(1500));
    assert!(harness.offers.is_empty());
}

#[test]
fn redirect_sends_a_new_offer_to_the_named_leader() {
    let mut harness = Harness::with_offer();
    let (holder, offer) = harness.offers.remove(0);
    let leader = (1..=3).map(node).find(|n| n.id != holder).unwrap();
    harness.answer(&offer, holder, GrantDecision::Redirect(leader.name.clone()));
    harness.advance(TICK);
    let (next, second) = harness.offers.last().unwrap().clone();
    assert_eq!(next, leader.id);
    assert!(second.start > offer.start);
    assert!(!second.force);
}

#[test]
fn redirect_to_a_node_that_is_no_candidate_forces_the_first_node() {
    let mut harness = Harness::with_offer();
    let (holder, offer) = harness.offers.remove(0);
    harness.answer(&offer, holder, GrantDecision::Redirect("node9".into()));
    harness.advance(TICK);
    let (next, second) = harness.offers.last().unwrap().clone();
    assert_eq!(next, holder, "the named leader is no candidate");
    // A forced offer tells the node to accept although it does not lead the group's replicas.
    assert!(second.force);
}

#[test]
fn nodes_that_redirect_to_each_other_get_a_forced_offer() {
    let mut harness = Harness::with_offer();
    for _ in 0..3 {
        let (holder, offer) = harness.offers.last().unwrap().clone();
        if offer.force {
            return;
        }
        let other = (1..=2).map(node).find(|n| n.id != holder).unwrap();
        harness.answer(&offer, holder, GrantDecision::Redirect(other.name));
        harness.advance(TICK);
    }
    assert!(harness.offers.last().unwrap().1.force);
}

#[test]
fn answers_for_another_start_or_from_another_node_are_ignored() {
    let mut harness = Harness::with_offer();
    let (holder, offer) = harness.offers[0].clone();
    let mut stale = offer.clone();
    stale.start = stale.start.tick();
    harness.answer(&stale, holder, GrantDecision::Accepted);
    let other = (1..=3).map(node).find(|n| n.id != holder).unwrap();
    harness.answer(&offer, other.id, GrantDecision::Accepted);
    harness.advance(ms(1000));
    assert!(!harness.lease(0).accepted);
}

#[test]
fn negotiation_is_cancelled_when_the_candidate_leaves() {
    let mut harness = Harness::with_offer();
    let before = harness.lease(0);
    let others = (1..=3).map(node).filter(|n| n.id != before.holder_id);
    harness.input(Input::Topology(Box::new(Topology::new(others))));
    harness.advance(TICK);
    let next = harness.lease(0);
    assert_ne!(next.holder_id, before.holder_id);
    assert!(next.start > before.start);
}

#[test]
fn unanswered_offer_is_replaced_at_its_expiration() {
    let mut harness = Harness::with_offer();
    let before = harness.lease(0);
    // An offer is valid for 120 s, so this is the last tick before it expires.
    harness.advance(ms(119_500));
    assert_eq!(harness.lease(0), before);
    harness.advance(TICK);
    assert!(harness.lease(0).start > before.start);
}

#[test]
fn acceptance_from_before_a_long_pause_of_the_driver_does_not_count() {
    let mut harness =
        Harness::with_config(1, single_driver_config(), StorageFormat::default()).started();
    harness.advance(TICK);
    let (holder, offer) = harness.offers.remove(0);
    let acceptance = Input::Answers(vec![LeaseGrantedResponse {
        group: offer.group,
        start: offer.start,
        node: holder,
        decision: GrantDecision::Accepted,
        sent: at(harness.time),
    }]);
    // The answer waits in the driver's queue, and can be handled before or after the overdue tick.
    harness.time += ms(5_500);
    harness.input(acceptance.clone());
    harness.advance(TICK);
    harness.input(acceptance);
    harness.advance(TICK);
    assert!(!harness.lease(0).accepted);

    assert_eq!(harness.offers.last().unwrap().1.start, offer.start);
    harness.accept_offers();
    harness.advance(TICK);
    assert!(harness.lease(0).accepted);
}
