//! Tests the limit on unanswered offers. When about 100,000 groups need a lease at once, the driver
//! must still renew the existing leases in time, and a silent node must not hold up the leases of
//! the others.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_driver::messages::Input;
use leasehold_format::model::ids::{GroupId, NodeId};
use leasehold_format::model::lease::GrantDecision;
use leasehold_format::model::time::DurationExt;

use crate::harness::{Harness, START, TICK, group, ms, node, on_all_nodes};

fn new_group(partition: u32) -> GroupId {
    format!("table/2/{partition}").parse().unwrap()
}

/// A driver with 1,000 published leases that has just learned of a new table with `groups`
/// partitions.
fn with_new_groups(groups: u32) -> Harness {
    let mut harness = Harness::with_leases(1_000);
    harness.offers.clear();
    let changes = (0..groups).map(|partition| (new_group(partition), Some(on_all_nodes())));
    harness.input(Input::Assignments(changes.collect()));
    harness
}

/// Runs one tick, after which all nodes except `silent` report and accept their offers. Each offer
/// takes the driver `offer_us` microseconds, so many offers make the next tick late. Returns the
/// number of offers.
fn run_tick(harness: &mut Harness, offer_us: u64, silent: Option<NodeId>) -> usize {
    harness.input(Input::Tick);
    let running = (1..=3)
        .map(|number| node(number).id)
        .filter(|id| Some(*id) != silent);
    running.for_each(|id| harness.report(id, None));
    let offers = std::mem::take(&mut harness.offers);
    let took = Duration::from_micros(offers.len() as u64 * offer_us).floor_millis();
    harness.time += took;
    for (node, offer) in &offers {
        if Some(*node) != silent {
            harness.answer(offer, *node, GrantDecision::Accepted);
        }
    }
    harness.time += TICK.saturating_sub(took);
    offers.len()
}

fn accepted(harness: &Harness) -> usize {
    let rows = harness.store.stored.delta_log.batch().rows();
    rows.iter().filter(|row| row.is_accepted()).count()
}

#[test]
fn new_leases_do_not_delay_renewals() {
    let mut harness = with_new_groups(100_000);
    let first = group(0);
    let mut offers = Vec::new();
    while accepted(&harness) < 101_000 {
        offers.push(run_tick(&mut harness, 100, None));
        let batch = harness.store.stored.delta_log.batch();
        let old = batch.rows().iter().take(1_000);
        let ends = old.map(|row| row.expiration(batch.common_expiration()).time());
        let left = ends.min().unwrap() - (START + harness.time);
        assert!(
            left > ms(1_000),
            "{left:?} are left after {offers:?} offers"
        );
        assert_eq!(batch.rows().get(0).unwrap().group(), first);
        assert!(offers.len() < 100, "{offers:?}");
    }
    let in_time = offers.iter().filter(|offers| **offers * 100 <= 500_000);
    assert!(in_time.count() > offers.len() / 2, "{offers:?}");
}

#[test]
fn silent_candidate_does_not_delay_leases_of_other_nodes() {
    let mut harness = with_new_groups(90_000);
    let silent = node(1).id;
    harness.report(silent, None);
    let mut unaccepted_after = |ticks| {
        for _ in 0..ticks {
            run_tick(&mut harness, 1, Some(silent));
        }
        let batch = harness.store.stored.delta_log.batch();
        assert_eq!(batch.len(), 91_000);
        let waiting = batch.rows().iter().filter(|row| !row.is_accepted());
        let holders = waiting.map(|row| batch.lease(row).holder_id);
        holders.collect::<BTreeSet<_>>()
    };
    assert_eq!(unaccepted_after(9), [silent].into());
    assert_eq!(
        unaccepted_after(31),
        [].into(),
        "other nodes hold its leases"
    );
}
