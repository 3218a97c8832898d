//! The wait for lost leases: a driver publishes no lease while nodes may hold leases that it does
//! not know.

use std::time::Duration;

use leasehold_driver::messages::{DriverEvent, Input, WaitReason};
use leasehold_format::model::hlc::HybridTimestamp;
use leasehold_format::model::lease::{AppliedLeases, Lease, StopProlongation};
use leasehold_metadata::catalog::rules::Model;
use leasehold_metadata::catalog::settings::BalancePolicy;
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_metadata::catalog::timings::Waits;
use leasehold_metadata::records::request::StoreRequest;

use crate::harness::{
    Harness, START, TAKEOVER, TICK, at, default_config, group, ms, node, single_driver_config,
};

/// The lease interval and twice the maximum skew. A lost lease has expired on every clock when more
/// time than this has passed.
const EXPIRY: Duration = ms(6_000);

/// The first tick after [`EXPIRY`].
const WHOLE_WAIT: Duration = EXPIRY.saturating_add(TICK);

const ALL_NODES: &[u64] = &[1, 2, 3];

/// What a node reports when it has applied the last stored batch.
fn applied_leases(harness: &Harness) -> AppliedLeases {
    let last = harness.store.writes.last();
    AppliedLeases {
        batch_time: last.map(|write| write.time),
        expiration: last.map(|write| write.batch.common_expiration()),
        held_until: None,
    }
}

/// Runs one tick. All nodes then accept their offers and report. Only the `confirming` ones name
/// the last batch.
fn run_tick(harness: &mut Harness, confirming: &[u64]) {
    harness.advance_unreachable(TICK);
    harness.accept_offers();
    for number in ALL_NODES {
        if confirming.contains(number) {
            harness.report_leases(node(*number).id, applied_leases(harness));
        } else {
            harness.report(node(*number).id, None);
        }
    }
}

fn is_published(harness: &Harness, partition: i64) -> bool {
    let batch = harness.store.stored.delta_log.batch();
    batch
        .get(group(partition))
        .is_some_and(|row| row.is_accepted())
}

/// Runs ticks until a group has an accepted lease. Returns the time that this took.
fn run_until_published(harness: &mut Harness, partition: i64, confirming: &[u64]) -> Duration {
    let since = harness.time;
    while !is_published(harness, partition) {
        assert!(harness.time < since + ms(60_000), "the wait does not end");
        run_tick(harness, confirming);
    }
    harness.time - since
}

/// A standby that has just become active.
fn take_over(first: &Harness) -> Harness {
    let mut second = first.standby();
    second.advance(ms(1_500));
    assert!(second.driver.role().is_active());
    second
}

/// A driver with a lease on each node, whose last tick came after a pause of the takeover time. The
/// lease of group 0 was denied before the pause, and has just expired. Returns that lease too.
fn after_short_pause() -> (Harness, Lease) {
    let mut harness = Harness::with_leases(3);
    let old = deny_lease(&mut harness, 0);
    while at(harness.time + ms(1_500)) < old.expiration {
        run_tick(&mut harness, ALL_NODES);
    }
    pause(&mut harness, &[]);
    (harness, old)
}

/// Runs a tick that comes the takeover time after the previous one.
fn pause(harness: &mut Harness, confirming: &[u64]) {
    harness.time += ms(1_000);
    run_tick(harness, confirming);
}

fn deny_lease(harness: &mut Harness, partition: i64) -> Lease {
    let lease = harness.lease(partition);
    harness.input(Input::StopProlongation(StopProlongation {
        group: lease.group,
        start: Some(lease.start),
        holder: lease.holder_id,
        candidate: None,
    }));
    lease
}

/// The nodes that don't hold a lease.
fn other_nodes(lease: &Lease) -> Vec<u64> {
    let is_other = |number: &u64| node(*number).id != lease.holder_id;
    ALL_NODES.iter().copied().filter(is_other).collect()
}

#[test]
fn driver_on_an_empty_store_publishes_no_lease_until_lost_ones_have_expired() {
    for config in [default_config(), single_driver_config()] {
        let mut harness = Harness::with_config(1, config, StorageFormat::default());
        harness.activate();
        assert_eq!(run_until_published(&mut harness, 0, ALL_NODES), WHOLE_WAIT);
        assert!(harness.lease(0).start > at(TAKEOVER + EXPIRY));
        let is_wait = |event: &&DriverEvent| matches!(event, DriverEvent::WaitingForLostLeases(_));
        assert_eq!(harness.events.iter().filter(is_wait).count(), 1);
    }
}

#[test]
fn after_a_takeover_leases_are_prolonged_and_confirmations_do_not_shorten_the_wait() {
    let mut harness = take_over(&Harness::with_leases(3));
    let before = harness.leases();
    harness.create_groups(3..4);
    assert_eq!(run_until_published(&mut harness, 3, ALL_NODES), WHOLE_WAIT);
    for (old, new) in before.iter().zip(harness.leases()) {
        assert_eq!(new.start, old.start);
        assert!(new.expiration > at(harness.time));
    }
}

#[test]
fn lease_that_was_offered_before_a_takeover_is_granted_again_after_the_wait() {
    let mut harness = take_over(&Harness::with_offer());
    let taken_over_at = harness.time;
    assert_eq!(run_until_published(&mut harness, 0, ALL_NODES), WHOLE_WAIT);
    assert!(harness.lease(0).start > at(taken_over_at + EXPIRY));
}

#[test]
fn lease_is_not_handed_over_during_the_wait() {
    let mut harness = take_over(&Harness::with_leases(1));
    let taken_over_at = harness.time;
    let old = deny_lease(&mut harness, 0);
    while harness.time < taken_over_at + EXPIRY {
        run_tick(&mut harness, ALL_NODES);
        harness.get_ready();
        if old.expiration <= at(harness.time) {
            harness.report(old.holder_id, Some(old.expiration));
        }
        assert_eq!(harness.lease(0).start, old.start);
    }
    run_tick(&mut harness, ALL_NODES);
    let new = harness.lease(0);
    assert!(new.accepted && new.start > at(taken_over_at + EXPIRY));
}

#[test]
fn after_a_restore_of_the_store_no_lease_is_published_until_lost_ones_have_expired() {
    for config in [default_config(), single_driver_config()] {
        let mut harness = Harness::with_leases_and_config(3, config);
        let backup = harness.store.clone();
        harness.create_groups(3..4);
        run_until_published(&mut harness, 3, ALL_NODES);
        let lost = harness.lease(3);

        harness.store = backup;
        let is_loss = |event: &DriverEvent| matches!(event, DriverEvent::StateLost(_));
        while !harness.events.iter().any(is_loss) {
            assert!(at(harness.time) < lost.expiration, "the loss is not found");
            run_tick(&mut harness, ALL_NODES);
        }
        assert_eq!(run_until_published(&mut harness, 3, ALL_NODES), WHOLE_WAIT);
        assert!(harness.lease(3).start.after(lost.expiration, ms(500)));
    }
}

#[test]
fn lost_lease_that_a_node_reports_prolongs_the_wait() {
    let mut harness = Harness::new(1);
    harness.activate();
    let held_until = at(TAKEOVER + ms(20_000));
    let leases = AppliedLeases {
        batch_time: Some(at(ms(0))),
        expiration: None,
        held_until: Some(held_until),
    };
    harness.report_leases(node(1).id, leases);
    assert_eq!(run_until_published(&mut harness, 0, ALL_NODES), ms(21_000));
    assert!(harness.lease(0).start.after(held_until, ms(500)));
}

#[test]
fn longer_leases_of_another_driver_or_an_earlier_generation_prolong_the_wait() {
    let mut harness = Harness::new(1);
    harness.store.stored.waits = Some(Waits {
        lease_interval: ms(20_000),
        max_skew: ms(500),
        takeover: ms(1_500),
    });
    harness.activate();
    assert_eq!(run_until_published(&mut harness, 0, ALL_NODES), ms(21_500));

    // The maximum skew of an earlier generation may have been a quarter of its lease interval.
    let mut config = default_config();
    config.earlier_lease = Some(ms(20_000));
    let mut harness = Harness::with_config(1, config, StorageFormat::default());
    harness.activate();
    assert_eq!(run_until_published(&mut harness, 0, ALL_NODES), ms(26_500));
}

#[test]
fn after_a_short_pause_a_lease_is_replaced_when_its_holder_has_confirmed() {
    let (mut harness, old) = after_short_pause();
    for _ in 0..4 {
        run_tick(&mut harness, &other_nodes(&old));
        assert_eq!(harness.lease(0).start, old.start);
    }
    assert_eq!(harness.driver.lease_wait().unwrap().reason, WaitReason::Gap);
    let is_wait = |event: &DriverEvent| matches!(event, DriverEvent::WaitingForLostLeases(wait) if wait.reason == WaitReason::Gap);
    assert!(harness.events.iter().any(is_wait));
    harness.report_leases(old.holder_id, applied_leases(&harness));
    assert_eq!(harness.driver.lease_wait(), None);
    assert!(harness.lease(0).start > old.start);
}

#[test]
fn after_a_short_pause_a_holder_that_does_not_confirm_costs_one_whole_wait() {
    for do_pauses_repeat in [false, true] {
        let (mut harness, old) = after_short_pause();
        let paused_until = harness.time;
        run_tick(&mut harness, &[]);
        run_tick(&mut harness, &[]);
        if do_pauses_repeat {
            for _ in 0..3 {
                pause(&mut harness, &[]);
            }
        }
        while harness.time < paused_until + WHOLE_WAIT {
            assert_eq!(harness.lease(0).start, old.start);
            run_tick(&mut harness, &other_nodes(&old));
        }
        assert!(harness.lease(0).start > at(paused_until + EXPIRY));
    }
}

#[test]
fn gap_counts_a_little_before_the_takeover_time_because_clocks_drift() {
    for (gap_ms, is_delayed) in [(1_495, false), (1_496, true)] {
        let mut harness = Harness::with_leases(3);
        let old = deny_lease(&mut harness, 0);
        while at(harness.time + TAKEOVER) < old.expiration {
            run_tick(&mut harness, ALL_NODES);
        }
        harness.time += ms(gap_ms) - TICK;
        for _ in 0..3 {
            run_tick(&mut harness, &[]);
        }
        assert_eq!(harness.lease(0).start == old.start, is_delayed);
    }
}

/// A reply from before a restore can arrive while the store is offline. It must not make the
/// restore look shorter.
#[test]
fn long_gap_counts_from_the_sending_of_the_last_stored_write() {
    let term_of = |harness: &Harness| harness.driver.stored_leases().unwrap().0;
    let mut harness = Harness::with_leases(1);
    let term = term_of(&harness);
    harness.held_requests = Some(Vec::new());
    harness.create_groups(1..2);
    harness.advance(TICK);
    let (id, grant) = harness.held_requests.as_mut().unwrap().remove(0);
    assert!(matches!(grant, StoreRequest::Write(_)));

    harness.advance(ms(5_500));
    harness.execute(id, grant);
    harness.advance(TICK);
    assert_eq!(term_of(&harness), term);
    harness.advance(TICK);
    assert!(term_of(&harness) > term);
}

#[test]
fn jump_of_the_clock_counts_as_a_gap() {
    for (jump, begins_term) in [(ms(600), false), (TAKEOVER, true)] {
        let mut harness = Harness::with_leases(1);
        harness.input(Input::ClockJumped(jump));
        assert_eq!(harness.driver.lease_wait().is_some(), begins_term);
        harness.create_groups(1..2);
        assert!(run_until_published(&mut harness, 1, ALL_NODES) <= WHOLE_WAIT);
    }
}

#[test]
fn read_from_before_a_jump_of_the_clock_makes_no_driver_active() {
    let mut harness = Harness::new(1);
    harness.input(Input::Start);
    harness.held_requests = Some(Vec::new());
    harness.advance(TAKEOVER);
    harness.input(Input::ClockJumped(ms(20_000)));
    for (id, request) in harness.held_requests.take().unwrap() {
        harness.execute(id, request);
    }
    assert!(!harness.driver.role().is_active());
    harness.advance(TICK);
    assert!(harness.driver.role().is_active());
}

#[test]
fn short_pause_does_not_delay_a_new_table() {
    let (mut harness, _) = after_short_pause();
    harness.create_groups(3..4);
    assert_eq!(run_until_published(&mut harness, 3, &[]), ms(500));
}

/// A restore in that pause can erase the takeover, and a late copy can store it again.
#[test]
fn short_pause_restarts_the_wait_after_a_takeover() {
    let mut harness = take_over(&Harness::with_leases(3));
    harness.create_groups(3..4);
    for _ in 0..4 {
        run_tick(&mut harness, ALL_NODES);
    }
    pause(&mut harness, ALL_NODES);
    assert_eq!(run_until_published(&mut harness, 3, ALL_NODES), WHOLE_WAIT);
}

#[test]
fn only_an_own_batch_that_is_later_than_all_lost_ones_counts_as_a_confirmation() {
    let (mut harness, old) = after_short_pause();
    // This grant is written after the pause, but a lost batch can be later by the maximum skew.
    harness.create_groups(4..5);
    run_tick(&mut harness, &[]);
    let too_early = applied_leases(&harness).batch_time;
    assert_eq!(
        too_early.map(HybridTimestamp::time),
        Some(START + harness.time)
    );
    for _ in 0..4 {
        run_tick(&mut harness, &other_nodes(&old));
    }
    let of_another_driver = Some(at(harness.time - ms(100)));
    for batch_time in [too_early, of_another_driver] {
        let leases = AppliedLeases {
            batch_time,
            ..applied_leases(&harness)
        };
        harness.report_leases(old.holder_id, leases);
        assert!(harness.driver.lease_wait().is_some());
        assert_eq!(harness.lease(0).start, old.start);
    }
}

#[test]
fn lost_lease_that_a_node_reports_after_a_short_pause_is_awaited() {
    let (mut harness, old) = after_short_pause();
    let held_until = at(harness.time + ms(10_000));
    let leases = AppliedLeases {
        held_until: Some(held_until),
        ..applied_leases(&harness)
    };
    harness.report_leases(old.holder_id, leases);
    for _ in 0..30 {
        run_tick(&mut harness, ALL_NODES);
    }
    let new = harness.lease(0);
    assert!(new.accepted && new.start.after(held_until, ms(500)));
}

#[test]
fn handover_after_a_short_pause_is_not_taken_for_a_lost_write() {
    let (mut harness, old) = after_short_pause();
    let term = |harness: &Harness| harness.driver.stored_leases().unwrap().0;
    let before = term(&harness);
    let leases = AppliedLeases {
        held_until: Some(old.expiration),
        ..applied_leases(&harness)
    };
    harness.send_report(old.holder_id, Some(old.expiration), leases);
    assert_eq!(term(&harness), before);
    harness.send_report(old.holder_id, None, leases);
    assert_ne!(term(&harness), before);
}

#[test]
fn after_a_long_pause_confirmations_do_not_shorten_the_wait() {
    let mut harness = Harness::with_offer();
    harness.time += ms(20_000);
    harness.accept_offers();
    run_tick(&mut harness, ALL_NODES);
    let began_at = harness.time;
    assert_eq!(run_until_published(&mut harness, 0, ALL_NODES), WHOLE_WAIT);
    assert!(harness.lease(0).start > at(began_at + EXPIRY));
}

#[test]
fn first_batch_stores_the_waits() {
    let harness = Harness::with_leases(1);
    let waits = Waits {
        lease_interval: ms(5_000),
        max_skew: ms(500),
        takeover: ms(1_500),
    };
    assert_eq!(harness.store.writes[0].waits, Some(waits));
}

#[test]
fn driver_of_the_model_ignite_3_does_not_wait_and_stores_no_waits() {
    let mut config = default_config();
    config.rules = Model::Ignite3.rules();
    config.balance.by = BalancePolicy::Off;
    let mut harness = Harness::with_config(1, config, StorageFormat::default());
    harness.activate();
    assert_eq!(run_until_published(&mut harness, 0, &[]), ms(1_000));
    assert_eq!(harness.store.stored.waits, None);
}
