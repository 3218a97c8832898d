//! Tests how drivers behave just after a fault of the store. The active driver must notice a
//! restore quickly, and a fault that has ended must not cause a needless takeover.

use leasehold_driver::election::Role;
use leasehold_driver::messages::{DriverEvent, Input};
use leasehold_metadata::records::request::{StoreReply, StoreRequest};

use crate::harness::{Harness, TAKEOVER, TICK, ms, node};

#[test]
fn revision_of_a_heartbeat_reveals_a_restore_before_the_next_renewal() {
    let mut harness = Harness::with_leases(1);
    let backup = harness.store.clone();
    while harness.store.writes.len() == backup.writes.len() {
        harness.advance(TICK);
    }
    harness.store = backup;
    harness.events.clear();
    harness.advance(2 * TICK);
    let is_loss = |event: &DriverEvent| matches!(event, DriverEvent::StateLost(_));
    assert!(harness.events.iter().any(is_loss), "{:?}", harness.events);
}

#[test]
fn loss_is_reported_only_if_the_next_read_has_no_leases() {
    for is_really_lost in [false, true] {
        let mut standby = Harness::with_leases(1).standby();
        let stored = &mut standby.store.stored;
        stored.loss = Some("the snapshot is truncated".to_owned());
        if is_really_lost {
            stored.revision = 0;
            stored.delta_log = Default::default();
        }
        standby.advance(2 * TAKEOVER);
        assert!(standby.driver.role().is_active());
        let is_damage = |event: &DriverEvent| matches!(event, DriverEvent::Damaged(_));
        assert!(standby.events.iter().any(is_damage));
        let is_loss = |event: &DriverEvent| matches!(event, DriverEvent::StateLost(_));
        assert_eq!(standby.events.iter().any(is_loss), is_really_lost);
    }
}

/// Runs ticks of a standby. Before each one, the standby gets reports from all nodes, and sees a
/// heartbeat in which the active driver says that the store is too slow for it.
fn observe_slow_driver(standby: &mut Harness, ticks: u32) {
    for _ in 0..ticks {
        for number in 1..=3 {
            standby.report(node(number).id, None);
        }
        standby.store.revision += 1;
        standby.store.stored.heartbeat = standby.store.revision;
        standby.input(Input::Observed {
            epoch: None,
            heartbeat: Some(standby.store.revision),
            reached_nodes: Some(0),
            waits: None,
        });
        standby.advance(TICK);
    }
}

#[test]
fn standby_that_has_just_had_the_same_slow_store_does_not_take_over() {
    for has_same_fault in [false, true] {
        let mut standby = Harness::with_leases(1).standby();
        if has_same_fault {
            standby.held_requests = Some(Vec::new());
            observe_slow_driver(&mut standby, 5);
            for (id, request) in standby.held_requests.take().unwrap() {
                standby.execute(id, request);
            }
        }
        let epoch = standby.store.stored.epoch;
        observe_slow_driver(&mut standby, 10);
        assert_eq!(standby.store.stored.epoch == epoch, has_same_fault);
    }
}

#[test]
fn slow_store_is_still_reported_while_the_leases_are_read_again() {
    let mut harness = Harness::with_leases(1);
    let backup = harness.store.clone();
    while harness.store.writes.len() == backup.writes.len() {
        harness.advance(TICK);
    }
    harness.held_requests = Some(Vec::new());
    harness.advance(7 * TICK);
    // The late reply to the next batch shows that the store was restored.
    harness.store = backup;
    let held = harness.held_requests.replace(Vec::new()).unwrap();
    let is_write = |(_, request): &(_, StoreRequest)| matches!(request, StoreRequest::Write(_));
    let (id, write) = held.into_iter().find(is_write).unwrap();
    harness.execute(id, write);
    harness.advance(2 * TICK);
    assert_eq!(harness.driver.role(), Role::Reading);
    let requests = harness.held_requests.unwrap();
    let reports: Vec<_> = requests
        .iter()
        .filter_map(|(_, request)| match request {
            StoreRequest::Heartbeat { reached_nodes, .. } => Some(*reached_nodes),
            _ => None,
        })
        .collect();
    assert_eq!(reports, [Some(0); 2]);
}

#[test]
fn standby_lets_the_active_driver_write_first_after_refusals() {
    let mut standby = Harness::with_leases(1).standby();
    let epoch = standby.store.stored.epoch;
    for _ in 0..6 {
        standby.held_requests = Some(Vec::new());
        standby.advance(TICK);
        // The refusals arrive a moment after the tick.
        standby.time += ms(1);
        for (id, _) in standby.held_requests.replace(Vec::new()).unwrap() {
            standby.reply(id, StoreReply::Unavailable("full".to_owned()));
        }
        standby.time -= ms(1);
    }
    standby.held_requests = None;
    // The first tick finds that the store works. By the second, a heartbeat may still be on its
    // way.
    standby.advance(2 * TICK);
    assert_eq!(standby.store.stored.epoch, epoch);
    standby.advance(TICK);
    assert_ne!(standby.store.stored.epoch, epoch);
}

/// Lets ticks pass at which the store refuses batches, but stores heartbeats.
fn refuse_batches(harness: &mut Harness, ticks: u32) {
    for _ in 0..ticks {
        harness.held_requests = Some(Vec::new());
        harness.advance(TICK);
        for (id, request) in harness.held_requests.take().unwrap() {
            if matches!(request, StoreRequest::Write(_)) {
                harness.reply(id, StoreReply::Unavailable("full".to_owned()));
            } else {
                harness.execute(id, request);
            }
        }
    }
}

#[test]
fn withheld_heartbeats_do_not_count_as_lost_replies() {
    let mut harness = Harness::with_leases(1);
    // A driver reports a slow store after three acknowledgement gaps in close succession. This loop
    // makes two. Then the store refuses batches for so long that the driver stops its heartbeats on
    // purpose. That silence must not count as the third gap.
    for _ in 0..2 {
        refuse_batches(&mut harness, 6);
        harness.time += ms(2_000);
    }
    refuse_batches(&mut harness, 10);
    harness.advance(4 * TICK);
    assert!(matches!(harness.driver.role(), Role::Active));
    let mut events = harness.events.iter();
    let last = events.rfind(|event| matches!(event, DriverEvent::StoreSlow(_)));
    assert_eq!(last, Some(&DriverEvent::StoreSlow(false)));
}
