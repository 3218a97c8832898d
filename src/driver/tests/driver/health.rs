//! Tests how the driver treats nodes that are up but unhealthy: their clock is wrong, they keep
//! leaving and returning (*flapping*), or the driver's messages don't reach them (they are
//! *stalled*). Such nodes get no new leases if there is a better choice, and some lose the leases
//! that they have.

use leasehold_driver::messages::{DriverEvent, Input};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::lease::{
    AppliedLeases, GrantDecision, LeaseGranted, LeaseGrantedResponse, NodeReport,
};
use leasehold_format::model::time::SignedDuration;
use leasehold_format::model::topology::{Assignment, Topology};

use crate::harness::{Harness, START, TICK, at, group, ms, node};

/// Sends the driver a report of node `number` with valid leases, and with a clock that is ahead by
/// `ahead_ms`. A negative value makes the clock slow.
fn report_clock(harness: &mut Harness, number: u64, ahead_ms: i64) {
    let shown =
        HybridTimestamp::from_time(START + harness.time + SignedDuration::from_millis(ahead_ms));
    harness.input(Input::NodeReport(NodeReport {
        done_until: None,
        node: node(number).id,
        sent: shown,
        last_driver_time: Some(at(harness.time)),
        last_offer_time: None,
        is_leaving: false,
        pause: None,
        leases: AppliedLeases {
            expiration: Some(shown.plus(ms(2_500))),
            ..AppliedLeases::default()
        },
    }));
}

/// Lets time pass. Each second all nodes accept their offers and report their clocks. The clock of
/// node 1 is ahead by `ahead_ms`.
fn run_seconds(harness: &mut Harness, seconds: u64, ahead_ms: i64) {
    for _ in 0..seconds {
        harness.accept_offers();
        report_clock(harness, 1, ahead_ms);
        report_clock(harness, 2, 0);
        report_clock(harness, 3, 0);
        harness.advance(ms(1_000));
    }
}

fn lease_count(harness: &Harness, number: u64) -> usize {
    let leases = harness.leases();
    let held = leases
        .iter()
        .filter(|lease| lease.holder_id == node(number).id);
    held.count()
}

fn set_topology(harness: &mut Harness, numbers: &[u64]) {
    let nodes = numbers.iter().map(|number| node(*number));
    harness.input(Input::Topology(Box::new(Topology::new(nodes))));
}

#[test]
fn reports_that_cross_the_first_renewal_after_a_gap_stall_no_node() {
    let is_stalled = |event: &DriverEvent| matches!(event, DriverEvent::Stalled(_));
    let mut harness = Harness::with_leases(30);
    // Node 1 keeps reporting that it has no leases. The driver calls a node *stalled* if renewals
    // don't reach it. The leases were just published and are allowed 2.5 s to arrive, so node 1
    // must not be stalled after 2 s, but must be after another 3 s.
    for (milliseconds, expected) in [(2_000, false), (3_000, true)] {
        for _ in 0..milliseconds / 500 {
            harness.input(Input::NodeReport(NodeReport {
                done_until: None,
                node: node(1).id,
                sent: at(harness.time),
                last_driver_time: None,
                last_offer_time: None,
                is_leaving: false,
                pause: None,
                leases: AppliedLeases::default(),
            }));
            report_clock(&mut harness, 2, 0);
            report_clock(&mut harness, 3, 0);
            harness.advance(TICK);
        }
        assert_eq!(harness.events.iter().any(is_stalled), expected);
    }
}

#[test]
fn acceptance_from_a_node_with_a_wrong_clock_counts_as_declined() {
    let mut harness = Harness::with_offer();
    let (holder, offer) = harness.offers.remove(0);
    harness.input(Input::Answers(vec![LeaseGrantedResponse {
        group: offer.group,
        start: offer.start,
        node: holder,
        decision: GrantDecision::Accepted,
        sent: at(harness.time + ms(501)),
    }]));
    let wrong = |event: &DriverEvent| match event {
        DriverEvent::WrongClock { ahead, .. } => *ahead == SignedDuration::from_millis(501),
        _ => false,
    };
    assert!(harness.events.iter().any(wrong));
    harness.advance(TICK);
    let next = harness.lease(0);
    assert_ne!(next.holder_id, holder);
    assert!(next.start > offer.start);
}

#[test]
fn node_with_a_fast_clock_has_no_leases_until_its_clock_is_correct() {
    let mut harness = Harness::with_leases(30);
    let before = lease_count(&harness, 1);
    assert!(before > 0);
    run_seconds(&mut harness, 10, 500);
    assert_eq!(lease_count(&harness, 1), before, "within the skew");
    run_seconds(&mut harness, 12, 501);
    assert_eq!(lease_count(&harness, 1), 0);
    assert!(harness.leases().iter().all(|lease| lease.accepted));

    harness.create_groups(30..60);
    run_seconds(&mut harness, 5, 501);
    assert_eq!(lease_count(&harness, 1), 0);
    run_seconds(&mut harness, 6, 0);
    let right = DriverEvent::ClockCorrected(node(1).name);
    assert!(harness.events.contains(&right));
    harness.create_groups(60..90);
    run_seconds(&mut harness, 2, 0);
    assert!(lease_count(&harness, 1) > 0);
}

#[test]
fn single_report_of_a_fast_clock_costs_no_lease() {
    let mut harness = Harness::with_leases(30);
    let before = harness.leases().iter().map(|lease| lease.start).max();
    for _ in 0..4 {
        // Node 1 seems 3 s ahead in one report out of five, which must not cost it any lease. Even
        // a correct clock can seem ahead, if the driver was busy between reading its own clock and
        // handling the report.
        run_seconds(&mut harness, 1, 3_000);
        run_seconds(&mut harness, 4, 0);
    }
    assert_eq!(
        harness.leases().iter().map(|lease| lease.start).max(),
        before
    );
}

#[test]
fn node_with_a_slow_clock_keeps_its_leases_and_gets_no_new_ones() {
    let mut harness = Harness::with_leases(30);
    let before = lease_count(&harness, 1);
    run_seconds(&mut harness, 10, -501);
    assert_eq!(lease_count(&harness, 1), before);
    harness.create_groups(30..60);
    run_seconds(&mut harness, 3, -501);
    assert_eq!(lease_count(&harness, 1), before);
    assert_eq!(harness.leases().len(), 60);
}

#[test]
fn group_whose_only_replica_has_a_fast_clock_has_no_lease() {
    let mut harness = Harness::with_leases(3);
    let only = Assignment::stable([node(1).name]);
    run_seconds(&mut harness, 2, 1_000);
    harness.input(Input::Assignments(vec![(group(3), Some(only))]));
    run_seconds(&mut harness, 2, 1_000);
    assert_eq!(harness.leases().len(), 3);
    assert_eq!(harness.driver.groups_without_candidate(), 1);
    run_seconds(&mut harness, 7, 0);
    assert_eq!(harness.lease(3).holder_id, node(1).id);
}

#[test]
fn no_lease_moves_if_all_clocks_are_ahead_of_the_driver() {
    let mut harness = Harness::with_leases(30);
    let before = harness.leases().iter().map(|lease| lease.start).max();
    for _ in 0..20 {
        (1..=3).for_each(|number| report_clock(&mut harness, number, 2_000));
        harness.advance(ms(1_000));
    }
    assert_eq!(
        harness.leases().iter().map(|lease| lease.start).max(),
        before
    );
    assert!(
        harness
            .leases()
            .iter()
            .all(|lease| lease.expiration > at(harness.time))
    );
}

#[test]
fn node_keeps_its_leases_after_one_short_absence() {
    let mut harness = Harness::with_leases(30);
    let before = lease_count(&harness, 1);
    set_topology(&mut harness, &[2, 3]);
    run_seconds(&mut harness, 2, 0);
    set_topology(&mut harness, &[1, 2, 3]);
    run_seconds(&mut harness, 20, 0);
    assert_eq!(lease_count(&harness, 1), before);
}

#[test]
fn flapping_node_is_the_last_choice_until_it_is_stable() {
    let mut harness = Harness::with_leases(30);
    for _ in 0..3 {
        set_topology(&mut harness, &[2, 3]);
        run_seconds(&mut harness, 8, 0);
        set_topology(&mut harness, &[1, 2, 3]);
        run_seconds(&mut harness, 8, 0);
        assert_eq!(lease_count(&harness, 1), 0);
    }
    harness.create_groups(30..60);
    run_seconds(&mut harness, 220, 0);
    assert_eq!(
        lease_count(&harness, 1),
        0,
        "three absences count for 4 minutes"
    );
    run_seconds(&mut harness, 20, 0);
    harness.create_groups(60..90);
    run_seconds(&mut harness, 2, 0);
    assert!(lease_count(&harness, 1) > 0);

    let only = Assignment::stable([node(1).name]);
    set_topology(&mut harness, &[2, 3]);
    run_seconds(&mut harness, 1, 0);
    set_topology(&mut harness, &[1, 2, 3]);
    harness.input(Input::Assignments(vec![(group(90), Some(only))]));
    harness.advance(TICK);
    assert_eq!(
        harness.lease(90).holder_id,
        node(1).id,
        "others are preferred, but it is not excluded"
    );
}

#[test]
fn offer_to_an_unreachable_node_moves_to_another_after_5_seconds() {
    let mut harness = Harness::with_offer();
    let before = harness.lease(0);
    // `harness.advance` sends reports only for the nodes that `harness.offers` lists. Replacing the
    // node in that list makes the other node report, while the node that really got the offer stays
    // silent.
    let other = (1..=3).map(node).find(|other| other.id != before.holder_id);
    harness.offers[0].0 = other.unwrap().id;
    let mut advance = |ticks| {
        for _ in 0..ticks {
            harness.offers.truncate(1);
            harness.advance(TICK);
        }
        harness.lease(0)
    };
    assert_eq!(advance(9), before);
    assert_ne!(advance(2).holder_id, before.holder_id);
    assert!(
        harness
            .events
            .contains(&DriverEvent::Stalled(before.holder_name))
    );
}

#[test]
fn unreachable_node_keeps_its_offer_if_it_has_the_only_replica() {
    let mut harness = Harness::with_offer();
    let before = harness.lease(0);
    let only = Assignment::stable([before.holder_name.clone()]);
    harness.input(Input::Assignments(vec![(group(0), Some(only))]));
    harness.advance_unreachable(ms(60_000));
    assert_eq!(harness.lease(0), before);
    harness.accept_offers();
    harness.advance(TICK);
    assert!(harness.lease(0).accepted);
}

#[test]
fn driver_pause_does_not_make_nodes_unreachable() {
    let mut harness = Harness::with_offer();
    let before = harness.lease(0);
    harness.time += ms(60_000);
    harness.advance_unreachable(ms(4_500));
    assert_eq!(harness.lease(0), before);
}

#[test]
fn unreachable_node_does_not_delay_other_leases() {
    let mut harness = Harness::with_offer();
    let only = Assignment::stable([harness.lease(0).holder_name]);
    harness.input(Input::Assignments(vec![(group(0), Some(only))]));
    harness.advance_unreachable(ms(10_000));
    harness.offers.clear();
    harness.create_groups(1..2);
    harness.advance_unreachable(TICK);
    let of_new = |(_, offer): &(_, LeaseGranted)| offer.group == group(1);
    let (holder, offer) = harness
        .offers
        .iter()
        .find(|offered| of_new(offered))
        .cloned()
        .unwrap();
    harness.answer(&offer, holder, GrantDecision::Accepted);
    assert!(harness.lease(1).accepted && !harness.lease(0).accepted);
}

#[test]
fn holder_whose_service_is_down_keeps_its_lease_when_all_other_clocks_become_slow() {
    let mut harness = Harness::with_leases(1);
    let before = harness.lease(0);
    harness.input(Input::ServiceDown(before.holder_id, true));
    for _ in 0..6 {
        for number in 1..=3 {
            let is_holder = node(number).id == before.holder_id;
            report_clock(&mut harness, number, if is_holder { 0 } else { -2_000 });
        }
        harness.advance(TICK);
    }
    let after = harness.lease(0);
    assert!(after.start == before.start && after.expiration > before.expiration);
}

#[test]
fn one_correct_report_clears_a_fast_clock_that_is_not_confirmed() {
    let mut harness = Harness::new(30).started();
    report_clock(&mut harness, 1, 600);
    report_clock(&mut harness, 1, 0);
    harness.publish_leases();
    assert_eq!(lease_count(&harness, 1), 10);
}
