//! Follows a lease through its life on a driver with a working store: it is granted, accepted,
//! published and renewed, and then is denied, expires or is removed. The tests check at which tick
//! each step happens, also after the holder has left or restarted.

use leasehold_driver::messages::Input;
use leasehold_format::model::lease::{GrantDecision, StopProlongation};
use leasehold_format::model::topology::Topology;
use leasehold_metadata::catalog::storage_policy::StorageFormat;

use crate::harness::{
    FIRST_GRANT, Harness, TICK, at, default_config, group, ms, node, restarted,
    single_driver_config,
};

/// Storage settings with so few deltas between snapshots that a short test writes both kinds.
fn frequent_snapshots() -> StorageFormat {
    StorageFormat {
        snapshot_every: 3,
        ..StorageFormat::default()
    }
}

#[test]
fn lease_is_granted_accepted_published_and_prolonged() {
    let mut harness = Harness::new(1).started();
    assert!(harness.leases().is_empty());

    harness.advance(TICK);
    let granted = harness.lease(0);
    assert!(!granted.accepted && granted.prolongable);
    assert_eq!(
        granted.expiration.time(),
        granted.start.time() + ms(120_000)
    );
    let (holder, offer) = harness.offers[0].clone();
    assert_eq!((holder, offer.start), (granted.holder_id, granted.start));
    assert!(!offer.force);

    harness.time += ms(20);
    harness.answer(&offer, holder, GrantDecision::Accepted);
    let published = harness.lease(0);
    assert!(
        published.accepted,
        "published at once, because no other offer is open"
    );
    assert_eq!(published.start, granted.start);
    assert_eq!(published.expiration, at(FIRST_GRANT).plus(ms(5000)));

    harness.time -= ms(20);
    harness.advance(ms(2000));
    assert_eq!(harness.lease(0), published, "not due yet");
    harness.advance(TICK);
    let prolonged = harness.lease(0);
    assert_eq!(prolonged.start, published.start);
    assert_eq!(
        prolonged.expiration,
        at(FIRST_GRANT + ms(2500)).plus(ms(5000))
    );
}

#[test]
fn accepted_lease_is_published_at_the_next_tick_if_other_offers_are_open() {
    let mut harness = Harness::new(2).started();
    harness.advance(TICK);
    let (holder, offer) = harness.offers.remove(0);
    harness.answer(&offer, holder, GrantDecision::Accepted);
    assert!(!harness.lease(0).accepted);
    harness.advance(TICK);
    assert!(harness.lease(0).accepted && !harness.lease(1).accepted);
}

/// The driver in this test has no standbys. With standbys, it could have been replaced during its
/// pause, and would wait for the other driver's leases to expire before it publishes any.
/// `lost_leases.rs` tests that case.
#[test]
fn lease_accepted_after_a_driver_pause_is_published_at_the_next_tick() {
    let mut harness =
        Harness::with_config(1, single_driver_config(), StorageFormat::default()).started();
    harness.advance(TICK);
    harness.time += ms(4000);
    harness.accept_offers();
    assert!(!harness.lease(0).accepted);
    harness.advance(TICK);
    assert_eq!(harness.lease(0).expiration, at(harness.time).plus(ms(5000)));
}

#[test]
fn steady_leases_are_renewed_with_one_write_every_2500_ms_that_shares_the_rows() {
    let mut harness = Harness::with_leases(100);
    harness.advance(ms(2500));
    harness.store.writes.clear();
    harness.advance(ms(25_000));
    let writes = &harness.store.writes;
    assert_eq!(writes.len(), 10);
    for pair in writes.windows(2) {
        assert_eq!(pair[1].time.time() - pair[0].time.time(), ms(2500));
        assert!(pair[1].batch.shares_rows_with(&pair[0].batch));
        assert_eq!(pair[1].cause.to_string(), "renewal");
    }
}

#[test]
fn leases_accepted_at_different_times_get_a_common_expiration() {
    let mut harness = Harness::new(2).started();
    harness.advance(TICK);
    let offers = std::mem::take(&mut harness.offers);
    for (node, offer) in &offers {
        harness.answer(offer, *node, GrantDecision::Accepted);
        harness.advance(TICK);
    }
    assert_eq!(harness.lease(0).expiration, harness.lease(1).expiration);
}

#[test]
fn denied_lease_expires_unprolonged_and_moves_to_the_proposed_candidate() {
    let mut harness = Harness::with_leases(2);
    let before = harness.lease(0);
    let candidate = (1..=3).map(node).find(|n| n.name != before.holder_name);
    let candidate = candidate.unwrap();
    harness.input(Input::StopProlongation(StopProlongation {
        start: None,
        group: group(0),
        holder: before.holder_id,
        candidate: Some(candidate.name.clone()),
    }));
    harness.advance(TICK);
    let denied = harness.lease(0);
    assert!(denied.accepted && !denied.prolongable);
    assert_eq!(denied.expiration, before.expiration);

    harness.advance(ms(4000));
    assert_eq!(harness.lease(0), denied, "not prolonged with the others");
    assert!(harness.lease(1).expiration > denied.expiration);
    harness.offers.clear();
    harness.advance(ms(1000));
    let next = harness.lease(0);
    assert_eq!(next.holder_name, candidate.name);
    assert_eq!(next.start, denied.expiration.plus(ms(501)));
    let (_, offer) = harness.offers[0].clone();
    assert!(offer.force, "the named candidate must accept");
    assert_eq!(offer.predecessor_expiration, Some(denied.expiration));
}

#[test]
fn stop_request_from_another_node_is_rejected() {
    let mut harness = Harness::with_leases(1);
    let before = harness.lease(0);
    let other = (1..=3).map(node).find(|n| n.id != before.holder_id);
    let holder = other.unwrap().id;
    harness.input(Input::StopProlongation(StopProlongation {
        start: None,
        group: group(0),
        holder,
        candidate: None,
    }));
    harness.advance(TICK);
    assert_eq!(harness.lease(0), before);
}

#[test]
fn restarted_holder_gets_a_new_lease_after_its_old_one_expired() {
    let mut harness = Harness::with_leases(1);
    let before = harness.lease(0);
    let number = before
        .holder_name
        .trim_start_matches("node")
        .parse()
        .unwrap();
    let again = restarted(number, 1);
    let nodes = (1..=3).map(|n| if n == number { again.clone() } else { node(n) });
    harness.input(Input::Topology(Box::new(Topology::new(nodes))));
    harness.advance(ms(4500));
    assert_eq!(harness.lease(0), before, "neither prolonged nor replaced");
    harness.advance(TICK);
    let next = harness.lease(0);
    assert_eq!(next.holder_id, again.id);
    assert_eq!(next.start, before.expiration.plus(ms(501)));
}

#[test]
fn lease_of_a_node_that_left_moves_to_another_replica_after_expiration() {
    let mut harness = Harness::with_leases(1);
    let before = harness.lease(0);
    let others = (1..=3).map(node).filter(|n| n.id != before.holder_id);
    harness.input(Input::Topology(Box::new(Topology::new(others))));
    harness.advance(ms(6000));
    let next = harness.lease(0);
    assert_ne!(next.holder_id, before.holder_id);
    assert!(next.start.after(before.expiration, ms(500)));
}

#[test]
fn lease_of_a_dropped_group_is_removed_when_it_expires() {
    let mut harness = Harness::with_leases(2);
    harness.input(Input::Assignments(vec![(group(0), None)]));
    harness.advance(ms(5000));
    assert_eq!(harness.leases().len(), 2);
    harness.advance(TICK);
    assert_eq!(harness.leases().len(), 1);
    assert_eq!(harness.lease(1).group, group(1));
}

#[test]
fn groups_without_candidates_are_counted_and_lose_their_leases() {
    let mut harness = Harness::with_leases(3);
    harness.input(Input::Topology(Box::default()));
    harness.advance(ms(6000));
    assert!(harness.leases().is_empty());
    harness.advance(TICK);
    assert_eq!(harness.driver.groups_without_candidate(), 3);
}

#[test]
fn leases_that_expired_during_a_driver_pause_are_granted_again_to_their_holders() {
    // If there are standbys, one of them may have been active during the pause. The driver then
    // waits 6.5 s for leases that it does not know, before it grants new ones.
    for (config, wait_ms) in [(single_driver_config(), 0), (default_config(), 6_500)] {
        let mut harness = Harness::with_leases_and_config(3, config);
        let before = harness.leases();
        harness.time += ms(60_000);
        harness.offers.clear();
        harness.advance(ms(wait_ms + 500));
        for (old, new) in before.iter().zip(harness.leases()) {
            assert!(!new.accepted);
            assert_eq!(new.holder_id, old.holder_id, "the holder is proposed again");
            assert!(new.start > old.expiration);
        }
    }
}

#[test]
fn naive_size_is_updated_with_each_write() {
    let mut harness = Harness::with_config(40, default_config(), frequent_snapshots()).started();
    harness.publish_leases();
    harness.input(Input::Topology(Box::new(Topology::new([node(1), node(2)]))));
    harness.input(Input::Assignments(vec![(group(3), None)]));
    harness.advance(ms(10_000));
    for write in &harness.store.writes {
        let size = leasehold_format::codec::naive_size(&write.batch) as u64;
        assert_eq!(write.naive_bytes, size);
    }
}

#[test]
fn new_group_is_granted_at_the_next_tick() {
    let mut harness = Harness::with_offer();
    harness.create_groups(1..2);
    harness.accept_offers();
    assert!(harness.lease(0).accepted);
    assert_eq!(harness.leases().len(), 1);
    harness.advance(TICK);
    assert_eq!(harness.leases().len(), 2);
}
