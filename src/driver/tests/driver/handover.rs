//! Tests the driver's side of a handover. The driver sends the successor Prepare, the successor
//! answers Ready, and the holder reports Done when it has stopped using its lease.
//!
//! The later tests are about *misplaced* leases, whose holder is up but has lost its replica. They
//! must move in waves, and only to nodes that can serve them.

use std::time::Duration;

use leasehold_driver::messages::Input;
use leasehold_format::model::lease::{AppliedLeases, Lease, NodeReport, StopProlongation};
use leasehold_format::model::time::DurationExt;
use leasehold_format::model::topology::{Assignment, Topology};

use crate::harness::{Harness, START, TICK, at, default_config, group, ms, node, on_all_nodes};

/// Lets time pass, while all three nodes report valid leases before each tick.
fn advance(harness: &mut Harness, duration: Duration) {
    for _ in 0..duration.millis() / TICK.millis() {
        (1..=3).for_each(|number| harness.report(node(number).id, None));
        harness.advance(TICK);
    }
}

fn resign(harness: &mut Harness, lease: &Lease) {
    harness.input(Input::StopProlongation(StopProlongation {
        group: lease.group,
        start: Some(lease.start),
        holder: lease.holder_id,
        candidate: None,
    }));
}

/// Returns a driver and its only lease, which the holder has given up and which expires in 500 ms.
/// The driver has sent Prepare to a successor, which has not answered yet.
fn denied() -> (Harness, Lease) {
    let mut harness = Harness::with_leases(1);
    let lease = harness.lease(0);
    resign(&mut harness, &lease);
    let left = lease.expiration.time() - START - harness.time;
    advance(&mut harness, left - ms(500));
    assert!(!harness.lease(0).prolongable);
    (harness, lease)
}

#[test]
fn done_and_ready_give_the_successor_the_lease_in_one_write_in_either_order() {
    for is_ready_first in [true, false] {
        let (mut harness, old) = denied();
        let (successor, writes) = (harness.prepares[0].0, harness.store.writes.len());
        assert_ne!(successor, old.holder_id);
        for is_ready in [is_ready_first, !is_ready_first] {
            assert_eq!(harness.store.writes.len(), writes);
            if is_ready {
                harness.get_ready();
            } else {
                // The holder reports Done 500 ms before the expiration on the driver's clock, as it
                // would if its own clock were ahead by the maximum skew.
                harness.report(old.holder_id, Some(old.expiration));
            }
        }
        let new = harness.lease(0);
        assert!(new.accepted && new.holder_id == successor && harness.offers.is_empty());
        assert_eq!(new.start, old.expiration.tick());
        let [write] = &harness.store.writes[writes..] else {
            panic!("not one write");
        };
        assert!(
            write
                .done_until
                .iter()
                .eq([(&old.holder_id, &old.expiration)])
        );
    }
}

#[test]
fn done_for_an_earlier_expiration_or_of_another_node_does_not_shorten_the_wait() {
    let (mut harness, old) = denied();
    let successor = harness.prepares[0].0;
    harness.get_ready();
    harness.report(old.holder_id, Some(at(harness.time + ms(499))));
    harness.report(successor, Some(old.expiration));
    advance(&mut harness, TICK);
    assert_eq!(harness.lease(0).start, old.start);
    advance(&mut harness, TICK);
    let new = harness.lease(0);
    assert!(new.accepted && new.start.after(old.expiration, ms(500)));
}

#[test]
fn a_successor_that_is_not_ready_or_has_left_gets_no_accepted_lease() {
    for has_left in [false, true] {
        let (mut harness, old) = denied();
        if has_left {
            let successor = harness.prepares[0].0;
            harness.get_ready();
            let others = (1..=3).map(node).filter(|other| other.id != successor);
            harness.input(Input::Topology(Box::new(Topology::new(others))));
        }
        harness.report(old.holder_id, Some(old.expiration));
        advance(&mut harness, TICK);
        assert_eq!(harness.lease(0).start, old.start);
        advance(&mut harness, TICK);
        assert!(!harness.lease(0).accepted && harness.offers.len() == 1);
    }
}

/// A node with a slow clock stays in the topology, and no lease changes. The driver must still
/// notice that this node can't be the successor any more.
#[test]
fn a_successor_whose_clock_becomes_slow_is_replaced() {
    let (mut harness, old) = denied();
    let first = harness.prepares[0].0;
    harness.prepares.clear();
    harness.input(Input::NodeReport(NodeReport {
        node: first,
        sent: at(harness.time - ms(2_000)),
        last_driver_time: Some(at(harness.time)),
        last_offer_time: None,
        is_leaving: false,
        pause: None,
        done_until: None,
        leases: AppliedLeases {
            expiration: Some(old.expiration),
            ..AppliedLeases::default()
        },
    }));
    harness.advance(TICK);
    let successors: Vec<_> = harness.prepares.iter().map(|(node, _)| *node).collect();
    assert!(matches!(successors[..], [next] if next != first));
}

#[test]
fn a_late_request_does_not_deny_the_next_lease_of_the_same_holder() {
    let mut harness = Harness::with_leases(1);
    let earlier = Lease {
        start: at(ms(1)),
        ..harness.lease(0)
    };
    resign(&mut harness, &earlier);
    advance(&mut harness, TICK);
    assert!(harness.lease(0).prolongable);
}

#[test]
fn a_draining_node_keeps_its_lease_until_a_successor_is_ready_and_if_there_is_none() {
    let mut harness = Harness::with_leases(1);
    let holder = harness.lease(0).holder_name;
    harness.input(Input::Draining(
        (1..=3).map(|number| node(number).name).collect(),
    ));
    advance(&mut harness, ms(10_000));
    assert_eq!(harness.driver.kept_by(&holder), [group(0)]);
    harness.input(Input::Draining([holder.clone()].into_iter().collect()));
    advance(&mut harness, ms(2_000));
    assert!(harness.lease(0).prolongable && harness.driver.kept_by(&holder).is_empty());
    harness.get_ready();
    assert!(!harness.lease(0).prolongable && !harness.driver.holds_no_lease(&holder));
    advance(&mut harness, ms(6_000));
    assert!(harness.driver.holds_no_lease(&holder));
}

/// A node is removed from the cluster only when it certainly holds no lease. A pending write could
/// give it one, but must only delay the removal of the nodes to which it really grants leases.
/// Otherwise no node could be removed on a slow store, where some write is always pending.
#[test]
fn pending_write_delays_only_the_removal_of_the_node_that_gets_a_lease() {
    let mut harness = Harness::new(1).started();
    harness.held_requests = Some(Vec::new());
    harness.advance(TICK);
    let unused = (1..=3).filter(|number| harness.driver.holds_no_lease(&node(*number).name));
    assert_eq!(unused.count(), 2);
}

/// A driver with 30 leases, of which at most 4 move at a time. Node 1 holds 10 of them, and has
/// just lost all its replicas.
fn with_misplaced_leases() -> Harness {
    let mut config = default_config();
    config.limits.wave_moves = 4;
    let mut harness = Harness::with_leases_and_config(30, config);
    let others = Assignment::stable([node(2).name, node(3).name]);
    let changes = (0..30).map(|partition| (group(partition), Some(others.clone())));
    harness.input(Input::Assignments(changes.collect()));
    harness
}

fn prepared_count(harness: &Harness) -> usize {
    harness
        .prepares
        .iter()
        .map(|(_, prepare)| prepare.leases.len())
        .sum()
}

#[test]
fn misplaced_leases_are_prolonged_and_not_prepared_until_their_wave() {
    let mut harness = with_misplaced_leases();
    let mut waves = Vec::new();
    for _ in 0..40 {
        advance(&mut harness, TICK);
        if !harness.prepares.is_empty() {
            waves.push(prepared_count(&harness));
        }
        harness.get_ready();
        let leases = harness.leases();
        let unrenewed = leases
            .iter()
            .filter(|lease| lease.expiration < at(harness.time + ms(2_500)));
        assert!(unrenewed.count() <= 4);
    }
    assert_eq!(waves, [4, 4, 2]);
    assert!(harness.driver.holds_no_lease(&node(1).name));
}

#[test]
fn misplaced_leases_of_a_node_that_goes_down_do_not_wait_for_their_wave() {
    let mut harness = with_misplaced_leases();
    harness.input(Input::Topology(Box::new(Topology::new([node(2), node(3)]))));
    advance(&mut harness, TICK);
    assert_eq!(prepared_count(&harness), 10);
}

/// A driver with 12 leases on three nodes, of which at most 2 move at a time. Node 3 has just got
/// the only replica of each group, so the other two must give up their leases.
fn with_replicas_moved_to_node_3() -> Harness {
    let mut config = default_config();
    config.limits.wave_moves = 2;
    let mut harness = Harness::with_leases_and_config(12, config);
    let only = Assignment::stable([node(3).name]);
    let changes = (0..12).map(|partition| (group(partition), Some(only.clone())));
    harness.input(Input::Assignments(changes.collect()));
    harness
}

fn assert_all_leases_move_to_node_3(harness: &mut Harness) {
    for _ in 0..80 {
        advance(harness, TICK);
        harness.get_ready();
        harness.accept_offers();
    }
    assert!((0..12).all(|partition| harness.lease(partition).holder_id == node(3).id));
}

#[test]
fn misplaced_leases_stay_until_a_replica_can_take_them() {
    let topology = |last| Input::Topology(Box::new(Topology::new((1..=last).map(node))));
    let service = |is_down| Input::ServiceDown(node(3).id, is_down);
    for (fault, recovery) in [(topology(2), topology(3)), (service(true), service(false))] {
        let mut harness = with_replicas_moved_to_node_3();
        harness.input(Input::Draining([node(1).name].into()));
        let mut misplaced = harness.leases();
        misplaced.retain(|lease| lease.holder_id != node(3).id);
        // The driver stops renewing the leases of the first wave, to move them to node 3, and after
        // 3 s they have missed a renewal. Then node 3 fails. These leases now have nowhere to go,
        // so the driver must resume their renewals.
        advance(&mut harness, ms(3_000));
        harness.input(fault);
        advance(&mut harness, ms(30_000));
        for old in misplaced {
            let lease = harness.lease(old.group.partition().into());
            assert!(lease.start == old.start && lease.expiration > at(harness.time));
        }
        assert_eq!(harness.driver.kept_by(&node(1).name).len(), 4);
        harness.input(recovery);
        assert_all_leases_move_to_node_3(&mut harness);
    }
}

#[test]
fn no_further_wave_goes_to_a_silent_node() {
    let mut harness = with_replicas_moved_to_node_3();
    for _ in 0..60 {
        harness.report(node(1).id, None);
        harness.report(node(2).id, None);
        harness.advance_unreachable(TICK);
    }
    let mut kept = harness.leases();
    kept.retain(|lease| lease.holder_id != node(3).id && lease.expiration > at(harness.time));
    assert!(kept.len() >= 6, "{kept:?}");
    assert_all_leases_move_to_node_3(&mut harness);
}

#[test]
fn misplaced_leases_move_to_a_draining_node_that_has_the_only_replica() {
    let mut harness = with_replicas_moved_to_node_3();
    harness.input(Input::Draining([node(3).name].into()));
    assert_all_leases_move_to_node_3(&mut harness);
}

#[test]
fn batch_that_denies_the_only_due_lease_and_prolongs_another_is_a_renewal() {
    let mut config = default_config();
    config.timings.lease_interval = ms(20_000);
    let mut harness = Harness::with_leases(2);
    harness.driver.reconfigure(config);
    advance(&mut harness, ms(2_000));
    // The last batch of this test must prolong group 0 and deny group 2, while only the lease of
    // group 2 is close enough to its expiration to need a renewal. So group 2 gets a lease of 5 s,
    // while the others have leases of 20 s. And group 0 is dropped for a while, so that it misses a
    // renewal and has to catch up with the common expiration.
    harness.input(Input::Assignments(vec![(group(0), None)]));
    advance(&mut harness, ms(10_000));
    harness.driver.reconfigure(default_config());
    harness.create_groups(2..3);
    advance(&mut harness, TICK);
    harness.accept_offers();
    let behind = harness.lease(0);
    let short = harness.lease(2);
    harness.input(Input::Assignments(vec![(group(0), Some(on_all_nodes()))]));
    resign(&mut harness, &short);
    advance(&mut harness, TICK);
    assert!(harness.lease(0).expiration > behind.expiration);
    let cause = harness.store.writes.last().unwrap().cause;
    assert!(cause.denied == 1 && cause.renewal, "{cause:?}");
}
