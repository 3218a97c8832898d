//! Tests that a driver publishes no lease while nodes may hold leases that the store has lost, and
//! that it waits no longer than necessary. The rules are in `ledger/lost.rs`.
//!
//! A driver waits after it has become active, after it has found that the store has lost writes,
//! and after an *acknowledgement gap*, in which the store has acknowledged none of its writes for
//! the takeover time. These tests mostly make such a gap by pausing the driver. The gap is *long*
//! if another driver could have taken over and published new leases during it, and *short*
//! otherwise.
//!
//! A node *confirms* a batch by reporting that it has applied it. After a short gap, a holder's
//! confirmation lets the driver stop waiting early.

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
    Harness, START, TAKEOVER, TICK, at, default_config, group, ms, node, on_all_nodes,
    single_driver_config,
};

/// The lease interval plus twice the maximum skew. When more than this time has passed, a lease
/// that the store has lost has expired on every clock.
const EXPIRY: Duration = ms(6_000);

/// How long a driver holds back new leases when the store may have lost some, unless reports of the
/// nodes let it stop earlier. It publishes again at the first tick after [`EXPIRY`].
const WHOLE_WAIT: Duration = EXPIRY.saturating_add(TICK);

const ALL_NODES: &[u64] = &[1, 2, 3];

/// The report of a node that has applied the last stored batch, and holds no lease that the store
/// has lost.
fn applied_leases(harness: &Harness) -> AppliedLeases {
    let last = harness.store.writes.last();
    AppliedLeases {
        batch_time: last.map(|write| write.time),
        expiration: last.map(|write| write.batch.common_expiration()),
        held_until: None,
    }
}

/// Runs one tick, after which all nodes accept their offers and send a report. Only the nodes whose
/// numbers are in `confirming` report that they have applied the last stored batch.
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

/// Runs ticks until `partition` has an accepted lease, and returns how long that took. At each
/// tick, the nodes in `confirming` report that they have applied the last stored batch.
fn run_until_published(harness: &mut Harness, partition: i64, confirming: &[u64]) -> Duration {
    let since = harness.time;
    while !is_published(harness, partition) {
        assert!(harness.time < since + ms(60_000), "the wait does not end");
        run_tick(harness, confirming);
    }
    harness.time - since
}

/// Starts a standby on the store of `first`, and runs it until it has taken over.
fn take_over(first: &Harness) -> Harness {
    let mut second = first.standby();
    second.advance(ms(1_500));
    assert!(second.driver.role().is_active());
    second
}

/// Returns a driver that has just been paused for the takeover time, and the lease of group 0. Each
/// node holds one lease. The lease of group 0 was denied before the pause and has expired during
/// the pause, so the group needs a new one.
///
/// A standby could have taken over and prolonged the old lease during the pause, so the driver must
/// delay the new one.
fn after_short_pause() -> (Harness, Lease) {
    let mut harness = Harness::with_leases(3);
    let old = deny_lease(&mut harness, 0);
    while at(harness.time + ms(1_500)) < old.expiration {
        run_tick(&mut harness, ALL_NODES);
    }
    pause(&mut harness, &[]);
    (harness, old)
}

/// Pauses the driver, so that its next tick comes the takeover time after the previous one, and
/// runs that tick. The nodes whose numbers are in `confirming` then report that they have applied
/// the last stored batch.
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

/// The numbers of all nodes except the holder of `lease`.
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

    // Here the leases of 20 s are from an earlier generation. The driver does not know that
    // generation's maximum skew, and assumes a quarter of the 20 s. So it waits 5 s longer than
    // above.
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

/// The store can commit a write and then go offline for a restore, while the reply is still on its
/// way. So the driver must count an acknowledgement gap from the sending of its last stored write,
/// and not from the arrival of the reply. Otherwise the gap would seem too short for another driver
/// to have published leases, and the driver would begin no new term.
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

/// After a takeover, a driver holds back all new leases for 6.5 s, in case the store has lost some.
/// A pause of the driver during that time must restart these 6.5 s, although such a short pause
/// normally only delays the replacement of existing leases.
///
/// The reason is that a restore during the pause can have erased the takeover, so that the previous
/// driver was active again. The store can then have executed a delayed duplicate of the takeover
/// request. The paused driver would have the epoch again, and could not see that it had ever lost
/// it.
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
    // The new group makes the driver write a batch just after its pause. Another driver could have
    // written a batch during the pause, with a timestamp that is later by up to the maximum skew,
    // and the store could have lost it. A holder would still apply that lost batch after this one.
    // So its report of this batch must not end the delay of the new lease.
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

/// Creates a group, lets the next reply of the store come over a new connection, and returns how
/// long it takes to publish the group's lease.
fn publish_after_reconnect(harness: &mut Harness, partition: i64, confirming: &[u64]) -> Duration {
    harness.input(Input::Assignments(vec![(
        group(partition),
        Some(on_all_nodes()),
    )]));
    harness.reconnects.0 += 1;
    run_until_published(harness, partition, confirming)
}

fn term(harness: &Harness) -> u64 {
    harness.driver.stored_leases().unwrap().0
}

#[test]
fn reconnect_begins_a_term_whose_wait_ends_when_all_holders_have_confirmed() {
    let mut harness = Harness::with_leases(3);
    let old_term = term(&harness);
    assert!(publish_after_reconnect(&mut harness, 3, ALL_NODES) <= 4 * TICK);
    assert!(term(&harness) > old_term);

    let mut harness = Harness::with_leases(3);
    assert!(publish_after_reconnect(&mut harness, 3, &[1, 2]) > EXPIRY);
}

#[test]
fn second_reconnect_in_a_row_needs_the_whole_wait() {
    let mut harness = Harness::with_leases(3);
    assert!(publish_after_reconnect(&mut harness, 3, ALL_NODES) < EXPIRY);
    assert!(publish_after_reconnect(&mut harness, 4, ALL_NODES) > EXPIRY);
    assert!(publish_after_reconnect(&mut harness, 5, ALL_NODES) < EXPIRY);
}

#[test]
fn reconnect_after_a_gap_in_which_a_standby_could_publish_needs_the_whole_wait() {
    for (silence, needs_whole_wait) in [(4_500, false), (5_000, true)] {
        let mut harness = Harness::with_leases(3);
        harness.time += ms(silence);
        let took = publish_after_reconnect(&mut harness, 3, ALL_NODES);
        assert_eq!(took > EXPIRY, needs_whole_wait, "{silence} ms: {took:?}");
    }
}

#[test]
fn single_driver_stays_in_its_term_after_a_reconnect() {
    let mut harness = Harness::with_leases_and_config(3, single_driver_config());
    let old_term = term(&harness);
    assert!(publish_after_reconnect(&mut harness, 3, &[]) <= 2 * TICK);
    assert_eq!(term(&harness), old_term);
}
