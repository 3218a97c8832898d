//! Tests how a driver becomes active and how it is replaced: when a standby takes over, which
//! heartbeats prevent that, and that only one driver at a time can write leases.

use leasehold_driver::election::Role;
use leasehold_driver::messages::{DriverEvent, Input};
use leasehold_driver::placement::PlacementDriver;
use leasehold_metadata::catalog::storage_policy::StorageFormat;
use leasehold_metadata::records::request::{StoreReply, StoreRequest};

use crate::harness::{
    Harness, START, TAKEOVER, TICK, at, default_config, ms, single_driver_config,
};

#[test]
fn driver_without_an_epoch_to_replace_waits_the_takeover_time_if_there_are_others() {
    let mut single = Harness::with_config(1, single_driver_config(), StorageFormat::default());
    single.input(Input::Start);
    assert_eq!(single.driver.role(), Role::Active);

    let mut harness = Harness::new(1);
    harness.input(Input::Start);
    harness.advance(TAKEOVER - TICK);
    assert_eq!(harness.driver.role(), Role::Reading);
    harness.advance(TICK);
    assert_eq!(harness.driver.role(), Role::Active);
}

#[test]
fn driver_becomes_active_only_when_its_owner_allows_it() {
    let mut harness = Harness::new(1);
    harness.driver = PlacementDriver::new(default_config(), StorageFormat::default());
    harness.input(Input::Start);
    harness.advance(ms(10_000));
    assert_eq!(harness.driver.role(), Role::Standby);
    harness.driver.set_may_take_over(true);
    harness.advance(TICK + TAKEOVER);
    assert_eq!(harness.driver.role(), Role::Active);
}

#[test]
fn standby_with_an_epoch_from_before_a_restore_takes_over_without_a_second_delay() {
    let mut standby = Harness::with_leases(1).standby();
    standby.input(Input::Observed {
        reached_nodes: None,
        waits: None,
        epoch: Some(standby.store.stored.epoch.revision + 1_000),
        heartbeat: None,
    });
    standby.advance(ms(1500));
    assert_eq!(standby.driver.role(), Role::Active);
}

#[test]
fn standby_takes_over_after_1500_ms_without_a_heartbeat_and_keeps_the_leases() {
    let mut first = Harness::with_leases(5);
    first.advance(ms(2000));
    let mut second = first.standby();
    for _ in 0..10 {
        second.advance(TICK);
        second.input(Input::Observed {
            reached_nodes: None,
            waits: None,
            epoch: None,
            heartbeat: Some(second.store.revision),
        });
        assert!(matches!(second.driver.role(), Role::Standby));
    }
    let mut second = first.standby();
    let before = second.leases();
    second.advance(ms(1000));
    assert!(matches!(second.driver.role(), Role::Standby));
    second.advance(TICK);
    assert!(matches!(second.driver.role(), Role::Active));
    second.advance(ms(1000));
    for (old, new) in before.iter().zip(second.leases()) {
        assert_eq!(new.start, old.start);
        assert_eq!(new.expiration, at(second.time).plus(ms(5000)));
    }
}

#[test]
fn driver_whose_clock_is_behind_the_stored_leases_does_not_become_active() {
    // In each case, a driver takes over and reads the leases. When it sends that read, its clock is
    // `ahead` milliseconds behind the time of the last stored renewal. The reply takes `delay`
    // milliseconds. The driver must only become active if `ahead` is at most the maximum skew of
    // 500 ms.
    for (config, ahead, delay, role) in [
        (default_config(), 500, 0, Role::Active),
        (default_config(), 501, 0, Role::Standby),
        (default_config(), 501, 3_000, Role::Standby),
        (single_driver_config(), 500, 0, Role::Active),
        (single_driver_config(), 501, 0, Role::Standby),
    ] {
        let mut active = Harness::with_leases(1);
        active.advance(ms(5_000));
        let expiration = active.lease(0).expiration;
        let mut standby = Harness::with_config(1, config, StorageFormat::default());
        standby.store = active.store;
        standby.store.stored.time = None;
        standby.time = (expiration.time() - START) - ms(5_000 + ahead) - TAKEOVER;
        standby.input(Input::Start);
        standby.advance(TAKEOVER - TICK);

        // The takeover is executed at once, and only the read is delayed.
        standby.held_requests = Some(Vec::new());
        standby.advance(TICK);
        while let Some((id, request)) = standby.held_requests.as_mut().unwrap().pop() {
            if matches!(request, StoreRequest::Read) {
                standby.time += ms(delay);
            }
            standby.execute(id, request);
        }
        assert_eq!(standby.driver.role(), role, "{ahead}, {delay}");
        let warning = DriverEvent::ClockBehindLeases(ms(ahead));
        assert_eq!(standby.events.contains(&warning), role == Role::Standby);

        standby.held_requests = None;
        standby.advance(2 * TAKEOVER);
        assert_eq!(standby.driver.role(), Role::Active, "it tries again");
    }
}

#[test]
fn replaced_driver_cannot_write_and_steps_down() {
    let mut first = Harness::with_leases(1);
    let mut second = first.standby();
    second.advance(ms(1500));
    assert!(matches!(second.driver.role(), Role::Active));
    first.store = second.store.clone();
    first.store.writes.clear();
    first.advance(ms(1000));
    assert!(
        first.store.writes.is_empty(),
        "the epoch belongs to the other driver"
    );
    assert!(first.events.contains(&DriverEvent::SteppedDown));
}

#[test]
fn new_driver_repeats_the_offers_of_unaccepted_leases() {
    let mut first = Harness::new(3).started();
    first.advance(TICK);
    let mut second = first.standby();
    second.advance(ms(1500));
    let starts = |offers: &[(_, leasehold_format::model::lease::LeaseGranted)]| {
        offers
            .iter()
            .map(|(_, offer)| offer.start)
            .collect::<Vec<_>>()
    };
    assert_eq!(starts(&second.offers[..3]), starts(&first.offers[..3]));
    let offer = &second.offers[0].1;
    assert_eq!(
        offer.predecessor_expiration,
        Some(offer.start),
        "the previous lease is unknown, so the holder waits for the maximum skew"
    );
}

#[test]
fn heartbeats_are_sent_at_ticks_without_a_batch_write() {
    let mut harness = Harness::with_leases(1);
    harness.held_requests = Some(Vec::new());
    let mut counts = (0, 0);
    for _ in 0..50 {
        harness.advance(TICK);
        for (id, request) in harness.held_requests.replace(Vec::new()).unwrap() {
            match request {
                StoreRequest::Heartbeat { .. } => counts.0 += 1,
                StoreRequest::Write(_) => counts.1 += 1,
                _ => {}
            }
            harness.execute(id, request);
        }
    }
    assert_eq!(counts, (40, 10));
}

#[test]
fn driver_becomes_active_if_the_watch_reports_its_epoch_before_the_reply() {
    let mut standby = Harness::with_leases(1).standby();
    standby.advance(ms(1000));
    standby.held_requests = Some(Vec::new());
    standby.advance(TICK);
    let mut held = standby.held_requests.take().unwrap().into_iter();
    let takeover = held.find(|(_, request)| matches!(request, StoreRequest::TakeEpoch { .. }));
    let (id, request) = takeover.expect("a takeover");
    let committed = standby.store.execute(request);
    standby.input(Input::Observed {
        reached_nodes: None,
        waits: None,
        epoch: Some(standby.store.stored.epoch.revision),
        heartbeat: None,
    });
    standby.reply(id, committed);
    assert!(matches!(standby.driver.role(), Role::Active));
}

#[test]
fn driver_becomes_active_if_only_its_repeated_epoch_request_conflicts() {
    let mut harness = Harness::new(1);
    harness.held_requests = Some(Vec::new());
    harness.input(Input::Start);
    let (id, read) = harness.held_requests.take().unwrap().remove(0);
    harness.held_requests = Some(Vec::new());
    harness.execute(id, read);
    harness.advance(TICK);
    let copies = harness.held_requests.take().unwrap();
    let replies: Vec<_> = copies
        .into_iter()
        .map(|(id, request)| (id, harness.store.execute(request)))
        .collect();
    assert!(matches!(replies[0].1, StoreReply::Committed(_)));
    assert!(matches!(replies[1].1, StoreReply::Conflict(_)));
    let (id, committed) = replies[0].clone();
    for (id, reply) in replies.into_iter().rev() {
        harness.reply(id, reply);
    }
    harness.advance(TAKEOVER);
    assert!(harness.driver.role().is_active());
    harness.reply(id, committed);
    assert!(
        harness.driver.role().is_active(),
        "a duplicate reply has no effect"
    );
}

#[test]
fn only_one_of_two_standbys_takes_over_even_in_the_same_millisecond() {
    let active = Harness::with_leases(1);
    let [mut first, mut second] = [1, 2].map(|nonce| {
        let mut standby = active.standby();
        standby.driver.set_nonce(nonce.try_into().unwrap());
        standby.advance(TAKEOVER - TICK);
        standby
    });
    first.advance(TICK);
    second.store = first.store.clone();
    second.advance(TICK);
    assert_eq!(first.driver.role(), Role::Active);
    assert_eq!(second.driver.role(), Role::Standby);
}

#[test]
fn replaced_driver_reports_no_groups_without_candidate() {
    let mut harness = Harness::with_leases(1);
    harness.input(Input::Topology(Box::default()));
    harness.advance(ms(15_000));
    assert_eq!(harness.driver.groups_without_candidate(), 1);
    harness.input(Input::Observed {
        reached_nodes: None,
        waits: None,
        epoch: Some(harness.store.stored.epoch.revision + 1_000),
        heartbeat: None,
    });
    assert!(!harness.driver.role().is_active());
    assert_eq!(harness.driver.groups_without_candidate(), 0);
}
