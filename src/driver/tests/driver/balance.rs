//! Tests balancing by load. The nodes report the cost of each of their leases for a *window* of 10
//! s, and the tests check which leases the driver moves, how many at a time, and which stay. A
//! lease that has begun to move can be recognised by its denial.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_driver::messages::{DriverEvent, Input};
use leasehold_format::model::lease::{Lease, LoadReport, window_at};
use leasehold_format::model::time::DurationExt;
use leasehold_format::model::topology::Topology;
use leasehold_metadata::catalog::settings::BalancePolicy;

use crate::harness::{FIRST_GRANT, Harness, START, TICK, default_config, ms, node};

/// Maximum number of leases that load balancing moves in a tick.
const MAX_MOVES: u32 = 2;

/// A driver that balances by load, and has just published its leases.
fn with_young_leases(partitions: i64) -> Harness {
    let mut config = default_config();
    config.balance.by = BalancePolicy::Load;
    config.balance.max_moves = MAX_MOVES;
    Harness::with_leases_and_config(partitions, config)
}

/// A driver that balances by load, and whose leases are 60 s old. That is the cooldown: balancing
/// moves no lease that is younger.
fn with_movable_leases(partitions: i64) -> Harness {
    let mut harness = with_young_leases(partitions);
    advance(&mut harness, ms(60_000));
    harness.store.writes.clear();
    harness
}

fn window(harness: &Harness) -> u64 {
    window_at(START + harness.time)
}

/// Sends the driver the load report of node `number`. Load is measured in periods of 10 s, and
/// `window` is the number of the period. `cost` gives the load of each lease that the node holds.
fn report(harness: &mut Harness, number: u64, window: u64, cost: impl Fn(&Lease) -> u64) {
    let node = node(number);
    let leases = harness.leases();
    let own = leases.iter().filter(|lease| lease.holder_id == node.id);
    let costs = own.map(|lease| (lease.group, cost(lease)));
    let costs = costs.filter(|(_, cost)| *cost > 0).collect();
    harness.input(Input::Load(LoadReport {
        node,
        window,
        sequence: window,
        costs,
    }));
}

fn report_all(harness: &mut Harness, cost: impl Fn(&Lease) -> u64) {
    let window = window(harness);
    (1..=3).for_each(|number| report(harness, number, window, &cost));
}

/// Lets time pass. At each tick, all nodes report valid leases, and each node that was sent Prepare
/// for a handover answers Ready.
fn advance(harness: &mut Harness, duration: Duration) {
    for _ in 0..duration.millis() / TICK.millis() {
        for number in 1..=3 {
            harness.report(node(number).id, None);
        }
        harness.advance(TICK);
        harness.get_ready();
    }
}

fn denied(harness: &Harness) -> Vec<Lease> {
    let leases = harness.leases().into_iter();
    leases.filter(|lease| !lease.prolongable).collect()
}

/// A cost function that makes each lease of node1 five times as expensive as those of the other
/// nodes.
fn hot_node1(lease: &Lease) -> u64 {
    if &*lease.holder_name == "node1" {
        500
    } else {
        100
    }
}

#[test]
fn leases_move_away_from_the_busiest_node_a_few_at_each_tick() {
    let mut harness = with_movable_leases(60);
    let before = harness.leases();
    let costs: BTreeMap<_, _> = before
        .iter()
        .map(|lease| (lease.group, hot_node1(lease)))
        .collect();
    report_all(&mut harness, hot_node1);
    let mut moving = 0;
    while harness.time < FIRST_GRANT + ms(74_500) {
        advance(&mut harness, TICK);
        let now = denied(&harness).len();
        assert!(now <= moving + MAX_MOVES as usize);
        moving = moving.max(now);
    }
    assert!(moving > 3);
    harness.accept_offers();
    advance(&mut harness, ms(10_000));
    harness.accept_offers();
    advance(&mut harness, ms(1_000));
    let mut loads: BTreeMap<String, u64> = BTreeMap::new();
    for (lease, old) in harness.leases().iter().zip(&before) {
        assert!(lease.accepted);
        if lease.start != old.start {
            assert_eq!(&*old.holder_name, "node1");
            assert_ne!(&*lease.holder_name, "node1");
        }
        *loads.entry(lease.holder_name.to_string()).or_default() += costs[&lease.group];
    }
    let (min, max) = (loads.values().min().unwrap(), loads.values().max().unwrap());
    assert!(max - min <= 1_000, "{loads:?}");
}

#[test]
fn young_leases_stay() {
    let mut harness = with_young_leases(60);
    advance(&mut harness, ms(30_000));
    report_all(&mut harness, hot_node1);
    advance(&mut harness, ms(5_000));
    assert_eq!(denied(&harness), vec![]);
}

#[test]
fn leases_stay_if_the_load_is_even_or_low() {
    let mut harness = with_movable_leases(60);
    let leases = harness.leases();
    let held = |name: &str| {
        leases
            .iter()
            .filter(|lease| &*lease.holder_name == name)
            .count() as u64
    };
    report_all(&mut harness, |lease| 100_000 / held(&lease.holder_name));
    advance(&mut harness, ms(5_000));
    assert_eq!(denied(&harness), vec![]);
    advance(&mut harness, ms(10_000));
    report_all(&mut harness, |lease| hot_node1(lease) / 100);
    advance(&mut harness, ms(5_000));
    assert_eq!(denied(&harness), vec![]);
}

#[test]
fn lease_with_most_of_the_load_stays_and_other_leases_move() {
    let mut harness = with_movable_leases(60);
    let leases = harness.leases();
    let hot_group = leases
        .iter()
        .find(|lease| &*lease.holder_name == "node1")
        .unwrap()
        .group;
    let cost = |lease: &Lease| {
        if lease.group == hot_group {
            100_000
        } else {
            100
        }
    };
    for _ in 0..12 {
        report_all(&mut harness, cost);
        advance(&mut harness, ms(5_000));
        harness.accept_offers();
        advance(&mut harness, ms(5_000));
        harness.accept_offers();
        assert!(
            denied(&harness)
                .iter()
                .all(|lease| lease.group != hot_group)
        );
    }
    let hot_lease = harness
        .leases()
        .into_iter()
        .find(|lease| lease.group == hot_group);
    assert_eq!(&*hot_lease.unwrap().holder_name, "node1");
}

#[test]
fn node_without_a_load_report_neither_loses_nor_gets_leases() {
    let mut harness = with_movable_leases(60);
    let now = window(&harness);
    report(&mut harness, 1, now, hot_node1);
    report(&mut harness, 2, now, hot_node1);
    advance(&mut harness, ms(3_000));
    let moving = denied(&harness);
    assert!(!moving.is_empty());
    for lease in &moving {
        assert_eq!(lease.proposed_candidate.as_deref(), Some("node2"));
    }
}

#[test]
fn old_reports_and_reports_of_lost_nodes_are_ignored() {
    let mut harness = with_movable_leases(60);
    let now = window(&harness);
    report(&mut harness, 1, now - 3, hot_node1);
    report(&mut harness, 2, now - 3, hot_node1);
    report(&mut harness, 3, now, hot_node1);
    advance(&mut harness, ms(3_000));
    assert_eq!(denied(&harness), vec![]);
    // 10 s later, node 2 sends a new load report although it has left the topology. The driver must
    // ignore that report, so all leases that move must go to node 3.
    advance(&mut harness, ms(10_000));
    harness.input(Input::Topology(Box::new(Topology::new([node(1), node(3)]))));
    report_all(&mut harness, hot_node1);
    advance(&mut harness, ms(3_000));
    let moving = denied(&harness);
    assert!(!moving.is_empty());
    for lease in &moving {
        assert_eq!(lease.proposed_candidate.as_deref(), Some("node3"));
    }
}

#[test]
fn rebalancing_event_has_the_number_of_moved_leases() {
    let mut harness = with_movable_leases(60);
    report_all(&mut harness, hot_node1);
    advance(&mut harness, ms(1_000));
    let is_rebalancing = |event: &DriverEvent| matches!(event, DriverEvent::Rebalancing(leases) if *leases == MAX_MOVES as usize);
    assert!(harness.events.iter().any(is_rebalancing));
}
